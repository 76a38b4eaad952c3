//! The `Standby` goal during a migration: stay read-only and replicate from the old server outside the cluster. Each
//! tablet replicates from it directly.

use vt_proto::{
    desired::{Desired, Goal},
    follow::{Follow, Followed, Position},
    report::ThreadState,
};

use super::{NextStep, View, keep_applying, running, settle_accounts, settle_users};
use crate::{
    action::Action,
    observed::{Channel, Observed, Server},
    persisted::Record,
};

/// A channel that has stopped on an error is started again this often: somebody may have mended the cause.
const RETRY_MS: u64 = 5_000;
/// Within this part of the period; wider than the shell's pause between two steps.
const RETRY_WINDOW_MS: u64 = 300;
/// The thread would try its password for ever, and the order may have a new one.
const ACCESS_DENIED: u32 = 1045;

const COPIES_MAX: u32 = 3;

/// The server that this tablet is to follow now.
pub(super) fn order(desired: &Desired) -> Option<&Follow> {
    let follow = desired.follow.as_deref();
    follow.filter(|it| desired.goal == Goal::Standby && !it.is_loading())
}

pub(super) fn step(view: &View<'_>, follow: &Follow) -> NextStep {
    // No tail is cut: all that it wrote is compared with the others' data when the set forms.
    if view.persisted.primaryship.is_some() && view.observed.is_down() {
        return NextStep::record(Record::PrimaryshipOver);
    }
    let server = match running(view) {
        Ok(server) => server,
        Err(step) => return step,
    };
    if let Some(step) = close(view, server) {
        return step;
    }
    let channel = server.channel.as_ref();
    if let Some(channel) = channel.filter(|it| it.foreign.is_none() || it.source != follow.source) {
        return drop_channel(view, server, channel);
    }
    let start = || view.attempt(Action::FollowOldServer(Box::new(follow.clone())));
    let has_data = server.executed.contains(&follow.base);
    // The first primary may have to be replaced at once, which needs tablets that have forgotten nothing.
    if has_data && view.persisted.replaced && view.persisted.clone_reason.is_none() {
        return NextStep::record(Record::NothingAcknowledged);
    }
    let Some(channel) = channel.filter(|_| has_data) else {
        let has_begun = !server.executed.of_server(&follow.id).is_empty();
        return match &follow.dump {
            None if !has_data => copy(view, follow),
            Some(_) if !has_data => NextStep::blocked(format!(
                "this tablet does not have the imported dump: {JOIN_LATER}"
            )),
            // From the dump's position it would apply transactions twice.
            Some(Position::File { .. }) if has_begun => NextStep::blocked(format!(
                "this tablet has lost its position in the old server's binary log: {JOIN_LATER}"
            )),
            _ => start(),
        };
    };
    let is_denied = matches!(channel.io_error, Some((ACCESS_DENIED, _)));
    let has_stopped = is_denied || [channel.io, channel.sql].contains(&ThreadState::Off);
    match trouble(channel) {
        None if has_stopped => start(),
        Some(_) if has_stopped && view.goal_age_ms() % RETRY_MS < RETRY_WINDOW_MS => start(),
        Some(why) => NextStep::blocked(why),
        None => settle_accounts(view)
            .or_else(|| settle_users(view))
            .unwrap_or_else(NextStep::rest),
    }
}

/// A copy that fails late ends mysqld, and has cost the old server a reading of all its data. A refusal costs nothing, and ends no life.
fn copy(view: &View<'_>, follow: &Follow) -> NextStep {
    match &view.memory.old_copies_failed {
        Some((COPIES_MAX.., _, error)) => NextStep::blocked(format!(
            "{COPIES_MAX} copies of the old server have failed: {error}; fix the cause, then run `vtctl replica-set create` again"
        )),
        _ => view.attempt(Action::CloneOldServer(Box::new(follow.clone()))),
    }
}

const JOIN_LATER: &str = "stop its agent, remove it with `vtctl tablet delete`, and start it again once the replica set is open";

