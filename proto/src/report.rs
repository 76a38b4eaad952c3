//! An agent's report on the state of its host. Health data is never written to the Raft log; only decisions are.

pub use crate::wire::{LockHolder, LockQueue, SchemaResult};
use crate::{
    epoch::{Epoch, Generation, Incarnation},
    follow::Followed,
    gtid::GtidSet,
    task::TaskReports,
    topology::{Endpoint, Tablet},
};

/// The state of the supervised mysqld, according to the guard and the agent's probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MysqldState {
    /// mysqld has not started yet, or its data directory is being initialized.
    Starting,
    /// mysqld responds on the administrative connection.
    Running,
    /// The process exists, but does not respond in time on the administrative connection.
    Unresponsive { since_ms: u64 },
    /// The guard saw mysqld exit, so it is certainly not running, and it will not restart by itself.
    Exited { how: String },
    /// mysqld is kept stopped: to block writes, or after a crash loop or refused start. `why` gives cause and remedy.
    Held { why: String },
}

impl std::fmt::Display for MysqldState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Starting => f.write_str("starting"),
            Self::Running => f.write_str("running"),
            Self::Unresponsive { since_ms } => write!(f, "unresponsive for {since_ms} ms"),
            Self::Exited { how } => write!(f, "down: {how}"),
            Self::Held { why } => write!(f, "kept down: {why}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadState {
    Off,
    /// The thread is running, and will reconnect and acknowledge writes. It does not count as stopped.
    Connecting,
    On,
}

/// MySQL serves one CLONE at a time, and refuses the other tablets with this error. It only means that they must wait.
pub const DONOR_IS_BUSY: &str = "Too many concurrent clone";
/// A replica that gets no heartbeat for this long has lost its source. Heartbeats are sent every 200 ms.
pub const HEARTBEAT_AGE_MS: u64 = 1_000;
/// After two missed heartbeats a replica reports often again, so that the leader watches its primary in time.
const CALM_HEARTBEAT_AGE_MS: u64 = 600;
/// How much later than usual a quiet tablet sends its next report. That is still before the leader would ping it.
pub const QUIET_MS: u64 = 4_500;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    pub source: Endpoint,
    pub io: ThreadState,
    pub sql: ThreadState,
    /// The time since the last heartbeat or event from the source.
    pub heartbeat_age_ms: Option<u64>,
    /// How far the applier lags behind the source.
    pub lag_ms: Option<u64>,
    pub error: Option<String>,
    /// The UUID of the server that the last replication connection reached.
    pub source_uuid: Option<String>,
    /// The applier has stopped on an error, and restarting it has not helped. Only replacing the data would.
    pub stuck: bool,
    pub applier_error: Option<String>,
}

impl Replication {
    /// Whether the IO thread is connected and has had a recent heartbeat from the source.
    pub fn hears_source(&self) -> bool {
        self.io == ThreadState::On
            && self
                .heartbeat_age_ms
                .is_none_or(|age| age <= HEARTBEAT_AGE_MS)
    }
}

/// The GTID sets of a tablet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GtidPosition {
    pub executed: GtidSet,
    /// The union of the retrieved and executed GTID sets.
    pub received: GtidSet,
}

/// Why the agent's test write does not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCause {
    /// The write hangs for an unknown reason, such as a stalled disk, locks inside mysqld or overload.
    Unknown,
    /// The write is in the binary log and awaits semi-sync acknowledgements: the replicas are at fault, not this host.
    Acknowledgements,
    /// mysqld waits for space on its disk.
    DiskSpace,
    /// mysqld answered with an error; nothing hangs.
    Refused,
}

/// A test write that has not succeeded within one second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteFailure {
    /// The time since the first unsuccessful write began.
    pub since_ms: u64,
    pub cause: WriteCause,
    pub detail: String,
}

/// The result of the agent's small test writes to an open primary. They are replicated and acknowledged like any other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteProbe {
    pub success_age_ms: Option<u64>,
    pub failure: Option<WriteFailure>,
}

/// The result of a synchronous test write to mysqld's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    Good,
    /// The write of a block has not completed within one second.
    Stalled,
    Full,
    Failed,
}

/// The status of the agent's synchronous test writes to mysqld's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskProbe {
    pub state: DiskState,
    pub success_age_ms: Option<u64>,
    /// The error of a failed write; otherwise empty.
    pub detail: String,
}

