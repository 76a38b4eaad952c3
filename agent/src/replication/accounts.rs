//! The replication accounts with which other tablets connect to this one, one per tablet. They are not written to the
//! binary log: an account statement that waited for an acknowledgement would hold the lock that the acker needs to log
//! in.
//!
//! A locked account is refused only at its next login, so locking a tablet out takes three steps: lock the account,
//! kill its connections, and wait out every login that began before the lock and may still succeed. No acknowledgement
//! is read from a connection that has ended: mysqld's dump thread exits only after the ack receiver has released it.
//!
//! A statement that timed out may still be running in mysqld and take effect later. So each call holds a session lock,
//! which mysqld releases only when that session's last statement has finished: an earlier statement can never undo a
//! later one.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use tokio::time::{Instant, sleep};
use vt_proto::topology::REPLICATION_USERS;

use super::{fence, quoted};
use crate::mysqld::{
    IS_CLIENT, REPLICATION_RIGHTS,
    admin_conn::{AdminConn, AdminError},
};

/// How long a killed connection may take to close. The semi-sync ack receiver checks only once a second.
const LEAVE_LIMIT: Duration = Duration::from_millis(2_500);
/// The timeout of a login that only warms mysqld's password cache, so its result does not matter.
const LOGIN_LIMIT: Duration = Duration::from_millis(200);
/// The interval between checks for connections that are still open.
const LEAVE_PAUSE: Duration = Duration::from_millis(20);
/// Counts the threads that the performance schema had no room to track.
const LOST_THREADS: &str = "SELECT variable_value FROM performance_schema.global_status \
     WHERE variable_name = 'Performance_schema_thread_instances_lost'";
/// The lock that serialises account changes. mysqld releases it when the session ends.
const ONE_AT_A_TIME: &str = "SELECT GET_LOCK('vitrail_accounts', 0)";
const HOLDER: &str = "SELECT processlist_id FROM performance_schema.threads \
     WHERE processlist_id = IS_USED_LOCK('vitrail_accounts')";
/// How long mysqld may take to release the `vitrail_accounts` lock after the session that held it has closed.
const ENDING_LIMIT: Duration = Duration::from_millis(100);

/// Why the accounts could not be updated.
#[derive(Debug, thiserror::Error)]
pub enum AccountsError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(
        "an earlier account statement has not finished: see what blocks it in mysqld's process list"
    )]
    Busy,
    #[error("mysqld refuses to change the account of {}: {error}", users.join(", "))]
    Refused {
        users: Vec<String>,
        /// The error for the first user whose account mysqld refused to change.
        error: AdminError,
    },
    #[error(transparent)]
    Close(#[from] fence::CloseError),
    #[error("{0} connections or pending logins that may belong to a locked account are still open")]
    Connected(usize),
    #[error(
        "mysqld's performance schema has lost {0} threads, so the agent may not see all connections: raise performance_schema_max_thread_instances"
    )]
    Unseen(String),
}

/// Locks out the replication accounts not in `open`, as a removed tablet's mysqld may still acknowledge, then creates
/// missing ones. `conn` is a dedicated session; `spare` is used to kill a slow SET of `super_read_only`.
pub async fn settle(
    mut conn: AdminConn,
    spare: &mut AdminConn,
    open: &[String],
    password: &str,
) -> Result<(), AccountsError> {
    be_alone(&mut conn).await?;
    let query = format!(
        "SELECT user, account_locked = 'N' AND repl_slave_priv = 'Y' FROM mysql.user \
         WHERE host = '%' AND LOCATE('{REPLICATION_USERS}', user) = 1"
    );
    let known: BTreeMap<String, bool> = conn.rows(&query).await?.into_iter().collect();
    let wanted: BTreeSet<String> = open.iter().cloned().collect();
    let strangers = known.keys().filter(|user| !wanted.contains(*user));
    let strangers: Vec<String> = strangers.cloned().collect();
    let missing = wanted.into_iter().filter(|it| known.get(it) != Some(&true));
    let missing: Vec<String> = missing.collect();
    if missing.is_empty() && strangers.is_empty() {
        return Ok(());
    }
    let flags: Vec<bool> = conn.rows("SELECT @@global.super_read_only").await?;
    let is_closed = flags == [true];
    if is_closed {
        // `read_only` stays on, so only this session can write, and its writes are not in the binary log.
        fence::open_for_agent(&mut conn).await?;
    }
    let mut changed = drop_accounts(&mut conn, &strangers).await;
    if changed.is_ok() {
        changed = make(&mut conn, &missing, password)
            .await
            .map_err(Into::into);
    }
    if is_closed {
        fence::close(&mut conn, spare).await?;
    }
    changed
}

/// Logs in once with each account to warm mysqld's password cache. A first login hashes ten thousand times, and after a
/// change of primary all replicas and routers log in at once while writers wait. Failures are harmless.
pub async fn introduce(socket: &Path, users: impl Iterator<Item = (String, &str)>) {
    for (user, password) in users {
        if let Err(error) = AdminConn::connect_as(socket, (&user, password), LOGIN_LIMIT).await {
            tracing::debug!(%user, %error, "the warm-up login of an account failed");
        }
    }
}

