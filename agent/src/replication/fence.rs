//! Disables and enables writes. When a call to disable them returns, it has either taken effect or never will.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::status::APP_TRANSACTIONS;
use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
    prepared,
};

/// Who waits for it waits with all writers.
const CLOSE_LIMIT: Duration = Duration::from_millis(300);
/// `lock_wait_timeout` is 1 s, the least that mysqld takes, for each of two locks; then the statement has ended by itself.
const CERTAIN_LIMIT: Duration = Duration::from_millis(2_500);
/// A statement that is told to end has ended then, unless it rolls back much.
const END_OF_STATEMENT: Duration = Duration::from_millis(5);
const OPEN_LIMIT: Duration = Duration::from_secs(4);

/// Single statements that may write. Those that commit are not among them: their clients would not learn how that ends.
const SINGLE_WRITES: &str = "performance_schema.events_transactions_current \
     JOIN performance_schema.threads USING (thread_id) WHERE state = 'ACTIVE' AND autocommit = 'YES' \
     AND COALESCE(processlist_state, '') NOT REGEXP 'semi-sync|handler commit' \
     AND COALESCE(processlist_info, '') NOT REGEXP '(?s)^([[:space:](]|/[*].*?[*]/)*select[^a-z0-9_$]'";

/// Why the server is not closed. It stays as it was, for good.
#[derive(Debug, thiserror::Error)]
pub enum CloseError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("a write statement or the acknowledgement of a commit is taking longer than 300 ms")]
    Waits,
    #[error("an XA transaction began or was prepared while the server was being made read-only")]
    Prepared,
}

/// Disconnects applications and keeps them away. Replication stays: its account may connect.
pub async fn cut_sessions(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("SET GLOBAL offline_mode = ON", CLOSE_LIMIT)
        .await
}

/// Lets applications connect again.
pub async fn restore_sessions(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("SET GLOBAL offline_mode = OFF", OPEN_LIMIT)
        .await
}

/// `super_read_only`. Behind a commit that waits it would hang, outlive its client and fire later: so the statement itself gives
/// up after a second, is killed before, and its end is awaited.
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
        // It was about to succeed.
        Ok(()) => Ok(()),
        Err(_) => Err(CloseError::Waits),
    }
}

/// Ends the transactions that applications still have open, then closes. Closing waits for single statements that write, and those that take
/// too long are ended.
///
/// A closed server still takes XA COMMIT, which would add a transaction behind the last one that the next primary waits for. So where a
/// transaction is prepared, applications are kept away before the server is closed, until it is another's replica.
pub async fn close_for_demotion(
    conn: &mut AdminConn,
    spare: &mut AdminConn,
) -> Result<(), CloseError> {
    let is_cut = has_prepared(conn).await?;
    if is_cut {
        cut_sessions(conn).await?;
    }
    end(conn, APP_TRANSACTIONS).await?;
    let closed = match close(conn, spare).await {
        Err(CloseError::Waits) if end(conn, SINGLE_WRITES).await? => close(conn, spare).await,
        closed => closed,
    };
    if is_cut && closed.is_err() {
        restore_sessions(conn).await?;
    }
    closed?;
    // In this order, because a closed server also takes XA PREPARE.
    if !is_cut && (has_open_xa(conn).await? || has_prepared(conn).await?) {
        // It has begun meanwhile. Nobody has heard yet that this server is closed, and the next attempt knows.
        open_for_agent(conn).await?;
        open_for_all(conn).await?;
        return Err(CloseError::Prepared);
    }
    Ok(())
}

async fn has_prepared(conn: &mut AdminConn) -> Result<bool, AdminError> {
    Ok(!prepared::recover(conn).await?.is_empty())
}

async fn has_open_xa(conn: &mut AdminConn) -> Result<bool, AdminError> {
    let query =
        format!("SELECT 1 FROM {APP_TRANSACTIONS} AND xa_state IS NOT NULL AND {IS_CLIENT}");
    Ok(!conn.rows::<u8>(&query).await?.is_empty())
}

/// Ends the applications' sessions of these transactions. Whether there were any.
///
/// A statement that runs is ended before its session is: what a killed session was about to get can reach whoever connects at this moment.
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
            // It may have ended by itself meanwhile.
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

/// The agent may write, applications may not.
pub async fn open_for_agent(conn: &mut AdminConn) -> Result<(), AdminError> {
    // Setting super_read_only off leaves read_only as it is; it is set first all the same.
    let opening = "SET GLOBAL read_only = ON, GLOBAL super_read_only = OFF";
    conn.execute_within(opening, OPEN_LIMIT).await
}

/// Everybody may write.
pub async fn open_for_all(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("SET GLOBAL read_only = OFF", OPEN_LIMIT)
        .await
}
