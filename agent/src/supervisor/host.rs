//! This host's mysqld as the supervisor's loop sees it: the guard's status, the connections and the files.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use vt_agent_core::{Observed, Persisted, Process};
use vt_proto::{
    desired::{Desired, Goal},
    epoch::{Epoch, Incarnation},
    follow::Follow,
    report::Report,
    topology::{Endpoint, replication_user},
};

use super::{
    admin_pool::AdminPool,
    elapsed_ms,
    events::{Duty, Events},
    foreign_keys::ForeignKeys,
    is_up,
    locks::Locks,
    probes::Probes,
    region::Region,
    reserved_connections::{self, RaisedLimit},
    startup_error::StartupError,
    starved::wants_processor,
    tables::Tables,
    users::{KnownUsers, Users},
    writes::Writer,
};
use crate::{
    config::{Config, Credentials, MysqldConfig, TabletConfig},
    disk_writes::DiskWrites,
    guard::{
        marker::Marker,
        protocol::{Server as GuardedServer, Status},
    },
    mysqld::{
        Layout,
        binaries::Binaries,
        init::{Init, Passwords},
        my_cnf::{Settings, default_user},
        service::Service,
        undone_renames::SchemaDirectories,
    },
    replication::{
        control::{self, Link},
        old_server::Asking,
        source::Source,
        status::{self, Interest},
    },
};

/// A guard that does not answer for this long is started again.
const GUARD_PATIENCE: Duration = Duration::from_millis(500);
/// How long a starting agent waits for a guard that something else, such as systemd, starts.
const GUARD_START_LIMIT: Duration = Duration::from_secs(60);
/// How long to wait for the guard to report a start or exit. A killed mysqld exits only once its memory is freed.
const WORD_LIMIT: Duration = Duration::from_secs(8);
/// The timeout for observing a healthy mysqld, sufficient even on a busy host.
const ASK_LIMIT: Duration = Duration::from_secs(1);
/// The timeout for a mysqld that did not answer last time. It is short so that fencing is not delayed.
const SILENT_LIMIT: Duration = Duration::from_millis(200);
/// How long mysqld must be unresponsive before it gets the full timeout again. Any fencing order has arrived by then.
const LONG_SILENCE: Duration = Duration::from_secs(10);
/// The pause between queries to an unresponsive mysqld.
const SILENT_PAUSE: Duration = Duration::from_millis(300);

/// Everything that the supervisor uses to observe and control this host's mysqld.
pub struct Host {
    pub(super) layout: Layout,
    pub(super) settings: Settings,
    template: Option<PathBuf>,
    pub(super) binaries: Binaries,
    pub(super) passwords: Passwords,
    pub(super) credentials: Credentials,
    /// The CAs that verify other tablets. None: any certificate is accepted.
    pub(super) server_ca: Option<PathBuf>,
    /// The run of mysqld in which its replication channel was verified, with its password and whether it must compress.
    pub(super) channel_login: Option<(u64, String, bool)>,
    pub(super) region: Region,
    /// The account with which this tablet replicates.
    pub(super) replication_user: String,
    pub(super) owner: String,
    pub(super) service: Service,
    pub(super) pool: AdminPool,
    guard: watch::Receiver<Option<Status>>,
    /// The guard's last status. It is kept while no guard answers, because only a guard starts or stops mysqld.
    status: Status,
    guard_missing: Option<Instant>,
    guard_program: Option<(PathBuf, PathBuf)>,
    boot_id: String,
    /// The last incarnation of mysqld that answered a query.
    answered: Option<Incarnation>,
    /// The state before this agent started mysqld, until that answers.
    pub(super) before_start: Option<SchemaDirectories>,
    /// When the first of the consecutive unanswered queries to mysqld was sent.
    unanswered: Option<Instant>,
    /// When a query last failed, if this incarnation of mysqld had answered before.
    silent: Option<Instant>,
    refusal: StartupError,
    known: status::PreviousPoll,
    source: Source,
    old_server: Asking,
    pub(super) users: Users,
    events: Events,
    pub(super) locks: Locks,
    tables: Tables,
    foreign_keys: ForeignKeys,
    widened: Option<RaisedLimit>,
    /// Runs the writes of the marker files that the guard reads.
    pub(super) marks: DiskWrites,
    pub(super) probes: Arc<Probes>,
}

