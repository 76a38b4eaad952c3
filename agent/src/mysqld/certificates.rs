//! Makes mysqld reload its TLS files when they change. mysqld may use the agent's certificate (`ssl_cert`, `ssl_key`
//! and `ssl_ca` in the include file), and by itself reads it only at startup. This module never chooses the
//! certificate.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::sleep;
use vt_tls::live::Live;

use super::admin_conn::{AdminConn, AdminError};
use crate::config::Secret;

/// A login may have to wait while an account statement does; and files that do not fit may be mended.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// It reads two small files.
const RELOAD_LIMIT: Duration = Duration::from_secs(5);

/// Tells the mysqld behind `socket` of each change, for ever.
pub async fn renew(mut live: Live, socket: PathBuf, password: Secret) {
    loop {
        live.changed().await;
        while let Err(error) = reload(&socket, &password).await {
            if matches!(error, AdminError::Unreachable(_)) {
                // It reads them when it starts.
                break;
            }
            tracing::warn!(%error, "mysqld could not reload its TLS certificate and keeps the old one; retrying");
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn reload(socket: &Path, password: &Secret) -> Result<(), AdminError> {
    let mut conn = AdminConn::connect(socket, password.expose()).await?;
    conn.execute_within("ALTER INSTANCE RELOAD TLS", RELOAD_LIMIT)
        .await
}
