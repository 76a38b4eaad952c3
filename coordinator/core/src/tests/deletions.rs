//! Tests of deleting permanently lost tablets: when it is allowed, and how the replica set continues.

use vt_proto::topology::VschemaTable;

use super::*;
use crate::log::{records::RecordValue, set_members::SetMembers};

pub(super) fn delete(
    stage: &mut Stage,
    index: u32,
    accept_loss: bool,
) -> Result<Revision, Refusal> {
    let (state, health) = (stage.core.state(), stage.core.health());
    let id = format!("delete-{}", stage.index);
    let command = intent::delete_tablet(state, health, &alias(index), accept_loss, &id, stage.now)?;
    stage.submit(command)
}

fn why_not(stage: &mut Stage, index: u32, accept_loss: bool) -> String {
    delete(stage, index, accept_loss).unwrap_err().to_string()
}

#[test]
fn a_tablet_that_is_neither_primary_nor_semi_sync_can_be_deleted_once_it_stops_reporting() {
    let mut stage = Stage::stable(1);
    let mut retired = fresh_report(3);
    retired.tablet.replica_set = set_name(0);
    stage.step(Event::Reported {
        report: Box::new(retired),
    });
    assert!(why_not(&mut stage, 3, true).contains("stop it first"));
    stage.pass(1_200, &[]);
    delete(&mut stage, 3, false).unwrap();
    assert!(!stage.core.state().tablets.contains_key(&alias(3)));
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert!(why_not(&mut stage, 3, false).contains("no tablet"));
}

#[test]
fn a_primary_or_semi_sync_replica_cannot_be_deleted() {
    let mut stage = Stage::stable(1);
    stage.pass(1_200, &[1]);
    let why = why_not(&mut stage, 1, true);
    assert!(why.contains("automatically"), "{why}");
    let mut stage = Stage::stable(1);
    stage.pass(900, &[0, 1, 2]);
    stage.pass(400, &[0]);
    let why = why_not(&mut stage, 0, true);
    assert!(
        why.contains("was the primary") || why.contains("is the primary"),
        "{why}"
    );
}

/// Routers also raise a sequence above the ids in use when the lineage of its replica set rises.
#[test]
fn after_an_accepted_loss_the_next_primary_skips_ids() {
    let mut stage = Stage::stable(1);
    let sequence = VschemaTable {
        keyspace: "shop".parse().unwrap(),
        table: "ids".to_owned(),
        spec_json: r#"{"type":"sequence"}"#.to_owned(),
    };
    stage
        .core
        .state
        .put(Revision(1), RecordValue::VschemaTable(sequence));
    lose_source(&mut stage, 1);
    stage.pass(4_000, &[0, 2]);
    let (state, health) = (stage.core.state(), stage.core.health());
    let command = intent::delete_tablet(state, health, &alias(2), true, "delete", stage.now);
    let command = command.unwrap();
    let mut before_failover = stage.core.clone();
    for change in &command.changes {
        let value = change.value.clone().into_iter();
        value.for_each(|it| before_failover.state.put(Revision(2), it));
    }
    let core = std::mem::replace(&mut stage.core, before_failover);
    assert!(stage.scratch_routes().replica_sets[0].lineage < 2);
    stage.core = core;
    stage.submit(command).unwrap();
    stage.pass(200, &[0, 2]);
    assert_eq!(stage.set(0).epoch, Epoch(2));
    assert_eq!(stage.scratch_routes().replica_sets[0].lineage, 2);
    stage.revoke(1);
    stage.pass(400, &[0, 2]);
    assert_eq!(stage.set(0).primary, Some(alias(1)));
    let skips_at = |stage: &Stage| {
        let state = stage.core.state();
        let desired = crate::publish::desired::desired(state, &SetMembers::of(state), &alias(1));
        desired.unwrap().forced_epoch
    };
    assert_eq!(skips_at(&stage), Epoch(2));
    stage.serve(1);
    stage.pass(200, &[0, 2]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    // A later primary does not skip again: it finds the row of epoch 2.
    let mut later = stage.set(0).clone();
    (later.epoch, later.phase) = (Epoch(3), Phase::Establishing);
    stage
        .core
        .state
        .put(Revision(99), RecordValue::ReplicaSet(later));
    assert!(skips_at(&stage) <= Epoch(2));
}

/// The primary and one of two ackers are lost. The remaining acker may lack acknowledged writes.
#[test]
fn a_blocked_failover_continues_after_a_tablet_is_deleted_with_accept_loss() {
    let mut stage = Stage::stable(1);
    stage.position(1, "A:1-9", "A:1-9");
    stage.position(2, "A:1-9", "A:1-12");
    stage.everybody_reports();
    lose_source(&mut stage, 1);
    stage.pass(4_000, &[0, 2]);
    assert_eq!(stage.set(0).epoch, Epoch(1));
    assert!(
        stage
            .core
            .blocked(&set_name(0))
            .unwrap()
            .contains("--accept-loss")
    );
    let why = why_not(&mut stage, 2, false);
    assert!(why.contains("it alone had"), "{why}");
    assert!(why.contains(&gtids("A:10-12").to_string()), "{why}");
    delete(&mut stage, 2, true).unwrap();
    stage.pass(200, &[0, 2]);
    assert_eq!(stage.set(0).epoch, Epoch(2));
    stage.revoke(1);
    stage.pass(400, &[0, 2]);
    assert_eq!(stage.set(0).primary, Some(alias(1)));
    let told = stage.core.state().events.iter();
    let mut told = told.map(|(_, event)| &event.message);
    assert!(told.any(|message| message.contains("was deleted with --accept-loss")));
    // The deleted tablet returns and registers as a new one. With its extra transactions it is not made an acker.
    stage.serve(1);
    stage.come_back(2, 1, "A:1-12");
    stage.pass(1_000, &[0]);
    assert!(stage.core.state().tablets.contains_key(&alias(2)));
    assert!(
        !stage.set(0).ackers.contains(&alias(2)),
        "{:?}",
        stage.set(0)
    );
}

pub(super) fn lose_source(stage: &mut Stage, index: u32) {
    stage.replication(index).heartbeat_age_ms = Some(60_000);
    stage.replication(index).io = ThreadState::Connecting;
}

#[test]
fn deleting_the_last_tablet_deletes_its_replica_set() {
    let mut stage = Stage::stable(1);
    stage.step(Event::Reported {
        report: Box::new(fresh_report(3)),
    });
    assert!(stage.core.state().replica_sets.contains_key(&set_name(1)));
    stage.pass(1_200, &[]);
    delete(&mut stage, 3, false).unwrap();
    assert!(!stage.core.state().replica_sets.contains_key(&set_name(1)));
}
