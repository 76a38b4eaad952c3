//! Asks a replica's source for its GTID set: a replica that has all of it has caught up.
//!
//! The query runs in the background on its own connection, and only while the replica may lack transactions that it
//! acknowledged.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use mysql_async::{Conn, OptsBuilder, SslOpts, prelude::Queryable};
use tokio::{task::JoinSet, time::timeout};
use vt_agent_core::Channel;
use vt_proto::{epoch::Incarnation, gtid::GtidSet, report::ThreadState, topology::Endpoint};

use crate::{
    config::Secret,
    mysqld::{APP_USER, CLONE_USER, uncopied},
};

/// The timeout for querying another server.
const LIMIT: Duration = Duration::from_secs(5);
/// The pause before a failed query is retried.
const PAUSE: Duration = Duration::from_millis(500);

/// A server's uuid and its executed GTID set.
pub type ServerPosition = (String, GtidSet);

pub(super) fn options(server: &Endpoint, (user, password): (&str, &str)) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname(server.host.clone())
        .tcp_port(server.port)
        .user(Some(user))
        .pass(Some(password))
        .prefer_socket(false)
        .stmt_cache_size(0)
}

/// TLS options that verify the server with the CAs in this file. Without a file, any certificate is accepted.
pub(super) fn tls(ca: Option<&Path>) -> SslOpts {
    match ca {
        Some(ca) => SslOpts::default()
            .with_disable_built_in_roots(true)
            .with_root_certs(vec![ca.to_owned().into()]),
        None => SslOpts::default()
            .with_danger_accept_invalid_certs(true)
            .with_danger_skip_domain_validation(true),
    }
}

/// Returns another server's uuid and GTID set, and the connection, which breaks if that mysqld restarts.
pub async fn ask(
    server: &Endpoint,
    password: &str,
    ca: Option<&Path>,
) -> Result<(ServerPosition, Conn), String> {
    let asking = async {
        let mut conn = Conn::new(options(server, (CLONE_USER, password)).ssl_opts(tls(ca))).await?;
        let words = "SELECT @@global.server_uuid, @@global.gtid_executed";
        let answer: Option<(String, String)> = conn.query_first(words).await?;
        Ok::<_, mysql_async::Error>((answer.unwrap_or_default(), conn))
    };
    let place = format!("{}:{}", server.host, server.port);
    let ((uuid, set), conn) = timeout(LIMIT, asking)
        .await
        .map_err(|_| format!("{place} does not answer"))?
        .map_err(|error| format!("cannot read the GTID set of {place}: {error}"))?;
    let set = set.parse().map_err(|error| format!("{place}: {error}"))?;
    Ok(((uuid, set), conn))
}

/// Lists another server's tables that CLONE would leave empty, as `schema.table (ENGINE)`. It uses the routers'
/// account, which is allowed to see them.
pub async fn not_copied(
    server: &Endpoint,
    password: &str,
    ca: Option<&Path>,
) -> Result<Vec<String>, String> {
    let place = format!("{}:{}", server.host, server.port);
    let asking = async {
        let mut conn = Conn::new(options(server, (APP_USER, password)).ssl_opts(tls(ca))).await?;
        conn.query_map(uncopied::query(), |(table, _): (String, bool)| table)
            .await
    };
    timeout(LIMIT, asking)
        .await
        .map_err(|_| format!("{place} does not answer"))?
        .map_err(|error| format!("{place} did not list its tables: {error}"))
}

/// A replica's current connection to its source, and the source's GTID set as read during that connection.
#[derive(Debug, Default)]
pub struct Source {
    connection: Option<Connection>,
    executed: Option<GtidSet>,
    asking: JoinSet<Result<ServerPosition, String>>,
    asked: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Connection {
    life: Incarnation,
    source: Endpoint,
    uuid: String,
}

impl Connection {
    /// Returns `None` while the channel is not connected to its source.
    fn of(channel: &Channel, life: Incarnation) -> Option<Self> {
        let uuid = channel.source_uuid.clone();
        let uuid = uuid.filter(|_| channel.io == ThreadState::On)?;
        let source = channel.source.clone();
        Some(Self { life, source, uuid })
    }
}

impl Source {
    /// Adds the source's GTID set to `channel`, if it is known. Never waits: the query runs in the background.
    pub fn look(
        &mut self,
        channel: &mut Channel,
        life: Incarnation,
        password: &Secret,
        ca: Option<&Path>,
    ) {
        let connection = Connection::of(channel, life);
        if connection != self.connection {
            *self = Self {
                connection,
                ..Self::default()
            };
        }
        let Some(connection) = &self.connection else {
            return;
        };
        match self.asking.try_join_next() {
            Some(Ok(Ok((uuid, executed)))) if uuid == connection.uuid => {
                self.executed = Some(executed);
            }
            Some(answer) => tracing::debug!(
                ?answer,
                "cannot read the GTID set of the replication source"
            ),
            None => {}
        }
        let waits = self.asked.is_some_and(|at| at.elapsed() < PAUSE);
        if self.executed.is_none() && self.asking.is_empty() && !waits {
            self.asked = Some(Instant::now());
            let (source, password) = (connection.source.clone(), password.clone());
            let ca = ca.map(Path::to_owned);
            self.asking.spawn(async move {
                let (word, _) = ask(&source, password.expose(), ca.as_deref()).await?;
                Ok(word)
            });
        }
        channel.source_executed.clone_from(&self.executed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysqld::testing::TestTablet;
    use vt_kit::eventually;

    #[tokio::test]
    async fn the_replication_source_is_queried_for_its_gtids_once_per_replication_connection() {
        let tablet = TestTablet::up("zone1-100").await;
        let mut admin = tablet.admin().await;
        admin
            .carry_out(&["SET GLOBAL super_read_only = OFF", "CREATE DATABASE d"])
            .await;
        let password = Secret::new(tablet.passwords.replication.clone());
        let server = Endpoint {
            host: "127.0.0.1".to_owned(),
            port: tablet.settings.port,
        };
        let (app, old) = (
            &tablet.passwords.app,
            "CREATE TABLE d.old (i INT) ENGINE = MyISAM",
        );
        assert!(not_copied(&server, app, None).await.unwrap().is_empty());
        admin
            .carry_out(&["SET SESSION sql_log_bin = OFF", old])
            .await;
        assert_eq!(
            not_copied(&server, app, None).await.unwrap(),
            ["d.old (MyISAM)"]
        );
        admin.carry_out(&["SET SESSION sql_log_bin = ON"]).await;
        let ((uuid, executed), _) = ask(&server, password.expose(), None).await.unwrap();
        assert_eq!(executed.of_server(&uuid).count(), 1);
        let mut channel = Channel {
            source: server,
            own_account: true,
            source_uuid: Some(uuid),
            io: ThreadState::On,
            sql: ThreadState::On,
            io_error: None,
            sql_error: None,
            source_executed: None,
            foreign: None,
            heartbeat_age_ms: None,
            lag_ms: None,
        };
        let mut source = Source::default();
        let (first, next) = (Incarnation(1), Incarnation(2));
        let known = eventually("the word of the source", async || {
            source.look(&mut channel, first, &password, None);
            channel.source_executed.take()
        })
        .await
        .unwrap();
        assert_eq!(known, executed);
        admin.carry_out(&["CREATE DATABASE e"]).await;
        source.look(&mut channel, first, &password, None);
        assert_eq!(channel.source_executed.take(), Some(executed));
        source.look(&mut channel, next, &password, None);
        assert_eq!(channel.source_executed, None, "of another connection");
    }
}
