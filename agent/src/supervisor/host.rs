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
    is_up,
    locks::Locks,
    probes::Probes,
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
    },
    replication::{
        control,
        old_server::Asking,
        source::Source,
        status::{self, Interest},
    },
};

/// A guard that does not answer so long is started anew.
const GUARD_PATIENCE: Duration = Duration::from_millis(500);
/// How long the agent waits at its start for a guard that is somebody else's to start.
const GUARD_START_LIMIT: Duration = Duration::from_secs(60);
/// A start or an exit is pushed within milliseconds; a kill takes as long as mysqld's memory takes to be given back.
const WORD_LIMIT: Duration = Duration::from_secs(8);
/// One observation of a mysqld that is well, also on a busy host.
const ASK_LIMIT: Duration = Duration::from_secs(1);
/// One that was silent when asked last: whoever orders it fenced must not wait for it.
const SILENT_LIMIT: Duration = Duration::from_millis(200);
/// Whoever orders it fenced has done so by then.
const LONG_SILENCE: Duration = Duration::from_secs(10);
/// Between two questions to a silent one.
const SILENT_PAUSE: Duration = Duration::from_millis(300);

/// The parts.
pub struct Host {
    pub(super) layout: Layout,
    pub(super) settings: Settings,
    template: Option<PathBuf>,
    pub(super) binaries: Binaries,
    pub(super) passwords: Passwords,
    pub(super) credentials: Credentials,
    /// The CAs that verify other tablets. None: any certificate is accepted.
    pub(super) server_ca: Option<PathBuf>,
    /// The life of mysqld in which its channel is known to have `server_ca`, and this password.
    pub(super) channel_login: Option<(u64, String)>,
    /// The account with which this tablet replicates.
    pub(super) replication_user: String,
    pub(super) owner: String,
    pub(super) service: Service,
    pub(super) pool: AdminPool,
    guard: watch::Receiver<Option<Status>>,
    /// The last word of a guard, kept while none answers: nobody else starts or ends mysqld for us.
    status: Status,
    guard_missing: Option<Instant>,
    guard_program: Option<(PathBuf, PathBuf)>,
    boot_id: String,
    /// The life of mysqld that has answered.
    answered: Option<Incarnation>,
    /// When the first question was asked to which there is no answer.
    unanswered: Option<Instant>,
    /// It has answered in this life, and was asked in vain then.
    silent: Option<Instant>,
    refusal: StartupError,
    known: status::PreviousPoll,
    source: Source,
    old_server: Asking,
    pub(super) users: Users,
    events: Events,
    pub(super) locks: Locks,
    tables: Tables,
    widened: Option<RaisedLimit>,
    /// What is written to the agent's directory for the guard.
    pub(super) marks: DiskWrites,
    pub(super) probes: Arc<Probes>,
}

/// Why there is nothing to supervise.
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

/// What is known of a guard that has not spoken.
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

/// The account with which this tablet replicates.
fn own_account(tablet: &TabletConfig, mysqld: &MysqldConfig) -> String {
    let at = Endpoint {
        host: tablet.host.clone(),
        port: mysqld.port,
    };
    replication_user(&tablet.alias, &at)
}

impl Host {
    /// Finds mysqld, checks what is there, and finds or starts the guard. `guard_program` is the program and the configuration
    /// to start a guard with; without it the guard is somebody else's to start.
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
            events: Events::start(layout.socket(), credentials.clone(), users.clone()),
            credentials,
            replication_user: own_account(tablet, mysqld),
            owner: tablet.alias.to_string(),
            known: status::PreviousPoll::default(),
            source: Source::default(),
            old_server: Asking::default(),
            users: Users::new(users, tablet.replica_set.clone()),
            tables: Tables::default(),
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

    /// The guard's words, as they come.
    pub(super) fn guard_events(&self) -> watch::Receiver<Option<Status>> {
        self.guard.clone()
    }

    /// Whether the guard has said something since the last observation.
    pub(super) fn guard_has_spoken(&self) -> bool {
        self.guard.has_changed().unwrap_or(true)
    }

    /// Whether the last observation was answered.
    pub(super) fn is_answering(&self) -> bool {
        let life = Incarnation(self.status.incarnation);
        self.status.pid().is_none() || self.answered == Some(life)
    }

    /// The life of mysqld, by the guard's last word.
    pub(super) fn incarnation(&self) -> u64 {
        self.status.incarnation
    }

