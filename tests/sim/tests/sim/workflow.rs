//! Runs simulated workflows, and simulations that are broken on purpose.
//!
//! `VT_WORKFLOW_SEEDS`, `VT_WORKFLOW_FIRST` and `VT_WORKFLOW_SEED` select other seeds: see [`vt_sim::runs`].

use vt_sim::{
    runs::{Seeds, failing, hold, tell},
    workflow::{Plan, Sabotage, Scenario, Seen},
};

const SEEDS: Seeds = Seeds {
    variables: "VT_WORKFLOW",
    usual: 150,
};
const SABOTAGE_SEEDS_MAX: u64 = 5_000;
const RESHARDINGS: [Scenario; 3] = [Scenario::Resharding, Scenario::Split, Scenario::Merge];
const MOVES: [Scenario; 3] = [
    Scenario::MoveByCopy,
    Scenario::MoveByClone,
    Scenario::MoveTables,
];

#[test]
fn workflows_lose_no_writes_under_faults_and_finish_after_them() {
    SEEDS.hold(1, Plan::of);
}

#[test]
fn reshardings_splits_and_merges_lose_nothing_under_faults() {
    for scenario in RESHARDINGS {
        SEEDS.hold(3, |seed| Plan::of(seed).running(scenario));
    }
}

#[test]
fn move_workflows_lose_no_data_under_faults() {
    for scenario in MOVES {
        SEEDS.hold(3, |seed| Plan::of(seed).running(scenario));
    }
}

/// With these seeds, routers once held writes through several consecutive failovers.
#[test]
fn seeds_that_once_failed_now_pass() {
    hold([16_388, 16_618], Plan::of);
}

#[test]
fn simulations_cover_cut_overs_faults_while_tables_are_locked_stale_routing_and_cancellation() {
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
fn each_injected_bug_is_detected_by_the_expected_check() {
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

#[test]
fn resharding_and_move_simulations_cover_cut_overs_faults_while_locked_and_stale_routing() {
    for scenario in [RESHARDINGS, MOVES].concat() {
        let all = Vec::from_iter((1..=20).map(|it| tell(&Plan::of(it).running(scenario)).seen));
        let sum = |count: fn(&Seen) -> usize| all.iter().map(count).sum::<usize>();
        let has_returned = all.iter().any(|it| it.switches >= 2);
        assert!(
            sum(|it| it.writes) > 1_000 && sum(|it| it.switches) > 20 && has_returned,
            "{scenario:?}: {all:?}"
        );
        assert!(
            sum(|it| it.faults_under_lock) > 10 && sum(|it| it.writes_by_old_routing) > 0,
            "{scenario:?}: {all:?}"
        );
        assert!(
            (1..20).contains(&sum(|it| it.cancelled)),
            "{scenario:?}: {all:?}"
        );
    }
}

#[test]
fn each_bug_injected_into_a_resharding_or_move_is_detected() {
    use {Sabotage::*, Scenario::*};
    for (scenario, sabotage, check) in [
        (Resharding, DeletesFromOneShard, "1:"),
        (Merge, ReadsFirstShardOnly, "1:"),
        (Split, SkipsLastCatchUp, "2:"),
        (Merge, CleansByRecord, "4:"),
        (MoveByCopy, SkipsLastCatchUp, "2:"),
        (MoveByCopy, StaysOpen, "3:"),
        (MoveByCopy, ReportsEarlyOpening, "1:"),
        (MoveByCopy, ReadsUnacknowledged, "8:"),
        (MoveByCopy, KeepsControlSchema, "6:"),
        (MoveByClone, ElectsAnyClone, "1:"),
        (MoveByClone, ReportsUnacknowledged, "8:"),
        (MoveTables, ReopensByItself, "2:"),
        (MoveTables, KeepsLock, "5:"),
        (MoveTables, StaysClosed, "7:"),
        (MoveTables, KeepsControlSchema, "7:"),
    ] {
        let plan = |seed| Plan::of(seed).running(scenario).with(sabotage);
        let found = failing(1..SABOTAGE_SEEDS_MAX, plan, |it| it.starts_with(check), 1);
        assert!(
            !found.is_empty(),
            "check {check} has not noticed {sabotage:?} in {scenario:?}"
        );
    }
}
