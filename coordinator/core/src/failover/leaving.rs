//! Removes a lost acker from the ackers, so that the replica set can survive the next failure. An acker that needs a
//! copy is removed too, because the copy erases writes that only it acknowledged. It counts as an acker until the last
//! of three commits:
//!
//! 1. The acker is asked to stop acknowledging.
//! 2. It confirms that it has stopped, under an order stored on its disk.
//! 3. Other ackers acknowledge a test write that the primary made after that, so they have everything before it.
//!
//! Whatever the lost acker ever acknowledged comes before that write in the primary's binary log, even if the
//! acknowledgement is still in flight.
//!
//! If the acker's agent does not answer, its mysqld may still run, so the primary confirms step 2: it has locked the
//! acker's account and has no connection from it, under an order stored on the primary's disk. The lock applies to this
//! primary only, and lasts until the acker's own agent has stopped it; otherwise it would reconnect and acknowledge. A
//! new primary starts with no locked accounts, because only its ackers replicate from it: a tablet that may still do so
//! from an earlier epoch counts as an acker (see `candidate`).
//!
//! All progress is in the record, so any leader can continue. An acker that turns out to be needed is asked to
//! acknowledge again.

use std::collections::BTreeSet;

use vt_proto::{
    audit::EventKind,
    epoch::Generation,
    ids::TabletAlias,
    text::or_dash,
    topology::{Leaving, ReplicaSet},
};

use super::{
    Situation, Verdict,
    candidate::{errant, unkept},
    placement, raising,
    table::Trigger,
};
use crate::health::{ANSWER_AGE_MS, receives};

/// An acker that receives nothing for this long is considered lost. A shorter gap may be a restart of mysqld.
pub const LOST_MS: u64 = 10_000;
/// The timeout for one step of an acker's removal. It is then cancelled, as a stopped acker acknowledges nothing.
pub const STEP_MS: u64 = 30_000;

/// Decides the next step in removing an acker, or starts the removal of a lost one.
pub fn leave(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    match &situation.record().leaving {
        Some(leaving) => go_on(situation, primary, leaving),
        None => begin(situation, primary),
    }
}

fn begin(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    let record = situation.record();
    if !serves(situation, primary) {
        return Verdict::Wait;
    }
    // Wait after any change: ackers must reconnect after a failover, and a cancelled removal is not retried at once.
    if situation.phase_age_ms() < LOST_MS {
        return Verdict::Wait;
    }
    let lost = record
        .ackers
        .iter()
        .filter(|acker| *acker != primary)
        .filter_map(|acker| Some((acker, why(situation, primary, acker)?)))
        .filter(|(acker, _)| enough_others(situation, acker).is_ok());
    // An acker whose agent responds confirms its own stop. A silent one is locked out by the primary.
    let is_silent = |acker: &TabletAlias| situation.answer(acker).is_none();
    let Some((acker, why)) = lost.min_by_key(|(acker, _)| is_silent(acker)) else {
        return Verdict::Wait;
    };
    if is_silent(acker) {
        lock_out(situation, primary, acker, &why)
    } else {
        let message = format!("{acker} is asked to stop acknowledging writes: {why}");
        let locked_out = record.locked_out.clone();
        lost_commit(situation, primary, acker, message, locked_out)
    }
}

/// Asks the primary to lock the acker's account, and to confirm that in place of the acker's silent agent.
fn lock_out(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    acker: &TabletAlias,
    why: &str,
) -> Verdict {
    let message = format!(
        "{primary} is asked to lock the replication account of {acker}, whose agent does not answer but whose mysqld may still run: {why}"
    );
    let mut locked_out = situation.record().locked_out.clone();
    locked_out.insert(acker.clone());
    lost_commit(situation, primary, acker, message, locked_out)
}

fn lost_commit(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    acker: &TabletAlias,
    message: String,
    locked_out: BTreeSet<TabletAlias>,
) -> Verdict {
    let event = situation.event(
        EventKind::AckerLost,
        message,
        evidence(situation, primary, acker),
    );
    let record = ReplicaSet {
        leaving: Some(Leaving {
            acker: acker.clone(),
            silent: false,
        }),
        locked_out,
        ..situation.record().clone()
    };
    Verdict::commit(situation, Trigger::AckerLost, record, event)
}

/// Unlocks a locked-out tablet's replication account once it has durably stopped acknowledging. It is no acker then.
pub fn readmit(situation: &Situation<'_>) -> Verdict {
    let record = situation.record();
    let asked = Generation(situation.set.revision.0);
    let has_stopped = |alias: &&TabletAlias| {
        let report = situation.last_report(alias);
        report.is_some_and(|report| report.silent >= Some(asked))
            && !record.stranded.contains(*alias)
    };
    let Some(alias) = record.locked_out.iter().find(has_stopped) else {
        return Verdict::Wait;
    };
    let mut locked_out = record.locked_out.clone();
    locked_out.remove(alias);
    let event = situation.event(
        EventKind::ReplicaReadmitted,
        format!("{alias} is back, has stopped acknowledging writes, and may connect to the primary again"),
        vec![("order".to_owned(), format!("generation {asked}"))],
    );
    let record = ReplicaSet {
        locked_out,
        ..record.clone()
    };
    Verdict::commit(situation, Trigger::ReplicaReadmitted, record, event)
}

