//! The `Replica` goal: replicate from the source. On a former primary, transactions that the failover did not keep are
//! removed from the binary log before mysqld may start or connect.

use vt_proto::{
    desired::Candidacy,
    gtid::GtidSet,
    report::ThreadState,
    topology::{Endpoint, FinishedEpoch},
};

use super::{
    NextStep, View, acks, doubt_data, keep_applying, kept, kept_since, running, settle_accounts,
    settle_users, vouch,
};
use crate::{
    action::{Action, Work},
    observed::{Channel, Process, Server},
    persisted::{Primaryship, Record},
};

/// MySQL's ER_NO_SUCH_USER.
const NO_SUCH_DEFINER: u32 = 1449;

/// How long the source must refuse a replica before it is cloned. A source still applying its relay log refuses
/// replicas that are ahead.
const FATAL_PATIENCE_MS: u64 = 10_000;
/// How long the source must refuse an acker before it is cloned: long enough for another acker to take over.
const ACKER_PATIENCE_MS: u64 = 60_000;
/// The delay between restarts of an IO thread that the source refuses.
const REFUSED_RETRY_MS: u64 = 200;
/// How long a newly started IO thread may take to show its semi-sync status.
const SEMI_SYNC_SETTLED_MS: u64 = 2_000;

/// Non-ackers wait this long to connect to a new primary, to leave its disk and CPU to the ackers that writes need.
const OTHERS_FIRST_MS: u64 = 300;

/// The applier's errors for a relay log that it cannot read, at its start or later. XAER_RMFAIL (1399) comes if the IO
/// thread stopped between XA END and XA PREPARE: MySQL then ends the partial transaction with a plain ROLLBACK.
const RELAY_LOG_DAMAGED: [u32; 3] = [13117, 13121, 1399];

/// The parameters of the `Replica` goal.
pub(super) struct Order<'a> {
    pub(super) source: &'a Endpoint,
    pub(super) acker: bool,
    pub(super) history: &'a [FinishedEpoch],
    pub(super) candidacy: Candidacy,
}

pub(super) fn step(view: &View<'_>, order: &Order<'_>) -> NextStep {
    if let Some(step) = doubt_data(view) {
        return step;
    }
    // Truncating the binary log, starting mysqld and cloning all need a working disk.
    if view.observed.is_down() && view.observed.has_bad_disk() {
        return NextStep::blocked(
            "mysqld's disk is full, stalled or failing: free up space or check the device; the agent will then start mysqld",
        );
    }
    if lets_others_go_first(view, order) {
        return NextStep::rest();
    }
    if let Some(primaryship) = &view.persisted.primaryship
        && let Some(step) = end_primaryship(view, order, primaryship)
    {
        return step;
    }
    let server = match running(view) {
        Ok(server) => server,
        Err(step) => return step,
    };
    if let Some(step) = settle(view, server) {
        return step;
    }
    if let Some(step) = tell_unkept(view, order, server) {
        return step;
    }
    // A view over another view stops the applier until that one's definer has an account.
    let error = server.channel.as_ref().and_then(|it| it.sql_error.as_ref());
    if error.is_some_and(|it| it.0 == NO_SUCH_DEFINER)
        && let Some(step) = settle_users(view)
    {
        return step;
    }
    if let Some(step) = tell_stuck(view, order, server) {
        return step;
    }
    if let Some(reason) = clone_reason(view, order, server) {
        return copy(view, order, server, &reason);
    }
    if let Some(step) = fetch_relay_log_again(view, order, server) {
        return step;
    }
    if let Some(step) = connect(view, order, server) {
        return step;
    }
    // Source-side semi-sync would block the applier. It is disabled after connecting, so acknowledging starts first.
    if server.source_semi_sync {
        return view.attempt(Action::DisableSourceSemiSync);
    }
    if let Some(step) = keep_applying(view, server) {
        return step;
    }
    if let Some(step) = settle_accounts(view) {
        return step;
    }
    // Skip user updates on a switchover candidate: they briefly make it writable, which would delay the switchover.
    if order.candidacy == Candidacy::None
        && let Some(step) = settle_users(view)
    {
        return step;
    }
    let step = remember(view, order, server);
    match &view.persisted.clone_reason {
        Some(reason) if step == NextStep::rest() => NextStep::blocked(format!(
            "{reason}; its data will be replaced by a copy once another tablet has taken over as acker"
        )),
        _ => step,
    }
}

