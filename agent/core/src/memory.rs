//! What the agent has seen since it started. It is not persisted: after a restart it is rebuilt from observations.

use vt_proto::{
    desired::Desired,
    epoch::{Epoch, Generation, Incarnation},
    gtid::GtidSet,
    report::ThreadState,
};

use crate::{
    action::{Action, Failure, Work},
    observed::Observed,
    persisted::{Persisted, Record},
};

/// The first retry delay of a failed action. It doubles with each failure.
pub const RETRY_MS_MIN: u64 = 100;
/// The longest retry delay. A longer one would only slow recovery once the cause is gone.
pub const RETRY_MS_MAX: u64 = 5_000;
/// A mysqld that runs for this long is not in a crash loop.
const CRASH_LOOP_MS: u64 = 60_000;
/// The first and the longest delay between restarts in a crash loop.
const START_PAUSE_MS_MIN: u64 = 1_000;
const START_PAUSE_MS_MAX: u64 = 60_000;
/// An IO thread that still runs this long after its start counts as accepted by the source. A refusal comes only after
/// about fifteen round trips, and the source may be in another region.
const ACCEPTED_MS: u64 = 6_000;
/// An applier that still runs this long after its start has got over its error.
const SETTLED_MS: u64 = 1_000;
/// Commits that wait this long are late: an acknowledgement only takes a round trip and a disk write.
const LATE_MS: u64 = 1_000;
/// The first and longest delay between extra writes to release stuck commits. Each write may block a session.
const PUSH_PAUSE_MS_MIN: u64 = 1_000;
const PUSH_PAUSE_MS_MAX: u64 = 60_000;
/// The delay after a failed clone: a donor serves one clone at a time, and each attempt opens and closes this server.
const CLONE_PAUSE_MS: u64 = 5_000;
/// Source errors that START REPLICA does not heal: purged binary logs, or transactions here that the source lacks.
const FATAL_IO_ERRORS: [u32; 2] = [1236, 13_114];

/// An applier that makes no progress for this long after an error is stuck. This exceeds the interval between restarts.
const APPLIER_PATIENCE_MS: u64 = 15_000;
/// The least time between clones for a stuck applier, so an error that no clone fixes does not keep loading the source.
const COPY_PAUSE_MS: u64 = 600_000;

/// An applier that stopped on an error and has applied nothing since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopped {
    pub executed: GtidSet,
    pub since_ms: u64,
    /// Whether the applier has been stopped for so long that restarting it is known not to help.
    pub stuck: bool,
}

/// A period in which commits wait for acknowledgements, and none of them is released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// `gtid_executed` when the wait began. It grows whenever a commit is released.
    pub executed: GtidSet,
    pub since_ms: u64,
    /// How many extra rows were written to release the waiting commits, and when the last one was.
    pub pushes: u32,
    pub pushed_ms: u64,
}

