//! Reads the configuration file, validates it and resolves it to typed values. Every mistake is reported, not only the
//! first. Secrets are stored in a separate file and are never printed.

use std::{
    cell::Cell,
    fs, io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    num::NonZeroU32,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use vt_agent_core::locks::APPLIER_WAIT_MS_DEFAULT;
use vt_client::ClientTls;
pub use vt_client::Secret;
pub use vt_process::config::ConfigErrors;
use vt_process::{
    config::{self, Section, absolute, parsed, socket_address},
    logging::LogConfig,
    transport,
};
use vt_proto::{
    ids::{CellName, ReplicaSetName, TabletAlias},
    topology::{Endpoint, TabletKind},
};
use vt_tls::files::TlsFiles as ControlTls;

pub use self::credentials::{Credentials, Password, PasswordFile};
pub use self::{audit::AuditConfig, limits::RouterLimits};

mod audit;
mod credentials;
mod limits;

/// The identity of this host's tablet in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TabletConfig {
    pub alias: TabletAlias,
    pub replica_set: ReplicaSetName,
    pub kind: TabletKind,
    /// The host name or address at which other hosts reach this one.
    pub host: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MysqldConfig {
    pub port: u16,
    pub data_dir: PathBuf,
    /// The directory with `bin/mysqld` or `sbin/mysqld`. If unset, tries VT_MYSQL_PREFIX, the default prefix and PATH.
    pub prefix: Option<PathBuf>,
    /// A file with the operator's own mysqld settings. They must not contradict those that Vitrail manages.
    pub include: Option<PathBuf>,
    pub innodb_buffer_pool_size: Option<String>,
    /// An initialized data directory that all tablets of this host start from. The first that needs it creates it.
    pub template_dir: Option<PathBuf>,
    /// A client whose lock blocks the replication applier for longer than this is killed.
    pub applier_wait_max: Duration,
}

/// A certificate and its key, in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The CA that signs client certificates. `None`: clients are not asked for one.
    pub client_ca: Option<PathBuf>,
}

/// How connections to the MySQL servers of other hosts are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerTls {
    /// The router's statements are sent unencrypted; all other connections are encrypted.
    Off,
    /// Encrypted, without verifying the server's certificate.
    Encrypt,
    /// Encrypted, and the server's certificate must name its host and be signed by a CA from `[tls]`.
    Verify,
}

/// The settings of the router, which accepts MySQL clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterConfig {
    pub listen: SocketAddr,
    pub users_file: PathBuf,
    pub tls: Option<TlsFiles>,
    /// The value of `server_tls` if it is set in `[router]`; see [`Config::server_tls`].
    server_tls: Option<ServerTls>,
    /// Statements that run longer than this are killed.
    pub statement_time_max: Option<Duration>,
    /// Transactions that are open for longer are rolled back.
    pub transaction_time_max: Option<Duration>,
    /// The router's cell, whose replicas are preferred for reads. `None`: the tablet's cell.
    pub cell: Option<CellName>,
    /// Replicas with more lag than this get no reads.
    pub replica_lag_max: Option<Duration>,
    /// Clients without TLS are refused.
    pub is_tls_required: bool,
    /// Statements that need all shards of a table are refused.
    pub no_scatter: bool,
    /// CREATE and DROP DATABASE make and delete keyspaces on this replica set.
    pub keyspaces_by_sql: Option<ReplicaSetName>,
    /// Clients are offered no TLS.
    pub is_tls_off: bool,
    /// All statements take the router's full path.
    pub is_short_path_off: bool,
    /// The server version to report to clients, instead of the router's default.
    pub server_version: Option<String>,
    pub limits: RouterLimits,
    pub audit: AuditConfig,
    /// A client that reads none of its response for this long is disconnected. `None`: the router's default.
    pub client_write_time_max: Option<Duration>,
    /// How long a read waits for a replica to apply its session's writes; zero: no wait. `None`: the router's default.
    pub read_wait: Option<Duration>,
    /// Statements that take at least this long are logged.
    pub slow_statement: Option<Duration>,
    /// One in this many statements is logged as a sample.
    pub log_one_of: Option<NonZeroU32>,
}

