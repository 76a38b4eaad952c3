//! Tests on real servers: no lock that a client holds on a replica blocks the applier indefinitely.

use mysql_async::prelude::Queryable as _;
use vt_kit::eventually;
use vt_proto::topology::Endpoint;

use super::*;
use crate::{
    mysqld::{
        APP_USER,
        testing::{OPEN_WITH_TABLE, TestTablet, value},
    },
    replication::{accounts, control},
};

/// Pairs of a client's statements on the replica, and a statement from the source that they block there.
const CONFLICTS: [(&[&str], &str); 3] = [
    (&["BEGIN", "SELECT * FROM d.t"], "ALTER TABLE d.t ADD c INT"),
    (
        &["BEGIN", "SELECT * FROM d.t FOR SHARE"],
        "INSERT INTO d.t (i) VALUES (1)",
    ),
    (&["LOCK TABLES d.t READ"], "INSERT INTO d.t (i) VALUES (2)"),
];

async fn replicate(source: &TestTablet, replica: &TestTablet) {
    let (mut ours, mut theirs) = (source.admin().await, replica.admin().await);
    ours.carry_out(&OPEN_WITH_TABLE).await;
    let (password, users) = (&source.passwords.replication, ["vtr_z-2".to_owned()]);
    let settled = accounts::settle(source.admin().await, &mut ours, &users, password);
    settled.await.unwrap();
    let endpoint = Endpoint {
        host: "127.0.0.1".to_owned(),
        port: source.settings.port,
    };
    let configured = control::configure(
        &mut theirs,
        &endpoint,
        (&users[0], password),
        Default::default(),
        true,
    );
    configured.await.unwrap();
    theirs.carry_out(&["START REPLICA"]).await;
}

async fn catch_up(source: &mut AdminConn, replica: &mut AdminConn) {
    let executed = value(source, "SELECT @@global.gtid_executed").await;
    let has_all = format!("SELECT CAST(GTID_SUBSET('{executed}', @@global.gtid_executed) AS CHAR)");
    eventually("the replica to catch up", async || {
        (value(replica, &has_all).await == "1").then_some(())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn only_clients_that_block_the_replication_applier_are_killed() {
    let (source, replica) = (TestTablet::up("z-1").await, TestTablet::up("z-2").await);
    replicate(&source, &replica).await;
    let (mut ours, mut theirs) = (source.admin().await, replica.admin().await);
    ours.carry_out(&["CREATE TABLE d.other (i INT PRIMARY KEY)"])
        .await;
    catch_up(&mut ours, &mut theirs).await;
    let mut bystander = replica.login(APP_USER, &replica.passwords.app).await;
    for statement in ["BEGIN", "SELECT * FROM d.other"] {
        bystander.query_drop(statement).await.unwrap();
    }
    // An application user that is named root is killed like any other.
    theirs
        .carry_out(&[
            "SET SESSION sql_log_bin = 0",
            "SET GLOBAL super_read_only = OFF",
            "CREATE USER root IDENTIFIED BY 'secret'",
            "GRANT SELECT, LOCK TABLES ON d.* TO root",
            "SET GLOBAL super_read_only = ON",
        ])
        .await;
    let app = (APP_USER, replica.passwords.app.as_str());
    let logins = [app, app, ("root", "secret")];
    let password = Secret::new(replica.passwords.admin.clone());
    let locks = Locks::start(replica.layout().socket(), password, Duration::MAX);
    for ((statements, blocked), (user, secret)) in CONFLICTS.into_iter().zip(logins) {
        locks.order(Some(Applier::Running));
        let mut client = replica.login(user, secret).await;
        for statement in statements {
            client.query_drop(*statement).await.unwrap();
        }
        ours.carry_out(&[blocked]).await;
        let id = u64::from(client.id());
        let names_client =
            |it: &LockQueue| it.holder.as_ref().is_some_and(|it| it.connection == id);
        let queue = eventually("the queue", async || locks.queue().filter(names_client))
            .await
            .unwrap();
        assert!(queue.stops_applier, "{queue:?}");
        client.query_drop("DO 1").await.unwrap();
        locks.order(Some(Applier::Awaited));
        catch_up(&mut ours, &mut theirs).await;
        assert!(client.query_drop("DO 1").await.is_err(), "{blocked}");
    }
    bystander.query_drop("COMMIT").await.unwrap();
}
