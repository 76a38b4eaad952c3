//! Tests on a real server: users get exactly their rights, without delay, and changed accounts are repaired.

use std::sync::Arc;

use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable};
use vt_kit::eventually;
use vt_proto::{
    keyrange::KeyRange,
    routing::{KeyspaceRoute, RoutingSnapshot, ShardRoute},
    user::{PasswordHashes, User},
};

use super::*;
use crate::mysqld::{
    testing::{PATIENCE, TestTablet, value},
    users::{accounts, keyspace_accounts, lacking_commit_privileges},
};

mod changes;

fn wanted(users: &[(&str, &[(&str, &str)])]) -> Vec<Account> {
    wanted_with(users, None)
}

/// The accounts for these users, if the keyspace `shop` has this vschema.
fn wanted_with(users: &[(&str, &[(&str, &str)])], vschema: Option<&str>) -> Vec<Account> {
    accounts(&snapshot(users, vschema), &[])
}

fn snapshot(users: &[(&str, &[(&str, &str)])], vschema: Option<&str>) -> RoutingSnapshot {
    let keyspace = |name: &str, vschema: Option<&str>| {
        Arc::new(KeyspaceRoute {
            name: name.parse().unwrap(),
            shards: vec![ShardRoute {
                range: KeyRange::full(),
                schema: name.to_owned(),
                replica_set: "main".parse().unwrap(),
            }],
            vschema: vschema.map(str::to_owned),
            routing_rules: None,
            last_switch: None,
            online_ddl: false,
            is_changing_columns: false,
            transaction_mode: None,
            handovers: Vec::new(),
            layouts: Vec::new(),
            workflows: Vec::new(),
        })
    };
    let users = users.iter().map(|(name, grants)| {
        Arc::new(User {
            name: name.parse().unwrap(),
            password: PasswordHashes::HIDDEN,
            grants: grants
                .iter()
                .map(|(place, rights)| (place.parse().unwrap(), rights.parse().unwrap()))
                .collect(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        })
    });
    RoutingSnapshot {
        users: users.collect(),
        keyspaces: vec![keyspace("other", None), keyspace("shop", vschema)],
        ..RoutingSnapshot::default()
    }
}

/// Calls `settle` until nothing is left to do, and returns the number of calls.
async fn settle_all(tablet: &TestTablet, wanted: &[Account], known: &mut Prints) -> u32 {
    let socket = tablet.layout().socket();
    let secrets = Secrets {
        socket: &socket,
        file: &tablet.password_file(),
    };
    let mut spare = tablet.admin().await;
    let mut turns = 0;
    eventually("all accounts", async || {
        turns += 1;
        let settled = settle(tablet.admin().await, &mut spare, wanted, &secrets, known).await;
        match settled {
            // A busy mysqld may be slow to notice that the previous call's session has ended.
            Err(AccountsError::Busy) => None,
            settled => (settled.unwrap() == Left::Nothing).then_some(()),
        }
    })
    .await
    .unwrap();
    turns
}

fn options(tablet: &TestTablet, account: &Account) -> Opts {
    OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(tablet.settings.port)
        .user(Some(account.name.clone()))
        .pass(Some(account.password(&tablet.passwords.app)))
        .prefer_socket(false)
        .into()
}

async fn may(conn: &mut Conn, statement: &str) -> bool {
    conn.query_drop(statement).await.is_ok()
}

/// The privileges are granted before the tables exist, and revoked when the vschema is removed.
async fn sequences_and_lookups_need_no_other_right(tablet: &TestTablet, known: &mut Prints) {
    let vschema = r#"{"sharded": true,
        "vindexes": {
            "by_name": {"type": "lookup", "owner": "t", "params": {"table": "other.by_name", "from": "name", "to": "id"}},
            "system": {"type": "lookup", "params": {"table": "mysql.user", "from": "user", "to": "host"}}},
        "tables": {"t": {"auto_increment": {"column": "i", "sequence": "other.ids"}}}}"#;
    let users: &[(&str, &[(&str, &str)])] = &[
        ("reader", &[("shop", "read")]),
        ("writer", &[("shop", "read,write")]),
    ];
    let with = wanted_with(users, Some(vschema));
    settle_all(tablet, &with, known).await;
    let mut admin = tablet.admin().await;
    let found = find(&mut admin).await.unwrap();
    assert!(with.iter().all(|it| it.is_as(&found[&it.name].held)));
    admin
        .carry_out(&[
            "CREATE TABLE other.ids (id INT PRIMARY KEY, next_id BIGINT)",
            "CREATE TABLE other.by_name (name INT PRIMARY KEY, id INT)",
        ])
        .await;
    let mut reader = Conn::new(options(tablet, &with[0])).await.unwrap();
    let mut writer = Conn::new(options(tablet, &with[1])).await.unwrap();
    for (statement, allowed) in [
        ("USE other", (true, true)),
        ("SELECT id FROM by_name", (true, true)),
        ("INSERT INTO by_name VALUES (1, 1)", (false, true)),
        ("DELETE FROM by_name WHERE name = 1", (false, true)),
        ("UPDATE ids SET next_id = next_id + 1", (false, true)),
        ("DELETE FROM ids", (false, false)),
        (
            "CREATE TABLE IF NOT EXISTS ids (i INT PRIMARY KEY)",
            (false, false),
        ),
        ("SELECT * FROM t", (false, false)),
        ("SELECT * FROM mysql.user", (false, false)),
    ] {
        let done = (
            may(&mut reader, statement).await,
            may(&mut writer, statement).await,
        );
        assert_eq!(done, allowed, "{statement}");
    }
    settle_all(tablet, &wanted(users), known).await;
    assert!(!may(&mut writer, "SELECT id FROM by_name").await);
}