/// The settings for tracing statements with OpenTelemetry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracingConfig {
    /// The address at which an OpenTelemetry collector accepts OTLP over gRPC.
    pub collector: Endpoint,
    /// One in this many statements starts a new trace. `None`: only statements that clients trace get spans.
    pub one_of: Option<NonZeroU32>,
    /// Whether a traced statement's trace id is passed to MySQL, in an SQL comment.
    pub tell_server: bool,
}

/// The whole configuration of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub coordinators: Vec<Endpoint>,
    pub data_dir: PathBuf,
    pub http_listen: SocketAddr,
    /// TLS for connections to coordinators and for the agent's HTTP pages. `None`: plaintext, on loopback.
    pub tls: Option<ControlTls>,
    pub server_tls: ServerTls,
    pub credentials: Credentials,
    /// The `[tablet]` and `[mysqld]` sections, which must be given together or not at all.
    pub tablet: Option<(TabletConfig, MysqldConfig)>,
    pub router: Option<RouterConfig>,
    pub tracing: Option<TracingConfig>,
    pub log: LogConfig,
}

impl Config {
    /// The cell that is set for the router, or else that of the tablet.
    pub fn router_cell(&self) -> Option<&vt_proto::ids::CellName> {
        let own = self.tablet.as_ref().map(|(it, _)| it.alias.cell());
        self.router.as_ref()?.cell.as_ref().or(own)
    }

    /// The certificate that mysqld shows, and the CAs that verify the servers of other hosts. None: nothing is verified.
    pub fn server_files(&self) -> Option<&ControlTls> {
        let verifies = self.server_tls == ServerTls::Verify;
        self.tls.as_ref().filter(|_| verifies)
    }

    pub fn server_ca(&self) -> Option<&Path> {
        self.server_files().map(|it| it.ca.as_path())
    }

    /// The TLS settings for the agent's own connections to the servers of other hosts.
    pub fn peer_tls(&self) -> anyhow::Result<ClientTls> {
        if let Some(ca) = self.server_ca() {
            return Ok(ClientTls::VerifiedBy(ca.to_owned()));
        }
        let any = vt_router::net::server_tls::ServerTls::encrypt()?.config();
        any.map(ClientTls::Config)
            .ok_or_else(|| anyhow::anyhow!("TLS cannot be configured"))
    }
}

/// Reads and checks the configuration and the files that it names.
pub fn load(path: &Path) -> Result<Config, ConfigErrors> {
    let mut of_credentials = Vec::new();
    let config = config::load(path, |root| resolve(root, &mut of_credentials));
    config.map_err(|errors| ConfigErrors([errors.0, of_credentials].concat()))
}

fn resolve(mut root: Section<'_>, of_credentials: &mut Vec<String>) -> Option<Config> {
    let data_dir = root.required("data_dir", absolute);
    let http_listen = root.required("http_listen", socket_address);
    let credentials_file = root.required("credentials_file", absolute);
    let [tablet, mysqld, router, tracing] =
        ["tablet", "mysqld", "router", "tracing"].map(|it| root.section(it));
    if tablet.is_some() != mysqld.is_some() {
        root.mistake(
            "[tablet] and [mysqld] belong together: set both, or neither for an agent that is only a router",
        );
    }
    if tablet.is_none() && router.is_none() {
        root.mistake(
            "there is neither [tablet] nor [router], so there is nothing to do: add at least one",
        );
    }
    if tracing.is_some() && router.is_none() {
        root.mistake(
            "[tracing] traces the statements of a router: add [router], or remove [tracing]",
        );
    }
    let tls = transport::resolve(&mut root, &[("http_listen", http_listen)]);
    let coordinators = coordinators(&mut root);
    let router = router.and_then(|section| resolve_router(section, tls.is_some()));
    let of_router = router.as_ref().and_then(|it| it.server_tls);
    let server_tls = server_tls(&mut root, tls.is_some());
    if server_tls
        .zip(of_router)
        .is_some_and(|(one, other)| one != other)
    {
        root.mistake("server_tls has another value in [router]: remove one of the two");
    }
    let has_tablet = tablet.is_some();
    let tablet = tablet.and_then(resolve_tablet);
    let mysqld = mysqld.and_then(|section| resolve_mysqld(section, data_dir.as_deref()));
    let (tracing, log) = (
        tracing.and_then(resolve_tracing),
        LogConfig::resolve(&mut root),
    );
    let credentials = credentials_file.and_then(|path| {
        let file = PasswordFile::load(&path, has_tablet).map_err(|found| *of_credentials = found);
        Some(Credentials::new(path, file.ok()?))
    });
    // An agent on loopback has no other hosts.
    let by_default = if tls.is_some() && !http_listen?.ip().is_loopback() {
        ServerTls::Verify
    } else {
        ServerTls::Encrypt
    };
    Some(Config {
        coordinators,
        data_dir: data_dir?,
        http_listen: http_listen?,
        tls,
        server_tls: server_tls.or(of_router).unwrap_or(by_default),
        credentials: credentials?,
        tablet: tablet.zip(mysqld),
        router,
        tracing,
        log,
    })
}

