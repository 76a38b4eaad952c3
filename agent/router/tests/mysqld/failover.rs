//! What applications see while the primary of their keyspace changes, stops or disappears.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::time::timeout;
use vt_proto::routing::ServingState::{Moving, Serving, Slowed};
use vt_wire::command::encode_query;
use vt_wire::scanner::Answer;

use crate::raw::{NEW, RawClient};
use crate::server::{KeptUser, Mysqld, TestRouter, code, snapshot};

/// A timeout that no wait in these tests reaches unless something hangs.
const PATIENCE: Duration = Duration::from_secs(20);

async fn count(connection: &mut Conn) -> i64 {
    connection
        .query_first("SELECT COUNT(*) FROM product")
        .await
        .unwrap()
        .unwrap()
}

/// A commit that failed to write the binary log may still be there after a restart, and on replicas.
#[tokio::test]
async fn a_binary_log_or_commit_error_is_reported_as_outcome_unknown() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    for number in [1598, 1180] {
        let fails = format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {number}");
        let outcome = app.query_drop(&fails).await;
        assert_eq!(code(outcome), 9001, "{number}");
        let outcome = app.query_drop(format!("SELECT 1; {fails}")).await;
        assert_eq!(code(outcome), 9001, "{number} after a result");
        // Inside a transaction the outcome is known, because nothing was committed.
        app.query_drop("BEGIN").await.unwrap();
        app.query_drop("INSERT INTO product (name) VALUES ('a')")
            .await
            .unwrap();
        assert_eq!(code(app.query_drop(&fails).await), 9002, "{number}");
        app.query_drop("ROLLBACK").await.unwrap();
        assert_eq!(count(&mut app).await, 0);
    }
    let other = "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1599";
    assert_eq!(code(app.query_drop(other).await), 1599);
}

/// A statement that fails may still end the transaction: CREATE TABLE commits before it fails.
#[tokio::test]
async fn a_transaction_that_an_error_may_have_committed_is_not_reported_as_rolled_back() {
    const INSERT: &str = "INSERT INTO product (name) VALUES ('once')";
    const FAILS: &str = "CREATE TABLE product (id INT)";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    for (before, last, expected) in [
        (&[INSERT][..], "COMMIT", 9002),
        (&[INSERT], "SELECT 1", 9002),
        (&[INSERT, FAILS], "COMMIT", 9001),
        (&[INSERT, FAILS], "SELECT 1", 9001),
        // The status flags of the later SELECT show that the transaction is still open.
        (&[INSERT, "SELECT nosuch", "SELECT 1"], "COMMIT", 9002),
        // The failed DDL has ended the transaction, so the UPDATE runs with autocommit.
        (&[FAILS], "UPDATE product SET amount = SLEEP(30)", 9001),
    ] {
        app.query_drop("BEGIN").await.unwrap();
        for sql in before {
            let failed = app.query_drop(*sql).await.is_err();
            assert_eq!(failed, *sql == FAILS || *sql == "SELECT nosuch", "{sql}");
        }
        let outcome = if last.contains("SLEEP") {
            let lost = async {
                server.wait_for_running("SLEEP", 1).await;
                server.kill_sessions_of_the_router().await;
            };
            tokio::join!(app.query_drop(last), lost).0
        } else {
            server.kill_sessions_of_the_router().await;
            app.query_drop(last).await
        };
        assert_eq!(code(outcome), expected, "{before:?} {last}");
        if last != "COMMIT" {
            assert_eq!(code(app.query_drop("SELECT 1").await), expected);
        }
        app.query_drop("ROLLBACK").await.unwrap();
        app.query_drop("SELECT 1").await.unwrap();
    }
    // ROLLBACK succeeds even though the failed DDL has committed the transaction and the connection is lost.
    for sql in ["BEGIN", INSERT] {
        app.query_drop(sql).await.unwrap();
    }
    assert_eq!(code(app.query_drop(FAILS).await), 1050);
    server.kill_sessions_of_the_router().await;
    app.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(count(&mut app).await, 3);
}

