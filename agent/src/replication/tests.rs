//! Tests on a real mysqld: the status queries, and what is killed when a demotion disables writes.

use std::time::Instant;

use mysql_async::prelude::Queryable;
use vt_kit::eventually;

use super::{
    fence,
    schemas::{self, KeptSchemas},
    status::{Interest, PreviousPoll, observe},
};
use crate::mysqld::{
    APP_USER,
    admin_conn::{AdminConn, CONNECT_TIMEOUT},
    testing::{TestTablet, value},
};

#[tokio::test]
async fn a_primarys_schemas_are_cached_and_demotion_stops_commits_but_not_reads() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    schemas_are_asked_for_now_and_then(&mut admin).await;
    a_demotion_leaves_reads_alone(&tablet, &mut admin).await;
    nothing_is_committed_behind_a_demotion(&tablet, &mut admin).await;
    a_late_xa_transaction_does_not_fail_a_demotion(&tablet, &mut admin).await;
}

/// The demotion itself lets the XA transaction begin, by killing the holder of a lock. A slow write keeps the server
/// writable meanwhile.
async fn a_late_xa_transaction_does_not_fail_a_demotion(
    tablet: &TestTablet,
    admin: &mut AdminConn,
) {
    let password = &tablet.passwords.app;
    let mut holder = tablet.login(APP_USER, password).await;
    let holding = "BEGIN; INSERT INTO d.t VALUES (2); DO GET_LOCK('late', 0)";
    holder.query_drop(holding).await.unwrap();
    let mut slow = tablet.login(APP_USER, password).await;
    let slow = tokio::spawn(async move {
        let statement = "UPDATE d.t SET i = 3 WHERE i = 1 AND SLEEP(60) = 0";
        slow.query_drop(statement).await
    });
    let mut late = tablet.login(APP_USER, password).await;
    let late = tokio::spawn(async move {
        let statements = "DO GET_LOCK('late', 60); XA START 'late'; XA END 'late'";
        (late.query_drop(statements).await, late)
    });
    let waiting = "SELECT CAST(COUNT(*) AS CHAR) FROM performance_schema.threads \
                   WHERE processlist_state IN ('User lock', 'User sleep')";
    eventually("both sessions wait", async || {
        (value(admin, waiting).await == "2").then_some(())
    })
    .await
    .unwrap();
    let mut spare = tablet.admin().await;
    fence::close_for_demotion(admin, &mut spare).await.unwrap();
    let state = "SELECT CONCAT(@@super_read_only, @@offline_mode)";
    assert_eq!(value(admin, state).await, "11");
    assert!(slow.await.unwrap().is_err());
    let (begun, mut late) = late.await.unwrap();
    begun.unwrap();
    assert!(late.query_drop("XA PREPARE 'late'").await.is_err());
}

/// XA COMMIT ignores `super_read_only`, both in the session that prepared and in any other.
async fn nothing_is_committed_behind_a_demotion(tablet: &TestTablet, admin: &mut AdminConn) {
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "SET GLOBAL read_only = OFF",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (i INT PRIMARY KEY)",
        ])
        .await;
    let password = &tablet.passwords.app;
    let mut session = tablet.login(APP_USER, password).await;
    for statement in [
        "XA START 'a'",
        "INSERT INTO d.t VALUES (1)",
        "XA END 'a'",
        "XA PREPARE 'a'",
    ] {
        session.query_drop(statement).await.unwrap();
    }
    let mut spare = tablet.admin().await;
    fence::close_for_demotion(admin, &mut spare).await.unwrap();
    let executed = "SELECT @@global.gtid_executed";
    let last = value(admin, executed).await;
    assert!(session.query_drop("XA COMMIT 'a'").await.is_err());
    let (socket, login) = (tablet.layout().socket(), (APP_USER, password.as_str()));
    let other = AdminConn::connect_as(&socket, login, CONNECT_TIMEOUT).await;
    assert!(other.is_err(), "applications are kept away");
    assert_eq!(value(admin, executed).await, last);

    fence::open_for_agent(admin).await.unwrap();
    fence::restore_sessions(admin).await.unwrap();
    fence::open_for_all(admin).await.unwrap();
    let mut other = tablet.login(APP_USER, password).await;
    other.query_drop("XA COMMIT 'a'").await.unwrap();
}