    /// Waits until the guard's pushed word says what its answer said already, so that the next observation does too.
    pub(super) async fn heard(&mut self, says: impl Fn(&Status) -> bool) {
        let mut guard = self.guard.clone();
        let said = guard.wait_for(|status| status.as_ref().is_some_and(&says));
        // The action's own limit is the longer one; a late word is taken when it comes.
        let _ = timeout(WORD_LIMIT, said).await;
    }

    /// Everything that is known now.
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
            self.pool.clear();
            self.forget_schemas();
            self.silent = None;
            self.unanswered = None;
            return observed;
        }
        let life = observed.incarnation;
        let asked = Instant::now();
        let answer = self.question(life, interest).await;
        match answer {
            Ok(server) => {
                self.unanswered = None;
                observed.server = Some(server);
                let socket = self.layout.socket();
                observed.users = self.users.look(life, &socket, &self.credentials);
                let admin = &self.credentials.admin;
                observed.not_copied = self.tables.look(life, &socket, admin);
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

    /// The next look asks for them: work has changed them, or may have.
    pub(super) fn forget_schemas(&mut self) {
        self.known.schemas.forget();
    }

    /// A replica that may lack what it acknowledged is compared with its source.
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

    /// Tells the tasks beside the loop whether they may write, and what depends on the applier.
    pub(super) fn note_serving(
        &self,
        observed: &Observed,
        report: &Report,
        desired: Option<&Desired>,
    ) {
        self.probes.note_serving(observed, report.serving.is_some());
        self.locks.note(observed, desired.map(|it| &it.goal));
        // What it was told last holds for a mysqld that is silent, or is open while no coordinator answers.
        match (report.serving, desired) {
            (None, _) if observed.server.is_some() => self.events.order(Duty::None),
            // A replica set without shards may be a clone that still has another's events.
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

    /// Adds what the old server says of itself, while this tablet follows one.
    pub(super) fn ask_old_server(&mut self, observed: &mut Observed, follow: Option<&Follow>) {
        let server = observed.server.as_mut();
        match (
            server.and_then(|it| it.channel.as_mut()?.foreign.as_mut()),
            follow,
        ) {
            (Some(foreign), Some(follow)) => foreign.said = self.old_server.look(follow),
            _ => self.old_server = Asking::default(),
        }
    }

    fn is_silent_for_long(&self) -> bool {
        let unanswered = self.unanswered;
        unanswered.is_some_and(|since| since.elapsed() >= LONG_SILENCE)
    }

    /// Asks within a limit. A mysqld that was silent a moment ago is not waited for again: an order to fence it comes first.
    async fn question(
        &mut self,
        life: Incarnation,
        interest: &Interest,
    ) -> Result<vt_agent_core::Server, String> {
        let limit = match self.silent {
            Some(asked) if asked.elapsed() < SILENT_PAUSE => {
                return Err("it did not answer a moment ago".to_owned());
            }
            // One that is only slow answers by then, and shall not be taken for one that hangs.
            Some(_) if self.is_silent_for_long() => ASK_LIMIT,
            Some(_) => SILENT_LIMIT,
            None => ASK_LIMIT,
        };
        let answer = match timeout(limit, self.ask(interest)).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            // The connection goes with its question.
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
        let login = Some((self.status.incarnation, password.to_owned()));
        let channel = server.channel.as_mut().filter(|it| it.foreign.is_none());
        if let Some(channel) = channel.filter(|_| self.channel_login != login) {
            match control::logs_in_with(conn, password, self.server_ca.as_deref()).await? {
                true => self.channel_login = login,
                // The core then has it configured again, without a loss of the relay log.
                false => channel.own_account = false,
            }
        }
        reserved_connections::keep(conn, &mut self.widened, known.connections).await?;
        Ok(server)
    }

    /// Takes over the guard's newest word; a missing guard is started anew, where it is ours to start.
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

/// The guard's word in the core's terms.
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

/// What keeps mysqld from a start if its data are not there. Once it has run they are missing, for a volume that is not mounted leaves a
/// directory that is absent or empty: others are made in their place only when an operator has given them up.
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

/// What a fence marker says to people and to us.
pub(super) fn fence_text(epoch: Epoch) -> String {
    format!(
        "epoch {epoch}\nmysqld must not start until the coordinator reports which transactions the new primary has.\n"
    )
}

/// The epoch of the marker; one without a readable epoch fences all the same, for no epoch that anybody waits for.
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
    fn data_that_are_missing_are_not_made_anew() {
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
