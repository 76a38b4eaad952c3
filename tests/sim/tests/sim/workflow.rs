//! Runs simulated workflows, and simulations that are broken on purpose.
//!
//! `VT_WORKFLOW_SEEDS`, `VT_WORKFLOW_FIRST` and `VT_WORKFLOW_SEED` select other seeds: see [`vt_sim::stories`].

use vt_sim::{
    stories::{Seeds, failing, hold, tell},
    workflow::{Plan, Sabotage, Seen},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_WORKFLOW",
    usual: 150,
};
const SABOTAGE_SEEDS_MAX: u64 = 5_000;

#[test]
fn workflows_lose_nothing_under_faults_and_end_after_them() {
    SEEDS.hold(1, Plan::of);
}

/// A hold once lasted through several failovers in a row.
#[test]
fn seeds_that_once_failed_hold() {
    hold([16_388, 16_618], Plan::of);
}

#[test]
fn the_runs_reach_the_dangerous_moments() {
    let all = Vec::from_iter((1..=100).map(|it| tell(&Plan::of(it)).seen));
    let sum = |count: fn(&Seen) -> usize| all.iter().map(count).sum::<usize>();
    assert!(
        sum(|it| it.writes) > 5_000 && sum(|it| it.switches) > 100,
        "{all:?}"
    );
    assert!(
        sum(|it| it.faults_under_lock) > 50 && sum(|it| it.writes_by_old_routing) > 10,
        "{all:?}"
    );
    assert!((10..90).contains(&sum(|it| it.cancelled)), "{all:?}");
}

#[test]
fn each_broken_rule_is_noticed() {
    for (sabotage, check) in [
        (Sabotage::DeletesFromOneShard, "1:"),
        (Sabotage::ReadsUnacknowledged, "1:"),
        (Sabotage::SkipsLastCatchUp, "2:"),
        (Sabotage::CleansByRecord, "4:"),
        (Sabotage::KeepsLock, "5:"),
        (Sabotage::KeepsControlSchema, "6:"),
        (Sabotage::KeepsControlSchema, "7:"),
        (Sabotage::LosesLoggedTransaction, "8:"),
    ] {
        let plan = |seed| Plan::of(seed).with(sabotage);
        let found = failing(1..SABOTAGE_SEEDS_MAX, plan, |it| it.starts_with(check), 1);
        assert!(
            !found.is_empty(),
            "check {check} has not noticed {sabotage:?}"
        );
    }
}
