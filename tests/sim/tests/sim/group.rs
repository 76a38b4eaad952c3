//! Runs simulated coordinator groups: first the seeds that once failed, then many others, and simulations that are
//! broken on purpose.
//!
//! `VT_GROUP_SEEDS`, `VT_GROUP_FIRST` and `VT_GROUP_SEED` select other seeds: see [`vt_sim::stories`].

use vt_sim::{
    group::{Focus, Plan, Sabotage},
    stories::{self, Seeds, failing},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_GROUP",
    usual: 60,
};
/// Seeds within which each sabotage must be noticed: the rarest, a forgotten vote, shows in 18 of a thousand.
const SABOTAGE_SEEDS_MAX: u64 = 1_000;

#[test]
fn seeds_that_once_failed_hold() {
    stories::hold(stories::once_failed("regressions/group.txt"), Plan::of);
}

#[test]
fn groups_are_safe_under_faults_and_whole_after_them() {
    SEEDS.hold(1, Plan::of);
}

/// A leader that cannot write decides nothing: another one must, soon, whatever the weather is.
#[test]
fn another_leads_when_the_disk_of_the_leader_hangs() {
    SEEDS.hold(3, |seed| Plan {
        focus: Focus::DiskOfLeader,
        ..Plan::of(seed)
    });
}

/// Each of these breaks one rule on which the members rely; a checker must notice, or it would not notice a real mistake either.
#[test]
#[ignore = "make long SUITE=sim"]
fn sabotage_is_noticed() {
    // That nothing goes on any more would be noticed without a checker.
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
fn a_seed_replays() {
    stories::replays(Plan::of);
}
