//! Which account runs a statement on a server whose accounts lag behind the router's users.

use std::sync::Arc;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};
use tokio::task::JoinHandle;
use vt_kit::eventually;
use vt_proto::epoch::{Epoch, Revision};
use vt_proto::user::server_password;

use crate::server::{KeptUser, Mysqld, TestRouter, code};

const TABLE_ACCESS_DENIED: u16 = 1142;
const DATABASE_ACCESS_DENIED: u16 = 1044;
const BACKEND_REFUSED: u16 = 9008;
const INSERT: &str = "INSERT INTO product (name) VALUES ('a')";
/// Returns the server account's name. It is a stored function, because the router would answer USER() itself.
const WHO: &str = "SELECT who()";

/// Starts a router that logs in with each user's own account, and a server that has no such accounts yet.
async fn start() -> (Mysqld, TestRouter) {
    let server = Mysqld::start().await;
    let who =
        "CREATE FUNCTION shop.who() RETURNS TEXT NO SQL RETURN SUBSTRING_INDEX(USER(), '@', 1)";
    server.admin().await.query_drop(who).await.unwrap();
    // No connection expires during a test, which would hide that it was not closed for another reason.
    let router = TestRouter::start(&server, |config| config.pool.idle = config.pool.life);
    (server, router)
}

/// Creates the user's server account for its current rights, as the agent would.
async fn make_account(server: &Mysqld, router: &TestRouter, name: &str) {
    let mark = router.topology.load().user(name).unwrap().mark();
    let password = server_password("router-password", name, mark);
    let mut admin = server.admin().await;
    for sql in [
        format!("CREATE USER IF NOT EXISTS {name}"),
        format!("GRANT SELECT, EXECUTE ON shop.* TO {name}"),
        format!("ALTER USER {name} IDENTIFIED BY '{password}'"),
    ] {
        admin.query_drop(sql).await.unwrap();
    }
}

/// Starts a statement as this user, and returns once it is waiting for the user's server account.
async fn ask_early(router: &TestRouter, name: &str) -> JoinHandle<Result<Option<String>, Error>> {
    let mut onlooker = router.connect().await;
    // Set both `max_allowed_packet` and `wait_timeout`, or the driver would query the server for them at login.
    let options = router
        .options("shop")
        .user(Some(name))
        .max_allowed_packet(Some(1 << 20))
        .wait_timeout(Some(600));
    let mut session = Conn::new(options).await.unwrap();
    let asking = tokio::spawn(async move { session.query_first(WHO).await });
    eventually("a session waits for a server", async || {
        let rows: Vec<Row> = onlooker.query("SHOW PROCESSLIST").await.unwrap();
        rows.iter()
            .any(|row| row.get::<String, _>("State").unwrap() == "Waiting for a server")
    })
    .await
    .unwrap();
    asking
}

/// The user's rights change while a statement waits. The agent may never create an account for the old rights.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_statement_runs_with_its_users_newest_rights() {
    let (server, router) = start().await;
    router.announce(&[KeptUser::new("clerk", &[("shop", "read,write")])]);
    let asking = ask_early(&router, "clerk").await;
    router.announce(&[KeptUser::new("clerk", &[("shop", "read,write,ddl")])]);
    make_account(&server, &router, "clerk").await;
    assert_eq!(asking.await.unwrap().unwrap().unwrap(), "clerk");
}

