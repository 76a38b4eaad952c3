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

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextStep {
    /// Nothing: either all is as desired, or `blocked` tells what is awaited.
    pub action: Option<Action>,
    /// Why the desired state is not reached by anything this tablet can do now.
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

    /// All is as desired.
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

/// Everything a rule may look at.
pub(crate) struct View<'a> {
    pub(crate) observed: &'a Observed,
    pub(crate) persisted: &'a Persisted,
    pub(crate) memory: &'a Memory,
    pub(crate) epoch: Epoch,
    pub(crate) generation: Generation,
    /// The accounts of the other tablets of the replica set that may connect.
    pub(crate) replicas: Vec<String>,
    /// It replicates for a move, and serves nobody yet.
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

    /// Takes an action unless it failed a moment ago.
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
    // An agent that starts anew must not go on from an older order than what it has claimed under this one.
    let binds = matches!(desired.goal, Goal::Demote { .. } | Goal::Revoke)
        || !locked_out(&desired.goal).is_empty();
    let is_unheard = persisted.generation < desired.generation;
    if persisted.promised < desired.epoch || (is_unheard && binds) {
        return view.attempt(promise);
    }
    let step = match follow::order(desired) {
        Some(order) => follow::step(&view, order),
        None => follow::leave(&view, &desired.goal)
            .or_else(|| seed::step(&view, desired))
            .unwrap_or_else(|| pursue(&view, &desired.goal)),
    };
    // Somebody waits for what is under way; writing it down may wait until there is nothing to do.
    if step.action.is_some() || view.goal_age_ms() < QUIET_MS {
        return step;
    }
    let due = match memory.kept == Some(desired.generation) {
        _ if is_unheard => promise,
        // After the number: what is kept with an older one than is written down is out of date.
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

/// A desired state that has been followed so long without anything to do is written down.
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

/// Nobody has said what is desired: leave mysqld as it is. The first data directory may be made meanwhile, that binds nobody; in the
/// place of lost data one is made for a replica only.
fn without_orders(view: &View<'_>) -> NextStep {
    match view.observed.process {
        Process::Absent if view.observed.incarnation == Incarnation::ZERO => {
            view.attempt(Action::InitialiseDataDirectory)
        }
        _ => NextStep::rest(),
    }
}

/// mysqld must run and answer; it may be started because nothing of it can be un-acknowledged.
/// `Err` is what to do or to wait for first.
fn running<'a>(view: &View<'a>) -> Result<&'a Server, NextStep> {
    match &view.observed.process {
        // What was acknowledged went with the data that these take the place of.
        Process::Absent if !view.persisted.replaced => Err(NextStep::record(Record::InDoubt)),
        Process::Absent => Err(view.attempt(Action::InitialiseDataDirectory)),
        Process::Held { why } => Err(NextStep::blocked(why.clone())),
        Process::Down { .. } if view.observed.fence_marker.is_some() => {
            Err(view.attempt(Action::RemoveFenceMarker))
        }
        Process::Down { .. } => Err(start(view)),
        Process::Up => view.observed.server.as_ref().ok_or_else(|| {
            let hangs = view.observed.unresponsive_ms >= Some(HUNG_MS);
            match hangs && !view.observed.has_bad_disk() {
                true => view.attempt(Action::KillMysqld),
                false => answering(view),
            }
        }),
    }
}

/// A mysqld that has answered in this life, and has not for so long, does not come back by itself.
const HUNG_MS: u64 = 60_000;

/// Starts mysqld, with a pause where it is in a crash loop.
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

/// Without a number: the text is told again whenever it changes.
fn answering(view: &View<'_>) -> NextStep {
    NextStep::blocked(match view.observed.unresponsive_ms {
        Some(_) => "mysqld does not respond",
        None => "mysqld is starting",
    })
}

/// The applier goes on in every goal but that of an open primary: what is received must be applied before it is needed.
fn keep_applying(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let channel = server.channel.as_ref()?;
    if channel.sql != ThreadState::Off {
        return None;
    }
    match &channel.sql_error {
        // Tried again, slowly: some errors heal, and a stopped applier has no other owner.
        Some((code, text)) if view.goal_age_ms() % APPLIER_RETRY_MS >= APPLIER_RETRY_WINDOW_MS => {
            Some(NextStep::blocked(format!(
                "the replication SQL thread has stopped: {text} (error {code})"
            )))
        }
        _ => Some(view.attempt(Action::StartSqlThread)),
    }
}

/// The relay log was put at risk and is still there.
fn vouch(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let at_risk = view.memory.at_risk.as_ref()?;
    let is_whole = view.persisted.replaced && server.received.contains(at_risk);
    is_whole.then(|| acks(view, server))
}

/// What an acker has received may be lost with its disk, or was, with older data in its place. Written down while mysqld still runs; while that
/// fails, all else goes on.
fn doubt_data(view: &View<'_>) -> Option<NextStep> {
    let probe = view.observed.disk_probe.as_ref();
    let is_failing = probe.is_some_and(|probe| probe.state == DiskState::Failed);
    let is_failing = is_failing || !view.memory.set_back.is_empty();
    let is_intact = view.persisted.acking.is_some() && !view.persisted.replaced;
    let action = Action::Persist(Record::InDoubt);
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    (is_failing && is_intact && !waits).then(|| view.attempt(action))
}

/// It answers for what it acknowledged, and acknowledges.
fn acks(view: &View<'_>, server: &Server) -> NextStep {
    NextStep::record(Record::Acks {
        boot_id: view.observed.boot_id.clone(),
        server_uuid: server.server_uuid.clone(),
    })
}

/// The others' accounts, before they are needed: whoever is refused tries again only after a second. While it fails, all else goes on.
fn settle_accounts(view: &View<'_>) -> Option<NextStep> {
    let action = unsettled_accounts(view)?;
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    (!waits).then(|| view.attempt(action))
}

/// The accounts of the routers' users, once nobody waits for anything else. While it fails, all else goes on.
fn settle_users(view: &View<'_>) -> Option<NextStep> {
    let action = Action::SettleUsers;
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    // Each attempt stalls an applier that has a clone's backlog to work off.
    (view.observed.users.due && !waits && !view.is_seeding).then(|| view.attempt(action))
}

/// What makes the accounts those of the tablets that there are.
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
/// Within this part of the period; wider than the shell's pause between two steps.
const APPLIER_RETRY_WINDOW_MS: u64 = 300;

/// Everything that was kept of all finished epochs, if an epoch from `since` on is among them.
/// Each `kept` is the whole start of the following epoch, so that the newest contains the others.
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
