//! Tests of removing a lost acker: the record changes only after each step is confirmed, and the removal is rolled back
//! if too few ackers remain.

use vt_proto::topology::Leaving;

use super::*;
use crate::failover::leaving::{LOST_MS, STEP_MS, still_locked_out};

/// A stable set in the newest format, in which only tablet 2 has lost its replication connection.
fn losing() -> Stage {
    let mut stage = Stage::stable(1);
    stage.replication(2).io = ThreadState::Connecting;
    stage
}

/// The generation of the current desired state.
fn generation(stage: &Stage) -> Generation {
    stage.core.desired(&alias(0)).unwrap().generation
}

fn leaving(silent: bool) -> Option<Leaving> {
    Some(Leaving {
        acker: alias(2),
        silent,
    })
}

fn confirm(stage: &Stage) -> bool {
    matches!(stage.goal(0), Goal::Primary { confirm: true, .. })
}

#[test]
fn a_replica_leaves_semi_sync_once_it_stops_acknowledging_and_others_have_its_transactions() {
    let mut stage = losing();
    stage.pass(LOST_MS - 400, &[]);
    assert_eq!(stage.set(0).leaving, None, "a moment is no loss");
    stage.pass(800, &[]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    assert_eq!((stage.goal(2), confirm(&stage)), (Goal::Revoke, false));
    // Confirmations that the acker has stopped are ignored if they name an older generation, or only the epoch.
    let asked = generation(&stage);
    stage.report(2).revoked = Some(Epoch(1));
    stage.report(2).silent = Some(Generation(asked.0 - 1));
    stage.report(0).confirmed = Some(asked);
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).leaving, leaving(false));

    stage.report(2).silent = Some(asked);
    stage.reports(2);
    assert_eq!(stage.set(0).leaving, leaving(true));
    assert_eq!((stage.goal(2), confirm(&stage)), (Goal::Revoke, true));
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers.len(), 2, "the primary's row was older");
    // A new leader continues from the stored record.
    stage.step(Event::LeadershipLost);
    stage.step(Event::LeadershipGained);
    stage.everybody_reports();
    stage.report(0).confirmed = Some(generation(&stage));
    stage.reports(0);
    let set = stage.set(0);
    assert_eq!((&set.ackers, &set.leaving), (&[alias(1)].into(), &None));
    assert!(matches!(stage.goal(2), Goal::Replica { acker: false, .. }));
    let (_, event) = stage.core.state().events.back().unwrap();
    assert_eq!(event.kind, "acker.removed");
    let who: Vec<&str> = event.evidence.iter().map(|(who, _)| who.as_str()).collect();
    assert_eq!(
        who,
        ["acker zone1-101", "leaving zone1-102", "primary zone1-100"]
    );

    // The set can now survive the next loss. A tablet that returns becomes an acker again.
    stage.replicate(2, 0);
    stage.reports(2);
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
}

#[test]
fn a_replica_that_needs_a_clone_is_first_removed_from_the_semi_sync_replicas() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    for index in [1, 2] {
        stage.position(index, "A:1-10", "A:1-10");
        stage.revoke(index);
        stage.reports(index);
    }
    stage.serve(1);
    let writer = stage.report(1).server_uuid.clone();
    for (index, sets) in [(0, "A:1-10,B:1-4"), (2, "A:1-12,B:1-4")] {
        stage.come_back(index, 1, sets);
        stage.replication(index).source_uuid = writer.clone();
    }
    stage.position(1, "A:1-10,B:1-4", "A:1-10,B:1-4");
    stage.everybody_reports();
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers, [alias(0), alias(2)].into());
    stage.pass(LOST_MS, &[]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    let (_, event) = stage.core.state().events.back().unwrap();
    assert!(event.message.contains("needs a copy"), "{}", event.message);
}

