//! All actions that the core can ask the agent to run, each with its timeout. This module only defines them.

use vt_proto::{
    desired::SchemaTask,
    epoch::{Epoch, Generation, Incarnation},
    follow::Follow,
    gtid::GtidSet,
    topology::Endpoint,
};

use crate::{observed::Observed, persisted::Record};

/// Background work that may wait long for acknowledgements or DDL. It runs on its own connection, concurrently with
/// actions, and one at a time, except for the urgent `Confirm` and `Push` writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Rotate the binary log unless it is short, so that finding a connecting replica's position needs no long scan.
    RotateBinaryLog {
        epoch: Epoch,
        incarnation: Incarnation,
    },
    /// Write the epoch's first row. The write returns once acknowledged, proving that semi-sync works in this epoch.
    TermRow {
        epoch: Epoch,
        incarnation: Incarnation,
    },
    /// Write a row for this desired state. Once it is acknowledged, all earlier transactions are acknowledged too.
    Confirm {
        epoch: Epoch,
        incarnation: Incarnation,
        generation: Generation,
    },
    /// Write a row to release waiting commits after an acker reconnects. The acker does not acknowledge what it
    /// received earlier, but a later acknowledgement covers it. Runs alongside other work, which may be stuck too.
    Push {
        epoch: Epoch,
        incarnation: Incarnation,
        acker: u64,
    },
    CreateSchema {
        name: String,
    },
    /// Record the start of a schema change in the server, run its statements, and record the result.
    SchemaChange(SchemaTask),
}

/// One step that the agent can run on its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write this to disk and fsync it before anything that depends on it.
    Persist(Record),
    /// Save this generation's desired state on disk, so that the agent can start without a coordinator.
    KeepOrder {
        generation: Generation,
    },
    InitialiseDataDirectory,
    StartMysqld,
    /// SIGKILL through the guard. Never a clean shutdown, which would return OK for writes that no replica has.
    KillMysqld,
    /// Make the guard refuse to start mysqld.
    WriteFenceMarker {
        epoch: Epoch,
    },
    RemoveFenceMarker,
    /// Write a marker file that makes the guard kill mysqld when asked to stop it, instead of a clean shutdown.
    WriteRoleMarker,
    RemoveRoleMarker,
    /// With mysqld down, remove this server's writes of `epoch` that are not in `kept` from the binary log, save them,
    /// and give the server a new uuid.
    CutTail {
        kept: GtidSet,
        epoch: Epoch,
    },
    /// Replace all data with a clone of the donor, and give the server a new uuid. The donor must have all local
    /// transactions except `may_lose`. `followed` is the uuid last seen at the donor's address. If the donor now has
    /// another uuid, the transactions of `followed` that it lacks were discarded, and may be lost too.
    Clone {
        donor: Endpoint,
        may_lose: GtidSet,
        followed: Option<String>,
    },
    /// Replace all data with a clone of the migration's old server, and give it this tablet's accounts. The previous
    /// data are set aside.
    CloneOldServer(Box<Follow>),
    /// Create the replication channel to the migration's old server, or stop the existing one, and start from the
    /// applied position.
    FollowOldServer(Box<Follow>),
    /// Disconnect applications: `offline_mode`.
    CutSessions,
    RestoreSessions,
    /// Set `super_read_only=1` with a timeout, making sure that a timed-out statement cannot take effect later.
    CloseServer,
    /// Set `super_read_only=1` for a switchover. Kills open transactions first, and fails if commits are waiting.
    CloseForDemotion,
    /// `super_read_only=0`, `read_only=1`: the agent may write, applications may not.
    OpenForAgent,
    /// Set `read_only=0`, so that applications can write.
    OpenForAll,
    /// Stop the IO thread. On a timeout, kill its connection (a partly received transaction is not needed) and retry.
    StopIoThread,
    StartIoThread,
    StartSqlThread,
    /// Stop both replication threads and remove the channel. The relay log must be fully applied, or recorded as lost.
    ResetReplication,
    /// Configure a channel where there is none, with GTID auto-position.
    ConfigureChannel {
        source: Endpoint,
    },
    /// Change host, port and account only, with the IO thread stopped and the SQL thread running: this keeps the relay log.
    RepointChannel {
        source: Endpoint,
    },
    SetReplicaSemiSync {
        enabled: bool,
    },
    /// Let exactly these replication accounts connect. The statements are not logged, and need no acknowledgement.
    SettleAccounts {
        open: Vec<String>,
    },
    /// Create and update application users' MySQL accounts, unlogged, for as long as the timeout allows.
    SettleUsers,
    /// Lock these accounts. After success they cannot connect, and have no connections left.
    LockOut {
        accounts: Vec<String>,
    },
    EnableSourceSemiSync {
        acks: u32,
    },
    DisableSourceSemiSync,
    /// Start background work, which runs concurrently with later actions.
    StartWork(Work),
}

