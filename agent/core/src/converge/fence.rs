//! The `Fence` goal: stop serving as primary at any cost. It never shuts mysqld down cleanly, and never sets it
//! read-only while a commit is waiting.

use vt_proto::{desired::Goal, epoch::Incarnation, report::ThreadState};

use super::{NextStep, View, answering, keep_applying, start};
use crate::{action::Action, claims, observed::Process};

/// Kills mysqld before the promise and the fence marker are written, if the disk is bad or writing them failed. This is
/// safe: a kill needs no disk and is no worse than a crash, and only this agent can start mysqld again.
pub(super) fn kill_first(view: &View<'_>, goal: &Goal, promise: &Action) -> Option<NextStep> {
    let marker = Action::WriteFenceMarker { epoch: view.epoch };
    let is_unwritten = view.memory.failures_of(promise) > 0 || view.memory.failures_of(&marker) > 0;
    // After a failed kill, keep retrying the kill with its own retry delay.
    let kill_failed = view.memory.failures_of(&Action::KillMysqld) > 0;
    let needed = view.observed.has_bad_disk() || is_unwritten || kill_failed;
    let is_up = view.observed.process == Process::Up;
    (*goal == Goal::Fence && is_up && needed).then(|| view.attempt(Action::KillMysqld))
}

pub(super) fn step(view: &View<'_>) -> NextStep {
    if view.observed.fence_marker != Some(view.epoch) {
        return view.attempt(Action::WriteFenceMarker { epoch: view.epoch });
    }
    match &view.observed.process {
        Process::Up => close(view),
        // mysqld is down and the marker exists, so it is fenced. It stays down until its surviving writes are known.
        Process::Absent | Process::Down { .. } | Process::Held { .. } => NextStep::rest(),
    }
}

/// Restarts a fenced mysqld once, after its run `restart_after`, because no other tablet is known to have all
/// acknowledged writes. It starts read-only and without replication, cannot serve, and is fenced again.
pub(super) fn reveal(view: &View<'_>, restart_after: Incarnation) -> NextStep {
    let ended = matches!(view.observed.process, Process::Down { .. });
    if !ended && view.observed.server.is_none() && view.observed.unresponsive_ms.is_none() {
        return answering(view);
    }
    if !ended || view.observed.incarnation != restart_after {
        return step(view);
    }
    if view.observed.fence_marker.is_some() {
        return view.attempt(Action::RemoveFenceMarker);
    }
    start(view)
}

/// Makes mysqld read-only, with short timeouts. Kills it if one expires or a commit is waiting.
fn close(view: &View<'_>) -> NextStep {
    let Some(server) = &view.observed.server else {
        return view.attempt(Action::KillMysqld);
    };
    if claims::is_closed(view.observed) {
        // After a topology restore, a replica may be mistaken for the former primary. It must stop acknowledging too.
        let channel = server.channel.as_ref();
        return if channel.is_some_and(|channel| channel.io != ThreadState::Off) {
            view.attempt(Action::StopIoThread)
        } else {
            keep_applying(view, server).unwrap_or_else(NextStep::rest)
        };
    }
    let late = [Action::CutSessions, Action::CloseServer]
        .iter()
        .any(|action| view.memory.failures_of(action) > 0)
        || view.memory.failures_of(&Action::KillMysqld) > 0;
    // Kill mysqld if a commit waits for an ack: it would delay `super_read_only`, and a clean shutdown would return OK
    // to its client.
    let hangs = view.observed.unresponsive_ms.is_some() || view.observed.has_hanging_write();
    if late || server.wait_sessions > 0 || hangs {
        return view.attempt(Action::KillMysqld);
    }
    if !server.offline_mode {
        return NextStep::act(Action::CutSessions);
    }
    NextStep::act(Action::CloseServer)
}
