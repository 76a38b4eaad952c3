//! Answers the leading coordinator's diagnostic requests for operators: router activity, host information and logs. Its
//! calls block, and change nothing except to start or cancel a check of rows.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use prometheus_client::registry::Registry;
use sysinfo::{MemoryRefreshKind, RefreshKind, System};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
    task::spawn_blocking,
    time::timeout,
};
use vt_process::metrics::number_after;
use vt_proto::{
    log_tail::BYTES_MAX,
    wire::{
        HostFacts, Inspect, Inspection, LockWait, LogFile, MysqldSettings, ProcessFacts,
        SecurityFacts, TableCacheOverflow, TableSizes,
    },
};
use vt_router::{RouterHandle, observe::activity::Watcher, users};
use vt_tls::live::Live;

use crate::{
    config::{Config, Secret},
    guard, metrics,
    mysqld::{Layout, lock_waits, my_cnf::include_text, safe_settings, table_sizes},
    row_check::RowChecker,
};

pub mod host_names;

const UNITS: [&str; 3] = [
    "vt-agent.service",
    "vt-mysqld.service",
    "vt-coordinator.service",
];

/// The timeout for a query to mysqld. The leader waits only one second for the whole answer.
const QUERY_LIMIT: Duration = Duration::from_millis(500);
/// The most concurrent diagnostic requests, so that a hanging disk blocks no more threads than this.
const INSPECTIONS_MAX: usize = 4;

/// The problems that other parts of the agent have found.
pub struct Problems {
    pub unresolved_names: watch::Receiver<Vec<String>>,
    /// Why the users' MySQL accounts cannot be updated, or empty. `None` if this agent has no tablet.
    pub accounts: Option<watch::Receiver<String>>,
    pub rows: Option<Arc<RowChecker>>,
    pub table_cache: watch::Receiver<Option<TableCacheOverflow>>,
}

pub struct Inspector {
    places: Semaphore,
    config: Config,
    problems: Problems,
    router: Option<Watcher>,
    file_users: Vec<String>,
    certificate: Option<Live>,
    registry: Arc<Registry>,
    /// The file with mysqld's pid. It is read because only the supervisor has a connection to the guard.
    pid_file: PathBuf,
    /// The name by which routers know this agent's mysqld, its socket, and the password for it.
    mysqld: Option<(String, PathBuf, Secret)>,
    /// The files that an operator may request. None holds a secret: those are in the credentials and users files.
    files: Vec<(&'static str, PathBuf)>,
}

impl Inspector {
    pub fn new(
        (config, config_path): (&Config, &Path),
        router: Option<&RouterHandle>,
        certificate: Option<&Live>,
        registry: Arc<Registry>,
        problems: Problems,
    ) -> anyhow::Result<Self> {
        let layout = Layout::new(&config.data_dir, None);
        let own = config.router.as_ref().map(|it| users::load(&it.users_file));
        let own = own.transpose()?.unwrap_or_default();
        let mut files = vec![("agent.toml", std::path::absolute(config_path)?)];
        if config.tablet.is_some() {
            files.push(("mysqld.log", layout.error_log()));
            files.push(("guard.log", config.data_dir.join(guard::LOG_FILE)));
            files.push(("my.cnf", layout.my_cnf()));
        }
        let mysqld = config.tablet.as_ref().map(|(tablet, mysqld)| {
            let address = format!("{}:{}", tablet.host, mysqld.port);
            (address, layout.socket(), config.credentials.admin.clone())
        });
        Ok(Self {
            places: Semaphore::new(INSPECTIONS_MAX),
            config: config.clone(),
            problems,
            mysqld,
            router: router.map(RouterHandle::watcher),
            file_users: own.into_iter().map(|user| user.name).collect(),
            certificate: certificate.cloned(),
            registry,
            pid_file: layout.pid_file(),
            files,
        })
    }