#[tokio::test]
async fn user_accounts_have_exactly_the_privileges_granted_to_them() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "SET GLOBAL read_only = OFF",
            "CREATE DATABASE shop",
            "CREATE DATABASE other",
            "CREATE TABLE shop.t (i INT PRIMARY KEY)",
            "CREATE TABLE other.t (i INT PRIMARY KEY)",
        ])
        .await;
    let mut known = Prints::new();
    let first = wanted(&[
        ("app", &[("shop", "read,write,ddl")]),
        ("all", &[("*", "admin")]),
    ]);
    settle_all(&tablet, &first, &mut known).await;
    let mut app = Conn::new(options(&tablet, &first[0])).await.unwrap();
    for (statement, is_allowed) in [
        ("INSERT INTO shop.t VALUES (1)", true),
        ("CREATE TABLE shop.u (i INT PRIMARY KEY)", true),
        ("CREATE VIEW shop.v AS SELECT * FROM shop.t", true),
        ("XA RECOVER", false),
        ("SELECT * FROM other.t", false),
        ("DROP TABLE other.t", false),
        ("DROP DATABASE other", false),
        ("SELECT * FROM mysql.user", false),
        ("ALTER USER vt_app IDENTIFIED BY 'x'", false),
        ("ALTER USER USER() IDENTIFIED BY 'x'", false),
        ("SET GLOBAL read_only = ON", false),
    ] {
        assert_eq!(may(&mut app, statement).await, is_allowed, "{statement}");
    }
    let names: Option<(String, String)> = app
        .query_first(
            "SELECT CURRENT_USER(), definer FROM information_schema.views WHERE table_name = 'v'",
        )
        .await
        .unwrap();
    assert_eq!(names, Some(("app@%".to_owned(), "app@%".to_owned())));
    let mut all = Conn::new(options(&tablet, &first[1])).await.unwrap();
    assert!(may(&mut all, "SELECT * FROM other.t").await);
    assert!(!may(&mut all, "SELECT * FROM mysql.user").await);

    // New rights come with a new password. The old one stays valid for routers that do not know the change yet.
    let second = wanted(&[("app", &[("other", "read")])]);
    assert!(Conn::new(options(&tablet, &second[0])).await.is_err());
    settle_all(&tablet, &second, &mut known).await;
    for account in [&first[0], &second[0]] {
        let mut app = Conn::new(options(&tablet, account)).await.unwrap();
        assert!(may(&mut app, "SELECT * FROM other.t").await);
        assert!(!may(&mut app, "SELECT * FROM shop.t").await);
    }
    assert!(
        Conn::new(options(&tablet, &first[1])).await.is_err(),
        "dropped"
    );

    // A removed user that is a definer is locked, not dropped. Accounts that no agent created are left alone.
    admin.carry_out(&["CREATE USER x IDENTIFIED BY 'x'"]).await;
    settle_all(&tablet, &[], &mut known).await;
    assert!(Conn::new(options(&tablet, &second[0])).await.is_err());
    let rights = "SELECT GROUP_CONCAT(user, account_locked ORDER BY user) FROM mysql.user WHERE user IN ('all', 'app', 'x')";
    assert_eq!(value(&mut admin, rights).await, "appY,xN");
    admin.carry_out(&["DROP USER x"]).await;
    sequences_and_lookups_need_no_other_right(&tablet, &mut known).await;
    only_administrators_see_other_sessions(&tablet, &mut known).await;
    rights_on_many_tables_are_granted_in_turns(&tablet, &mut known).await;
    only_the_accounts_of_users_delay_atomic_commits(&tablet, &mut known).await;
}

