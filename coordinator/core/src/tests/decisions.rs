//! Tests of failover decisions: when a primary is dead, which tablet replaces it, and when nothing may happen.

use std::collections::BTreeSet;

use super::*;

/// Reports the failed primary as running again and fenced, with these GTID sets.
pub(super) fn reveal(stage: &mut Stage, index: u32, sets: &str) {
    let epoch = stage.set(0).epoch;
    let report = stage.report(index);
    report.mysqld = MysqldState::Running;
    report.promised = epoch;
    report.fenced = Some(epoch);
    stage.position(index, sets, sets);
}

/// The evidence called `name` in the newest audit event of this kind.
pub(super) fn said(stage: &Stage, kind: &str, name: &str) -> String {
    let mut newest = stage.core.state().events.iter().rev();
    let (_, event) = newest.find(|(_, event)| event.kind == kind).unwrap();
    let said = event.evidence.iter().find(|(said, _)| said == name);
    said.unwrap_or_else(|| panic!("{event:?} does not say {name}"))
        .1
        .clone()
}

#[test]
fn a_new_replica_set_gets_its_first_primary_and_semi_sync_replicas() {
    let stage = Stage::stable(1);
    let set = stage.set(0);
    assert_eq!(set.epoch, Epoch(1));
    assert_eq!(set.primary, Some(alias(0)));
    assert_eq!(set.ackers, [alias(1), alias(2)].into());
    assert!(matches!(stage.goal(0), Goal::Primary { acks: 1, .. }));
    assert!(matches!(stage.goal(1), Goal::Replica { acker: true, .. }));
    assert!(stage.kinds().contains(&"failover.form".to_owned()));
}

#[test]
fn after_the_primary_exits_the_replica_that_received_most_is_promoted() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    assert_eq!(stage.set(0).epoch, Epoch(2));
    assert_eq!(stage.goal(0), Goal::Fence);
    assert_eq!(stage.goal(1), Goal::Revoke);
    stage.position(1, "A:1-9", "A:1-9");
    stage.position(2, "A:1-5", "A:1-10");
    stage.revoke(1);
    stage.reports(1);
    stage.revoke(2);
    stage.reports(2);
    // Tablet 2 has received all transactions, and must apply them before it is promoted.
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    assert!(
        stage
            .core
            .blocked(&set_name(0))
            .unwrap()
            .contains("still applying 5")
    );
    stage.pass(200, &[]);
    stage.position(2, "A:1-10", "A:1-10");
    stage.reports(2);
    let drained = said(&stage, "failover.establish", "drain_ms");
    assert!(drained.parse::<u64>().unwrap() >= 200, "{drained}");
    said(&stage, "failover.establish", "promise_ms");
    let set = stage.set(0).clone();
    assert_eq!(set.phase, Phase::Establishing);
    assert_eq!(set.primary, Some(alias(2)));
    assert_eq!(set.ackers, [alias(1)].into());
    assert_eq!(set.start_gtid, gtids("A:1-10"));
    assert_eq!(set.history.last().unwrap().epoch, Epoch(1));
    assert_eq!(set.history.last().unwrap().kept, gtids("A:1-10"));
    stage.serve(2);
    stage.reports(2);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    // The old primary returns as a replica, catches up, and becomes an acker.
    stage.come_back(0, 2, "A:1-10");
    stage.reports(0);
    assert_eq!(stage.set(0).ackers, [alias(0), alias(1)].into());
}

#[test]
fn a_failover_ignores_transactions_that_an_earlier_failover_discarded() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    for index in [1, 2] {
        stage.position(index, "A:1-10", "A:1-10");
        stage.revoke(index);
        stage.reports(index);
    }
    stage.serve(1);
    stage.position(1, "A:1-10,B:1-4", "A:1-10,B:1-4");
    stage.reports(1);
    // Tablet 2 missed the previous failover, and still has transactions which that failover discarded.
    for (index, sets) in [(0, "A:1-10,B:1-4"), (2, "A:1-12,B:1-3")] {
        stage.come_back(index, 1, sets);
        stage.reports(index);
    }
    assert_eq!(stage.set(0).ackers, [alias(0), alias(2)].into());
    stage.exit(1);
    stage.reports(1);
    for index in [0, 2] {
        stage.revoke(index);
        stage.reports(index);
    }
    let set = stage.set(0);
    assert_eq!(set.primary, Some(alias(0)));
    assert_eq!(set.start_gtid, gtids("A:1-10,B:1-4"));
}