/// Transactions that were cut from the binary log of a former primary, and saved on its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostTransactions {
    /// The epoch (the former primary's term) in which the transactions were lost.
    pub epoch: Epoch,
    pub gtids: GtidSet,
    pub transactions: u64,
    /// The size of the saved binary log fragment.
    pub bytes: u64,
    /// When the transactions were cut, in UTC and RFC 3339 format. Empty if their description file cannot be read.
    pub cut_at: String,
    /// The directory on the host in which the transactions are saved.
    pub directory: String,
    /// Whether the directory also has the rows in human-readable form.
    pub readable: bool,
}

/// The lost transactions saved on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// The most recently saved sets of lost transactions, oldest first.
    pub kept: Vec<LostTransactions>,
    /// The number of older entries that are not listed.
    pub left_out: u32,
}

/// An agent's report of its host's state at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The reporting tablet, as its configuration describes it.
    pub tablet: Tablet,
    /// The kernel's boot id, which distinguishes a host reboot from an agent restart.
    pub boot_id: String,
    /// The highest epoch that the agent has recorded on disk. It will not replicate from a primary of an older one.
    pub promised: Epoch,
    /// The generation of the desired state that the agent is acting on.
    pub generation: Generation,
    pub mysqld: MysqldState,
    pub incarnation: Incarnation,
    pub server_uuid: Option<String>,
    pub gtid: Option<GtidPosition>,
    pub replication: Option<Replication>,
    pub super_read_only: Option<bool>,
    pub semi_sync_source: Option<bool>,
    pub semi_sync_replica: Option<bool>,
    /// The agent's recorded epoch at the time when it verified that the replication IO thread was stopped, before it
    /// read `gtid`. `None` while any replication channel runs.
    pub revoked: Option<Epoch>,
    /// The epoch in which the tablet is fenced: it accepts no writes, has no waiting commit and will not reopen, so
    /// `gtid` is final.
    pub fenced: Option<Epoch>,
    /// The version of the switchover order (`Demote`) under which mysqld became read-only and `gtid` was read.
    pub demoted: Option<Generation>,
    /// The version of the desired state under which this replica has finished preparing to become primary.
    pub prepared: Option<Generation>,
    /// The epoch in which the tablet takes writes as primary. Set once a replica has acknowledged its first write.
    pub serving: Option<Epoch>,
    /// The version of the saved order to stop replicating (`Revoke`) under which the IO thread was verified as stopped.
    /// The agent no longer obeys older orders.
    pub silent: Option<Generation>,
    /// The version of the desired state that asked this primary for a test write, once that write was acknowledged.
    pub confirmed: Option<Generation>,
    /// The version of the desired state whose `locked_out` accounts this primary has locked and disconnected. That
    /// state is saved on disk, so the lockout lasts until a later one lifts it.
    pub locked_out: Option<Generation>,
    /// The tablet may have lost writes that it acknowledged: its host rebooted since it last caught up with a primary.
    pub amnesiac: bool,
    /// The tablet's data must be replaced by a clone of the primary, and has not been yet.
    pub awaits_copy: bool,
    pub schema_results: Vec<SchemaResult>,
    /// It is a primary that has yet to create a schema of its desired state.
    pub lacks_schemas: bool,
    /// The reason why the agent makes no progress towards the desired state, if any.
    pub blocked: Option<String>,
    /// Free space of the data directory's file system.
    pub disk_free_bytes: Option<u64>,
    /// The result of the test writes. `None` unless the tablet is an open primary, and from agents that do not probe.
    pub write_probe: Option<WriteProbe>,
    /// The result of the disk probe. `None` before its first result, and from agents that do not probe.
    pub disk_probe: Option<DiskProbe>,
    /// The lost transactions that are saved on this host and have not been deleted yet.
    pub lost: Vec<LostTransactions>,
    /// How many older sets of lost transactions the list `lost` omits.
    pub lost_left_out: u32,
    /// mysqld's parent process was asked to stop, and is waiting for a switchover away from this primary.
    pub stop_asked: bool,
    /// The MySQL version as a number: 8.4.3 is 80403. `None` if mysqld does not respond or the agent does not send it.
    pub mysql_version: Option<u32>,
    /// Transactions whose commit is in progress. `None` if mysqld does not respond or the agent does not report them.
    pub committing: Option<GtidSet>,
    pub atomic_commits: crate::wire::AtomicCommits,
    /// The first few non-InnoDB tables, whose rows a clone does not copy, as `schema.table (ENGINE)`.
    pub not_copied: Vec<String>,
    /// The tablet's data is a clone that lacks rows of the tables in `not_copied`.
    pub lacks_rows: bool,
    /// The first few tables in which a check found rows that differ from the primary's.
    pub differing_tables: Vec<String>,
    /// The host is short of CPU time, or the binlog dump threads are busy. A late response is then no sign of a failure.
    pub starved: bool,
    pub load: crate::wire::ServerLoad,
    /// The longest wait for a metadata lock, or of the applier for a row lock. `None` if there is none or the agent
    /// does not check. It must not contain the text of statements, which may hold users' data.
    pub lock_queue: Option<Box<LockQueue>>,
    /// The progress of following an external server. `None` unless the tablet follows one or has yet to stop doing so.
    pub followed: Option<Followed>,
    /// The progress of the agent's backup, archive and restore tasks. `None` until it is given some.
    pub tasks: Option<Box<TaskReports>>,
    /// The progress of the workflows that the agent runs.
    pub workflows: Option<Box<crate::wire::WorkflowReports>>,
    /// The next report may come this much later than usual, unless something changes.
    pub quiet_ms: u64,
}

