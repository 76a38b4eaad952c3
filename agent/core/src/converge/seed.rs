//! Prepares a tablet of an empty replica set that shards are moved to: it clones the old replica set's primary. It is
//! then an ordinary replica of that primary, until the coordinator detaches it.

use vt_proto::{
    desired::{Desired, Goal},
    report::ThreadState,
};

use super::{NextStep, View, follow::close, running};
use crate::{action::Action, persisted::Record};

const REASON: &str = "shards move to this replica set";

/// The next step of cloning the old replica set, or `None` once the tablet has its data.
pub(super) fn step(view: &View<'_>, desired: &Desired) -> Option<NextStep> {
    let Goal::Replica { source, .. } = &desired.goal else {
        return None;
    };
    if !view.is_seeding {
        return None;
    }
    // The binary log needs no truncating, because all of this tablet's data will be replaced.
    if view.persisted.primaryship.is_some() && view.observed.is_down() {
        return Some(NextStep::record(Record::PrimaryshipOver));
    }
    let server = match running(view) {
        Ok(server) => server,
        Err(step) => return Some(step),
    };
    if server.executed.contains(&desired.clone_base) {
        return None;
    }
    if let Some(step) = close(view, server) {
        return Some(step);
    }
    if server
        .channel
        .as_ref()
        .is_some_and(|it| it.io != ThreadState::Off)
    {
        return Some(view.attempt(Action::StopIoThread));
    }
    if view.persisted.clone_reason.is_none() || !view.persisted.replaced {
        let reason = REASON.to_owned();
        return Some(NextStep::record(Record::CloneBegins { reason }));
    }
    Some(match view.memory.clone_pause(view.now_ms) {
        Some(error) => NextStep::blocked(format!("{REASON}; the last clone failed: {error}")),
        None => view.attempt(Action::Clone {
            donor: source.clone(),
            may_lose: server.executed.union(&server.received),
            followed: None,
        }),
    })
}