/// An acker has transactions that the last failover discarded, and the new primary dies before that acker connects.
#[test]
fn transactions_a_failover_discarded_are_recognized_before_the_replica_reaches_its_new_primary() {
    let kept = "A:1-10,B:1-2";
    for (why, reached, primary) in [
        ("moved to the new source", None, alias(0)),
        ("not moved yet", Some(0), alias(1)),
    ] {
        let mut stage = Stage::stable(1);
        stage.exit(0);
        stage.reports(0);
        for index in [1, 2] {
            stage.position(index, "A:1-10", "A:1-10");
            stage.revoke(index);
            stage.reports(index);
        }
        stage.serve(1);
        stage.position(1, kept, kept);
        stage.reports(1);
        stage.come_back(0, 1, kept);
        stage.reports(0);
        assert_eq!(stage.set(0).ackers, [alias(0), alias(2)].into());
        stage.come_back(2, 1, "A:1-12");
        stage.replication(2).io = ThreadState::Connecting;
        let uuid = reached.and_then(|index| stage.report(index).server_uuid.clone());
        stage.replication(2).source_uuid = uuid;
        stage.reports(2);
        stage.exit(1);
        stage.reports(1);
        stage.revoke(0);
        stage.revoke(2);
        stage.everybody_reports();
        let set = stage.set(0);
        assert_eq!(set.primary, Some(primary), "{why}");
        if reached.is_none() {
            assert_eq!(set.start_gtid, gtids(kept));
        }
    }
}

/// The only replica with the last write also has discarded transactions. The failed primary has all its own writes, and
/// perhaps a few more.
#[test]
fn a_failover_reads_the_old_primarys_gtids_if_only_a_diverged_replica_has_the_last_write() {
    for own in ["A:1-10,B:1-4", "A:1-10,B:1-5"] {
        let mut stage = Stage::stable(1);
        stage.exit(0);
        stage.reports(0);
        for index in [1, 2] {
            stage.position(index, "A:1-10", "A:1-10");
            stage.revoke(index);
            stage.reports(index);
        }
        stage.serve(1);
        stage.position(1, "A:1-10,B:1-3", "A:1-10,B:1-3");
        stage.reports(1);
        for (index, sets) in [(0, "A:1-10,B:1-3"), (2, "A:1-12,B:1-3")] {
            stage.come_back(index, 1, sets);
            stage.reports(index);
        }
        stage.exit(1);
        stage.reports(1);
        stage.position(2, "A:1-12,B:1-4", "A:1-12,B:1-4");
        stage.revoke(0);
        stage.revoke(2);
        stage.report(1).promised = Epoch(3);
        stage.pass(6_000, &[]);
        let restart_after = Incarnation(1);
        assert_eq!(stage.goal(1), Goal::Reveal { restart_after }, "{own}");
        stage.report(1).incarnation = Incarnation(2);
        reveal(&mut stage, 1, own);
        stage.reports(1);
        let set = stage.set(0);
        assert_eq!(set.primary, Some(alias(1)), "{own}");
        assert_eq!(set.start_gtid, gtids(own));
    }
}

