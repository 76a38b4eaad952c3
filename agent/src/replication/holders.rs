//! What clients are in the middle of at an open primary, besides transactions: a planned switchover waits for it.

use vt_agent_core::Holders;

use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
};

/// A holder of `GET_LOCK` that has been idle, or in one statement, for two seconds is not about to release it. DDL is found by the locks
/// that only DDL takes, so that a prepared statement and a procedure count too.
const QUERY: &str = "SELECT COUNT(IF(object_type = 'USER LEVEL LOCK' AND processlist_time < 2, 1, NULL)), \
     MAX(IF(object_type = 'TABLE' AND lock_type IN ('SHARED_UPGRADABLE', 'SHARED_NO_WRITE', 'EXCLUSIVE') \
     AND processlist_command <> 'Sleep', GREATEST(processlist_time, 0), NULL)) \
     FROM performance_schema.metadata_locks JOIN performance_schema.threads ON thread_id = owner_thread_id \
     WHERE lock_status = 'GRANTED'";

/// A read-only server is not asked: it has nothing to hand over.
pub async fn look(conn: &mut AdminConn, is_read_only: bool) -> Result<Holders, AdminError> {
    if is_read_only {
        return Ok(Holders::default());
    }
    let query = format!("{QUERY} AND {IS_CLIENT}");
    let rows: Vec<(u64, Option<u64>)> = conn.rows(&query).await?;
    let (user_locks, ddl_age_s) = rows.into_iter().next().unwrap_or_default();
    Ok(Holders {
        user_locks,
        ddl_age_s,
    })
}
