//! Tests that permanently lost tablets block nothing, and that outside replicas do not acknowledge.

use vt_proto::{
    report::{DiskState, WriteCause},
    topology::{Durability, FinishedEpoch, Raising},
};

use super::{leaving::refused, records::ask_for, writes::say, *};
use crate::failover::{copying::WAITING_MS, leaving::LOST_MS};

/// Adds a fourth tablet to the first set. It replicates from tablet 0 and always reports that it is not acknowledging.
fn add_spare(stage: &mut Stage) {
    let mut spare = fresh_report(3);
    spare.tablet.replica_set = set_name(0);
    spare.promised = stage.set(0).epoch;
    spare.silent = Some(Generation(u64::MAX));
    spare.replication = stage.report(1).replication.clone();
    stage.reports.insert(3, spare);
    stage.reports(3);
}

/// Edits the replica set's record directly, and lets a new leader take over.
fn put_into(stage: &mut Stage, change: impl FnOnce(&mut ReplicaSet)) {
    let mut state = stage.core.state().clone();
    change(&mut state.replica_sets.get_mut(&set_name(0)).unwrap().value);
    stage.core = Core::new(state);
    stage.step(Event::LeadershipGained);
}

#[test]
fn a_spare_replica_replaces_unreachable_semi_sync_replicas() {
    let mut stage = Stage::stable(1);
    add_spare(&mut stage);
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
    stage.pass(LOST_MS + 400, &[1, 2]);
    let ackers = &stage.set(0).ackers;
    assert!(ackers.contains(&alias(3)), "{ackers:?}");
    // Then the lost ackers are removed. The spare stays, because it is the only one that acknowledges.
    stage.pass(LOST_MS + 400, &[1, 2]);
    let leaving = stage.set(0).leaving.as_ref().map(|it| &it.acker);
    assert_eq!(leaving, Some(&alias(1)));
}

/// A tablet promised a higher epoch: its host was in another replica set, or was down when coordinators were restored.
#[test]
fn a_tablet_that_has_seen_a_higher_epoch_does_not_block_removing_a_semi_sync_replica() {
    let mut stage = Stage::stable(1);
    add_spare(&mut stage);
    stage.pass(2_000, &[2]);
    stage.report(3).promised = Epoch(50);
    stage.pass(1_000, &[2]);
    assert_eq!(stage.set(0).epoch, Epoch(1), "an answer is missing");
    let blocked = stage.core.blocked(&set_name(0)).unwrap();
    assert!(
        blocked.contains("zone1-103 has promised epoch 50"),
        "{blocked}"
    );
    stage.pass(LOST_MS, &[2]);
    let leaving = stage.set(0).leaving.as_ref().map(|it| &it.acker);
    assert_eq!(leaving, Some(&alias(2)));
}

/// The only acker has a full disk and is disconnected, and no tablet can replace the primary.
#[test]
fn a_returning_tablet_becomes_a_semi_sync_replica_when_no_other_can_acknowledge_commits() {
    let mut stage = Stage::stable(1);
    put_into(&mut stage, |set| {
        set.ackers = [alias(1)].into();
        set.locked_out = [alias(2)].into();
    });
    say(&mut stage, 1, (None, DiskState::Full));
    stage.replication(1).io = ThreadState::Connecting;
    say(
        &mut stage,
        0,
        (Some(WriteCause::Acknowledgements), DiskState::Good),
    );
    stage.pass(3_000, &[2]);
    let blocked = stage.core.blocked(&set_name(0)).unwrap();
    assert!(blocked.contains("is dead"), "{blocked}");
    stage.report(2).silent = Some(Generation(u64::MAX));
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
}

/// Two tablets have been unreachable since tablet 0 was primary of epoch 1, and may still replicate from it. Tablet 0
/// becomes primary again.
#[test]
fn unreachable_semi_sync_replicas_do_not_displace_a_live_one_after_a_switchover() {
    let mut stage = Stage::stable(1);
    add_spare(&mut stage);
    let start = GtidSet::new();
    put_into(&mut stage, |set| {
        set.epoch = Epoch(2);
        set.primary = Some(alias(1));
        set.ackers = [alias(0)].into();
        set.history = vec![FinishedEpoch {
            epoch: Epoch(1),
            primary: alias(0),
            kept: start,
        }];
    });
    stage.report(0).serving = None;
    stage.replicate(0, 1);
    stage.serve(1);
    // All tablets report once, so that the leader knows their replication sources.
    stage.everybody_reports();
    stage.pass(1_400, &[2, 3]);
    let asked = ask_for(&stage, 0);
    stage.submit(asked).unwrap();
    stage.pass(200, &[2, 3]);
    let asked = stage.core.desired(&alias(1)).unwrap().generation;
    stage.report(1).demoted = Some(asked);
    stage.pass(200, &[2, 3]);
    let set = stage.set(0);
    assert_eq!((&set.phase, set.epoch), (&Phase::Establishing, Epoch(3)));
    assert_eq!(set.primary, Some(alias(0)));
    assert_eq!(set.ackers, [alias(1), alias(2), alias(3)].into());
}

