//! One simulated host: its mysqld, the guard's markers, and the agent, which is the production core with a modelled I/O
//! layer.
//!
//! That layer works like the real one: it observes, asks `vt-agent-core` for the next action, and executes one action
//! at a time.

use vt_agent_core::{
    Action, Memory, Observed, Persisted, Process, Schemas, Server, alone, converge,
    locks::{APPLIER_WAIT_MS_DEFAULT, Applier, LockWatch},
    report,
};
use vt_proto::{
    desired::Desired,
    epoch::{Epoch, Incarnation},
    report::{Report, ThreadState},
    topology::{Tablet, replication_user},
};

use super::{
    mysqld::{Mysqld, Transaction, What, uuid},
    sabotage::{Claimed, Sabotage, Turn, pretend_drained},
};
use vt_proto::report::DiskState;

/// An agent reports its host as short of CPU time for this long afterwards.
const STARVED_LASTS_MS: u64 = 2_000;

/// The connected semi-sync ackers, as a mysqld sees them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ackers {
    pub count: u32,
    /// The sequence number of the most recent connection of a semi-sync replica.
    pub newest: Option<u64>,
}

/// Whether mysqld's process runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Life {
    Down {
        how: String,
    },
    Starting,
    Up,
    /// The process exists, but does nothing until it is resumed.
    Hung {
        since_ms: u64,
    },
}

/// The agent's process.
#[derive(Clone, Debug)]
pub struct Agent {
    /// Counts the agent's starts, so that actions begun by an earlier process are ignored.
    pub life: u64,
    pub memory: Memory,
    pub desired: Option<Desired>,
    /// The desired state saved before the restart. It is followed until a coordinator sends one.
    pub recalled: Option<Desired>,
    /// The coordinator that the agent is connected to, and the number of that connection.
    pub uplink: Option<(usize, u64)>,
    pub next_coordinator: usize,
    pub busy: bool,
    pub reported_ms: u64,
    pub last_report: Option<Report>,
    pub pace: vt_proto::wire::ReportPace,
}

/// A host with a tablet.
#[derive(Clone, Debug)]
pub struct Host {
    pub index: usize,
    pub tablet: Tablet,
    /// The MySQL account with which this tablet replicates.
    pub account: String,
    pub boot: u64,
    pub persisted: Persisted,
    /// The desired state that the agent has saved on disk.
    pub kept_order: Option<Desired>,
    pub fence_marker: Option<Epoch>,
    pub role_marker: bool,
    pub incarnation: Incarnation,
    pub life: Life,
    pub mysqld: Mysqld,
    pub agent: Option<Agent>,
    pub agent_lives: u64,
    pub connections: u64,
    /// The whole host is paused until this time.
    pub paused_until_ms: u64,
    /// The host is starved of CPU until this time.
    pub slow_until_ms: u64,
    /// From when until when the agent is stopped.
    pub agent_stop: Option<(u64, u64)>,
    /// While true the applier makes no progress.
    pub applier_stalled: bool,
    /// What the agent has seen of mysqld's locks.
    lock_watch: LockWatch,
    pub troubles: HostFaults,
    pub uuids: u64,
    /// The GTID position that a deliberately broken agent reported in a failover, and keeps reporting.
    claimed: Claimed,
}

impl Host {
    pub(super) fn hang_mysqld(&mut self, since_ms: u64) {
        if self.life == Life::Up {
            self.life = Life::Hung { since_ms };
        }
    }

    pub(super) fn wake_mysqld(&mut self) {
        if matches!(self.life, Life::Hung { .. }) {
            self.life = Life::Up;
        }
    }

    /// A host with an initialised data directory, whose mysqld has not been started yet.
    pub fn new(index: usize, tablet: Tablet) -> Self {
        Self {
            index,
            account: replication_user(&tablet.alias, &tablet.mysql),
            tablet,
            boot: 1,
            persisted: Persisted::unknown(),
            kept_order: None,
            fence_marker: None,
            role_marker: false,
            incarnation: Incarnation::ZERO,
            life: Life::Down {
                how: "never started".to_owned(),
            },
            mysqld: Mysqld::new(uuid(index, 1)),
            agent: None,
            agent_lives: 0,
            connections: 0,
            paused_until_ms: 0,
            slow_until_ms: 0,
            agent_stop: None,
            applier_stalled: false,
            lock_watch: LockWatch::default(),
            troubles: HostFaults::none(!index.is_multiple_of(2)),
            uuids: 1,
            claimed: None,
        }
    }

