//! Runs simulated clusters: first the seeds that once failed, then many others, and simulations that are broken on
//! purpose.
//!
//! `VT_SIM_SEEDS`, `VT_SIM_FIRST` and `VT_SIM_SEED` select other seeds: see [`vt_sim::stories`].

use vt_sim::{
    failover::{Focus, Plan, Sabotage, Seen},
    stories::{self, Seeds, failing, tell},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_SIM",
    usual: 20,
};
/// Seeds within which each sabotage must be noticed.
const SABOTAGE_SEEDS_MAX: u64 = 400;
/// Seeds of each focus that must be well where nothing is sabotaged.
const FOCUS_SEEDS: u64 = 25;

/// The story of a seed with faults of one kind.
fn with(focus: Focus) -> impl Fn(u64) -> Plan + Copy {
    move |seed| Plan {
        focus,
        ..Plan::of(seed)
    }
}

/// What happened so often in the first twenty stories of a kind: faults that do not come prove nothing.
fn seen(focus: Focus, what: impl Fn(Seen) -> usize) -> usize {
    let stories = (1..=20).map(with(focus));
    stories.map(|story| what(tell(&story).seen)).sum()
}

#[test]
fn seeds_that_once_failed_hold() {
    stories::hold(stories::once_failed("regressions/failover.txt"), Plan::of);
}

#[test]
fn clusters_are_safe_under_faults_and_whole_after_them() {
    SEEDS.hold(1, Plan::of);
}

/// Policies change while primaries die. What was acknowledged under one is kept under the next.
#[test]
fn policies_change_safely() {
    SEEDS.hold(2, with(Focus::Policy));
}

/// Each of these breaks one rule; a checker must notice, or it would not notice a real mistake either.
#[test]
#[ignore = "make long SUITE=sim"]
fn sabotage_is_noticed() {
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

/// The same worlds without the sabotage.
#[test]
#[ignore = "make long SUITE=sim"]
fn every_focus_is_well_without_sabotage() {
    for focus in [
        Focus::Disconnection,
        Focus::Backlog,
        Focus::Leadership,
        Focus::Sleep,
        Focus::Loss,
    ] {
        stories::hold(1..=FOCUS_SEEDS, with(focus));
    }
}

/// A primary that cannot write for its disk's sake is replaced in time; the checkers of every story hold too.
#[test]
fn a_bad_disk_does_not_keep_writes_from_going_on() {
    SEEDS.hold(1, with(Focus::Disks));
    let moved = seen(Focus::Disks, |seen| seen.moved);
    assert!(
        moved >= 10,
        "writes were looked for elsewhere {moved} times"
    );
}

/// Whoever is only late is well: no primary is deposed where nobody died, hung or was cut off. The checker of deposed primaries tells.
#[test]
fn slow_hosts_and_links_are_not_dead() {
    SEEDS.hold(1, with(Focus::Slow));
}

/// A lost host is taken out of the ackers whether its mysqld is alive or not; the checkers of every story hold too.
#[test]
fn a_lost_host_is_locked_out() {
    SEEDS.hold(1, with(Focus::HostLoss));
    let locked_out = seen(Focus::HostLoss, |seen| seen.locked_out);
    assert!(locked_out >= 5, "{locked_out} ackers were locked out");
}

/// A tablet that was deleted acknowledges nothing, though its mysqld goes on; it joins again as one that nobody knows.
#[test]
fn a_deleted_tablet_acknowledges_nothing() {
    SEEDS.hold(2, with(Focus::Deletion));
    let deleted = seen(Focus::Deletion, |seen| seen.deleted);
    assert!(deleted >= 5, "{deleted} tablets were deleted");
}

/// A replica that cannot apply what it received leaves the ackers and gets other data, whoever dies meanwhile.
#[test]
fn a_replica_that_cannot_apply_is_copied() {
    SEEDS.hold(2, with(Focus::Broken));
}

/// What somebody wrote on a replica never becomes the primary's, whoever dies before that replica has left the ackers.
#[test]
fn what_a_stranger_wrote_is_not_promoted() {
    SEEDS.hold(2, with(Focus::Strangers));
}

/// A tablet that only reads has no part in any of it, whatever happens to it and to the others.
#[test]
fn a_read_only_tablet_is_nobodys_acker() {
    SEEDS.hold(1, |seed| Plan {
        read_only: true,
        ..Plan::of(seed)
    });
}

/// A host that comes back empty under the alias of one that acknowledged answers for nothing before it has caught up.
#[test]
fn a_host_that_was_installed_anew_has_forgotten() {
    SEEDS.hold(2, with(Focus::Reinstallation));
}

/// Readers never leave by themselves: where agents do not end them, a failover waits for ever.
#[test]
fn idle_readers_block_no_failover() {
    stories::hold(1..=FOCUS_SEEDS, with(Focus::Readers));
    let plan = |seed| Plan {
        sabotage: Some(Sabotage::SpareReaders),
        ..with(Focus::Readers)(seed)
    };
    let is_stuck = |violation: &str| violation.contains("still applying");
    let found = failing(1..SABOTAGE_SEEDS_MAX, plan, is_stuck, 1);
    assert!(!found.is_empty(), "no reader blocked a failover");
}

/// Saturation is an alarm: nobody is deposed for it.
#[test]
fn too_much_to_do_is_no_death() {
    for seed in 1..=50 {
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
fn a_seed_replays() {
    stories::replays(Plan::of);
}
