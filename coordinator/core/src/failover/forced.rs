//! Carries out an operator's forced move away from a lost region. It is the one failover that may lose acknowledged writes.
//!
//! The standby tablets are treated as after a topology restore (see `restored`): all of them stop, and the most advanced
//! becomes primary. The lost region's tablets are *stranded*: they count for nothing, and are fenced when they return.

use std::collections::BTreeSet;

use vt_proto::{
    audit::EventKind,
    epoch::Epoch,
    gtid::GtidSet,
    ids::TabletAlias,
    report::Report,
    topology::{HISTORY_EPOCHS_MAX, Phase, Reason, ReplicaSet},
};

use super::{Situation, Verdict, placement, restored, table::Trigger};
use crate::{
    event::Now,
    health::Health,
    log::{checks::list, set_members::SetMembers, state::State},
};

/// Coordinators in the lost region may go on with failovers there. Its tablets obey only an epoch above all of those.
const EPOCH_JUMP: u64 = 1_000;

/// The tablet that is primary or, during a failover, was.
pub fn writer(record: &ReplicaSet) -> Option<&TabletAlias> {
    match &record.phase {
        Phase::Revoking { previous, .. } => Some(previous),
        _ => record.primary.as_ref(),
    }
}

/// The transactions that the last forced move kept. None if there was none, or if the history may have dropped it.
pub fn kept(record: &ReplicaSet) -> Option<&GtidSet> {
    let is_whole = record.history.len() < HISTORY_EPOCHS_MAX;
    let first = record.history.first();
    let first = first.filter(|it| is_whole || it.epoch == record.forced_epoch)?;
    (record.forced_epoch > Epoch::ZERO).then_some(&first.kept)
}

/// Whether acknowledged writes may exist only on tablets for which `is_lost` holds.
pub fn depends_on(record: &ReplicaSet, is_lost: impl Fn(&TabletAlias) -> bool) -> bool {
    writer(record).is_some_and(&is_lost)
        || restored::is_unknown(record) && record.ackers.iter().any(is_lost)
}

/// A standby that still receives the old primary's binary log. That primary then runs, whatever its agent does.
pub fn still_fed<'a>(
    (state, health, now): (&State, &Health, Now),
    record: &ReplicaSet,
    standbys: &[&'a TabletAlias],
) -> Option<&'a TabletAlias> {
    let source = &state.tablets.get(writer(record)?)?.value.mysql;
    let is_fed = |report: &Report| {
        let replication = report.replication.as_ref();
        replication.is_some_and(|it| it.source == *source && it.hears_source())
    };
    let mut standbys = standbys.iter().copied();
    standbys.find(|it| health.answer(it, now).is_some_and(is_fed))
}

/// Why a replica set cannot be moved to these of its tablets.
pub fn obstacle(
    record: &ReplicaSet,
    standbys: &[&TabletAlias],
    health: &Health,
    now: Now,
) -> Option<String> {
    let needed = record.durability.acks() as usize + 1;
    if !standbys
        .iter()
        .any(|it| placement::has_ackers(record.durability, standbys, it))
    {
        return Some(format!(
            "it has {} promotable tablets there, and its durability policy needs {needed}: a primary, and ackers for it",
            standbys.len()
        ));
    }
    let has_data =
        |it: &Report| !it.awaits_copy && it.gtid.as_ref().is_some_and(|it| !it.executed.is_empty());
    let silent = Vec::from_iter(
        standbys
            .iter()
            .filter(|it| health.answer(it, now).is_none()),
    );
    if silent.len() > 1 {
        return Some(format!(
            "{} do not answer: start their agents, with a running coordinator in their setting `coordinators`",
            list(silent.iter())
        ));
    }
    let mut answers = standbys.iter().filter_map(|it| health.answer(it, now));
    (!answers.any(has_data))
        .then(|| "none of its tablets there answers with a copy of the data".to_owned())
}