/// Why the host could not be set up for supervision.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("the boot id of this host cannot be read: {0}")]
    BootId(io::Error),
    #[error(transparent)]
    Init(#[from] crate::mysqld::init::InitError),
    #[error(transparent)]
    MyCnf(#[from] crate::mysqld::my_cnf::MyCnfError),
    #[error(transparent)]
    Binaries(#[from] crate::mysqld::binaries::BinariesError),
    #[error(transparent)]
    Service(#[from] crate::mysqld::service::ServiceError),
    #[error("no guard answers in {}: start vt-mysqld.service", .0.display())]
    NoGuard(PathBuf),
}

/// The status that is assumed until the guard has answered.
fn unheard() -> Status {
    Status {
        guard_pid: 0,
        incarnation: 0,
        server: GuardedServer::Down,
        last_exit: None,
        stop_asked: false,
    }
}

fn boot_id() -> io::Result<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    Ok(text.trim().to_owned())
}

fn own_account(tablet: &TabletConfig, mysqld: &MysqldConfig) -> String {
    let at = Endpoint {
        host: tablet.host.clone(),
        port: mysqld.port,
    };
    replication_user(&tablet.alias, &at)
}

impl Host {
    /// Finds mysqld, checks the data directory, and finds or starts the guard. `guard_program` is the guard's program
    /// and configuration file; if it is `None`, something else must start the guard.
    pub async fn open(
        config: &Config,
        tablet: &TabletConfig,
        mysqld: &MysqldConfig,
        guard_program: Option<(PathBuf, PathBuf)>,
        users: KnownUsers,
        cancel: CancellationToken,
    ) -> Result<Self, HostError> {
        let boot_id = boot_id().map_err(HostError::BootId)?;
        let binaries = Binaries::find(mysqld.prefix.as_deref()).await?;
        let layout = Layout::new(&config.data_dir, Some(&mysqld.data_dir));
        let settings = Settings {
            layout: layout.clone(),
            version: binaries.version,
            server_id: tablet.alias.server_id(),
            host: tablet.host.clone(),
            port: mysqld.port,
            innodb_buffer_pool_size: mysqld.innodb_buffer_pool_size.clone(),
            include: mysqld.include.clone(),
            tls: config.server_files().cloned(),
            user: default_user(&config.data_dir),
        };
        let service = Service::new(&layout);
        let guard = service.watch();
        let credentials = config.credentials.clone();
        let writer = Writer {
            socket: layout.socket(),
            password: credentials.admin.clone(),
            alias: tablet.alias.clone(),
            conn: None,
        };
        let admin = credentials.admin.clone();
        let mut host = Self {
            locks: Locks::start(layout.socket(), admin, mysqld.applier_wait_max),
            pool: AdminPool::new(layout.socket(), credentials.admin.clone()),
            passwords: Passwords::from(&*credentials.file()),
            server_ca: config.server_ca().map(Path::to_owned),
            channel_login: None,
            region: Region::new(tablet, users.snapshots.clone()),
            events: Events::start(layout.socket(), credentials.clone(), users.clone()),
            credentials,
            replication_user: own_account(tablet, mysqld),
            owner: tablet.alias.to_string(),
            known: status::PreviousPoll::default(),
            source: Source::default(),
            old_server: Asking::default(),
            users: Users::new(users, tablet.replica_set.clone()),
            tables: Tables::default(),
            foreign_keys: ForeignKeys::new(config),
            widened: None,
            marks: DiskWrites::default(),
            probes: Arc::new(Probes::start(layout.clone(), writer, cancel)),
            layout,
            settings,
            template: mysqld.template_dir.clone(),
            binaries,
            service,
            guard,
            status: unheard(),
            guard_missing: None,
            guard_program,
            boot_id,
            refusal: StartupError::default(),
            answered: None,
            before_start: None,
            unanswered: None,
            silent: None,
        };
        host.init().check()?;
        host.status = host.find_guard().await?;
        Ok(host)
    }

    async fn find_guard(&mut self) -> Result<Status, HostError> {
        if let Some((program, config)) = &self.guard_program {
            return Ok(self.service.ensure_guard(program, config).await?);
        }
        let mut guard = self.guard.clone();
        let answered = timeout(GUARD_START_LIMIT, guard.wait_for(Option::is_some)).await;
        match answered {
            Ok(Ok(status)) => status
                .clone()
                .ok_or_else(|| HostError::NoGuard(self.layout.data_dir.clone())),
            _ => Err(HostError::NoGuard(self.layout.data_dir.clone())),
        }
    }

    pub(super) fn init(&self) -> Init<'_> {
        Init {
            settings: &self.settings,
            binaries: &self.binaries,
            passwords: &self.passwords,
            owner: &self.owner,
            template: self.template.as_deref(),
        }
    }

    pub(super) fn guard_events(&self) -> watch::Receiver<Option<Status>> {
        self.guard.clone()
    }

    /// Whether the guard's status has changed since the last observation.
    pub(super) fn guard_has_spoken(&self) -> bool {
        self.guard.has_changed().unwrap_or(true)
    }

    /// False only while mysqld is running but has not answered since it started.
    pub(super) fn is_answering(&self) -> bool {
        let life = Incarnation(self.status.incarnation);
        self.status.pid().is_none() || self.answered == Some(life)
    }

    /// mysqld's incarnation number, from the guard's latest status.
    pub(super) fn incarnation(&self) -> u64 {
        self.status.incarnation
    }

    /// Waits until the guard's pushed status satisfies `says`, so that the next observation reflects the action.
    pub(super) async fn heard(&mut self, says: impl Fn(&Status) -> bool) {
        let mut guard = self.guard.clone();
        let said = guard.wait_for(|status| status.as_ref().is_some_and(&says));
        // This timeout is shorter than that of the calling action. A late status is picked up when it arrives.
        let _ = timeout(WORD_LIMIT, said).await;
    }

    /// Observes the current state of the guard, mysqld and the disk.
    pub(super) async fn observe(&mut self, interest: &Interest) -> Observed {
        self.hear_guard().await;
        let mut observed = Observed {
            boot_id: self.boot_id.clone(),
            process: Process::Absent,
            incarnation: Incarnation(self.status.incarnation),
            fence_marker: fence_epoch(&self.layout.data_dir),
            role_marker: Marker::PrimaryOpen.is_set(&self.layout.data_dir),
            server: None,
            unresponsive_ms: None,
            disk_free_bytes: None,
            write_probe: None,
            disk_probe: None,
            lost: Default::default(),
            stop_asked: self.status.stop_asked,
            users: Default::default(),
            not_copied: Default::default(),
            starved: false,
            has_undone_rename: false,
            has_loaded_foreign_keys: false,
        };
        self.probes.look(&mut observed);
        note_process(&mut observed, &self.status);
        if self.answered != Some(observed.incarnation) {
            let log = self.layout.error_log();
            self.refusal
                .explain(&mut observed.process, observed.incarnation, &log);
        }
        if !is_up(&observed.process)
            && let Some(process) = without_data(&self.layout, observed.incarnation)
        {
            observed.process = process;
        }
        if !is_up(&observed.process) {
            self.forget_exited_mysqld();
            return observed;
        }
        let life = observed.incarnation;
        let asked = Instant::now();
        let answer = self.question(life, interest).await;
        match answer {
            Ok(_) if self.has_recovered_ddl() => {
                tracing::info!("crash recovery has moved table files; mysqld must be restarted");
                observed.has_undone_rename = true;
            }
            Ok(server) => {
                self.unanswered = None;
                self.before_start = None;
                observed.has_loaded_foreign_keys = self.foreign_keys.look(life, &server);
                observed.server = Some(server);
                observed.starved = self.known.senders.is_busy();
                let socket = self.layout.socket();
                observed.users = self.users.look(life, &socket, &self.credentials);
                observed.not_copied = self.tables.look(life, &socket, &self.credentials.admin);
                self.answered = Some(life);
                self.pool.keep_spare().await;
            }
            Err(error) => {
                tracing::debug!(%error, "mysqld does not answer");
                let since = *self.unanswered.get_or_insert(asked);
                let has_answered = self.answered == Some(life);
                observed.unresponsive_ms = has_answered.then(|| elapsed_ms(since));
                observed.starved = self.status.pid().is_some_and(wants_processor);
            }
        }
        self.probes.look(&mut observed);
        observed
    }

    fn forget_exited_mysqld(&mut self) {
        self.pool.clear();
        self.foreign_keys.forget();
        self.forget_schemas();
        self.silent = None;
        self.unanswered = None;
    }

    fn has_recovered_ddl(&self) -> bool {
        let before = self.before_start.as_ref();
        before.is_some_and(|it| *it != SchemaDirectories::read(&self.layout.mysql_dir))
    }

    /// Clears the cached schemas, because background work may have changed them.
    pub(super) fn forget_schemas(&mut self) {
        self.known.schemas.forget();
    }

    /// Adds the source's GTID set to the observation if this replica may have lost transactions that it acknowledged.
    pub(super) fn ask_source(&mut self, observed: &mut Observed, state: &Persisted) {
        let life = observed.incarnation;
        let server = observed.server.as_mut();
        let server = server.filter(|it| state.is_amnesiac(&self.boot_id, Some(&it.server_uuid)));
        let channel = server.and_then(|server| server.channel.as_mut());
        match channel.filter(|it| it.foreign.is_none()) {
            Some(channel) => self.source.look(
                channel,
                life,
                &self.credentials.replication,
                self.server_ca.as_deref(),
            ),
            None => self.source = Source::default(),
        }
    }

    /// Updates the heartbeat writer, the lock monitor and the event scheduling task with this tablet's current role.
    pub(super) fn note_serving(
        &self,
        observed: &Observed,
        report: &Report,
        desired: Option<&Desired>,
    ) {
        self.probes.note_serving(observed, report.serving.is_some());
        self.locks.note(observed, desired.map(|it| &it.goal));
        // Event scheduling is left as it is if mysqld does not answer, or is a primary without a desired state.
        match (report.serving, desired) {
            (None, _) if observed.server.is_some() => self.events.order(Duty::None),
            // A replica set without shards may be a clone with its source's scheduled events, which must not run here.
            (Some(_), Some(it))
                if it.follow.is_some()
                    || matches!(&it.goal, Goal::Primary { schemas, .. } if schemas.is_empty()) =>
            {
                self.events.order(Duty::Notes(observed.incarnation))
            }
            (Some(_), Some(_)) => self.events.order(Duty::Runs(observed.incarnation)),
            _ => {}
        }
    }

    /// Adds the status of the source outside the cluster to the observation, while this tablet replicates from one.
    pub(super) fn ask_old_server(&mut self, observed: &mut Observed, follow: Option<&Follow>) {
        let server = observed.server.as_mut();
        match (
            server.and_then(|it| it.channel.as_mut()?.foreign.as_mut()),
            follow,
        ) {
            (Some(foreign), Some(follow)) => {
                foreign.said = self.old_server.look(follow, &self.layout)
            }
            _ => self.old_server = Asking::default(),
        }
    }

    fn may_only_be_slow(&self) -> bool {
        let is_long = |since: Instant| since.elapsed() >= LONG_SILENCE;
        self.unanswered.is_some_and(is_long) || self.status.pid().is_some_and(wants_processor)
    }

    /// Queries mysqld with a timeout. One that just failed to answer is skipped, so that fencing is not delayed.
    async fn question(
        &mut self,
        life: Incarnation,
        interest: &Interest,
    ) -> Result<vt_agent_core::Server, String> {
        let limit = match self.silent {
            Some(asked) if asked.elapsed() < SILENT_PAUSE => {
                return Err("it did not answer a moment ago".to_owned());
            }
            // Use the full timeout again, so that a slow mysqld is not mistaken for a hung one.
            Some(_) if self.may_only_be_slow() => ASK_LIMIT,
            Some(_) => SILENT_LIMIT,
            None => ASK_LIMIT,
        };
        let answer = match timeout(limit, self.ask(interest)).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            // The connection is dropped together with its timed-out query.
            Err(_) => Err(format!("no answer within {} ms", limit.as_millis())),
        };
        let has_answered = self.answered == Some(life);
        self.silent = (has_answered && answer.is_err()).then(Instant::now);
        answer
    }

    async fn ask(
        &mut self,
        interest: &Interest,
    ) -> Result<vt_agent_core::Server, status::StatusError> {
        let conn = self.pool.main().await?;
        let known = &mut self.known;
        let mut server = status::observe(conn, interest, &self.replication_user, known).await?;
        let password = self.credentials.replication.expose();
        // An acker is not interrupted for this.
        let is_compressed = self.region.is_standby() && !server.replica_semi_sync;
        let login = Some((self.status.incarnation, password.to_owned(), is_compressed));
        let ca = self.server_ca.as_deref();
        let channel = server.channel.as_mut().filter(|it| it.foreign.is_none());
        if let Some(channel) = channel.filter(|_| self.channel_login != login) {
            if control::logs_in_with(conn, password, Link { ca, is_compressed }).await? {
                self.channel_login = login
            } else {
                // This makes the supervisor reconfigure the replication channel, which keeps the relay log.
                channel.own_account = false
            }
        }
        reserved_connections::keep(conn, &mut self.widened, known.connections).await?;
        Ok(server)
    }

    /// Reads the guard's latest status. Restarts a missing guard if this agent is responsible for starting it.
    async fn hear_guard(&mut self) {
        let newest = self.guard.borrow_and_update().clone();
        if let Some(status) = newest {
            self.status = status;
            self.guard_missing = None;
            return;
        }
        let missing = *self.guard_missing.get_or_insert_with(Instant::now);
        if missing.elapsed() < GUARD_PATIENCE {
            return;
        }
        self.guard_missing = None;
        match &self.guard_program {
            Some((program, config)) => match self.service.ensure_guard(program, config).await {
                Ok(status) => self.status = status,
                Err(error) => tracing::error!(%error, "mysqld is running without a guard"),
            },
            None => tracing::error!("no guard answers: start vt-mysqld.service"),
        }
    }
}

