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
    /// There is no data directory, and none is expected, so one may be initialised.
    Absent,
    /// mysqld is not running, and only this agent starts it. `how` says how it last exited, if the guard saw that.
    Down { how: Option<String> },
    /// mysqld cannot be started, because its data are missing or unreadable. `why` says which, and what to do.
    Held { why: String },
    /// mysqld is running.
    Up,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channel {
    pub source: Endpoint,
    /// Whether the channel uses this tablet's own account. A channel that came with copied data does not.
    pub own_account: bool,
    /// The `server_uuid` of the source at the last connection. `None` before the first.
    pub source_uuid: Option<String>,
    pub io: ThreadState,
    pub sql: ThreadState,
    pub io_error: Option<(u32, String)>,
    pub sql_error: Option<(u32, String)>,
    /// The source's `gtid_executed` at some point during this connection. Queried only when needed.
    pub source_executed: Option<GtidSet>,
    pub heartbeat_age_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    /// Set if the source is a migration's old server, outside the cluster.
    pub foreign: Option<Box<Foreign>>,
}

/// The state of a replication channel to a migration's old server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Foreign {
    /// The applied position in the old server's binary log. `None` if that server uses GTIDs.
    pub applied: Option<Position>,
    /// The old server's latest status, or the error from querying it. `None` while the query is running.
    pub said: Option<Result<OldServer, String>>,
}

/// The status of a migration's old server. The position is read last, so it is final if the server is read-only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldServer {
    pub read_only: bool,
    pub super_read_only: bool,
    /// Whether the old server is itself a replica, and so receives writes despite `read_only`.
    pub replicates: bool,
    pub position: Position,
}

/// The progress of a schema change, as recorded in the server itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChangeState {
    /// Recorded before the first DDL statement. If no later record follows, the outcome is unknown.
    Started,
    Done,
    Failed {
        error: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schemas {
    /// The desired schemas that exist.
    pub present: BTreeSet<String>,
    /// The state of each schema change, by its id and the schema that it applies to.
    pub changes: BTreeMap<(u64, String), SchemaChangeState>,
}

/// The accounts that this server has for the routers' users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Users {
    /// Whether the accounts differ from the coordinators' records, and need an update.
    pub due: bool,
}

/// Tables of engines other than InnoDB, whose rows CLONE does not copy. They date from before such tables were refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotCopied {
    /// The first few such tables, as `schema.table (ENGINE)`.
    pub tables: Vec<String>,
    /// Whether such a table existed when this server was cloned, and so lost its rows.
    pub lacks_rows: bool,
}

/// mysqld's state, as read on the administrative connection.
///
/// The read-only flags and thread states are read before the GTID sets, so the sets of a read-only server are final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    pub server_uuid: String,
    /// MySQL's numeric version: 8.4.3 is 80403.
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
    /// The id of the newest acker connection. Queried only while commits have been waiting for a long time.
    pub newest_acker: Option<u64>,
    /// Replica-side semi-sync is enabled; it takes effect when the IO thread starts.
    pub replica_semi_sync: bool,
    /// Whether the running IO thread sends semi-sync acknowledgements.
    pub replica_acknowledges: bool,
    pub channel: Option<Channel>,
    pub executed: GtidSet,
    /// The union of the retrieved and the executed GTID sets.
    pub received: GtidSet,
    /// Open transactions of the application's account.
    pub app_transactions: u32,
    pub holders: Holders,
    /// `None` if the schemas were not queried for this observation.
    pub schemas: Option<Schemas>,
}

impl Server {
    /// Whether applications or the applier can change rows. Neither can after a start, until the agent allows it.
    pub fn changes_rows(&self) -> bool {
        let applies = |channel: &Channel| channel.sql != ThreadState::Off;
        !self.read_only || self.channel.as_ref().is_some_and(applies)
    }
}

/// The user locks and running DDL of clients, which a switchover may wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holders {
    /// The number of `GET_LOCK` locks held by active sessions.
    pub user_locks: u64,
    /// For how long the oldest ALTER TABLE, or other DDL, has been running.
    pub ddl_age_s: Option<u64>,
}

/// Everything that is known about this host at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub boot_id: String,
    pub process: Process,
    /// Identifies the current run of mysqld, or the last one if it is down.
    pub incarnation: Incarnation,
    /// The epoch in the fence marker, the file that keeps the guard from starting mysqld.
    pub fence_marker: Option<Epoch>,
    /// Whether the role marker exists, which makes the guard kill mysqld instead of shutting it down.
    pub role_marker: bool,
    /// None while the administrative connection does not answer.
    pub server: Option<Server>,
    /// How long mysqld has been unresponsive, if it responded earlier in this run.
    pub unresponsive_ms: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    /// The result of the agent's heartbeat writes to mysqld. `None` unless it is an open primary.
    pub write_probe: Option<WriteProbe>,
    /// The result of the agent's test writes to mysqld's disk. `None` before the first.
    pub disk_probe: Option<DiskProbe>,
    /// The lost transactions that were cut from the binary log and saved.
    pub lost: Lost,
    /// The guard was told to stop, and is waiting for this primary to switch over.
    pub stop_asked: bool,
    pub users: Users,
    pub not_copied: NotCopied,
    /// The host's CPUs are overloaded or the binlog dump threads are busy, so a slow mysqld may still be healthy.
    pub starved: bool,
    /// Crash recovery has moved table files back, and this mysqld cannot open them. `server` is then `None`.
    pub has_undone_rename: bool,
    /// This run of mysqld has opened all tables with foreign keys. Until then InnoDB can skip cascades and checks.
    pub has_loaded_foreign_keys: bool,
}

impl Observed {
    /// mysqld is known not to run.
    pub fn is_down(&self) -> bool {
        !matches!(self.process, Process::Up)
    }

    /// Whether the last test write to mysqld's disk failed or stalled.
    pub fn has_bad_disk(&self) -> bool {
        self.disk_probe
            .as_ref()
            .is_some_and(|probe| probe.state != DiskState::Good)
    }

    /// Whether the agent's heartbeat write is hanging, for whatever reason.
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