async fn only_the_accounts_of_users_delay_atomic_commits(tablet: &TestTablet, known: &mut Prints) {
    let snapshot = snapshot(&[("vtk_jobs", &[("shop", "write")])], None);
    let mut all = keyspace_accounts(&snapshot, &"main".parse().unwrap());
    assert_eq!(all.len(), 2);
    all.extend(accounts(&snapshot, &[]));
    settle_all(tablet, &all, known).await;
    let (mut admin, query) = (tablet.admin().await, lacking_commit_privileges());
    assert!(admin.rows::<u8>(&query).await.unwrap().is_empty());
    let revoke = "REVOKE SELECT ON vitrail.commit_gate FROM vtk_jobs";
    admin.carry_out(&[revoke]).await;
    assert_eq!(admin.rows::<u8>(&query).await.unwrap(), [1]);
}

async fn only_administrators_see_other_sessions(tablet: &TestTablet, known: &mut Prints) {
    for (rights, sees) in [
        ("read", false),
        ("admin", true),
        ("read,write", false),
        ("ddl", false),
    ] {
        let users = wanted(&[("wide", &[("*", rights)])]);
        settle_all(tablet, &users, known).await;
        let found = find(&mut tablet.admin().await).await.unwrap();
        assert!(users[0].is_as(&found["wide"].held), "{rights}");
        let mut wide = Conn::new(options(tablet, &users[0])).await.unwrap();
        for sql in [
            "XA RECOVER",
            "SELECT xid_gtrid FROM performance_schema.events_transactions_current",
        ] {
            assert_eq!(may(&mut wide, sql).await, sees, "{rights}: {sql}");
        }
    }
}

async fn rights_on_many_tables_are_granted_in_turns(tablet: &TestTablet, known: &mut Prints) {
    let places = Vec::from_iter((0..200).map(|it| format!("shop.later`{it}")));
    let mut grants = Vec::from_iter(places.iter().map(|it| (it.as_str(), "read")));
    grants.extend([("shop.t", "read"), ("shop.u", "write,ddl")]);
    let users = wanted(&[("ann", &grants)]);
    settle_all(tablet, &users, known).await;
    let found = find(&mut tablet.admin().await).await.unwrap();
    assert!(users[0].is_as(&found["ann"].held));
    let mut ann = Conn::new(options(tablet, &users[0])).await.unwrap();
    for (sql, is_allowed) in [
        ("SELECT * FROM shop.t", true),
        ("DELETE FROM shop.t", false),
        ("INSERT INTO shop.u VALUES (1)", true),
        ("ALTER TABLE shop.u ADD j INT", true),
        ("SELECT * FROM shop.v", false),
        ("CREATE TABLE shop.`later``0` (i INT PRIMARY KEY)", false),
    ] {
        assert_eq!(may(&mut ann, sql).await, is_allowed, "{sql}");
    }
}

