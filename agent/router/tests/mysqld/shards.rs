//! A keyspace of four shards on two servers, next to an unsharded copy of the same table. Rows 1, 2 and 3 are on the
//! first server, 4 and 6 on the second.

mod commits;
mod large_tables;
mod lookups;
mod pages;
mod planned_writes;
mod round_trips;
mod routing;
mod sizes;
mod targets;
mod times;
mod values;

use std::sync::Arc;

use mysql_async::prelude::{FromValue, Queryable};
use mysql_async::{Column, Conn, Row, Value};

use crate::server::{Mysqld, TestRouter, code};

const ROWS: &str =
    "INSERT INTO product VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3), (4, 'd', 4), (6, 'f', 6)";
/// The rest of a SELECT that sleeps for longer than any test runs.
const SLEEPS: &str = "id, SLEEP(600) FROM product";

struct Testbed {
    servers: [Mysqld; 2],
    router: TestRouter,
    whole: Conn,
    spread: Conn,
}

async fn run(session: &mut Conn, sql: &str) -> Vec<Vec<Value>> {
    let rows: Vec<Row> = session
        .query(sql)
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
    rows.into_iter().map(Row::unwrap).collect()
}

async fn number(session: &mut Conn, sql: &str) -> i64 {
    mysql_async::from_value(run(session, sql).await[0][0].clone())
}

impl Testbed {
    async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    async fn start_with(change: impl FnOnce(&mut vt_router::Config)) -> Self {
        let (first, second) = tokio::join!(Mysqld::start(), Mysqld::start());
        let router = TestRouter::start(&first, change);
        router.spread(&[&first, &second], 4).await;
        let whole = router.connect().await;
        let spread = Conn::new(router.options("spread")).await.unwrap();
        let mut bed = Self {
            servers: [first, second],
            router,
            whole,
            spread,
        };
        bed.same(&[ROWS]).await;
        run(
            &mut bed.whole,
            "CREATE TABLE ids (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT)",
        )
        .await;
        run(&mut bed.whole, "INSERT INTO ids VALUES (0, 100, 10)").await;
        bed
    }

    /// Asserts that each statement returns the same rows, counts or error in both keyspaces.
    async fn same(&mut self, all: &[&str]) {
        for sql in all {
            let mut seen = Vec::new();
            for session in [&mut self.spread, &mut self.whole] {
                seen.push(match session.query::<Row, _>(*sql).await {
                    Ok(rows) => {
                        let rows: Vec<_> = rows.into_iter().map(Row::unwrap).collect();
                        let info = sql
                            .starts_with("UPDATE")
                            .then(|| session.info().into_owned());
                        Ok((rows, session.affected_rows(), session.get_warnings(), info))
                    }
                    Err(error) => Err(error.to_string()),
                });
            }
            assert!(
                seen[0] == seen[1],
                "{sql:.200}: {:.400}, not {:.400}",
                format!("{:?}", seen[0]),
                format!("{:?}", seen[1])
            );
        }
    }

    async fn fails(&mut self, sql: &str, expected: u16) {
        let result = self.spread.query_drop(sql).await;
        let said = format!("{sql}: {result:?}");
        assert!(result.is_err() && code(result) == expected, "{said}");
    }

    fn rules(&self, rules: &str) {
        let mut snapshot = (*self.router.topology.load()).clone();
        let document = format!(r#"{{"routing_rules": {{"rules": [{rules}]}}}}"#);
        Arc::make_mut(&mut snapshot.keyspaces[0]).routing_rules =
            (!rules.is_empty()).then_some(document);
        assert!(self.router.topology.publish(snapshot));
    }

    fn plans_made(&self) -> String {
        metric(&self.router, "plans_made_total")
    }
}

/// The first line of the router's metrics that contains `name`.
fn metric(router: &TestRouter, name: &str) -> String {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &router.registry).unwrap();
    let mut lines = text.lines().filter(|it| !it.starts_with('#'));
    lines.find(|it| it.contains(name)).unwrap().to_owned()
}

