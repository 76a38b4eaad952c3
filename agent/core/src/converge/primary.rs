//! The `Primary` goal. The tablet accepts writes only after it has applied every acknowledged transaction, and after
//! the epoch's first write has as many acknowledgements as every later write will need.

use vt_proto::{desired::SchemaTask, epoch::Incarnation, gtid::GtidSet, report::ThreadState};

use super::{
    NextStep, View, answering, await_foreign_keys, keep_applying, settle_accounts, settle_users,
    start, unsettled_accounts,
};
use crate::{
    action::{Action, Work},
    observed::{Process, Server},
    persisted::{Primaryship, Record},
};

/// The delay before failed background work is retried.
const WORK_RETRY_MS: u64 = 1_000;

/// The parameters of the `Primary` goal.
pub(super) struct Order<'a> {
    pub(super) start_gtid: &'a GtidSet,
    pub(super) acks: u32,
    pub(super) restart_after: Option<Incarnation>,
    pub(super) schemas: &'a [String],
    pub(super) schema_tasks: &'a [SchemaTask],
    pub(super) confirm: bool,
    pub(super) locked_out: &'a [String],
}

pub(super) fn step(view: &View<'_>, order: &Order<'_>) -> NextStep {
    let server = match &view.observed.process {
        Process::Absent => {
            return NextStep::blocked(
                "this tablet was chosen as primary but has no data directory; the coordinator must choose another",
            );
        }
        Process::Held { why } => return NextStep::blocked(why.clone()),
        Process::Down { .. } => return restart(view, order),
        // Commits waiting for acks block the clone that a future acker needs. Only killing mysqld ends them.
        Process::Up if order.restart_after == Some(view.observed.incarnation) => {
            return view.attempt(Action::KillMysqld);
        }
        Process::Up => match &view.observed.server {
            Some(server) => server,
            None => return answering(view),
        },
    };
    match &view.persisted.primaryship {
        Some(primaryship) if is_open(view, primaryship) => {
            keep_open(view, order, server, primaryship)
        }
        primaryship => open(view, order, server, primaryship.as_ref()),
    }
}

/// Restarts an exited primary's mysqld, but only if the coordinator allows it for this particular exit.
fn restart(view: &View<'_>, order: &Order<'_>) -> NextStep {
    if order.restart_after != Some(view.observed.incarnation) {
        return NextStep::blocked(
            "mysqld has exited; the coordinator will either restart it or fail over to another tablet",
        );
    }
    if view.observed.fence_marker.is_some() {
        return view.attempt(Action::RemoveFenceMarker);
    }
    start(view)
}

/// Whether the primary's first row of this epoch was acknowledged in the current run of mysqld.
fn is_open(view: &View<'_>, primaryship: &Primaryship) -> bool {
    let life = (view.epoch, view.observed.incarnation);
    primaryship.epoch == view.epoch
        && (primaryship.opened == Some(life.1) || view.memory.term_row == Some(life))
}

