//! Starts a switchover away from a primary whose host or cell is drained, whose cell is excluded, or whose guard was
//! asked to stop mysqld, as soon as another tablet can take over. If none can, the primary stays and the reason is
//! reported. A failover chooses a drained tablet only if no other has all transactions.

use vt_proto::{audit::EventKind, ids::TabletAlias};

use super::{
    Situation, Verdict,
    departure::{Departure, departure},
    switchover::{SWITCHOVER_MS, begin, fit},
    table::Trigger,
    writes::HANDOVER_PAUSE_MS,
};
use crate::log::pending_schema::is_under_way;

/// Starts a switchover away from a drained or stopping primary, if another tablet can take over.
pub fn hand_over(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Verdict> {
    let why = departure(situation, primary)?;
    situation.answer(primary)?;
    // During a schema change the switchover would be rolled back, and writers would have waited for nothing.
    if changes_schema(situation, primary) {
        return None;
    }
    // A switchover that was rolled back is not retried at once.
    if situation.phase_age_ms() < pause_ms(situation, primary, why) {
        return None;
    }
    let kind = (Trigger::PrimaryDrained, EventKind::SwitchoverDrain);
    begin(
        situation,
        primary,
        kind,
        &format!("it is {why}"),
        Vec::new(),
    )
}

fn changes_schema(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let report = situation.answer(primary);
    report.is_some_and(|report| is_under_way(situation.state, &situation.record().name, report))
}

/// The delay before a switchover attempt. Zero if the replica set is unchanged since the drain: none was tried yet.
fn pause_ms(situation: &Situation<'_>, primary: &TabletAlias, why: Departure) -> u64 {
    let of_host = situation.state.drains.get(primary).map(|it| it.revision);
    let of_cell = situation.state.cell_policies.get(primary.cell());
    match of_host.max(of_cell.map(|it| it.revision)) > Some(situation.set.revision) {
        true => 0,
        // The guard waits only a few seconds, so attempts follow each other quickly.
        false if why == Departure::Stopping => SWITCHOVER_MS,
        false => HANDOVER_PAUSE_MS,
    }
}

/// A message for operators that says why a drained primary has not switched over.
pub fn alarm(situation: &Situation<'_>, primary: &TabletAlias) -> Option<String> {
    let why = departure(situation, primary)?;
    if changes_schema(situation, primary) {
        return Some(format!(
            "{primary} is {why} and will switch over when its schema change is done"
        ));
    }
    let ackers = situation.record().ackers.iter();
    let reasons: Vec<String> = ackers
        .filter_map(|acker| fit(situation, primary, acker).err())
        .collect();
    let is_fit = reasons.len() < situation.record().ackers.len();
    Some(if is_fit {
        format!(
            "{primary} is {why} and will switch over soon: its replica set has only just changed"
        )
    } else {
        format!(
            "{primary} is {why} but stays primary, because no replica can take over: {}",
            reasons.join("; ")
        )
    })
}
