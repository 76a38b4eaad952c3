//! The `Standby` goal during a migration: stay read-only and replicate from the old server outside the cluster. Each
//! tablet replicates from it directly.

use vt_proto::{
    desired::{Desired, Goal},
    follow::{Follow, Followed, Position},
    report::ThreadState,
};

use super::{
    NextStep, View, await_foreign_keys, keep_applying, running, settle_accounts, settle_users,
};
use crate::{
    action::Action,
    observed::{Channel, Observed, Server},
    persisted::Record,
};

/// A channel that stopped with an error is restarted at this interval, in case the cause has been fixed.
const RETRY_MS: u64 = 5_000;
/// How long, in each channel retry period, a restart is tried. Longer than the supervisor's pause between steps.
const RETRY_WINDOW_MS: u64 = 300;
/// MySQL's error for a refused login. The IO thread would keep retrying its old password, so the channel is restarted
/// with the password of the current desired state.
const ACCESS_DENIED: u32 = 1045;

const COPIES_MAX: u32 = 3;

/// The migration's old server that this tablet should replicate from now, if any.
pub(super) fn order(desired: &Desired) -> Option<&Follow> {
    let follow = desired.follow.as_deref();
    follow.filter(|it| desired.goal == Goal::Standby && !it.is_loading())
}

pub(super) fn step(view: &View<'_>, follow: &Follow) -> NextStep {
    // The binary log need not be truncated: the tablets' writes are compared when the replica set is formed.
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
    let start = || {
        await_foreign_keys(view)
            .unwrap_or_else(|| view.attempt(Action::FollowOldServer(Box::new(follow.clone()))))
    };
    let has_data = server.executed.contains(&follow.base);
    // Record now that no acknowledged write is missing here, as a failover of the first primary needs that record.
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
            // Restarting from the dump's position would apply transactions twice.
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

/// Clones the old server. Attempts are limited, because a late failure kills mysqld after reading all the data. An
/// attempt that is refused costs nothing, and is not counted.
fn copy(view: &View<'_>, follow: &Follow) -> NextStep {
    match &view.memory.old_copies_failed {
        Some((COPIES_MAX.., _, error)) => NextStep::blocked(format!(
            "{COPIES_MAX} copies of the old server have failed: {error}; fix the cause, then run `vtctl replica-set create` again"
        )),
        _ => view.attempt(Action::CloneOldServer(Box::new(follow.clone()))),
    }
}

const JOIN_LATER: &str = "stop its agent, remove it with `vtctl tablet delete`, and start it again once the replica set is open";

/// Makes mysqld read-only, and undoes the settings left from being primary.
pub(super) fn close(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let closing = Action::CloseServer;
    // No replica acknowledges any more, so kill mysqld: a waiting commit must not return OK.
    if server.wait_sessions > 0 || view.memory.failures_of(&closing) > 0 {
        return Some(view.attempt(Action::KillMysqld));
    }
    let action = if !server.super_read_only {
        closing
    } else if server.source_semi_sync {
        Action::DisableSourceSemiSync
    } else if server.replica_semi_sync {
        // The old server may use semi-sync too, and must not rely on this tablet's acknowledgements.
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

/// Removes the channel to the previous primary, after applying the writes that this tablet acknowledged.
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

/// Removes the channel to a migration's old server, before the tablet pursues any other goal.
pub(super) fn leave(view: &View<'_>, goal: &Goal) -> Option<NextStep> {
    let foreign = view.observed.channel()?.foreign.as_ref()?;
    // A tablet that is already told to be a replica has missed the cutover. If the old server has no GTIDs, it needs a
    // clone: each tablet numbers the transactions in its own order, so its GTIDs do not show what it lacks.
    let is_late = foreign.applied.is_some() && matches!(goal, Goal::Replica { .. });
    if is_late && view.persisted.clone_reason.is_none() {
        return Some(NextStep::record(Record::CloneNeeded {
            reason: "this tablet was offline when its replica set stopped following the old server"
                .to_owned(),
        }));
    }
    Some(view.attempt(Action::ResetReplication))
}

/// This tablet's progress in replicating from the old server, for its report.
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
    } else if !old.super_read_only {
        Some(Followed::LevelForNow(old.position.to_string()))
    } else {
        Some(Followed::Level(old.position.to_string()))
    }
}