/// Copies mysqld's process state and start count from the guard's status into `observed`.
pub(super) fn note_process(observed: &mut Observed, status: &Status) {
    observed.incarnation = Incarnation(status.incarnation);
    observed.process = match &status.server {
        GuardedServer::Running { .. } | GuardedServer::Stopping { .. } => Process::Up,
        GuardedServer::Down => Process::Down {
            how: status.last_exit.as_ref().map(|exit| exit.how.clone()),
        },
    };
    if !is_up(&observed.process) {
        observed.server = None;
    }
}

/// The process state if the data directory is missing. Once mysqld has run, that may just be an unmounted volume, so a
/// new directory is created only after an operator has declared the data lost.
fn without_data(layout: &Layout, incarnation: Incarnation) -> Option<Process> {
    let dir = layout.mysql_dir.display();
    let why = match layout.is_prepared() {
        Ok(true) => return None,
        Ok(false) if incarnation == Incarnation::ZERO || layout.given_up().exists() => {
            return Some(Process::Absent);
        }
        Ok(false) => format!(
            "this tablet's data is missing in {dir}: mount its volume; if the data is permanently lost, create the file {} to have it \
             copied from the primary",
            layout.given_up().display()
        ),
        Err(error) => {
            format!("cannot access this tablet's data directory {dir}: {error}")
        }
    };
    Some(Process::Held { why })
}

