//! The internal accounts and their privileges, as statements for mysqld's first start. It talks to no server.
//!
//! These accounts are created once, identically on every tablet, before replication starts. A replicated account
//! statement would hold the lock that every login needs while it waits for a semi-sync acknowledgement. So the
//! privileges of `vt_app` name no keyspace: they cover every schema, and partial revokes exclude the internal ones. The
//! replication accounts of other tablets (`replication/accounts.rs`) and the accounts of users (`replication/users.rs`)
//! are created later, without binary logging, so that they need no acknowledgement.

use std::fmt;

use vt_proto::atomic_commit::{DECISIONS, GATE, SCHEMA};
use vt_proto::commit_marks::COMMIT_MARKS;
use vt_proto::definition_version::DEFINITION_VERSION;
use vt_proto::key_history::KEY_HISTORY;
use vt_proto::layouts::LAYOUTS;
use vt_proto::row_moves::ROW_MOVES;
use vt_proto::user::{STREAM_USER, stream_password};

use super::{ADMIN_USER, APP_USER, CLONE_USER, INTERNAL_SCHEMAS, passwords};
use crate::config::PasswordFile;

/// The passwords of the internal accounts. They are never printed.
#[derive(Clone)]
pub struct Passwords {
    pub admin: String,
    pub replication: String,
    pub app: String,
}

impl From<&PasswordFile> for Passwords {
    fn from(file: &PasswordFile) -> Self {
        Self {
            admin: file.admin.used.clone(),
            replication: file.replication.used.clone(),
            app: file.app.used.clone(),
        }
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passwords(..)")
    }
}