/// Whether to let ackers connect first: this tablet is no acker, is read-only and idle, and is not on this source yet.
fn lets_others_go_first(view: &View<'_>, order: &Order<'_>) -> bool {
    let is_idle = |server: &Server| {
        let channel = server.channel.as_ref();
        let is_elsewhere = channel.is_none_or(|channel| channel.source != *order.source);
        is_elsewhere && server.super_read_only && server.wait_sessions == 0
    };
    !order.acker
        && view.goal_age_ms() < OTHERS_FIRST_MS
        && view.observed.server.as_ref().is_some_and(is_idle)
}

/// Removes a former primary's lost transactions, which starting mysqld would commit, or which it has committed.
fn end_primaryship(
    view: &View<'_>,
    order: &Order<'_>,
    primaryship: &Primaryship,
) -> Option<NextStep> {
    if primaryship.epoch >= view.epoch {
        return Some(NextStep::blocked(format!(
            "this tablet is recorded as primary of epoch {}, but is told to be a replica in that epoch",
            primaryship.epoch
        )));
    }
    if view.persisted.clone_reason.is_some() {
        return None;
    }
    let Some(kept) = kept_since(order.history, primaryship.epoch) else {
        return Some(NextStep::record(Record::CloneNeeded {
            reason: format!(
                "there is no longer a record of which transactions of epoch {} were kept",
                primaryship.epoch
            ),
        }));
    };
    match &view.observed.process {
        Process::Up => end_running(view, primaryship, &kept),
        Process::Down { .. } if !primaryship.tail_cut => Some(view.attempt(Action::CutTail {
            kept,
            epoch: primaryship.epoch,
        })),
        // Keep the record of having been primary: a missing data directory may return with lost transactions.
        Process::Absent | Process::Down { .. } | Process::Held { .. } => None,
    }
}

fn end_running(view: &View<'_>, primaryship: &Primaryship, kept: &GtidSet) -> Option<NextStep> {
    let Some(server) = &view.observed.server else {
        let hung = view.observed.unresponsive_ms.is_some();
        return hung.then(|| view.attempt(Action::KillMysqld));
    };
    let closing = Action::CloseServer;
    if server.wait_sessions > 0 || view.memory.failures_of(&closing) > 0 {
        return Some(view.attempt(Action::KillMysqld));
    }
    if !server.super_read_only {
        return Some(NextStep::act(closing));
    }
    let tail = server
        .executed
        .of_server(&primaryship.server_uuid)
        .subtract(kept);
    if tail.is_empty() {
        if view.observed.role_marker {
            return Some(view.attempt(Action::RemoveRoleMarker));
        }
        return Some(NextStep::record(Record::PrimaryshipOver));
    }
    if primaryship.tail_cut {
        return Some(NextStep::record(Record::CloneNeeded {
            reason: format!(
                "it committed transactions beyond the end of epoch {}: {tail}",
                primaryship.epoch
            ),
        }));
    }
    Some(view.attempt(Action::KillMysqld))
}

/// Makes mysqld read-only, and undoes what fencing left: offline mode and the marker files.
fn settle(view: &View<'_>, server: &Server) -> Option<NextStep> {
    if !server.super_read_only {
        return Some(view.attempt(Action::CloseServer));
    }
    if server.offline_mode {
        return Some(view.attempt(Action::RestoreSessions));
    }
    if view.observed.fence_marker.is_some() {
        return Some(view.attempt(Action::RemoveFenceMarker));
    }
    if view.observed.role_marker {
        return Some(view.attempt(Action::RemoveRoleMarker));
    }
    None
}

