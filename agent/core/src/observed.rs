//! The observed state of the host at one moment, as plain data. Conclusions are drawn in `claims` and `converge`.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    epoch::{Epoch, Incarnation},
    follow::Position,
    gtid::GtidSet,
    report::{DiskProbe, DiskState, Lost, ThreadState, WriteCause, WriteProbe},
    topology::Endpoint,
};

/// mysqld's process, as the guard knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Process {
    /// There are no data, and none are missing: they may be made.
    Absent,
    /// It does not run and nobody but this agent starts it. `how` tells how its last life ended, if the guard saw that.
    Down { how: Option<String> },
    /// It cannot be started: its data are missing, or nobody can look at them; the text says which and what to do.
    Held { why: String },
    /// It runs.
    Up,
}

/// The replication channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channel {
    pub source: Endpoint,
    /// It connects with the account of this very tablet; one that came with copied data does not.
    pub own_account: bool,
    /// The server that the last connection to the source reached; none before the first.
    pub source_uuid: Option<String>,
    pub io: ThreadState,
    pub sql: ThreadState,
    pub io_error: Option<(u32, String)>,
    pub sql_error: Option<(u32, String)>,
    /// What the source had executed at some moment since this connection began; only asked for while it matters.
    pub source_executed: Option<GtidSet>,
    pub heartbeat_age_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    /// Set where the source is an old server outside the cluster.
    pub foreign: Option<Box<Foreign>>,
}

/// What is known of a channel to an old server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Foreign {
    /// How far its binary log is applied; none where it has GTIDs.
    pub applied: Option<Position>,
    /// What it said a moment ago, or why it did not; none while that is being asked.
    pub said: Option<Result<OldServer, String>>,
}

/// What an old server says of itself. The position is read last, so that it is final where nobody can write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldServer {
    pub read_only: bool,
    /// It gets transactions from a source of its own, whatever `read_only` says.
    pub replicates: bool,
    pub position: Position,
}

/// How far a schema change is, by the record that stands in the server itself beside the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChangeState {
    /// Written before the first statement: without a later word the outcome is unknown, because DDL is not transactional.
    Started,
    Done,
    Failed {
        error: String,
    },
}

/// The schemas of a primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schemas {
    /// Those that exist of the ones that should.
    pub present: BTreeSet<String>,
    /// By the change's id and the schema it applies to.
    pub changes: BTreeMap<(u64, String), SchemaChangeState>,
}

/// The accounts that this server has for the routers' users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Users {
    /// They are not as the coordinators keep them.
    pub due: bool,
}

/// Tables of other engines than InnoDB, as they are there from before these were refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotCopied {
    /// As `schema.table (ENGINE)`; the first few.
    pub tables: Vec<String>,
    /// One of them was there when these data were copied, and lost its rows by that.
    pub lacks_rows: bool,
}

/// What mysqld answers on the administrative connection.
///
/// The read-only flags and the thread states are read before the GTID sets: what is claimed of a closed server is final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    pub server_uuid: String,
    /// As MySQL counts it: 8.4.3 is 80403.
    pub version: Option<u32>,
    /// Transactions whose commits have begun and not returned.
    pub committing: Option<GtidSet>,
    pub read_only: bool,
    pub super_read_only: bool,
    pub offline_mode: bool,
    /// Source-side semi-sync is enabled.
    pub source_semi_sync: bool,
    /// `rpl_semi_sync_source_wait_for_replica_count`.
    pub wait_for_replica_count: u32,
    /// Commits that wait for an acknowledgement; mysqld counts a whole group as one.
    pub wait_sessions: u32,
    /// Replicas that are connected and acknowledge.
    pub ackers: u32,
    /// The number of the newest connection over which a replica acknowledges now; only asked for while commits wait for long.
    pub newest_acker: Option<u64>,
    /// Replica-side semi-sync is enabled; it takes effect when the IO thread starts.
    pub replica_semi_sync: bool,
    /// The running IO thread acknowledges.
    pub replica_acknowledges: bool,
    pub channel: Option<Channel>,
    pub executed: GtidSet,
    /// Retrieved and executed together.
    pub received: GtidSet,
    /// Open transactions of the application's account.
    pub app_transactions: u32,
    pub holders: Holders,
    /// None where the observation is of a time when nobody asked for them.
    pub schemas: Option<Schemas>,
}

/// What clients are in the middle of, besides transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    /// Locks of `GET_LOCK` whose holders are at work.
    pub user_locks: u64,
    /// For how long the oldest ALTER TABLE, or other DDL, has been running.
    pub ddl_age_s: Option<u64>,
}

/// Everything that is known about this host at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The kernel's boot id.
    pub boot_id: String,
    pub process: Process,
    /// The life of mysqld that runs, or that ended last.
    pub incarnation: Incarnation,
    /// The epoch of the fence marker in front of the guard.
    pub fence_marker: Option<Epoch>,
    /// The marker that makes the guard turn a stop into a kill.
    pub role_marker: bool,
    /// None while the administrative connection does not answer.
    pub server: Option<Server>,
    /// mysqld has answered before in this life and is silent since that long.
    pub unresponsive_ms: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    /// What the agent's own writes to mysqld found; none while it is not an open primary.
    pub write_probe: Option<WriteProbe>,
    /// What the agent's own writes to mysqld's disk found; none before the first.
    pub disk_probe: Option<DiskProbe>,
    /// What was cut off the binary log and is kept.
    pub lost: Lost,
    /// The guard was told to end and waits for this primary to hand over.
    pub stop_asked: bool,
    pub users: Users,
    pub not_copied: NotCopied,
    /// The processors are busy with others: whoever is late here may be well.
    pub starved: bool,
}

impl Observed {
    /// mysqld is known not to run.
    pub fn is_down(&self) -> bool {
        !matches!(self.process, Process::Up)
    }

    /// The last write to mysqld's disk did not arrive there.
    pub fn has_bad_disk(&self) -> bool {
        self.disk_probe
            .as_ref()
            .is_some_and(|probe| probe.state != DiskState::Good)
    }

    /// A commit hangs, whatever it waits for.
    pub fn has_hanging_write(&self) -> bool {
        let failure = self
            .write_probe
            .as_ref()
            .and_then(|probe| probe.failure.as_ref());
        failure.is_some_and(|failure| failure.cause != WriteCause::Refused)
    }

    /// The channel, if mysqld answers and has one.
    pub fn channel(&self) -> Option<&Channel> {
        self.server.as_ref()?.channel.as_ref()
    }
}
