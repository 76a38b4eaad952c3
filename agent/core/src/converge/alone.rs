//! Continues from the desired state saved on disk, while no coordinator has answered since the agent started.
//!
//! The saved state may be outdated, because a failover may have happened while this tablet was down. So the agent does
//! not open, unfence, repoint, replace or stop anything, and reports no claims. The remaining steps are always safe: a
//! running mysqld keeps running, and a replica restarts and replicates from the source in its own channel.
//!
//! If a failover went ahead without this replica, its acknowledgements are too few to let the old primary commit. If it
//! has promised a newer epoch, the saved state is not used. If its source has since become primary again, the replica
//! set's record counts this replica as an acker.

use vt_proto::desired::{Candidacy, Desired, Goal};

use super::{NextStep, View, answering, replica};
use crate::{
    action::Action,
    claims,
    memory::Memory,
    observed::Observed,
    observed::Process,
    persisted::{Persisted, Record},
};

/// How long the agent waits for a coordinator before it acts on the saved desired state, which may be outdated.
pub const PATIENCE_MS: u64 = 3_000;

/// Returns the next safe action without a coordinator. `kept` is the saved desired state, followed since agent startup.
pub fn alone(
    observed: &Observed,
    persisted: &Persisted,
    memory: &Memory,
    kept: &Desired,
    now_ms: u64,
) -> NextStep {
    assert!(
        kept.epoch == persisted.promised && kept.generation == persisted.generation,
        "an outdated saved desired state must not be used"
    );
    let view = View {
        observed,
        persisted,
        memory,
        epoch: kept.epoch,
        generation: kept.generation,
        replicas: Vec::new(),
        is_seeding: false,
        now_ms,
    };
    if view.goal_age_ms() < PATIENCE_MS {
        return NextStep::rest();
    }
    match &kept.goal {
        Goal::Primary { .. } => stay_primary(&view),
        Goal::Replica {
            source,
            acker,
            history,
            ..
        } if kept.clone_base.is_empty() => stay_replica(
            &view,
            &replica::Order {
                source,
                acker: *acker,
                history,
                // There is no coordinator to report readiness for a promotion to.
                candidacy: Candidacy::None,
            },
        ),
        Goal::Replica { .. }
        | Goal::Standby
        | Goal::Demote { .. }
        | Goal::Revoke
        | Goal::Fence
        | Goal::Reveal { .. } => NextStep::blocked(
            "the last desired state was a transitional one; mysqld is left unchanged until a coordinator sends the next",
        ),
    }
}

/// A primary that is already open stays open. That is safe: if its epoch has ended, its writes are not acknowledged.
fn stay_primary(view: &View<'_>) -> NextStep {
    if view.observed.is_down() {
        return NextStep::blocked(
            "the primary's mysqld has exited; only a coordinator can decide whether it may accept writes again: start the coordinators",
        );
    }
    if view.observed.server.is_none() {
        return answering(view);
    }
    match claims::serving(view.observed, view.persisted, view.memory) {
        Some(_) => NextStep::rest(),
        None => NextStep::blocked(
            "this tablet is primary but does not accept writes; only a coordinator can allow that: start the coordinators",
        ),
    }
}

fn stay_replica(view: &View<'_>, order: &replica::Order<'_>) -> NextStep {
    if view.persisted.primaryship.is_some() {
        return NextStep::blocked(
            "this tablet was primary and may have transactions that no replica acknowledged; checking that needs a coordinator",
        );
    }
    if view.observed.process == Process::Absent {
        return NextStep::blocked(
            "the data directory is missing; recreating it needs a coordinator",
        );
    }
    if let Some(channel) = view.observed.channel()
        && channel.source != *order.source
    {
        return NextStep::blocked(format!(
            "the replication source is {}:{}, but the last desired state has {}:{}; it is left unchanged until a coordinator answers",
            channel.source.host, channel.source.port, order.source.host, order.source.port
        ));
    }
    let step = replica::step(view, order);
    match &step.action {
        Some(action) if !is_harmless(action) => NextStep::blocked(format!(
            "the action {} waits for a coordinator",
            action.name()
        )),
        _ => step,
    }
}

/// Whether an action is safe whatever has happened in the rest of the cluster.
fn is_harmless(action: &Action) -> bool {
    matches!(
        action,
        Action::StartMysqld
            | Action::SetReplicaSemiSync { enabled: true }
            | Action::StartIoThread
            | Action::StartSqlThread
            | Action::Persist(Record::InDoubt)
    )
}