fn coordinators(root: &mut Section<'_>) -> Vec<Endpoint> {
    let plaintext = !root.has("tls") && root.has("plaintext");
    let listed = Cell::new(false);
    let all = root.list("coordinators", |text| {
        listed.set(true);
        let endpoint: Endpoint = text.parse()?;
        let host = endpoint.host.trim_matches(['[', ']']);
        if plaintext
            && host != "localhost"
            && !host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        {
            return Err(format!("{text} {}", transport::NEEDS_TLS));
        }
        Ok(endpoint)
    });
    if !listed.get() {
        root.wrong(
            "coordinators",
            "must list every coordinator, as \"host:port\"",
        );
    }
    all
}

fn resolve_tablet(mut section: Section<'_>) -> Option<TabletConfig> {
    let alias = section.required("alias", parsed);
    let replica_set = section.required("replica_set", parsed);
    let kind = section.required("kind", |text| match text {
        "replica" => Ok(TabletKind::Replica),
        "rdonly" => Ok(TabletKind::Rdonly),
        other => Err(format!("'{other}' is neither \"replica\" nor \"rdonly\"")),
    });
    let host = section.required("host", |text| match text.parse::<Ipv6Addr>() {
        Ok(address) if !address.is_loopback() => Err(format!(
            "MySQL replication does not accept an IPv6 address such as {address}: use the host's name or its IPv4 address"
        )),
        _ => Ok(text.to_owned()),
    });
    Some(TabletConfig {
        alias: alias?,
        replica_set: replica_set?,
        kind: kind?,
        host: host?,
    })
}

fn resolve_mysqld(mut section: Section<'_>, data_dir: Option<&Path>) -> Option<MysqldConfig> {
    let port = section.require("port").port("port");
    let mysql_dir = section.optional("data_dir", absolute);
    let prefix = section.optional("prefix", absolute);
    let include = section.optional("include", absolute);
    let innodb_buffer_pool_size = section.optional("innodb_buffer_pool_size", parsed);
    let template_dir = section.optional("template_dir", absolute);
    let applier_wait_max = section.seconds("applier_wait_max_s");
    if let Some(include) = include.as_deref().filter(|include| !include.is_file()) {
        section.wrong("include", format!("{} is not a file", include.display()));
    }
    Some(MysqldConfig {
        port: port?,
        data_dir: mysql_dir.or_else(|| data_dir.map(|dir| dir.join("mysql")))?,
        prefix,
        include,
        innodb_buffer_pool_size,
        template_dir,
        applier_wait_max: applier_wait_max
            .unwrap_or(Duration::from_millis(APPLIER_WAIT_MS_DEFAULT)),
    })
}