#[tokio::test]
async fn a_sharded_keyspace_returns_the_same_results_as_one_server() {
    let mut bed = Testbed::start().await;
    counts_and_warnings(&mut bed).await;
    names_and_sizes(&mut bed).await;
    prepared_statements(&mut bed).await;
    changed_unsharded_table(&mut bed).await;
    long_orders(&mut bed).await;
    sizes::large_joins_end(&mut bed).await;
    sizes::limits_are_named(&mut bed).await;
    sizes::planning_stalls_no_other_session_and_can_be_killed(&mut bed).await;
    pages::have_the_rows_and_counts_of_one_server(&mut bed).await;
    lookups::follow_their_rows(&mut bed).await;
    routing::cached_plans_outlive_a_revision(&mut bed).await;
    prepared_join_with_another_replica_set(&mut bed).await;
}

#[tokio::test]
async fn interrupts_limits_and_failures_take_effect_on_all_shards() {
    let mut bed = Testbed::start().await;
    interrupts(&mut bed).await;
    failed_statements_leave_nothing(&mut bed).await;
    lookups::outlast_half_a_commit(&mut bed).await;
    guards(&mut bed).await;
    one_replica_set_is_enough(&mut bed).await;
}

#[tokio::test]
#[ignore = "make long SUITE=servers"]
async fn values_pass_through_a_sharded_keyspace_unchanged() {
    let mut bed = Testbed::start().await;
    values::ignore_the_select_limit_of_any_session(&mut bed).await;
    values::arrive_unchanged(&mut bed).await;
    values::are_refused_by_name_where_they_would_change(&mut bed).await;
    values::zero_dates_are_found_as_null(&mut bed).await;
    values::are_bound_as_at_one_server(&mut bed).await;
    values::become_what_their_column_makes_of_them(&mut bed).await;
}

#[tokio::test]
async fn a_multi_shard_commit_checks_every_participant_before_committing_any() {
    let mut bed = Testbed::start().await;
    commits::keep_no_half_that_can_be_avoided(&mut bed).await;
    commits::say_what_became_of_the_others(&mut bed).await;
}

#[tokio::test]
async fn shard_targets_routing_rules_and_sequences_work_in_any_keyspace() {
    let mut bed = Testbed::start().await;
    times::pages_keep_their_order_in_the_hour_that_repeats(&mut bed).await;
    times::set_timestamp_applies_to_all_replica_sets(&mut bed).await;
    round_trips::are_saved_without_changing_results(&mut bed).await;
    targets::choose_shards(&mut bed).await;
    targets::do_without_a_database(&mut bed).await;
    routing_rules(&mut bed).await;
    sequences(&mut bed).await;
}

async fn counts_and_warnings(bed: &mut Testbed) {
    for (begin, end) in [("DO 0", "DO 0"), ("BEGIN", "COMMIT")] {
        bed.same(&[
            begin,
            "UPDATE product SET amount = amount + id % 2",
            "SELECT ROW_COUNT(), 1 + row_count() AS more",
            "SELECT ROW_COUNT()",
            "UPDATE product SET amount = amount + 1 WHERE id = 4",
            "SELECT ROW_COUNT()",
            "INSERT IGNORE INTO product (id) VALUES (1), (4)",
            "SHOW WARNINGS",
            "SHOW WARNINGS LIMIT 1, 5",
            "SHOW ERRORS",
            "SHOW COUNT(*) WARNINGS",
            "SELECT amount / 0 FROM product WHERE id = 4",
            "SHOW WARNINGS",
            "SELECT amount / 0 FROM product",
            "SHOW WARNINGS",
            "INSERT INTO product (id) VALUES (5), (4)",
            "SHOW ERRORS",
            "SELECT id FROM product LIMIT 1 + 1",
            end,
        ])
        .await;
    }
    run(&mut bed.spread, "SELECT 1 FROM product").await;
    assert_eq!(number(&mut bed.spread, "SELECT FOUND_ROWS()").await, 5);
}

