//! Tests of changing the durability policy while the primary accepts writes.

use vt_proto::topology::{Durability, Raising};

use super::*;
use crate::{
    failover::leaving::{LOST_MS, STEP_MS},
    intent,
};

fn ask(stage: &mut Stage, acks: Option<u32>, cross_cell: Option<bool>) -> Result<(), String> {
    stage.index += 1;
    let (index, now) = (stage.index, stage.now);
    let (state, id) = (stage.core.state(), format!("ask-{index}"));
    let command = intent::set_durability(state, &set_name(0), acks, cross_cell, &id, now)
        .map_err(|refusal| refusal.to_string())?;
    stage.step(Event::Committed { index, command });
    Ok(())
}

fn semi_sync(acks: u32) -> Durability {
    Durability::SemiSync {
        acks,
        cross_cell: false,
    }
}

fn ordered_acks(stage: &Stage) -> u32 {
    match stage.goal(0) {
        Goal::Primary { acks, .. } => acks,
        goal => panic!("{goal:?}"),
    }
}

/// A stable set whose policy requires two acknowledgements for each write.
fn raised() -> Stage {
    let mut stage = Stage::stable(1);
    stage.pass(1_000, &[]);
    ask(&mut stage, Some(2), None).unwrap();
    stage.pass(200, &[]);
    let asked = stage.core.desired(&alias(0)).unwrap().generation;
    stage.report(0).confirmed = Some(asked);
    stage.pass(200, &[]);
    assert_eq!(stage.set(0).durability, semi_sync(2));
    stage
}

/// If the policy needs acknowledgements from all replicas, one lost host keeps the next primary from opening.
#[test]
fn lowering_the_required_semi_sync_acks_lets_a_new_primary_accept_writes() {
    let mut stage = raised();
    stage.exit(0);
    stage.reports(0);
    for index in [1, 2] {
        stage.revoke(index);
        stage.reports(index);
    }
    assert_eq!(stage.set(0).phase, Phase::Establishing);
    let refusal = ask(&mut stage, None, Some(true)).unwrap_err();
    assert!(refusal.contains("wait until it is stable"), "{refusal}");
    ask(&mut stage, Some(1), None).unwrap();
    let set = stage.set(0);
    assert_eq!(
        (&set.phase, set.durability),
        (&Phase::Establishing, semi_sync(1))
    );
    let Goal::Primary { acks, .. } = stage.goal(1) else {
        panic!("{:?}", stage.goal(1));
    };
    assert_eq!(acks, 1);
}

#[test]
fn a_stricter_durability_policy_is_recorded_only_after_a_write_has_satisfied_it() {
    let mut stage = Stage::stable(1);
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers.len(), 2);
    ask(&mut stage, Some(2), None).unwrap();
    stage.pass(200, &[]);
    let ordered = Raising {
        acks: 2,
        ordered: true,
    };
    let set = stage.set(0);
    assert_eq!((set.durability, set.raising), (semi_sync(1), Some(ordered)));
    assert_eq!(ordered_acks(&stage), 2);
    assert!(matches!(stage.goal(0), Goal::Primary { confirm: true, .. }));
    // A confirmation for an older generation is ignored.
    stage.report(0).confirmed = Some(Generation(1));
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).durability, semi_sync(1));
    let asked = stage.core.desired(&alias(0)).unwrap().generation;
    stage.report(0).confirmed = Some(asked);
    stage.pass(200, &[]);
    assert_eq!(
        (stage.set(0).durability, stage.set(0).raising),
        (semi_sync(2), None)
    );
    assert_eq!(ordered_acks(&stage), 2);
    // A lower number of acknowledgements is recorded immediately, before the primary applies it.
    ask(&mut stage, Some(1), None).unwrap();
    assert_eq!(
        (stage.set(0).durability, ordered_acks(&stage)),
        (semi_sync(1), 1)
    );
}

#[test]
fn a_stricter_durability_policy_waits_for_replicas_and_is_abandoned_if_no_write_satisfies_it() {
    let mut stage = Stage::stable(1);
    stage.pass(1_000, &[]);
    ask(&mut stage, Some(2), None).unwrap();
    // One acker goes silent before the primary gets the new policy.
    stage.pass(5_000, &[2]);
    assert_eq!(ordered_acks(&stage), 2, "both answered a moment ago");
    stage.pass(STEP_MS + 500, &[]);
    let set = stage.set(0);
    assert_eq!((set.durability, set.raising), (semi_sync(1), None));
    assert!(stage.kinds().contains(&"durability.kept".to_owned()));
    stage.pass(2_000, &[2]);
    ask(&mut stage, Some(2), None).unwrap();
    stage.pass(2_000, &[2]);
    assert_eq!(ordered_acks(&stage), 1);
    let said = stage.core.blocked(&set_name(0)).unwrap();
    assert!(said.contains("start another replica"), "{said}");
}

#[test]
fn a_failover_during_a_policy_change_uses_the_weaker_policy_and_the_change_resumes() {
    let mut stage = Stage::stable(1);
    stage.pass(1_000, &[]);
    ask(&mut stage, Some(2), None).unwrap();
    stage.pass(200, &[]);
    stage.exit(0);
    stage.reports(0);
    let set = stage.set(0);
    assert!(matches!(set.phase, Phase::Revoking { .. }));
    let waiting = Raising {
        acks: 2,
        ordered: false,
    };
    assert_eq!((set.durability, set.raising), (semi_sync(1), Some(waiting)));
}

#[test]
fn a_durability_policy_that_cannot_be_met_is_refused() {
    let mut stage = Stage::stable(1);
    let mut refusal = |acks, cells| ask(&mut stage, acks, cells).unwrap_err();
    assert!(refusal(Some(3), None).contains("add replicas first"));
    assert!(refusal(Some(0), None).contains("lose acknowledged writes"));
    assert!(refusal(None, Some(true)).contains("add replicas first"));
}

#[test]
fn semi_sync_replicas_beyond_the_needed_number_become_asynchronous() {
    let mut stage = Stage::stable(1);
    for index in [3, 4] {
        let fresh = fresh_report(index);
        let mut like = stage.reports[&2].clone();
        like.tablet = Tablet {
            replica_set: set_name(0),
            ..fresh.tablet
        };
        like.server_uuid = fresh.server_uuid;
        like.silent = Some(Generation(u64::MAX));
        stage.reports.insert(index, like);
    }
    stage.everybody_reports();
    ask(&mut stage, Some(2), None).unwrap();
    stage.pass(2_000, &[]);
    let asked = stage.core.desired(&alias(0)).unwrap().generation;
    stage.report(0).confirmed = Some(asked);
    stage.pass(500, &[]);
    assert_eq!(stage.set(0).ackers.len(), 4);
    ask(&mut stage, Some(1), None).unwrap();
    stage.pass(LOST_MS + 500, &[]);
    let leaving = stage.set(0).leaving.as_ref().map(|it| it.acker.clone());
    assert_eq!(leaving, Some(alias(4)));
}