/// Errant transactions: those written on this server that no failover kept.
fn own_errant(view: &View<'_>, order: &Order<'_>, server: &Server) -> GtidSet {
    let mut own = server.executed.of_server(&server.server_uuid);
    if let Some(primaryship) = &view.persisted.primaryship {
        own = own.union(&server.executed.of_server(&primaryship.server_uuid));
    }
    own.subtract(&kept(order.history))
}

/// The `server_uuid` of the desired source, if the channel has connected to it.
fn reached<'a>(order: &Order<'_>, server: &'a Server) -> Option<&'a str> {
    let channel = server.channel.as_ref()?;
    let is_source = channel.source == *order.source;
    channel.source_uuid.as_deref().filter(|_| is_source)
}

/// Transactions of ended epochs that this tablet received but the failover did not keep: all that are neither written
/// by the current primary nor in the GTID set that the current epoch began with.
fn unkept(order: &Order<'_>, server: &Server, primary: &str) -> GtidSet {
    // In the first epoch there is no history, and existing transactions must not count as lost.
    if order.history.is_empty() {
        return GtidSet::new();
    }
    let beyond = server.received.subtract(&kept(order.history));
    beyond.subtract(&server.received.of_server(primary))
}

/// Records that a clone is needed if the tablet has transactions that the failover did not keep, as they cannot be
/// undone. This is persisted because detecting them needs the IO thread, which is stopped for the clone.
fn tell_unkept(view: &View<'_>, order: &Order<'_>, server: &Server) -> Option<NextStep> {
    let is_on = |channel: &Channel| channel.io == ThreadState::On;
    if view.persisted.clone_reason.is_some() || !server.channel.as_ref().is_some_and(is_on) {
        return None;
    }
    // An acker may hold the only copy of an acknowledged write, so it is cloned only after it stops being an acker.
    if order.acker {
        return None;
    }
    let unkept = unkept(order, server, reached(order, server)?);
    (!unkept.is_empty()).then(|| {
        NextStep::record(Record::CloneNeeded {
            reason: format!("it received transactions of an earlier epoch that the primary does not have: {unkept}"),
        })
    })
}

/// Records that a clone is needed if the applier is stuck. Not for an acker, whose relay log may have writes that no
/// other replica has.
fn tell_stuck(view: &View<'_>, order: &Order<'_>, server: &Server) -> Option<NextStep> {
    let is_known = view.persisted.clone_reason.is_some();
    if is_known || order.acker || !view.memory.copy_is_due(view.now_ms) {
        return None;
    }
    let (code, text) = server.channel.as_ref()?.sql_error.as_ref()?;
    Some(NextStep::record(Record::CloneNeeded {
        reason: format!("it cannot apply its relay log: {text} (error {code})"),
    }))
}

/// Discards an acker's damaged relay log and fetches it again while the source is connected. A power failure can damage
/// the relay logs of all ackers at once, and the last acker is never cloned.
fn fetch_relay_log_again(view: &View<'_>, order: &Order<'_>, server: &Server) -> Option<NextStep> {
    let channel = server.channel.as_ref()?;
    let (code, _) = channel.sql_error.as_ref()?;
    let has_source = channel.io == ThreadState::On && reached(order, server).is_some();
    if !(order.acker && has_source && view.memory.is_stuck() && RELAY_LOG_DAMAGED.contains(code)) {
        return None;
    }
    // Before discarding the relay log, record that failovers must not rely on this tablet until it has caught up.
    Some(
        if view.persisted.replaced && view.memory.at_risk.is_none() {
            view.attempt(Action::ResetReplication)
        } else {
            NextStep::record(Record::InDoubt)
        },
    )
}