async fn names_and_sizes(bed: &mut Testbed) {
    let point = "SELECT id, name FROM product WHERE id = 4";
    for sql in [point, point, "SELECT * FROM product WHERE id IN (1, 4)"] {
        let text: Row = bed.spread.query_first(sql).await.unwrap().unwrap();
        let statement = bed.spread.prep(sql).await.unwrap();
        let binary: Row = bed
            .spread
            .exec_first(&statement, ())
            .await
            .unwrap()
            .unwrap();
        for column in text
            .columns_ref()
            .iter()
            .chain(binary.columns_ref())
            .chain(statement.columns().iter())
        {
            assert_eq!(column.schema_str(), "spread", "{sql}");
        }
    }
    for sql in [
        "SELECT * FROM product",
        "SELECT id AS n, name FROM product p LIMIT 1",
        "SELECT a.id, b.id FROM product a LEFT JOIN product b ON b.id = a.amount",
    ] {
        let found: Row = bed.spread.query_first(sql).await.unwrap().unwrap();
        let expected: Row = bed.whole.query_first(sql).await.unwrap().unwrap();
        let origin = |it: &Column| {
            (
                it.org_table_ref().to_vec(),
                it.org_name_ref().to_vec(),
                it.flags(),
            )
        };
        for (found, expected) in found.columns_ref().iter().zip(expected.columns_ref()) {
            assert_eq!(
                (&*found.schema_str(), origin(found)),
                ("spread", origin(expected)),
                "{sql}"
            );
        }
    }
    assert_eq!(run(&mut bed.spread, "ANALYZE TABLE product").await.len(), 1);
    let status = run(&mut bed.spread, "SHOW TABLE STATUS LIKE 'product'").await;
    assert_eq!((status.len(), &status[0][4]), (1, &"5".into()));
    bed.fails("SHOW TABLE STATUS WHERE `Rows` > 3", 1235).await;
    let sum = "CHECKSUM TABLE product";
    assert_eq!(
        run(&mut bed.spread, sum).await[0][1],
        run(&mut bed.whole, sum).await[0][1]
    );
}

async fn prepared_statements(bed: &mut Testbed) {
    let select = "SELECT name FROM product WHERE id = ?";
    // Cached plans expire every few seconds, so one of the five attempts may have to plan again.
    let mut rounds_without_planning = 0;
    for _ in 0..5 {
        let before = bed.plans_made();
        for (id, name) in [(1, "a"), (4, "d"), (3, "c"), (6, "f")] {
            let found: Vec<String> = bed.spread.exec(select, (id,)).await.unwrap();
            assert_eq!(found, [name]);
        }
        rounds_without_planning += usize::from(before == bed.plans_made());
    }
    assert!(rounds_without_planning > 0);
    let about =
        "SELECT 7, NULL, table_schema FROM information_schema.tables WHERE table_schema = ?";
    let found: Vec<(u8, Option<u8>, String)> = bed.spread.exec(about, ("spread",)).await.unwrap();
    assert_eq!(found, [(7, None, "spread".to_owned())]);
    bed.spread
        .exec_drop("ALTER TABLE product ADD note INT", ())
        .await
        .unwrap();
    assert_eq!(
        run(&mut bed.spread, "SELECT note FROM product").await.len(),
        5
    );
    run(&mut bed.spread, "ALTER TABLE product DROP note").await;
    let mut shard = Conn::new(bed.router.options("spread:-40")).await.unwrap();
    assert_eq!(
        code(
            shard
                .exec_drop("INSERT INTO product (id) VALUES (?)", (77,))
                .await
        ),
        1235
    );
}

