//! Tests on real servers: accounts are created and locked without binary logging, and a locked-out replica acknowledges
//! nothing.

use std::{io::Read, net::TcpStream};

use mysql_async::prelude::Queryable;
use vt_kit::eventually;
use vt_proto::topology::Endpoint;

use super::*;
use crate::{
    mysqld::{
        APP_USER,
        testing::{OPEN_WITH_TABLE, PATIENCE, TestTablet, value},
    },
    replication::{control, semisync},
};

/// Replicas create the accounts too, ready for a failover: without binary logging, and read-only again afterwards.
#[tokio::test]
async fn accounts_are_created_on_a_read_only_server_without_binary_logging() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    let executed = "SELECT @@GLOBAL.gtid_executed";
    let before = value(&mut admin, executed).await;
    let password = &tablet.passwords.replication;
    let others = ["vtr_zone1-101", "vtr_zone1-102"].map(str::to_owned);
    for open in [&others[..1], &others[..], &others[..]] {
        // A busy mysqld may be slow to notice that the previous call's session has ended.
        let settled = eventually("the end of that session", async || {
            let settled = settle(tablet.admin().await, &mut admin, open, password).await;
            (!matches!(settled, Err(AccountsError::Busy))).then_some(settled)
        });
        settled.await.unwrap().unwrap();
    }
    let rights = "SELECT GROUP_CONCAT(CONCAT(user, repl_slave_priv, account_locked, priv) ORDER BY user) \
         FROM mysql.user JOIN mysql.global_grants USING (user, host) WHERE user LIKE 'vtr%'";
    assert_eq!(
        value(&mut admin, rights).await,
        "vtr_zone1-101YNCONNECTION_ADMIN,vtr_zone1-102YNCONNECTION_ADMIN"
    );
    assert_eq!(value(&mut admin, executed).await, before);
    let closed = "SELECT CAST(@@GLOBAL.super_read_only AS CHAR)";
    assert_eq!(value(&mut admin, closed).await, "1");
    // A call must not overtake statements of an earlier call that are still running in mysqld.
    let mut earlier = tablet.admin().await;
    eventually("the end of the last call's session", async || {
        let taken = earlier.rows::<Option<u8>>(ONE_AT_A_TIME).await.unwrap();
        (taken == [Some(1)]).then_some(())
    })
    .await
    .unwrap();
    let late = settle(tablet.admin().await, &mut admin, &others, password).await;
    assert!(matches!(late, Err(AccountsError::Busy)), "{late:?}");
    let late = lock_out(tablet.admin().await, &others).await;
    assert!(matches!(late, Err(AccountsError::Busy)), "{late:?}");
}

/// Lock names are global, so any client can take the agent's lock.
#[tokio::test]
async fn a_client_that_holds_the_agents_accounts_lock_is_killed() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut client = tablet.login(APP_USER, &tablet.passwords.app).await;
    let taken = client.query_first(ONE_AT_A_TIME).await.unwrap();
    assert_eq!(taken, Some(1));
    eventually("the lock", async || {
        be_alone(&mut tablet.admin().await).await.ok()
    })
    .await
    .unwrap();
    assert!(client.query_drop("DO 1").await.is_err());
}

const DUMPS: &str = "SELECT CAST(COUNT(*) AS CHAR) FROM performance_schema.threads \
     WHERE processlist_command LIKE 'Binlog Dump%'";

/// A source that waits for one acknowledgement, and a replica that acknowledges to it.
async fn acknowledging_pair() -> (TestTablet, TestTablet) {
    let (source, replica) = (TestTablet::up("z-1").await, TestTablet::up("z-2").await);
    let (mut ours, mut theirs) = (source.admin().await, replica.admin().await);
    ours.carry_out(&OPEN_WITH_TABLE).await;
    let password = &source.passwords.replication;
    let replicas = ["vtr_z-2".to_owned()];
    let settled = settle(source.admin().await, &mut ours, &replicas, password);
    settled.await.unwrap();
    let endpoint = Endpoint {
        host: "127.0.0.1".to_owned(),
        port: source.settings.port,
    };
    let configured = control::configure(
        &mut theirs,
        &endpoint,
        (&replicas[0], password),
        Default::default(),
        true,
    );
    configured.await.unwrap();
    semisync::set_replica(&mut theirs, true).await.unwrap();
    semisync::enable_source(&mut ours, 1).await.unwrap();
    control::start_io_thread(&mut theirs).await.unwrap();
    ours.execute_within("INSERT INTO d.t VALUES (1)", PATIENCE)
        .await
        .unwrap();
    (source, replica)
}

#[tokio::test]
async fn a_replica_whose_account_is_locked_acknowledges_no_commit_until_it_is_unlocked() {
    let (source, replica) = acknowledging_pair().await;
    let (mut ours, mut theirs) = (source.admin().await, replica.admin().await);
    let replicas = ["vtr_z-2".to_owned()];
    assert_eq!(value(&mut ours, DUMPS).await, "1");
    lock_out(source.admin().await, &replicas).await.unwrap();
    assert_eq!(value(&mut ours, DUMPS).await, "0");
    let clients = "SELECT variable_value FROM performance_schema.global_status \
         WHERE variable_name = 'Rpl_semi_sync_source_clients'";
    assert_eq!(value(&mut ours, clients).await, "0");

    // The replica's reconnects fail, so a commit waits. Locking accounts does not wait for that commit.
    let mut writer = source.admin().await;
    let waiting = tokio::spawn(async move {
        let insert = "INSERT INTO d.t VALUES (2)";
        writer.execute_within(insert, PATIENCE).await
    });
    let error = "SELECT CAST(last_error_number AS CHAR) FROM performance_schema.replication_connection_status";
    eventually("a refusal", async || {
        (value(&mut theirs, error).await == "3118").then_some(())
    })
    .await
    .unwrap();
    lock_out(source.admin().await, &replicas).await.unwrap();
    assert!(!waiting.is_finished());
    assert_eq!(value(&mut ours, DUMPS).await, "0");

    let password = &source.passwords.replication;
    let settled = settle(source.admin().await, &mut ours, &replicas, password);
    settled.await.unwrap();
    waiting.await.unwrap().unwrap();

    // The replica's tablet was deleted, but its mysqld is still running.
    assert_eq!(value(&mut ours, DUMPS).await, "1");
    let others = ["vtr_z-3".to_owned()];
    let settled = settle(source.admin().await, &mut ours, &others, password);
    settled.await.unwrap();
    assert_eq!(value(&mut ours, DUMPS).await, "0");
}

/// A login in progress may have read its account before ACCOUNT LOCK, and could still succeed afterwards.
#[tokio::test]
async fn locking_a_replication_account_waits_for_logins_already_in_progress() {
    let source = TestTablet::up("z-1").await;
    let mut ours = source.admin().await;
    fence::open_for_agent(&mut ours).await.unwrap();
    let replicas = ["vtr_z-2".to_owned()];
    let address = ("127.0.0.1", source.settings.port);
    let mut login = eventually("a connection", async || TcpStream::connect(address).ok())
        .await
        .unwrap();
    let mut greeting = [0; 16];
    login.read_exact(&mut greeting).unwrap();
    let locked = lock_out(source.admin().await, &replicas).await;
    assert!(
        matches!(locked, Err(AccountsError::Connected(1))),
        "{locked:?}"
    );
    drop(login);
    eventually("the end of that login", async || {
        lock_out(source.admin().await, &replicas).await.ok()
    })
    .await
    .unwrap();
}