fn open(
    view: &View<'_>,
    order: &Order<'_>,
    server: &Server,
    primaryship: Option<&Primaryship>,
) -> NextStep {
    if must_rotate(view, server) {
        return work(
            view,
            Work::RotateBinaryLog {
                epoch: view.epoch,
                incarnation: view.observed.incarnation,
            },
        );
    }
    if let Some(step) = drain(view, order, server).or_else(|| await_foreign_keys(view)) {
        return step;
    }
    if view.observed.fence_marker.is_some() {
        return view.attempt(Action::RemoveFenceMarker);
    }
    // Offline mode would also keep the ackers from connecting.
    if server.offline_mode {
        return view.attempt(Action::RestoreSessions);
    }
    // Enable semi-sync only after the relay log is applied, or the applier would wait for acknowledgements itself.
    if !server.source_semi_sync || server.wait_for_replica_count != order.acks {
        return view.attempt(Action::EnableSourceSemiSync { acks: order.acks });
    }
    // A deleted tablet may have been this server's replica in an earlier epoch. A failover would not ask it what it
    // acknowledged, so nothing may be written while its account can connect.
    if let Some(action) = unsettled_accounts(view) {
        return view.attempt(action);
    }
    // Persist this before the first write is possible: it is needed later to identify unacknowledged transactions.
    let begun = primaryship.is_some_and(|primaryship| {
        primaryship.epoch == view.epoch && primaryship.server_uuid == server.server_uuid
    });
    if !begun {
        return view.attempt(Action::Persist(Record::PrimaryshipBegins {
            epoch: view.epoch,
            server_uuid: server.server_uuid.clone(),
        }));
    }
    if !view.observed.role_marker {
        return view.attempt(Action::WriteRoleMarker);
    }
    if server.super_read_only {
        return view.attempt(Action::OpenForAgent);
    }
    if let Some(step) = push(view, server) {
        return step;
    }
    // After a restart, write nothing until enough ackers connect. They may be gone for good, and a commit waiting for
    // them would block the clones that replace them.
    if order.restart_after.is_some() && server.ackers < order.acks {
        return NextStep::blocked(format!(
            "the new epoch's first write needs more semi-sync replicas: {} connected, {} required",
            server.ackers, order.acks
        ));
    }
    work(
        view,
        Work::TermRow {
            epoch: view.epoch,
            incarnation: view.observed.incarnation,
        },
    )
}

/// Whether to start a new binary log before a promotion. When a replica connects, the source scans its binary log up to
/// the replica's position before any acknowledgement. A freshly started mysqld has a new log, but a former replica's
/// may be a gigabyte. Rotation is tried once, in the background, before replicas connect. With no commit waiting for
/// acknowledgements, it takes as long as one commit.
fn must_rotate(view: &View<'_>, server: &Server) -> bool {
    server.channel.is_some()
        && !server.source_semi_sync
        && view.memory.work.is_none()
        && view.memory.rotated != Some((view.epoch, view.observed.incarnation))
}

/// Waits until the acknowledged writes of earlier epochs and the rest of the relay log are applied. The channel stays,
/// with its IO thread stopped, until the primary is open: removing it is slow, and writes are waiting.
fn drain(view: &View<'_>, order: &Order<'_>, server: &Server) -> Option<NextStep> {
    let Some(channel) = &server.channel else {
        return (!server.executed.contains(order.start_gtid))
            .then(|| NextStep::blocked(missing(order, &server.executed)));
    };
    if channel.io != ThreadState::Off {
        return Some(view.attempt(Action::StopIoThread));
    }
    let all = order.start_gtid.union(&server.received);
    if server.executed.contains(&all) {
        return None;
    }
    if let Some(step) = keep_applying(view, server) {
        return Some(step);
    }
    if !server.received.contains(order.start_gtid) {
        return Some(NextStep::blocked(missing(order, &server.received)));
    }
    Some(NextStep::blocked("the relay log is being applied"))
}

fn missing(order: &Order<'_>, have: &GtidSet) -> String {
    format!(
        "this tablet lacks transactions that it needs to become primary: {}",
        order.start_gtid.subtract(have)
    )
}

