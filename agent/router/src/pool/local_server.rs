//! Connects to the mysqld on the router's own host through its Unix socket, which costs both sides less than TCP.

use std::path::PathBuf;

use tokio::net::UnixStream;
use vt_proto::topology::Endpoint;

use super::connection::{ConnectError, Connection};
use crate::net::polled::Polled;

/// The mysqld that the router's agent supervises.
#[derive(Debug, Clone)]
pub struct LocalServer {
    /// The address that it has in the routing snapshot.
    pub endpoint: Endpoint,
    pub socket: PathBuf,
}

impl LocalServer {
    /// A client user named root stays with TCP: agents take root at the socket for an operator, and do not fence it.
    pub(super) fn is_for(&self, endpoint: &Endpoint, user: &str) -> bool {
        self.endpoint == *endpoint && !user.eq_ignore_ascii_case("root")
    }

    pub(super) async fn open(&self) -> Result<Polled, ConnectError> {
        let stream = UnixStream::connect(&self.socket).await?;
        Ok(Polled::new(stream.into_std()?.into())?)
    }
}

/// Checks that the connection has the account for any host, as it would over TCP. At the socket, MySQL prefers an
/// account of the same name for `localhost`, which may have other privileges and need no password.
pub(super) async fn check_account(connection: &mut Connection) -> Result<(), ConnectError> {
    let sql = "SELECT CAST(CURRENT_USER() AS BINARY) LIMIT 1";
    match connection.rows(sql).await?.concat().pop() {
        Some(account) if account.ends_with("@%") => Ok(()),
        _ => Err(ConnectError::Protocol(
            "an account for localhost has the same name",
        )),
    }
}
