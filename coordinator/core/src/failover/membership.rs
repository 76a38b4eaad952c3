//! Adds tablets to a replica set: they register with their first report, and become ackers when they have caught up.

use vt_proto::{
    audit::EventKind,
    epoch::{Epoch, Revision},
    ids::{ReplicaSetName, TabletAlias},
    report::{Report, ThreadState},
    topology::{AuditEvent, Cell, Durability, Phase, ReplicaSet, TABLETS_OF_A_SET_MAX, Tablet},
};

use super::{
    Situation, Verdict, candidate::position, leaving, placement, raising, restored, table::Trigger,
};
use crate::{
    event::Now,
    failover::durability::ACKS_DEFAULT,
    health::{Health, receives},
    log::{
        command::{Change, RecordValue},
        set_members::SetMembers,
        state::State,
    },
};

/// A replica that lags more than this does not replace a working acker, because a failover might wait for its applier.
pub const ACKER_LAG_MS: u64 = 1_000;
/// Another host may take over an alias once its registered host has not reported for this long.
pub const ALIAS_HELD_MS: u64 = 3_000;

/// The result of comparing a tablet's report with its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    /// The records already match the report.
    Known,
    /// The records must be updated to match the report.
    Propose {
        changes: Vec<Change>,
        event: AuditEvent,
    },
    /// The report conflicts with the cluster's records, and is ignored for this reason.
    Refused(String),
}

/// Compares a report with the records.
pub fn register(
    state: &State,
    members: &SetMembers,
    health: &Health,
    now: Now,
    report: &Report,
) -> Registration {
    let tablet = &report.tablet;
    let Some(known) = state.tablets.get(&tablet.alias) else {
        return first_contact(state, members, now, tablet);
    };
    if known.value == *tablet {
        return Registration::Known;
    }
    if known.value.replica_set != tablet.replica_set {
        return Registration::Refused(format!(
            "{} belongs to replica set {}, but its configuration says {}: a tablet cannot change its replica set; correct the configuration or use another alias",
            tablet.alias, known.value.replica_set, tablet.replica_set
        ));
    }
    if known.value.mysql != tablet.mysql && is_held(health, now, &known.value, report) {
        return Registration::Refused(format!(
            "{} is running at {}:{}, and the agent at {}:{} uses the same alias: give one of them another alias",
            tablet.alias,
            known.value.mysql.host,
            known.value.mysql.port,
            tablet.mysql.host,
            tablet.mysql.port
        ));
    }
    if known.value.kind != tablet.kind && has_part(state, &tablet.alias, &tablet.replica_set) {
        return Registration::Refused(format!(
            "{} is a primary or an acker, so its kind cannot change now: switch over or add another acker first",
            tablet.alias
        ));
    }
    let mut changes = vec![Change::put(
        known.revision,
        RecordValue::Tablet(tablet.clone()),
    )];
    // Also writes the replica set's record, so that a decision based on the tablet's old kind gets a conflict.
    if known.value.kind != tablet.kind
        && let Some(set) = state.replica_sets.get(&tablet.replica_set)
    {
        let value = RecordValue::ReplicaSet(set.value.clone());
        changes.push(Change::put(set.revision, value));
    }
    Registration::Propose {
        changes,
        event: event(
            now,
            &tablet.alias,
            EventKind::TabletChanged,
            format!(
                "{} is now at {}:{}",
                tablet.alias, tablet.mysql.host, tablet.mysql.port
            ),
        ),
    }
}

pub fn event(now: Now, alias: &TabletAlias, kind: EventKind, message: String) -> AuditEvent {
    AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: kind.to_string(),
        subject: format!("tablet/{alias}"),
        message,
        evidence: Vec::new(),
    }
}

fn first_contact(state: &State, members: &SetMembers, now: Now, tablet: &Tablet) -> Registration {
    if members.of_set(&tablet.replica_set).count() >= TABLETS_OF_A_SET_MAX {
        return Registration::Refused(format!(
            "replica set {} has {TABLETS_OF_A_SET_MAX} tablets, which is the limit: delete one, or put {} in another replica set",
            tablet.replica_set, tablet.alias
        ));
    }
    // Refuse a duplicate server id: the two servers would each skip the other's transactions as their own.
    if let Some(other) = members.with_server_id(tablet.alias.server_id()) {
        return Registration::Refused(format!(
            "the aliases {} and {other} give mysqld the same server id, {}: give this tablet another alias",
            tablet.alias,
            tablet.alias.server_id()
        ));
    }
    let mut changes = Vec::new();
    if !state.cells.contains_key(tablet.alias.cell()) {
        let cell = Cell {
            name: tablet.alias.cell().clone(),
        };
        changes.push(Change::put(Revision::ZERO, RecordValue::Cell(cell)));
    }
    let (revision, set) = match state.replica_sets.get(&tablet.replica_set) {
        None => (
            Revision::ZERO,
            Some(forming_set(tablet.replica_set.clone())),
        ),
        Some(set) => (set.revision, with_stranger(&set.value, tablet)),
    };
    changes.extend(set.map(|set| Change::put(revision, RecordValue::ReplicaSet(set))));
    changes.push(Change::put(
        Revision::ZERO,
        RecordValue::Tablet(tablet.clone()),
    ));
    Registration::Propose {
        changes,
        event: event(
            now,
            &tablet.alias,
            EventKind::TabletRegistered,
            format!(
                "{} joins replica set {} from {}:{}",
                tablet.alias, tablet.replica_set, tablet.mysql.host, tablet.mysql.port
            ),
        ),
    }
}