fn clone_reason(view: &View<'_>, order: &Order<'_>, server: &Server) -> Option<String> {
    // An acker may hold the only copy of a write, and commits waiting for it would block the donor. It is cloned only
    // if it has already lost its data, or needs purged binary logs: then only a clone lets it acknowledge again.
    if order.acker && !view.persisted.replaced {
        let is_purged = |text: &String| text.contains("purged");
        let is_applied = server.executed.contains(&server.received);
        return refusal(view, server, ACKER_PATIENCE_MS)
            .filter(is_purged)
            .filter(|_| is_applied);
    }
    if let Some(reason) = &view.persisted.clone_reason {
        return Some(reason.clone());
    }
    let errant = own_errant(view, order, server);
    if !order.acker && !errant.is_empty() {
        return Some(format!(
            "it has errant transactions, written here only: {errant}"
        ));
    }
    refusal(view, server, FATAL_PATIENCE_MS)
}

/// The source's error, if the source has been refusing this tablet for at least `patience_ms`.
fn refusal(view: &View<'_>, server: &Server, patience_ms: u64) -> Option<String> {
    let since_ms = view.memory.io_fatal_since_ms?;
    let (code, text) = server.channel.as_ref()?.io_error.as_ref()?;
    (view.now_ms.saturating_sub(since_ms) >= patience_ms)
        .then(|| format!("the replication source refuses this tablet: {text} (error {code})"))
}

/// Replaces the data with a clone of the source. The supervisor refuses if that would lose any but errant transactions.
fn copy(view: &View<'_>, order: &Order<'_>, server: &Server, reason: &str) -> NextStep {
    if server
        .channel
        .as_ref()
        .is_some_and(|channel| channel.io != ThreadState::Off)
    {
        return view.attempt(Action::StopIoThread);
    }
    // After this record, failovers ignore this tablet, and only a clone makes it a replica again.
    if view.persisted.clone_reason.is_none() || !view.persisted.replaced {
        return NextStep::record(Record::CloneBegins {
            reason: reason.to_owned(),
        });
    }
    if let Some(error) = view.memory.clone_pause(view.now_ms) {
        return NextStep::blocked(format!("{reason}; the last copy failed: {error}"));
    }
    let mut may_lose = own_errant(view, order, server);
    // A tablet that awaits a clone has not connected to the new primary, so any transaction that it has beyond the
    // GTIDs kept by the failover may be discarded.
    let primary = reached(order, server).or(view.persisted.clone_reason.as_ref().map(|_| ""));
    if let Some(primary) = primary {
        may_lose = may_lose.union(&unkept(order, server, primary));
    }
    let mut step = view.attempt(Action::Clone {
        donor: order.source.clone(),
        may_lose,
        followed: reached(order, server).map(str::to_owned),
    });
    let detail = step.blocked.take();
    step.blocked = Some(match detail {
        Some(detail) => format!("{reason}; {detail}"),
        None => format!("{reason}; its data is being replaced by a copy"),
    });
    step
}

/// Points the channel at the desired source, sets semi-sync as desired, and starts the IO thread.
fn connect(view: &View<'_>, order: &Order<'_>, server: &Server) -> Option<NextStep> {
    let Some(channel) = &server.channel else {
        return Some(view.attempt(Action::ConfigureChannel {
            source: order.source.clone(),
        }));
    };
    // The channel's account may be that of an earlier address, or of another tablet whose data were copied by hand.
    if channel.source != *order.source || !channel.own_account {
        return Some(repoint(view, order, server, channel));
    }
    if let Some(step) = vouch(view, server) {
        return Some(step);
    }
    // Save this before the first acknowledgement. A tablet that may have lost acknowledged writes must catch up first.
    if order.acker && view.persisted.acking.is_none() && !view.persisted.replaced {
        return Some(acks(view, server));
    }
    if server.replica_semi_sync != order.acker {
        return Some(view.attempt(Action::SetReplicaSemiSync {
            enabled: order.acker,
        }));
    }
    match channel.io {
        ThreadState::Off => Some(start_io(view, channel)),
        // The semi-sync setting only takes effect when the IO thread starts.
        ThreadState::On
            if server.replica_acknowledges != order.acker
                && (view.memory.has_new_semi_sync
                    || view.memory.io_runs_since(view.now_ms, SEMI_SYNC_SETTLED_MS)) =>
        {
            Some(view.attempt(Action::StopIoThread))
        }
        ThreadState::Connecting | ThreadState::On => None,
    }
}