/// Accounts are locked after a restore, and when a user was dropped and is created again. They lack a schema when its
/// keyspace is created again. A pooled connection of the former user would notice neither.
#[tokio::test(flavor = "multi_thread")]
async fn a_statement_waits_until_its_users_mysql_account_is_ready() {
    let (server, router) = start().await;
    let mut admin = server.admin().await;
    for (damage, repair) in [
        (
            "ALTER USER clerk ACCOUNT LOCK",
            "ALTER USER clerk ACCOUNT UNLOCK",
        ),
        (
            "REVOKE ALL ON shop.* FROM clerk",
            "GRANT EXECUTE ON shop.* TO clerk",
        ),
    ] {
        router.announce(&[KeptUser::new("clerk", &[("shop", "read,write")])]);
        make_account(&server, &router, "clerk").await;
        admin.query_drop(damage).await.unwrap();
        let asking = ask_early(&router, "clerk").await;
        admin.query_drop(repair).await.unwrap();
        assert_eq!(asking.await.unwrap().unwrap().unwrap(), "clerk");

        router.announce(&[]);
        eventually("the dropped user's connections are closed", async || {
            let count = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'clerk'";
            admin.query_first(count).await.unwrap() == Some(0)
        })
        .await
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_overrides_the_users_file_does_not_get_the_routers_account() {
    let (server, router) = start().await;
    let mut session = router.connect().await;
    let who: Option<String> = session.query_first(WHO).await.unwrap();
    assert_eq!(who.unwrap(), "router");
    router.announce(&[KeptUser::new("app", &[("shop", "read,write")])]);
    make_account(&server, &router, "app").await;
    let who: Option<String> = router.connect().await.query_first(WHO).await.unwrap();
    assert_eq!(who.unwrap(), "app");
    names_like_internal_ones(&server, &router).await;
}

/// Checks users whose names look like those of internal accounts. Earlier versions let anybody create them.
async fn names_like_internal_ones(server: &Mysqld, router: &TestRouter) {
    let grants = &[("shop", "read,write,ddl")];
    router.announce(&[
        KeptUser::new("vt_app", grants),
        KeptUser::new("vt_job", grants),
    ]);
    make_account(server, router, "vt_job").await;
    let who = async |name: &str| -> Result<Option<String>, Error> {
        let mut session = Conn::new(router.options("shop").user(Some(name))).await?;
        session.query_first(WHO).await
    };
    assert_eq!(who("vt_job").await.unwrap().unwrap(), "vt_job");
    assert_eq!(code(who("vt_app").await), BACKEND_REFUSED);
    let options = router.options("shop").user(Some("vt_job"));
    let mut job = Conn::new(options).await.unwrap();
    let elsewhere = "ALTER VSCHEMA ON t ADD VINDEX l(name) USING lookup WITH owner=t, table=`payroll.staff`, from=name, to=pin";
    assert_eq!(
        code(job.query_drop(elsewhere).await),
        DATABASE_ACCESS_DENIED
    );
}

/// The session keeps its connection for SHOW WARNINGS, and MySQL reloads schema privileges only on a change of schema.
#[tokio::test(flavor = "multi_thread")]
async fn new_rights_apply_to_a_session_whose_last_statement_failed() {
    let (server, router) = start().await;
    router.announce(&[KeptUser::new("clerk", &[("shop", "read")])]);
    make_account(&server, &router, "clerk").await;
    let mut session = Conn::new(router.options("shop").user(Some("clerk")))
        .await
        .unwrap();
    let unknown = code(session.query_drop("SELECT nothing FROM product").await);
    router.announce(&[KeptUser::new("clerk", &[("shop", "read,write")])]);
    make_account(&server, &router, "clerk").await;
    let grant = "GRANT INSERT ON shop.* TO clerk";
    server.admin().await.query_drop(grant).await.unwrap();
    let told: Vec<(String, u16, String)> = session.query("SHOW WARNINGS").await.unwrap();
    assert_eq!(told[0].1, unknown);
    session.query_drop(INSERT).await.unwrap();
}

/// If a right is revoked and granted again, the old password lets the router log in before the server has the grant.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_opened_before_its_grant_is_not_reused() {
    let (server, router) = start().await;
    router.announce(&[KeptUser::new("clerk", &[("shop", "read,write")])]);
    make_account(&server, &router, "clerk").await;
    let mut admin = server.admin().await;
    let mut session = Conn::new(router.options("shop").user(Some("clerk")))
        .await
        .unwrap();
    assert_eq!(code(session.query_drop(INSERT).await), TABLE_ACCESS_DENIED);
    admin
        .query_drop("GRANT INSERT ON shop.* TO clerk")
        .await
        .unwrap();
    session.query_drop(INSERT).await.unwrap();

    let delete = "DELETE FROM product";
    assert_eq!(
        code(session.exec_drop(delete, ()).await),
        TABLE_ACCESS_DENIED
    );
    admin
        .query_drop("GRANT DELETE ON shop.* TO clerk")
        .await
        .unwrap();
    session.exec_drop(delete, ()).await.unwrap();
}

/// Resets the sequence table to its initial value, and publishes a new epoch and lineage for the replica set.
async fn put_back(admin: &mut Conn, router: &TestRouter, epoch: u64, lineage: u64) {
    let back = "UPDATE shop.ids SET next_id = 1";
    admin.query_drop(back).await.unwrap();
    let mut snapshot = (*router.topology.load()).clone();
    snapshot.version.revision = Revision(snapshot.version.revision.0 + 1);
    let set = Arc::make_mut(&mut snapshot.replica_sets[0]);
    (set.epoch, set.lineage) = (Epoch(epoch), lineage);
    assert!(router.topology.publish(snapshot));
}

/// The sequence must skip values that existing rows use, even though the user may not read those rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_sequence_skips_numbers_that_rows_already_use() {
    let (server, router) = start().await;
    router.spread(&[&server], 2).await;
    router.announce(&[KeptUser::new("clerk", &[("shop", "read,write")])]);
    make_account(&server, &router, "clerk").await;
    let mut admin = server.admin().await;
    for sql in [
        "CREATE TABLE shop.ids (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT)",
        "INSERT INTO shop.ids VALUES (0, 1, 1000)",
        "GRANT UPDATE ON shop.* TO clerk",
    ] {
        admin.query_drop(sql).await.unwrap();
    }
    let mut clerk = Conn::new(router.options("shop").user(Some("clerk")))
        .await
        .unwrap();
    let mut next = async |count: u64| -> u64 {
        let sql = format!("SELECT NEXT {count} VALUES FROM ids");
        clerk.query_first(sql).await.unwrap().unwrap()
    };
    // A request for 300 values makes the router reserve a block of 1000.
    assert_eq!(next(300).await, 1);
    put_back(&mut admin, &router, 2, 0).await;
    assert_eq!(next(300).await, 1, "the rest of the block is dropped");

    let mut writer = Conn::new(router.options("spread")).await.unwrap();
    let rows = "INSERT INTO product (id) VALUES (1), (4), (2500)";
    writer.query_drop(rows).await.unwrap();
    put_back(&mut admin, &router, 3, 3).await;
    assert_eq!(next(1).await, 2501);
}
