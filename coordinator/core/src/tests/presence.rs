//! Tests of which tablets count as reachable when the leader was paused or has just been elected.

use vt_proto::report::LostTransactions;

use super::*;
use crate::failover::mass_failure::MASS_FAILURE_HOLD_MS;

/// The sum of the epochs of all sets. Every failover increases it.
fn epochs(stage: &Stage) -> u64 {
    let sets = stage.core.state().replica_sets.values();
    sets.map(|set| set.value.epoch.0).sum()
}

/// Makes the ackers of this primary report that they have not heard from it for a minute.
fn lose(stage: &mut Stage, primary: u32) {
    for acker in [primary + 1, primary + 2] {
        stage.replication(acker).heartbeat_age_ms = Some(60_000);
        stage.replication(acker).io = ThreadState::Connecting;
    }
}

#[test]
fn a_stall_of_the_leader_does_not_count_as_silence_of_tablets() {
    // The length of the leader's stall, and the number of reports of each tablet that queued up meanwhile.
    for (stall_ms, queued) in [(400, 0), (1_500, 0), (1_500, 3), (20_000, 0), (600_000, 50)] {
        let mut stage = Stage::stable(5);
        stage.pass(1_000, &[]);
        let before = epochs(&stage);
        // The ackers report the primary as lost; only its own agent shows that it is alive.
        lose(&mut stage, 0);
        stage.now.monotonic_ms += stall_ms;
        for _ in 0..queued {
            for index in 1..15 {
                stage.reports(index);
            }
        }
        stage.step(Event::Tick);
        for index in 1..15 {
            stage.reports(index);
        }
        stage.pass(SILENCE_MS - 2 * TICK_MS, &[0]);
        assert_eq!(
            epochs(&stage),
            before,
            "{stall_ms} ms, {queued} reports waited"
        );
        // Silence while the leader is running counts in full.
        stage.pass(200 + 2 * TICK_MS, &[0]);
        assert_eq!(stage.set(0).epoch, Epoch(2), "{stall_ms} ms");
        assert_eq!(epochs(&stage), before + 1);
    }
}

#[test]
fn a_leader_that_stalls_repeatedly_still_detects_dead_primaries() {
    // How many of five sets lose their primary's host, and the time within which all of them must fail over.
    for (lost, within_ms) in [(1, 5_000), (3, 3 * MASS_FAILURE_HOLD_MS)] {
        let mut stage = Stage::stable(5);
        stage.pass(1_000, &[]);
        let before = epochs(&stage);
        let silent: Vec<u32> = (0..lost).map(|set| 3 * set).collect();
        for primary in &silent {
            lose(&mut stage, *primary);
        }
        let lost_ms = stage.now.monotonic_ms;
        while stage.now.monotonic_ms < lost_ms + within_ms {
            stage.pass(600, &silent);
            stage.now.monotonic_ms += 400;
        }
        assert_eq!(epochs(&stage), before + u64::from(lost));
    }
}

#[test]
fn a_new_leader_waits_a_full_timeout_before_it_treats_a_tablet_as_unreachable() {
    // The time from the election to the first report of the primary's agent. None: it never reports.
    for (first_ms, fails) in [(Some(200), false), (Some(800), false), (None, true)] {
        let mut stage = Stage::stable(5);
        stage.pass(1_000, &[]);
        lose(&mut stage, 0);
        let mut stage = Stage {
            core: Core::new(stage.core.state().clone()),
            ..stage
        };
        // As a follower, this coordinator received no reports.
        stage.now.monotonic_ms += 3_600_000;
        stage.step(Event::LeadershipGained);
        let before = epochs(&stage);
        stage.pass(first_ms.unwrap_or(SILENCE_MS), &[0]);
        assert_eq!(
            epochs(&stage),
            before,
            "{first_ms:?}: not before a whole period"
        );
        let silent: &[u32] = if fails { &[0] } else { &[] };
        stage.pass(3_000, silent);
        assert_eq!(epochs(&stage) > before, fails, "{first_ms:?}");
    }
}