/// The new primary never accepted writes, because its ackers lacked the GTIDs that it was promoted with. It has those
/// GTIDs plus one write of its own.
#[test]
fn a_fenced_primary_with_its_promotion_gtids_and_one_more_write_is_promoted_again() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    stage.position(1, "A:1-10", "A:1-10");
    stage.position(2, "A:1-9", "A:1-9");
    stage.revoke(1);
    stage.revoke(2);
    stage.everybody_reports();
    // The acker has the epoch's start GTID set when the primary goes silent, but has lost it by the failover.
    stage.come_back(2, 1, "A:1-10");
    stage.replication(2).heartbeat_age_ms = Some(5_000);
    stage.pass(2_000, &[1]);
    assert_eq!(stage.set(0).epoch, Epoch(3));
    stage.position(2, "A:1-9", "A:1-9");
    stage.revoke(2);
    stage.reports(2);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    reveal(&mut stage, 1, "A:1-10,B:1");
    stage.reports(1);
    assert_eq!(stage.set(0).primary, Some(alias(1)));
    assert_eq!(stage.set(0).start_gtid, gtids("A:1-10,B:1"));
}

#[test]
fn a_failover_waits_when_only_one_of_two_semi_sync_replicas_answers() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    stage.position(1, "A:1-9", "A:1-9");
    stage.revoke(1);
    stage.pass(4_000, &[2]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    assert!(
        stage
            .core
            .blocked(&set_name(0))
            .unwrap()
            .contains("zone1-102")
    );
    // An acker that may have lost data counts as detached, but its GTIDs prove nothing: the old primary's are read.
    stage.revoke(2);
    stage.report(2).amnesiac = true;
    stage.report(0).promised = Epoch(2);
    stage.pass(6_000, &[]);
    assert_eq!(
        stage.goal(0),
        Goal::Reveal {
            restart_after: Incarnation(1)
        }
    );
    stage.report(0).incarnation = Incarnation(2);
    reveal(&mut stage, 0, "A:1-12");
    stage.reports(0);
    assert_eq!(stage.set(0).primary, Some(alias(0)));
    assert_eq!(stage.set(0).start_gtid, gtids("A:1-12"));
}

#[test]
fn a_crashed_primary_is_restarted_in_place_if_no_semi_sync_replica_is_reachable() {
    let mut stage = Stage::stable(1);
    stage.pass(2_000, &[1, 2]);
    stage.exit(0);
    stage.pass(200, &[1, 2]);
    assert_eq!(stage.set(0).epoch, Epoch(1));
    assert_eq!(stage.set(0).restart_after, Some(Incarnation(1)));
    stage.report(0).mysqld = MysqldState::Held {
        why: "crash loop".to_owned(),
    };
    stage.pass(6_000, &[1, 2]);
    assert_eq!(stage.set(0).epoch, Epoch(1));
    assert!(
        stage
            .core
            .blocked(&set_name(0))
            .unwrap()
            .contains("bring back")
    );
}

/// The agent of the failed primary reaches a new leader before the ackers' agents do.
#[test]
fn a_new_leader_waits_briefly_for_semi_sync_replicas_before_restarting_a_crashed_primary() {
    for come in [true, false] {
        let mut stage = Stage::stable(1);
        stage.step(Event::LeadershipGained);
        stage.exit(0);
        stage.pass(800, &[1, 2]);
        let why = stage.core.blocked(&set_name(0)).unwrap();
        assert!(why.contains("has yet to report"), "{why}");
        stage.pass(2_000, if come { &[] } else { &[1, 2] });
        let set = stage.set(0);
        let expected = if come {
            (Epoch(2), None)
        } else {
            (Epoch(1), Some(Incarnation(1)))
        };
        assert_eq!((set.epoch, set.restart_after), expected);
    }
}

#[test]
fn a_new_primary_that_dies_is_replaced_only_by_a_tablet_with_all_gtids_the_failover_kept() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    stage.position(1, "A:1-10", "A:1-10");
    stage.position(2, "A:1-9", "A:1-9");
    stage.revoke(1);
    stage.revoke(2);
    stage.everybody_reports();
    assert_eq!(stage.set(0).primary, Some(alias(1)));
    // The new primary dies before its only acker has the epoch's starting GTID set. That acker must not be promoted.
    stage.exit(1);
    stage.reports(1);
    assert_eq!(stage.set(0).epoch, Epoch(2));
    assert_eq!(stage.set(0).restart_after, Some(Incarnation(1)));
}

