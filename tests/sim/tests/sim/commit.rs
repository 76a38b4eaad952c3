//! Runs simulated atomic commits, and simulations that are broken on purpose.
//!
//! `VT_COMMIT_SEEDS`, `VT_COMMIT_FIRST` and `VT_COMMIT_SEED` select other seeds: see [`vt_sim::runs`].

use vt_sim::{
    commit::{Plan, Sabotage, Seen},
    runs::{Seeds, failing, tell},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_COMMIT",
    usual: 300,
};
const SABOTAGE_SEEDS_MAX: u64 = 5_000;

#[test]
fn transfers_stay_atomic_under_faults_and_in_restores() {
    SEEDS.hold(1, |seed| Plan::of(seed, None));
}

#[test]
fn simulations_cover_unknown_commit_outcomes_agent_recovery_snapshots_and_restores() {
    let all = Vec::from_iter((1..=100).map(|it| tell(&Plan::of(it, None)).seen));
    let counts: [fn(&Seen) -> usize; 6] = [
        |it| it.committed,
        |it| it.unknown,
        |it| it.committed_by_agents,
        |it| it.rolled_back_by_agents,
        |it| it.snapshots,
        |it| it.restores_moved_back,
    ];
    let sums = counts.map(|count| all.iter().map(count).sum::<usize>());
    assert!(sums.iter().all(|it| *it > 50), "{sums:?}");
}

#[test]
fn each_injected_bug_is_detected_by_the_expected_check() {
    for (sabotage, check) in [
        (Sabotage::BelievesAnyPrimary, "1:"),
        (Sabotage::RollsBackWhenUnsure, "1:"),
        (Sabotage::DeletesUnasked, "1:"),
        (Sabotage::IgnoresPreparedBranches, "4:"),
        (Sabotage::SkipsCheckOfSnapshots, "4:"),
        (Sabotage::RestoresByTimeAlone, "5:"),
    ] {
        let plan = |seed| Plan::of(seed, Some(sabotage));
        let found = failing(1..SABOTAGE_SEEDS_MAX, plan, |it| it.starts_with(check), 1);
        assert!(
            !found.is_empty(),
            "check {check} has not noticed {sabotage:?}"
        );
    }
}
