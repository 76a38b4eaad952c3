//! Compares the observed state with the desired state, and returns the next safe action or the reason why there is
//! none.
//!
//! For every goal, the agent persists its promise before it acts, and takes an irreversible step only after proving
//! that the step is safe.

use vt_proto::{
    desired::{Desired, Goal},
    epoch::{Epoch, Generation, Incarnation},
    gtid::GtidSet,
    report::{DiskState, ThreadState},
    topology::FinishedEpoch,
};

use crate::{
    action::Action,
    claims::locked_out,
    memory::Memory,
    observed::{Observed, Process, Server},
    persisted::{Persisted, Record},
};

pub mod alone;

mod demote;
mod fence;
pub(crate) mod follow;
mod primary;
mod replica;
mod revoke;
mod seed;
mod standby;

#[cfg(test)]
mod tests;

/// The result of `converge`: the next action, or the reason for waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextStep {
    /// `None` if the desired state is reached, or if the agent waits for the reason in `blocked`.
    pub action: Option<Action>,
    /// Why this tablet cannot reach its desired state right now.
    pub blocked: Option<String>,
}

impl NextStep {
    fn act(action: Action) -> Self {
        Self {
            action: Some(action),
            blocked: None,
        }
    }

    fn record(record: Record) -> Self {
        Self::act(Action::Persist(record))
    }

    /// A step that does nothing, because the tablet is in its desired state.
    fn rest() -> Self {
        Self {
            action: None,
            blocked: None,
        }
    }

    fn blocked(why: impl Into<String>) -> Self {
        Self {
            action: None,
            blocked: Some(why.into()),
        }
    }
}

/// The inputs of the convergence rules.
pub(crate) struct View<'a> {
    pub(crate) observed: &'a Observed,
    pub(crate) persisted: &'a Persisted,
    pub(crate) memory: &'a Memory,
    pub(crate) epoch: Epoch,
    pub(crate) generation: Generation,
    /// The accounts of the other tablets of the replica set that may connect.
    pub(crate) replicas: Vec<String>,
    /// Whether the tablet replicates as the target of a move, and serves no clients yet.
    pub(crate) is_seeding: bool,
    pub(crate) now_ms: u64,
}

impl View<'_> {
    /// How long this desired state has been followed.
    pub(crate) fn goal_age_ms(&self) -> u64 {
        self.memory
            .goal_since
            .map_or(0, |(_, since_ms)| self.now_ms.saturating_sub(since_ms))
    }

    /// Returns a step that runs `action`, or a blocked step during the retry delay after it failed.
    pub(crate) fn attempt(&self, action: Action) -> NextStep {
        match self.memory.pause(&action, self.now_ms) {
            Some(why) => NextStep::blocked(why),
            None => match &self.memory.failure {
                Some(past) if past.action == action => NextStep {
                    blocked: Some(format!("{} failed: {}", action.name(), past.error)),
                    action: Some(action),
                },
                _ => NextStep::act(action),
            },
        }
    }
}

/// Names the next safe action. Call again after it, and after every new observation.
pub fn converge(
    observed: &Observed,
    persisted: &Persisted,
    memory: &Memory,
    desired: Option<&Desired>,
    now_ms: u64,
) -> NextStep {
    let Some(desired) = desired else {
        return without_orders(&View {
            observed,
            persisted,
            memory,
            epoch: persisted.promised,
            generation: persisted.generation,
            replicas: Vec::new(),
            is_seeding: false,
            now_ms,
        });
    };
    assert!(
        desired.epoch >= persisted.promised && desired.generation >= persisted.generation,
        "an outdated desired state must be refused on arrival"
    );
    let view = View {
        observed,
        persisted,
        memory,
        epoch: desired.epoch,
        generation: desired.generation,
        replicas: admitted(desired),
        is_seeding: !desired.clone_base.is_empty(),
        now_ms,
    };
    let promise = promise(observed, persisted, desired);
    if let Some(kill) = fence::kill_first(&view, &desired.goal, &promise) {
        return kill;
    }
    // For these goals, persist the generation first, so that a restarted agent cannot resume an older state.
    let binds = matches!(desired.goal, Goal::Demote { .. } | Goal::Revoke)
        || !locked_out(&desired.goal).is_empty();
    let is_unheard = persisted.generation < desired.generation;
    if persisted.promised < desired.epoch || (is_unheard && binds) {
        return view.attempt(promise);
    }
    let step = match follow::order(desired) {
        // It has served nobody yet, and finds its tables after another start.
        _ if observed.has_undone_rename => view.attempt(Action::KillMysqld),
        Some(order) => follow::step(&view, order),
        None => follow::leave(&view, &desired.goal)
            .or_else(|| seed::step(&view, desired))
            .unwrap_or_else(|| pursue(&view, &desired.goal)),
    };
    // Actions are more urgent than saving the desired state, so save it only when there is nothing else to do.
    if step.action.is_some() || view.goal_age_ms() < QUIET_MS {
        return step;
    }
    let due = match memory.kept == Some(desired.generation) {
        _ if is_unheard => promise,
        // Save the desired state only after its generation is on disk. A saved state of an older generation is ignored.
        false => Action::KeepOrder {
            generation: desired.generation,
        },
        true => return step,
    };
    NextStep {
        blocked: step.blocked,
        ..view.attempt(due)
    }
}

