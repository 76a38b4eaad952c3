//! Configures semi-sync with an infinite timeout, so that it never falls back silently to asynchronous replication. The
//! core decides when each side is enabled.

use std::time::Duration;

use crate::mysqld::{
    admin_conn::{AdminConn, AdminError},
    version::{OLDEST, Version},
};

/// The longest semi-sync timeout that mysqld accepts, in ms. After the timeout, commits would need no acknowledgement.
const TIMEOUT_MS: u64 = 1_000_000_000_000_000_000;
/// The timeout for switching semi-sync. Turning it off waits up to a second for the ack receiver thread.
const SWITCH_LIMIT: Duration = Duration::from_secs(4);

/// The timeout for rotating the binary log. Rotation waits for running commits to reach the disk, and blocks writers.
const ROTATE_LIMIT: Duration = Duration::from_millis(400);

/// A smaller binary log is not rotated, because reading it takes only about a millisecond per megabyte.
const ROTATE_BYTES_MIN: u64 = 1 << 20;

/// Makes each commit wait for acknowledgements from `acks` replicas, without a timeout.
pub async fn enable_source(conn: &mut AdminConn, acks: u32) -> Result<(), AdminError> {
    let statement = format!(
        "SET GLOBAL rpl_semi_sync_source_timeout = {TIMEOUT_MS}, \
         GLOBAL rpl_semi_sync_source_wait_no_replica = ON, \
         GLOBAL rpl_semi_sync_source_wait_point = 'AFTER_SYNC', \
         GLOBAL rpl_semi_sync_source_wait_for_replica_count = {acks}, \
         GLOBAL rpl_semi_sync_source_enabled = ON"
    );
    conn.execute_within(&statement, SWITCH_LIMIT).await
}

/// Starts a new binary log file, unless the current one is small. The statement itself is not logged.
pub async fn rotate_binary_log(conn: &mut AdminConn) -> Result<(), AdminError> {
    let version: Vec<String> = conn.rows("SELECT VERSION()").await?;
    let version = version.first().and_then(|text| text.parse().ok());
    let show = Version::show_binary_log_status(version.unwrap_or(OLDEST));
    // The file, the position, and three columns that are not needed here.
    let status: Vec<(String, u64, String, String, String)> = conn.rows(show).await?;
    if status
        .iter()
        .all(|(_, bytes, ..)| *bytes < ROTATE_BYTES_MIN)
    {
        return Ok(());
    }
    conn.execute_within("FLUSH BINARY LOGS", ROTATE_LIMIT).await
}

/// Disables semi-sync on the source. It releases waiting commits, so the server must be read-only and have none.
pub async fn disable_source(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within(
        "SET GLOBAL rpl_semi_sync_source_enabled = OFF",
        SWITCH_LIMIT,
    )
    .await
}

/// Sets whether this replica acknowledges. The change takes effect when the IO thread starts.
pub async fn set_replica(conn: &mut AdminConn, enabled: bool) -> Result<(), AdminError> {
    let word = if enabled { "ON" } else { "OFF" };
    conn.execute_within(
        &format!("SET GLOBAL rpl_semi_sync_replica_enabled = {word}"),
        SWITCH_LIMIT,
    )
    .await
}

#[cfg(test)]
mod tests;
