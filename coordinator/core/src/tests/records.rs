//! Tests of how registration, switchovers and schema changes affect the records, generations and routing.

use super::*;
use crate::intent;

#[test]
fn a_tablet_whose_server_id_collides_with_another_is_refused() {
    let mut stage = Stage::stable(1);
    // These two aliases have the same checksum and so the same MySQL server id. The second is refused.
    for (alias, is_refused) in [("lyon-1045693422", false), ("lyon-445900758", true)] {
        let mut report = fresh_report(1);
        report.tablet.alias = alias.parse().unwrap();
        report.tablet.mysql = endpoint(99);
        stage.step(Event::Reported {
            report: Box::new(report.clone()),
        });
        let refused = stage.core.refused(&report.tablet.alias);
        let why = refused.unwrap_or_default();
        assert_eq!(why.contains("the same server id"), is_refused, "{why}");
        let is_known = stage
            .core
            .state()
            .tablets
            .contains_key(&report.tablet.alias);
        assert_eq!(is_known, !is_refused, "{alias}");
    }
}

#[test]
fn an_alias_belongs_to_one_host_and_one_replica_set() {
    let mut stage = Stage::stable(1);
    let mut elsewhere = fresh_report(1);
    elsewhere.tablet.mysql = endpoint(99);
    let report = Box::new(elsewhere.clone());
    stage.step(Event::Reported { report });
    assert!(
        stage
            .core
            .refused(&alias(1))
            .unwrap()
            .contains("uses the same alias")
    );
    assert_eq!(
        stage.core.state().tablets[&alias(1)].value.mysql,
        endpoint(1)
    );
    // The host that had the alias is permanently lost.
    stage.pass(3_200, &[1]);
    let report = Box::new(elsewhere);
    stage.step(Event::Reported { report });
    assert_eq!(
        stage.core.state().tablets[&alias(1)].value.mysql,
        endpoint(99)
    );
    let mut moved = fresh_report(2);
    moved.tablet.replica_set = set_name(7);
    let report = Box::new(moved);
    stage.step(Event::Reported { report });
    assert!(stage.core.refused(&alias(2)).unwrap().contains("rs-7"));
    let refused = stage
        .kinds()
        .iter()
        .filter(|kind| *kind == "tablet.refused")
        .count();
    assert_eq!(refused, 2, "each is said once");
}

