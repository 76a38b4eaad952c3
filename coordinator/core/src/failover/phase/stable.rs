//! The stable phase: monitors the serving primary and maintains its ackers.

use vt_proto::ids::TabletAlias;

use crate::failover::{
    Situation, Verdict, copying, drain,
    evidence::{death, doubt},
    leaving, membership, raising,
    revoke::answer_death,
    writes,
};

/// Decides in `Stable`: handles the primary's death, or else maintains the running primary and its ackers.
pub fn stable(situation: &Situation<'_>) -> Verdict {
    let Some(primary) = &situation.record().primary else {
        return Verdict::Blocked("the replica set's record has no primary".to_owned());
    };
    match death(situation, primary) {
        Some(death) => match answer_death(situation, primary, &death) {
            // The primary may be alive and only lack ackers, so a change of ackers is tried first.
            Verdict::Blocked(why) => match ackers(situation, primary) {
                commit @ Verdict::Commit { .. } => commit,
                _ => Verdict::Blocked(why),
            },
            verdict => verdict,
        },
        None => match doubt(situation, primary) {
            Some(doubt) => Verdict::Blocked(doubt),
            None => alive(situation, primary),
        },
    }
}

/// Decides for a live primary. Adding an acker comes before the alarm, because commits may be waiting for one.
fn alive(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    if !situation.is_held()
        && let Some(hand_over) = writes::hand_over(situation, primary)
    {
        return hand_over;
    }
    if let Some(hand_over) = drain::hand_over(situation, primary) {
        return hand_over;
    }
    let alarms = [writes::alarm, drain::alarm].map(|alarm| alarm(situation, primary));
    let alarms: Vec<String> = alarms.into_iter().flatten().collect();
    let alarm = (!alarms.is_empty()).then(|| alarms.join("; "));
    match (ackers(situation, primary), alarm) {
        (Verdict::Wait, Some(alarm)) => Verdict::Blocked(alarm),
        (Verdict::Blocked(why), Some(alarm)) => Verdict::Blocked(format!("{alarm}; {why}")),
        (other, _) => other,
    }
}

/// Takes one step at a time: removes a lost acker, readmits a locked-out tablet that has stopped, adds a caught-up
/// replica, unblocks a clone, or advances a stricter policy.
fn ackers(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    let record = situation.record();
    if record.raising.is_some_and(|raising| raising.ordered) {
        return raising::raise(situation, primary);
    }
    let leaves = leaving::leave(situation, primary);
    if record.leaving.is_some() || matches!(leaves, Verdict::Commit { .. }) {
        return leaves;
    }
    let steps = [
        leaving::readmit(situation),
        membership::add_acker(situation, primary),
        copying::free_donor(situation, primary),
        raising::raise(situation, primary),
    ];
    let mut steps = steps.into_iter();
    steps
        .find(|verdict| *verdict != Verdict::Wait)
        .filter(|verdict| matches!(verdict, Verdict::Commit { .. }) || leaves == Verdict::Wait)
        .unwrap_or(leaves)
}
