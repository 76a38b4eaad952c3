//! The `Revoke` goal: stop acknowledging writes of older epochs, then report the received GTIDs. The IO thread counts
//! as stopped only after the STOP statement has returned.

use super::{NextStep, View, doubt_data, fence, keep_applying, running, vouch};
use crate::{action::Action, claims};

/// An unresponsive mysqld may still acknowledge writes, so it is killed after this time.
const PATIENCE_MS: u64 = 2_000;
/// mysqld is killed after this many failures to stop the IO thread.
const STOPS_BEFORE_KILL: u32 = 2;

pub(super) fn step(view: &View<'_>) -> NextStep {
    // A primary that is told to revoke is fenced instead, because its own commits must not succeed.
    if view.persisted.primaryship.is_some()
        && (view.observed.is_down() || !claims::is_closed(view.observed))
    {
        return fence::step(view);
    }
    let server = match running(view) {
        Ok(server) => server,
        Err(_) if is_hung(view) => return view.attempt(Action::KillMysqld),
        Err(step) => return step,
    };
    let stopped =
        view.memory.io_stopped == Some((view.persisted.promised, view.observed.incarnation));
    if !stopped {
        return stop(view);
    }
    vouch(view, server)
        .or_else(|| doubt_data(view))
        .or_else(|| keep_applying(view, server))
        .unwrap_or_else(NextStep::rest)
}

/// Whether mysqld has stopped responding. While starting it cannot acknowledge: replication never starts by itself.
fn is_hung(view: &View<'_>) -> bool {
    !view.observed.is_down()
        && view.observed.unresponsive_ms.is_some()
        && view.goal_age_ms() >= PATIENCE_MS
}

/// Stops the IO thread whatever state it shows: a thread in `connecting` would reconnect and acknowledge.
fn stop(view: &View<'_>) -> NextStep {
    if view.memory.failures_of(&Action::StopIoThread) >= STOPS_BEFORE_KILL
        || view.memory.failures_of(&Action::KillMysqld) > 0
    {
        return view.attempt(Action::KillMysqld);
    }
    NextStep::act(Action::StopIoThread)
}