/// After the new primary was chosen, its host rebooted and lost the end of its relay log.
#[test]
fn a_new_primary_that_lost_gtids_the_failover_kept_is_replaced_by_a_tablet_that_has_them() {
    for (acker, promised, epoch) in [
        ("A:1-10", Epoch(2), Epoch(3)),
        ("A:1-10", Epoch(1), Epoch(2)),
        ("A:1-9", Epoch(2), Epoch(2)),
    ] {
        let mut stage = Stage::stable(1);
        stage.exit(0);
        stage.reports(0);
        stage.position(1, "A:1-10", "A:1-10");
        stage.position(2, acker, acker);
        stage.revoke(1);
        stage.revoke(2);
        stage.everybody_reports();
        assert_eq!(stage.set(0).primary, Some(alias(1)));
        stage.position(1, "A:1-9", "A:1-9");
        // A report from before the tablet promised the current epoch is ignored.
        stage.report(1).promised = promised;
        stage.reports(1);
        assert_eq!(stage.set(0).epoch, epoch, "{acker} {promised}");
        if acker == "A:1-9" {
            let blocked = stage.core.blocked(&set_name(0)).unwrap();
            assert!(blocked.contains("it has lost"), "{blocked}");
            assert!(blocked.contains("bring back the primary"), "{blocked}");
        }
    }
}

/// A switchover cannot know in advance that the candidate will fail to apply the old primary's last writes.
#[test]
fn a_new_primary_that_cannot_apply_its_relay_log_is_replaced_by_a_tablet_with_those_gtids() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    for index in [1, 2] {
        stage.position(index, "A:1-10", "A:1-10");
        stage.revoke(index);
    }
    stage.everybody_reports();
    assert_eq!(stage.set(0).primary, Some(alias(1)));
    stage.position(1, "A:1-9", "A:1-10");
    stage.replication(1).applier_error = Some("the row to change is not here".to_owned());
    stage.reports(1);
    assert_eq!(stage.set(0).epoch, Epoch(3));
    let mut events = stage.core.state().events.iter().rev();
    let (_, event) = events
        .find(|(_, event)| event.kind == "failover.revoke")
        .unwrap();
    assert!(event.message.contains("cannot apply"), "{}", event.message);
}

/// Discarded transactions on some replicas do not block a failover if the former primary's data can be read.
#[test]
fn a_readable_former_primary_unblocks_a_failover_between_diverged_replicas() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    stage.position(1, "A:1-10,C:1", "A:1-10,C:1");
    stage.position(2, "A:1-11", "A:1-11");
    for index in [1, 2] {
        stage.revoke(index);
    }
    stage.everybody_reports();
    let blocked = stage.core.blocked(&set_name(0)).unwrap();
    assert!(blocked.contains("diverged"), "{blocked}");
    reveal(&mut stage, 0, "A:1-12");
    stage.reports(0);
    assert_eq!(
        stage.set(0).primary,
        Some(alias(0)),
        "{:?}",
        stage.core.blocked(&set_name(0))
    );
    assert_eq!(stage.set(0).start_gtid, gtids("A:1-12"));
}

/// As can happen in a switchover, the ackers lag and only the former primary, which is no acker, has all transactions.
#[test]
fn an_async_replica_is_promoted_if_no_semi_sync_replica_has_the_required_gtids() {
    for (third, primary) in [("A:1-9", None), ("A:1-10", Some(alias(0)))] {
        let mut stage = Stage::stable(1);
        stage.exit(0);
        stage.reports(0);
        stage.position(1, "A:1-10", "A:1-10");
        stage.position(2, "A:1-9", "A:1-9");
        stage.revoke(1);
        stage.revoke(2);
        stage.everybody_reports();
        assert_eq!(stage.set(0).ackers, [alias(2)].into());
        stage.position(1, "A:1-9", "A:1-9");
        stage.reports(1);
        stage.come_back(0, 1, third);
        stage.replication(0).source_uuid = None;
        stage.pass(400, &[]);
        let is_over = stage.set(0).epoch > Epoch(2);
        assert_eq!(is_over, primary.is_some(), "{third}");
        for index in [0, 2] {
            stage.revoke(index);
            stage.reports(index);
        }
        if let Some(primary) = primary {
            let set = stage.set(0);
            assert_eq!(set.primary, Some(primary), "{third}");
            assert_eq!(set.start_gtid, gtids("A:1-10"));
        }
    }
}

