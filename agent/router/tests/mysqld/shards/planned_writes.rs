//! Tests statements that read rows while they are planned: large results, the session's settings, and the extra
//! connection that a job queue query uses.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{Testbed, number, run};

const NEXT_JOB: &str = "SELECT id FROM product ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
const UPDATE: &str = "UPDATE product SET amount = 7 WHERE amount IN (SELECT id FROM sample)";
const SAFE_UPDATES: u16 = 1175;

async fn session(bed: &Testbed) -> Conn {
    Conn::new(bed.router.options("spread")).await.unwrap()
}

#[tokio::test]
async fn sharded_writes_that_must_read_rows_first_behave_as_on_one_server() {
    let mut bed = Testbed::start().await;
    bed.same(&[
        "CREATE TABLE sample (id BIGINT PRIMARY KEY, b MEDIUMBLOB)",
        "CREATE TABLE copy (id BIGINT PRIMARY KEY, b MEDIUMBLOB)",
        // This UPDATE matches no rows.
        UPDATE,
    ])
    .await;
    wide_rows_keep_the_transaction(&mut bed).await;
    a_statement_may_grow_beyond_one_packet(&mut bed).await;
    a_savepoint_may_begin_the_transaction(&mut bed).await;
    values_are_computed_in_a_transaction_that_began_on_the_second_replica_set(&mut bed).await;
    settings_are_obeyed(&mut bed).await;
    a_queue_passes_a_waiting_alter(&mut bed).await;
}

/// The rows take 12 MB, more than the router buffers of one response.
async fn wide_rows_keep_the_transaction(bed: &mut Testbed) {
    let rows: Vec<_> = (1..=120)
        .map(|id| format!("({id}, REPEAT('x', 100000))"))
        .collect();
    let fill = format!("INSERT INTO sample VALUES {}", rows.join(", "));
    run(&mut bed.spread, &fill).await;
    run(&mut bed.whole, &fill).await;
    bed.same(&[
        "BEGIN",
        "INSERT INTO copy SELECT id + 1, b FROM sample",
        "UPDATE copy SET b = (SELECT CONCAT(b, 'y') FROM sample WHERE sample.id = copy.id - 1)",
        "SELECT COUNT(*), SUM(LENGTH(b)) FROM copy",
        "ROLLBACK",
    ])
    .await;
}

/// The rows of the other replica set take more than 16 MiB in the SQL, so the server numbers its response from 2.
async fn a_statement_may_grow_beyond_one_packet(bed: &mut Testbed) {
    let twice = "SELECT b FROM sample UNION ALL SELECT b FROM sample ORDER BY LENGTH(b)";
    assert_eq!(run(&mut bed.spread, twice).await.len(), 240);
}

/// Without autocommit, a server does not report a transaction that has only a savepoint.
async fn a_savepoint_may_begin_the_transaction(bed: &mut Testbed) {
    bed.same(&[
        "SET autocommit = 0",
        "SAVEPOINT first",
        "INSERT INTO copy (id) VALUES (1), (3), (4)",
        "ROLLBACK TO first",
        "COMMIT",
        "SET autocommit = 1",
        "SELECT COUNT(*) FROM copy",
    ])
    .await;
}

async fn values_are_computed_in_a_transaction_that_began_on_the_second_replica_set(
    bed: &mut Testbed,
) {
    bed.same(&[
        "SET autocommit = 0",
        "SELECT id FROM product WHERE id = 4",
        "INSERT INTO copy (id) VALUES (1 + 1), (NOW() > 0)",
        "INSERT INTO copy (id) SELECT id + 10 FROM product WHERE NOW() > 0",
        "SELECT id FROM copy ORDER BY id",
        "ROLLBACK",
        "SET autocommit = 1",
    ])
    .await;

    // The same from an unsharded database of the first replica set.
    for sql in [
        "SET autocommit = 0",
        "SELECT id FROM spread.product WHERE id = 4",
        "INSERT INTO spread.copy (id) VALUES (1 + 1), (NOW() > 0)",
    ] {
        run(&mut bed.whole, sql).await;
    }
    let ids = run(&mut bed.whole, "SELECT id FROM spread.copy ORDER BY id").await;
    assert_eq!(ids, [["1".into()], ["2".into()]]);
    run(&mut bed.whole, "ROLLBACK").await;
    run(&mut bed.whole, "SET autocommit = 1").await;
}

async fn settings_are_obeyed(bed: &mut Testbed) {
    run(&mut bed.spread, "SET sql_safe_updates = 1").await;
    bed.fails(UPDATE, SAFE_UPDATES).await;
    run(&mut bed.spread, "SET sql_safe_updates = 0").await;

    let mut other = session(bed).await;
    run(&mut other, "BEGIN").await;
    run(&mut other, "UPDATE sample SET b = '' WHERE id IN (1, 4)").await;
    for scope in ["", "SESSION"] {
        let mut writer = session(bed).await;
        let level = format!("SET {scope} TRANSACTION ISOLATION LEVEL READ COMMITTED");
        let short_wait = "SET innodb_lock_wait_timeout = 1";
        for sql in [short_wait, level.as_str(), "BEGIN", UPDATE, "ROLLBACK"] {
            run(&mut writer, sql).await;
        }
    }
    run(&mut other, "ROLLBACK").await;
}

async fn a_queue_passes_a_waiting_alter(bed: &mut Testbed) {
    const WAITING: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'";
    let mut other = session(bed).await;
    let mut admins = [bed.servers[0].admin().await, bed.servers[1].admin().await];
    run(&mut bed.spread, "BEGIN").await;
    // Use a locking read: after a plain read, even an unsharded server would report a deadlock with the ALTER.
    run(&mut bed.spread, "SELECT COUNT(*) FROM product FOR UPDATE").await;
    let work = async {
        while number(&mut admins[0], WAITING).await + number(&mut admins[1], WAITING).await == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(number(&mut bed.spread, NEXT_JOB).await, 1);
        run(&mut bed.spread, "ROLLBACK").await;
    };
    let work = tokio::time::timeout(Duration::from_secs(60), work);
    let alter = other.query_drop("ALTER TABLE product COMMENT 'jobs'");
    let ((), altered) = tokio::join!(async { work.await.unwrap() }, alter);
    altered.unwrap();
}

#[tokio::test]
async fn a_job_queue_query_works_without_a_second_connection() {
    let mut bed = Testbed::start_with(|config| config.pool.connections = 1).await;
    run(&mut bed.spread, "BEGIN").await;
    run(&mut bed.spread, "SELECT COUNT(*) FROM product").await;
    assert_eq!(number(&mut bed.spread, NEXT_JOB).await, 1);
    run(&mut bed.spread, "COMMIT").await;
}