/// A host that loses power sends nothing, and without coordinators only TCP keepalive detects that.
#[tokio::test]
async fn connections_to_servers_use_tcp_keepalive() {
    const ESTABLISHED: &str = "01";
    const KEEPALIVE_TIMER: &str = "02";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    app.query_drop("BEGIN").await.unwrap();
    let port = format!(":{:04X}", server.port);
    let is_asked = || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let rows = sockets
            .lines()
            .map(|line| line.split_whitespace().collect());
        let mut own =
            rows.filter(|row: &Vec<&str>| row[2].ends_with(&port) && row[3] == ESTABLISHED);
        let timer = own.next().expect("a connection to the server")[5];
        timer.starts_with(KEEPALIVE_TIMER)
    };
    let asked = timeout(PATIENCE, async {
        // `/proc/net/tcp` shows the keepalive timer only after the last data sent has been acknowledged.
        while !is_asked() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    asked.await.expect("the kernel asks whether it is there");
}

pub async fn wait_for_held(router: &TestRouter, wanted: u32) {
    wait_for_metric(router, &format!("held_statements {wanted}\n")).await;
}

async fn wait_for_metric(router: &TestRouter, wanted: &str) {
    let reached = timeout(PATIENCE, async {
        loop {
            let mut metrics = String::new();
            prometheus_client::encoding::text::encode(&mut metrics, &router.registry).unwrap();
            if metrics.contains(wanted) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    reached.await.expect(wanted);
}

#[tokio::test]
async fn a_switchover_causes_no_errors_outside_transactions() {
    let (old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    let mut waits = router.connect().await;
    let (mut app, mut in_transaction) = (router.connect().await, router.connect().await);
    app.query_drop("INSERT INTO product (name) VALUES ('old')")
        .await
        .unwrap();
    in_transaction.query_drop("BEGIN").await.unwrap();
    in_transaction
        .query_drop("INSERT INTO product (name) VALUES ('old')")
        .await
        .unwrap();
    let mut warned = router.connect().await;
    warned.query_drop("SELECT 1/0").await.unwrap();

    assert!(
        router
            .topology
            .publish(snapshot(2, 1, Moving, Some(old.endpoint()), &[]))
    );
    let held = tokio::spawn(async move {
        waits
            .query_drop("INSERT INTO product (name) VALUES ('new')")
            .await
            .unwrap();
        let rows: i64 = waits
            .exec_first("SELECT COUNT(*) FROM product", ())
            .await
            .unwrap()
            .unwrap();
        rows
    });
    wait_for_held(&router, 1).await;
    // While new statements wait for the switchover, a transaction that is already open can still commit.
    in_transaction.query_drop("COMMIT").await.unwrap();
    old.admin()
        .await
        .query_drop("SET GLOBAL super_read_only = ON")
        .await
        .unwrap();
    assert!(
        router
            .topology
            .publish(snapshot(3, 2, Serving, Some(new.endpoint()), &[]))
    );
    assert_eq!(timeout(PATIENCE, held).await.unwrap().unwrap(), 1);
    assert_eq!(count(&mut app).await, 1);
    assert_eq!(count(&mut in_transaction).await, 1);
    assert_eq!(
        code(warned.query_drop("SHOW WARNINGS").await),
        9009,
        "its warnings were the old server's to tell"
    );
    // A late snapshot that names the old primary is ignored.
    router
        .topology
        .publish(snapshot(4, 1, Serving, Some(old.endpoint()), &[]));
    router
        .topology
        .publish(snapshot(5, 2, Serving, Some(new.endpoint()), &[]));
    assert_eq!(count(&mut app).await, 1);
}

fn held_seconds(router: &TestRouter) -> String {
    let mut metrics = String::new();
    prometheus_client::encoding::text::encode(&mut metrics, &router.registry).unwrap();
    let line = metrics
        .lines()
        .find(|line| line.contains("held_seconds_total "));
    line.expect("a counter of the time that statements were held")
        .to_owned()
}

/// Shortly before a switchover, the router lets at most one write through every 4 ms, over all sessions.
#[tokio::test(flavor = "multi_thread")]
async fn writes_are_throttled_shortly_before_a_switchover() {
    const WRITERS: u32 = 4;
    const WRITES: u32 = 20;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut in_transaction = router.connect().await;
    let insert = "INSERT INTO product (name) VALUES ('slowed')";
    in_transaction.query_drop("BEGIN").await.unwrap();
    in_transaction.query_drop(insert).await.unwrap();
    let endpoint = server.endpoint();
    assert!(
        router
            .topology
            .publish(snapshot(2, 1, Slowed, Some(endpoint), &[]))
    );
    let before = held_seconds(&router);
    in_transaction.query_drop(insert).await.unwrap();
    in_transaction.query_drop("COMMIT").await.unwrap();
    assert_eq!(count(&mut in_transaction).await, 2);
    assert_eq!(held_seconds(&router), before, "no turn is taken for these");

    let started = Instant::now();
    let mut writers = Vec::new();
    for _ in 0..WRITERS {
        let mut app = router.connect().await;
        writers.push(tokio::spawn(async move {
            for _ in 0..WRITES {
                app.query_drop(insert).await.unwrap();
            }
        }));
    }
    for writer in writers {
        timeout(PATIENCE, writer).await.unwrap().unwrap();
    }
    assert!(started.elapsed() >= Duration::from_millis(4) * (WRITERS * WRITES - 1));
    assert_eq!(
        count(&mut in_transaction).await,
        2 + i64::from(WRITERS * WRITES)
    );
}

/// Without connections opened in advance, all sessions would log in to the new primary at once and delay writes.
#[tokio::test]
async fn connections_to_the_next_primary_are_opened_before_a_switchover() {
    let (old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    router
        .keep(&[KeptUser::new("app", &[("shop", "read,write")])])
        .await;
    router.make_accounts(new.admin().await).await;
    let users = router.topology.load().users.clone();
    let (mut writer, mut reader) = (router.connect().await, router.connect().await);
    let mut soon = snapshot(3, 1, Slowed, Some(old.endpoint()), &[new.endpoint()]);
    soon.users.clone_from(&users);
    let set = Arc::make_mut(&mut soon.replica_sets[0]);
    set.candidate = Some(set.replicas[0].alias.clone());
    router.topology.publish(soon);
    let insert = "INSERT INTO product (name) VALUES ('some')";
    for _ in 0..3 {
        writer.query_drop(insert).await.unwrap();
        count(&mut reader).await;
    }
    // On each server one for either client, and the one with which the router has looked for unsafe programs.
    wait_for_metric(&router, "{state=\"idle\"} 6\n").await;
    let mut admin = new.admin().await;
    let sessions =
        "SELECT id FROM information_schema.processlist WHERE user IN ('app', 'router') ORDER BY id";
    let ahead: Vec<u64> = admin.query(sessions).await.unwrap();
    assert_eq!(ahead.len(), 3, "{ahead:?}");
    let mut switched = snapshot(4, 2, Serving, Some(new.endpoint()), &[]);
    switched.users = users;
    router.topology.publish(switched);
    writer.query_drop(insert).await.unwrap();
    assert_eq!(count(&mut reader).await, 1);
    let then: Vec<u64> = admin.query(sessions).await.unwrap();
    assert_eq!(then, ahead, "nobody has logged in again");
}

#[tokio::test]
async fn writes_to_a_read_only_primary_wait_for_the_new_primary() {
    let (old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    let (mut app, mut cut) = (router.connect().await, router.connect().await);
    let insert = app
        .prep("INSERT INTO product (name) VALUES (?)")
        .await
        .unwrap();
    app.exec_drop(&insert, ("old",)).await.unwrap();
    cut.query_drop("BEGIN").await.unwrap();
    old.admin()
        .await
        .query_drop("SET GLOBAL super_read_only = ON")
        .await
        .unwrap();
    let held = tokio::spawn(async move {
        app.exec_drop(&insert, ("new",)).await.unwrap();
        app
    });
    wait_for_held(&router, 1).await;
    assert_eq!(
        code(
            cut.query_drop("INSERT INTO product (name) VALUES ('cut')")
                .await
        ),
        9002
    );
    router
        .topology
        .publish(snapshot(2, 2, Serving, Some(new.endpoint()), &[]));
    let mut app = timeout(PATIENCE, held).await.unwrap().unwrap();
    assert_eq!(count(&mut app).await, 1);
    assert_eq!(code(cut.query_drop("SELECT 1").await), 9002);
    assert_eq!(code(cut.query_drop("COMMIT").await), 9002);
    assert_eq!(count(&mut cut).await, 1);
}

#[tokio::test]
async fn after_a_primary_crash_reads_are_retried_and_running_writes_fail() {
    let (mut old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    let mut cut = router.connect().await;
    let (mut reader, mut writer) = (router.connect().await, router.connect().await);
    cut.query_drop("BEGIN").await.unwrap();
    cut.query_drop("INSERT INTO product (name) VALUES ('cut')")
        .await
        .unwrap();
    let mut sleeper = router.connect().await;
    let running = tokio::spawn(async move {
        code(
            sleeper
                .query_drop("UPDATE product SET amount = SLEEP(30)")
                .await,
        )
    });
    let mut dreamer = router.connect().await;
    let read = tokio::spawn(async move {
        dreamer
            .query_first::<i64, _>("SELECT 5 + SLEEP(1)")
            .await
            .unwrap()
    });
    old.wait_for_running("SLEEP", 2).await;
    old.kill();
    assert_eq!(timeout(PATIENCE, running).await.unwrap().unwrap(), 9001);
    let held = tokio::spawn(async move {
        writer
            .query_drop("INSERT INTO product (name) VALUES ('new')")
            .await
            .unwrap();
    });
    let held_read = tokio::spawn(async move { count(&mut reader).await });
    wait_for_held(&router, 3).await;
    assert_eq!(
        code(
            cut.query_drop("INSERT INTO product (name) VALUES ('cut')")
                .await
        ),
        9002
    );
    router
        .topology
        .publish(snapshot(2, 2, Serving, Some(new.endpoint()), &[]));
    timeout(PATIENCE, held).await.unwrap().unwrap();
    assert!(timeout(PATIENCE, held_read).await.unwrap().unwrap() <= 1);
    assert_eq!(timeout(PATIENCE, read).await.unwrap().unwrap(), Some(5));
    assert_eq!(code(cut.query_drop("SELECT 1").await), 9002);
    cut.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(count(&mut cut).await, 1);
}

/// The read itself may be crashing the servers, and must not crash the next primary too.
#[tokio::test]
async fn a_read_that_lost_its_connection_twice_is_not_retried() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    let killing = async {
        loop {
            server.wait_for_running("SLEEP", 1).await;
            server.kill_sessions_of_the_router().await;
        }
    };
    let told = timeout(PATIENCE, async {
        tokio::select! {
            outcome = app.query_drop("SELECT SLEEP(30)") => code(outcome),
            () = killing => 0,
        }
    });
    assert_eq!(told.await.unwrap(), 9001);
    app.query_drop("SELECT 1").await.unwrap();
}

/// A result larger than the buffers between a server and a client that does not read.
const MANY_ROWS: &str = "WITH RECURSIVE n(a) AS (SELECT 1 UNION ALL SELECT a+1 FROM n WHERE a<900) \
                         SELECT REPEAT('x', 1000) FROM n JOIN n m";

/// An error can be sent after a complete row. In the middle of a row the router could only disconnect.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_result_set_ends_with_an_error() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    client.write_packet(0, &encode_query(MANY_ROWS.as_bytes(), NEW));
    client.stream.peek(&mut [0]).unwrap();
    let mut admin = server.admin().await;
    let find = "SELECT id FROM information_schema.processlist WHERE info LIKE 'WITH%'";
    let id: u64 = admin.query_first(find).await.unwrap().unwrap();
    admin.query_drop(format!("KILL {id}")).await.unwrap();
    let summary = client.read_answer(Answer::Results).0;
    assert_eq!(summary.error, Some(9001));
    assert!(summary.rows > 0);
    assert_eq!(client.query("SELECT 1").0.error, None);
}

#[tokio::test]
async fn waiting_for_a_primary_is_limited_in_time_and_number_of_statements() {
    let mut server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.hold.time = Duration::from_millis(300);
        config.hold.statements = 1;
    });
    let (mut app, mut other, mut pinned) = (
        router.connect().await,
        router.connect().await,
        router.connect().await,
    );
    app.query_drop("INSERT INTO product (name) VALUES ('a')")
        .await
        .unwrap();
    pinned.query_drop("SET @mine = 1").await.unwrap();
    server.kill();
    assert_eq!(
        code(
            pinned
                .query_drop("INSERT INTO product (name) VALUES (@mine)")
                .await
        ),
        9003
    );
    let first = tokio::spawn(async move { code(app.query_drop("SELECT 1").await) });
    wait_for_held(&router, 1).await;
    assert_eq!(code(other.query_drop("SELECT 1").await), 9005);
    assert_eq!(timeout(PATIENCE, first).await.unwrap().unwrap(), 9004);
    server.restart().await;
    assert_eq!(count(&mut other).await, 1);
    let nothing: Option<Option<i32>> = pinned.query_first("SELECT @mine").await.unwrap();
    assert_eq!(nothing, Some(None));
}

#[tokio::test]
async fn replica_sessions_read_from_a_replica_and_a_drain_lets_transactions_finish() {
    let (primary, replica) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&primary, |_| {});
    router.topology.publish(snapshot(
        2,
        1,
        Serving,
        Some(primary.endpoint()),
        &[replica.endpoint()],
    ));
    replica
        .admin()
        .await
        .query_drop("INSERT INTO shop.product (name) VALUES ('r1'), ('r2')")
        .await
        .unwrap();
    replica
        .admin()
        .await
        .query_drop("SET GLOBAL super_read_only = ON")
        .await
        .unwrap();
    let mut app = router.connect().await;
    assert_eq!(count(&mut app).await, 0);
    app.query_drop("USE `shop@replica`").await.unwrap();
    assert_eq!(count(&mut app).await, 2);
    assert_eq!(
        code(
            app.query_drop("INSERT INTO product (name) VALUES ('x')")
                .await
        ),
        1290
    );
    assert_eq!(
        app.query_first::<String, _>("SELECT DATABASE()")
            .await
            .unwrap()
            .unwrap(),
        "shop"
    );
    app.query_drop("USE shop@primary").await.unwrap();
    assert_eq!(count(&mut app).await, 0);

    let mut busy = router.connect().await;
    busy.query_drop("BEGIN").await.unwrap();
    let drained = tokio::spawn(router.handle.drain(PATIENCE));
    timeout(PATIENCE, async {
        while app.query_drop("SELECT 1").await.is_ok() {}
    })
    .await
    .unwrap();
    busy.query_drop("INSERT INTO product (name) VALUES ('last')")
        .await
        .unwrap();
    busy.query_drop("COMMIT").await.unwrap();
    timeout(PATIENCE, drained).await.unwrap().unwrap();
    let rows: Option<i64> = primary
        .admin()
        .await
        .query_first("SELECT COUNT(*) FROM shop.product")
        .await
        .unwrap();
    assert_eq!(rows, Some(1));
}

#[tokio::test]
async fn a_session_with_a_named_lock_can_finish_during_a_switchover() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let publish = |revision, epoch, state| {
        let routes = snapshot(revision, epoch, state, Some(server.endpoint()), &[]);
        assert!(router.topology.publish(routes));
    };
    let (mut short, mut long) = (router.connect().await, router.connect().await);
    short.query_drop("DO GET_LOCK('a', 0)").await.unwrap();
    long.query_drop("DO GET_LOCK('b', 0)").await.unwrap();
    publish(2, 1, Moving);
    assert_eq!(count(&mut short).await, 0);
    let released = short.query_first("SELECT RELEASE_LOCK('a')").await;
    assert_eq!(released.unwrap(), Some(1_u8));
    publish(3, 2, Serving);
    assert_eq!(count(&mut short).await, 0);
    assert_eq!(code(long.query_drop("DO 1").await), 9003);
}

/// A ROLLBACK after the error succeeds. The next statement then reports the lost session state.
#[tokio::test]
async fn rollback_succeeds_after_a_transactions_server_connection_was_lost() {
    const TRANSACTION_LOST: u16 = 9002;
    const SESSION_STATE_LOST: u16 = 9003;
    let mut server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    for statement in ["SET @mine = 7", "BEGIN", "DELETE FROM product"] {
        app.query_drop(statement).await.unwrap();
    }
    server.kill_sessions_of_the_router().await;
    assert_eq!(code(app.query_drop("COMMIT").await), TRANSACTION_LOST);
    for _ in 0..2 {
        app.query_drop("ROLLBACK").await.unwrap();
    }
    assert_eq!(
        code(app.query_drop("SELECT @mine").await),
        SESSION_STATE_LOST
    );
    assert_eq!(app.query_first("SELECT 7").await.unwrap(), Some(7));

    // The server dies while the router waits for the answer to its own change of the connection's schema.
    for statement in ["BEGIN", "DELETE FROM product"] {
        app.query_drop(statement).await.unwrap();
    }
    server.freeze();
    let in_other_schema = async {
        app.query_drop("USE information_schema").await?;
        app.query_drop("DELETE FROM shop.product").await
    };
    let (answer, ()) = tokio::join!(in_other_schema, async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        server.kill();
    });
    assert_eq!(code(answer), TRANSACTION_LOST);
    assert_eq!(code(app.query_drop("COMMIT").await), TRANSACTION_LOST);
}
