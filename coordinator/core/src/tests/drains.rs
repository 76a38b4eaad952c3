//! Tests of draining hosts: when a primary switches over, to which tablet, and when it stays.

use super::*;
use crate::failover::switchover::SWITCHOVER_MS;

fn drain(stage: &mut Stage, indexes: &[u32], drained: bool) -> Result<Revision, Refusal> {
    let aliases: Vec<TabletAlias> = indexes.iter().map(|index| alias(*index)).collect();
    let id = format!("drain-{}", stage.index);
    let command = intent::set_drained(stage.core.state(), &aliases, drained, &id, stage.now)?;
    stage.submit(command)
}

fn blocked(stage: &Stage) -> String {
    stage.core.blocked(&set_name(0)).unwrap_or_default()
}

enum Then {
    HandsOverTo(u32),
    Stays(&'static str),
    Nothing,
}

#[test]
fn a_drained_primary_switches_over_if_there_is_a_suitable_replica() {
    use Then::{HandsOverTo, Nothing, Stays};
    type Spoil = fn(&mut Stage);
    let nothing: Spoil = |_| {};
    let cases: [(&str, &[u32], Spoil, Then); 6] = [
        ("all well", &[0], nothing, HandsOverTo(1)),
        ("another host", &[1], nothing, Nothing),
        ("two hosts", &[0, 1], nothing, HandsOverTo(2)),
        (
            "all hosts",
            &[0, 1, 2],
            nothing,
            Stays("its host is drained"),
        ),
        (
            "the first lags",
            &[0],
            |stage| stage.replication(1).lag_ms = Some(60_000),
            HandsOverTo(2),
        ),
        (
            "nobody replicates",
            &[0],
            |stage| {
                for acker in [1, 2] {
                    stage.replication(acker).sql = ThreadState::Off;
                }
            },
            Stays("its replication threads are not running"),
        ),
    ];
    for (case, indexes, spoil, then) in cases {
        let mut stage = Stage::stable(1);
        spoil(&mut stage);
        stage.everybody_reports();
        drain(&mut stage, indexes, true).unwrap();
        stage.pass(1_000, &[]);
        match then {
            HandsOverTo(index) => {
                assert_eq!(stage.set(0).phase, handing_over_to(index), "{case}");
                assert!(stage.kinds().contains(&"switchover.drain".to_owned()));
            }
            Stays(words) => {
                assert_eq!(stage.set(0).phase, Phase::Stable, "{case}");
                let why = blocked(&stage);
                assert!(
                    why.contains("zone1-100 is drained but stays") && why.contains(words),
                    "{case}: {why}"
                );
            }
            Nothing => assert_eq!(
                (&stage.set(0).phase, blocked(&stage)),
                (&Phase::Stable, String::new()),
                "{case}"
            ),
        }
    }
}

#[test]
fn a_rolled_back_drain_switchover_is_retried_after_a_pause_until_undrained() {
    let mut stage = Stage::stable(1);
    drain(&mut stage, &[0], true).unwrap();
    stage.pass(500, &[]);
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
    // The primary does not become read-only in time.
    stage.pass(3_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert!(
        blocked(&stage).contains("will switch over soon"),
        "{}",
        blocked(&stage)
    );
    stage.pass(5_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(5_000, &[]);
    assert!(
        matches!(stage.set(0).phase, Phase::Switching { .. }),
        "now again"
    );
    stage.pass(3_000, &[]);
    drain(&mut stage, &[0], false).unwrap();
    stage.pass(20_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert_eq!(blocked(&stage), "");
}

#[test]
fn a_drained_tablet_is_the_last_choice_in_a_failover() {
    for (drained, then) in [(1, 2), (2, 1)] {
        let mut stage = Stage::stable(1);
        drain(&mut stage, &[drained], true).unwrap();
        stage.exit(0);
        stage.reports(0);
        for acker in [1, 2] {
            stage.position(acker, "A:1-9", "A:1-9");
            stage.revoke(acker);
            stage.reports(acker);
        }
        assert_eq!(stage.set(0).primary, Some(alias(then)));
    }
}

#[test]
fn drain_requests_are_idempotent_and_invalid_ones_are_explained() {
    let mut stage = Stage::stable(1);
    for drained in [true, true, false, false] {
        drain(&mut stage, &[1], drained).unwrap();
        let known = stage.core.state().drains.contains_key(&alias(1));
        assert_eq!(known, drained);
    }
    let kinds = stage.kinds();
    let count = |kind: &str| kinds.iter().filter(|it| *it == kind).count();
    assert_eq!((count("tablet.drained"), count("tablet.undrained")), (1, 1));
    for (indexes, words) in [(&[9][..], "there is no tablet"), (&[][..], "at least one")] {
        let refusal = drain(&mut stage, indexes, true).unwrap_err();
        assert!(refusal.to_string().contains(words), "{refusal}");
    }
}

#[test]
fn a_primary_that_is_about_to_be_stopped_triggers_a_switchover() {
    let mut stage = Stage::stable(1);
    // Stopping a replica causes no switchover, and that replica is not chosen as the next primary.
    stage.report(1).stop_asked = true;
    stage.everybody_reports();
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);

    stage.report(0).stop_asked = true;
    stage.everybody_reports();
    stage.pass(SWITCHOVER_MS, &[]);
    assert_eq!(stage.set(0).phase, handing_over_to(2));
    assert!(stage.kinds().contains(&"switchover.drain".to_owned()));
}

#[test]
fn a_stopping_primary_without_a_successor_is_reported_as_blocked() {
    let mut stage = Stage::stable(1);
    for index in [0, 1, 2] {
        stage.report(index).stop_asked = true;
    }
    stage.everybody_reports();
    stage.pass(SWITCHOVER_MS, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    let why = blocked(&stage);
    assert!(
        why.contains("zone1-100 is about to be stopped but stays primary")
            && why.contains("its mysqld is about to be stopped"),
        "{why}"
    );
}

fn change_schema(stage: &mut Stage, length: usize) {
    let keyspace: vt_proto::ids::KeyspaceName = "commerce".parse().unwrap();
    if stage.core.state().keyspaces.is_empty() {
        let state = stage.core.state();
        let create = intent::create_keyspace(state, &keyspace, None, "k", stage.now).unwrap();
        stage.submit(create).unwrap();
    }
    let (state, id) = (stage.core.state(), format!("s-{}", stage.index));
    let statements = vec!["x".repeat(length)];
    let apply = intent::apply_schema(
        state,
        stage.core.health(),
        &keyspace,
        statements,
        &id,
        stage.now,
    )
    .unwrap();
    stage.submit(apply).unwrap();
}

fn schema_tasks(stage: &Stage) -> Vec<u64> {
    match stage.goal(0) {
        Goal::Primary { schema_tasks, .. } => schema_tasks.iter().map(|task| task.id).collect(),
        goal => panic!("{goal:?}"),
    }
}

#[test]
fn a_switchover_waits_for_a_running_schema_change() {
    let mut stage = Stage::stable(1);
    change_schema(&mut stage, 10);
    drain(&mut stage, &[0], true).unwrap();
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    let why = blocked(&stage);
    assert!(why.contains("when its schema change is done"), "{why}");
    let (state, health) = (stage.core.state(), stage.core.health());
    let asked = intent::switchover(state, health, &set_name(0), None, "a", stage.now);
    let refusal = asked.unwrap_err().to_string();
    assert!(refusal.contains("schema change is under way"), "{refusal}");
    let ended = |id| SchemaResult { id, error: None };
    stage.report(0).schema_results = schema_tasks(&stage).into_iter().map(ended).collect();
    stage.pass(1_000, &[]);
    assert_eq!(stage.set(0).phase, handing_over_to(1));
}

/// Schema changes travel in the same desired state as the epoch, so that message must stay small.
#[test]
fn many_large_schema_changes_are_sent_to_the_primary_in_batches() {
    let mut stage = Stage::stable(1);
    for _ in 0..12 {
        change_schema(&mut stage, 100 << 10);
    }
    let first = schema_tasks(&stage);
    assert_eq!(first.len(), 10);
    let ended = |id| SchemaResult { id, error: None };
    stage.report(0).schema_results = first.iter().copied().map(ended).collect();
    stage.pass(5_000, &[]);
    assert_eq!(schema_tasks(&stage).len(), 2);
}