/// The region to which an operator could force a move, if all tablets of the replica set that answer are standbys.
pub fn surviving_region<'a>(situation: &Situation<'a>) -> Option<&'a str> {
    let state = situation.state;
    let tablets = situation.promotable().map(|it| &it.alias);
    let answering = Vec::from_iter(tablets.filter(|it| situation.answer(it).is_some()));
    let is_standby = |it: &&TabletAlias| {
        placement::is_in_standby_region(state, it) && !placement::is_in_lost_cell(state, it)
    };
    let first = answering.first()?;
    (answering.iter().all(is_standby)).then(|| placement::region_of(state, first))
}

fn standbys<'a>(
    state: &'a State,
    members: &'a SetMembers,
    record: &ReplicaSet,
) -> Vec<&'a TabletAlias> {
    let eligible = placement::eligible(state, members, &record.name);
    eligible
        .filter(|it| !record.stranded.contains(it))
        .collect()
}

/// Begins the move of a replica set whose primary is in a lost cell, or strands a tablet that has appeared there since.
pub fn decide(situation: &Situation<'_>) -> Option<Verdict> {
    let (state, old) = (situation.state, situation.record());
    if !state.cell_policies.values().any(|it| it.value.is_lost) {
        return None;
    }
    let is_lost = |it: &TabletAlias| placement::is_in_lost_cell(state, it);
    let lost = situation.members.of_set(&old.name).filter(|it| is_lost(it));
    let stranded = BTreeSet::from_iter(lost.chain(&old.stranded).cloned());
    if depends_on(old, is_lost) {
        // A replica set that could not move at once may see its old region return. It then switches over without loss.
        let may_run = |it: &TabletAlias| {
            situation.answer(it).is_some() || situation.health.is_yet_to_come(it, situation.now)
        };
        let mut old_roles = writer(old).into_iter().chain(&old.ackers);
        return begin(situation, stranded)
            .filter(|_| !old_roles.any(|it| is_lost(it) && may_run(it)));
    }
    let is_new = old.phase == Phase::Stable && !old.stranded.is_empty() && stranded != old.stranded;
    (is_new && stranded.is_disjoint(&old.ackers)).then(|| {
        let message = format!(
            "{} is fenced, because it is in a lost region",
            list(stranded.difference(&old.stranded))
        );
        let event = situation.event(EventKind::TabletStranded, message, Vec::new());
        let record = ReplicaSet {
            stranded,
            ..old.clone()
        };
        Verdict::commit(situation, Trigger::TabletStranded, record, event)
    })
}

/// None if the replica set cannot move. It then goes on as if the region were only unreachable.
fn begin(situation: &Situation<'_>, stranded: BTreeSet<TabletAlias>) -> Option<Verdict> {
    let old = situation.record();
    let standbys = standbys(situation.state, situation.members, old);
    let (health, now) = (situation.health, situation.now);
    if obstacle(old, &standbys, health, now).is_some()
        || still_fed((situation.state, health, now), old, &standbys).is_some()
    {
        return None;
    }
    let epoch = Epoch(old.epoch.0 + EPOCH_JUMP);
    let record = ReplicaSet {
        epoch,
        forced_epoch: epoch,
        phase: Phase::Revoking {
            previous: (*standbys.first()?).clone(),
            reason: Reason::Restored,
        },
        primary: None,
        // All but one must answer after a restore. With this, all must, so that the most advanced one is not missed.
        given_up: standbys
            .iter()
            .all(|it| situation.answer(it).is_some())
            .into(),
        ackers: standbys.into_iter().cloned().collect(),
        restart_after: None,
        locked_out: BTreeSet::new(),
        writer: None,
        // The standbys may lack even transactions of earlier epochs.
        start_gtid: GtidSet::new(),
        history: Vec::new(),
        stranded,
        ..old.without_steps()
    };
    let message = format!(
        "forced move: {} take over from {}, whose last writes may be lost",
        list(record.ackers.iter()),
        list(record.stranded.iter())
    );
    let event = situation.event(EventKind::FailoverForced, message, Vec::new());
    Some(Verdict::commit(
        situation,
        Trigger::RegionLost,
        record,
        event,
    ))
}