/// A password that cannot be used in an SQL statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the password of {0} is empty or contains a control character: change it in the credentials file"
)]
pub struct PasswordError(pub &'static str);

/// Privileges on the rows and tables of any schema, including all that an application's DDL needs.
const DATA_RIGHTS: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, REFERENCES, INDEX, ALTER, \
    CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, EVENT, TRIGGER";

/// The agent's privileges: `DATA_RIGHTS` for schema changes and each epoch's first row; PROCESS and REPLICATION CLIENT
/// for monitoring; `REPLICATION_SLAVE_ADMIN` for `STOP/CHANGE/START REPLICA`; `SYSTEM_VARIABLES_ADMIN` for
/// `super_read_only`, `offline_mode` and semi-sync; `CONNECTION_ADMIN` to kill sessions and to write while clients
/// cannot; `SYSTEM_USER` to kill operators' sessions; RELOAD and `BINLOG_ADMIN` to reset and purge logs; `CLONE_ADMIN`
/// to receive a clone; CREATE USER for the accounts of tablets and users; `XA_RECOVER_ADMIN` to end prepared
/// transactions before a clone.
const ADMIN_RIGHTS: &str = "PROCESS, RELOAD, REPLICATION CLIENT, SHOW DATABASES, SHUTDOWN, \
    REPLICATION_SLAVE_ADMIN, SYSTEM_VARIABLES_ADMIN, SESSION_VARIABLES_ADMIN, CONNECTION_ADMIN, SYSTEM_USER, \
    BINLOG_ADMIN, CLONE_ADMIN, BACKUP_ADMIN, XA_RECOVER_ADMIN, CREATE USER";

/// A replica's privileges. Without `CONNECTION_ADMIN`, `offline_mode` would disconnect it, and a semi-sync replica
/// could not connect while commits that wait for its acknowledgement use up all connections.
pub(crate) const REPLICATION_RIGHTS: &str = "REPLICATION SLAVE, CONNECTION_ADMIN";
/// The privileges for cloning from this server, even while it is in `offline_mode`.
const CLONE_RIGHTS: &str = "BACKUP_ADMIN, CONNECTION_ADMIN";
/// The connection limit of the stream account. Each binary log stream uses two connections.
const STREAM_CONNECTIONS_MAX: u32 = 32;

/// The statements for mysqld's first start, one per line. The last one shuts the server down.
pub fn statements(passwords: &Passwords) -> Result<String, PasswordError> {
    let admin = format!("'{ADMIN_USER}'@'localhost'");
    let mut lines = vec!["SET SESSION sql_log_bin = 0".to_owned()];
    lines.push(create(&admin, &passwords.admin).ok_or(PasswordError(ADMIN_USER))?);
    lines.push(format!("GRANT {ADMIN_RIGHTS} ON *.* TO {admin}"));
    // The agent grants these privileges to the accounts of other tablets and of users.
    lines.push(format!(
        "GRANT {DATA_RIGHTS}, {REPLICATION_RIGHTS}, XA_RECOVER_ADMIN, BACKUP_ADMIN ON *.* TO {admin} WITH GRANT OPTION"
    ));
    lines.extend(clone_account(&passwords.replication).ok_or(PasswordError(CLONE_USER))?);
    lines.extend(app_account(&passwords.app).ok_or(PasswordError(APP_USER))?);
    lines.extend(stream_account(&stream_password(&passwords.app)).unwrap_or_default());
    // Only the operating system's root user may log in as root, over the unix socket.
    lines.push("ALTER USER 'root'@'localhost' IDENTIFIED WITH auth_socket".to_owned());
    lines.push("SHUTDOWN".to_owned());
    Ok(lines.iter().map(|line| format!("{line};\n")).collect())
}

/// Statements that give the accounts of restored data this host's passwords, which may differ from the backup's.
pub(crate) fn after_restore(file: &PasswordFile) -> Result<Vec<String>, PasswordError> {
    let mut lines = vec!["SET SESSION group_concat_max_len = 16777216".to_owned()];
    // Mark the passwords as unknown, so that the supervisor discards any secondary passwords that the backup had.
    let unknown = passwords::attribute(passwords::UNKNOWN);
    let lock = format!(" ACCOUNT LOCK {}", super::quoted(&unknown));
    for (user, host, password) in [
        (ADMIN_USER, "localhost", &file.admin),
        (CLONE_USER, "%", &file.replication),
        (APP_USER, "%", &file.app),
    ] {
        let password = quoted(&password.used).ok_or(PasswordError(user))?;
        lines.push(format!("ALTER USER IF EXISTS '{user}'@'{host}' IDENTIFIED WITH caching_sha2_password BY {password} {unknown}"));
    }
    // The supervisor recreates the tablets' accounts, and sets the users' passwords when it unlocks them.
    for (verb, end, which) in [
        ("DROP", "", "LEFT(user, 4) = 'vtr_'"),
        (
            "ALTER",
            lock.as_str(),
            "user_attributes->>'$.metadata.vitrail' IS NOT NULL",
        ),
    ] {
        lines.push(format!(
            "SET @accounts = (SELECT COALESCE(CONCAT('{verb} USER ', GROUP_CONCAT(QUOTE(user)), '{end}'), 'DO 0') \
             FROM mysql.user WHERE host = '%' AND {which})"
        ));
        lines.extend(["PREPARE accounts FROM @accounts", "EXECUTE accounts"].map(str::to_owned));
    }
    Ok(lines)
}

fn create(account: &str, password: &str) -> Option<String> {
    let password = quoted(password)?;
    Some(format!(
        "CREATE USER IF NOT EXISTS {account} IDENTIFIED WITH caching_sha2_password BY {password} PASSWORD EXPIRE NEVER"
    ))
}

/// Idempotent statements that create the account for CLONE.
pub(crate) fn clone_account(password: &str) -> Option<Vec<String>> {
    let account = format!("'{CLONE_USER}'@'%'");
    Some(vec![
        create(&account, password)?,
        format!("GRANT {CLONE_RIGHTS} ON *.* TO {account}"),
    ])
}

/// Idempotent statements that create the account with which routers read the binary log for clients. It lacks
/// `CONNECTION_ADMIN`, so fencing disconnects it like an application.
pub(crate) fn stream_account(password: &str) -> Option<Vec<String>> {
    let account = format!("'{STREAM_USER}'@'%'");
    Some(vec![
        create(&account, password)?,
        format!("ALTER USER {account} WITH MAX_USER_CONNECTIONS {STREAM_CONNECTIONS_MAX}"),
        format!("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {account}"),
    ])
}

/// Idempotent statements that create the routers' own account.
pub(crate) fn app_account(password: &str) -> Option<Vec<String>> {
    let account = format!("'{APP_USER}'@'%'");
    let mut lines = vec![
        create(&account, password)?,
        format!("GRANT {DATA_RIGHTS} ON *.* TO {account}"),
        // Transaction managers run XA RECOVER to find the transactions that they left prepared.
        format!("GRANT XA_RECOVER_ADMIN ON *.* TO {account}"),
    ];
    lines.extend(
        INTERNAL_SCHEMAS
            .map(|schema| format!("REVOKE {DATA_RIGHTS} ON `{schema}`.* FROM {account}")),
    );
    lines.extend(app_commit_grants());
    Some(lines)
}

/// The internal tables that the routers' own account uses, with its privileges on each.
pub(crate) const APP_TABLES: [(&str, &str); 8] = [
    (DECISIONS, "SELECT, INSERT, UPDATE"),
    (GATE, "SELECT, INSERT, UPDATE"),
    (ROW_MOVES, "SELECT, INSERT, UPDATE"),
    (COMMIT_MARKS, "SELECT, INSERT, UPDATE"),
    (LAYOUTS, "SELECT"),
    (KEY_HISTORY, "SELECT, INSERT, UPDATE"),
    (DEFINITION_VERSION, "SELECT, INSERT, UPDATE"),
    ("events", "SELECT"),
];

/// The grants on the internal tables. MySQL grants privileges on a missing table only together with CREATE.
pub(crate) fn app_commit_grants() -> Vec<String> {
    let of_table = |(table, rights)| {
        let (place, account) = (format!("`{SCHEMA}`.`{table}`"), format!("'{APP_USER}'@'%'"));
        [
            format!("GRANT CREATE, {rights} ON {place} TO {account}"),
            format!("REVOKE CREATE ON {place} FROM {account}"),
        ]
    };
    APP_TABLES.map(of_table).concat()
}

fn quoted(password: &str) -> Option<String> {
    if password.is_empty() || password.chars().any(char::is_control) {
        return None;
    }
    Some(format!("'{}'", super::quoted(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_quoted_or_refused() {
        let passwords = |admin: &str| Passwords {
            admin: admin.to_owned(),
            replication: "r".to_owned(),
            app: "a".to_owned(),
        };
        let text = statements(&passwords(r"it's \ odd")).unwrap();
        assert!(text.contains(r"BY 'it\'s \\ odd' PASSWORD"), "{text}");
        for bad in ["", "two\nlines"] {
            assert_eq!(statements(&passwords(bad)), Err(PasswordError(ADMIN_USER)));
        }
        assert!(!format!("{:?}", passwords("secret")).contains("secret"));
    }
}