/// An administrator has changed managed accounts on a replica. The repair must not appear in its binary log.
#[tokio::test]
async fn changed_accounts_are_repaired_without_binary_logging() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    let mut known = Prints::new();
    let users = wanted(&[("app", &[("shop", "read,write")])]);
    settle_all(&tablet, &users, &mut known).await;
    assert_eq!(
        settle_all(&tablet, &users, &mut known).await,
        1,
        "nothing is due"
    );
    let executed = "SELECT @@GLOBAL.gtid_executed";
    let before = value(&mut admin, executed).await;
    admin
        .carry_out(&[
            "SET SESSION sql_log_bin = OFF",
            "SET GLOBAL super_read_only = OFF",
            "ALTER USER app IDENTIFIED BY 'mine'",
            "ALTER USER app DISCARD OLD PASSWORD",
            "REVOKE INSERT ON shop.* FROM app",
            "ALTER USER vt_app IDENTIFIED BY 'mine'",
            "DROP USER vt_clone",
            "SET GLOBAL super_read_only = ON",
        ])
        .await;
    settle_all(&tablet, &users, &mut known).await;
    let options = options(&tablet, &users[0]);
    eventually("a login", async || Conn::new(options.clone()).await.ok())
        .await
        .unwrap();
    for (user, password) in [
        (APP_USER, &tablet.passwords.app),
        (CLONE_USER, &tablet.passwords.replication),
    ] {
        let socket = tablet.layout().socket();
        AdminConn::connect_as(&socket, (user, password), PATIENCE)
            .await
            .unwrap();
    }
    let rights = "SELECT CAST(COUNT(*) AS CHAR) FROM information_schema.schema_privileges \
         WHERE grantee = '\\'app\\'@\\'%\\'' AND privilege_type = 'INSERT'";
    assert_eq!(value(&mut admin, rights).await, "1");
    changes::passwords_change_in_steps(&tablet).await;
    assert_eq!(value(&mut admin, executed).await, before);
    let closed = "SELECT CAST(@@GLOBAL.super_read_only AS CHAR)";
    assert_eq!(value(&mut admin, closed).await, "1");
}

/// After a clone all passwords look changed. On a busy replica a repair often times out while restoring read-only, and
/// stalls the applier. If every retry set the passwords again, the replica would never catch up.
#[tokio::test]
async fn a_repaired_account_is_not_repaired_again_when_a_later_step_of_the_repair_fails() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut users = wanted(&[("app", &[("shop", "read")]), ("other", &[])]);
    settle_all(&tablet, &users, &mut Prints::new()).await;
    users.last_mut().unwrap().name = "a name that is too long for mysqld".repeat(2);
    let mut known = Prints::from([("app".to_owned(), "before the clone".to_owned())]);
    let socket = tablet.layout().socket();
    let secrets = Secrets {
        socket: &socket,
        file: &tablet.password_file(),
    };
    let mut spare = tablet.admin().await;
    let password = "SELECT HEX(authentication_string) FROM mysql.user WHERE user = 'app'";
    let mut passwords = vec![value(&mut spare, password).await];
    for _ in 0..2 {
        let refused = eventually("the refusal of the long name", async || {
            let conn = tablet.admin().await;
            match settle(conn, &mut spare, &users, &secrets, &mut known).await {
                Ok(Left::More) | Err(AccountsError::Busy) => None,
                other => Some(other),
            }
        });
        let refused = refused.await.unwrap();
        assert!(
            matches!(refused, Err(AccountsError::Refused { .. })),
            "{refused:?}"
        );
        passwords.push(value(&mut spare, password).await);
    }
    assert_ne!(passwords[0], passwords[1], "the first attempt repairs it");
    assert_eq!(passwords[1], passwords[2], "the second leaves it alone");
}

#[tokio::test]
async fn a_login_is_refused_until_the_account_has_its_privileges() {
    let tablet = TestTablet::up("zone1-100").await;
    let users = wanted(&[("app", &[("shop", "read")])]);
    let create = users[0].create(&tablet.passwords.app);
    let statements = ["SET GLOBAL super_read_only = OFF", &create];
    tablet.admin().await.carry_out(&statements).await;
    assert!(Conn::new(options(&tablet, &users[0])).await.is_err());
    settle_all(&tablet, &users, &mut Prints::new()).await;
    Conn::new(options(&tablet, &users[0])).await.unwrap();
}