/// Joins an unsharded table before and after an ALTER. The router copies its rows using a cached column list.
async fn changed_unsharded_table(bed: &mut Testbed) {
    let join = "SELECT * FROM product p JOIN shop.rate r WHERE p.id IN (4, 6) ORDER BY p.id";
    for change in [
        "CREATE TABLE rate AS SELECT 1 AS a",
        "ALTER TABLE rate ADD b INT DEFAULT 2",
    ] {
        run(&mut bed.whole, change).await;
        bed.same(&[join]).await;
    }
}

/// The statement is prepared on the first shard, whose server lacks the other keyspace's table.
async fn prepared_join_with_another_replica_set(bed: &mut Testbed) {
    let create = "CREATE DATABASE tax; CREATE TABLE tax.rate AS SELECT 7 AS percent";
    bed.servers[1]
        .admin()
        .await
        .query_drop(create)
        .await
        .unwrap();
    let mut snapshot = (*bed.router.topology.load()).clone();
    let mut tax = (*snapshot.keyspaces[0]).clone();
    tax.name = "tax".parse().unwrap();
    tax.shards[0].schema = "tax".to_owned();
    tax.shards[0].replica_set = "rs1".parse().unwrap();
    snapshot.keyspaces.push(Arc::new(tax));
    assert!(bed.router.topology.publish(snapshot));
    run(
        &mut bed.spread,
        "INSERT IGNORE INTO product (id) VALUES (1)",
    )
    .await;
    let join = "SELECT p.id, r.percent FROM product p JOIN tax.rate r WHERE p.id = ?";
    let rows: Vec<(u64, u64)> = bed.spread.exec(join, (1,)).await.unwrap();
    assert_eq!(rows, [(1, 7)]);
}

async fn long_orders(bed: &mut Testbed) {
    let names = ["'a|'", "'Ä'", "NULL", "'b '", "''", "'B'"];
    let rows: Vec<_> = (10..21_000)
        .map(|id| format!("({id},{},{})", names[id % 6], id % 97))
        .collect();
    let insert = format!("INSERT INTO product VALUES {}", rows.join(","));
    // The sort key that the router adds is a seventh column, so the binary row's NULL bitmap grows by one byte.
    let select = "SELECT id, name, amount, 1, NULL, 2 FROM product ORDER BY name DESC, amount, id";
    bed.same(&[&insert, "BEGIN", select, "COMMIT"]).await;
    let found: Vec<Row> = bed.spread.exec(select, ()).await.unwrap();
    let expected: Vec<Row> = bed.whole.exec(select, ()).await.unwrap();
    assert!(
        found
            .into_iter()
            .map(Row::unwrap)
            .eq(expected.into_iter().map(Row::unwrap))
    );
    let ranks = "RANK() OVER (ORDER BY id) AS r FROM product ORDER BY r DESC LIMIT 1";
    bed.same(&[&format!("SELECT {ranks}")]).await;
    let kinds = format!(
        "{:?}",
        bed.spread
            .query::<Row, _>("SHOW VITRAIL QUERIES")
            .await
            .unwrap()
            .into_iter()
            .filter_map(|it| it.get::<Option<String>, _>("Advice")?)
            .collect::<Vec<_>>()
    );
    assert!(kinds.contains("add a condition on product.id"), "{kinds}");
}

#[tokio::test]
async fn rows_sent_between_servers_have_a_byte_limit() {
    let mut bed = Testbed::start_with(|it| it.shipped_bytes_max = 1 << 20).await;
    let rows: Vec<_> = (10..40_000)
        .map(|id| format!("({id},'name {id}',1)"))
        .collect();
    let ranks = "name, RANK() OVER (ORDER BY id) AS r FROM product ORDER BY r DESC LIMIT 1";
    bed.same(&[
        &format!("INSERT INTO product VALUES {}", rows.join(",")),
        "BEGIN",
    ])
    .await;
    let refused = bed
        .spread
        .query_drop(format!("SELECT amount, {ranks}"))
        .await;
    assert!(format!("{refused:?}").contains("shipped_max_mb") && code(refused) == 1104);
    // A join on the sharding key runs in the shards, so only rows that the result may need are copied between servers.
    let join = "SELECT p.name, q.amount FROM product p JOIN product q ON q.id = p.id \
                WHERE EXISTS (SELECT 1 FROM product r WHERE r.id = p.id) ORDER BY p.id DESC LIMIT 3";
    let lifted = format!("SELECT /*vt+ IGNORE_MAX_MEMORY_ROWS */ {ranks}");
    bed.same(&[join, &lifted, "COMMIT"]).await;
}