/// A desired state is saved on disk once it is this old and needs no action.
const QUIET_MS: u64 = 500;

fn promise(observed: &Observed, persisted: &Persisted, desired: &Desired) -> Action {
    let (epoch, generation) = (desired.epoch, desired.generation);
    let begins = persisted.promised < epoch;
    Action::Persist(match (&desired.goal, &observed.server) {
        (Goal::Primary { .. }, Some(server)) if begins => Record::PromiseAsPrimary {
            epoch,
            generation,
            server_uuid: server.server_uuid.clone(),
        },
        _ => Record::Promise { epoch, generation },
    })
}

fn pursue(view: &View<'_>, goal: &Goal) -> NextStep {
    match goal {
        Goal::Standby => standby::step(view),
        Goal::Primary {
            start_gtid,
            acks,
            restart_after,
            schemas,
            schema_tasks,
            confirm,
            locked_out,
        } => primary::step(
            view,
            &primary::Order {
                start_gtid,
                acks: *acks,
                restart_after: *restart_after,
                schemas,
                schema_tasks,
                confirm: *confirm,
                locked_out,
            },
        ),
        Goal::Demote { grace_ms } => demote::step(view, *grace_ms),
        Goal::Revoke => revoke::step(view),
        Goal::Fence => fence::step(view),
        Goal::Reveal { restart_after } => fence::reveal(view, *restart_after),
        Goal::Replica {
            source,
            acker,
            history,
            candidacy,
            ..
        } => replica::step(
            view,
            &replica::Order {
                source,
                acker: *acker,
                history,
                candidacy: *candidacy,
            },
        ),
    }
}

/// Without a desired state, mysqld is left alone. Creating the very first data directory is harmless, so that is done;
/// a lost one is recreated only for a replica.
fn without_orders(view: &View<'_>) -> NextStep {
    match view.observed.process {
        Process::Absent if view.observed.incarnation == Incarnation::ZERO => {
            view.attempt(Action::InitialiseDataDirectory)
        }
        _ => NextStep::rest(),
    }
}

/// Returns the server if mysqld runs and responds, or else the step to take or wait for first. Call it only when
/// starting mysqld cannot commit unacknowledged writes.
fn running<'a>(view: &View<'a>) -> Result<&'a Server, NextStep> {
    match &view.observed.process {
        // The data directory is gone. Before creating a new one, record that acknowledged writes may be lost.
        Process::Absent if !view.persisted.replaced => Err(NextStep::record(Record::InDoubt)),
        Process::Absent => Err(view.attempt(Action::InitialiseDataDirectory)),
        Process::Held { why } => Err(NextStep::blocked(why.clone())),
        Process::Down { .. } if view.observed.fence_marker.is_some() => {
            Err(view.attempt(Action::RemoveFenceMarker))
        }
        Process::Down { .. } => Err(start(view)),
        Process::Up => view.observed.server.as_ref().ok_or_else(|| {
            let hangs = view.observed.unresponsive_ms >= Some(HUNG_MS);
            if hangs && !view.observed.has_bad_disk() {
                view.attempt(Action::KillMysqld)
            } else {
                answering(view)
            }
        }),
    }
}

/// A mysqld that responded earlier in this run, but not for this long, is considered hung and is killed.
const HUNG_MS: u64 = 60_000;

/// Starts mysqld, after a delay if it is in a crash loop.
fn start(view: &View<'_>) -> NextStep {
    match view.memory.crash_loop(view.now_ms) {
        Some(times) => {
            let how = match &view.observed.process {
                Process::Down { how: Some(how) } => format!(" ({how})"),
                _ => String::new(),
            };
            NextStep::blocked(format!(
                "mysqld exited soon after starting, {times} times in a row{how}: check its error log; the agent will restart it after a delay"
            ))
        }
        None => view.attempt(Action::StartMysqld),
    }
}

/// Waits for mysqld to respond. The message has no duration, because it is reported again whenever it changes.
fn answering(view: &View<'_>) -> NextStep {
    NextStep::blocked(match view.observed.unresponsive_ms {
        Some(_) => "mysqld does not respond",
        None => "mysqld is starting",
    })
}

