//! What the router does to send less over shards: statements in one packet, short pages, and kept plans and types.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::{Testbed, number, run};
use crate::raw::{NEWEST, OLD, RawClient};

const ALL: &str = "SELECT * FROM sample ORDER BY id";

pub async fn are_saved_without_changing_results(bed: &mut Testbed) {
    let rows = Vec::from_iter((1..=1_000).map(|id| format!("({id}, {id}, 'n{}')", id % 7)));
    bed.same(&[
        "CREATE TABLE sample (id BIGINT PRIMARY KEY, n SMALLINT, name VARCHAR(20), KEY (n))",
        &format!("INSERT INTO sample VALUES {}", rows.join(", ")),
    ])
    .await;
    writes_go_in_one_packet(bed).await;
    a_batch_allows_its_client_no_further_statements(bed);
    short_pages_are_checked(bed).await;
    plans_are_kept_for_other_values(bed).await;
    types_are_kept_until_they_change(bed).await;
    a_transaction_that_never_reached_its_server_begins_again(bed).await;
    bed.same(&["DROP TABLE sample, copy"]).await;
}

/// The sum of a status variable on both servers.
async fn status(bed: &Testbed, name: &str) -> i64 {
    let mut sum = 0;
    for server in &bed.servers {
        let sql = format!("SHOW GLOBAL STATUS LIKE '{name}'");
        let row: Option<(String, i64)> = server.admin().await.query_first(sql).await.unwrap();
        sum += row.unwrap().1;
    }
    sum
}

/// Rows 1, 3, 4 and 6 are in different shards, so each failure comes after some writes, or before some.
async fn writes_go_in_one_packet(bed: &mut Testbed) {
    let before = status(bed, "Com_set_option").await;
    for (begin, end) in [("DO 0", "DO 0"), ("BEGIN", "COMMIT")] {
        bed.same(&[begin, "UPDATE sample SET n = n + 1 -- all"])
            .await;
        for id in [1, 3, 4, 6] {
            let overflow = format!("UPDATE sample SET n = n + IF(id = {id}, 40000, 1)");
            bed.fails(&overflow, 1264).await;
            bed.same(&[
                &format!("UPDATE IGNORE sample SET name = 1 / (id - {id}) WHERE id < 9"),
                "SHOW WARNINGS",
                // The savepoint before this write is not needed on one of the replica sets.
                "UPDATE sample SET n = n - 1 WHERE id IN (4, 6)",
            ])
            .await;
        }
        bed.same(&["UPDATE sample SET name = ';' WHERE id < 9", end, ALL])
            .await;
    }
    assert!(status(bed, "Com_set_option").await >= before + 20);

    run(&mut bed.spread, "SET transaction_read_only = ON").await;
    bed.fails("UPDATE sample SET n = 0", 1792).await;
    run(&mut bed.spread, "SET transaction_read_only = OFF").await;
    bed.same(&[ALL]).await;
}

fn a_batch_allows_its_client_no_further_statements(bed: &Testbed) {
    for capabilities in [OLD, NEWEST] {
        let port = bed.router.handle.local_address().port();
        let mut client = RawClient::login(port, capabilities, "caching_sha2_password");
        assert_eq!(client.query("BEGIN").0.error, None);
        let (changed, _) = client.query("UPDATE IGNORE spread.sample SET n = 1 / (id - 1)");
        assert_eq!((changed.error, changed.warnings), (None, 1));
        assert_eq!(client.query("SHOW WARNINGS").0.rows, 1);
        assert_eq!(client.query("SELECT 1; SELECT 2").0.error, Some(1064));
        assert_eq!(client.query("ROLLBACK").0.error, None);
    }
}