/// Changes only the channel's host, port and account. The SQL thread must be running, or CHANGE REPLICATION SOURCE
/// discards the unapplied relay log. It could fail at just that moment, so the relay log counts as lost until it is
/// seen to be intact. If the thread has already failed, only a clone helps, and the source has everything.
fn repoint(view: &View<'_>, order: &Order<'_>, server: &Server, channel: &Channel) -> NextStep {
    if channel.io != ThreadState::Off {
        return view.attempt(Action::StopIoThread);
    }
    let has_unapplied = !server.executed.contains(&server.received);
    if has_unapplied
        && view.memory.stopped.is_none()
        && let Some(step) = keep_applying(view, server)
    {
        return step;
    }
    let (boot_id, uuid) = (&view.observed.boot_id, &server.server_uuid);
    let is_intact = !view.persisted.is_amnesiac(boot_id, Some(uuid));
    if has_unapplied && view.persisted.acking.is_some() && is_intact {
        return NextStep::record(Record::RelayLogAtRisk {
            received: server.received.clone(),
        });
    }
    view.attempt(Action::RepointChannel {
        source: order.source.clone(),
    })
}

fn start_io(view: &View<'_>, channel: &Channel) -> NextStep {
    match &channel.io_error {
        Some((code, text)) if !view.memory.io_runs_since(view.now_ms, REFUSED_RETRY_MS) => {
            NextStep::blocked(format!("replication has stopped: {text} (error {code})"))
        }
        _ => view.attempt(Action::StartIoThread),
    }
}

/// Once the replica has caught up, records that failovers can rely on it. This is also done if it is not an acker yet,
/// because a failover may need it from the moment that it becomes one.
fn remember(view: &View<'_>, order: &Order<'_>, server: &Server) -> NextStep {
    let Some(channel) = &server.channel else {
        return NextStep::rest();
    };
    if let (ThreadState::Connecting, Some((code, text))) = (channel.io, &channel.io_error) {
        return NextStep::blocked(format!(
            "cannot connect to the replication source: {text} (error {code})"
        ));
    }
    let (boot_id, uuid) = (&view.observed.boot_id, &server.server_uuid);
    let has_forgotten = view.persisted.is_amnesiac(boot_id, Some(uuid));
    if has_forgotten && has_caught_up(server, channel) && !view.observed.has_bad_disk() {
        return acks(view, server);
    }
    match order.candidacy {
        Candidacy::Prepares => prepare(view),
        Candidacy::None | Candidacy::Awaited => NextStep::rest(),
    }
}

/// Whether the replica has received all that its source had executed, and so every acknowledged write. Replication
/// heartbeats do not prove it: a source also sends them while it skips transactions that the replica has.
fn has_caught_up(server: &Server, channel: &Channel) -> bool {
    let has_all = |theirs: &GtidSet| server.received.contains(theirs);
    channel.io == ThreadState::On && channel.source_executed.as_ref().is_some_and(has_all)
}

/// A switchover candidate starts a new binary log in advance, while the old primary still accepts writes.
fn prepare(view: &View<'_>) -> NextStep {
    if view.memory.prepared == Some(view.generation) || view.memory.work.is_some() {
        return NextStep::rest();
    }
    view.attempt(Action::StartWork(Work::RotateBinaryLog {
        epoch: view.epoch,
        incarnation: view.observed.incarnation,
    }))
}