/// What the agent remembers until its process exits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The promised epoch and mysqld run in which STOP REPLICA IO_THREAD returned, unless the thread was started since.
    pub io_stopped: Option<(Epoch, Incarnation)>,
    /// When the desired state of this generation was first seen.
    pub goal_since: Option<(Generation, u64)>,
    /// The generation of the desired state that is saved on disk.
    pub kept: Option<Generation>,
    /// The latest failure, until the same action succeeds or another is taken.
    pub failure: Option<Failure>,
    /// When the last clone failed, and why.
    pub clone_failure: Option<(u64, String)>,
    /// The background work that is running.
    pub work: Option<Work>,
    /// The latest work that failed, and when.
    pub work_failure: Option<(Work, String, u64)>,
    /// The epoch and mysqld run in which rotating the binary log was tried, successfully or not.
    pub rotated: Option<(Epoch, Incarnation)>,
    /// The generation for which this switchover candidate last tried to rotate its binary log.
    pub prepared: Option<Generation>,
    /// The epoch and mysqld run in which the primary's first row was acknowledged.
    pub term_row: Option<(Epoch, Incarnation)>,
    /// The generation for which the coordinator's requested test row is being written, alongside other work.
    pub confirming: Option<Generation>,
    /// When writing the coordinator's requested test row last failed, if it did.
    pub confirm_failed_ms: Option<u64>,
    /// The generation for which the coordinator's requested test row was written and acknowledged.
    pub confirmed: Option<Generation>,
    /// The replication accounts that were set up, and the mysqld run in which that was done.
    pub accounts: Option<(Incarnation, Vec<String>)>,
    /// The replication accounts that were locked out, and the mysqld run in which that was done.
    pub locked_out: Option<(Incarnation, Vec<String>)>,
    /// Set while commits are waiting for acknowledgements.
    pub waiting: Option<Waiting>,
    /// The mysqld run and newest acker connection for which a row was written to release stuck commits.
    pub pushed: Option<(Incarnation, u64)>,
    /// Since when the source has been refusing this tablet.
    pub io_fatal_since_ms: Option<u64>,
    /// When the IO thread was started last.
    pub io_started_ms: Option<u64>,
    /// The replica's semi-sync setting was changed after that, so the thread's status will not follow it by itself.
    pub has_new_semi_sync: bool,
    /// When the SQL thread was started last.
    pub sql_started_ms: Option<u64>,
    /// Set while the applier is stopped on an error, with the GTIDs that it had applied.
    pub stopped: Option<Stopped>,
    /// The received GTIDs before a change of source that may discard the relay log, to check later for a loss.
    pub at_risk: Option<GtidSet>,
    /// The `server_uuid` and the applied GTIDs at the last observation.
    pub data: Option<(String, GtidSet)>,
    /// Transactions that the server had applied but no longer has, because its data were replaced by an older copy.
    pub set_back: GtidSet,
    /// When a stuck applier last caused a clone. Clones for other reasons do not count.
    pub given_up_ms: Option<u64>,
    /// When mysqld was last started, and how many starts in a row came soon after the previous one.
    pub mysqld_started: Option<(u64, u32)>,
    /// Failed clones of a migration's old server: in how many mysqld runs they failed, the last run, the error.
    pub old_copies_failed: Option<(u32, Incarnation, String)>,
}

impl Memory {
    /// Notes which desired state is followed.
    pub fn follow(&mut self, desired: &Desired, now_ms: u64) {
        if self
            .goal_since
            .is_none_or(|(generation, _)| generation != desired.generation)
        {
            self.goal_since = Some((desired.generation, now_ms));
            self.failure = None;
            self.work_failure = None;
            self.old_copies_failed = None;
        }
    }

    /// The highest generation received, whether persisted or not.
    pub fn heard(&self, persisted: &Persisted) -> Generation {
        let newest = self.goal_since.map(|(generation, _)| generation);
        newest.map_or(persisted.generation, |newest| {
            newest.max(persisted.generation)
        })
    }

    /// Updates the memory from a new observation.
    pub fn look(&mut self, observed: &Observed, now_ms: u64) {
        let fatal = observed
            .channel()
            .and_then(|channel| channel.io_error.as_ref())
            .is_some_and(|(code, _)| FATAL_IO_ERRORS.contains(code));
        if fatal {
            self.io_fatal_since_ms.get_or_insert(now_ms);
        } else if self.io_runs_since(now_ms, ACCEPTED_MS)
            && observed
                .channel()
                .is_some_and(|channel| channel.io == ThreadState::On)
        {
            self.io_fatal_since_ms = None;
        }
        if observed.is_down() {
            self.work = None;
            self.confirming = None;
        }
        self.look_at_data(observed);
        self.look_at_applier(observed, now_ms);
        self.look_at_waiting(observed, now_ms);
    }