async fn short_pages_are_checked(bed: &mut Testbed) {
    let page = "SELECT name, n FROM sample FORCE INDEX (n) WHERE n > 0 ORDER BY n DESC, id DESC LIMIT 10, 70";
    let rows_read = async |bed: &mut Testbed| {
        let before = status(bed, "Handler_read_prev").await;
        run(&mut bed.spread, page).await;
        status(bed, "Handler_read_prev").await - before
    };
    let read = rows_read(bed).await;
    assert!((80..4 * 50).contains(&read), "{read}");
    bed.same(&[page, page, page]).await;

    // Now one shard has the whole page.
    let mut first = Conn::new(bed.router.options("spread:-40")).await.unwrap();
    let ids: Vec<String> = first.query("SELECT id FROM sample").await.unwrap();
    let raise = format!(
        "UPDATE sample SET n = n + 2000 WHERE id IN ({})",
        ids.join(", ")
    );
    bed.same(&[&raise, page]).await;
    let read = rows_read(bed).await;
    assert!((4 * 70..=4 * 80).contains(&read), "{read}");
    for sql in [
        "SELECT id, n FROM sample ORDER BY n DESC, id LIMIT 80",
        "SELECT SQL_CALC_FOUND_ROWS id FROM sample ORDER BY n DESC, id LIMIT 80",
        "SELECT id, REPEAT('x', 20000) FROM sample ORDER BY id LIMIT 80",
        "SELECT id FROM sample WHERE n > 2000 ORDER BY id LIMIT 400",
    ] {
        let mut seen = Vec::new();
        for session in [&mut bed.spread, &mut bed.whole] {
            let rows: Vec<Row> = session.exec(sql, ()).await.unwrap();
            let rows = Vec::from_iter(rows.into_iter().map(Row::unwrap));
            seen.push((rows, number(session, "SELECT FOUND_ROWS()").await));
        }
        assert!(seen[0] == seen[1], "{sql}");
    }
}

async fn plans_are_kept_for_other_values(bed: &mut Testbed) {
    let query = |name: &str, n: u32| {
        format!("SELECT id FROM sample WHERE name = '{name}' OR n = {n} ORDER BY id")
    };
    // Kept plans expire every five seconds, so any one query may be planned.
    let mut reused = 0;
    for (name, n) in [
        ("n1", 20),
        ("n2", 30),
        ("", 40),
        ("`'' OR 1", 50),
        ("N3", 0),
    ]
    .repeat(4)
    {
        let before = bed.plans_made();
        bed.same(&[&query(name, n)]).await;
        reused += u32::from(bed.plans_made() == before);
    }
    assert!(reused > 0);
    for limit in [3, 3, 3, 5] {
        bed.same(&[&format!(
            "SELECT id FROM sample WHERE n > 500 ORDER BY id LIMIT {limit}"
        )])
        .await;
    }
}

async fn types_are_kept_until_they_change(bed: &mut Testbed) {
    let update = |id: u32| {
        format!(
            "UPDATE sample s JOIN copy p ON p.id = s.id + 1 SET s.name = COALESCE(p.amount) WHERE s.id = {id}"
        )
    };
    bed.same(&[
        "CREATE TABLE copy (id BIGINT PRIMARY KEY, amount INT)",
        "INSERT INTO copy VALUES (2, 2), (3, 3), (4, 4)",
    ])
    .await;
    // Kept types expire every five seconds, so any one statement may ask again.
    let admin = &mut bed.servers[0].admin().await;
    run(
        admin,
        "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON",
    )
    .await;
    for id in [1, 2, 3].repeat(4) {
        bed.same(&[&update(id)]).await;
    }
    run(admin, "SET GLOBAL general_log = OFF").await;
    let probes =
        "SELECT COUNT(*) FROM mysql.general_log WHERE argument LIKE '(SELECT %COALESCE%LIMIT 0%'";
    let asked = number(admin, probes).await;
    assert!((1..12).contains(&asked), "{asked}");
    bed.same(&[ALL]).await;
    bed.same(&[
        "ALTER TABLE copy MODIFY amount VARCHAR(20)",
        "UPDATE copy SET amount = 'é; text'",
        &update(3),
        ALL,
    ])
    .await;
}

/// The server hangs while it has START TRANSACTION and the first statement, and then crashes. The write takes several
/// steps, so it is not one of those that the router repeats as a whole.
async fn a_transaction_that_never_reached_its_server_begins_again(bed: &mut Testbed) {
    const UPDATE: &str = "UPDATE sample SET n = n + 1 WHERE id IN (1, 3) ORDER BY id LIMIT 2";
    bed.same(&[UPDATE]).await;
    run(&mut bed.whole, UPDATE).await;
    bed.servers[0].freeze();
    let mut watcher = Conn::new(bed.router.options("spread:c0-")).await.unwrap();
    let crash = async {
        while !format!(
            "{:?}",
            watcher
                .query::<Row, _>("SHOW FULL PROCESSLIST")
                .await
                .unwrap()
        )
        .contains("UPDATE s")
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        bed.servers[0].kill();
        bed.servers[0].restart().await;
    };
    let crash = tokio::time::timeout(Duration::from_secs(120), crash);
    let (crashed, updated) = tokio::join!(crash, bed.spread.query_drop(UPDATE));
    crashed.unwrap();
    updated.unwrap();
    bed.same(&[ALL]).await;
}
