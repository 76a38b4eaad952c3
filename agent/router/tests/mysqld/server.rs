//! Test fixture: a real mysqld that the tests pass on to each other, and an in-process router in front of one or two of them.

use std::ops::Deref;
use std::sync::Arc;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use prometheus_client::registry::Registry;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use vt_kit::eventually;
use vt_proto::epoch::{Epoch, Revision};
use vt_proto::keyrange::KeyRange;
use vt_proto::routing::{
    KeyspaceRoute, ReplicaRoute, ReplicaSetRoute, RoutingSnapshot, RoutingVersion, ServingState,
    ShardRoute,
};
use vt_proto::topology::{Endpoint, TabletKind};
use vt_proto::user::{PasswordHashes, User, server_password};
use vt_router::net::tls::{ClientCa, Tls};
use vt_router::topology::Topology;
use vt_router::users::hash_password;
use vt_router::{Config, Credentials, Router, RouterHandle};

/// A server with the keyspace `shop` and the router's account.
pub struct Mysqld(vt_kit::Mysqld);

impl Deref for Mysqld {
    type Target = vt_kit::Mysqld;

    fn deref(&self) -> &vt_kit::Mysqld {
        &self.0
    }
}

/// The account gets the privileges of the router's own, so that only the router's checks refuse a statement.
async fn make_account(admin: &mut Conn, user: &User) {
    let name = user.name.as_str();
    let password = server_password("router-password", name, user.mark());
    let sql = format!(
        "SET sql_log_bin = 0; CREATE USER IF NOT EXISTS `{name}`; GRANT ALL ON *.* TO `{name}`; \
         REVOKE CONNECTION_ADMIN, SUPER ON *.* FROM `{name}`; ALTER USER `{name}` IDENTIFIED BY '{password}'"
    );
    admin.query_drop(sql).await.unwrap();
}

/// As under an agent: otherwise an account for localhost would also match 127.0.0.1.
const NO_NAMES: &str = "--skip-name-resolve";
const NO_BINARY_LOG: &[&str] = &[NO_NAMES, "--skip-log-bin"];
/// The mysqld options that a replication source and a replica need.
const BINARY_LOG: &[&str] = &[
    NO_NAMES,
    "--log-bin=binlog",
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
];

impl Mysqld {
    pub async fn start() -> Self {
        Self::prepare(vt_kit::Mysqld::shared(NO_BINARY_LOG).await.unwrap()).await
    }

    /// Starts a server with a binary log, so that it can be a source or a replica.
    pub async fn start_logging() -> Self {
        Self::prepare(vt_kit::Mysqld::start(BINARY_LOG).await.unwrap()).await
    }

    async fn prepare(server: vt_kit::Mysqld) -> Self {
        let server = Self(server);
        let mut admin = server.admin().await;
        for sql in [
            "SET sql_log_bin = 0",
            "CREATE USER router@'%' IDENTIFIED BY 'router-password'",
            "GRANT ALL ON *.* TO router@'%'",
            "REVOKE CONNECTION_ADMIN, SUPER ON *.* FROM router@'%'",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.product (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(100), amount INT)",
        ] {
            admin.query_drop(sql).await.unwrap();
        }
        for keyspace in ["shop", "spread"] {
            make_account(&mut admin, &User::of_keyspace(&keyspace.parse().unwrap())).await;
        }
        admin.disconnect().await.unwrap();
        server
    }

    /// Replicates from `source` from now on.
    pub async fn follow(&self, source: &Mysqld) {
        let change = format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={}, SOURCE_USER='router', \
             SOURCE_PASSWORD='router-password', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
            source.port
        );
        let mut admin = self.admin().await;
        for sql in [&change, "START REPLICA", "SET GLOBAL super_read_only = 1"] {
            admin.query_drop(sql).await.unwrap();
        }
    }

    /// Connects as root, bypassing the router.
    pub async fn admin(&self) -> Conn {
        self.root().await.unwrap()
    }

    /// Creates the router's user `app` on the server, so that a [`crate::raw::RawClient`] can log in directly.
    pub async fn admit_app(&self) {
        let mut admin = self.admin().await;
        for sql in [
            "CREATE USER app@'%' IDENTIFIED BY 'secret'",
            "GRANT ALL ON shop.* TO app@'%'",
        ] {
            admin.query_drop(sql).await.unwrap();
        }
        // Log in once over TLS, so that the server caches the password's digest.
        let tls = SslOpts::default()
            .with_danger_accept_invalid_certs(true)
            .with_danger_skip_domain_validation(true);
        let known = OptsBuilder::default()
            .tcp_port(self.port)
            .prefer_socket(false)
            .user(Some("app"))
            .pass(Some("secret"))
            .ssl_opts(tls);
        Conn::new(known).await.unwrap().disconnect().await.unwrap();
    }

    /// Kills all connections of the router's account on this server.
    pub async fn kill_sessions_of_the_router(&self) {
        let mut admin = self.admin().await;
        let all = "SELECT id FROM information_schema.processlist WHERE user = 'router'";
        let all: Vec<u64> = admin.query(all).await.unwrap();
        for id in all {
            // The connection may have ended already.
            let _ = admin.query_drop(format!("KILL {id}")).await;
        }
    }

    /// Waits until `wanted` statements run whose state and SQL, joined by a space, contain `part`.
    pub async fn wait_for_running(&self, part: &str, wanted: usize) {
        let mut admin = self.admin().await;
        let waited = eventually(part, async || {
            let rows: Vec<mysql_async::Row> = admin.query("SHOW PROCESSLIST").await.unwrap();
            let texts = rows.iter().filter_map(|row| {
                let state: Option<String> = row.get(6).flatten();
                let sql: Option<String> = row.get(7).flatten();
                Some(format!("{} {}", state.unwrap_or_default(), sql?))
            });
            texts.filter(|text| text.contains(part)).count() == wanted
        });
        waited.await.unwrap();
    }

    pub fn endpoint(&self) -> Endpoint {
        Endpoint {
            host: "127.0.0.1".to_owned(),
            port: self.port,
        }
    }

    /// A TLS configuration with the server's auto-generated certificate and key, and the given CAs for clients.
    pub fn tls(&self, clients: Option<ClientCa>) -> Tls {
        let data = self.data();
        let certificate = CertificateDer::from_pem_file(data.join("server-cert.pem")).unwrap();
        let key = PrivateKeyDer::from_pem_file(data.join("server-key.pem")).unwrap();
        Tls::new(vec![certificate], key, clients).unwrap()
    }

    /// Kills the server, as a crash would.
    pub fn kill(&mut self) {
        self.0.kill();
    }

    /// Starts the server again after [`Self::kill`].
    pub async fn restart(&mut self) {
        self.0.restart().await.unwrap();
    }
}

