//! Renders my.cnf: Vitrail's defaults, then the user's include file, then the settings that safe replication depends
//! on, so that those take precedence.
//!
//! The file contains no password. An include file that sets one of those settings is rejected, not silently overridden.
//! `safe_settings` has those that are overridden and reported instead.

use std::{
    collections::BTreeSet,
    fmt::Write,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use nix::sys::resource::{Resource, getrlimit};
use vt_tls::files::TlsFiles;

use super::{Layout, safe_settings, version::Version};
use crate::guard::{SOCKET_PATH_LENGTH_MAX, write_durably};

/// The size limit of the user's include file.
const INCLUDE_LENGTH_MAX: u64 = 1 << 20;
/// Longer than any outage: when the semi-sync timeout expires, a primary commits without acknowledgements.
const SEMI_SYNC_TIMEOUT_MS: u64 = 1_000_000_000_000_000_000;

/// Binary log retention, which is how long a tablet may be down without needing a clone.
const BINLOG_EXPIRE_S: &str = "604800";
/// mysqld's `max_connections`, unless the include file sets it.
const CONNECTIONS_MAX: &str = "512";
/// The most connections reserved for other accounts when one account is at its limit. Commits that wait for a semi-sync
/// acknowledgement may use all of the routers' connections, and the replica must still be able to connect.
const CONNECTIONS_KEPT_MAX: u32 = 32;

/// mysqld's `open_files_limit`, as in its systemd unit. Every table of every shard is a file.
const OPEN_FILES_MAX: u64 = 65_536;

/// The mysqld settings that differ between tablets.
#[derive(Clone, Debug)]
pub struct Settings {
    pub layout: Layout,
    pub version: Version,
    /// MySQL's `server_id`. It is derived from the tablet's alias, so it is unique in the cluster.
    pub server_id: u32,
    /// The address at which other hosts reach this one.
    pub host: String,
    pub port: u16,
    /// A size such as `128M`.
    pub innodb_buffer_pool_size: Option<String>,
    /// The user's include file.
    pub include: Option<PathBuf>,
    /// The certificate that mysqld shows, unless the include file names one. None: it generates its own.
    pub tls: Option<TlsFiles>,
    /// The OS user that mysqld switches to. Needed if the agent runs as root; see [`default_user`].
    pub user: Option<String>,
}

/// Whether the my.cnf is for initialising a data directory or for a normal start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Initialising a data directory. Plugins are not loaded then, so their settings are unknown to mysqld.
    Initialise,
    Run,
}

/// Why my.cnf could not be rendered or written.
#[derive(Debug, thiserror::Error)]
pub enum MyCnfError {
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot read the include file {}: {reason}", path.display())]
    Include { path: PathBuf, reason: String },
    #[error(
        "{}: Vitrail sets these keys itself, remove them: {}", path.display(), keys.join(", ")
    )]
    Owned { path: PathBuf, keys: Vec<String> },
    #[error(
        "the path of mysqld's socket, {}, is longer than {SOCKET_PATH_LENGTH_MAX} bytes: choose a shorter data_dir",
        .0.display()
    )]
    SocketTooLong(PathBuf),
    #[error("the path {} cannot be used in an option file: it contains a character that has a special meaning there", .0.display())]
    Unwritable(PathBuf),
}

impl Settings {
    /// Validates the settings, writes the my.cnf for `purpose` and returns its path.
    pub fn write(&self, purpose: Purpose) -> Result<PathBuf, MyCnfError> {
        let path = match purpose {
            Purpose::Initialise => self.layout.data_dir.join("my-initialise.cnf"),
            Purpose::Run => self.layout.my_cnf(),
        };
        let text = self.render(purpose)?;
        write_durably(&path, text.as_bytes()).map_err(|source| MyCnfError::Write {
            path: path.clone(),
            source,
        })?;
        Ok(path)
    }

