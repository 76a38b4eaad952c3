//! Lists the contended locks in mysqld, with their holders and waiters. It kills no session.

use vt_agent_core::locks::{Lock, ROW, Session};
use vt_workflow::SECONDS_IN_STATE;

use super::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
};

const APPLIERS: &str = "('thread/sql/replica_sql', 'thread/sql/replica_worker')";
/// The row limit: far more than the locks that all connections hold on a few tables.
const LOCKS_MAX: usize = 20_000;

/// A lock's object, mode, granted flag and event id; then its session's id, user, applier/client/idle flags and time.
type LockRow = (
    String,
    String,
    bool,
    u64,
    u64,
    String,
    bool,
    bool,
    bool,
    u64,
);

fn session_columns() -> String {
    format!(
        "processlist_id, COALESCE(processlist_user, ''), name IN {APPLIERS}, COALESCE({IS_CLIENT}, 0), \
         COALESCE(processlist_command = 'Sleep', 0), {SECONDS_IN_STATE}"
    )
}

/// Lists contended metadata locks, except `GET_LOCK` locks, which applications wait for on purpose.
pub async fn metadata_locks(conn: &mut AdminConn) -> Result<Vec<Lock>, AdminError> {
    let session = session_columns();
    let query = format!(
        "SELECT CONCAT_WS(' ', LOWER(l.object_type), NULLIF(CONCAT_WS('.', l.object_schema, l.object_name), '')), \
         l.lock_type, l.lock_status = 'GRANTED', COALESCE(l.owner_event_id, 0), {session} \
         FROM (SELECT DISTINCT object_type, object_schema, object_name FROM performance_schema.metadata_locks \
         WHERE lock_status = 'PENDING' AND object_type NOT IN ('USER LEVEL LOCK', 'LOCKING SERVICE')) wanted \
         JOIN performance_schema.metadata_locks l ON l.object_type = wanted.object_type \
         AND l.object_schema <=> wanted.object_schema AND l.object_name <=> wanted.object_name \
         JOIN performance_schema.threads ON thread_id = l.owner_thread_id \
         WHERE l.lock_status IN ('PENDING', 'GRANTED') AND processlist_id IS NOT NULL LIMIT {LOCKS_MAX}"
    );
    locks(conn, &query).await
}

/// Lists the row locks that the applier waits for. Even on a read-only server, FOR SHARE and SERIALIZABLE take them.
///
/// It avoids `innodb_trx`, which is not refreshed while it is read more than ten times a second. Without the hint,
/// MySQL may reread `data_lock_waits` for each pair of threads, which took 0.2 s on an idle replica.
pub async fn applier_row_locks(conn: &mut AdminConn) -> Result<Vec<Lock>, AdminError> {
    let session = session_columns();
    let query = format!(
        "SELECT /*+ JOIN_PREFIX(data_lock_waits) */ '{ROW}', '{ROW}', thread_id <> requesting_thread_id, 0, {session} \
         FROM performance_schema.data_lock_waits \
         JOIN performance_schema.threads ON thread_id IN (requesting_thread_id, blocking_thread_id) \
         WHERE requesting_thread_id IN (SELECT thread_id FROM performance_schema.threads WHERE name IN {APPLIERS}) \
         AND processlist_id IS NOT NULL LIMIT {LOCKS_MAX}"
    );
    locks(conn, &query).await
}

async fn locks(conn: &mut AdminConn, query: &str) -> Result<Vec<Lock>, AdminError> {
    let rows: Vec<LockRow> = conn.rows(query).await?;
    Ok(rows.into_iter().map(lock).collect())
}

fn lock(row: LockRow) -> Lock {
    let (object, mode, is_granted, event, id, user, is_applier, is_client, is_idle, seconds) = row;
    Lock {
        object,
        mode,
        is_granted,
        event,
        session: Session {
            id,
            user,
            is_applier,
            is_client: is_client && !is_applier,
            idle_ms: is_idle.then_some(seconds.saturating_mul(1_000)),
        },
    }
}