/// The tablets that stay locked out in the new epoch. If `candidate` is the previous primary, its account locks still
/// apply, except to the new ackers. A different primary locks only those of stranded tablets, which may still replicate
/// from it since an earlier epoch.
pub fn still_locked_out(
    old: &ReplicaSet,
    candidate: &TabletAlias,
    previous: &TabletAlias,
    ackers: &BTreeSet<TabletAlias>,
) -> BTreeSet<TabletAlias> {
    let kept = old
        .locked_out
        .difference(ackers)
        .filter(|_| candidate == previous);
    kept.chain(&old.stranded).cloned().collect()
}

fn go_on(situation: &Situation<'_>, primary: &TabletAlias, leaving: &Leaving) -> Verdict {
    let acker = &leaving.acker;
    if let Err(why) = enough_others(situation, acker) {
        return keep(situation, primary, acker, &why);
    }
    // A confirmation counts only if it answers an order based on the replica set's current record, not an older one.
    let asked = Generation(situation.set.revision.0);
    let is_locked = situation.record().locked_out.contains(acker);
    let own = situation.last_report(acker).and_then(|it| it.silent);
    let primarys = situation.answer(primary);
    let locked = primarys.and_then(|it| it.locked_out).filter(|_| is_locked);
    let (claim, waits_for) = match leaving.silent {
        false if is_locked => (own.max(locked), primary),
        false => (own, acker),
        true => (primarys.and_then(|it| it.confirmed), primary),
    };
    let is_gone = situation.health.silent_ms(acker, situation.now) >= LOST_MS;
    match claim.is_some_and(|claim| claim >= asked) {
        true if leaving.silent => remove(situation, primary, acker),
        true => silenced(situation, primary, acker),
        false if !leaving.silent && !is_locked && is_gone => {
            lock_out(situation, primary, acker, "its agent has stopped reporting")
        }
        false if situation.phase_age_ms() > STEP_MS => {
            let why = format!("{waits_for} did not confirm the change within {STEP_MS} ms");
            keep(situation, primary, acker, &why)
        }
        false => Verdict::Wait,
    }
}

fn silenced(situation: &Situation<'_>, primary: &TabletAlias, acker: &TabletAlias) -> Verdict {
    let record = ReplicaSet {
        leaving: Some(Leaving {
            acker: acker.clone(),
            silent: true,
        }),
        ..situation.record().clone()
    };
    let event = situation.event(
        EventKind::AckerSilent,
        format!("{acker} has stopped acknowledging writes; {primary} makes a test write to check that the other ackers have all its transactions"),
        evidence(situation, primary, acker),
    );
    Verdict::commit(situation, Trigger::AckerSilent, record, event)
}

fn remove(situation: &Situation<'_>, primary: &TabletAlias, acker: &TabletAlias) -> Verdict {
    let mut ackers = situation.record().ackers.clone();
    ackers.remove(acker);
    let left: Vec<String> = ackers.iter().map(TabletAlias::to_string).collect();
    let event = situation.event(
        EventKind::AckerRemoved,
        format!(
            "{acker} is no longer an acker{}; the ackers are now {} (primary {primary})",
            if situation.record().locked_out.contains(acker) {
                " and stays locked out until it has stopped acknowledging"
            } else {
                ""
            },
            left.join(", ")
        ),
        evidence(situation, primary, acker),
    );
    let record = ReplicaSet {
        ackers,
        leaving: None,
        ..situation.record().clone()
    };
    Verdict::commit(situation, Trigger::AckerReplaced, record, event)
}

fn keep(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    acker: &TabletAlias,
    why: &str,
) -> Verdict {
    // The tablet has counted as an acker throughout, so its account may be unlocked at once.
    let mut locked_out = situation.record().locked_out.clone();
    locked_out.remove(acker);
    let record = ReplicaSet {
        leaving: None,
        locked_out,
        ..situation.record().clone()
    };
    let event = situation.event(
        EventKind::AckerKept,
        format!("{acker} stays an acker and may acknowledge writes again: {why}"),
        evidence(situation, primary, acker),
    );
    Verdict::commit(situation, Trigger::AckerNeeded, record, event)
}