fn resolve_router(mut section: Section<'_>, has_ca: bool) -> Option<RouterConfig> {
    let listen = section.required("listen", socket_address);
    let users_file = section.required("users_file", absolute);
    let tls = resolve_router_tls(&mut section);
    let server_tls = server_tls(&mut section, has_ca);
    let statement_time_max = section.seconds("statement_time_max_s");
    let transaction_time_max = section.seconds("transaction_time_max_s");
    let client_write_time_max = section.seconds("client_write_time_max_s");
    let cell = section.optional("cell", parsed);
    let replica_lag_max = section.milliseconds("replica_lag_max_ms");
    let read_wait = section.milliseconds("read_wait_ms");
    let slow_statement = section.milliseconds("slow_statement_ms");
    let log_one_of = section.positive("log_one_of");
    let no_scatter = section.flag("no_scatter");
    let keyspaces_by_sql = section.optional("keyspaces_by_sql", parsed);
    let is_tls_required = section.flag("tls_required");
    let is_tls_off = section.flag("tls_off");
    let is_short_path_off = section.flag("short_path_off");
    if is_tls_required && is_tls_off {
        section.mistake(
            "tls_required and tls_off are both set, so no client could connect; remove one",
        );
    } else if is_tls_required && tls.is_none() && !has_ca {
        section.mistake(
            "tls_required needs tls_certificate and tls_key, or [tls]; without them no client could connect",
        );
    }
    let server_version = section.optional("server_version", server_version);
    let limits = RouterLimits::resolve(&mut section);
    let audit = AuditConfig::resolve(&mut section);
    if let Some(Err(error)) = users_file.as_deref().map(check_secret_permissions) {
        section.wrong("users_file", error);
    }
    Some(RouterConfig {
        listen: listen?,
        users_file: users_file?,
        tls,
        server_tls,
        statement_time_max,
        transaction_time_max,
        is_tls_required,
        no_scatter,
        keyspaces_by_sql,
        is_tls_off,
        is_short_path_off,
        server_version,
        limits,
        audit,
        client_write_time_max,
        cell,
        replica_lag_max,
        read_wait,
        slow_statement,
        log_one_of,
    })
}

fn server_tls(section: &mut Section<'_>, has_ca: bool) -> Option<ServerTls> {
    section.optional("server_tls", |text| match text {
        "off" => Ok(ServerTls::Off),
        "encrypt" => Ok(ServerTls::Encrypt),
        "verify" if has_ca => Ok(ServerTls::Verify),
        "verify" => {
            Err("\"verify\" needs [tls], whose CAs verify the servers' certificates".to_owned())
        }
        other => Err(format!(
            "'{other}' is not \"off\", \"encrypt\" or \"verify\""
        )),
    })
}

/// Validates a configured server version. Clients parse its leading numbers.
fn server_version(text: &str) -> Result<String, String> {
    let numbers = text
        .split(['.', '-'])
        .map_while(|part| part.parse::<u16>().ok());
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && numbers.count() >= 3 {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "'{text}' must start with a version such as 8.4.0, and be ASCII without spaces"
        ))
    }
}

fn resolve_tracing(mut section: Section<'_>) -> Option<TracingConfig> {
    let collector = section.required("collector", |text| {
        if text.contains('/') {
            Err(format!(
                "'{text}' is not host:port (leave out http:// and the path)"
            ))
        } else {
            text.parse()
        }
    });
    let one_of = section.positive("one_of");
    let tell_server = section.flag("tell_server");
    Some(TracingConfig {
        collector: collector?,
        one_of,
        tell_server,
    })
}

fn resolve_router_tls(section: &mut Section<'_>) -> Option<TlsFiles> {
    let certificate = section.optional("tls_certificate", absolute);
    let key = section.optional("tls_key", absolute);
    let client_ca = section.optional("tls_client_ca", absolute);
    if let Some(Err(error)) = client_ca.as_deref().map(check_certificates) {
        section.wrong("tls_client_ca", error);
    }
    match (certificate, key) {
        (Some(certificate), Some(key)) => Some(TlsFiles {
            certificate,
            key,
            client_ca,
        }),
        (None, None) => {
            if client_ca.is_some() {
                section.mistake(
                    "tls_client_ca needs tls_certificate and tls_key: client certificates work only over TLS",
                );
            }
            None
        }
        _ => {
            section.mistake("tls_certificate and tls_key belong together: set both or neither");
            None
        }
    }
}

/// Checks that a file contains at least one PEM certificate.
fn check_certificates(path: &Path) -> Result<(), String> {
    let shown = path.display();
    let pem = vt_tls::files::read(path)
        .map_err(|error| format!("{shown} cannot be used: {}", error.what))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => Err(format!(
            "{shown} contains no PEM certificate: use the certificate of the CA that signs client certificates"
        )),
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{shown} cannot be used: {error}")),
    }
}

/// Checks that a file with secrets is accessible only to its owner.
fn check_secret_permissions(path: &Path) -> Result<(), String> {
    let metadata = fs::metadata(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("{}: does not exist", path.display()),
        _ => format!("{}: cannot be read: {error}", path.display()),
    })?;
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(format!(
            "{}: has mode {mode:04o} and is readable by others: chmod 0600 {}",
            path.display(),
            path.display()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