    pub fn render(&self, purpose: Purpose) -> Result<String, MyCnfError> {
        let socket = self.layout.socket();
        if socket.as_os_str().len() > SOCKET_PATH_LENGTH_MAX {
            return Err(MyCnfError::SocketTooLong(socket));
        }
        let owned = self.owned(purpose)?;
        let mut text = String::from(
            "# Written by vt-agent at each start of mysqld; changes made here are lost. Own settings go into the file\n\
             # named as `include` in the agent's [mysqld] section.\n[mysqld]\n",
        );
        for (key, value) in self.defaults(purpose) {
            let _ = writeln!(text, "{key}={value}");
        }
        let included = include_text(self.include.as_deref());
        if let Some(tls) = &self.tls
            && !include_sets(&included, "ssl_cert")
        {
            for (key, path) in [
                ("cert", &tls.certificate),
                ("key", &tls.key),
                ("ca", &tls.ca),
            ] {
                let _ = writeln!(text, "ssl_{key}={}", printable(path)?);
            }
        }
        if let Some(include) = &self.include {
            check_include(include)?;
            let _ = writeln!(text, "!include {}", printable(include)?);
        }
        text.push_str("[mysqld]\n");
        for (key, value) in safe_settings::corrections(&included) {
            // The `loose_` prefix makes mysqld ignore a setting that it does not know; not every release has all of
            // these.
            let _ = writeln!(text, "loose_{key}={value}");
        }
        text.push_str(INSTRUMENTS);
        // At its start, mysqld would purge files that are not archived yet. The agent sets the real value afterwards.
        text.push_str("binlog_expire_logs_seconds=0\n");
        for (key, value) in owned {
            let _ = writeln!(text, "{key}={value}");
        }
        Ok(text)
    }

