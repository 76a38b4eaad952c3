//! Tests of when a silent primary counts as dead, and when the cause may be elsewhere.

use super::{decisions::said, records::ask_for, *};
use crate::failover::switchover::SWITCHOVER_MS;

#[test]
fn a_silent_primary_is_declared_dead_only_if_most_semi_sync_replicas_cannot_reach_it_either() {
    let mut stage = Stage::stable(1);
    // Only the primary's agent is down: the ackers still receive heartbeats.
    stage.pass(5_000, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert!(
        stage
            .core
            .blocked(&set_name(0))
            .unwrap()
            .contains("start the agent")
    );
    // Only one of the two ackers has lost the primary. That is no majority, so no failover starts.
    stage.replication(1).heartbeat_age_ms = Some(1_500);
    stage.pass(400, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.replication(2).io = ThreadState::Connecting;
    stage.pass(400, &[0]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    let (_, event) = stage.core.state().events.back().unwrap();
    assert_eq!(event.kind, "failover.revoke");
    assert!(
        event
            .evidence
            .iter()
            .any(|(who, _)| who == "acker zone1-102")
    );
    for (name, value) in [
        ("step", "Stable -> Revoking"),
        ("trigger", "primary dead"),
        ("epoch", "2"),
        ("primary_before", "zone1-100"),
    ] {
        assert_eq!(said(&stage, "failover.revoke", name), value);
    }
    let detected = said(&stage, "failover.revoke", "detect_ms");
    assert!(
        detected.parse::<u64>().unwrap() >= 5_000,
        "it is silent since the start: {detected}"
    );
}

/// On a flapping link, the agent's reports and replication get through alternately.
#[test]
fn replicas_that_lost_contact_just_before_the_primarys_agent_went_silent_confirm_its_death() {
    use ThreadState::{Connecting, Off, On};
    let late = (On, Some(1_500));
    for ((io, age_ms), heard_again_ms, other_source, is_dead) in [
        (late, 1_000, false, true),
        ((Connecting, None), 1_000, false, true),
        (late, 3_000, false, false),
        // Not counted: an acker that was told to stop, or that reported about another primary.
        ((Off, None), 1_000, false, false),
        (late, 1_000, true, false),
    ] {
        let mut stage = Stage::stable(1);
        for acker in [1, 2] {
            let replication = stage.replication(acker);
            (replication.io, replication.heartbeat_age_ms) = (io, age_ms);
        }
        stage.pass(400, &[]);
        assert_eq!(stage.set(0).phase, Phase::Stable);
        for acker in [1, 2] {
            let replication = stage.replication(acker);
            (replication.io, replication.heartbeat_age_ms) = (On, Some(100));
            if other_source {
                replication.source.port += 1;
            }
        }
        stage.pass(heard_again_ms, &[]);
        assert_eq!(stage.set(0).phase, Phase::Stable);
        stage.pass(1_400, &[0]);
        let is_revoked = matches!(stage.set(0).phase, Phase::Revoking { .. });
        assert_eq!(
            is_revoked, is_dead,
            "{io:?} {heard_again_ms} {other_source}"
        );
    }
}

/// A primary that goes silent during a switchover may be read-only, and would not get the order to accept writes again,
/// so it is failed over.
#[test]
fn a_primary_that_goes_silent_during_a_switchover_is_failed_over() {
    for (silent, epoch) in [(&[0][..], Epoch(2)), (&[0, 2], Epoch(1))] {
        let mut stage = Stage::stable(1);
        stage.pass(1_000, &[]);
        let asked = ask_for(&stage, 1);
        stage.submit(asked).unwrap();
        stage.pass(200, &[]);
        assert_eq!(stage.set(0).phase, handing_over_to(1));
        stage.report(0).super_read_only = Some(true);
        stage.reports(0);
        stage.pass(SWITCHOVER_MS + 400, silent);
        let set = stage.set(0);
        assert_eq!(set.epoch, epoch, "{silent:?}");
        // If no failover is possible, the switchover is rolled back and writes are no longer held.
        let is_taken_back = set.phase == Phase::Stable;
        assert_eq!(is_taken_back, epoch == Epoch(1), "{:?}", set.phase);
        if is_taken_back {
            stage.pass(2_000, &[0]);
            assert_eq!(stage.set(0).epoch, Epoch(2), "as soon as one may");
        }
    }
}

#[test]
fn semi_sync_replicas_that_have_not_connected_yet_do_not_confirm_the_primarys_death() {
    use ThreadState::{Connecting, On};
    // Either the ackers have a new replication source, or their own mysqld has restarted.
    for new_source in [true, false] {
        let mut stage = Stage::stable(1);
        stage.pass(400, &[]);
        for acker in [1, 2] {
            if new_source {
                stage.replication(acker).source.port += 1;
            } else {
                stage.report(acker).incarnation = Incarnation(2);
            }
            let replication = stage.replication(acker);
            (replication.io, replication.heartbeat_age_ms) = (Connecting, None);
        }
        stage.pass(400, &[]);
        for acker in [1, 2] {
            let replication = stage.replication(acker);
            (replication.io, replication.heartbeat_age_ms) = (On, Some(100));
        }
        stage.pass(400, &[]);
        stage.pass(2_500, &[0]);
        assert_eq!(stage.set(0).phase, Phase::Stable, "{new_source}");
    }
}

#[test]
fn late_heartbeats_alone_cause_no_failover_and_a_hung_mysqld_only_after_a_delay() {
    let mut stage = Stage::stable(1);
    for acker in [1, 2] {
        stage.replication(acker).heartbeat_age_ms = Some(1_500);
    }
    stage.pass(5_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.report(0).mysqld = MysqldState::Unresponsive { since_ms: 100 };
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn a_leader_stall_or_election_restarts_the_failure_detection_timeout() {
    let mut stage = Stage::stable(1);
    for acker in [1, 2] {
        stage.replication(acker).heartbeat_age_ms = Some(1_500);
    }
    stage.now.monotonic_ms += 5_000;
    for acker in [1, 2] {
        stage.reports(acker);
    }
    stage.pass(900, &[0]);
    assert_eq!(
        stage.set(0).phase,
        Phase::Stable,
        "this coordinator stood still"
    );
    stage.step(Event::LeadershipLost);
    stage.step(Event::LeadershipGained);
    stage.pass(900, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable, "it leads for 900 ms");
    stage.pass(400, &[0]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn failovers_wait_when_many_primaries_go_silent_as_the_leader_may_be_at_fault() {
    let mut stage = Stage::stable(4);
    for index in [1, 2, 4, 5] {
        stage.replication(index).heartbeat_age_ms = Some(1_500);
    }
    stage.pass(5_000, &[0, 3]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    // An exit of mysqld that its guard observed starts a failover at once.
    stage.exit(6);
    stage.reports(6);
    assert!(matches!(stage.set(2).phase, Phase::Revoking { .. }));
    stage.pass(8_000, &[0, 3]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    assert!(matches!(stage.set(1).phase, Phase::Revoking { .. }));
}

fn ackers_hear(stage: &mut Stage, age_ms: u64) {
    for acker in [1, 2] {
        stage.replication(acker).heartbeat_age_ms = Some(age_ms);
    }
}

#[test]
fn a_write_that_ackers_have_received_since_they_missed_the_primary_shows_that_it_lives() {
    let mut stage = Stage::stable(1);
    ackers_hear(&mut stage, 1_500);
    stage.pass(400, &[]);
    ackers_hear(&mut stage, 100);
    for acker in [1, 2] {
        stage.position(acker, "A:1", "A:1");
    }
    stage.pass(3_000, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
}

#[test]
fn a_late_leader_and_a_starved_host_get_more_time_but_not_for_ever() {
    for (late_ms, is_starved, seconds) in [
        (0, false, 1),
        (400, false, 3),
        (9_000, false, 5),
        (0, true, 10),
    ] {
        let mut stage = Stage::stable(1);
        stage.report(0).starved = is_starved;
        stage.reports(0);
        ackers_hear(&mut stage, 1_500);
        for _ in 0..seconds {
            stage.step(Event::Late { late_ms });
            stage.pass(1_000, &[0]);
            assert_eq!(stage.set(0).phase, Phase::Stable, "{late_ms}");
        }
        stage.pass(200, &[0]);
        assert_eq!(stage.set(0).epoch, Epoch(2), "{late_ms}");
    }
}

#[test]
fn a_primary_that_is_too_busy_for_a_query_is_still_shown_as_the_primary() {
    let mut stage = Stage::stable(1);
    super::writes::say(&mut stage, 0, (None, vt_proto::report::DiskState::Good));
    let report = stage.report(0);
    (report.mysqld, report.serving) = (MysqldState::Unresponsive { since_ms: 1_100 }, None);
    assert!(report.seems_to_serve(Epoch(1)) && !report.seems_to_serve(Epoch(2)));
}

/// When many replica sets start at once, an acker's newest report may predate its order to replicate.
#[test]
fn a_replica_that_has_not_started_replicating_is_no_evidence_that_the_primary_is_dead() {
    let mut stage = Stage::stable(1);
    for acker in [1, 2] {
        stage.report(acker).replication = None;
    }
    stage.pass(30_000, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable, "they have no order yet");
    for acker in [1, 2] {
        stage.report(acker).generation = stage.core.desired(&alias(acker)).unwrap().generation;
    }
    stage.pass(5_000, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    // After a grace period, ackers that still do not replicate count as having lost the primary.
    stage.pass(6_000, &[0]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

/// Tablet 0 is chosen as the first primary, and the others try to connect to it.
fn just_formed() -> Stage {
    let mut stage = Stage::empty();
    for index in 0..3 {
        stage.reports.insert(index, fresh_report(index));
    }
    stage.everybody_reports();
    for acker in [1, 2] {
        stage.replicate(acker, 0);
        let replication = stage.replication(acker);
        (replication.io, replication.heartbeat_age_ms) = (ThreadState::Connecting, None);
    }
    stage.everybody_reports();
    stage
}

#[test]
fn the_first_primary_gets_extra_time_to_start_accepting_writes_unless_its_mysqld_exits() {
    let mut stage = just_formed();
    stage.pass(5_000, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Establishing);
    stage.pass(6_000, &[0]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    let mut stage = just_formed();
    stage.exit(0);
    stage.reports(0);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn the_accept_loss_flag_is_suggested_only_for_a_tablet_that_may_be_permanently_down() {
    let advises = |stage: &Stage| {
        let blocked = stage.core.blocked(&set_name(0)).unwrap();
        assert!(blocked.contains("zone1-102"), "{blocked}");
        blocked.contains("--accept-loss")
    };
    // An acker is slow, and then silent.
    let mut stage = Stage::stable(1);
    stage.replication(1).heartbeat_age_ms = Some(1_500);
    stage.report(2).mysqld = MysqldState::Unresponsive { since_ms: 1_000 };
    stage.pass(4_000, &[0]);
    assert!(!advises(&stage));
    stage.pass(4_000, &[0, 2]);
    assert!(advises(&stage));

    // A failover has just begun, and one acker has yet to answer.
    let mut stage = Stage::stable(1);
    stage.exit(0);
    stage.reports(0);
    stage.revoke(1);
    stage.pass(400, &[]);
    assert!(!advises(&stage));
    stage.pass(4_000, &[2]);
    assert!(advises(&stage));
}
