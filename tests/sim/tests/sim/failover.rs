//! Runs simulated clusters: first the seeds that once failed, then many others, and simulations that are broken on
//! purpose.
//!
//! `VT_SIM_SEEDS`, `VT_SIM_FIRST` and `VT_SIM_SEED` select other seeds: see [`vt_sim::runs`].

use vt_sim::{
    failover::{Focus, Plan, Sabotage, Seen},
    runs::{self, Seeds, failing, tell},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_SIM",
    usual: 10,
};
/// Each deliberately injected bug must be detected within this many seeds.
const SABOTAGE_SEEDS_MAX: u64 = 400;
/// How many seeds must pass for each fault mix (`Focus`) when no bug is injected.
const FOCUS_SEEDS: u64 = 25;

/// Returns a function that builds the simulation plan for a seed, with the fault mix `focus`.
fn with(focus: Focus) -> impl Fn(u64) -> Plan + Copy {
    move |seed| Plan {
        focus,
        ..Plan::of(seed)
    }
}

/// Asserts that the first 20 seeds pass, and those that the environment asks for. Sums a counter over the first 20, so
/// that tests can check that the faults occurred.
fn seen(plan: impl Fn(u64) -> Plan + Sync, what: impl Fn(Seen) -> usize) -> usize {
    if SEEDS.are_other() {
        SEEDS.hold(1, &plan);
    }
    let count = |seed| {
        let outcome = tell(&plan(seed));
        assert_eq!(outcome.violation, None, "seed {seed}");
        what(outcome.seen)
    };
    (1..=20).map(count).sum()
}

#[test]
fn seeds_that_once_failed_now_pass() {
    runs::hold(runs::once_failed("regressions/failover.txt"), Plan::of);
}

#[test]
fn clusters_are_safe_under_faults_and_recover_after_them() {
    SEEDS.hold(1, Plan::of);
}

/// Durability policies change while primaries die. Writes acknowledged under one policy survive under the next.
#[test]
fn changing_the_durability_policy_loses_no_acknowledged_write() {
    SEEDS.hold(2, with(Focus::Policy));
}

/// Each sabotage breaks one rule. A checker that missed it would also miss a real bug.
#[test]
#[ignore = "make long SUITE=sim"]
fn each_injected_bug_is_detected_by_a_checker() {
    let unsafe_only = |violation: &str| !violation.contains("after the faults ended");
    let stuck = |violation: &str| violation.contains("still applying");
    for (sabotage, focus, wanted) in [
        (Sabotage::SkipRevokeWait, Focus::Disconnection, None),
        (Sabotage::ExecutedForReceived, Focus::Backlog, None),
        (Sabotage::OpenBeforeDrain, Focus::Backlog, None),
        (Sabotage::SemiSyncBeforeDrain, Focus::Backlog, Some(stuck)),
        (Sabotage::CleanShutdown, Focus::Disconnection, None),
        (Sabotage::IgnoreEpoch, Focus::Leadership, None),
        (Sabotage::IgnoreOwnStall, Focus::Sleep, None),
        (Sabotage::MoveUndrained, Focus::Backlog, None),
        (Sabotage::SilentTooEarly, Focus::Loss, None),
        (Sabotage::TrustHeartbeats, Focus::Reinstallation, None),
        (Sabotage::LockWithoutKill, Focus::HostLoss, None),
        (Sabotage::KillWithoutLock, Focus::HostLoss, None),
        (Sabotage::KeepAccounts, Focus::Deletion, None),
    ] {
        let plan = |seed| Plan {
            sabotage: Some(sabotage),
            ..with(focus)(seed)
        };
        let wanted = |violation: &str| wanted.map_or(unsafe_only(violation), |it| it(violation));
        let found = failing(1..SABOTAGE_SEEDS_MAX, plan, wanted, 1);
        assert!(
            !found.is_empty(),
            "{sabotage:?} was not noticed in {SABOTAGE_SEEDS_MAX} seeds"
        );
        println!("{sabotage:?}: seed {}: {}", found[0].0, found[0].1);
    }
}

/// The fault mixes that are used to detect injected bugs must pass when no bug is injected.
#[test]
#[ignore = "make long SUITE=sim"]
fn every_fault_mix_passes_when_no_bug_is_injected() {
    for focus in [
        Focus::Disconnection,
        Focus::Backlog,
        Focus::Leadership,
        Focus::Sleep,
        Focus::Loss,
    ] {
        runs::hold(1..=FOCUS_SEEDS, with(focus));
    }
}

/// A primary whose disk is full or stalled is replaced in time, and all the usual checks pass.
#[test]
fn writes_resume_on_another_tablet_when_the_primarys_disk_fails() {
    let moved = seen(with(Focus::Disks), |seen| seen.moved);
    assert!(
        moved >= 10,
        "writes were looked for elsewhere {moved} times"
    );
}

/// A primary may be replaced only if something died, hung or was cut off; slowness alone is no reason.
#[test]
fn slow_hosts_and_links_cause_no_failover() {
    SEEDS.hold(1, with(Focus::Slow));
}