#[test]
fn a_semi_sync_replica_that_missed_a_failover_keeps_its_role_if_the_same_primary_is_chosen() {
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    stage.position(1, "A:1-9", "A:1-9");
    stage.revoke(1);
    reveal(&mut stage, 0, "A:1-10");
    // The failover waits while another candidate may still answer.
    stage.pass(400, &[2]);
    assert_eq!(stage.set(0).primary, None);
    stage.pass(1_000, &[2]);
    assert_eq!(stage.set(0).primary, Some(alias(0)));
    assert_eq!(stage.set(0).ackers, [alias(1), alias(2)].into());
}

/// Makes tablet 0 primary, then 1, then 0 again, and returns the ackers. `says` edits tablet 2's report meanwhile.
fn ackers_when_the_first_is_primary_again(says: impl Fn(&mut Report)) -> BTreeSet<TabletAlias> {
    let mut stage = Stage::stable(1);
    let mut fourth = fresh_report(3);
    fourth.tablet.replica_set = set_name(0);
    stage.reports.insert(3, fourth);
    stage.reports(3);
    let all = "A:1-10";
    let stop = |stage: &mut Stage, index| {
        let epoch = stage.set(0).epoch;
        let report = stage.report(index);
        report.promised = epoch;
        report.revoked = Some(epoch);
        stage.position(index, all, all);
    };
    stage.exit(0);
    stage.reports(0);
    stop(&mut stage, 1);
    stop(&mut stage, 3);
    stage.reports(1);
    stage.reports(3);
    reveal(&mut stage, 0, all);
    stage.reports(0);
    assert_eq!(stage.set(0).primary, Some(alias(1)));
    assert_eq!(stage.set(0).ackers, [alias(3)].into());
    says(stage.report(2));
    stage.serve(1);
    stage.come_back(0, 1, all);
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).ackers, [alias(0), alias(3)].into());
    stage.exit(1);
    stage.reports(1);
    stop(&mut stage, 0);
    stop(&mut stage, 3);
    stage.pass(400, &[2]);
    assert_eq!(stage.set(0).primary, Some(alias(0)));
    stage.set(0).ackers.clone()
}

#[test]
fn a_replica_that_missed_failovers_counts_as_semi_sync_when_its_source_is_primary_again() {
    let with_it: BTreeSet<_> = [alias(2), alias(3)].into();
    let without: BTreeSet<_> = [alias(3)].into();
    // Tablet 2 missed both failovers, so it may still acknowledge the writes of tablet 0.
    assert_eq!(ackers_when_the_first_is_primary_again(|_| ()), with_it);
    // Tablet 2's agent knows the new epoch, but could not repoint its hanging mysqld.
    let hangs = |report: &mut Report| {
        report.promised = Epoch(2);
        report.mysqld = MysqldState::Unresponsive { since_ms: 100 };
    };
    assert_eq!(ackers_when_the_first_is_primary_again(hangs), with_it);
    let follows = |report: &mut Report| {
        report.promised = Epoch(2);
        if let Some(replication) = &mut report.replication {
            replication.source = endpoint(1);
            replication.source_uuid = fresh_report(1).server_uuid;
        }
    };
    // The primary's address has changed, but tablet 2 still replicates from the old address, which works.
    let follows_as_before = |report: &mut Report| {
        report.promised = Epoch(2);
        if let Some(replication) = &mut report.replication {
            replication.source = endpoint(7);
        }
    };
    assert_eq!(
        ackers_when_the_first_is_primary_again(follows_as_before),
        with_it
    );
    assert_eq!(ackers_when_the_first_is_primary_again(follows), without);
}