#[test]
fn wall_clock_jumps_do_not_affect_failure_detection() {
    for jumps in [[1_u64, 86_400_000_000, 0], [u64::MAX, 0, u64::MAX]] {
        let mut stage = Stage::stable(5);
        let before = epochs(&stage);
        for unix_ms in jumps {
            stage.now.unix_ms = unix_ms;
            stage.pass(3_000, &[]);
            assert_eq!(epochs(&stage), before, "{unix_ms}");
        }
        lose(&mut stage, 0);
        stage.now.unix_ms = 0;
        stage.pass(SILENCE_MS + 200, &[0]);
        assert_eq!(epochs(&stage), before + 1);
    }
}

#[test]
fn a_dead_primary_is_detected_in_time_among_hundreds_of_replica_sets() {
    let sets = 400;
    let mut stage = Stage::stable(sets);
    for (turn, set) in [0, 1, 199, 398, 399].into_iter().enumerate() {
        let primary = 3 * set;
        lose(&mut stage, primary);
        stage.pass(SILENCE_MS + 200 + TICK_MS, &[primary]);
        assert_eq!(stage.set(set).epoch, Epoch(2), "set {set}");
        assert_eq!(epochs(&stage), u64::from(sets) + turn as u64 + 1);
        // The old primary reports again, so that it does not affect the next case.
        stage.reports(primary);
    }
}

#[test]
fn failovers_are_delayed_when_many_primaries_go_silent_at_once() {
    let sets = 40;
    let mut stage = Stage::stable(sets);
    stage.pass(500, &[]);
    let primaries: Vec<u32> = (0..sets).map(|set| 3 * set).collect();
    for primary in &primaries {
        lose(&mut stage, *primary);
    }
    let before = epochs(&stage);
    stage.pass(MASS_FAILURE_HOLD_MS, &primaries);
    assert_eq!(epochs(&stage), before);
    stage.pass(SILENCE_MS + 500, &primaries);
    assert_eq!(epochs(&stage), before + u64::from(sets));
}

#[test]
fn transactions_discarded_by_a_failover_appear_once_in_the_audit_log() {
    let mut stage = Stage::stable(1);
    let lost = |epoch: u64| LostTransactions {
        epoch: Epoch(epoch),
        gtids: gtids("A:5-6"),
        transactions: 2,
        bytes: 300,
        cut_at: "2026-01-01T00:00:00Z".to_owned(),
        directory: format!("/lost/{epoch}"),
        readable: true,
    };
    let told = |stage: &Stage| {
        let kinds = stage.kinds();
        kinds.iter().filter(|kind| *kind == "lost.kept").count()
    };
    stage.report(1).lost = vec![lost(1)];
    stage.pass(1_000, &[]);
    assert_eq!(told(&stage), 1);
    let (_, event) = stage.core.state().events.back().unwrap();
    assert_eq!(event.subject, format!("replica-set/{}", set_name(0)));
    assert!(
        event.message.contains("2 transactions (300 bytes)"),
        "{event:?}"
    );
    assert!(
        event
            .message
            .ends_with("zone1-101 and are saved on its host in /lost/1"),
        "{event:?}"
    );
    stage.step(Event::LeadershipLost);
    stage.step(Event::LeadershipGained);
    stage.pass(1_000, &[]);
    assert_eq!(told(&stage), 1, "another leader finds it in the audit");
    stage.report(1).lost.push(lost(2));
    stage.report(2).lost = vec![lost(2)];
    stage.pass(1_000, &[]);
    assert_eq!(told(&stage), 3, "each on each host");
}

/// A host that is configured with another host's alias reaches a new leader first.
#[test]
fn an_alias_is_not_reassigned_before_its_owner_has_had_time_to_report() {
    for (promised, is_taken) in [(Epoch(0), false), (Epoch(1), true)] {
        let mut stage = Stage::stable(1);
        stage.step(Event::LeadershipGained);
        stage.report(0).promised = promised;
        stage.report(0).tablet.mysql.port = 4_000;
        stage.reports(0);
        let known = &stage.core.state().tablets[&alias(0)].value.mysql;
        assert_eq!(known.port == 4_000, is_taken);
    }
}
