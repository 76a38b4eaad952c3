//! Lists, commits and rolls back the transactions that XA PREPARE has left on this server. They hold locks and belong to
//! no session.

use std::{path::Path, time::Duration};

use vt_proto::wire::PreparedTransaction;

use super::{
    APP_USER,
    admin_conn::{AdminConn, AdminError},
};
use crate::config::Credentials;

/// The timeout of XA COMMIT or ROLLBACK, which waits for a semi-sync ack. The coordinator waits a little longer.
const END_LIMIT: Duration = Duration::from_secs(6);
const LOGIN_LIMIT: Duration = Duration::from_secs(1);

/// Returns the transactions that XA RECOVER lists.
pub async fn recover(conn: &mut AdminConn) -> Result<Vec<PreparedTransaction>, AdminError> {
    let rows: Vec<(i64, usize, usize, String)> = conn.rows("XA RECOVER CONVERT XID").await?;
    let read = |(format, global, _, data): (i64, usize, usize, String)| {
        let mut data = vt_proto::prepared::bytes(&data);
        let branch = data.split_off(global.min(data.len()));
        PreparedTransaction {
            format: u64::try_from(format).unwrap_or_default(),
            global: data,
            branch,
        }
    };
    Ok(rows.into_iter().map(read).collect())
}

/// Why a prepared transaction was not ended.
#[derive(Debug, thiserror::Error)]
pub enum EndError {
    #[error("it is not open for writes: retry once the replica set has a primary")]
    Closed,
    #[error("there is no such prepared transaction")]
    Unknown,
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// Commits or rolls back `xid`, given as SQL. A read-only server still accepts XA COMMIT, so this uses the routers'
/// account: a demotion locks that account out if anything is prepared, so nothing can commit afterwards.
pub async fn end(
    socket: &Path,
    credentials: &Credentials,
    xid: &str,
    commit: bool,
) -> Result<(), EndError> {
    let login = (APP_USER, credentials.app.expose());
    let mut conn = AdminConn::connect_as(socket, login, LOGIN_LIMIT).await?;
    if conn.rows::<bool>("SELECT @@global.read_only").await? != [false] {
        return Err(EndError::Closed);
    }
    let statement = format!("XA {} {xid}", if commit { "COMMIT" } else { "ROLLBACK" });
    match conn.execute_within(&statement, END_LIMIT).await {
        Err(AdminError::Refused { code: 1397, .. }) => Err(EndError::Unknown),
        done => Ok(done?),
    }
}
