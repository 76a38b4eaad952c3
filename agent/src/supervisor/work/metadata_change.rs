//! Runs an ALTER TABLE that changes only metadata, without making applications wait for an open transaction.
//!
//! While DDL waits for its metadata lock, all other statements on the table wait behind it. So the statement is sent
//! when no old transaction has the table open, and gives up after a second.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vt_sql::{LexOptions, ddl::TableChange, value::string};

use crate::mysqld::admin_conn::{AdminConn, AdminError};

const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// How long the statement is tried in each shard.
const PATIENCE: Duration = Duration::from_secs(60);
/// The statement is sent at this interval even if the table is in use: a busy table may never be free by itself.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The statement's table, if it changes only metadata. `vtctl schema apply` begins such changes with their algorithm.
pub fn table_of(statement: &str) -> Option<String> {
    let change = TableChange::parse(statement, &LexOptions::default())?;
    let is_of_metadata =
        change.is_brief || change.clauses.starts_with("ALGORITHM=INPLACE, LOCK=NONE, ");
    is_of_metadata.then_some(change.table)
}

pub async fn run(
    admin: &mut AdminConn,
    user: &mut AdminConn,
    (schema, table): (&str, &str),
    statement: &str,
) -> Result<(), AdminError> {
    let [schema, table] = [schema, table].map(|it| string("utf8mb4", it.as_bytes()));
    let old_users = format!(
        "SELECT 1 FROM performance_schema.metadata_locks JOIN performance_schema.events_transactions_current ON thread_id = owner_thread_id \
         WHERE object_type = 'TABLE' AND object_schema = {schema} AND object_name = {table} AND lock_status = 'GRANTED' \
         AND state = 'ACTIVE' AND timer_wait > 500000000000 LIMIT 1"
    );
    user.execute("SET SESSION lock_wait_timeout = 1").await?;
    let (began, mut attempted) = (Instant::now(), Instant::now());
    loop {
        if attempted.elapsed() >= ATTEMPT_INTERVAL || admin.row(&old_users).await?.is_none() {
            match user.execute_within(statement, super::STATEMENT_LIMIT).await {
                Err(error)
                    if error.code() == Some(LOCK_WAIT_TIMEOUT) && began.elapsed() < PATIENCE => {}
                outcome => return outcome,
            }
            attempted = Instant::now();
            // Lets the statements that have queued up meanwhile run.
            sleep(Duration::from_secs(2)).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}