fn keep_open(
    view: &View<'_>,
    order: &Order<'_>,
    server: &Server,
    primaryship: &Primaryship,
) -> NextStep {
    if !server.source_semi_sync || server.wait_for_replica_count != order.acks {
        return view.attempt(Action::EnableSourceSemiSync { acks: order.acks });
    }
    if server.super_read_only {
        return view.attempt(Action::OpenForAgent);
    }
    if server.offline_mode {
        return view.attempt(Action::RestoreSessions);
    }
    if server.read_only {
        return view.attempt(Action::OpenForAll);
    }
    let opened = view.observed.incarnation;
    if primaryship.opened != Some(opened) {
        return view.attempt(Action::Persist(Record::Opened {
            incarnation: opened,
        }));
    }
    if let Some(step) = settle_accounts(view) {
        return step;
    }
    if let Some(step) = lock_out(view, order) {
        return step;
    }
    if let Some(step) = push(view, server) {
        return step;
    }
    if let Some(step) = settle_users(view) {
        return step;
    }
    if server.channel.is_some() {
        return view.attempt(Action::ResetReplication);
    }
    if let Some(step) = confirm(view, order) {
        return step;
    }
    let Some(schemas) = &server.schemas else {
        return NextStep::rest();
    };
    let absent = order
        .schemas
        .iter()
        .find(|name| !schemas.present.contains(*name));
    if let Some(name) = absent {
        return work(view, Work::CreateSchema { name: name.clone() });
    }
    // Each task runs only once: any record of it in the server, even a start without an end, counts as its outcome.
    let next = order.schema_tasks.iter().find(|task| {
        let key = (task.id, task.schema.clone());
        !schemas.changes.contains_key(&key)
    });
    match next {
        Some(task) => work(view, Work::SchemaChange(task.clone())),
        None => NextStep::rest(),
    }
}

/// Writes the row the coordinator asks for, even during other work: long DDL must not delay removing a lost acker.
fn confirm(view: &View<'_>, order: &Order<'_>) -> Option<NextStep> {
    let is_done = view.memory.confirmed == Some(view.generation);
    if !order.confirm || is_done || view.memory.confirming.is_some() {
        return None;
    }
    let row = Work::Confirm {
        epoch: view.epoch,
        incarnation: view.observed.incarnation,
        generation: view.generation,
    };
    let failed_ms = view.memory.confirm_failed_ms;
    let waits = failed_ms.is_some_and(|at_ms| view.now_ms.saturating_sub(at_ms) < WORK_RETRY_MS);
    (!waits).then(|| view.attempt(Action::StartWork(row)))
}

/// Writes a row if commits wait although an acker is connected. The acker never acknowledges what it received before
/// semi-sync was on, or over a broken connection. Its acknowledgement of the new row releases those commits.
fn push(view: &View<'_>, server: &Server) -> Option<NextStep> {
    let (incarnation, acker) = (view.observed.incarnation, server.newest_acker?);
    let due = view.memory.push_is_due(incarnation, acker, view.now_ms);
    due.then(|| {
        view.attempt(Action::StartWork(Work::Push {
            epoch: view.epoch,
            incarnation,
            acker,
        }))
    })
}

/// Locks out the accounts that the goal names. It runs after `SettleAccounts`, which could unlock them again. The locks
/// remain if a new epoch opens on this server. A failure does not block other steps.
fn lock_out(view: &View<'_>, order: &Order<'_>) -> Option<NextStep> {
    let known = view.memory.locked_out.as_ref();
    let is_done = known.is_some_and(|(life, accounts)| {
        *life == view.observed.incarnation && *accounts == order.locked_out
    });
    if is_done || order.locked_out.is_empty() {
        return None;
    }
    let action = Action::LockOut {
        accounts: order.locked_out.to_vec(),
    };
    let waits = view.memory.pause(&action, view.now_ms).is_some();
    (!waits).then(|| view.attempt(action))
}

/// Starts background work, unless other work is running or this work has just failed.
fn work(view: &View<'_>, work: Work) -> NextStep {
    if let Some(current) = &view.memory.work {
        return match current {
            Work::TermRow { .. } => NextStep::blocked(
                "the new epoch's first write is waiting for semi-sync acknowledgements",
            ),
            _ => NextStep::rest(),
        };
    }
    if let Some((failed, error, at_ms)) = &view.memory.work_failure
        && *failed == work
        && view.now_ms.saturating_sub(*at_ms) < WORK_RETRY_MS
    {
        return NextStep::blocked(error.clone());
    }
    view.attempt(Action::StartWork(work))
}