    /// Answers a diagnostic request on a blocking thread. Returns `None` if too many are in progress.
    pub(super) async fn answer(self: &Arc<Self>, wanted: &Inspect) -> Option<Box<Inspection>> {
        let _place = self.places.try_acquire().ok()?;
        let (this, wanted) = (Arc::clone(self), wanted.clone());
        let inspecting = spawn_blocking(move || Box::new(this.inspect(&wanted)));
        inspecting.await.ok()
    }

    fn inspect(&self, wanted: &Inspect) -> Inspection {
        let work = self.router.as_ref().map(|router| router.inspect(wanted));
        let row_check = self.problems.rows.as_ref().zip(wanted.row_check.as_ref());
        let lock_waits = self.lock_waits(wanted);
        Inspection {
            host: wanted.host.then(|| self.host()),
            logs: if wanted.logs { self.logs() } else { Vec::new() },
            file_users: self.file_users.clone(),
            lacks_lock_waits: lock_waits.is_none() && self.mysqld_pid().is_some(),
            lock_waits: lock_waits.unwrap_or_default(),
            table_sizes: self.table_sizes(wanted),
            row_check: row_check.map(|(checker, order)| checker.answer(order)),
            ..work.unwrap_or_default()
        }
    }

    fn table_sizes(&self, wanted: &Inspect) -> Option<TableSizes> {
        let alias = self.config.tablet.as_ref()?.0.alias.to_string();
        let own = wanted.table_sizes.iter().filter(|it| it.tablet == alias);
        let schemas = Vec::from_iter(own.map(|it| it.schema.as_str()));
        let (_, socket, password) = self.mysqld.as_ref().filter(|_| !schemas.is_empty())?;
        let tables = query(table_sizes::find(socket, password.expose(), &schemas))?;
        Some(TableSizes { tables })
    }

    /// Asks mysqld for its lock waits. `None` if it does not answer in time; the sessions are still reported then.
    fn lock_waits(&self, wanted: &Inspect) -> Option<Vec<LockWait>> {
        let is_wanted = wanted.rows_max > 0 || wanted.waiting_ms > 0;
        let Some((server, socket, password)) = self.mysqld.as_ref().filter(|_| is_wanted) else {
            return Some(Vec::new());
        };
        let pairs = query(lock_waits::find(socket, password.expose()))?;
        let wait = |(waiter, holder)| LockWait {
            server: server.clone(),
            waiter,
            holder,
        };
        Some(pairs.into_iter().map(wait).collect())
    }

    fn mysqld_settings(&self) -> Option<MysqldSettings> {
        let include = include_text(self.config.tablet.as_ref()?.1.include.as_deref());
        let (_, socket, password) = self.mysqld.as_ref()?;
        query(safe_settings::find(socket, password.expose(), &include))
    }

    fn mysqld_pid(&self) -> Option<u32> {
        let pid = text(&self.pid_file).trim().parse().ok();
        // The pid file outlives a killed mysqld, and another process may have that pid by now.
        pid.filter(|pid| text(format!("/proc/{pid}/comm")).starts_with("mysqld"))
    }