/// The reason for removing an acker, if there is one.
fn why(situation: &Situation<'_>, primary: &TabletAlias, acker: &TabletAlias) -> Option<String> {
    if let Some(lost_ms) = lost_ms(situation, acker) {
        return Some(format!(
            "it has been silent or disconnected from the primary for {lost_ms} ms"
        ));
    }
    let record = situation.record();
    let report = situation.answer(acker)?;
    if !record.durability.allows(primary, acker) {
        return Some("the durability policy requires acknowledgements from other cells".to_owned());
    }
    if placement::is_in_excluded_cell(situation.state, acker) {
        return Some("its cell is excluded".to_owned());
    }
    // Remove surplus ackers, because each is one more tablet that must answer in a failover.
    let useful = || useful(situation, primary);
    if useful().count() > raising::ackers_wanted(record)
        && placement::worst_acker(situation, primary, &Vec::from_iter(useful())) == Some(acker)
    {
        return Some("there are more ackers than the policy needs".to_owned());
    }
    let replication = report.replication.as_ref();
    if let Some(stuck) = replication.filter(|replication| replication.stuck) {
        let error = stuck
            .applier_error
            .as_deref()
            .unwrap_or("an error that it reported earlier");
        return Some(format!(
            "it cannot apply what it received, and needs a copy: {error}"
        ));
    }
    let errant = errant(situation, report);
    if !errant.is_empty() {
        return Some(format!(
            "it has errant transactions {errant}, which no other tablet has, and needs a copy"
        ));
    }
    let unkept = unkept(situation, primary, report);
    if !unkept.is_empty() {
        return Some(format!(
            "it received transactions {unkept} of an earlier epoch, which no other tablet kept, and needs a copy"
        ));
    }
    report
        .awaits_copy
        .then(|| "its agent reports that it needs a copy".to_owned())
}

/// The ackers that the policies allow and that are not lost. A lost acker stays listed until it is removed,
/// but must not prevent a working tablet from being added.
pub fn useful<'a>(
    situation: &Situation<'a>,
    primary: &TabletAlias,
) -> impl Iterator<Item = &'a TabletAlias> {
    let record = situation.record();
    record.ackers.iter().filter(move |acker| {
        placement::allows(situation, primary, acker) && !is_lost(situation, acker)
    })
}

/// Whether an acker has been silent or disconnected for at least `LOST_MS`.
pub fn is_lost(situation: &Situation<'_>, acker: &TabletAlias) -> bool {
    lost_ms(situation, acker).is_some()
}

/// For how long an acker has been lost, if it is.
fn lost_ms(situation: &Situation<'_>, acker: &TabletAlias) -> Option<u64> {
    let deaf_since = situation.health.get(acker).and_then(|it| it.deaf_since_ms);
    let deaf_ms = deaf_since.map_or(0, |since| situation.now.monotonic_ms.saturating_sub(since));
    let lost_ms = deaf_ms.max(situation.health.silent_ms(acker, situation.now));
    (lost_ms >= LOST_MS).then_some(lost_ms)
}

/// Checks that enough other ackers are working to acknowledge each write. The error names those that are not.
fn enough_others(situation: &Situation<'_>, acker: &TabletAlias) -> Result<(), String> {
    let record = situation.record();
    let others = record.ackers.iter().filter(|other| *other != acker);
    // A tablet that has not yet reported to a new leader does not count as lost.
    let is_well = |other: &&TabletAlias| {
        let health = situation.health;
        // Uses `silent_ms`, which excludes any time for which this coordinator itself was paused.
        let is_recent = health.silent_ms(other, situation.now) <= ANSWER_AGE_MS;
        health.is_yet_to_come(other, situation.now)
            || is_recent && situation.last_report(other).is_some_and(receives)
    };
    let (well, lost): (Vec<&TabletAlias>, Vec<&TabletAlias>) = others.partition(is_well);
    let needed = record.durability.acks() as usize;
    if well.len() >= needed {
        return Ok(());
    }
    let lost: Vec<String> = lost.iter().map(|alias| alias.to_string()).collect();
    Err(format!(
        "{} other ackers are replicating, but {needed} are needed; missing: {}",
        well.len(),
        lost.join(", ")
    ))
}

fn serves(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    situation
        .answer(primary)
        .is_some_and(|report| report.serving == Some(situation.record().epoch))
}

/// The tablets' reports, as evidence for the audit event.
fn evidence(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    acker: &TabletAlias,
) -> Vec<(String, String)> {
    let said = situation
        .record()
        .ackers
        .iter()
        .chain([primary])
        .filter_map(|alias| {
            let report = situation.last_report(alias)?;
            let role = match alias {
                _ if alias == acker => "leaving",
                _ if alias == primary => "primary",
                _ => "acker",
            };
            let sets = report.gtid.as_ref().map_or_else(String::new, |gtid| {
                format!(", received {}, executed {}", gtid.received, gtid.executed)
            });
            let io = report
                .replication
                .as_ref()
                .map(|replication| replication.io);
            let age_ms = situation.health.silent_ms(alias, situation.now);
            let words = format!(
                "mysqld {}, IO thread {}, silent {}, locked out {}, confirmed {}, reported {age_ms} ms ago{sets}",
                report.mysqld, or_dash(io.map(|io| format!("{io:?}"))), or_dash(report.silent), or_dash(report.locked_out), or_dash(report.confirmed)
            );
            Some((format!("{role} {alias}"), words))
        });
    said.collect()
}
