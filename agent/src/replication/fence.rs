//! Disables and enables writes. When a call to disable them returns, it has either taken effect or never will.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::status::APP_TRANSACTIONS;
use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
    prepared,
};

/// The timeout for disabling writes. It is short because all writers wait meanwhile.
const CLOSE_LIMIT: Duration = Duration::from_millis(300);
/// When SET `super_read_only` has certainly ended: it waits for two locks, each for at most 1 s (MySQL's minimum).
const CERTAIN_LIMIT: Duration = Duration::from_millis(2_500);
/// How long a killed statement takes to end, unless it has much to roll back.
const END_OF_STATEMENT: Duration = Duration::from_millis(5);
const OPEN_LIMIT: Duration = Duration::from_secs(4);

/// Selects autocommit statements that may write. Committing ones are left out: killing them would hide their outcome.
const SINGLE_WRITES: &str = "performance_schema.events_transactions_current \
     JOIN performance_schema.threads USING (thread_id) WHERE state = 'ACTIVE' AND autocommit = 'YES' \
     AND COALESCE(processlist_state, '') NOT REGEXP 'semi-sync|handler commit' \
     AND COALESCE(processlist_info, '') NOT REGEXP '(?s)^([[:space:](]|/[*].*?[*]/)*select[^a-z0-9_$]'";

/// Why the server could not be made read-only. It is unchanged, and the attempt cannot take effect later.
#[derive(Debug, thiserror::Error)]
pub enum CloseError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("a write statement or the acknowledgement of a commit is taking longer than 300 ms")]
    Waits,
}

/// Turns on `offline_mode`, which disconnects and refuses applications. Replication accounts can still connect.
pub async fn cut_sessions(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("SET GLOBAL offline_mode = ON", CLOSE_LIMIT)
        .await
}

/// Lets applications connect again.
pub async fn restore_sessions(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("SET GLOBAL offline_mode = OFF", OPEN_LIMIT)
        .await
}

/// Turns on `super_read_only`. Behind a waiting commit the statement would hang, outlive its client and take effect
/// later. So it has a 1 s lock timeout, is killed even earlier, and is always awaited.
pub async fn close(conn: &mut AdminConn, spare: &mut AdminConn) -> Result<(), CloseError> {
    conn.execute("SET SESSION lock_wait_timeout = 1").await?;
    let id = conn.id();
    let closing = conn.execute_within("SET GLOBAL super_read_only = ON", CERTAIN_LIMIT);
    tokio::pin!(closing);
    if let Ok(result) = timeout(CLOSE_LIMIT, &mut closing).await {
        return Ok(result?);
    }
    if let Some(id) = id {
        spare.execute(&format!("KILL QUERY {id}")).await?;
    }
    match closing.await {
        // The statement succeeded before the KILL took effect.
        Ok(()) => Ok(()),
        Err(_) => Err(CloseError::Waits),
    }
}

/// Kills the applications' open transactions, then makes the server read-only. That waits for autocommit writes, and
/// slow ones are killed.
///
/// A read-only server still accepts XA COMMIT, which would add a transaction after the last one that the next primary
/// waits for. So if a transaction is prepared, applications are locked out first, until this server is a replica.
pub async fn close_for_demotion(
    conn: &mut AdminConn,
    spare: &mut AdminConn,
) -> Result<(), CloseError> {
    if !has_prepared(conn).await? {
        end_writes_and_close(conn, spare).await?;
        // Check for open XA transactions before prepared ones, because a read-only server also accepts XA PREPARE.
        if !has_open_xa(conn).await? && !has_prepared(conn).await? {
            return Ok(());
        }
        // An XA transaction began meanwhile. Only a change to read-only waits for a commit that is under way, so that
        // change must follow the lockout. Enabling writes is safe, because read-only was not reported yet.
        open_for_agent(conn).await?;
        open_for_all(conn).await?;
    }
    cut_sessions(conn).await?;
    let closed = end_writes_and_close(conn, spare).await;
    if closed.is_err() {
        restore_sessions(conn).await?;
    }
    closed
}

async fn end_writes_and_close(
    conn: &mut AdminConn,
    spare: &mut AdminConn,
) -> Result<(), CloseError> {
    end(conn, APP_TRANSACTIONS).await?;
    match close(conn, spare).await {
        Err(CloseError::Waits) if end(conn, SINGLE_WRITES).await? => close(conn, spare).await,
        closed => closed,
    }
}

async fn has_prepared(conn: &mut AdminConn) -> Result<bool, AdminError> {
    Ok(!prepared::recover(conn).await?.is_empty())
}

async fn has_open_xa(conn: &mut AdminConn) -> Result<bool, AdminError> {
    let query =
        format!("SELECT 1 FROM {APP_TRANSACTIONS} AND xa_state IS NOT NULL AND {IS_CLIENT}");
    Ok(!conn.rows::<u8>(&query).await?.is_empty())
}

/// Kills the application sessions that run these transactions. Returns whether there were any.
///
/// A running statement is killed before its session, because a killed session's pending response can reach another
/// client that connects at that moment.
async fn end(conn: &mut AdminConn, transactions: &str) -> Result<bool, AdminError> {
    let query = format!(
        "SELECT processlist_id, processlist_command = 'Sleep' FROM {transactions} \
         AND {IS_CLIENT}"
    );
    let mut found = false;
    for may_run in [false, true] {
        let open: Vec<(u64, bool)> = conn.rows(&query).await?;
        found |= !open.is_empty();
        let runs = open.iter().any(|(_, sleeps)| !sleeps);
        for (id, sleeps) in open {
            let what = if sleeps || may_run { "" } else { "QUERY " };
            // The session may have ended in the meantime.
            match conn.execute(&format!("KILL {what}{id}")).await {
                Err(error) if error.ends_connection() => return Err(error),
                _ => {}
            }
        }
        if !runs {
            break;
        }
        sleep(END_OF_STATEMENT).await;
    }
    Ok(found)
}

/// Allows the agent to write, but not applications.
pub async fn open_for_agent(conn: &mut AdminConn) -> Result<(), AdminError> {
    // Turning `super_read_only` off does not change `read_only`, but `read_only` is set first to be safe.
    let opening = "SET GLOBAL read_only = ON, GLOBAL super_read_only = OFF";
    conn.execute_within(opening, OPEN_LIMIT).await
}

/// Allows all accounts to write.
pub async fn open_for_all(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("SET GLOBAL read_only = OFF", OPEN_LIMIT)
        .await
}
