//! The `Standby` goal: run read-only, without replication, because the replica set has no primary yet.

use vt_proto::report::ThreadState;

use super::{NextStep, View, running, settle_accounts, settle_users};
use crate::{action::Action, observed::Process, persisted::Record};

pub(super) fn step(view: &View<'_>) -> NextStep {
    // Record at once that no acknowledged write can have been lost: the first epoch may begin before mysqld answers,
    // and a failover needs tablets recorded as intact.
    let has_data = view.observed.process != Process::Absent;
    if has_data && view.persisted.replaced && view.persisted.clone_reason.is_none() {
        return NextStep::record(Record::NothingAcknowledged);
    }
    // A former primary stays down, because it is not yet known which of its transactions were kept.
    if view.persisted.primaryship.is_some() && view.observed.is_down() {
        return NextStep::blocked(
            "this tablet was primary; its mysqld stays down until the coordinator reports which of its transactions were kept",
        );
    }
    let server = match running(view) {
        Ok(server) => server,
        Err(step) => return step,
    };
    if !server.super_read_only {
        return view.attempt(Action::CloseServer);
    }
    match &server.channel {
        Some(channel) if channel.io != ThreadState::Off => view.attempt(Action::StopIoThread),
        _ => settle_accounts(view)
            .or_else(|| settle_users(view))
            .unwrap_or_else(NextStep::rest),
    }
}