/// A snapshot of the keyspace `shop` on the replica set `rs0`.
pub fn snapshot(
    revision: u64,
    epoch: u64,
    state: ServingState,
    primary: Option<Endpoint>,
    replicas: &[Endpoint],
) -> RoutingSnapshot {
    let shard = ShardRoute {
        range: KeyRange::full(),
        schema: "shop".to_owned(),
        replica_set: "rs0".parse().unwrap(),
    };
    let replicas = replicas.iter().map(|mysql| ReplicaRoute {
        has_differing_rows: false,
        alias: format!("zone1-{}", mysql.port).parse().unwrap(),
        kind: TabletKind::Replica,
        mysql: mysql.clone(),
        healthy: true,
        lag_ms: Some(0),
    });
    RoutingSnapshot {
        users: Vec::new(),
        revoked: Default::default(),
        query_rules: Default::default(),
        cell_policies: Default::default(),
        cluster_id: "test".to_owned(),
        version: RoutingVersion {
            revision: Revision(revision),
            health: 0,
        },
        keyspaces: vec![Arc::new(KeyspaceRoute {
            name: "shop".parse().unwrap(),
            shards: vec![shard],
            vschema: None,
            routing_rules: None,
            last_switch: None,
            online_ddl: false,
            is_changing_columns: false,
            transaction_mode: Some(vt_proto::atomic_commit::TransactionMode::Multi),
            handovers: Vec::new(),
            layouts: Vec::new(),
            workflows: Vec::new(),
        })],
        replica_sets: vec![Arc::new(ReplicaSetRoute {
            name: "rs0".parse().unwrap(),
            epoch: Epoch(epoch),
            state,
            primary: primary.map(|endpoint| {
                (
                    format!("zone1-{}", endpoint.port).parse().unwrap(),
                    endpoint,
                )
            }),
            replicas: replicas.collect(),
            candidate: None,
            atomic_commits: vt_proto::wire::AtomicCommits::Unsupported,
            lineage: 0,
            busy: Vec::new(),
        })],
    }
}

/// A user as the coordinators store it, with rights by keyspace.
pub struct KeptUser<'a> {
    pub name: &'a str,
    pub grants: &'a [(&'a str, &'a str)],
    pub connections_max: Option<u32>,
    pub statements_per_second_max: Option<u32>,
    /// The required client certificate, in the form that `vtctl user certificate` takes.
    pub certificate: Option<&'a str>,
}

impl<'a> KeptUser<'a> {
    pub fn new(name: &'a str, grants: &'a [(&'a str, &'a str)]) -> Self {
        Self {
            name,
            grants,
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        }
    }
}

/// A router of one thread, so that sessions share one pool.
pub struct TestRouter {
    pub handle: RouterHandle,
    pub topology: Topology,
    pub registry: Registry,
    root_of_primary: OptsBuilder,
}

impl TestRouter {
    pub fn start(primary: &Mysqld, change: impl FnOnce(&mut Config)) -> Self {
        let endpoint = primary.endpoint();
        let first = snapshot(
            1,
            1,
            ServingState::Serving,
            Some(endpoint.clone()),
            &[endpoint],
        );
        let topology = Topology::new(first);
        let credentials = Credentials {
            user: "router".to_owned(),
            password: "router-password".into(),
        };
        let users = vec![hash_password("app", b"secret")];
        let mut config = Config::new("127.0.0.1:0".parse().unwrap(), users, credentials);
        config.threads = 1;
        change(&mut config);
        let mut registry = Registry::default();
        let handle = Router::start(config, topology.clone(), &mut registry).unwrap();
        Self {
            handle,
            topology,
            registry,
            root_of_primary: primary.root_options(),
        }
    }

