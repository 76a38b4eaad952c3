//! When a hanging primary is replaced, statements stop waiting for it.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::time::timeout;
use vt_proto::routing::ServingState::Serving;
use vt_wire::command::encode_query;
use vt_wire::scanner::Answer;

use crate::raw::{NEW, RawClient};
use crate::server::{Mysqld, TestRouter, code, snapshot};

const PATIENCE: Duration = Duration::from_secs(20);

/// A query whose rows arrive gradually over several seconds.
const SLOW_ROWS: &str = "WITH RECURSIVE n(a) AS (SELECT 1 UNION ALL SELECT a+1 FROM n WHERE a<900) \
                         SELECT SLEEP(0.01), REPEAT('x', 4000) FROM n";

#[tokio::test]
async fn statements_stop_waiting_for_a_hanging_primary_that_was_replaced() {
    let (old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    let (mut reader, mut writer) = (router.connect().await, router.connect().await);
    writer
        .query_drop("INSERT INTO product (name) VALUES ('old')")
        .await
        .unwrap();
    let mut rows = reader.query_iter(SLOW_ROWS).await.unwrap();
    rows.next().await.unwrap().unwrap();
    let write = async {
        let update = "UPDATE product SET amount = SLEEP(30)";
        code(writer.query_drop(update).await)
    };
    let read = async { while let Ok(Some(_)) = rows.next().await {} };
    tokio::pin!(write, read);
    tokio::select! {
        _ = &mut write => panic!("it waits"),
        () = old.wait_for_running("SLEEP", 2) => {}
    }
    old.freeze();
    router
        .topology
        .publish(snapshot(2, 2, Serving, Some(new.endpoint()), &[]));
    // A response that has begun gets more time to finish than one that has not, so the write fails first.
    let first = timeout(PATIENCE, async {
        tokio::select! {
            code = &mut write => Some(code),
            () = &mut read => None,
        }
    });
    assert_eq!(first.await.unwrap(), Some(9001));
    timeout(PATIENCE, read).await.unwrap();
}

/// Trying each idle connection to the old primary in turn would take several seconds per connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=servers"]
async fn idle_connections_to_a_replaced_hanging_primary_are_not_all_tried() {
    let (old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    let mut former = Vec::new();
    for _ in 0..2 {
        let mut app = router.connect().await;
        // Change a setting, so that the router must reset this connection before another session can use it.
        app.query_drop("SET sort_buffer_size = 300000")
            .await
            .unwrap();
        app.query_drop("BEGIN").await.unwrap();
        app.query_drop("SELECT 1").await.unwrap();
        former.push(app);
    }
    for mut app in former {
        app.query_drop("COMMIT").await.unwrap();
        app.disconnect().await.unwrap();
    }
    // Use a new session, which has no server connection yet and must take one from the pool.
    let port = router.handle.local_address().port();
    let mut app = RawClient::login(port, NEW, "caching_sha2_password");
    old.freeze();
    let insert = "INSERT INTO product (name) VALUES ('new')";
    app.write_packet(0, &encode_query(insert.as_bytes(), NEW));
    let before = Instant::now();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let next = snapshot(2, 2, Serving, Some(new.endpoint()), &[]);
    assert!(router.topology.publish(next));
    assert_eq!(app.read_answer(Answer::Results).0.error, None);
    // Finishing within three seconds shows that the router tried at most one hanging connection.
    assert!(before.elapsed() < Duration::from_secs(3));
}