/// A server that was migrated in by CLONE keeps the accounts of its definers.
#[tokio::test]
async fn an_existing_account_from_a_migrated_server_is_taken_over_for_the_user() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "CREATE DATABASE shop",
            "CREATE DATABASE other",
            "CREATE TABLE other.t (i INT PRIMARY KEY)",
            "CREATE USER app REQUIRE X509 WITH MAX_CONNECTIONS_PER_HOUR 1 PASSWORD EXPIRE ACCOUNT LOCK",
            "GRANT SELECT ON other.t TO app",
            "CREATE ROLE reader",
            "GRANT SELECT ON other.* TO reader",
            "INSERT INTO mysql.role_edges VALUES ('%', 'reader', '%', 'app', 'N')",
            "INSERT INTO mysql.default_roles VALUES ('%', 'app', '%', 'reader')",
            "UPDATE mysql.user SET super_priv = 'Y', file_priv = 'Y', grant_priv = 'Y' WHERE user = 'app'",
            "FLUSH PRIVILEGES",
        ])
        .await;
    let users = wanted(&[("app", &[("shop", "read")])]);
    settle_all(&tablet, &users, &mut Prints::new()).await;
    for (statement, is_allowed) in [
        ("USE shop", true),
        ("SELECT * FROM other.t", false),
        ("SET GLOBAL read_only = ON", false),
    ] {
        let mut app = Conn::new(options(&tablet, &users[0])).await.unwrap();
        assert_eq!(may(&mut app, statement).await, is_allowed, "{statement}");
    }
}

#[tokio::test]
async fn an_account_that_cannot_be_changed_does_not_block_changes_to_others() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    let rights = &[("shop", "read")];
    let users = wanted(&[("first", rights), ("second", rights)]);
    let mut known = Prints::new();
    settle_all(&tablet, &users[..1], &mut known).await;
    // Give the account the FILE privilege, which the agent lacks and therefore cannot revoke.
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "UPDATE mysql.user SET file_priv = 'Y' WHERE user = 'first'",
            "FLUSH PRIVILEGES",
        ])
        .await;
    let socket = tablet.layout().socket();
    let secrets = Secrets {
        socket: &socket,
        file: &tablet.password_file(),
    };
    eventually("a login of the second", async || {
        let own = tablet.admin().await;
        let settled = settle(own, &mut admin, &users, &secrets, &mut known).await;
        assert!(!matches!(settled, Ok(Left::Nothing)));
        Conn::new(options(&tablet, &users[1])).await.ok()
    })
    .await
    .unwrap();
}

/// The test sets up the internal accounts as Vitrail's first version (commit 9ad0ab6) created them.
#[tokio::test]
async fn user_accounts_are_also_created_on_tablets_set_up_by_the_first_vitrail_version() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    admin
        .carry_out(&[
            "SET SESSION sql_log_bin = OFF",
            "SET GLOBAL super_read_only = OFF",
            "REVOKE XA_RECOVER_ADMIN ON *.* FROM vt_app",
            "UPDATE mysql.user SET grant_priv = 'N' WHERE user = 'vt_admin'",
            "UPDATE mysql.global_grants SET with_grant_option = 'N' WHERE user = 'vt_admin' AND priv <> 'CONNECTION_ADMIN'",
            "FLUSH PRIVILEGES",
            "SET GLOBAL super_read_only = ON",
        ])
        .await;
    let users = wanted(&[("app", &[("*", "admin"), ("shop", "ddl")])]);
    settle_all(&tablet, &users, &mut Prints::new()).await;
    let mut app = Conn::new(options(&tablet, &users[0])).await.unwrap();
    assert!(may(&mut app, "XA RECOVER").await);
    let mut routers = tablet.login(APP_USER, &tablet.passwords.app).await;
    assert!(may(&mut routers, "XA RECOVER").await);
}
