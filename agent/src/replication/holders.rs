//! Finds client work other than transactions that a switchover waits for on an open primary: named locks and running
//! DDL.

use vt_agent_core::Holders;
use vt_workflow::SECONDS_IN_STATE;

use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
};

/// Finds `GET_LOCK` holders, except those idle or in one statement for 2 s, which will not release soon. DDL is
/// detected by the locks that only DDL takes, which also covers prepared statements and procedures.
///
/// The query has a time limit, because it reads every metadata lock and one client can take any number of them.
fn query() -> String {
    format!(
        "SELECT /*+ MAX_EXECUTION_TIME(250) */ COUNT(IF(object_type = 'USER LEVEL LOCK' AND {SECONDS_IN_STATE} < 2, 1, NULL)), \
         MAX(IF(object_type = 'TABLE' AND lock_type IN ('SHARED_UPGRADABLE', 'SHARED_NO_WRITE', 'EXCLUSIVE') \
         AND processlist_command <> 'Sleep', {SECONDS_IN_STATE}, NULL)) \
         FROM performance_schema.metadata_locks JOIN performance_schema.threads ON thread_id = owner_thread_id \
         WHERE lock_status = 'GRANTED' AND {IS_CLIENT}"
    )
}

/// Finds named locks and running DDL. A read-only server is skipped, because it will not be switched over.
pub async fn look(conn: &mut AdminConn, is_read_only: bool) -> Result<Holders, AdminError> {
    if is_read_only {
        return Ok(Holders::default());
    }
    let rows: Vec<(u64, Option<u64>)> = match conn.rows(&query()).await {
        // This runs in every observation of a primary, so a failure here must not make it appear unresponsive.
        Err(error) if !error.ends_connection() => {
            tracing::debug!(%error, "cannot read which sessions hold locks");
            Vec::new()
        }
        answer => answer?,
    };
    let (user_locks, ddl_age_s) = rows.into_iter().next().unwrap_or_default();
    Ok(Holders {
        user_locks,
        ddl_age_s,
    })
}

#[cfg(test)]
mod tests {
    use mysql_async::prelude::Queryable as _;

    use super::*;
    use crate::mysqld::{APP_USER, testing::TestTablet};

    #[tokio::test]
    async fn the_lock_query_ignores_set_timestamp_and_its_failure_keeps_the_connection() {
        let tablet = TestTablet::up("z-1").await;
        let mut admin = tablet.admin().await;
        let mut client = tablet.login(APP_USER, &tablet.passwords.app).await;
        client.query_drop("SET timestamp = 1").await.unwrap();
        client.query_drop("DO GET_LOCK('a', 0)").await.unwrap();
        let query = format!(
            "SELECT {SECONDS_IN_STATE} < processlist_time / 1000 FROM performance_schema.threads WHERE processlist_id = {}",
            client.id()
        );
        let found: Vec<bool> = admin.rows(&query).await.unwrap();
        assert_eq!(found, [true]);

        admin.carry_out(&["SET SESSION max_join_size = 1"]).await;
        assert_eq!(look(&mut admin, false).await.unwrap(), Holders::default());
        assert!(admin.is_open());
    }
}
