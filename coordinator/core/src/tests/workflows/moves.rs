//! Tests that shards move to another replica set in one commit, and only once that set has every write.

use vt_proto::{
    moves::{Method, Move},
    wire::{WorkflowAction as Action, WorkflowStep as Step},
    workflow::{Kind, Phase},
};

use super::shop;
use crate::{
    tests::{Stage, gtids, set_name},
    workflow::history,
};

fn moving(range: &str, to: u32) -> Kind {
    Kind::MoveShards(Move {
        ranges: vec![range.parse().unwrap()],
        from: set_name(to),
        to: set_name(to),
        method: Method::Copy,
        clone_stage: Default::default(),
        clone_gtids: Default::default(),
        to_keyspace: None,
        tables: Vec::new(),
    })
}

impl Stage {
    /// A move of shard -80 from the first replica set to the second, with its switch in progress.
    fn handing_over() -> Self {
        let mut stage = Stage::with_shop(2);
        stage.start_workflow(moving("-80", 1)).unwrap();
        stage.act(Action::Switch).unwrap();
        stage.engine(0, false, |_| ());
        stage.engine(1, false, |_| ());
        assert_eq!(stage.workflow().phase, Phase::Switching);
        stage
    }

    fn closes(&mut self, at: &str) {
        self.engine(0, false, |it| it.closed_at = gtids(at).to_string());
    }

    fn has_applied(&mut self, applied: &str) {
        self.engine(1, false, |it| {
            (it.applied, it.opened_at) = (gtids(applied).to_string(), gtids("B:1-5").to_string());
        });
    }

    fn home(&self) -> String {
        let routes = self.scratch_routes();
        routes.keyspace("shop").unwrap().shards[0]
            .replica_set
            .to_string()
    }
}

#[test]
fn shards_move_only_when_the_target_has_applied_the_sources_last_write() {
    let mut stage = Stage::handing_over();
    stage.has_applied("A:1-9");
    assert_eq!(stage.home(), "rs-0");
    stage.closes("A:1-10");
    assert_eq!(stage.home(), "rs-0");
    stage.has_applied("A:1-10");
    assert_eq!(stage.home(), "rs-1");
    assert!(stage.act(Action::Cancel).is_err());

    let state = stage.core.state();
    let home_at = |point: &str| {
        let later = history::later(history::switches(state, &shop()), |it| {
            it.is_in(&gtids(point))
        });
        history::layout_before(state, &shop(), &later).shards[0]
            .replica_set
            .to_string()
    };
    assert_eq!(["B:1-4", "B:1-5"].map(home_at), ["rs-0", "rs-1"]);
}

#[test]
fn an_abandoned_cutover_of_a_shard_move_cannot_succeed_later() {
    let mut stage = Stage::handing_over();
    stage.closes("A:1-10");
    let order = stage.workflow().order;
    stage.now.unix_ms += 3_500;
    stage.pass(3_500, &[]);
    assert_eq!(stage.workflow().phase, Phase::Running);
    stage.engine(1, false, |it| {
        (it.order, it.applied, it.opened_at) =
            (order, gtids("A:1-10").to_string(), gtids("B:1").to_string());
    });
    assert_eq!(stage.home(), "rs-0");
}

#[test]
fn a_shard_move_ends_only_when_both_replica_sets_have_cleaned_up() {
    let mut stage = Stage::with_shop(2);
    for (range, to, why) in [
        ("80-", 1, "already"),
        ("-40", 1, "does not begin and end"),
        ("-80", 7, "rs-7"),
    ] {
        let refusal = stage.start_workflow(moving(range, to)).unwrap_err();
        assert!(refusal.to_string().contains(why), "{refusal}");
    }
    stage.start_workflow(moving("-", 1)).unwrap();
    assert!(stage.start_workflow(moving("80-", 0)).is_err());
    stage.act(Action::Cancel).unwrap();
    for set in 0..2 {
        assert!(!stage.workflow().is_finished());
        stage.engine(set, false, |it| it.set_step(Step::Cleaned));
    }
    assert!(stage.workflow().is_finished());
}

#[test]
fn the_cutover_of_a_shard_move_gets_a_longer_timeout_when_many_tables_must_be_renamed() {
    let mut stage = Stage::handing_over();
    stage.engine(0, false, |it| it.remaining_ms = Some(1_000));
    for (wait_ms, phase) in [(3_500, Phase::Switching), (8_000, Phase::Running)] {
        stage.now.unix_ms += wait_ms;
        stage.pass(500, &[]);
        assert_eq!(stage.workflow().phase, phase);
    }
}

#[test]
fn a_replica_serves_no_reads_until_it_has_applied_all_moved_rows() {
    let mut stage = Stage::with_shop(2);
    stage.start_workflow(moving("-80", 1)).unwrap();
    stage.act(Action::Switch).unwrap();
    let applies = |stage: &mut Stage, tablet, position| {
        stage.position(tablet, position, position);
        stage.reports(tablet);
        stage.pass(500, &[]);
        let replicas = &stage.core.publisher.last().unwrap().replica_sets[1].replicas;
        Vec::from_iter(replicas.iter().map(|it| it.healthy))
    };
    applies(&mut stage, 3, "A:1-100,B:1-5");
    applies(&mut stage, 4, "A:1-100,B:1-3");
    assert_eq!(applies(&mut stage, 5, "A:1-100,B:1"), [true, true]);
    stage.engine(0, false, |_| ());
    stage.engine(1, false, |it| it.opened_at = gtids("B:1-3").to_string());
    stage.closes("A:1-10");
    stage.has_applied("A:1-10");
    assert_eq!(applies(&mut stage, 5, "A:1-100,B:1-2"), [true, false]);
    assert_eq!(applies(&mut stage, 5, "A:1-100,B:1-3"), [true, true]);
}
