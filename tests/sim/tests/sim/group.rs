//! Runs simulated coordinator groups: first the seeds that once failed, then many others, and simulations that are
//! broken on purpose.
//!
//! `VT_GROUP_SEEDS`, `VT_GROUP_FIRST` and `VT_GROUP_SEED` select other seeds: see [`vt_sim::runs`].

use vt_sim::{
    group::{Focus, Plan, Sabotage},
    runs::{self, Seeds, failing},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_GROUP",
    usual: 30,
};
/// Each injected bug must be detected within this many seeds. The rarest, a lost vote, shows in 18 of 1,000.
const SABOTAGE_SEEDS_MAX: u64 = 1_000;

#[test]
fn seeds_that_once_failed_now_pass() {
    runs::hold(runs::once_failed("regressions/group.txt"), Plan::of);
}

#[test]
fn coordinator_groups_are_safe_under_faults_and_recover_after_them() {
    SEEDS.hold(1, Plan::of);
}

/// A leader that cannot write decides nothing, so another member must take over soon, even on a bad network.
#[test]
fn another_member_takes_over_when_the_leaders_disk_hangs() {
    let plan = |seed| Plan {
        focus: Focus::DiskOfLeader,
        ..Plan::of(seed)
    };
    SEEDS.hold(3, plan);
    runs::hold([771_201_307], plan);
}

/// Each sabotage breaks one rule that the members rely on. A checker that missed it would also miss a real bug.
#[test]
#[ignore = "make long SUITE=sim"]
fn each_injected_bug_is_detected_by_a_checker() {
    // Only safety violations count: a group that is stuck would be noticed even without a checker.
    let unsafe_only = |violation: &str| !violation.contains("after the faults ended");
    for sabotage in Sabotage::ALL {
        let focus = match sabotage {
            Sabotage::ReplyBeforeFsync | Sabotage::Amnesia | Sabotage::ForgetVote => {
                Focus::Elections
            }
            _ => Focus::All,
        };
        let plan = |seed| Plan {
            sabotage: Some(sabotage),
            focus,
            ..Plan::of(seed)
        };
        let found = failing(1..=SABOTAGE_SEEDS_MAX, plan, unsafe_only, 1);
        assert!(
            !found.is_empty(),
            "{sabotage:?} was not noticed in {SABOTAGE_SEEDS_MAX} seeds"
        );
        println!("{sabotage:?}: seed {}: {}", found[0].0, found[0].1);
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    runs::replays(Plan::of);
}