    fn look_at_data(&mut self, observed: &Observed) {
        let Some(server) = &observed.server else {
            return;
        };
        // Detect data that were replaced by an older copy, by comparing GTIDs with the last observation of the same
        // uuid. Truncating the binary log or cloning changes the uuid, so neither is mistaken for that.
        let known = self.data.take();
        let known = known.filter(|(uuid, _)| *uuid == server.server_uuid);
        let before = known.map(|(_, executed)| self.set_back.union(&executed));
        self.set_back = before.unwrap_or_default().subtract(&server.received);
        self.data = Some((server.server_uuid.clone(), server.executed.clone()));
    }

    /// Tracks an applier that stopped on an error. Restarting it clears the error briefly, so it counts as recovered
    /// only once it makes progress or keeps running.
    fn look_at_applier(&mut self, observed: &Observed, now_ms: u64) {
        let Some(server) = &observed.server else {
            return;
        };
        let Some(channel) = &server.channel else {
            self.stopped = None;
            return;
        };
        let started_ms = self.sql_started_ms.unwrap_or_default();
        let is_settled =
            channel.sql == ThreadState::On && now_ms.saturating_sub(started_ms) >= SETTLED_MS;
        let has_failed = channel.sql_error.is_some();
        let known = self.stopped.take();
        let known = known.filter(|it| it.executed == server.executed);
        let known = known.filter(|_| has_failed || !is_settled);
        self.stopped = match known {
            // An applier that fails because of a bad disk does not count as stuck: its data are not the cause.
            _ if observed.has_bad_disk() => None,
            Some(stopped) => Some(Stopped {
                stuck: now_ms.saturating_sub(stopped.since_ms) >= APPLIER_PATIENCE_MS,
                ..stopped
            }),
            None if has_failed => Some(Stopped {
                executed: server.executed.clone(),
                since_ms: now_ms,
                stuck: false,
            }),
            None => None,
        };
    }

    /// Whether the applier has stopped with an error, and restarting it has not helped.
    pub fn is_stuck(&self) -> bool {
        self.stopped.as_ref().is_some_and(|it| it.stuck)
    }

    /// Whether the tablet may be cloned now because its applier is stuck.
    pub fn copy_is_due(&self, now_ms: u64) -> bool {
        let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < COPY_PAUSE_MS;
        self.is_stuck() && !self.given_up_ms.is_some_and(is_recent)
    }

    fn look_at_waiting(&mut self, observed: &Observed, now_ms: u64) {
        let server = observed.server.as_ref();
        let Some(server) = server.filter(|it| it.source_semi_sync && it.wait_sessions > 0) else {
            self.waiting = None;
            return;
        };
        let same = |waiting: &Waiting| waiting.executed == server.executed;
        if !self.waiting.as_ref().is_some_and(same) {
            self.waiting = Some(Waiting {
                executed: server.executed.clone(),
                since_ms: now_ms,
                pushes: 0,
                pushed_ms: now_ms,
            });
        }
    }

    /// Whether commits are waiting, and none has been released for longer than an acknowledgement takes.
    pub fn is_late(&self, now_ms: u64) -> bool {
        self.waiting
            .as_ref()
            .is_some_and(|it| now_ms.saturating_sub(it.since_ms) >= LATE_MS)
    }

    /// Whether to write an extra row to release stuck commits. One per acker connection is enough.
    pub fn push_is_due(&self, incarnation: Incarnation, acker: u64, now_ms: u64) -> bool {
        let Some(waiting) = self.waiting.as_ref().filter(|_| self.is_late(now_ms)) else {
            return false;
        };
        let pause_ms = match waiting.pushes {
            0 => 0,
            pushes => (PUSH_PAUSE_MS_MIN << (pushes - 1).min(16)).min(PUSH_PAUSE_MS_MAX),
        };
        let known = |(life, newest)| life == incarnation && newest >= acker;
        now_ms.saturating_sub(waiting.pushed_ms) >= pause_ms && !self.pushed.is_some_and(known)
    }

