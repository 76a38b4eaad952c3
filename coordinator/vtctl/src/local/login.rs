//! The user, password and address for a router, read from a MySQL option file.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use mysql_async::{Conn, Opts, OptsBuilder};

pub use crate::router_tls::RouterTls;

/// A server that is there answers by then.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// Sessions that a fault left behind have ended by then.
const CROWDED_TIME_MAX: Duration = Duration::from_secs(30);
const CROWDED_PAUSE: Duration = Duration::from_millis(200);
/// Of all accounts together, and of this one.
const TOO_MANY_CONNECTIONS: [u16; 2] = [1040, 1203];
/// Largest packet of the server's answer.
const PACKET_BYTES_MAX: usize = 64 << 20;
/// Seconds after which a server ends a session that says nothing.
const IDLE_SECONDS_MAX: usize = 28_800;

/// The router's user and where to connect, as a client file of MySQL spells it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
    pub host: String,
    pub port: u16,
    pub tls: RouterTls,
}

impl Login {
    /// Reads `[client]` of such a file; what it does not know is skipped.
    pub fn parse(text: &str) -> Self {
        let mut file = Self::default();
        for (_, key, value) in vt_proto::text::options(text).filter(|it| it.0 == "client") {
            match key {
                "user" => value.clone_into(&mut file.user),
                "password" => value.clone_into(&mut file.password),
                "host" => value.clone_into(&mut file.host),
                "port" => file.port = value.parse().unwrap_or(0),
                _ => {}
            }
        }
        file
    }

    /// The same login at another port of the same host.
    #[must_use]
    pub fn at_port(&self, port: u16) -> Self {
        Self {
            port,
            ..self.clone()
        }
    }

    /// Options for a connection with this login, without its TLS.
    pub fn options(&self, database: Option<&str>) -> Opts {
        OptsBuilder::default()
            .ip_or_hostname(self.host.clone())
            .tcp_port(self.port)
            .user(Some(self.user.clone()))
            .pass(Some(self.password.clone()))
            .db_name(database.map(str::to_owned))
            .prefer_socket(false)
            // Given, so that the client does not ask the server for them.
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .wait_timeout(Some(IDLE_SECONDS_MAX))
            .into()
    }

    /// Connects once.
    pub async fn connect_once(&self, database: Option<&str>) -> anyhow::Result<Conn> {
        let options = self.options(database);
        let connecting = Box::pin(self.tls.connect(&options));
        let connected = tokio::time::timeout(CONNECT_TIME_MAX, connecting).await;
        connected
            .context("timeout while connecting")?
            .with_context(|| format!("cannot connect to {}:{}", self.host, self.port))
    }

    /// Connects. A server without a free connection is tried again.
    pub async fn connect(&self, database: Option<&str>) -> anyhow::Result<Conn> {
        let deadline = Instant::now() + CROWDED_TIME_MAX;
        loop {
            match self.connect_once(database).await {
                Err(error) if is_crowded(&error) && Instant::now() < deadline => {
                    tokio::time::sleep(CROWDED_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}

fn is_crowded(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(mysql_async::Error::Server(error)) if TOO_MANY_CONNECTIONS.contains(&error.code)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_client_group_counts() {
        let file = Login::parse(
            "[mysqld]\nport=1\n[client]\nport = 7\npassword=\"s=cret\"\n#x\n[x]\nport=2",
        );
        let expected = Login {
            port: 7,
            password: "s=cret".to_owned(),
            ..Login::default()
        };
        assert_eq!(file, expected);
    }
}