/// A failed action, with its number of consecutive failures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub action: Action,
    pub error: String,
    pub at_ms: u64,
    pub count: u32,
}

impl Action {
    /// The record to persist after this action succeeds, unless the supervisor returns another one.
    pub fn on_success(&self) -> Option<Record> {
        match self {
            Action::CutTail { .. } => Some(Record::TailCut),
            Action::Clone { .. } | Action::CloneOldServer(_) => Some(Record::Cloned),
            _ => None,
        }
    }

    /// Updates `observed` with the effect of this action's success, if that is predictable, and returns whether it was.
    /// This saves querying mysqld between the steps of a promotion, while writes are waiting.
    pub fn foresee(&self, observed: &mut Observed) -> bool {
        match (self, &mut observed.server) {
            (Action::WriteRoleMarker, _) => observed.role_marker = true,
            (Action::EnableSourceSemiSync { acks }, Some(server)) => {
                server.source_semi_sync = true;
                server.wait_for_replica_count = *acks;
            }
            (Action::OpenForAgent, Some(server)) => {
                server.read_only = true;
                server.super_read_only = false;
            }
            (Action::RepointChannel { source }, Some(server)) => match &mut server.channel {
                Some(channel) => {
                    channel.source = source.clone();
                    channel.own_account = true;
                    // The new source's uuid is unknown until the replica has connected.
                    channel.source_uuid = None;
                }
                None => return false,
            },
            (
                Action::Persist(
                    Record::Promise { .. }
                    | Record::PromiseAsPrimary { .. }
                    | Record::PrimaryshipBegins { .. },
                )
                | Action::StartWork(Work::RotateBinaryLog { .. } | Work::TermRow { .. }),
                _,
            ) => {}
            _ => return false,
        }
        true
    }

    /// The action's timeout: short for fencing, which is urgent, and long for clones, which depend on the data size.
    pub fn limit_ms(&self) -> u64 {
        match self {
            Action::CutSessions => 300,
            // 300 ms for the statement, plus time to confirm that it has ended after a KILL.
            Action::CloseServer | Action::CloseForDemotion => 4_000,
            // Long enough for two STOP REPLICA attempts, each limited to 2 s by `rpl_stop_replica_timeout`.
            Action::StopIoThread => 5_000,
            // A full disk or a lock may block these statements. Clients that need the accounts retry anyway.
            Action::SettleAccounts { .. } | Action::SettleUsers => 3_000,
            Action::KillMysqld => 10_000,
            Action::InitialiseDataDirectory => 900_000,
            // Truncating the binary log may have to read all its files, and to copy the newest.
            Action::CutTail { .. } => 24 * 3_600_000,
            // A stalled clone is aborted separately, so this timeout only has to outlast any clone that progresses.
            Action::Clone { .. } | Action::CloneOldServer(_) => 60 * 24 * 3_600_000,
            // The applier may have to finish a large transaction first.
            Action::FollowOldServer(_) => 3_600_000,
            _ => 5_000,
        }
    }

    /// A short stable word for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Persist(_) => "persist",
            Action::KeepOrder { .. } => "keep-order",
            Action::InitialiseDataDirectory => "initialise-data-directory",
            Action::StartMysqld => "start-mysqld",
            Action::KillMysqld => "kill-mysqld",
            Action::WriteFenceMarker { .. } => "write-fence-marker",
            Action::RemoveFenceMarker => "remove-fence-marker",
            Action::WriteRoleMarker => "write-role-marker",
            Action::RemoveRoleMarker => "remove-role-marker",
            Action::CutTail { .. } => "cut-tail",
            Action::Clone { .. } => "clone",
            Action::CloneOldServer(_) => "clone-old-server",
            Action::FollowOldServer(_) => "follow-old-server",
            Action::CutSessions => "cut-sessions",
            Action::RestoreSessions => "restore-sessions",
            Action::CloseServer => "close-server",
            Action::CloseForDemotion => "close-for-demotion",
            Action::OpenForAgent => "open-for-agent",
            Action::OpenForAll => "open-for-all",
            Action::StopIoThread => "stop-io-thread",
            Action::StartIoThread => "start-io-thread",
            Action::StartSqlThread => "start-sql-thread",
            Action::ResetReplication => "reset-replication",
            Action::ConfigureChannel { .. } => "configure-channel",
            Action::RepointChannel { .. } => "repoint-channel",
            Action::SetReplicaSemiSync { .. } => "set-replica-semi-sync",
            Action::SettleAccounts { .. } => "settle-accounts",
            Action::SettleUsers => "settle-users",
            Action::LockOut { .. } => "lock-out",
            Action::EnableSourceSemiSync { .. } => "enable-source-semi-sync",
            Action::DisableSourceSemiSync => "disable-source-semi-sync",
            Action::StartWork(_) => "start-work",
        }
    }
}