#[test]
fn a_replica_with_an_errant_transaction_is_first_removed_from_the_semi_sync_replicas() {
    let mut stage = Stage::stable(1);
    let own = stage.report(2).server_uuid.clone().unwrap();
    let before = stage.report(2).gtid.clone().unwrap();
    stage.pass(3 * LOST_MS, &[]);
    assert_eq!(stage.set(0).leaving, None);
    let errant: GtidSet = format!("{own}:1").parse().unwrap();
    stage.report(2).gtid = Some(GtidPosition {
        executed: before.executed.union(&errant),
        received: before.received.union(&errant),
    });
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    let (_, event) = stage.core.state().events.back().unwrap();
    assert!(
        event.message.contains(&format!("{own}:1")),
        "{}",
        event.message
    );
}

#[test]
fn a_replica_whose_applier_is_stuck_is_first_removed_from_the_semi_sync_replicas() {
    let mut stage = Stage::stable(1);
    let replication = stage.replication(2);
    replication.sql = ThreadState::Off;
    replication.applier_error = Some("the row to change is not here".to_owned());
    stage.pass(3 * LOST_MS, &[]);
    // The agent first tries restarting the failed applier, so the tablet stays an acker until it is reported as stuck.
    assert_eq!(stage.set(0).leaving, None);
    stage.replication(2).stuck = true;
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    let (_, event) = stage.core.state().events.back().unwrap();
    assert!(event.message.contains("is not here"), "{}", event.message);
}

/// After each restart of its stuck applier, a tablet briefly seems to replicate. That must not make it an acker again.
#[test]
fn a_replica_with_a_stuck_applier_does_not_rejoin_semi_sync_until_it_is_cloned() {
    let mut stage = Stage::stable(1);
    stage.replication(2).stuck = true;
    stage.pass(LOST_MS, &[]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    stage.report(2).silent = Some(generation(&stage));
    stage.reports(2);
    stage.report(0).confirmed = Some(generation(&stage));
    stage.reports(0);
    assert_eq!(stage.set(0).ackers, [alias(1)].into());
    stage.replicate(2, 0);
    stage.replication(2).stuck = true;
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers, [alias(1)].into());
    stage.replication(2).stuck = false;
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
}

/// The replica with the applier error has received at least as many transactions as the healthy one.
#[test]
fn a_replica_with_an_applier_error_is_not_promoted() {
    for (received, has_more) in [("A:1-12", true), ("A:1-10", false)] {
        let mut stage = Stage::stable(1);
        stage.position(1, "A:1-10", "A:1-10");
        stage.position(2, "A:1-9", received);
        let replication = stage.replication(2);
        replication.sql = ThreadState::Off;
        replication.applier_error = Some("the row to change is not here".to_owned());
        stage.everybody_reports();
        stage.exit(0);
        stage.reports(0);
        let set = stage.set(0);
        assert_eq!(set.restart_after.is_some(), has_more, "{set:?}");
        if has_more {
            let (_, event) = stage.core.state().events.back().unwrap();
            let (_, why) = event.evidence.last().unwrap();
            assert!(
                why.contains("zone1-102 cannot apply its relay log"),
                "{why}"
            );
            continue;
        }
        for index in [1, 2] {
            stage.revoke(index);
            stage.reports(index);
        }
        assert_eq!(stage.set(0).primary, Some(alias(1)));
    }
}

/// Clients may retry a statement that crashes mysqld on each new primary, so operators are told of repeated crashes.
#[test]
fn repeated_primary_crashes_are_pointed_out_in_the_audit_log() {
    let mut stage = Stage::stable(1);
    stage.position(2, "A:1-10", "A:1-12");
    let replication = stage.replication(2);
    replication.sql = ThreadState::Off;
    replication.applier_error = Some("the row to change is not here".to_owned());
    stage.everybody_reports();
    for death in 1..=3 {
        stage.exit(0);
        stage.reports(0);
        let (_, event) = stage.core.state().events.back().unwrap();
        assert_eq!(event.kind, "failover.restart_in_place", "death {death}");
        let is_suspected = event.message.contains("3 primaries have died");
        assert_eq!(is_suspected, death == 3, "{}", event.message);
        stage.serve(0);
        stage.report(0).mysqld = MysqldState::Running;
        stage.report(0).incarnation = Incarnation(10 + death);
        stage.reports(0);
        stage.now.unix_ms += 60_000;
    }
    // A crash much later is treated as an isolated one again.
    stage.now.unix_ms += 600_000;
    stage.exit(0);
    stage.reports(0);
    let (_, event) = stage.core.state().events.back().unwrap();
    assert!(!event.message.contains("primaries"), "{}", event.message);
}

