//! Tests each step of a change of the internal passwords. It reuses the server of another test.

use super::*;
use crate::{config::Password, mysqld::after_restore, replication::accounts as tablets};

const REPLICA: &str = "vtr_replica";

fn file(used: &str, second: Option<&str>) -> PasswordFile {
    let password = |name: &str| Password {
        used: format!("{name}'s {used}"),
        second: second.map(|it| format!("{name}'s {it}")),
    };
    PasswordFile {
        admin: password("admin"),
        replication: password("replication"),
        app: password("app"),
        has_surplus: false,
    }
}

async fn lets_in(socket: &Path, user: &str, password: &str) -> bool {
    let login = AdminConn::connect_as(socket, (user, password), PATIENCE).await;
    login.is_ok()
}

/// Updates the accounts, checks that they all accept the same password generations, and returns those.
async fn step(tablet: &TestTablet, user: &[Account], file: &PasswordFile) -> Vec<&'static str> {
    let socket = tablet.layout().socket();
    let secrets = Secrets {
        socket: &socket,
        file,
    };
    let admin = async || {
        for password in [&file.admin.used].into_iter().chain(&file.admin.second) {
            if let Ok(conn) = AdminConn::connect_within(&socket, password, PATIENCE).await {
                return conn;
            }
        }
        panic!("mysqld accepts no admin password of the file");
    };
    let (mut spare, mut known) = (admin().await, Prints::new());
    let settled = eventually("all accounts", async || {
        match settle(admin().await, &mut spare, user, &secrets, &mut known).await {
            Err(AccountsError::Busy) => false,
            settled => settled.unwrap() == Left::Nothing,
        }
    });
    settled.await.unwrap();
    let mut accepted = Vec::new();
    for generation in ["password", "second", "third"] {
        let one = self::file(generation, None);
        let mut all = Vec::new();
        for (name, password) in [
            (ADMIN_USER, one.admin.used),
            (CLONE_USER, one.replication.used.clone()),
            (REPLICA, one.replication.used),
            (STREAM_USER, stream_password(&one.app.used)),
            (user[0].name.as_str(), user[0].password(&one.app.used)),
            (APP_USER, one.app.used),
        ] {
            all.push(lets_in(&socket, name, &password).await);
        }
        assert!(all.iter().all(|it| *it == all[0]), "{generation}: {all:?}");
        accepted.extend(all[0].then_some(generation));
    }
    accepted
}

async fn let_replica_in(tablet: &TestTablet) {
    let (mut spare, open) = (tablet.admin().await, [REPLICA.to_owned()]);
    let password = &tablet.passwords.replication;
    let made = eventually("the replica's account", async || {
        let made = tablets::settle(tablet.admin().await, &mut spare, &open, password).await;
        made.is_ok()
    });
    made.await.unwrap();
}

/// Runs the steps of a password change, and restores the original passwords at the end.
pub(super) async fn passwords_change_in_steps(tablet: &TestTablet) {
    // This user's name only resembles that of a tablet's replication account (`vtr_...`).
    let reader = wanted(&[("vtrader", &[("shop", "read")])]);
    let writer = wanted(&[("vtrader", &[("shop", "read,write")])]);
    settle_all(tablet, &reader, &mut Prints::new()).await;
    let_replica_in(tablet).await;
    let (socket, secret) = (tablet.layout().socket(), &tablet.passwords.app);
    assert!(lets_in(&socket, "vtrader", &reader[0].password(secret)).await);

    let both = ["password", "second"];
    let first_step = file("password", Some("second"));
    assert_eq!(step(tablet, &reader, &first_step).await, both);
    assert_eq!(step(tablet, &writer, &first_step).await, both, "new rights");
    let taken_back = step(tablet, &writer, &file("password", None)).await;
    assert_eq!(taken_back, ["password"]);
    let missed_a_step = step(tablet, &writer, &file("second", Some("password"))).await;
    assert_eq!(missed_a_step, both);
    assert_eq!(
        step(tablet, &writer, &file("second", None)).await,
        ["second"]
    );

    // A backup with two passwords is restored on a host on which both have since been replaced.
    step(tablet, &writer, &file("second", Some("third"))).await;
    let conn = AdminConn::connect_within(&socket, "admin's second", PATIENCE).await;
    let mut conn = conn.unwrap();
    let open = ["SET sql_log_bin = OFF", "SET GLOBAL super_read_only = OFF"];
    conn.carry_out(&open).await;
    for statement in after_restore(&tablet.password_file()).unwrap() {
        conn.carry_out(&[&statement]).await;
    }
    conn.carry_out(&["SET GLOBAL super_read_only = ON"]).await;
    let_replica_in(tablet).await;
    let restored = step(tablet, &writer, &tablet.password_file()).await;
    assert_eq!(restored, ["password"]);
}
