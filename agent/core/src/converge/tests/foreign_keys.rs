//! Tests that nothing changes rows before a newly started mysqld has loaded its foreign keys.

use super::*;

const WAITING: &str = "mysqld is opening the tables that have foreign keys";

/// Runs actions while the keys are not loaded, and returns their names. It must end by waiting for the keys.
fn run_until_waiting(host: &mut Host) -> Vec<&'static str> {
    host.observed.has_loaded_foreign_keys = false;
    let mut names = Vec::new();
    while let Some(action) = host.step().action {
        names.push(action.name());
        assert!(names.len() < 20, "{names:?}");
        host.carry_out(&action);
        assert!(!host.server().changes_rows(), "after {names:?}");
    }
    assert_eq!(host.step().blocked.as_deref(), Some(WAITING), "{names:?}");
    host.observed.has_loaded_foreign_keys = true;
    names
}

fn restarted_replica() -> Host {
    let mut host = Host::replica();
    (host.channel().io, host.channel().sql) = (ThreadState::Off, ThreadState::Off);
    host.server().received = set("A:1-10,B:1-6");
    host
}

#[test]
fn a_replica_receives_and_acknowledges_at_once_but_applies_only_with_its_foreign_keys() {
    let mut host = restarted_replica();
    assert_eq!(run_until_waiting(&mut host), ["start-io-thread"]);
    assert_eq!(host.step().action, Some(Action::StartSqlThread));
    host.carry_out(&Action::StartSqlThread);
    assert!(host.server().changes_rows());
}

#[test]
fn the_applier_waits_for_foreign_keys_during_a_failover() {
    for goal in [Goal::Revoke, Goal::Fence, primary_goal()] {
        let mut host = restarted_replica();
        host.order(5, goal.clone());
        run_until_waiting(&mut host);
        assert_eq!(host.step().action, Some(Action::StartSqlThread), "{goal:?}");
    }
}

#[test]
fn a_restarted_primary_accepts_writes_only_with_its_foreign_keys() {
    let mut host = Host::primary();
    assert!(host.server().changes_rows());
    host.down();
    let mut goal = primary_goal();
    if let Goal::Primary { restart_after, .. } = &mut goal {
        *restart_after = Some(Incarnation(7));
    }
    host.order(4, goal);
    assert_eq!(run_until_waiting(&mut host), ["start-mysqld"]);
    assert_eq!(host.claims().serving, None);
    assert!(host.step().action.is_some());
}

#[test]
fn a_migration_follows_the_old_server_only_with_its_foreign_keys() {
    let mut host = Host::following();
    (host.channel().io, host.channel().sql) = (ThreadState::Off, ThreadState::Off);
    run_until_waiting(&mut host);
    let action = host.step().action;
    assert!(
        matches!(action, Some(Action::FollowOldServer(_))),
        "{action:?}"
    );
}