#[test]
fn a_failover_succeeds_after_a_semi_sync_replica_was_removed() {
    let mut stage = losing();
    stage.pass(LOST_MS + 400, &[]);
    stage.report(2).silent = Some(generation(&stage));
    stage.reports(2);
    stage.report(0).confirmed = Some(generation(&stage));
    stage.reports(0);
    assert_eq!(stage.set(0).ackers, [alias(1)].into());
    stage.exit(0);
    stage.pass(200, &[2]);
    assert_eq!(stage.set(0).epoch, Epoch(2));
}

/// An acker counts until its removal is committed, so a failover before that waits for it.
#[test]
fn a_failover_during_the_removal_of_a_semi_sync_replica_waits_for_that_replica() {
    let mut stage = losing();
    stage.pass(LOST_MS + 400, &[]);
    stage.report(2).silent = Some(generation(&stage));
    stage.reports(2);
    stage.exit(0);
    stage.reports(0);
    let set = stage.set(0);
    assert_eq!((set.epoch, &set.leaving), (Epoch(2), &None));
    assert_eq!(set.ackers, [alias(1), alias(2)].into());
    stage.revoke(1);
    stage.pass(1_000, &[]);
    let blocked = stage.core.blocked(&set_name(0)).unwrap();
    assert!(blocked.contains("zone1-102"), "{blocked}");
}

#[test]
fn the_removal_of_a_semi_sync_replica_is_rolled_back_if_it_is_still_needed() {
    type Spoil = fn(&mut Stage);
    let cases: [(&str, Spoil); 2] = [
        ("missing: zone1-101", |stage| {
            stage.replication(1).io = ThreadState::Connecting;
            stage.reports(1);
        }),
        ("did not confirm the change", |stage| {
            stage.pass(STEP_MS + 400, &[])
        }),
    ];
    for (why, spoil) in cases {
        for silent in [false, true] {
            let mut stage = losing();
            stage.pass(LOST_MS + 400, &[]);
            if silent {
                stage.report(2).silent = Some(generation(&stage));
                stage.reports(2);
            }
            assert_eq!(stage.set(0).leaving, leaving(silent));
            spoil(&mut stage);
            let kept = stage.core.state().events.iter();
            let kept: Vec<&str> = kept
                .filter(|(_, event)| event.kind == "acker.kept")
                .map(|(_, event)| event.message.as_str())
                .collect();
            assert!(kept.len() == 1 && kept[0].contains(why), "{kept:?}");
            assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
            stage.replicate(1, 0);
            stage.reports(1);
            stage.pass(LOST_MS / 2, &[]);
            assert_eq!(stage.set(0).leaving, None, "not again at once");
            stage.pass(LOST_MS, &[]);
            assert_eq!(stage.set(0).leaving, leaving(false));
        }
    }
}