    /// The default settings, which the include file may override.
    fn defaults(&self, purpose: Purpose) -> Vec<(&'static str, String)> {
        let mut defaults: Vec<(&str, String)> = [
            ("skip_name_resolve", "ON"),
            ("max_connections", CONNECTIONS_MAX),
            // A router keeps up to 128 prepared statements on each of its connections.
            ("max_prepared_stmt_count", "65536"),
            // A host that was cut off must not be blocked because of its own failed connection attempts.
            ("max_connect_errors", "1000000"),
            // Stream clients read column names and the members of ENUM and SET from the binary log.
            ("binlog_row_metadata", "FULL"),
            // On the primary, many commits share one fsync. An applier with fewer workers than there are writers falls
            // behind, and a failover has to wait until it catches up.
            ("replica_parallel_workers", "16"),
            // The default of MySQL 8. That of 9.7 is ten million: once a large write has filled that history, all DDL and
            // every write to a parent of a foreign key spends 10 ms on clearing it, while other commits wait.
            ("binlog_transaction_dependency_history_size", "25000"),
            // CLONE leaves tables of these engines empty. MyISAM and MEMORY stay enabled for temporary tables.
            (
                "disabled_storage_engines",
                "ARCHIVE,BLACKHOLE,CSV,FEDERATED,MRG_MYISAM",
            ),
            ("innodb_log_buffer_size", "16M"),
            // Use few, large table cache instances: a connection uses only one, and a join over 16 shards opens dozens
            // of tables. `table_caches` raises both sizes with the number of tables.
            ("table_open_cache", "2000"),
            ("table_open_cache_instances", "4"),
            ("table_definition_cache", "1000"),
            // The performance schema is needed for replication status, but its large history tables are not.
            ("performance_schema_digests_size", "500"),
            ("performance_schema_error_size", "64"),
            (
                "performance_schema_events_statements_history_long_size",
                "100",
            ),
            (
                "performance_schema_events_transactions_history_long_size",
                "100",
            ),
            ("performance_schema_events_stages_history_long_size", "100"),
            ("performance_schema_events_waits_history_long_size", "100"),
        ]
        .map(|(key, value)| (key, value.to_owned()))
        .into();
        let connections = self.connections_max();
        let of_one_account = connections - (connections / 8).min(CONNECTIONS_KEPT_MAX);
        defaults.push(("max_user_connections", of_one_account.to_string()));
        // This cannot be raised while mysqld runs. mysqld would keep its soft limit if it asked for more than the hard one.
        let hard_limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(_, hard)| hard);
        defaults.push((
            "open_files_limit",
            hard_limit.min(OPEN_FILES_MAX).to_string(),
        ));
        // mysqld chooses the two sizes itself only if nobody sets them.
        let is_dedicated = purpose == Purpose::Run
            && safe_settings::is_on(
                &include_text(self.include.as_deref()),
                "innodb_dedicated_server",
            );
        let pool = self.innodb_buffer_pool_size.as_deref();
        let pool = pool.or((!is_dedicated).then_some("128M"));
        defaults.extend(pool.map(|it| ("innodb_buffer_pool_size", it.to_owned())));
        if self.version.has_native_foreign_keys_setting() {
            // The `loose_` prefix lets mysqld start even without this setting, which Oracle plans to remove.
            defaults.push(("loose_innodb_native_foreign_keys", "ON".to_owned()));
        }
        if self.version.has_redo_log_capacity() && !is_dedicated {
            // Initialise with a small redo log, which is quicker to write and copy. The next start enlarges it.
            let capacity = match purpose {
                Purpose::Initialise => "8M",
                Purpose::Run => "128M",
            };
            defaults.push(("innodb_redo_log_capacity", capacity.to_owned()));
        }
        defaults
    }

    /// `max_connections` from the include file, or the default. `check_include` reports errors in the file.
    fn connections_max(&self) -> u32 {
        number(self.include.as_deref(), "max_connections", CONNECTIONS_MAX)
    }

    fn owned(&self, purpose: Purpose) -> Result<Vec<(&'static str, String)>, MyCnfError> {
        let layout = &self.layout;
        let mut owned = vec![
            ("datadir", printable(&layout.mysql_dir)?),
            ("socket", printable(&layout.socket())?),
            ("pid_file", printable(&layout.pid_file())?),
            ("log_error", printable(&layout.error_log())?),
            ("server_id", self.server_id.to_string()),
            ("report_host", self.host.clone()),
            ("report_port", self.port.to_string()),
            ("port", self.port.to_string()),
            ("bind_address", bind_address(&self.host).to_owned()),
        ];
        if let Some(user) = &self.user {
            owned.push(("user", user.clone()));
        }
        owned.extend(FIXED.iter().map(|(key, value)| (*key, (*value).to_owned())));
        // Keeps clients from changing the password of the routers' shared account, since they do not know the current
        // one. Older include files that set this differently are overridden, not rejected.
        owned.push(("password_require_current", "ON".into()));
        if self.version.has_parallel_type_setting() {
            owned.push(("replica_parallel_type", "LOGICAL_CLOCK".into()));
        }
        if self.version.has_dependency_tracking_setting() {
            owned.push(("binlog_transaction_dependency_tracking", "WRITESET".into()));
        }
        if purpose == Purpose::Run {
            let timeout = SEMI_SYNC_TIMEOUT_MS.to_string();
            owned.push(("rpl_semi_sync_source_timeout", timeout));
            owned.extend(
                PLUGINS
                    .iter()
                    .map(|(key, value)| (*key, (*value).to_owned())),
            );
        }
        Ok(owned)
    }
}

/// Checks that mysqld can read the user's include file, and that it has no setting that Vitrail controls.
pub fn check_include(path: &Path) -> Result<(), MyCnfError> {
    let refuse = |reason: String| MyCnfError::Include {
        path: path.to_owned(),
        reason,
    };
    let found = fs::metadata(path).map_err(|error| refuse(error.to_string()))?;
    if !found.is_file() || found.len() > INCLUDE_LENGTH_MAX {
        return Err(refuse("it is not a file of at most 1 MiB".to_owned()));
    }
    let text = fs::read_to_string(path).map_err(|error| refuse(error.to_string()))?;
    if text.starts_with(vt_proto::text::BYTE_ORDER_MARK) {
        return Err(refuse(
            "mysqld cannot read its byte order mark; save it as UTF-8 without BOM".to_owned(),
        ));
    }
    if text.lines().any(|line| line.trim_start().starts_with('!')) {
        return Err(refuse(
            "it includes further files; put all settings into one file".to_owned(),
        ));
    }
    let keys = owned_keys(&text);
    if keys.is_empty() {
        return Ok(());
    }
    Err(MyCnfError::Owned {
        path: path.to_owned(),
        keys,
    })
}

/// The binary log retention from the include file, or the default.
pub fn binlog_expire_s(include: Option<&Path>) -> u64 {
    number(include, "binlog_expire_logs_seconds", BINLOG_EXPIRE_S)
}