/// Keeps the SQL thread going. Every goal but an open primary needs it, so that the relay log is applied in advance.
fn keep_applying(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let channel = server.channel.as_ref()?;
    // A former primary may still have source semi-sync on, and its applier would wait for acknowledgements for ever.
    // Switching it off confirms all waiting commits, but on a read-only server none of them is a client's.
    let has_unapplied = !server.executed.contains(&server.received);
    if server.source_semi_sync && server.super_read_only && has_unapplied {
        return Some(view.attempt(Action::DisableSourceSemiSync));
    }
    if channel.sql != ThreadState::Off {
        return None;
    }
    match &channel.sql_error {
        // Retry slowly: some errors are transient, and nothing else restarts a stopped applier.
        Some((code, text)) if view.goal_age_ms() % APPLIER_RETRY_MS >= APPLIER_RETRY_WINDOW_MS => {
            Some(NextStep::blocked(format!(
                "the replication SQL thread has stopped: {text} (error {code})"
            )))
        }
        _ => await_foreign_keys(view).or_else(|| Some(view.attempt(Action::StartSqlThread))),
    }
}

/// Waits while a newly started mysqld loads its foreign keys. Call it before each step that lets rows change.
fn await_foreign_keys(view: &View<'_>) -> Option<NextStep> {
    (!view.observed.has_loaded_foreign_keys)
        .then(|| NextStep::blocked("mysqld is opening the tables that have foreign keys"))
}

/// Marks the tablet as intact again if a relay log that was recorded as at risk turns out to be complete.
fn vouch(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let at_risk = view.memory.at_risk.as_ref()?;
    let is_whole = view.persisted.replaced && server.received.contains(at_risk);
    is_whole.then(|| acks(view, server))
}

/// Records that an acker may have lost acknowledged writes, because its disk fails or its data were replaced by older
/// data. This is done while mysqld still runs. A failure to record it does not block other steps.
fn doubt_data(view: &View<'_>) -> Option<NextStep> {
    let probe = view.observed.disk_probe.as_ref();
    let is_failing = probe.is_some_and(|probe| probe.state == DiskState::Failed);
    let is_failing = is_failing || !view.memory.set_back.is_empty();
    let is_intact = view.persisted.acking.is_some() && !view.persisted.replaced;
    let action = Action::Persist(Record::InDoubt);
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    (is_failing && is_intact && !waits).then(|| view.attempt(action))
}

/// Records that the tablet has every write that it acknowledged, so that failovers can rely on it as an acker.
fn acks(view: &View<'_>, server: &Server) -> NextStep {
    NextStep::record(Record::Acks {
        boot_id: view.observed.boot_id.clone(),
        server_uuid: server.server_uuid.clone(),
    })
}

/// Creates the other tablets' accounts early, as a refused replica waits a second to retry. A failure blocks nothing.
fn settle_accounts(view: &View<'_>) -> Option<NextStep> {
    let action = unsettled_accounts(view)?;
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    (!waits).then(|| view.attempt(action))
}

/// Updates the accounts of the routers' users, once nothing more urgent is left. A failure blocks nothing else.
fn settle_users(view: &View<'_>) -> Option<NextStep> {
    let action = Action::SettleUsers;
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    // Not on a move's target that is still catching up after its clone: each attempt would stall the applier.
    (view.observed.users.due && !waits && !view.is_seeding).then(|| view.attempt(action))
}

/// The action that makes the replication accounts match the replica set's tablets, if they may differ.
fn unsettled_accounts(view: &View<'_>) -> Option<Action> {
    let known = view.memory.accounts.as_ref();
    let is_settled = known.is_some_and(|(life, accounts)| {
        *life == view.observed.incarnation && *accounts == view.replicas
    });
    (!is_settled && !view.replicas.is_empty()).then(|| Action::SettleAccounts {
        open: view.replicas.clone(),
    })
}

fn admitted(desired: &Desired) -> Vec<String> {
    let refused = locked_out(&desired.goal);
    let others = desired.replicas.iter();
    others
        .filter(|account| !refused.contains(account))
        .cloned()
        .collect()
}

/// An applier that stopped with an error is started again this often.
const APPLIER_RETRY_MS: u64 = 10_000;
/// How long, in each applier retry period, a restart is tried. Longer than the supervisor's pause between steps.
const APPLIER_RETRY_WINDOW_MS: u64 = 300;

/// The GTIDs that survived all finished epochs, or `None` if the history has no epoch from `since` on. Each epoch's
/// `kept` is the whole GTID set that the next began with, so the newest contains the others.
fn kept_since(history: &[FinishedEpoch], since: Epoch) -> Option<GtidSet> {
    history
        .iter()
        .any(|finished| finished.epoch >= since)
        .then(|| kept(history))
}

fn kept(history: &[FinishedEpoch]) -> GtidSet {
    history
        .iter()
        .fold(GtidSet::new(), |all, finished| all.union(&finished.kept))
}