async fn schemas_are_asked_for_now_and_then(admin: &mut AdminConn) {
    let (wanted, now) = (["d".to_owned()], Instant::now());
    let mut kept = KeptSchemas::default();
    let exists = async |admin: &mut AdminConn, kept: &mut KeptSchemas, now| {
        let schemas = kept.look(admin, Some(&wanted), now).await.unwrap();
        schemas.unwrap().present.contains("d")
    };
    assert!(!exists(admin, &mut kept, now).await);
    admin
        .carry_out(&[
            "SET SESSION sql_log_bin = OFF",
            "SET GLOBAL super_read_only = OFF",
            "CREATE DATABASE d",
        ])
        .await;
    assert!(!exists(admin, &mut kept, now).await, "as a moment before");
    kept.forget();
    assert!(exists(admin, &mut kept, now).await, "after work");
    admin.carry_out(&["DROP DATABASE d"]).await;
    assert!(exists(admin, &mut kept, now).await);
    assert!(
        !exists(admin, &mut kept, now + schemas::LASTS).await,
        "in time"
    );
    assert_eq!(kept.look(admin, None, now).await.unwrap(), None);
    admin.carry_out(&["SET SESSION sql_log_bin = ON"]).await;
}

/// A plain read continues. Every open transaction is killed, and so is a slow autocommit write.
async fn a_demotion_leaves_reads_alone(tablet: &TestTablet, admin: &mut AdminConn) {
    admin
        .carry_out(&[
            "SET SESSION sql_log_bin = OFF",
            "SET GLOBAL read_only = OFF",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (i INT PRIMARY KEY)",
            "INSERT INTO d.t VALUES (1)",
        ])
        .await;
    let password = &tablet.passwords.app;
    let mut writer = tablet.login(APP_USER, password).await;
    for statement in ["BEGIN", "INSERT INTO d.t VALUES (2)"] {
        writer.query_drop(statement).await.unwrap();
    }
    let mut reader = tablet.login(APP_USER, password).await;
    let read = tokio::spawn(async move {
        let statement = "/* a trace */ SELECT SLEEP(2) FROM d.t LIMIT 1";
        reader.query_first::<u8, _>(statement).await
    });
    let mut slow = tablet.login(APP_USER, password).await;
    let written = tokio::spawn(async move {
        let statement = "/* a trace */ UPDATE d.t SET i = 3 WHERE i = 1 AND SLEEP(60) = 0";
        slow.query_drop(statement).await
    });
    let running = "SELECT CAST(COUNT(*) AS CHAR) FROM performance_schema.threads \
                   WHERE processlist_info LIKE '/* a trace%'";
    eventually("both", async || {
        (value(admin, running).await == "2").then_some(())
    })
    .await
    .unwrap();
    let seen = observe(
        admin,
        &Interest::default(),
        "",
        &mut PreviousPoll::default(),
    )
    .await;
    assert_eq!(seen.unwrap().app_transactions, 1);
    let mut spare = tablet.admin().await;
    fence::close_for_demotion(admin, &mut spare).await.unwrap();
    assert!(writer.query_drop("COMMIT").await.is_err());
    assert!(written.await.unwrap().is_err());
    assert_eq!(read.await.unwrap().unwrap(), Some(0), "1: it was ended");
    fence::open_for_agent(admin).await.unwrap();
    admin.carry_out(&["DROP DATABASE d"]).await;
    admin.carry_out(&["SET SESSION sql_log_bin = ON"]).await;
    fence::close(admin, &mut spare).await.unwrap();
}
