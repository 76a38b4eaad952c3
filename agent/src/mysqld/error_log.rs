//! Limits the size of mysqld's error log while mysqld runs. The guard does the same at each start.

use std::{fs, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    Layout,
    admin_conn::{AdminConn, AdminError, QUERY_TIMEOUT},
};
use crate::{config::Secret, guard::process::LOG_LENGTH_MAX};

/// How often the log's size is checked. A server in trouble writes a few lines per second.
const LOOK_PERIOD: Duration = Duration::from_secs(60);

/// Periodically rotates the error log if it is too large, until cancelled.
pub async fn look_after(layout: Layout, password: Secret, cancel: CancellationToken) {
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            () = sleep(LOOK_PERIOD) => {}
        }
        // If mysqld does not answer, the log is rotated at its next start.
        if let Err(error) = keep_bounded(&layout, password.expose()).await {
            tracing::debug!(%error, "cannot rotate mysqld's error log");
        }
    }
}

/// Starts a new log if the current one is too large, or was renamed but not reopened. Returns whether it did.
pub(super) async fn keep_bounded(layout: &Layout, password: &str) -> Result<bool, AdminError> {
    let path = layout.error_log();
    let length = fs::metadata(&path).map(|found| found.len());
    if length
        .as_ref()
        .is_ok_and(|length| *length <= LOG_LENGTH_MAX)
    {
        return Ok(false);
    }
    let mut conn = AdminConn::connect(&layout.socket(), password).await?;
    // mysqld goes on writing to the renamed file until it is told to open its log again; nothing is lost.
    if length.is_ok()
        && let Err(error) = fs::rename(&path, path.with_extension("log.1"))
    {
        tracing::warn!(path = %path.display(), %error, "mysqld's error log cannot be renamed and keeps growing");
        return Ok(false);
    }
    // Without LOCAL, the FLUSH would be an errant transaction on a replica.
    conn.execute_within("FLUSH LOCAL ERROR LOGS", QUERY_TIMEOUT)
        .await?;
    Ok(true)
}