#[test]
fn a_switchover_either_promotes_the_candidate_or_is_rolled_back() {
    let mut stage = Stage::stable(1);
    let ask = |stage: &Stage, id: &str| {
        intent::switchover(
            stage.core.state(),
            stage.core.health(),
            &set_name(0),
            Some(&alias(2)),
            id,
            stage.now,
        )
    };
    let command = ask(&stage, "first").unwrap();
    stage.submit(command).unwrap();
    assert!(matches!(stage.goal(0), Goal::Demote { .. }));
    assert!(ask(&stage, "again").is_err(), "one at a time");
    stage.pass(2_200, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert_eq!(stage.set(0).epoch, Epoch(1));
    assert!(stage.kinds().contains(&"switchover.taken_back".to_owned()));

    let command = ask(&stage, "second").unwrap();
    stage.submit(command).unwrap();
    let asked = stage.core.desired(&alias(0)).unwrap().generation;
    stage.position(0, "A:1-4", "A:1-4");
    stage.report(0).demoted = Some(asked);
    stage.report(0).serving = None;
    stage.reports(0);
    assert!(
        matches!(stage.set(0).phase, Phase::Switching { .. }),
        "the candidate lacks A:4"
    );
    stage.position(2, "A:1-3", "A:1-4");
    stage.reports(2);
    let set = stage.set(0);
    assert_eq!((set.epoch, set.primary.clone()), (Epoch(2), Some(alias(2))));
    assert_eq!(set.start_gtid, gtids("A:1-4"));
    assert_eq!(set.ackers, [alias(1)].into());
}

/// A slow last transaction, such as DDL, takes as long on the candidate as on the primary, so promotion waits for it.
#[test]
fn after_a_slow_demotion_or_with_lag_the_candidate_applies_everything_before_promotion() {
    for (held_ms, lag_ms, at_once) in [(0, None, true), (0, Some(300), false), (300, None, false)] {
        let mut stage = Stage::stable(1);
        let command = ask_for(&stage, 2);
        stage.submit(command).unwrap();
        let asked = stage.core.desired(&alias(0)).unwrap().generation;
        stage.pass(held_ms, &[0, 1, 2]);
        stage.position(0, "A:1-4", "A:1-4");
        stage.report(0).demoted = Some(asked);
        stage.report(0).serving = None;
        stage.reports(0);
        stage.position(2, "A:1-3", "A:1-4");
        stage.report(2).replication.as_mut().unwrap().lag_ms = lag_ms;
        stage.reports(2);
        let epoch = |stage: &Stage| stage.set(0).epoch;
        let before = Epoch(1 + u64::from(at_once));
        assert_eq!(epoch(&stage), before, "held {held_ms} ms, lag {lag_ms:?}");
        stage.position(2, "A:1-4", "A:1-4");
        stage.reports(2);
        assert_eq!(epoch(&stage), Epoch(2), "held {held_ms} ms, lag {lag_ms:?}");
    }
}

/// An rdonly tablet never acknowledges, so it may stay down, even if the primary it last reported is promoted again.
#[test]
fn an_unreachable_rdonly_tablet_does_not_affect_a_switchover() {
    let mut stage = Stage::stable(1);
    let mut report = fresh_report(3);
    report.tablet.kind = TabletKind::Rdonly;
    report.tablet.replica_set = set_name(0);
    stage.step(Event::Reported {
        report: Box::new(report),
    });
    for (from, to, third) in [(0, 1, 2), (1, 0, 2)] {
        let command = ask_for(&stage, to);
        stage.submit(command).unwrap();
        let asked = stage.core.desired(&alias(from)).unwrap().generation;
        stage.report(from).demoted = Some(asked);
        stage.report(from).serving = None;
        stage.reports(from);
        stage.serve(to);
        stage.reports(to);
        for replica in [from, third] {
            stage.replicate(replica, to);
            stage.reports(replica);
        }
        assert_eq!(stage.set(0).primary, Some(alias(to)));
        assert!(!stage.set(0).ackers.contains(&alias(3)));
    }
}

/// Data that was written on many servers makes the GTID sets in each epoch's record and each tablet's report long.
#[test]
fn long_gtid_sets_fit_into_the_raft_log_or_the_switchover_is_rolled_back_with_the_reason() {
    for (servers, fits) in [(1, true), (40, true), (600, true), (2_000, false)] {
        let mut stage = Stage::stable(1);
        let mut sets: Vec<String> = (0..servers)
            .map(|server| format!("{server:08x}-1111-0000-0000-000000000000:1-1000000"))
            .collect();
        for switchover in 0..70 {
            let (from, to) = (switchover % 2, (switchover + 1) % 2);
            sets.push(format!("A:1-{}", switchover + 1));
            let everything = sets.join(",");
            for index in 0..3 {
                stage.position(index, &everything, &everything);
                stage.reports(index);
            }
            let command = ask_for(&stage, to);
            stage.submit(command).unwrap();
            let asked = stage.core.desired(&alias(from)).unwrap().generation;
            stage.report(from).demoted = Some(asked);
            stage.report(from).serving = None;
            stage.reports(from);
            if !fits {
                assert_eq!(stage.set(0).primary, Some(alias(from)), "goes on");
                let event = &stage.core.state().events.back().unwrap().1;
                assert!(event.message.contains("GTID sets take"), "{event:?}");
                break;
            }
            assert_eq!(stage.set(0).primary, Some(alias(to)), "{servers} servers");
            stage.serve(to);
            stage.reports(to);
            for replica in [from, 2] {
                stage.replicate(replica, to);
                stage.reports(replica);
            }
        }
    }
}

#[test]
fn a_switchover_slows_writes_until_the_candidate_has_nearly_caught_up_then_pauses_them() {
    // The candidate's executed GTID set, the elapsed time, and whether writes are held by then.
    let table: &[(&str, u64, bool)] = &[
        ("A:1-50", 0, true),
        ("A:1-46", 0, true),
        ("A:1-45", 0, false),
        ("A:1-10", 900, false),
        ("A:1-10", 1_200, true),
    ];
    for (executed, after_ms, held) in table {
        let mut stage = Stage::stable(1);
        stage.position(1, executed, "A:1-50");
        stage.reports(1);
        let command = ask_for(&stage, 1);
        stage.submit(command).unwrap();
        stage.pass(*after_ms, &[]);
        let case = format!("{executed} after {after_ms} ms");
        let Phase::Switching { holds, .. } = stage.set(0).phase else {
            panic!("{case}: {:?}", stage.set(0).phase);
        };
        assert_eq!(holds, *held, "{case}");
        let goal = stage.core.desired(&alias(0)).unwrap().goal;
        assert_eq!(matches!(goal, Goal::Demote { .. }), *held, "{case}");
        let candidacy = |index| match stage.goal(index) {
            Goal::Replica { candidacy, .. } => candidacy,
            other => panic!("{case}: {other:?}"),
        };
        let expected = if *held {
            Candidacy::Awaited
        } else {
            Candidacy::Prepares
        };
        assert_eq!(
            (candidacy(1), candidacy(2)),
            (expected, Candidacy::None),
            "{case}"
        );
        let shown = if *held {
            (ServingState::Moving, None)
        } else {
            (ServingState::Slowed, Some(alias(1)))
        };
        let set = stage.scratch_routes().replica_sets.remove(0);
        assert_eq!((set.state, set.candidate.clone()), shown, "{case}");
        let said = stage.kinds().contains(&"switchover.hold".to_owned());
        assert_eq!(said, *held, "{case}");
    }
}

#[test]
fn a_switchover_pauses_writes_as_soon_as_the_candidate_is_prepared_and_has_caught_up() {
    let mut stage = Stage::stable(1);
    stage.report(1).prepared = None;
    stage.reports(1);
    let command = ask_for(&stage, 1);
    stage.submit(command).unwrap();
    let holds = |stage: &Stage| matches!(stage.set(0).phase, Phase::Switching { holds: true, .. });
    stage.reports(1);
    assert!(!holds(&stage), "it has not prepared");
    let asked = stage.core.desired(&alias(1)).unwrap().generation;
    stage.report(1).prepared = Some(Generation(asked.0 - 1));
    stage.reports(1);
    assert!(!holds(&stage), "for an earlier switchover");
    stage.report(1).prepared = Some(asked);
    stage.reports(1);
    assert!(holds(&stage));
    // Writes are held as soon as the candidate has caught up.
    let mut stage = Stage::stable(1);
    stage.position(1, "A:1-10", "A:1-50");
    stage.reports(1);
    let command = ask_for(&stage, 1);
    stage.submit(command).unwrap();
    stage.position(1, "A:1-51", "A:1-52");
    stage.reports(1);
    assert!(matches!(
        stage.set(0).phase,
        Phase::Switching { holds: true, .. }
    ));
}

pub fn ask_for(stage: &Stage, candidate: u32) -> Command {
    let (state, health) = (stage.core.state(), stage.core.health());
    let candidate = Some(alias(candidate));
    let id = format!("asked in {}", stage.set(0).epoch);
    intent::switchover(
        state,
        health,
        &set_name(0),
        candidate.as_ref(),
        &id,
        stage.now,
    )
    .unwrap()
}

#[test]
fn a_switchover_ignores_a_demotion_reported_for_an_earlier_switchover() {
    let mut stage = Stage::stable(1);
    stage.report(0).demoted = Some(stage.core.desired(&alias(0)).unwrap().generation);
    stage.reports(0);
    let command = intent::switchover(
        stage.core.state(),
        stage.core.health(),
        &set_name(0),
        None,
        "x",
        stage.now,
    );
    stage.submit(command.unwrap()).unwrap();
    stage.everybody_reports();
    assert!(matches!(stage.set(0).phase, Phase::Switching { .. }));
}

#[test]
fn the_desired_state_version_increases_even_after_deletions_and_finished_schema_changes() {
    let mut stage = Stage::stable(1);
    let keyspace: vt_proto::ids::KeyspaceName = "commerce".parse().unwrap();
    let generation = |stage: &Stage| stage.core.desired(&alias(0)).unwrap().generation;
    let mut last = generation(&stage);
    let mut grows = |stage: &Stage, what: &str| {
        let now = generation(stage);
        assert!(now > last, "{what}");
        last = now;
    };
    let state = stage.core.state();
    let command = intent::create_keyspace(state, &keyspace, None, "k", stage.now).unwrap();
    stage.submit(command).unwrap();
    grows(&stage, "a schema more");
    let statements = vec!["CREATE TABLE t (id INT PRIMARY KEY)".to_owned()];
    let state = stage.core.state();
    let command = intent::apply_schema(
        state,
        stage.core.health(),
        &keyspace,
        statements,
        "s",
        stage.now,
    )
    .unwrap();
    stage.submit(command).unwrap();
    grows(&stage, "a task more");
    let Goal::Primary { schema_tasks, .. } = stage.goal(0) else {
        panic!("tablet 0 is primary");
    };
    assert_eq!(schema_tasks.len(), 1);
    stage.report(0).schema_results = vec![SchemaResult {
        id: schema_tasks[0].id,
        error: None,
    }];
    stage.reports(0);
    let change = &stage.core.state().schema_changes[&schema_tasks[0].id];
    assert_eq!(change.value.status, SchemaChangeStatus::Done);
    grows(&stage, "a task less");
    let state = stage.core.state();
    let command = intent::delete_keyspace(state, &keyspace, "d", stage.now).unwrap();
    stage.submit(command).unwrap();
    grows(&stage, "a schema less");
    assert!(stage.core.state().schema_changes.is_empty());
}

/// The leader changes while writes are held, and the candidate is the last to report to the new leader.
#[test]
fn a_switchover_goes_on_under_a_new_leader() {
    let mut stage = Stage::stable(1);
    let command = ask_for(&stage, 1);
    stage.submit(command).unwrap();
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).phase, handing_over_to(1));
    stage.step(Event::LeadershipGained);
    let asked = stage.core.desired(&alias(0)).unwrap().generation;
    stage.report(0).demoted = Some(asked);
    stage.report(0).serving = None;
    stage.pass(600, &[1]);
    assert_eq!(stage.set(0).phase, handing_over_to(1));
    stage.pass(200, &[]);
    assert_eq!(stage.set(0).primary, Some(alias(1)));
}