    /// Whether the IO thread was last started at least `at_least_ms` ago, or before the agent started.
    pub fn io_runs_since(&self, now_ms: u64, at_least_ms: u64) -> bool {
        self.io_started_ms
            .is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= at_least_ms)
    }

    /// Records a failed clone. Unlike other failures, it is not cleared by the next successful action.
    fn note_failed_copy(&mut self, action: &Action, error: &str, life: Incarnation, now_ms: u64) {
        match action {
            Action::Clone { .. } => self.clone_failure = Some((now_ms, error.to_owned())),
            Action::CloneOldServer(_) => {
                let lives = match &self.old_copies_failed {
                    Some((lives, last, _)) => lives + u32::from(*last != life),
                    None => 1,
                };
                self.old_copies_failed = Some((lives, life, error.to_owned()));
            }
            _ => {}
        }
    }

    /// Records an action's result. `promised` and `incarnation` are the values from when the action started.
    pub fn note(
        &mut self,
        action: &Action,
        outcome: Result<(), String>,
        promised: Epoch,
        incarnation: Incarnation,
        now_ms: u64,
    ) {
        self.note_accounts(action, incarnation, outcome.is_ok());
        if let Err(error) = outcome {
            self.note_failed_copy(action, &error, incarnation, now_ms);
            let before = self.failure.take().filter(|past| past.action == *action);
            self.failure = Some(Failure {
                action: action.clone(),
                error,
                at_ms: now_ms,
                count: before.map_or(1, |past| past.count.saturating_add(1)),
            });
            // A failed action may still have taken effect.
            if matches!(action, Action::StartIoThread) {
                self.io_stopped = None;
            }
            return;
        }
        self.failure = None;
        match action {
            Action::StopIoThread => self.io_stopped = Some((promised, incarnation)),
            Action::StartIoThread => {
                (self.io_stopped, self.io_started_ms) = (None, Some(now_ms));
                self.has_new_semi_sync = false;
            }
            Action::SetReplicaSemiSync { .. } => self.has_new_semi_sync = true,
            Action::StartSqlThread => self.sql_started_ms = Some(now_ms),
            // The possible data loss is now recorded on disk, so its evidence need not be kept in memory.
            Action::Persist(Record::InDoubt) => {
                self.set_back = GtidSet::new();
                self.at_risk = None;
            }
            Action::Persist(Record::RelayLogAtRisk { received }) => {
                self.at_risk = Some(received.clone());
            }
            Action::Persist(Record::Acks { .. } | Record::CloneBegins { .. }) => {
                self.at_risk = None;
            }
            Action::Persist(Record::CloneNeeded { .. }) if self.is_stuck() => {
                self.given_up_ms = Some(now_ms);
            }
            Action::Clone { .. } => self.at_risk = None,
            Action::StartMysqld => self.note_start(now_ms),
            Action::StartWork(Work::Push { acker, .. }) => {
                self.pushed = Some((incarnation, *acker));
                if let Some(waiting) = &mut self.waiting {
                    waiting.pushes = waiting.pushes.saturating_add(1);
                    waiting.pushed_ms = now_ms;
                }
            }
            Action::StartWork(Work::Confirm { generation, .. }) => {
                self.confirming = Some(*generation);
            }
            Action::StartWork(work) => {
                if let Work::RotateBinaryLog { epoch, incarnation } = work {
                    self.rotated = Some((*epoch, *incarnation));
                }
                self.work = Some(work.clone());
            }
            Action::KeepOrder { generation } => self.kept = Some(*generation),
            _ => {}
        }
    }

    fn note_start(&mut self, now_ms: u64) {
        let quick = self.mysqld_started.map_or(0, |(at_ms, quick)| {
            let lived = now_ms.saturating_sub(at_ms) >= CRASH_LOOP_MS;
            if lived { 0 } else { quick.saturating_add(1) }
        });
        self.mysqld_started = Some((now_ms, quick));
    }

    /// Tracks which accounts are unlocked or locked. After a failure that is unknown: the action may have run, or may
    /// still run.
    fn note_accounts(&mut self, action: &Action, incarnation: Incarnation, is_done: bool) {
        match action {
            Action::SettleAccounts { open } => {
                self.accounts = is_done.then(|| (incarnation, open.clone()));
                self.locked_out = None;
            }
            Action::LockOut { accounts } => {
                self.locked_out = is_done.then(|| (incarnation, accounts.clone()));
                let is_touched = |(_, open): &(_, Vec<String>)| {
                    open.iter().any(|account| accounts.contains(account))
                };
                self.accounts = self.accounts.take().filter(|known| !is_touched(known));
            }
            _ => {}
        }
    }

    /// Records the result of background work.
    pub fn work_ended(&mut self, work: &Work, outcome: Result<(), String>, now_ms: u64) {
        if let Work::Push {
            incarnation, acker, ..
        } = work
        {
            if outcome.is_err() && self.pushed == Some((*incarnation, *acker)) {
                // The row that releases stuck commits is written again after its retry delay.
                self.pushed = None;
            }
            return;
        }
        if let Work::Confirm { generation, .. } = work {
            self.confirming.take_if(|under_way| under_way == generation);
            match outcome {
                Ok(()) => self.confirmed = Some(*generation),
                Err(_) => self.confirm_failed_ms = Some(now_ms),
            }
            return;
        }
        if self.work.as_ref() == Some(work) {
            self.work = None;
        }
        if matches!(work, Work::RotateBinaryLog { .. }) {
            self.prepared = self.goal_since.map(|(generation, _)| generation);
        }
        match outcome {
            Ok(()) => {
                self.work_failure = None;
                match work {
                    Work::TermRow { epoch, incarnation } => {
                        self.term_row = Some((*epoch, *incarnation));
                    }
                    Work::Confirm { .. }
                    | Work::RotateBinaryLog { .. }
                    | Work::Push { .. }
                    | Work::CreateSchema { .. }
                    | Work::SchemaChange(_) => {}
                }
            }
            Err(error) => self.work_failure = Some((work.clone(), error, now_ms)),
        }
    }

    /// The number of quick mysqld exits in a row, if the next start must still wait so as not to overload the host.
    pub fn crash_loop(&self, now_ms: u64) -> Option<u32> {
        let (at_ms, quick) = self.mysqld_started.filter(|(_, quick)| *quick > 0)?;
        let pause_ms = (START_PAUSE_MS_MIN << (quick - 1).min(16)).min(START_PAUSE_MS_MAX);
        (now_ms.saturating_sub(at_ms) < pause_ms).then_some(quick)
    }

    /// The last clone's error, if its retry delay has not passed yet.
    pub fn clone_pause(&self, now_ms: u64) -> Option<&str> {
        let (at_ms, error) = self.clone_failure.as_ref()?;
        (now_ms.saturating_sub(*at_ms) < CLONE_PAUSE_MS).then_some(error)
    }

    /// The number of consecutive failures of this action.
    pub fn failures_of(&self, action: &Action) -> u32 {
        self.failure
            .as_ref()
            .filter(|past| past.action == *action)
            .map_or(0, |past| past.count)
    }

    /// The reason to wait, if this action has failed and its retry delay has not passed yet.
    pub fn pause(&self, action: &Action, now_ms: u64) -> Option<String> {
        let past = self
            .failure
            .as_ref()
            .filter(|past| past.action == *action)?;
        let pause_ms = RETRY_MS_MIN
            .saturating_mul(1 << past.count.saturating_sub(1).min(16))
            .min(RETRY_MS_MAX);
        let waited = now_ms.saturating_sub(past.at_ms) >= pause_ms;
        (!waited).then(|| format!("{} failed: {}", action.name(), past.error))
    }
}