async fn interrupts(bed: &mut Testbed) {
    bed.same(&["BEGIN", "UPDATE product SET amount = amount + 1"])
        .await;
    let kill = format!("KILL QUERY {}", bed.spread.id());
    let (ended, ()) = tokio::join!(bed.spread.query_drop(format!("SELECT {SLEEPS}")), async {
        for server in &bed.servers {
            server.wait_for_running("SLEEP(600)", 1).await;
        }
        run(&mut bed.whole, &kill).await;
    });
    assert_eq!(code(ended), 1317);
    bed.fails(
        &format!("SELECT /*vt+ QUERY_TIMEOUT_MS=100 */ {SLEEPS}"),
        3024,
    )
    .await;
    bed.fails(
        "SELECT IF(id < 4, SLEEP(600), EXP(1000 * id)) FROM product",
        1690,
    )
    .await;
    for session in [&mut bed.spread, &mut bed.whole] {
        run(session, "SET query_timeout = 100").await;
        assert_eq!(
            code(session.exec_drop(format!("SELECT {SLEEPS}"), ()).await),
            3024
        );
        run(session, "SET query_timeout = DEFAULT").await;
    }
    for server in &bed.servers {
        server.wait_for_running("SLEEP(600)", 0).await;
    }
    bed.same(&["COMMIT", "SELECT SUM(amount) FROM product"])
        .await;
}

async fn failed_statements_leave_nothing(bed: &mut Testbed) {
    let sum = "SELECT COUNT(*), SUM(amount) FROM product";
    for begin in ["DO 0", "BEGIN", "SET autocommit = 0"] {
        bed.same(&[begin, "INSERT INTO product (id) VALUES (5), (4)"])
            .await;
        let mut other = Conn::new(bed.router.options("spread")).await.unwrap();
        run(&mut other, "BEGIN").await;
        run(&mut other, "DELETE FROM product WHERE id = 6").await;
        bed.fails(
            "UPDATE /*vt+ QUERY_TIMEOUT_MS=300 */ product SET amount = 0",
            3024,
        )
        .await;
        run(&mut other, "ROLLBACK").await;
        bed.same(&["COMMIT", sum, "COMMIT"]).await;
    }
    bed.same(&[
        "UPDATE product SET amount = 9",
        "SET autocommit = 1",
        "ROLLBACK",
        sum,
    ])
    .await;
}

async fn guards(bed: &mut Testbed) {
    // These servers have no agents, so they cannot commit atomically.
    run(&mut bed.spread, "SET transaction_mode = 'twopc'").await;
    bed.fails("DELETE FROM product", 1235).await;
    bed.fails("SET transaction_mode = 'both'", 1231).await;
    run(&mut bed.spread, "SET transaction_mode = 'single'").await;
    assert_eq!(
        run(&mut bed.spread, "SELECT @@transaction_mode").await,
        [["SINGLE".into()]]
    );
    bed.fails("DELETE FROM product", 1235).await;
    bed.same(&[
        "BEGIN",
        "UPDATE product SET amount = 1 WHERE id IN (4, 6)",
        "SELECT COUNT(*) FROM product",
    ])
    .await;
    bed.fails("DELETE FROM product WHERE id = 1", 1235).await;
    bed.same(&["BEGIN", "DELETE FROM product WHERE id = 1", "COMMIT"])
        .await;
    run(&mut bed.spread, "SET vitrail_no_scatter = 1").await;
    bed.fails("SELECT SUM(amount) FROM product", 1235).await;
    bed.fails("SELECT /*vt+ QUERY_TIMEOUT_MS=soon */ 1", 1231)
        .await;
    bed.same(&[
        "SELECT /*vt+ ALLOW_SCATTER */ SUM(amount) FROM product",
        "SELECT name FROM product WHERE id = 4",
    ])
    .await;
}