impl Report {
    /// The report of an agent that has observed nothing yet. Tests derive their reports from it.
    pub fn starting(tablet: Tablet) -> Self {
        Self {
            tablet,
            boot_id: "boot".to_owned(),
            promised: Epoch::ZERO,
            generation: Generation::ZERO,
            mysqld: MysqldState::Starting,
            incarnation: Incarnation::ZERO,
            server_uuid: None,
            gtid: None,
            replication: None,
            super_read_only: None,
            semi_sync_source: None,
            semi_sync_replica: None,
            revoked: None,
            fenced: None,
            demoted: None,
            serving: None,
            amnesiac: false,
            awaits_copy: false,
            schema_results: Vec::new(),
            lacks_schemas: false,
            blocked: None,
            disk_free_bytes: None,
            silent: None,
            confirmed: None,
            locked_out: None,
            prepared: None,
            write_probe: None,
            disk_probe: None,
            lost: Vec::new(),
            lost_left_out: 0,
            stop_asked: false,
            mysql_version: None,
            committing: None,
            atomic_commits: Default::default(),
            not_copied: Vec::new(),
            lacks_rows: false,
            starved: false,
            load: Default::default(),
            lock_queue: None,
            differing_tables: Vec::new(),
            followed: None,
            tasks: None,
            workflows: None,
            quiet_ms: 0,
        }
    }

    /// Whether the tablet sees nothing wrong, and runs nothing whose progress the leader waits for.
    pub fn is_calm(&self) -> bool {
        let hears_source = |it: &Replication| {
            it.io == ThreadState::On && it.heartbeat_age_ms <= Some(CALM_HEARTBEAT_AGE_MS)
        };
        self.mysqld == MysqldState::Running
            && self.replication.as_ref().is_none_or(hears_source)
            && self
                .write_probe
                .as_ref()
                .is_none_or(|it| it.failure.is_none())
            && self
                .workflows
                .as_ref()
                .is_none_or(|it| it.reports.is_empty())
            && self.followed.is_none()
            && !(self.has_bad_disk() || self.stop_asked)
    }

    /// For operators: whether the tablet is the open primary of this epoch, also while mysqld is too busy to say so.
    pub fn seems_to_serve(&self, epoch: Epoch) -> bool {
        let is_busy = matches!(self.mysqld, MysqldState::Unresponsive { .. })
            && self
                .write_probe
                .as_ref()
                .is_some_and(|it| it.failure.is_none() || self.starved);
        self.serving == Some(epoch) || is_busy && self.promised == epoch
    }

    /// Whether the last test write to mysqld's disk failed or stalled.
    pub fn has_bad_disk(&self) -> bool {
        self.disk_probe
            .as_ref()
            .is_some_and(|probe| probe.state != DiskState::Good)
    }
}
