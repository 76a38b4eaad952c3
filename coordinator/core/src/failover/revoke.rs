//! Responds to the death of a primary in any phase: revokes its epoch, or lets its mysqld restart.

use vt_proto::{
    audit::EventKind,
    ids::TabletAlias,
    topology::{Phase, Reason, ReplicaSet},
};

use super::{
    Situation, Verdict,
    candidate::prospect,
    evidence::{Death, repeated},
    switchover::take_back,
    table::Trigger,
    writes,
};

/// Handles a dead primary: fails over if enough ackers respond, or else restarts its mysqld, or else reports why not. A
/// primary that may be alive is never replaced by a tablet that lacks writes which it has confirmed.
pub fn answer_death(situation: &Situation<'_>, primary: &TabletAlias, death: &Death) -> Verdict {
    if !death.conclusive
        && let Some(gtids) = writes::confirmed_alone(situation, primary)
    {
        return Verdict::Blocked(format!(
            "{primary} stays primary although {}: no running acker has transactions {gtids}, which it has confirmed to clients. Fix the primary or its ackers, or kill its mysqld to fail over \
             without these transactions",
            death.why
        ));
    }
    let is_yet_to_come =
        |acker: &&TabletAlias| situation.health.is_yet_to_come(acker, situation.now);
    let prospect = if situation.is_held() {
        Err(format!(
            "failovers are on hold: `vtctl hold {} --end` allows them",
            situation.record().name
        ))
    } else {
        prospect(situation)
    };
    if prospect.is_err()
        && let Some(acker) = situation.record().ackers.iter().find(is_yet_to_come)
    {
        return Verdict::Blocked(format!(
            "{primary} is dead ({}), and {acker} has yet to report to the newly elected leader",
            death.why
        ));
    }
    match (prospect, death.restartable) {
        (Ok(_), _) => revoke(situation, primary, death),
        (Err(why_not), Some(_)) if matches!(situation.record().phase, Phase::Switching { .. }) => {
            // Rolls the switchover back first, because a primary is not restarted in place while it hands over.
            take_back(situation, &format!("{primary}: {}; {why_not}", death.why))
        }
        (Err(why_not), Some(incarnation)) => {
            let record = ReplicaSet {
                restart_after: Some(incarnation),
                ..situation.record().clone()
            };
            let (suspicion, mut evidence) = repeated(situation, death);
            evidence.push(("no failover because".to_owned(), why_not));
            let event = situation.event(
                EventKind::FailoverRestartInPlace,
                format!(
                    "{primary} may restart its mysqld and stay primary: {}{suspicion}",
                    death.why
                ),
                evidence,
            );
            Verdict::commit(situation, Trigger::PrimaryExitedAlone, record, event)
        }
        (Err(why_not), None) => {
            Verdict::Blocked(format!("{primary} is dead ({}), but {why_not}", death.why))
        }
    }
}

fn revoke(situation: &Situation<'_>, primary: &TabletAlias, death: &Death) -> Verdict {
    let old = situation.record();
    let record = ReplicaSet {
        epoch: old.epoch.next(),
        phase: Phase::Revoking {
            previous: primary.clone(),
            reason: Reason::Told(death.why.clone()),
        },
        primary: None,
        restart_after: None,
        ..old.without_steps()
    };
    let (suspicion, evidence) = repeated(situation, death);
    let event = situation.event(
        EventKind::FailoverRevoke,
        format!(
            "failover begins, epoch {} of primary {primary} is revoked: {}{suspicion}",
            old.epoch, death.why
        ),
        evidence,
    );
    Verdict::commit(situation, Trigger::PrimaryDead, record, event)
}