async fn one_replica_set_is_enough(bed: &mut Testbed) {
    let mut snapshot = (*bed.router.topology.load()).clone();
    snapshot.version.revision.0 += 1;
    Arc::make_mut(&mut snapshot.replica_sets[0]).primary = None;
    assert!(bed.router.topology.publish(snapshot));
    for sql in [
        "BEGIN",
        "UPDATE product SET amount = 5 WHERE id = 4",
        "COMMIT",
    ] {
        run(&mut bed.spread, sql).await;
    }
    assert_eq!(
        number(
            &mut bed.spread,
            "SELECT MAX(amount) FROM product WHERE id IN (4, 6, 11)"
        )
        .await,
        5
    );
    let partial = "SELECT /*vt+ ALLOW_SCATTER SCATTER_ERRORS_AS_WARNINGS */ COUNT(*) FROM product";
    assert_eq!(number(&mut bed.spread, partial).await, 2);
    let warnings = run(&mut bed.spread, "SHOW WARNINGS").await;
    assert!(format!("{:?}", String::from_value(warnings[0][2].clone())).contains("rs0"));
}

async fn routing_rules(bed: &mut Testbed) {
    let (one, sum) = (
        "SELECT amount FROM product WHERE id = ?",
        "SELECT SUM(product.amount) FROM product",
    );
    let before = bed.whole.prep(one).await.unwrap();
    bed.rules(r#"{"from_table": "shop.product", "to_tables": ["spread.product"]}, {"from_table": "shop.ids", "to_tables": []}"#);
    for sql in [
        "BEGIN",
        "UPDATE product SET amount = 10",
        "INSERT INTO shop.product VALUES (7, 'g', 10)",
        "COMMIT",
    ] {
        run(&mut bed.whole, sql).await;
    }
    let during = bed.whole.prep(format!("{one} LIMIT 1")).await.unwrap();
    let mut nowhere = Conn::new(bed.router.options("")).await.unwrap();
    for session in [&mut bed.whole, &mut bed.spread, &mut nowhere] {
        assert_eq!(number(session, sum).await, 60);
    }
    assert!(bed.whole.query_drop("SELECT * FROM ids").await.is_err());
    for sql in [
        "DO 1; DELETE FROM product",
        "TRUNCATE product",
        "PREPARE s FROM 'DELETE FROM product'",
    ] {
        assert_eq!(code(bed.whole.query_drop(sql).await), 1235, "{sql}");
    }
    for expected in [10, 4] {
        for statement in [&before, &during] {
            let found: Vec<u8> = bed.whole.exec(statement, (4,)).await.unwrap();
            assert_eq!(found, [expected]);
        }
        bed.rules("");
    }
}

async fn sequences(bed: &mut Testbed) {
    assert_eq!(
        number(&mut bed.whole, "SELECT NEXT 5 VALUES FROM ids").await,
        100
    );
    assert_eq!(
        number(&mut bed.spread, "select next value from shop.ids").await,
        105
    );
    let next: Vec<u64> = bed
        .whole
        .exec("SELECT NEXT VALUE FROM ids", ())
        .await
        .unwrap();
    assert_eq!(next, [106]);
    run(&mut bed.whole, "CREATE TABLE link AS SELECT 7 AS next").await;
    assert_eq!(
        number(&mut bed.whole, "SELECT next value FROM link").await,
        7
    );
    run(&mut bed.spread, "BEGIN").await;
    for expected in 107..115 {
        run(&mut bed.spread, "INSERT INTO product (name) VALUES ('x')").await;
        assert_eq!(
            number(&mut bed.spread, "SELECT LAST_INSERT_ID()").await,
            expected
        );
    }
}
