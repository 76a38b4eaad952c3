//! The forming phase: chooses the first primary among the registered tablets, if their GTID sets have not diverged.

use vt_proto::{
    audit::EventKind,
    epoch::Epoch,
    gtid::GtidSet,
    ids::TabletAlias,
    report::Report,
    topology::{FinishedEpoch, Phase, ReplicaSet, Tablet},
};

use crate::failover::durability;
use crate::failover::durability::ackers_wanted;
use crate::failover::{
    Situation, Verdict,
    candidate::{position, writer_to_be},
    placement,
    table::Trigger,
};
use crate::log::moves::cloning_into;

/// How long to wait for more tablets after the last one registered, while there are fewer than `ENOUGH_TABLETS`.
pub const SETTLE_MS: u64 = 2_000;
/// How long to wait for the existing primary to register, if a restored topology lacks its running replica set.
pub const KNOWN_SETTLE_MS: u64 = 10_000;
/// With this many running tablets, the first primary is chosen without waiting for more.
pub const ENOUGH_TABLETS: usize = 3;

/// Decides for a replica set that has no primary yet: chooses the first one when enough tablets are running.
pub fn forming(situation: &Situation<'_>) -> Verdict {
    let record = situation.record();
    let acks = record.durability.acks();
    let state = situation.state;
    if state.follows.contains_key(&record.name) || cloning_into(state, &record.name).is_some() {
        return Verdict::Wait;
    }
    // A tablet that still replicates from the external server of a migration may receive more transactions.
    let is_following = |it: &&Tablet| {
        let report = situation.answer(&it.alias);
        report.is_some_and(|report| report.followed.is_some())
    };
    if let Some(tablet) = situation.tablets().find(is_following) {
        return Verdict::Blocked(format!(
            "{} has not stopped replicating from the old server yet",
            tablet.alias
        ));
    }
    let running: Vec<(&TabletAlias, &Report)> = situation
        .promotable()
        .filter_map(|tablet| {
            let report = situation.answer(&tablet.alias)?;
            position(report)?;
            Some((&tablet.alias, report))
        })
        .collect();
    if running.len() < acks as usize + 1 {
        return Verdict::Blocked(format!(
            "{} promotable tablets are running, but {} are needed to choose the first primary: start more agents",
            running.len(),
            acks + 1
        ));
    }
    let is_served = running.iter().any(|(_, report)| report.serving.is_some());
    let is_included =
        |(alias, _): &&(&TabletAlias, _)| !placement::is_in_excluded_cell(state, alias);
    if !is_served && running.iter().filter(is_included).count() < acks as usize + 1 {
        return Verdict::Blocked(format!(
            "{} tablets outside excluded cells are needed to choose the first primary: start more agents, or run `vtctl cell include`",
            acks + 1
        ));
    }
    if running.len() < ENOUGH_TABLETS && !is_settled(situation, SETTLE_MS) {
        return Verdict::Wait;
    }
    let has_followed = |(_, report): &(_, &Report)| report.promised > Epoch::ZERO;
    if running.iter().any(has_followed) && !is_served && !is_settled(situation, KNOWN_SETTLE_MS) {
        return Verdict::Blocked(
            "waiting a moment for these tablets' previous primary to report".to_owned(),
        );
    }
    // Every registered tablet must be running before the choice, because an absent one might have the newest data.
    if let Some(absent) = situation
        .promotable()
        .find(|tablet| !running.iter().any(|(alias, _)| **alias == tablet.alias))
    {
        return Verdict::Blocked(format!(
            "{} is registered but not running: start it, because it may have the newest data",
            absent.alias
        ));
    }
    choose(situation, &running, ackers_wanted(acks))
}

fn is_settled(situation: &Situation<'_>, settle_ms: u64) -> bool {
    let newest_ms = situation
        .promotable()
        .filter_map(|tablet| situation.health.get(&tablet.alias))
        .map(|tablet| tablet.first_ms)
        .max();
    newest_ms
        .is_some_and(|newest_ms| situation.now.monotonic_ms.saturating_sub(newest_ms) >= settle_ms)
}

fn choose(
    situation: &Situation<'_>,
    running: &[(&TabletAlias, &Report)],
    ackers_max: usize,
) -> Verdict {
    let received = running
        .iter()
        .filter_map(|(_, report)| position(report))
        .map(|position| &position.received);
    let maximum = match durability::maximum(received) {
        Ok(maximum) => maximum,
        Err(diverged) => {
            return Verdict::Blocked(format!(
                "the tablets have different data ({} against {}): wipe all but the right one",
                diverged.one, diverged.other
            ));
        }
    };
    let has_all = |report: &Report| {
        position(report).is_some_and(|position| position.executed.contains(&maximum))
    };
    // A tablet that already serves as primary is preferred: it has all transactions, and keeps writing.
    let serving = running
        .iter()
        .filter(|(_, report)| report.serving.is_some())
        .max_by_key(|(_, report)| report.serving);
    let able = running.iter().filter(|(_, report)| has_all(report));
    let best = placement::best_primary(situation, able.map(|it| it.0));
    let Some(primary) = serving.map(|it| it.0).or(best) else {
        return Verdict::Blocked(format!("no tablet has applied {maximum} yet"));
    };
    let promised = running.iter().map(|(_, report)| report.promised).max();
    let epoch: Epoch = promised
        .unwrap_or_default()
        .max(situation.record().epoch)
        .next();
    let mut ackers = Vec::from_iter(running.iter().map(|it| it.0).filter(|it| *it != primary));
    // If a primary already serves, any tablet may be acknowledging its writes, so all of them become ackers.
    if serving.is_none() {
        ackers.retain(|it| !placement::is_in_excluded_cell(situation.state, it));
        while ackers.len() > ackers_max {
            let worst = placement::worst_acker(situation, primary, &ackers);
            ackers.retain(|it| Some(*it) != worst);
        }
    }
    let record = ReplicaSet {
        history: kept_up_to(situation.record(), &maximum),
        epoch,
        phase: Phase::Establishing,
        primary: Some(primary.clone()),
        ackers: ackers.into_iter().cloned().collect(),
        start_gtid: maximum.clone(),
        writer: writer_to_be(situation, primary),
        ..situation.record().clone()
    };
    let evidence = running
        .iter()
        .map(|(alias, report)| {
            let received = position(report).map(|position| position.received.to_string());
            let words = format!(
                "received '{}', promised {}",
                received.unwrap_or_default(),
                report.promised
            );
            (format!("tablet {alias}"), words)
        })
        .collect();
    let event = situation.event(
        EventKind::FailoverForm,
        format!("{primary} becomes the first primary, of epoch {epoch}"),
        evidence,
    );
    Verdict::commit(situation, Trigger::TabletsGathered, record, event)
}

/// Adds the GTIDs migrated from an external server to the history, or replicas would treat them as lost writes.
fn kept_up_to(record: &ReplicaSet, start: &GtidSet) -> Vec<FinishedEpoch> {
    let mut history = record.history.clone();
    if let Some(last) = history.last_mut() {
        last.kept = last.kept.union(start);
    }
    history
}