/// Locks and disconnects the accounts, then drops them so that later calls need not check them again.
async fn drop_accounts(conn: &mut AdminConn, users: &[String]) -> Result<(), AccountsError> {
    if users.is_empty() {
        return Ok(());
    }
    lock(conn, users).await?;
    disconnect(conn, users).await?;
    let drop = format!("DROP USER IF EXISTS {}", accounts(users));
    Ok(conn.execute(&drop).await?)
}

fn accounts(users: &[String]) -> String {
    let accounts: Vec<String> = users.iter().map(|user| format!("'{user}'@'%'")).collect();
    accounts.join(", ")
}

/// Takes the accounts lock. Waits briefly for a closing session, and returns `Busy` if an earlier call still runs.
pub(super) async fn be_alone(conn: &mut AdminConn) -> Result<(), AccountsError> {
    let deadline = Instant::now() + ENDING_LIMIT;
    while conn.rows::<Option<u8>>(ONE_AT_A_TIME).await? != [Some(1)] {
        if Instant::now() >= deadline {
            return Err(AccountsError::Busy);
        }
        // Any client can take the agent's named lock with GET_LOCK, so kill a client that holds it.
        for id in conn.rows(&format!("{HOLDER} AND {IS_CLIENT}")).await? {
            tracing::warn!(
                id,
                "killing a client that holds the agent's lock vitrail_accounts"
            );
            kill(conn, id).await?;
        }
        sleep(LEAVE_PAUSE).await;
    }
    Ok(())
}

async fn kill(conn: &mut AdminConn, id: u64) -> Result<(), AdminError> {
    match conn.execute(&format!("KILL {id}")).await {
        Err(error) if error.ends_connection() => Err(error),
        // The connection may have closed in the meantime.
        _ => Ok(()),
    }
}

/// Locks accounts and kills their connections. Returns once none remain or can appear. `conn` is a dedicated session.
pub async fn lock_out(mut conn: AdminConn, users: &[String]) -> Result<(), AccountsError> {
    be_alone(&mut conn).await?;
    lock(&mut conn, users).await?;
    disconnect(&mut conn, users).await
}

async fn lock(conn: &mut AdminConn, users: &[String]) -> Result<(), AdminError> {
    conn.execute("SET SESSION sql_log_bin = 0").await?;
    let lock = format!("ALTER USER IF EXISTS {} ACCOUNT LOCK", accounts(users));
    conn.execute(&lock).await
}

/// Kills the connections of locked accounts. Returns once none remain and no login can still succeed.
async fn disconnect(conn: &mut AdminConn, users: &[String]) -> Result<(), AccountsError> {
    let lost: Vec<String> = conn.rows(LOST_THREADS).await?;
    if let Some(lost) = lost.into_iter().find(|lost| lost != "0") {
        return Err(AccountsError::Unseen(lost));
    }
    // Connections with a higher id read their account after it was locked, so only those up to this id may get in.
    let newest: Vec<Option<u64>> = conn
        .rows("SELECT MAX(processlist_id) FROM performance_schema.threads")
        .await?;
    let newest = newest.into_iter().next().flatten().unwrap_or(u64::MAX);
    let names: Vec<String> = users.iter().map(|user| format!("'{user}'")).collect();
    let query = format!(
        "SELECT processlist_id, processlist_user IS NOT NULL FROM performance_schema.threads \
         WHERE processlist_user IN ({}) OR (type = 'FOREGROUND' AND processlist_user IS NULL \
         AND processlist_command <> 'Daemon' AND processlist_id <= {newest})",
        names.join(", ")
    );
    let deadline = Instant::now() + LEAVE_LIMIT;
    loop {
        let left: Vec<(u64, bool)> = conn.rows(&query).await?;
        if left.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(AccountsError::Connected(left.len()));
        }
        for (id, _) in left.iter().filter(|(_, is_known)| *is_known) {
            kill(conn, *id).await?;
        }
        sleep(LEAVE_PAUSE).await;
    }
}

/// Creates, grants and unlocks accounts. One GRANT gives all privileges, so a granted, unlocked account is complete.
async fn make(conn: &mut AdminConn, users: &[String], password: &str) -> Result<(), AdminError> {
    if users.is_empty() {
        return Ok(());
    }
    conn.execute("SET SESSION sql_log_bin = 0").await?;
    let each = |end: &str| {
        let accounts = users.iter().map(|user| format!("'{user}'@'%'{end}"));
        accounts.collect::<Vec<_>>().join(", ")
    };
    let identified = format!(
        " IDENTIFIED WITH caching_sha2_password BY '{}'",
        quoted(password)
    );
    let create = format!(
        "CREATE USER IF NOT EXISTS {} PASSWORD EXPIRE NEVER",
        each(&identified)
    );
    let limit = crate::mysqld::admin_conn::QUERY_TIMEOUT;
    conn.execute_secret("CREATE USER", &create, limit).await?;
    let grant = format!("GRANT {REPLICATION_RIGHTS} ON *.* TO {}", each(""));
    conn.execute(&grant).await?;
    let unlock = format!("ALTER USER {} ACCOUNT UNLOCK", each(""));
    conn.execute(&unlock).await
}

#[cfg(test)]
mod tests;
