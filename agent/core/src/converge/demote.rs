//! The `Demote` goal, in a switchover: remain the recorded primary, let transactions finish, and become read-only. It
//! never kills mysqld, and never accepts writes again without a new desired state.

use super::{NextStep, View, answering};
use crate::{
    action::{Action, Work},
    claims,
};

/// How long clients get to release a `GET_LOCK` lock or finish DDL: half the time that a switchover may hold writes.
const HOLDERS_GRACE_MS: u64 = 1_000;
/// A switchover does not wait for DDL that has already run this long, because writes would be held in vain.
const LONG_DDL_S: u64 = 2;

pub(super) fn step(view: &View<'_>, grace_ms: u64) -> NextStep {
    if view.observed.is_down() {
        return NextStep::blocked("mysqld has exited; the demotion cannot be finished");
    }
    let Some(server) = &view.observed.server else {
        return answering(view);
    };
    if claims::is_closed(view.observed) {
        return NextStep::rest();
    }
    // Going read-only would leave a schema change half done, and would first wait for its running statement.
    if matches!(view.memory.work, Some(Work::SchemaChange(_))) {
        return NextStep::blocked("a schema change is running; switch over when it has finished");
    }
    let may_wait = view.goal_age_ms() < HOLDERS_GRACE_MS;
    match server.holders.ddl_age_s {
        Some(age_s) if may_wait && age_s < LONG_DDL_S => return NextStep::rest(),
        Some(_) => {
            return NextStep::blocked(
                "a client's ALTER TABLE or other DDL is running; switch over when it has finished, or find it with `vtctl session list` and kill it",
            );
        }
        None if may_wait && server.holders.user_locks > 0 => return NextStep::rest(),
        None => {}
    }
    if server.app_transactions > 0 && view.goal_age_ms() < grace_ms {
        return NextStep::rest();
    }
    // Going read-only waits for running commits. If one is never acked, it times out and the tablet stays primary.
    view.attempt(Action::CloseForDemotion)
}