/// The acker's agent is silent but its mysqld may be running. So the primary refuses the acker's replication account (a
/// lock-out) until the acker has stopped replicating.
#[test]
fn the_replication_account_of_an_unreachable_semi_sync_replica_is_locked() {
    let mut stage = Stage::stable(1);
    stage.pass(LOST_MS - 400, &[2]);
    assert_eq!(stage.set(0).leaving, None, "a moment is no loss");
    stage.pass(800, &[2]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    assert_eq!(refused(&stage), [account(2)]);
    assert_eq!(stage.goal(2), Goal::Revoke, "if it hears it");
    // A lock-out confirmed for an older generation is ignored.
    let asked = generation(&stage);
    stage.report(0).locked_out = Some(Generation(asked.0 - 1));
    stage.pass(1_000, &[2]);
    assert_eq!(stage.set(0).leaving, leaving(false));
    stage.report(0).locked_out = Some(asked);
    stage.reports(0);
    assert_eq!(stage.set(0).leaving, leaving(true));
    // A new leader continues the removal, although it has never heard from the lost acker.
    stage.step(Event::LeadershipLost);
    stage.step(Event::LeadershipGained);
    stage.report(0).confirmed = Some(generation(&stage));
    for index in [0, 1] {
        stage.reports(index);
    }
    let set = stage.set(0);
    assert_eq!((&set.ackers, &set.leaving), (&[alias(1)].into(), &None));
    assert_eq!(refused(&stage), [account(2)], "it would acknowledge");

    // The tablet returns. Once it confirms for the current generation that it has stopped acknowledging, it may
    // connect. It acknowledges again when it has caught up and is recorded as an acker.
    let asked = generation(&stage);
    stage.replication(2).io = ThreadState::Connecting;
    stage.report(2).silent = Some(Generation(asked.0 - 1));
    stage.reports(2);
    assert_eq!(
        (stage.goal(2), refused(&stage)),
        (Goal::Revoke, vec![account(2)])
    );
    assert_eq!(stage.set(0).ackers, [alias(1)].into());
    stage.report(2).silent = Some(asked);
    stage.reports(2);
    assert!(refused(&stage).is_empty());
    assert!(matches!(stage.goal(2), Goal::Replica { acker: false, .. }));
    stage.replicate(2, 0);
    stage.reports(2);
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
}

pub fn refused(stage: &Stage) -> Vec<String> {
    match stage.goal(0) {
        Goal::Primary { locked_out, .. } => locked_out,
        other => panic!("{other:?}"),
    }
}

/// A locked-out acker that is needed after all may connect and acknowledge again: it is still recorded as an acker.
#[test]
fn a_replication_account_is_unlocked_if_its_replica_is_needed_for_semi_sync_again() {
    let mut stage = Stage::stable(1);
    stage.pass(LOST_MS + 400, &[2]);
    assert_eq!(refused(&stage), [account(2)]);
    stage.replication(1).io = ThreadState::Connecting;
    stage.reports(1);
    assert_eq!((&stage.set(0).leaving, refused(&stage)), (&None, vec![]));
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
}

#[test]
fn a_replica_that_stops_reporting_while_leaving_semi_sync_has_its_replication_account_locked() {
    let mut stage = losing();
    stage.pass(LOST_MS + 400, &[]);
    assert_eq!(
        (&stage.set(0).leaving, refused(&stage)),
        (&leaving(false), vec![])
    );
    stage.pass(LOST_MS + 400, &[2]);
    assert_eq!(
        (&stage.set(0).leaving, refused(&stage)),
        (&leaving(false), vec![account(2)])
    );
}

/// The primary stores which replicas it refuses. That list lasts into its next epoch, but not to another primary.
#[test]
fn replication_accounts_stay_locked_only_if_the_same_server_stays_primary() {
    let old = {
        let mut stage = Stage::stable(1);
        let mut old = stage.set(0).clone();
        old.locked_out = [alias(1), alias(2)].into();
        stage.reports(0);
        old
    };
    let stay = |candidate: u32, ackers: &[u32]| {
        let ackers = ackers.iter().map(|index| alias(*index)).collect();
        still_locked_out(&old, &alias(candidate), &alias(0), &ackers)
    };
    assert_eq!(stay(0, &[1]), [alias(2)].into());
    assert_eq!(stay(1, &[2]), [].into());
}

#[test]
fn a_stalled_leader_does_not_treat_the_remaining_semi_sync_replicas_as_unreachable() {
    let mut stage = losing();
    stage.pass(LOST_MS + 400, &[]);
    stage.everybody_reports();
    assert_eq!(stage.set(0).leaving, leaving(false));
    stage.now.monotonic_ms += health::ANSWER_AGE_MS + 100;
    stage.reports(0);
    assert_eq!(stage.set(0).leaving, leaving(false));
}