/// The replica set with a new tablet locked out. Its mysqld may have replicated from this primary before the tablet was
/// deleted, and would acknowledge writes. So it is admitted only once it has stopped, like any locked-out tablet.
fn with_stranger(set: &ReplicaSet, tablet: &Tablet) -> Option<ReplicaSet> {
    if set.phase == Phase::Forming || restored::is_unknown(set) {
        return None;
    }
    let mut set = set.clone();
    set.locked_out.insert(tablet.alias.clone());
    Some(set)
}

/// The initial record of a replica set that is created when its first tablet registers.
pub fn forming_set(name: ReplicaSetName) -> ReplicaSet {
    let durability = Durability::SemiSync {
        acks: ACKS_DEFAULT,
        cross_cell: false,
    };
    ReplicaSet::forming(name, durability)
}

/// Whether a tablet alias is still in use, because its registered host reported recently. Against a host that has never
/// been in a replica set, it is also held while the registered host may not have reached a new leader yet.
fn is_held(health: &Health, now: Now, known: &Tablet, report: &Report) -> bool {
    if report.promised == Epoch::ZERO && health.is_yet_to_come(&known.alias, now) {
        return true;
    }
    let recently = health
        .age_ms(&known.alias, now)
        .is_some_and(|age| age < ALIAS_HELD_MS);
    recently
        && health
            .get(&known.alias)
            .is_some_and(|tablet| !tablet.stream_ended && tablet.report.tablet.mysql == known.mysql)
}

fn has_part(state: &State, alias: &TabletAlias, set: &ReplicaSetName) -> bool {
    state.replica_sets.get(set).is_some_and(|set| {
        set.value.ackers.contains(alias) || set.value.primary.as_ref() == Some(alias)
    })
}

/// Adds an acker if a replica has received the primary's transactions, and more ackers are wanted or it is in a better
/// cell than one of them. `leaving` then removes the one too many.
///
/// The tablet acknowledges only after it has seen the new record, so the record always lists every possible acker.
pub fn add_acker(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    let record = situation.record();
    let mut others = situation
        .promotable()
        .map(|tablet| &tablet.alias)
        .filter(|alias| *alias != primary && !record.ackers.contains(*alias))
        .filter(|alias| placement::allows(situation, primary, alias))
        .filter(|alias| !record.locked_out.contains(*alias))
        .peekable();
    let Some(source) = others.peek().and_then(|_| situation.answer(primary)) else {
        return Verdict::Wait;
    };
    let useful = Vec::from_iter(leaving::useful(situation, primary));
    let wanted = raising::ackers_wanted(record);
    let is_short = useful.len() < wanted || waits_for_absent_ackers(situation, primary);
    let may_exchange = useful.len() == wanted && record.phase == Phase::Stable;
    let is_wanted = |alias: &TabletAlias, report: &Report| {
        let lag_ms = report.replication.as_ref().and_then(|it| it.lag_ms);
        is_short
            || may_exchange
                && lag_ms.is_none_or(|it| it <= ACKER_LAG_MS)
                && placement::is_better_acker(situation, primary, &useful, alias)
    };
    let ready = others.filter(|alias| {
        situation.answer(alias).is_some_and(|report| {
            is_wanted(alias, report) && is_level(situation, primary, source, report)
        })
    });
    let rank = |it: &&TabletAlias| placement::acker_rank(situation, primary, &useful, it);
    let Some(alias) = ready.min_by_key(rank) else {
        return Verdict::Wait;
    };
    let mut ackers = record.ackers.clone();
    ackers.insert(alias.clone());
    let event = situation.event(
        EventKind::AckerAdded,
        format!("{alias} is now an acker: it may acknowledge writes of {primary}"),
        vec![("ackers".to_owned(), ackers.len().to_string())],
    );
    let record = ReplicaSet {
        ackers,
        ..record.clone()
    };
    Verdict::commit(situation, Trigger::ReplicaCaughtUp, record, event)
}

/// Whether commits wait, and too few ackers are known to replicate, as when all were in one cell that is lost.
fn waits_for_absent_ackers(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let (record, health) = (situation.record(), situation.health);
    let may_work = |acker: &&TabletAlias| {
        situation.answer(acker).is_some_and(receives) || health.is_yet_to_come(acker, situation.now)
    };
    let waits = health.get(primary).and_then(|it| it.commits_wait_since_ms);
    waits.is_some()
        && record.ackers.iter().filter(may_work).count() < record.durability.acks() as usize
}

/// Whether a replica has received the transactions that the primary had a moment ago, and none that the primary lacks.
/// Its applier may be far behind: to acknowledge, it needs only its relay log.
fn is_level(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    source: &Report,
    report: &Report,
) -> bool {
    let endpoint = situation
        .state
        .tablets
        .get(primary)
        .map(|tablet| &tablet.value.mysql);
    let replicates = report.replication.as_ref().is_some_and(|replication| {
        Some(&replication.source) == endpoint
            && replication.io == ThreadState::On
            && replication.sql == ThreadState::On
            // Check `stuck` too, because a stuck applier thread looks healthy for a moment after each restart.
            && !replication.stuck
            && replication.error.is_none()
    });
    let (Some(theirs), Some(own), Some(uuid)) =
        (position(source), position(report), &source.server_uuid)
    else {
        return false;
    };
    let ahead = own.received.subtract(&theirs.executed);
    // Under steady writes, the primary's newest report is usually newer than the replica's.
    let earlier = situation
        .health
        .get(primary)
        .and_then(|it| it.executed_before.as_ref());
    replicates
        && report.promised == situation.record().epoch
        && own.received.contains(earlier.unwrap_or(&theirs.executed))
        && ahead == ahead.of_server(uuid)
}