    fn host(&self) -> HostFacts {
        let wanted = RefreshKind::nothing().with_memory(MemoryRefreshKind::everything());
        let system = System::new_with_specifics(wanted).ok();
        let memory = system.as_ref().filter(|it| it.total_memory() > 0);
        let mysqld = self.mysqld_pid();
        let own = process("vt-agent", std::process::id());
        let is_hidden = |unit: &&str| {
            let places = ["/etc/systemd/system", "/usr/lib/systemd/system"];
            let is_file =
                |it| fs::symlink_metadata(Path::new(it).join(unit)).is_ok_and(|it| it.is_file());
            places.into_iter().all(is_file)
        };
        let remaining_ms = |it: &Live| it.current().remaining_s().max(0).unsigned_abs() * 1_000;
        let cell = self.config.router.as_ref().and_then(|it| it.cell.as_ref());
        let accounts = self.problems.accounts.as_ref();
        // Asked first: the `borrow()`s below hold their locks to the end of the statement. A writer that waits for one
        // can block the runtime's only driver, and then this query never ends.
        let mysqld_settings = self.mysqld_settings();
        let mut facts = HostFacts {
            http_url: host_names::http_url(&self.config).unwrap_or_default(),
            cell: cell.map(ToString::to_string).unwrap_or_default(),
            unresolved_names: self.problems.unresolved_names.borrow().clone(),
            account_problem: accounts.map(|it| it.borrow().clone()).unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            certificate_ms: self.certificate.as_ref().map(remaining_ms),
            processes: vec![own],
            memory_bytes: memory.map(System::total_memory),
            memory_available_bytes: memory.map(System::available_memory),
            swap_bytes: memory.map_or(0, System::total_swap),
            swappiness: number_after(&text("/proc/sys/vm/swappiness"), ""),
            hidden_units: UNITS
                .into_iter()
                .filter(is_hidden)
                .map(String::from)
                .collect(),
            mysqld_settings,
            security: Some(security_facts(&self.config)),
            table_cache_overflow: *self.problems.table_cache.borrow(),
            unix_ms: 0,
        };
        facts
            .processes
            .extend(mysqld.map(|pid| process("mysqld", pid)));
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        facts.unix_ms = u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        facts
    }

    fn logs(&self) -> Vec<LogFile> {
        let own = [
            ("agent.log", vt_process::logging::TAIL.text()),
            ("metrics.txt", metrics::text(&self.registry).into_bytes()),
        ];
        let files = self.files.iter().map(|(name, path)| {
            let unread =
                |error| format!("{} cannot be read: {error}\n", path.display()).into_bytes();
            (*name, end_of(path).unwrap_or_else(unread))
        });
        let log = |(name, text): (&str, _)| LogFile {
            name: name.to_owned(),
            text,
        };
        own.into_iter().chain(files).map(log).collect()
    }
}

/// Blocks on a query to mysqld. Returns `None` if it fails or times out.
fn query<T, E>(asking: impl Future<Output = Result<T, E>>) -> Option<T> {
    let limited = async { timeout(QUERY_LIMIT, asking).await };
    Handle::current().block_on(limited).ok()?.ok()
}

/// This host's security weaknesses. A cluster on loopback has no connections or secrets between hosts.
fn security_facts(config: &Config) -> SecurityFacts {
    let file = config.credentials.file();
    let is_shared = !config.http_listen.ip().is_loopback();
    let mut router = config.router.iter();
    SecurityFacts {
        servers_unverified: is_shared && config.server_ca().is_none(),
        tls_optional: router.any(|it| !it.is_tls_required && !it.listen.ip().is_loopback()),
        surplus_passwords: is_shared && file.has_surplus,
        changing_passwords: file.is_changing(),
        password_print: file.app_print(),
    }
}

/// A file's content; empty if it cannot be read.
fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn process(name: &str, pid: u32) -> ProcessFacts {
    let folder = Path::new("/proc").join(pid.to_string());
    let program = fs::read_link(folder.join("exe")).unwrap_or_default();
    ProcessFacts {
        name: name.to_owned(),
        open_files: fs::read_dir(folder.join("fd"))
            .ok()
            .map(|all| all.count() as u64),
        open_files_max: number_after(&text(folder.join("limits")), "Max open files"),
        is_replaced: program.to_string_lossy().ends_with(" (deleted)"),
        apparmor: text(folder.join("attr/current")).trim().to_owned(),
    }
}

fn end_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(BYTES_MAX as u64);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_file_count_and_limit_of_a_process_are_reported() {
        let facts = process("test", std::process::id());
        assert!(facts.open_files >= Some(3) && facts.open_files < facts.open_files_max);
    }

    #[test]
    fn only_the_end_of_a_long_log_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("{}end", "x".repeat(BYTES_MAX))).unwrap();
        let end = end_of(file.path()).unwrap();
        assert!(end.len() == BYTES_MAX && end.ends_with(b"xend"));
    }
}