/// The include file's text. Empty if there is none or it is unreadable, which [`check_include`] reports.
pub fn include_text(include: Option<&Path>) -> String {
    let text = include.map(fs::read_to_string);
    text.and_then(Result::ok).unwrap_or_default()
}

/// Whether the include file's text has this setting.
pub fn include_sets(text: &str, name: &str) -> bool {
    vt_proto::text::options(text).any(|(_, key, _)| plain_key(key) == name)
}

fn number<T: std::str::FromStr + Default>(include: Option<&Path>, name: &str, ours: &str) -> T {
    let text = include_text(include);
    let wanted = vt_proto::text::options(&text).filter(|(_, key, _)| plain_key(key) == name);
    let numbers = wanted.filter_map(|(_, _, value)| value.parse().ok());
    numbers
        .last()
        .or_else(|| ours.parse().ok())
        .unwrap_or_default()
}

/// Settings that are the same on every tablet and must not be changed.
const FIXED: &[(&str, &str)] = &[
    ("mysqlx", "OFF"),
    ("log_bin", "binlog"),
    ("relay_log", "relay"),
    ("log_replica_updates", "ON"),
    ("gtid_mode", "ON"),
    ("enforce_gtid_consistency", "ON"),
    // Truncating unacknowledged transactions is safe only if each commit reaches the binary log before InnoDB.
    ("sync_binlog", "1"),
    ("innodb_flush_log_at_trx_commit", "1"),
    ("binlog_error_action", "ABORT_SERVER"),
    // If the newest binary log lists no GTIDs, mysqld must read the previous file as well.
    ("binlog_gtid_simple_recovery", "OFF"),
    ("replica_preserve_commit_order", "ON"),
    // Acknowledged transactions may exist only in the relay log, which relay log recovery would discard.
    ("relay_log_recovery", "OFF"),
    ("skip_replica_start", "ON"),
    // Lets a server receive its own transactions again after losing them. GTIDs prevent replication loops.
    ("replicate_same_server_id", "ON"),
    ("super_read_only", "ON"),
    ("replica_net_timeout", "4"),
    ("rpl_stop_replica_timeout", "2"),
    // The agent enables the event scheduler on the right server; it must not start with every mysqld.
    ("event_scheduler", "OFF"),
    // An old SET PERSIST must not change the replication settings.
    ("persisted_globals_load", "OFF"),
    ("secure_file_priv", "NULL"),
    // LOAD DATA LOCAL is safe: the client reads the file with its own permissions, and only if it allowed that at
    // login.
    ("local_infile", "ON"),
    // The router's account has rights on every schema but the internal ones.
    ("partial_revokes", "ON"),
    // Skips the check that requires SUPER to create functions and triggers. Row-based logging makes them safe.
    ("log_bin_trust_function_creators", "ON"),
    ("performance_schema", "ON"),
];

/// The agent finds lock holders and open transactions by these. mysqld prefers a longer pattern to the include file's `%`.
const INSTRUMENTS: &str = "performance_schema_instrument=wait/lock/metadata/sql/mdl=ON
performance_schema_instrument=transaction=ON
performance_schema_instrument=statement/%=ON
performance_schema_consumer_global_instrumentation=ON
performance_schema_consumer_thread_instrumentation=ON
performance_schema_consumer_events_statements_current=ON
performance_schema_consumer_events_transactions_current=ON
";

const PLUGINS: &[(&str, &str)] = &[
    ("plugin_load_add", "semisync_source.so"),
    ("plugin_load_add", "semisync_replica.so"),
    ("plugin_load_add", "mysql_clone.so"),
    ("plugin_load_add", "auth_socket.so"),
    // Semi-sync stays off until the agent has applied the relay log and knows which replicas may acknowledge.
    ("rpl_semi_sync_source_enabled", "OFF"),
    ("rpl_semi_sync_replica_enabled", "OFF"),
    ("rpl_semi_sync_source_wait_no_replica", "ON"),
    ("rpl_semi_sync_source_wait_point", "AFTER_SYNC"),
];