    pub fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.paused_until_ms
    }

    /// When the agent runs again, if it does not now.
    pub fn agent_waits_until(&self, now_ms: u64) -> Option<u64> {
        let stopped_ms = self.agent_stop.map_or(0, |(_, until_ms)| until_ms);
        Some(self.paused_until_ms.max(stopped_ms)).filter(|it| *it > now_ms)
    }

    /// Whether the host is starved of CPU.
    pub fn is_slow(&self, now_ms: u64) -> bool {
        now_ms < self.slow_until_ms
    }

    /// For how long a starved host has had no CPU time. Its processes periodically get a short time slice.
    pub fn waits_since_ms(&self, now_ms: u64) -> Option<u64> {
        const WAIT_MS: u64 = 1_700;
        const TURN_MS: u64 = 200;
        let since_ms = now_ms % WAIT_MS;
        (self.is_slow(now_ms) && since_ms > TURN_MS).then_some(since_ms)
    }

    /// Whether mysqld is up and its host is not paused.
    pub fn is_working(&self, now_ms: u64) -> bool {
        self.life == Life::Up && !self.is_paused(now_ms)
    }

    /// Whether the mysqld process exists, even if it hangs.
    pub fn has_process(&self) -> bool {
        !matches!(self.life, Life::Down { .. })
    }

    /// Replaces the host's disks with empty ones. Only the tablet's alias is kept.
    pub fn reinstall(&mut self) {
        let mut mysqld = Mysqld::new(self.fresh_uuid());
        // Data in flight to the old mysqld must not reach the new one.
        mysqld.connections = self.mysqld.connections + 1;
        *self = Self {
            boot: self.boot + 1,
            mysqld,
            agent_lives: self.agent_lives,
            connections: self.connections,
            uuids: self.uuids,
            ..Self::new(self.index, self.tablet.clone())
        };
    }

    pub fn kill_mysqld(&mut self, how: &str) {
        if self.has_process() {
            self.mysqld.die();
            self.troubles.mysqld_ends();
            self.life = Life::Down {
                how: how.to_owned(),
            };
            // The agent notices that its background work has ended with the server.
            if let Some(agent) = &mut self.agent {
                agent.memory.work = None;
                agent.memory.confirming = None;
            }
        }
    }

    /// A uuid that this host has never had.
    pub fn fresh_uuid(&mut self) -> String {
        self.uuids += 1;
        uuid(self.index, self.uuids)
    }

    /// Whether a client could write to this host now.
    pub fn accepts_clients(&self, now_ms: u64) -> bool {
        let run = &self.mysqld.run;
        self.is_working(now_ms) && !run.read_only && !run.super_read_only && !run.offline_mode
    }

    /// The state of the host, as its agent observes it.
    fn observe(&self, now_ms: u64, ackers: Ackers) -> Observed {
        let hung_ms = match self.life {
            Life::Hung { since_ms } => Some(now_ms.saturating_sub(since_ms)),
            Life::Up => self.waits_since_ms(now_ms),
            _ => None,
        };
        let process = match &self.life {
            Life::Down { .. } if self.incarnation == Incarnation::ZERO => {
                Process::Down { how: None }
            }
            Life::Down { how } => Process::Down {
                how: Some(how.clone()),
            },
            _ => Process::Up,
        };
        Observed {
            boot_id: format!("boot-{}-{}", self.index, self.boot),
            process,
            incarnation: self.incarnation,
            fence_marker: self.fence_marker,
            role_marker: self.role_marker,
            server: (self.life == Life::Up && hung_ms.is_none())
                .then(|| self.server(now_ms, ackers)),
            unresponsive_ms: hung_ms.filter(|ms| *ms > 1_000),
            disk_free_bytes: None,
            write_probe: self.write_probe(now_ms),
            disk_probe: Some(self.disk_probe(now_ms)),
            lost: Default::default(),
            stop_asked: false,
            users: Default::default(),
            not_copied: Default::default(),
            starved: self.is_slow(now_ms.saturating_sub(STARVED_LASTS_MS)),
            has_undone_rename: false,
            // The model has no tables, and counts this wait as a part of the start.
            has_loaded_foreign_keys: true,
        }
    }

    pub(super) fn server(&self, now_ms: u64, ackers: Ackers) -> Server {
        let mysqld = &self.mysqld;
        let run = &mysqld.run;
        let lag_ms = 20 * mysqld.relay.len() as u64;
        let replication = mysqld.replication.as_ref();
        Server {
            server_uuid: mysqld.uuid.clone(),
            read_only: run.read_only,
            super_read_only: run.super_read_only,
            offline_mode: run.offline_mode,
            version: None,
            committing: None,
            source_semi_sync: run.source_semi_sync,
            wait_for_replica_count: run.acks,
            wait_sessions: run.waiters.len() as u32,
            ackers: ackers.count,
            newest_acker: ackers.newest,
            replica_semi_sync: run.replica_semi_sync,
            replica_acknowledges: replication
                .is_some_and(|r| r.acknowledges && r.io != ThreadState::Off),
            channel: mysqld.channel(now_ms, lag_ms),
            executed: mysqld.executed.clone(),
            received: mysqld.received.clone(),
            app_transactions: 0,
            holders: Default::default(),
            schemas: Some(Schemas {
                present: mysqld.schemas.clone(),
                ..Schemas::default()
            }),
        }
    }

    /// Kills clients that block the applier, as the real agent does outside its main loop.
    fn end_readers(&mut self, observed: &Observed, now_ms: u64) {
        let (Some(agent), Some(server)) = (&self.agent, &observed.server) else {
            self.lock_watch = LockWatch::default();
            return;
        };
        let goal = agent.desired.as_ref().map(|desired| &desired.goal);
        let limit_ms = Applier::of(server, goal).limit_ms(APPLIER_WAIT_MS_DEFAULT);
        let locks = self.mysqld.contended_locks();
        if !self.lock_watch.look(&locks, limit_ms, now_ms).is_empty() {
            self.mysqld.run.has_idle_reader = false;
        }
    }

    /// One iteration of the agent's loop: returns the next action and the report. `None` if the agent is not running.
    pub fn think(
        &mut self,
        now_ms: u64,
        ackers: Ackers,
        sabotage: Option<Sabotage>,
    ) -> Option<(Option<Action>, Report)> {
        self.look_at_waiters(now_ms);
        let mut observed = self.observe(now_ms, ackers);
        self.wake_agent(&mut observed, now_ms);
        if sabotage != Some(Sabotage::SpareReaders) {
            self.end_readers(&observed, now_ms);
        }
        let agent = self.agent.as_mut()?;
        let mut desired = agent.desired.clone();
        if sabotage == Some(Sabotage::OpenBeforeDrain) {
            pretend_drained(&mut observed, desired.as_mut());
        }
        agent.memory.look(&observed, now_ms);
        let step = match (&desired, &agent.recalled) {
            (None, Some(kept)) => alone(&observed, &self.persisted, &agent.memory, kept, now_ms),
            (desired, _) => converge(
                &observed,
                &self.persisted,
                &agent.memory,
                desired.as_ref(),
                now_ms,
            ),
        };
        let mut report = report(
            &self.tablet,
            &observed,
            &self.persisted,
            &agent.memory,
            desired.as_ref(),
            &step,
        );
        let mut action = step.action.clone();
        if let Some(sabotage) = sabotage {
            let claimed = &mut self.claimed;
            let turn = Turn {
                observed: &observed,
                desired: desired.as_ref(),
                generation: self.persisted.generation,
            };
            turn.spoil(sabotage, claimed, &mut report, &mut action);
        }
        Some((action.filter(|_| !agent.busy), report))
    }
}

