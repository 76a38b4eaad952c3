//! Keeps the UTC of Vitrail's own sessions out of the binary log.
//!
//! MySQL logs a session's time zone only with a statement that has used it, and with a BEGIN only if the transaction's
//! first write has. A replica keeps the last zone that it has seen, and computes the generated columns of all later
//! transactions in it. So one statement in UTC would change the values of applications that run in the server's zone.

use std::time::Duration;

use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX, within};

use crate::{error::Result, server::Queries as _, tables::Table};

/// Runs a statement in the server's time zone, and returns to the session's. It need not be in UTF-8.
pub async fn run_ddl(
    server: &mut Connection,
    sql: &[u8],
    limit: Duration,
) -> std::result::Result<(), ConnectionError> {
    let enter = "SET @own_zone = @@time_zone, time_zone = @@GLOBAL.time_zone";
    server.query(enter, QUERY_TIME_MAX).await?;
    let statement = async {
        // ANALYZE TABLE answers with rows.
        let columns = server.begin_query(sql).await?;
        while columns > 0 && server.next_row(columns).await?.is_some() {}
        Ok(())
    };
    let outcome = within(limit, statement).await;
    if matches!(outcome, Ok(()) | Err(ConnectionError::Refused { .. })) {
        let leave = "SET time_zone = @own_zone";
        server.query(leave, QUERY_TIME_MAX).await?;
    }
    outcome
}

/// A table without time columns. A transaction that writes to it first is logged without a time zone.
pub(crate) struct FirstWrite(pub Table);

impl FirstWrite {
    pub async fn create(&self, server: &mut Connection) -> Result<()> {
        let columns = "(id INT PRIMARY KEY, writes BIGINT) ENGINE = InnoDB";
        let sql = format!("CREATE TABLE {} {columns}", self.0);
        server.run(&sql).await
    }

    pub async fn begin(&self, server: &mut Connection) -> Result<()> {
        server.run("BEGIN").await?;
        let change = "ON DUPLICATE KEY UPDATE writes = writes + 1";
        let sql = format!("INSERT INTO {} VALUES (1, 1) {change}", self.0);
        server.run(&sql).await
    }

    pub async fn remove(&self, server: &mut Connection) -> Result<()> {
        server.run(&format!("DROP TABLE {}", self.0)).await
    }
}
