//! Tests of what a failing heartbeat write leads to: a failover, a switchover, or only a report.

use vt_proto::report::{DiskProbe, DiskState, WriteCause, WriteFailure, WriteProbe};

use super::{decisions::reveal, *};

/// The results of a tablet's write probe and disk probe.
pub type Probes = (Option<WriteCause>, DiskState);

pub fn say(stage: &mut Stage, index: u32, (cause, state): Probes) {
    let report = stage.report(index);
    report.write_probe = Some(WriteProbe {
        success_age_ms: None,
        failure: cause.map(|cause| WriteFailure {
            since_ms: 1_100,
            cause,
            detail: "it does not return".to_owned(),
        }),
    });
    report.disk_probe = Some(DiskProbe {
        state,
        success_age_ms: None,
        detail: "EIO".to_owned(),
    });
}

/// Advances time while the primary's probe write keeps hanging.
fn go_on(stage: &mut Stage, total_ms: u64) {
    for passed_ms in (0..total_ms).step_by(1_000) {
        stage.pass((total_ms - passed_ms).min(1_000), &[]);
        let probe = stage.report(0).write_probe.as_mut();
        if let Some(failure) = probe.and_then(|probe| probe.failure.as_mut()) {
            failure.since_ms += 1_000;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    Failover,
    HandOver,
    /// A switchover because the primary is overloaded.
    HandOverForLoad,
    /// No change of primary; the set is reported as blocked with this text.
    Alarm(&'static str),
    Nothing,
}

/// Reports these probe results for `after_ms`, with healthy replication heartbeats, and checks the outcome.
fn outcome(primary: Probes, ackers: [DiskState; 2], after_ms: u64, expected: Then) {
    let mut stage = Stage::stable(1);
    for (index, state) in [(1, ackers[0]), (2, ackers[1])] {
        say(&mut stage, index, (None, state));
        stage.report(index).write_probe = None;
    }
    stage.pass(12_000, &[]);
    say(&mut stage, 0, primary);
    stage.reports(0);
    go_on(&mut stage, after_ms);
    let case = format!("{primary:?} {ackers:?} after {after_ms} ms");
    match expected {
        Then::Failover => {
            assert!(
                matches!(stage.set(0).phase, Phase::Revoking { .. }),
                "{case}"
            );
            assert_eq!(stage.set(0).epoch, Epoch(2), "{case}");
        }
        Then::HandOver => {
            assert_eq!(stage.set(0).phase, handing_over_to(1), "{case}");
            assert!(stage.kinds().contains(&"switchover.disk".to_owned()));
        }
        Then::HandOverForLoad => {
            assert_eq!(stage.set(0).phase, handing_over_to(1), "{case}");
            assert!(
                stage.kinds().contains(&"switchover.load".to_owned()),
                "{case}"
            );
        }
        Then::Alarm(words) => {
            assert_eq!(stage.set(0).phase, Phase::Stable, "{case}");
            let said = stage.core.blocked(&set_name(0)).unwrap_or_default();
            assert!(said.contains(words), "{case}: {said}");
        }
        Then::Nothing => {
            assert_eq!(stage.set(0).phase, Phase::Stable, "{case}");
            assert_eq!(stage.core.blocked(&set_name(0)), None, "{case}");
        }
    }
}

/// An overloaded machine also stalls its coordinator, so leaders keep changing. The overload must still be detected.
#[test]
fn an_overloaded_primary_is_detected_by_a_coordinator_that_stalls_too() {
    let mut stage = Stage::stable(1);
    stage.pass(12_000, &[]);
    say(&mut stage, 0, (Some(WriteCause::Unknown), DiskState::Good));
    for turn in 0..6 {
        assert_eq!(stage.set(0).phase, Phase::Stable, "turn {turn}");
        go_on(&mut stage, 5_000);
        stage.now.monotonic_ms += 400;
        stage.step(Event::LeadershipLost);
        stage.step(Event::LeadershipGained);
    }
    assert_eq!(stage.set(0).phase, Phase::Stable, "it leads anew");
    // No switchover starts within ten seconds after a new leader first sees the replica set's record.
    go_on(&mut stage, 11_000);
    assert_eq!(stage.set(0).phase, handing_over_to(1));
}

#[test]
fn each_kind_of_write_failure_on_the_primary_has_its_own_response() {
    use DiskState::{Failed, Full, Good, Stalled};
    use Then::{Alarm, Failover, HandOver, HandOverForLoad, Nothing};
    use WriteCause::{Acknowledgements, DiskSpace, Refused, Unknown};
    let well = [Good, Good];
    for (primary, ackers, after_ms, expected) in [
        ((None, Good), well, 20_000, Nothing),
        // The write probe and the disk probe both fail: failover after 0.5 s, on top of the agent's 1 s.
        ((Some(Unknown), Stalled), well, 400, Alarm("hang")),
        ((Some(Unknown), Stalled), well, 800, Failover),
        ((Some(Unknown), Failed), well, 800, Failover),
        ((Some(DiskSpace), Full), well, 800, Failover),
        // mysqld's own report of a full disk is enough.
        ((Some(DiskSpace), Good), well, 800, Failover),
        // One failing probe alone causes no failover.
        (
            (Some(Unknown), Good),
            well,
            20_000,
            Alarm("although its disk is healthy"),
        ),
        ((Some(Unknown), Good), well, 31_000, HandOverForLoad),
        ((Some(Refused), Good), well, 40_000, Alarm("refuses writes")),
        ((None, Stalled), well, 40_000, Alarm("still writes")),
        // Commits that wait for acknowledgements point to a fault of the ackers, not of the primary.
        (
            (Some(Acknowledgements), Stalled),
            well,
            20_000,
            Alarm("acknowledgements"),
        ),
        (
            (Some(Acknowledgements), Good),
            well,
            20_000,
            Alarm("acknowledgements"),
        ),
        ((Some(Refused), Good), well, 20_000, Alarm("refuses writes")),
        // The disk is bad, but no write hangs yet.
        ((None, Full), well, 1_800, Alarm("its disk is full")),
        ((None, Full), well, 2_300, HandOver),
        ((Some(Refused), Full), well, 2_300, HandOver),
        ((None, Failed), well, 2_300, HandOver),
        // No acker has a healthy disk.
        (
            (Some(DiskSpace), Full),
            [Full, Stalled],
            20_000,
            Alarm("no acker with a healthy disk"),
        ),
        ((None, Full), [Full, Full], 20_000, Alarm("free disk space")),
        // One healthy acker of two is not enough for a failover, which needs two answers, but it is for a switchover.
        ((None, Full), [Good, Full], 2_300, HandOver),
    ] {
        outcome(primary, ackers, after_ms, expected);
    }
}

#[test]
fn a_failover_does_not_start_while_too_few_replicas_have_a_healthy_disk() {
    let mut stage = Stage::stable(1);
    say(&mut stage, 2, (None, DiskState::Full));
    say(
        &mut stage,
        0,
        (Some(WriteCause::DiskSpace), DiskState::Full),
    );
    stage.pass(5_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    let said = stage.core.blocked(&set_name(0)).unwrap();
    assert!(said.contains("healthy disk"), "{said}");
    say(&mut stage, 2, (None, DiskState::Good));
    stage.pass(400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn a_leader_stall_does_not_count_as_time_that_writes_hang() {
    let mut stage = Stage::stable(1);
    say(
        &mut stage,
        0,
        (Some(WriteCause::Unknown), DiskState::Stalled),
    );
    stage.reports(0);
    stage.now.monotonic_ms += 5_000;
    stage.everybody_reports();
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn silence_after_a_report_of_hanging_writes_does_not_count_as_hanging() {
    let mut stage = Stage::stable(1);
    say(
        &mut stage,
        0,
        (Some(WriteCause::DiskSpace), DiskState::Full),
    );
    stage.reports(0);
    stage.pass(900, &[0]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    // The primary's writes were late only because it was paused.
    say(&mut stage, 0, (None, DiskState::Good));
    stage.pass(2_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert_eq!(stage.core.blocked(&set_name(0)), None);
}

#[test]
fn a_primary_that_cannot_complete_its_switchover_is_failed_over() {
    let mut stage = Stage::stable(1);
    stage.pass(12_000, &[]);
    say(&mut stage, 0, (None, DiskState::Full));
    stage.pass(2_400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
    // The primary's agent cannot store the demotion order on its full disk.
    stage.pass(1_400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
    stage.pass(800, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    let (_, event) = stage.core.state().events.back().unwrap();
    assert!(
        event.message.contains("could not hand over"),
        "{}",
        event.message
    );
}

#[test]
fn writes_that_start_to_hang_during_a_switchover_turn_it_into_a_failover() {
    let mut stage = Stage::stable(1);
    stage.pass(12_000, &[]);
    say(&mut stage, 0, (None, DiskState::Full));
    stage.pass(2_400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
    say(
        &mut stage,
        0,
        (Some(WriteCause::DiskSpace), DiskState::Full),
    );
    stage.reports(0);
    stage.pass(1_300, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn a_failed_automatic_switchover_is_not_retried_at_once() {
    let mut stage = Stage::stable(1);
    stage.pass(12_000, &[]);
    say(&mut stage, 0, (None, DiskState::Full));
    stage.pass(2_400, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
    // The candidates' appliers stop, so the old primary stays primary.
    stage.replication(1).sql = ThreadState::Off;
    stage.replication(2).sql = ThreadState::Off;
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.replication(1).sql = ThreadState::On;
    stage.pass(8_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(3_000, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
}

/// A set whose primary's commits wait for acknowledgements. `hear` has the state of each acker's receiver thread.
fn cut_off(hear: [Option<ThreadState>; 2], for_ms: u64) -> Stage {
    let mut stage = Stage::stable(1);
    let waits = Some(WriteCause::Acknowledgements);
    say(&mut stage, 0, (waits, DiskState::Good));
    for (acker, io) in [(1, hear[0]), (2, hear[1])] {
        match io {
            Some(ThreadState::On) => stage.replication(acker).heartbeat_age_ms = Some(1_500),
            Some(io) => stage.replication(acker).io = io,
            None => {
                stage.report(acker).mysqld = MysqldState::Exited {
                    how: "killed".into(),
                }
            }
        }
    }
    stage.pass(for_ms, &[]);
    stage
}

#[test]
fn a_primary_cut_off_from_its_semi_sync_replicas_while_commits_wait_is_replaced() {
    use ThreadState::{Connecting, On};
    for hear in [[On, On], [Connecting, Connecting], [On, Connecting]] {
        let hear = hear.map(Some);
        assert_eq!(cut_off(hear, 900).set(0).phase, Phase::Stable, "{hear:?}");
        let stage = cut_off(hear, 1_500);
        assert!(
            matches!(stage.set(0).phase, Phase::Revoking { .. }),
            "{hear:?}"
        );
        let Phase::Revoking { reason, .. } = &stage.set(0).phase else {
            unreachable!();
        };
        assert!(
            reason.to_string().contains("have lost contact with it"),
            "{reason}"
        );
    }
    // No failover if ackers are down: they could not acknowledge a new primary's writes either.
    for hear in [[None, None], [None, Some(On)]] {
        assert_eq!(
            cut_off(hear, 20_000).set(0).phase,
            Phase::Stable,
            "{hear:?}"
        );
    }
}

#[test]
fn a_primary_that_is_short_of_cpu_time_gets_ten_seconds_to_reach_its_semi_sync_replicas() {
    let mut stage = cut_off([Some(ThreadState::On); 2], 0);
    stage.report(0).starved = true;
    stage.pass(9_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(2_000, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

/// Only the primary has writes that got an OK: semi-sync was switched off while they waited, or their acker is down.
#[test]
fn a_live_primary_with_the_only_copy_of_confirmed_writes_is_not_replaced() {
    for (is_open, received, is_replaced) in [
        (true, ["1-3", "1-4"], false),
        (true, ["1-3", "1-5"], true),
        // After a restart, the primary has committed transactions for which no client got an OK.
        (false, ["1-3", "1-4"], true),
    ] {
        let mut stage = cut_off([Some(ThreadState::Connecting); 2], 0);
        let uuid = stage.report(0).server_uuid.clone().unwrap();
        let of_primary = |numbers: &str| format!("{uuid}:{numbers}");
        stage.position(0, &of_primary("1-5"), &of_primary("1-5"));
        for (acker, numbers) in [(1, received[0]), (2, received[1])] {
            stage.position(acker, &of_primary(numbers), &of_primary(numbers));
        }
        if !is_open {
            stage.report(0).serving = None;
        }
        stage.pass(5_000, &[]);
        let is_revoked = matches!(stage.set(0).phase, Phase::Revoking { .. });
        assert_eq!(is_revoked, is_replaced, "{is_open} {received:?}");
        if !is_revoked {
            let why = stage.core.blocked(&set_name(0)).unwrap();
            assert!(why.contains(&of_primary("5")), "{why}");
        }
    }
}

/// Heartbeats arrive but acknowledgements do not. The check uses received GTIDs, so slowness alone causes no failover.
#[test]
fn a_failover_starts_when_commits_keep_waiting_although_replicas_have_received_them() {
    // Columns: the GTIDs that each acker has received, the GTIDs that the primary is committing, whether the ackers
    // keep reconnecting, and whether a failover starts.
    for (received, committing, reconnect, is_dead) in [
        (["1-7", "1-7"], None, false, true),
        (["1-7", "1-5"], None, false, true),
        (["1-5", "1-5"], None, false, false),
        (["1-7", "1-7"], None, true, false),
        (["1-7", "1-5"], Some("6-7"), false, true),
        // Large transactions of the same group commit are still in transit.
        (["1-7", "1-7"], Some("6-9"), false, false),
    ] {
        let mut stage = Stage::stable(1);
        let uuid = stage.report(0).server_uuid.clone().unwrap();
        let of_primary = |numbers: &str| format!("{uuid}:{numbers}");
        stage.position(0, &of_primary("1-5"), &of_primary("1-5"));
        stage.report(0).committing = committing.map(|it| gtids(&of_primary(it)));
        for (acker, numbers) in [(1, received[0]), (2, received[1])] {
            // Transactions from another server UUID are not the waiting commits, and are ignored.
            let all = format!("{},{}", of_primary(numbers), "B:1-3");
            stage.position(acker, &of_primary("1-5"), &all);
        }
        stage.pass(1_000, &[]);
        let waits = Some(WriteCause::Acknowledgements);
        say(&mut stage, 0, (waits, DiskState::Good));
        for turn in 0..8 {
            for acker in [1, 2] {
                stage.replication(acker).io = if reconnect && turn % 2 == 0 {
                    ThreadState::Connecting
                } else {
                    ThreadState::On
                };
            }
            go_on(&mut stage, 1_000);
            if turn == 0 {
                assert_eq!(stage.set(0).phase, Phase::Stable, "{received:?}: at once");
            }
        }
        let is_revoked = matches!(stage.set(0).phase, Phase::Revoking { .. });
        assert_eq!(is_revoked, is_dead, "{received:?} {reconnect}");
    }
}

/// A set whose primary has waited 3 s for acknowledgements of a transaction, while its ackers heard nothing for `silent_ms`.
fn received_after_silence(silent_ms: u64, is_starved: bool) -> Stage {
    let mut stage = Stage::stable(1);
    let uuid = stage.report(0).server_uuid.clone().unwrap();
    let of_primary = |numbers: &str| format!("{uuid}:{numbers}");
    for tablet in 0..3 {
        stage.position(tablet, &of_primary("1-5"), &of_primary("1-5"));
    }
    stage.pass(3_000, &[]);
    let waits = Some(WriteCause::Acknowledgements);
    say(&mut stage, 0, (waits, DiskState::Good));
    stage.report(0).starved = true;
    for acker in [1, 2] {
        stage.replication(acker).heartbeat_age_ms = Some(silent_ms);
    }
    go_on(&mut stage, 3_000);
    for acker in [1, 2] {
        stage.replication(acker).heartbeat_age_ms = Some(0);
        stage.position(acker, &of_primary("1-5"), &of_primary("1-6"));
    }
    stage.pass(200, &[]);
    stage.report(0).starved = is_starved;
    stage
}

/// A replica reconnects after 4 s of silence, and its agent may never see the IO thread in another state than connected.
#[test]
fn replicas_that_may_have_reconnected_unnoticed_get_time_to_acknowledge() {
    let mut stage = received_after_silence(3_900, false);
    go_on(&mut stage, 1_500);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    go_on(&mut stage, 1_000);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

#[test]
fn a_primary_that_is_short_of_cpu_time_gets_ten_seconds_to_read_acknowledgements() {
    let mut stage = received_after_silence(0, true);
    go_on(&mut stage, 5_000);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    go_on(&mut stage, 4_000);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

/// A large transaction on a slow link arrives after a long wait. Its acknowledgement follows a moment later.
#[test]
fn a_transaction_that_has_just_arrived_gets_time_to_be_acknowledged() {
    let mut stage = Stage::stable(1);
    let uuid = stage.report(0).server_uuid.clone().unwrap();
    let of_primary = |numbers: &str| format!("{uuid}:{numbers}");
    for tablet in 0..3 {
        stage.position(tablet, &of_primary("1-5"), &of_primary("1-5"));
    }
    stage.report(0).committing = Some(gtids(&of_primary("6-7")));
    stage.pass(1_000, &[]);
    say(
        &mut stage,
        0,
        (Some(WriteCause::Acknowledgements), DiskState::Good),
    );
    (0..5).for_each(|_| go_on(&mut stage, 1_000));
    for acker in [1, 2] {
        stage.position(acker, &of_primary("1-5"), &of_primary("1-7"));
    }
    go_on(&mut stage, 400);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    go_on(&mut stage, 600);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}

/// The network fault may recur, so the old primary is chosen again only if all other tablets have much to apply.
#[test]
fn a_primary_cut_off_from_its_semi_sync_replicas_is_the_last_choice_in_the_failover() {
    let everything = "A:1-20000";
    for (applied, next) in [("A:1-19990", 1), ("A:1-15000", 1), ("A:1-9000", 0)] {
        let mut stage = cut_off([Some(ThreadState::On); 2], 1_500);
        for acker in [1, 2] {
            stage.revoke(acker);
            stage.position(acker, applied, everything);
            stage.replication(acker).heartbeat_age_ms = None;
        }
        reveal(&mut stage, 0, everything);
        stage.report(0).write_probe = None;
        stage.everybody_reports();
        if next == 1 {
            // The candidate must apply all its transactions before it is promoted.
            assert_eq!(stage.set(0).primary, None, "{applied}");
            stage.position(1, everything, everything);
            stage.reports(1);
        }
        let why = stage.core.blocked(&set_name(0));
        assert_eq!(
            stage.set(0).primary,
            Some(alias(next)),
            "{applied}: {why:?}"
        );
        assert_eq!(stage.set(0).start_gtid, gtids(everything), "{applied}");
    }
}

#[test]
fn restarted_semi_sync_replicas_get_time_to_connect_before_a_failover_starts() {
    let mut stage = cut_off([None, None], 5_000);
    for acker in [1, 2] {
        stage.report(acker).mysqld = MysqldState::Running;
        stage.replication(acker).io = ThreadState::Connecting;
    }
    stage.pass(900, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    // One of the two ackers is connected again.
    stage.replication(1).io = ThreadState::On;
    stage.pass(5_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
}