    /// Announces the users, and gives them accounts on the first primary, as its agent would.
    pub async fn keep(&self, users: &[KeptUser<'_>]) {
        self.announce(users);
        self.make_accounts(Conn::new(self.root_of_primary.clone()).await.unwrap())
            .await;
    }

    /// Gives the announced users accounts on the server of this connection.
    pub async fn make_accounts(&self, mut admin: Conn) {
        for user in self.topology.load().users.clone() {
            make_account(&mut admin, &user).await;
        }
    }

    /// Publishes a snapshot whose only users are these, each with the password `secret`.
    pub fn announce(&self, users: &[KeptUser<'_>]) {
        let mut snapshot = (*self.topology.load()).clone();
        snapshot.version.revision = Revision(snapshot.version.revision.0 + 1);
        let hashes = hash_password("any", b"secret");
        let kept = |user: &KeptUser<'_>| {
            let parsed =
                |(place, rights): &(&str, &str)| (place.parse().unwrap(), rights.parse().unwrap());
            Arc::new(User {
                name: user.name.parse().unwrap(),
                password: PasswordHashes {
                    native: hashes.native_hash,
                    sha2: hashes.sha2_hash,
                },
                grants: user.grants.iter().map(parsed).collect(),
                connections_max: user.connections_max,
                statements_per_second_max: user.statements_per_second_max,
                certificate: user.certificate.map(|it| it.parse().unwrap()),
            })
        };
        snapshot.users = users.iter().map(kept).collect();
        assert!(self.topology.publish(snapshot));
    }

    /// Adds the keyspace `spread` with the table `product`, sharded by `id`. Each server is a replica set with its share of the shards.
    pub async fn spread(&self, servers: &[&Mysqld], count: u16) {
        let mut snapshot = (*self.topology.load()).clone();
        let first = snapshot.replica_sets.remove(0);
        for (index, server) in servers.iter().enumerate() {
            snapshot.replica_sets.push(Arc::new(ReplicaSetRoute {
                name: format!("rs{index}").parse().unwrap(),
                primary: Some((
                    format!("zone1-{}", server.port).parse().unwrap(),
                    server.endpoint(),
                )),
                replicas: Vec::new(),
                ..(*first).clone()
            }));
        }
        let name = "spread".parse().unwrap();
        let mut shards = Vec::new();
        for (index, range) in KeyRange::split(count).into_iter().enumerate() {
            let (set, schema) = (
                index * servers.len() / usize::from(count),
                range.schema_name(&name),
            );
            let mut admin = servers[set].admin().await;
            admin
                .query_drop(format!("CREATE DATABASE `{schema}`"))
                .await
                .unwrap();
            admin
                .query_drop(format!("CREATE TABLE `{schema}`.product LIKE shop.product"))
                .await
                .unwrap();
            shards.push(ShardRoute {
                range,
                schema,
                replica_set: snapshot.replica_sets[set].name.clone(),
            });
        }
        let vschema = r#"{"sharded": true,
            "vindexes": {"hash": {"type": "hash"}, "by_login": {"type": "consistent_lookup_unique", "owner": "member",
                "params": {"table": "by_login", "from": "login", "to": "place"}}},
            "tables": {
                "product": {"column_vindexes": [{"column": "id", "name": "hash"}], "auto_increment": {"column": "id", "sequence": "ids"}},
                "member": {"column_vindexes": [{"column": "id", "name": "hash"}, {"column": "login", "name": "by_login"}]},
                "sample": {"column_vindexes": [{"column": "id", "name": "hash"}]},
                "copy": {"column_vindexes": [{"column": "id", "name": "hash"}]},
                "by_login": {"column_vindexes": [{"column": "login", "name": "hash"}]}}}"#;
        snapshot.keyspaces.push(Arc::new(KeyspaceRoute {
            name,
            shards,
            vschema: Some(vschema.into()),
            routing_rules: None,
            last_switch: None,
            online_ddl: false,
            is_changing_columns: false,
            transaction_mode: Some(vt_proto::atomic_commit::TransactionMode::Multi),
            handovers: Vec::new(),
            layouts: Vec::new(),
            workflows: Vec::new(),
        }));
        assert!(self.topology.publish(snapshot));
    }

    pub fn options(&self, database: &str) -> OptsBuilder {
        OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.handle.local_address().port())
            .user(Some("app"))
            .pass(Some("secret"))
            .prefer_socket(false)
            .db_name((!database.is_empty()).then_some(database))
    }

    pub async fn connect(&self) -> Conn {
        Conn::new(self.options("shop")).await.unwrap()
    }
}

/// The number of the MySQL error that a statement must fail with.
#[track_caller]
pub fn code<T: std::fmt::Debug>(result: Result<T, mysql_async::Error>) -> u16 {
    match result {
        Err(mysql_async::Error::Server(error)) => error.code,
        other => panic!("no error of a server: {other:?}"),
    }
}