/// Closed, and without what a primaryship left behind.
pub(super) fn close(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let closing = Action::CloseServer;
    // Nobody acknowledges any more, and no waiting commit may get an OK.
    if server.wait_sessions > 0 || view.memory.failures_of(&closing) > 0 {
        return Some(view.attempt(Action::KillMysqld));
    }
    let action = if !server.super_read_only {
        closing
    } else if server.source_semi_sync {
        Action::DisableSourceSemiSync
    } else if server.replica_semi_sync {
        // The old server may count acknowledgements too, and must not count on this tablet's.
        Action::SetReplicaSemiSync { enabled: false }
    } else if server.offline_mode {
        Action::RestoreSessions
    } else if view.observed.role_marker {
        Action::RemoveRoleMarker
    } else if view.persisted.primaryship.is_some() {
        Action::Persist(Record::PrimaryshipOver)
    } else {
        return None;
    };
    Some(view.attempt(action))
}

/// What it acknowledged to its last primary is applied first.
fn drop_channel(view: &View<'_>, server: &Server, channel: &Channel) -> NextStep {
    if channel.io != ThreadState::Off {
        return view.attempt(Action::StopIoThread);
    }
    if channel.foreign.is_some() || server.executed.contains(&server.received) {
        return view.attempt(Action::ResetReplication);
    }
    keep_applying(view, server)
        .unwrap_or_else(|| NextStep::blocked("the relay log is being applied"))
}

fn trouble(channel: &Channel) -> Option<String> {
    let (what, (code, text)) = match (&channel.sql_error, &channel.io_error) {
        (Some(error), _) => ("the replication SQL thread has stopped", error),
        (_, Some(error)) if channel.io != ThreadState::On => {
            ("cannot replicate from the old server", error)
        }
        _ => return None,
    };
    Some(format!("{what}: {text} (error {code})"))
}

/// A channel to an old server goes before the tablet does anything else.
pub(super) fn leave(view: &View<'_>, goal: &Goal) -> Option<NextStep> {
    let foreign = view.observed.channel()?.foreign.as_ref()?;
    // It missed the opening. Tablets number the transactions of a server without GTIDs in an order of their own, so its numbers
    // do not say what it lacks.
    let is_late = foreign.applied.is_some() && matches!(goal, Goal::Replica { .. });
    if is_late && view.persisted.clone_reason.is_none() {
        return Some(NextStep::record(Record::CloneNeeded {
            reason: "this tablet was offline when its replica set stopped following the old server"
                .to_owned(),
        }));
    }
    Some(view.attempt(Action::ResetReplication))
}

/// How far this tablet is, for its report.
pub(crate) fn progress(
    observed: &Observed,
    desired: Option<&Desired>,
    step: &NextStep,
) -> Option<Followed> {
    let waits = |why: &str| Some(Followed::Waits(why.to_owned()));
    let foreign = observed.channel().and_then(|it| it.foreign.as_ref());
    let Some(follow) = desired.and_then(order) else {
        return foreign.and(waits("it has not been told to follow the old server"));
    };
    if let Some(why) = &step.blocked {
        return waits(why);
    }
    let server = observed.server.as_ref();
    if matches!(step.action, Some(Action::CloneOldServer(_))) {
        return waits("it is copying the old server");
    }
    let Some((server, foreign)) = server
        .filter(|it| it.executed.contains(&follow.base))
        .zip(foreign)
    else {
        return waits("it is preparing to follow the old server");
    };
    let old = match &foreign.said {
        None => return waits("it is reading the old server's binary log position"),
        Some(Err(why)) => return waits(why),
        Some(Ok(old)) => old,
    };
    let executed = || Position::Gtids(server.executed.clone());
    let applied = foreign.applied.clone().unwrap_or_else(executed);
    if !old.read_only {
        waits(
            "the old server still accepts writes: stop the application, then run SET GLOBAL super_read_only = ON there",
        )
    } else if old.replicates {
        waits(
            "the old server is a replica itself: make its source read-only, let it catch up, then run STOP REPLICA there",
        )
    } else if !applied.has_reached(&old.position) {
        waits("the last transactions of the old server are being applied")
    } else {
        Some(Followed::Level(old.position.to_string()))
    }
}
