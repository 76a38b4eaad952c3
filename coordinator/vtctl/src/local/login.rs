//! The user, password and address for a router, read from a MySQL option file.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use mysql_async::{Conn, Opts, OptsBuilder};

pub use crate::router_tls::RouterTls;

/// The connect timeout. A running server answers within this time.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// How long to retry after "too many connections": long enough for sessions orphaned by a failure to end.
const CROWDED_TIME_MAX: Duration = Duration::from_secs(30);
const CROWDED_PAUSE: Duration = Duration::from_millis(200);
/// MySQL's "too many connections" errors: for the whole server, and for one account.
const TOO_MANY_CONNECTIONS: [u16; 2] = [1040, 1203];
/// The largest packet accepted from the server.
const PACKET_BYTES_MAX: usize = 64 << 20;
/// The `wait_timeout`: seconds after which a server closes an idle session.
const IDLE_SECONDS_MAX: usize = 28_800;

/// The credentials and address for a router, as in a MySQL option file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
    pub host: String,
    pub port: u16,
    pub tls: RouterTls,
}

impl Login {
    /// Parses the `[client]` group of a MySQL option file. Unknown options are ignored.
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

    /// The connection options for this login, without the TLS settings.
    pub fn options(&self, database: Option<&str>) -> Opts {
        OptsBuilder::default()
            .ip_or_hostname(self.host.clone())
            .tcp_port(self.port)
            .user(Some(self.user.clone()))
            .pass(Some(self.password.clone()))
            .db_name(database.map(str::to_owned))
            .prefer_socket(false)
            // Set explicitly, so that the client library does not query the server for these values.
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .wait_timeout(Some(IDLE_SECONDS_MAX))
            .into()
    }

    /// Connects without retrying.
    pub async fn connect_once(&self, database: Option<&str>) -> anyhow::Result<Conn> {
        let options = self.options(database);
        let connecting = Box::pin(self.tls.connect(&options));
        let connected = tokio::time::timeout(CONNECT_TIME_MAX, connecting).await;
        connected
            .context("timeout while connecting")?
            .with_context(|| format!("cannot connect to {}:{}", self.host, self.port))
    }

    /// Connects, and retries while the server reports too many connections.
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
    fn only_the_client_group_of_an_option_file_is_read() {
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