#[test]
fn starvation_causes_no_failover_and_prevents_none() {
    let plan = |seed| Plan {
        quiet: seed % 3 == 0,
        ..with(Focus::Starvation)(seed)
    };
    // A quiet primary reopens after a switchover that was rolled back, and its report of that is lost.
    runs::hold([5_002_809], plan);
    let moved = seen(plan, |seen| seen.moved);
    assert!(moved >= 3, "{moved} primaries had to be replaced");
}

/// A lost host is removed from the ackers whether or not its mysqld is alive, and all the usual checks pass.
#[test]
fn an_unreachable_host_is_barred_from_replicating_and_removed_from_the_semi_sync_replicas() {
    let locked_out = seen(with(Focus::HostLoss), |seen| seen.locked_out);
    assert!(locked_out >= 5, "{locked_out} ackers were locked out");
}

#[test]
fn no_acknowledged_write_is_lost_when_whole_cells_fail_or_are_drained_or_excluded() {
    SEEDS.hold(1, with(Focus::Cells));
}

/// With this seed, a short partition swallows the acknowledgements of the first write and of the row that follows it.
#[test]
fn a_restarted_primary_opens_although_a_partition_swallowed_its_first_acknowledgements() {
    runs::hold([333_563_724], with(Focus::Cells));
}

/// With this seed, a former primary's agent dies before it switches source semi-sync off, and then the new primary dies.
#[test]
fn a_failover_right_after_a_switchover_does_not_wait_for_a_blocked_applier() {
    runs::hold([520_427_915], with(Focus::Cells));
}

/// With this seed, a switchover is rolled back, and the primary's reports are held up for a second just as it reopens.
#[test]
fn a_primary_that_falls_silent_after_a_rolled_back_switchover_is_replaced_without_loss() {
    runs::hold([196_822_859], with(Focus::Cells));
}

/// Each seed takes one of the mixes of faults.
#[test]
fn no_acknowledged_write_is_lost_when_healthy_replica_sets_report_seldom() {
    use Focus::{All, Cells, Disconnection, Disks, HostLoss, Leadership, Policy, Slow};
    let mixes = [
        All,
        Cells,
        Disconnection,
        Disks,
        HostLoss,
        Leadership,
        Policy,
        Slow,
    ];
    let plan = move |seed| Plan {
        quiet: true,
        ..with(mixes[seed as usize % mixes.len()])(seed)
    };
    SEEDS.hold(1, plan);
    assert!(tell(&plan(1)).seen.quiet_reports > 0);
}

/// A deleted tablet acknowledges nothing, although its mysqld keeps running. It rejoins as a new tablet.
#[test]
fn a_deleted_tablet_sends_no_semi_sync_acknowledgements() {
    let deleted = seen(with(Focus::Deletion), |seen| seen.deleted);
    assert!(deleted >= 5, "{deleted} tablets were deleted");
}

/// A replica that cannot apply its relay log leaves the ackers and is cloned, even if other tablets die meanwhile.
#[test]
fn a_replica_that_cannot_apply_its_relay_log_is_cloned() {
    SEEDS.hold(2, with(Focus::Broken));
}

/// A direct write on a replica never reaches a primary, even if tablets die before that replica leaves the ackers.
#[test]
fn a_direct_write_on_a_replica_never_reaches_a_primary() {
    SEEDS.hold(2, with(Focus::Strangers));
}

/// An rdonly tablet takes no part in acknowledgements or failovers, whichever faults occur.
#[test]
fn an_rdonly_tablet_never_acts_as_a_semi_sync_replica() {
    SEEDS.hold(1, |seed| Plan {
        read_only: true,
        ..Plan::of(seed)
    });
}

/// An acker's host comes back empty under the same alias. Failovers must not rely on it until it has caught up.
#[test]
fn failovers_do_not_rely_on_a_reinstalled_host_until_it_has_caught_up() {
    SEEDS.hold(2, with(Focus::Reinstallation));
}

/// Idle clients whose locks block the applier never disconnect, so agents must kill them for a failover to end.
#[test]
fn idle_clients_that_hold_locks_on_a_replica_do_not_block_a_failover() {
    SEEDS.hold(1, with(Focus::Readers));
    let plan = |seed| Plan {
        sabotage: Some(Sabotage::SpareReaders),
        ..with(Focus::Readers)(seed)
    };
    let is_stuck = |violation: &str| violation.contains("still applying");
    let found = failing(1..SABOTAGE_SEEDS_MAX, plan, is_stuck, 1);
    assert!(!found.is_empty(), "no reader blocked a failover");
}

/// Overload is a reason for an alert, but not for a failover.
#[test]
fn an_overloaded_primary_causes_no_failover() {
    for seed in SEEDS.chosen(1) {
        let outcome = tell(&with(Focus::Saturation)(seed));
        assert_eq!(outcome.violation, None, "seed {seed}");
        assert!(outcome.faults > 0, "seed {seed} saturates nobody");
        assert_eq!(
            outcome.seen.epochs, 1,
            "seed {seed}: somebody else became primary"
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    runs::replays(Plan::of);
}
