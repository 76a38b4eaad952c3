//! Begins a switchover, rolls it back, and decides which tablet can take over. `phase::switching` has the steps between.

use vt_proto::{
    audit::{EventKind, EvidenceName},
    ids::TabletAlias,
    report::{MysqldState, ThreadState},
    topology::{Phase, ReplicaSet},
};

use super::{
    Situation, Verdict,
    candidate::{has_differing_rows, is_lonely, older},
    departure::{Departure, departure},
    engines::lacking,
    placement,
    table::Trigger,
};

/// How long writes may be held for a switchover; then the old primary reopens.
pub const SWITCHOVER_MS: u64 = 2_000;
/// The same for a switchover to another region, in which each step takes a long round trip. Routers hold writes for 10 s.
pub const DISTANT_SWITCHOVER_MS: u64 = 5_000;

/// The maximum lag of a candidate. With more, writers would wait longer than a switchover may take.
pub const SWITCHOVER_LAG_MS: u64 = 1_000;

/// The phase in which a switchover begins: writes are slowed until the candidate has almost caught up.
pub fn approaching(candidate: &TabletAlias) -> Phase {
    Phase::Switching {
        candidate: candidate.clone(),
        holds: false,
    }
}

/// The best placed acker that can take over now. Ackers whose rows differ from the primary's are skipped if another acker
/// could take over, even one that must catch up first.
pub fn best_fit<'a>(situation: &Situation<'a>, primary: &TabletAlias) -> Option<&'a TabletAlias> {
    let ackers = || situation.record().ackers.iter();
    let is_right = |acker: &TabletAlias| !has_differing_rows(situation, acker);
    let has_choice = ackers().any(|it| is_right(it) && able(situation, primary, it).is_ok());
    let fit =
        ackers().filter(|it| (is_right(it) || !has_choice) && fit(situation, primary, it).is_ok());
    placement::best_primary(situation, fit)
}

/// Starts an automatic switchover to the best acker. None if no acker can take over.
pub fn begin(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    (trigger, kind): (Trigger, EventKind),
    why: &str,
    evidence: Vec<(String, String)>,
) -> Option<Verdict> {
    let record = situation.record();
    let candidate = best_fit(situation, primary)?;
    let message = format!("switchover from {primary} to {candidate} begins: {why}");
    let event = situation.event(kind, message, evidence);
    let switching = ReplicaSet {
        phase: approaching(candidate),
        ..record.without_steps()
    };
    Some(Verdict::commit(situation, trigger, switching, event))
}

/// Rolls the switchover back: the old primary continues in the old epoch.
pub fn take_back(situation: &Situation<'_>, why: &str) -> Verdict {
    let record = ReplicaSet {
        phase: Phase::Stable,
        ..situation.record().clone()
    };
    let evidence = vec![(
        EvidenceName::SwitchingMs.to_string(),
        situation.phase_age_ms().to_string(),
    )];
    let event = situation.event(
        EventKind::SwitchoverTakenBack,
        format!("the switchover is taken back: {why}"),
        evidence,
    );
    Verdict::commit(situation, Trigger::SwitchoverFailed, record, event)
}

/// Checks that a tablet could take over from the primary soon. The error says why not.
pub fn fit(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> Result<(), String> {
    able(situation, primary, candidate)?;
    let report = situation.answer(candidate);
    let replication = report.and_then(|report| report.replication.as_ref());
    match replication.and_then(|replication| replication.lag_ms) {
        Some(lag) if lag > SWITCHOVER_LAG_MS => Err(format!(
            "{candidate} cannot take over: it lags behind by more than a second; wait until it has caught up"
        )),
        _ => Ok(()),
    }
}

/// Checks that a tablet could take over from the primary, ignoring its lag. The error says why not.
pub fn able(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> Result<(), String> {
    well(situation, primary, candidate)?;
    let mut older = older(situation, primary, candidate);
    match older.find(|other| well(situation, primary, other).is_ok()) {
        Some(other) => Err(format!(
            "{candidate} cannot take over: its MySQL is newer than that of {other}, whose replication could then break; upgrade {other} first, or choose it"
        )),
        None => Ok(()),
    }
}

/// Checks that a tablet could take over from the primary, ignoring its lag and the others' MySQL versions.
fn well(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> Result<(), String> {
    let refuse = |why: &str| Err(format!("{candidate} cannot take over: {why}"));
    if candidate == primary {
        return refuse("it is the primary already");
    }
    if !situation.is_promotable(candidate) {
        return refuse("it is not a promotable tablet of this replica set");
    }
    match departure(situation, candidate) {
        Some(Departure::Drained) => {
            return refuse("its host is drained; run `vtctl host undrain` first");
        }
        Some(Departure::CellDrained) => {
            return refuse("its cell is drained; run `vtctl cell undrain` first");
        }
        Some(Departure::CellExcluded)
            if placement::is_in_standby_region(situation.state, candidate) =>
        {
            return refuse(
                "its region is a standby; only `vtctl region switchover` moves primaries there",
            );
        }
        Some(Departure::CellExcluded) => {
            return refuse("its cell is excluded; run `vtctl cell include` first");
        }
        Some(Departure::Stopping) => return refuse("its mysqld is about to be stopped"),
        None => {}
    }
    if !situation.record().ackers.contains(candidate) {
        return refuse(
            "it is not an acker, so it may lack acknowledged writes; wait until it is one",
        );
    }
    let Some(report) = situation.answer(candidate) else {
        return refuse("it does not answer");
    };
    if report.mysqld != MysqldState::Running {
        return refuse("its mysqld is not running");
    }
    if report.has_bad_disk() {
        return refuse("its disk is full, stalled or failing");
    }
    let Some(replication) = &report.replication else {
        return refuse("it is not replicating");
    };
    if replication.io != ThreadState::On || replication.sql != ThreadState::On {
        return refuse("its replication threads are not running");
    }
    if let Some(tables) = lacking(situation, candidate) {
        return refuse(&format!(
            "its copy of the data has no rows of {tables}; change these to InnoDB (ALTER TABLE ... ENGINE = InnoDB)"
        ));
    }
    if is_lonely(situation, candidate) {
        return refuse(
            "too few reachable tablets could acknowledge its writes under the durability policy",
        );
    }
    Ok(())
}