/// Further settings that the include file must not set, although the rendered my.cnf may not contain them.
const OWNED_BESIDES: &[&str] = &[
    "user",
    "plugin_load",
    "read_only",
    "log_bin_index",
    "relay_log_index",
    "rpl_semi_sync_source_timeout",
    "rpl_semi_sync_source_wait_for_replica_count",
    "binlog_format",
    "binlog_transaction_dependency_tracking",
    "binlog_encryption",
    "init_file",
    "replicate_do_db",
    "replicate_ignore_db",
    "replicate_do_table",
    "replicate_ignore_table",
    "replicate_wild_do_table",
    "replicate_wild_ignore_table",
    "replicate_rewrite_db",
    "binlog_do_db",
    "binlog_ignore_db",
    "log_slave_updates",
    "skip_slave_start",
    "skip_log_bin",
    "disable_log_bin",
    "skip_networking",
    "skip_grant_tables",
    "innodb_read_only",
    "innodb_force_recovery",
];

const OWNED_OF_TABLET: &[&str] = &[
    "datadir",
    "socket",
    "pid_file",
    "log_error",
    "server_id",
    "report_host",
    "report_port",
    "port",
    "bind_address",
];

fn owned_keys(text: &str) -> Vec<String> {
    let owned: BTreeSet<&str> = FIXED
        .iter()
        .chain(PLUGINS)
        .map(|(key, _)| *key)
        .chain(OWNED_BESIDES.iter().copied())
        .chain(OWNED_OF_TABLET.iter().copied())
        .collect();
    let is_owned = |key: &str| {
        owned.contains(key)
            || ["skip_", "disable_", "enable_", "maximum_"]
                .iter()
                .filter_map(|prefix| key.strip_prefix(prefix))
                .any(|rest| owned.contains(rest))
    };
    let found: BTreeSet<String> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with(['#', ';', '[']))
        .filter_map(|line| {
            let (key, value) = line.split_at(line.find(['=', ' ', '\t']).unwrap_or(line.len()));
            let value = value.trim_matches(['=', ' ', '\t', '"', '\'']);
            let key = plain_key(key);
            (is_owned(&key) || turns_tls_off(&key, value)).then_some(key)
        })
        .collect();
    found.into_iter().collect()
}

/// Whether this setting disables TLS, which replicas need to connect to their source.
fn turns_tls_off(key: &str, value: &str) -> bool {
    match key {
        "skip_ssl" | "disable_ssl" => true,
        "ssl" => ["0", "off", "false"].contains(&value.to_ascii_lowercase().as_str()),
        "tls_version" => value.is_empty(),
        _ => false,
    }
}

/// Normalises an option name: lower case, underscores, and no `loose_` prefix.
fn plain_key(key: &str) -> String {
    let key = key.trim().to_ascii_lowercase().replace('-', "_");
    key.strip_prefix("loose_").unwrap_or(&key).to_owned()
}

/// Rejects a path that an option file cannot hold: `#` and quotes are special, and a newline ends the value.
fn printable(path: &Path) -> Result<String, MyCnfError> {
    let text = path.to_str().unwrap_or_default();
    let is_plain = |c: char| !c.is_control() && !matches!(c, '#' | '"' | '\'' | '\\');
    if text.is_empty() || !text.chars().all(is_plain) || text.trim() != text {
        return Err(MyCnfError::Unwritable(path.to_owned()));
    }
    Ok(text.to_owned())
}

/// Binds only to loopback if the host's own address is a loopback address.
fn bind_address(host: &str) -> &'static str {
    match host {
        "localhost" => "127.0.0.1",
        "::1" => "::1",
        _ if host.starts_with("127.") => "127.0.0.1",
        _ => "*",
    }
}

/// The OS user for mysqld if none is configured: none unless the agent is root, else the owner of the agent's data
/// directory. So a local cluster made by root runs as root, and an installed one as its service account.
pub fn default_user(data_dir: &Path) -> Option<String> {
    if !nix::unistd::Uid::effective().is_root() {
        return None;
    }
    let owner = fs::metadata(data_dir).ok()?.uid();
    let user = nix::unistd::User::from_uid(owner.into()).ok()??;
    Some(user.name)
}

#[cfg(test)]
mod tests;
