//! Reads the configuration file, validates it and resolves it to typed values. Every mistake is reported, not only the
//! first. Secrets are stored in a separate file and are never printed.

use std::{
    fmt, fs, io,
    net::{Ipv6Addr, SocketAddr},
    num::NonZeroU32,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use vt_agent_core::locks::APPLIER_WAIT_MS_DEFAULT;
use vt_client::ClientTls;
pub use vt_client::Secret;
use vt_proto::{
    ids::{CellName, ReplicaSetName, TabletAlias},
    text::line_of,
    topology::{Endpoint, TabletKind},
};
use vt_tls::files::TlsFiles as ControlTls;

pub use self::credentials::{Credentials, Password, PasswordFile};
use self::section::{Section, endpoint, socket_address};
pub use self::{audit::AuditConfig, limits::RouterLimits};

mod audit;
mod control;
mod credentials;
mod limits;
mod section;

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

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// What is logged and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    pub format: LogFormat,
    pub filter: String,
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

/// All errors in a configuration, one per line.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct ConfigErrors(pub Vec<String>);

/// Reads and checks the configuration and the files that it names.
pub fn load(path: &Path) -> Result<Config, ConfigErrors> {
    let mut errors = Vec::new();
    let table = match read_table(path) {
        Ok(table) => table,
        Err(error) => return Err(ConfigErrors(vec![error])),
    };
    let config = resolve(path, table, &mut errors);
    match config {
        Some(config) if errors.is_empty() => Ok(config),
        _ => {
            let (text, file) = (
                fs::read_to_string(path).unwrap_or_default(),
                format!("{}: ", path.display()),
            );
            let located = |error: String| match error.strip_prefix(&file) {
                Some(mistake) => format!("{file}{}", vt_proto::text::with_line(mistake, &text)),
                None => error,
            };
            Err(ConfigErrors(errors.into_iter().map(located).collect()))
        }
    }
}

fn read_table(path: &Path) -> Result<toml::Table, String> {
    let text = fs::read_to_string(path)
        .map_err(|error| format!("{}: cannot be read: {error}", path.display()))?;
    text.parse::<toml::Table>().map_err(|error| {
        let line = line_of(&text, error.span().unwrap_or_default().start);
        let what = error.message().replace('\n', " ");
        format!("{}: is not TOML: line {line}: {what}", path.display())
    })
}

fn resolve(path: &Path, table: toml::Table, errors: &mut Vec<String>) -> Option<Config> {
    let mut root = Section::new(path, "", table);
    let coordinators = root.endpoints("coordinators");
    let data_dir = root.path("data_dir");
    let http_listen = root.required("http_listen", socket_address);
    let credentials_file = root.path("credentials_file");
    let tablet = root.section("tablet");
    let mysqld = root.section("mysqld");
    let router = root.section("router");
    let tracing = root.section("tracing");
    let log = root.section("log");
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
    let tls = control::resolve(&mut root, &coordinators, http_listen, errors);
    let router = router.map(|section| resolve_router(section, tls.is_some(), errors));
    let of_router = router.as_ref().and_then(|it| it.as_ref()?.server_tls);
    let server_tls = server_tls(&mut root, tls.is_some());
    if server_tls
        .zip(of_router)
        .is_some_and(|(one, other)| one != other)
    {
        root.mistake("server_tls has another value in [router]: remove one of the two");
    }
    root.finish(errors);

    let has_tablet = tablet.is_some();
    let tablet = tablet.and_then(|section| resolve_tablet(section, errors));
    let mysqld = mysqld.and_then(|section| resolve_mysqld(section, data_dir.as_deref(), errors));
    let tracing = tracing.map(|section| resolve_tracing(section, errors));
    let log = log.map_or(Some(default_log()), |section| resolve_log(section, errors));
    let credentials = credentials_file.and_then(|path| {
        let file = PasswordFile::load(&path, has_tablet).map_err(|found| errors.extend(found));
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
        router: match router {
            Some(router) => Some(router?),
            None => None,
        },
        tracing: match tracing {
            Some(tracing) => Some(tracing?),
            None => None,
        },
        log: log?,
    })
}

fn resolve_tablet(mut section: Section, errors: &mut Vec<String>) -> Option<TabletConfig> {
    let alias = section.required("alias", |text| parse::<TabletAlias>(&text));
    let replica_set = section.required("replica_set", |text| parse::<ReplicaSetName>(&text));
    let kind = section.required("kind", |text| match text.as_str() {
        "replica" => Ok(TabletKind::Replica),
        "rdonly" => Ok(TabletKind::Rdonly),
        other => Err(format!("'{other}' is neither \"replica\" nor \"rdonly\"")),
    });
    let host = section.required("host", |text| match text.parse::<Ipv6Addr>() {
        Ok(address) if !address.is_loopback() => Err(format!(
            "MySQL replication does not accept an IPv6 address such as {address}: use the host's name or its IPv4 address"
        )),
        _ => Ok(text),
    });
    section.finish(errors);
    Some(TabletConfig {
        alias: alias?,
        replica_set: replica_set?,
        kind: kind?,
        host: host?,
    })
}

fn parse<T: std::str::FromStr>(text: &str) -> Result<T, String>
where
    T::Err: fmt::Display,
{
    text.parse().map_err(|error: T::Err| error.to_string())
}

fn resolve_mysqld(
    mut section: Section,
    data_dir: Option<&Path>,
    errors: &mut Vec<String>,
) -> Option<MysqldConfig> {
    let port = section.port("port");
    let mysql_dir = section.optional_path("data_dir");
    let prefix = section.optional_path("prefix");
    let include = section.optional_path("include");
    let innodb_buffer_pool_size = section.optional("innodb_buffer_pool_size");
    let template_dir = section.optional_path("template_dir");
    let applier_wait_max = section.seconds("applier_wait_max_s");
    if let Some(include) = include.as_deref().filter(|include| !include.is_file()) {
        section.mistake(&format!("include: {} is not a file", include.display()));
    }
    section.finish(errors);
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

fn resolve_router(
    mut section: Section,
    has_ca: bool,
    errors: &mut Vec<String>,
) -> Option<RouterConfig> {
    let listen = section.required("listen", socket_address);
    let users_file = section.path("users_file");
    let tls = resolve_router_tls(&mut section);
    let server_tls = server_tls(&mut section, has_ca);
    let statement_time_max = section.seconds("statement_time_max_s");
    let transaction_time_max = section.seconds("transaction_time_max_s");
    let client_write_time_max = section.seconds("client_write_time_max_s");
    let cell = section.optional_as("cell", |text| parse::<CellName>(&text));
    let replica_lag_max = section.milliseconds("replica_lag_max_ms");
    let read_wait = section.milliseconds("read_wait_ms");
    let slow_statement = section.milliseconds("slow_statement_ms");
    let log_one_of = section.positive("log_one_of");
    let no_scatter = section.flag("no_scatter");
    let keyspaces_by_sql = section.optional_as("keyspaces_by_sql", |it| {
        it.parse().map_err(|error| format!("{error}"))
    });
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
    let server_version = section.optional_as("server_version", server_version);
    let limits = RouterLimits::resolve(&mut section);
    let audit = AuditConfig::resolve(&mut section);
    if let Some(users_file) = users_file.as_deref() {
        section.check_secret_file("users_file", users_file);
    }
    section.finish(errors);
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

fn server_tls(section: &mut Section, has_ca: bool) -> Option<ServerTls> {
    section.optional_as("server_tls", |text| match text.as_str() {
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
fn server_version(text: String) -> Result<String, String> {
    let numbers = text
        .split(['.', '-'])
        .map_while(|part| part.parse::<u16>().ok());
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && numbers.count() >= 3 {
        Ok(text)
    } else {
        Err(format!(
            "'{text}' must start with a version such as 8.4.0, and be ASCII without spaces"
        ))
    }
}

fn resolve_tracing(mut section: Section, errors: &mut Vec<String>) -> Option<TracingConfig> {
    let collector = section.required("collector", |text| {
        if text.contains('/') {
            Err(format!(
                "'{text}' is not host:port (leave out http:// and the path)"
            ))
        } else {
            endpoint(&text)
        }
    });
    let one_of = section.positive("one_of");
    let tell_server = section.flag("tell_server");
    section.finish(errors);
    Some(TracingConfig {
        collector: collector?,
        one_of,
        tell_server,
    })
}

fn resolve_router_tls(section: &mut Section) -> Option<TlsFiles> {
    let certificate = section.optional_path("tls_certificate");
    let key = section.optional_path("tls_key");
    let client_ca = section.optional_path("tls_client_ca");
    if let Some(Err(error)) = client_ca.as_deref().map(check_certificates) {
        section.mistake(&format!("tls_client_ca: {error}"));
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

fn default_log() -> LogConfig {
    LogConfig {
        format: LogFormat::Text,
        filter: "info".to_owned(),
    }
}

fn resolve_log(mut section: Section, errors: &mut Vec<String>) -> Option<LogConfig> {
    let format = match section.optional("format").as_deref() {
        None | Some("text") => Some(LogFormat::Text),
        Some("json") => Some(LogFormat::Json),
        Some(other) => {
            section.mistake(&format!(
                "format: '{other}' is neither \"text\" nor \"json\""
            ));
            None
        }
    };
    let filter = section
        .optional("filter")
        .unwrap_or_else(|| "info".to_owned());
    if let Err(error) = filter.parse::<tracing_subscriber::filter::EnvFilter>() {
        section.mistake(&format!("filter: '{filter}' is not a filter: {error}"));
    }
    section.finish(errors);
    Some(LogConfig {
        format: format?,
        filter,
    })
}

/// Checks that a file with secrets is accessible only to its owner.
pub(crate) fn check_secret_permissions(path: &Path) -> Result<(), String> {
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

/// Parses an entry of `coordinators`, which has the form `host:port`.
pub(crate) fn parse_endpoint(text: &str) -> Result<Endpoint, String> {
    endpoint(text)
}

#[cfg(test)]
mod tests;