/// Formats the desired goal for the trace.
pub(super) fn goal_word(desired: &Desired) -> String {
    let text = format!("{:?}", desired.goal);
    text.chars().take(160).collect()
}

/// How an action ended, for the trace.
pub(super) fn result_word(outcome: &Result<(), String>) -> String {
    match outcome {
        Ok(()) => "done".to_owned(),
        Err(error) => format!("failed: {error}"),
    }
}

/// The current faults of a host's disk and mysqld.
#[derive(Clone, Debug)]
pub struct HostFaults {
    pub disk: DiskState,
    /// Since when the agent's disk probe has been hanging.
    pub block_since_ms: u64,
    /// Since when the agent's write probe has been hanging.
    pub row_since_ms: u64,
    pub saturated: bool,
    /// The agent's own directory is on the same disk as mysqld's data.
    pub shared: bool,
    /// The index of the injected fault that caused the current disk failure or overload.
    pub by: Option<usize>,
    /// Commits that are not in the binary log yet.
    pub hanging: Vec<What>,
    /// The commit that waits for acknowledgements at the head of the queue, and since when.
    pub head: Option<(Transaction, u64)>,
}

impl HostFaults {
    /// A state without faults.
    pub fn none(shared: bool) -> Self {
        Self {
            disk: DiskState::Good,
            block_since_ms: 0,
            row_since_ms: 0,
            saturated: false,
            shared,
            by: None,
            hanging: Vec::new(),
            head: None,
        }
    }

    /// Whether the disk is full or stalled, so that writes to it hang.
    pub fn has_bad_disk(&self) -> bool {
        self.disk != DiskState::Good
    }

    /// Discards the hanging commits when mysqld exits.
    pub fn mysqld_ends(&mut self) {
        self.hanging.clear();
        self.head = None;
    }
}