/// The contents of the fence marker: the epoch for the agent, and an explanation for operators.
pub(super) fn fence_text(epoch: Epoch) -> String {
    format!(
        "epoch {epoch}\nmysqld must not start until the coordinator reports which transactions the new primary has.\n"
    )
}

/// The epoch in the fence marker file, or `None` without the file. An unreadable epoch is returned as 0.
fn fence_epoch(data_dir: &Path) -> Option<Epoch> {
    if !Marker::Fence.is_set(data_dir) {
        return None;
    }
    let text = Marker::Fence
        .text(data_dir)
        .ok()
        .flatten()
        .unwrap_or_default();
    let epoch = text
        .lines()
        .next()
        .and_then(|line| line.strip_prefix("epoch "))
        .and_then(|number| number.trim().parse().ok());
    Some(Epoch(epoch.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysqld::OWNER_FILE;

    #[test]
    fn a_missing_data_directory_is_not_reinitialised_until_an_operator_accepts_the_loss() {
        let host = tempfile::tempdir().unwrap();
        let volume = host.path().join("volume");
        let layout = Layout::new(host.path(), Some(&volume));
        let found = |life: u64| without_data(&layout, Incarnation(life));
        let is_held = |process: Option<Process>, text: &str| match process {
            Some(Process::Held { why }) => assert!(why.contains(text), "{why}"),
            other => panic!("{other:?}"),
        };
        assert_eq!(found(0), Some(Process::Absent), "a new host");
        is_held(found(3), "data is missing");
        fs::create_dir(&volume).unwrap();
        assert_eq!(found(0), Some(Process::Absent));
        is_held(found(3), "data is missing");
        fs::write(layout.given_up(), "").unwrap();
        assert_eq!(found(3), Some(Process::Absent), "given up");
        fs::write(volume.join(OWNER_FILE), "").unwrap();
        assert_eq!(found(3), None);
        fs::remove_dir_all(&volume).unwrap();
        fs::write(&volume, "no directory").unwrap();
        is_held(found(3), "cannot access");
    }
}
