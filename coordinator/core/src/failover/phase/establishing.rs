//! The establishing phase: the new primary is chosen, and the coordinator waits until it accepts writes.

use vt_proto::{
    audit::{EventKind, EvidenceName},
    ids::TabletAlias,
    report::Report,
    topology::{Phase, ReplicaSet},
};

use crate::failover::{
    Situation, Verdict, copying,
    evidence::{death, lost_start},
    leaving, membership,
    revoke::answer_death,
    table::Trigger,
};

/// Decides in `Establishing`: waits for the chosen primary to accept writes, and handles its death before that.
pub fn establishing(situation: &Situation<'_>) -> Verdict {
    let record = situation.record();
    let Some(primary) = &record.primary else {
        return Verdict::Blocked("the replica set's record has no primary".to_owned());
    };
    let report = situation.last_report(primary);
    if report.is_some_and(|report| report.serving == Some(record.epoch)) {
        let stable = ReplicaSet {
            phase: Phase::Stable,
            ..record.clone()
        };
        let event = situation.event(
            EventKind::FailoverOpen,
            format!(
                "{primary} accepts writes as primary of epoch {}",
                record.epoch
            ),
            vec![(
                EvidenceName::EstablishingMs.to_string(),
                situation.phase_age_ms().to_string(),
            )],
        );
        return Verdict::commit(situation, Trigger::PrimaryOpen, stable, event);
    }
    let death = death(situation, primary).or_else(|| lost_start(situation, primary));
    let answer = match death.map(|death| answer_death(situation, primary, &death)) {
        Some(commit @ Verdict::Commit { .. }) => return commit,
        answer => answer,
    };
    let steps = [
        leaving::readmit(situation),
        membership::add_acker(situation, primary),
        copying::free_donor(situation, primary),
    ];
    let mut steps = steps.into_iter();
    let next = steps.find(|verdict| *verdict != Verdict::Wait);
    next.or(answer)
        .unwrap_or_else(|| waiting_for(primary, report, "open"))
}

/// `Blocked` with the reason that the tablet itself reports, or `Wait` if it reports none.
fn waiting_for(alias: &TabletAlias, report: Option<&Report>, what: &str) -> Verdict {
    match report.and_then(|report| report.blocked.as_ref()) {
        Some(blocked) => Verdict::Blocked(format!("{alias} cannot {what}: {blocked}")),
        None => Verdict::Wait,
    }
}