#[test]
fn a_new_tablets_replication_account_is_locked_until_it_has_stopped_sending_semi_sync_acks() {
    let mut stage = Stage::stable(1);
    add_spare(&mut stage);
    assert!(refused(&stage).is_empty(), "it has");
    let mut stage = Stage::stable(1);
    let mut stranger = fresh_report(3);
    stranger.tablet.replica_set = set_name(0);
    stage.reports.insert(3, stranger);
    for phase in [Phase::Stable, Phase::Establishing] {
        put_into(&mut stage, |set| set.phase = phase);
        stage.report(0).serving = None;
        stage.report(3).silent = None;
        stage.pass(1_000, &[]);
        assert_eq!(refused(&stage), [account(3)]);
        assert_eq!(stage.goal(3), Goal::Revoke);
        let asked = stage.core.desired(&alias(3)).unwrap().generation;
        stage.report(3).silent = Some(asked);
        stage.reports(3);
        assert!(refused(&stage).is_empty());
        put_into(&mut stage, |set| {
            set.locked_out.insert(alias(3));
        });
    }
}

/// Both ackers are lost. Their replacement needs a clone, which is blocked by commits that wait for acknowledgements.
#[test]
fn the_primary_restarts_when_its_waiting_commits_block_a_clone() {
    let waiting = (Some(WriteCause::Acknowledgements), DiskState::Good);
    for (gone, awaits_copy, restarts) in [
        (&[1, 2][..], true, true),
        (&[1, 2], false, false),
        (&[1], true, false),
    ] {
        let mut stage = Stage::stable(1);
        add_spare(&mut stage);
        stage.report(3).replication = None;
        stage.report(3).awaits_copy = awaits_copy;
        say(&mut stage, 0, waiting);
        stage.pass(WAITING_MS - 1_000, gone);
        assert_eq!(stage.set(0).restart_after, None);
        stage.pass(2_000, gone);
        let expected = restarts.then_some(Incarnation(1));
        assert_eq!(stage.set(0).restart_after, expected, "{gone:?}");
        assert_eq!(stage.set(0).epoch, Epoch(1));
    }
    // Here the ackers themselves need a clone: their data directories are new, so the primary seems cut off from them.
    // A pending change to a stricter durability policy also waits for them.
    let mut stage = Stage::stable(1);
    put_into(&mut stage, |set| {
        set.raising = Some(Raising {
            acks: 2,
            ordered: false,
        });
    });
    say(&mut stage, 0, waiting);
    for index in [1, 2] {
        stage.replication(index).io = ThreadState::Connecting;
        let report = stage.report(index);
        report.awaits_copy = true;
        report.amnesiac = true;
    }
    stage.pass(WAITING_MS + 1_000, &[]);
    assert_eq!(stage.set(0).restart_after, Some(Incarnation(1)));
}

/// Crash recovery can take any length of time, and no other tablet could accept writes.
#[test]
fn a_primary_that_restarts_for_a_clone_is_not_failed_over() {
    for (awaits_copy, epoch) in [(true, Epoch(1)), (false, Epoch(2))] {
        let mut stage = Stage::stable(1);
        add_spare(&mut stage);
        put_into(&mut stage, |set| {
            set.durability = Durability::SemiSync {
                acks: 2,
                cross_cell: false,
            };
            set.restart_after = Some(Incarnation(1));
        });
        stage.exit(0);
        let report = stage.report(0);
        (report.mysqld, report.incarnation) = (MysqldState::Starting, Incarnation(2));
        for index in [1, 2, 3] {
            let replication = stage.replication(index);
            (replication.io, replication.heartbeat_age_ms) = (ThreadState::Connecting, None);
        }
        for index in [2, 3] {
            stage.report(index).awaits_copy = awaits_copy;
        }
        stage.pass(20_000, &[]);
        assert_eq!(stage.set(0).epoch, epoch);
    }
}

/// The only acker was rebuilt, and the new primary's first write waits for its acknowledgement.
#[test]
fn a_new_primary_restarts_when_its_waiting_first_write_blocks_a_clone() {
    for (restart_after, expected) in [
        (None, Some(Incarnation(1))),
        // The primary was already restarted in place, and writes nothing until its acker is connected.
        (Some(Incarnation(0)), Some(Incarnation(0))),
    ] {
        let mut stage = Stage::stable(1);
        put_into(&mut stage, |set| {
            set.phase = Phase::Establishing;
            set.epoch = Epoch(2);
            set.ackers = [alias(1)].into();
            set.restart_after = restart_after;
        });
        let report = stage.report(0);
        report.promised = Epoch(2);
        report.serving = None;
        report.super_read_only = Some(false);
        report.semi_sync_source = Some(true);
        let report = stage.report(1);
        report.replication = None;
        report.awaits_copy = true;
        stage.pass(WAITING_MS + 1_000, &[2]);
        assert_eq!(stage.set(0).restart_after, expected);
        assert_eq!(stage.set(0).phase, Phase::Establishing);
    }
}
