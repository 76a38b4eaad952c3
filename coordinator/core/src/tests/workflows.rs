//! Tests that a workflow's record follows the primary's reports, and that routing follows the record.

mod moves;

use vt_proto::{
    backups::DAY_MS,
    ids::KeyspaceName,
    wire::{WorkflowAction as Action, WorkflowReport, WorkflowReports, WorkflowStep as Step},
    workflow::{Kind, Pace, Phase, Sharding, UNVERIFIED, Workflow, WorkflowState},
};

use super::{Stage, alias, gtids};
use crate::{
    intent::{self, workflows},
    log::{refusal::Refusal, vschema::BESIDES},
    workflow::{Situation, history, view},
};

fn shop() -> KeyspaceName {
    "shop".parse().unwrap()
}

/// The keyspace's shard ranges at this GTID set. None if they are the same as now.
fn ranges_at(stage: &Stage, set: &str) -> Option<Vec<String>> {
    let state = stage.core.state();
    let later = history::later(history::switches(state, &shop()), |it| {
        it.is_in(&gtids(set))
    });
    let [then, today] =
        [&later[..], &[]].map(|it| history::layout_before(state, &shop(), it).shards);
    (then != today).then(|| then.iter().map(|it| it.range.to_string()).collect())
}

fn sharding() -> Kind {
    Kind::ShardKeyspace(Sharding {
        shards: 4,
        vschema: vec![(BESIDES.to_owned(), r#"{"sharded":true}"#.to_owned())],
        ..Sharding::default()
    })
}

fn altering() -> Kind {
    Kind::AlterTable(vt_proto::workflow::AlterTable {
        table: String::new(),
        statement: "ALTER TABLE t FORCE".to_owned(),
        ..Default::default()
    })
}

impl Stage {
    /// The keyspace `shop` with one shard on each of `sets` replica sets, whose agents can run workflows.
    fn with_shop(sets: u32) -> Self {
        let mut stage = Stage::empty().with_stable(sets);
        let (state, names) = (
            stage.core.state(),
            Vec::from_iter((0..sets).map(super::set_name)),
        );
        let created = match sets {
            1 => intent::create_keyspace(state, &shop(), None, "shop", stage.now),
            _ => intent::create_sharded_keyspace(state, &shop(), sets, &names, "shop", stage.now),
        };
        stage.submit(created.unwrap()).unwrap();
        for index in 0..3 * sets {
            stage.report(index).workflows = Some(Box::default());
        }
        stage.everybody_reports();
        stage
    }

    fn start_workflow(&mut self, kind: Kind) -> Result<(), Refusal> {
        let (state, id) = (self.core.state(), format!("start-{}", self.index));
        let workflow = workflows::draft(state, &shop(), kind, self.now)?;
        self.submit(workflows::start(
            state,
            self.core.health(),
            workflow,
            &id,
            self.now,
        )?)
        .map(drop)
    }

    fn workflow(&self) -> &Workflow {
        &self
            .core
            .state()
            .workflows
            .values()
            .next_back()
            .unwrap()
            .value
    }

    fn act(&mut self, action: Action) -> Result<(), Refusal> {
        self.request(action, false)
    }

    fn request(&mut self, action: Action, force: bool) -> Result<(), Refusal> {
        let request = workflows::Request {
            name: self.workflow().name(),
            action,
            force,
            pace: Pace::Normal,
        };
        let id = format!("act-{}", self.index);
        self.submit(workflows::change(
            self.core.state(),
            self.core.health(),
            &request,
            &id,
            self.now,
        )?)
        .map(drop)
    }

    /// Makes a set's primary report that the workflow's copy is complete. `change` edits the report before it is sent.
    fn engine(&mut self, set: u32, switched: bool, change: impl FnOnce(&mut WorkflowReport)) {
        let mut report = WorkflowReport {
            id: self.workflow().id,
            order: self.workflow().order,
            step: Step::Following.into(),
            switched: Some(switched),
            switch_gtid: gtids(&format!("A:{}", 10 * (self.workflow().switches.len() + 1)))
                .to_string(),
            diff: 1,
            ..WorkflowReport::default()
        };
        change(&mut report);
        self.report(3 * set).workflows = Some(Box::new(WorkflowReports {
            shards: Vec::new(),
            reports: vec![report],
        }));
        self.reports(3 * set);
    }

    /// The number of shards that routers know, and whether they hold statements.
    fn routed(&self) -> (usize, bool) {
        let published = self.core.publisher.last().unwrap();
        assert_eq!(published.keyspaces, self.scratch_routes().keyspaces);
        let keyspace = published.keyspace("shop").unwrap();
        assert_eq!(keyspace.vschema.is_some(), keyspace.shards.len() > 1);
        (keyspace.shards.len(), keyspace.is_held())
    }

    fn switching(kind: Kind) -> Self {
        let mut stage = Stage::with_shop(1);
        stage.now.unix_ms += DAY_MS;
        stage.start_workflow(kind).unwrap();
        stage.act(Action::Switch).unwrap();
        stage.engine(0, false, |_| ());
        assert_eq!(stage.workflow().phase, Phase::Switching);
        stage
    }
}

#[test]
fn the_outcome_of_a_workflow_cutover_is_unknown_until_its_unreachable_primary_reports() {
    let in_doubt = |stage: &Stage| {
        stage
            .scratch_routes()
            .keyspace("shop")
            .unwrap()
            .is_in_doubt()
    };
    for (switched, shards) in [(false, 1), (true, 4)] {
        let mut stage = Stage::switching(sharding());
        stage.pass(4_000, &[0]);
        assert!(in_doubt(&stage) && stage.routed() == (1, false));
        stage.act(Action::Switch).unwrap();
        assert!(in_doubt(&stage));
        stage.engine(0, switched, |_| ());
        assert!(!in_doubt(&stage) && stage.routed().0 == shards);
    }
}

#[test]
fn a_failed_cutover_is_retried_even_if_the_clock_was_set_back() {
    let mut stage = Stage::switching(sharding());
    stage.engine(0, false, |it| it.switch_failure = "blocked".to_owned());
    stage.engine(0, false, |_| ());
    assert_eq!(stage.workflow().phase, Phase::Running);
    stage.now.unix_ms -= 600_000;
    stage.engine(0, false, |_| ());
    assert_eq!(stage.workflow().phase, Phase::Switching);
}

#[test]
fn routing_changes_only_when_the_primary_has_completed_the_cutover() {
    let mut stage = Stage::switching(sharding());
    assert_eq!(stage.routed(), (1, true));
    assert!(stage.core.desired(&alias(0)).unwrap().workflows.is_some());
    assert!(stage.core.desired(&alias(1)).unwrap().workflows.is_none());
    stage.engine(0, true, |it| it.order -= 1);
    assert_eq!(stage.routed(), (1, true));
    stage.engine(0, true, |_| ());
    assert_eq!(stage.routed(), (4, false));
    assert!(stage.act(Action::Cancel).is_err());
    stage.act(Action::Back).unwrap();
    stage.engine(0, true, |_| ());
    assert_eq!(stage.routed(), (4, true));
    stage.engine(0, false, |_| ());
    assert_eq!(stage.routed(), (1, false));
    let shards_at = |set: &str| ranges_at(&stage, set).map(|it| it.len());
    assert_eq!(
        ["A:1-9", "A:1-10", "A:1-19", "A:1-20"].map(shards_at),
        [None, Some(4), Some(4), None]
    );
}

#[test]
fn a_sharded_keyspace_can_be_resharded_and_its_earlier_shard_layouts_are_remembered() {
    let mut stage = Stage::switching(sharding());
    stage.engine(0, true, |_| ());
    stage.act(Action::Complete).unwrap();
    stage.engine(0, true, |it| it.set_step(Step::Cleaned));
    let refusal = stage.start_workflow(sharding()).unwrap_err();
    assert!(refusal.to_string().contains("sharded already"));
    let vschema = r#"{"sharded":true,"vindexes":{"hash":{"type":"hash"}}}"#;
    let again = Kind::ShardKeyspace(Sharding {
        vschema: vec![(BESIDES.to_owned(), vschema.to_owned())],
        ..Sharding::default()
    });
    stage.start_workflow(again.clone()).unwrap();
    let orders = stage.core.desired(&alias(0)).unwrap().workflows.unwrap();
    let order = &orders.orders[0];
    assert_eq!(order.schemas[1], "shop$40_80");
    assert!(order.vschema.contains("hash") && order.vschema_before.contains("sharded"));
    let first_shards = |stage: &Stage| {
        ["A:1-9", "A:1-19", "A:1-29", "A:1-30"]
            .map(|set| ranges_at(stage, set).map_or("today".to_owned(), |it| it[0].clone()))
    };
    for (action, forward, gtid, past) in [
        (Action::Switch, true, "A:20", ["-", "-40", "today", "today"]),
        (
            Action::Back,
            false,
            "A:30",
            ["-", "today", "-4000", "today"],
        ),
    ] {
        stage.act(action).unwrap();
        stage.engine(0, !forward, |_| ());
        stage.engine(0, forward, |it| it.switch_gtid = gtids(gtid).to_string());
        assert_eq!(stage.routed(), (4, false));
        assert_eq!(first_shards(&stage), past);
    }
    let refusal = Stage::with_shop(2).start_workflow(again).unwrap_err();
    assert!(refusal.to_string().contains("several replica sets"));
}

#[test]
fn a_workflow_cuts_over_only_when_the_target_tables_and_the_replicas_have_caught_up() {
    let obstacles: [fn(&mut WorkflowReport); 4] = [
        |it| it.set_step(Step::Comparing),
        |it| it.diff = 0,
        |it| it.lag_ms = 10_000,
        |it| it.waits_for = "rights".to_owned(),
    ];
    let mut stage = Stage::with_shop(1);
    stage.start_workflow(sharding()).unwrap();
    stage.act(Action::Switch).unwrap();
    for obstacle in obstacles {
        stage.engine(0, false, obstacle);
        assert_eq!(stage.routed(), (1, false));
    }
    stage.replication(1).lag_ms = Some(5_000);
    stage.reports(1);
    stage.engine(0, false, |_| ());
    assert_eq!(stage.routed(), (1, false));
}

#[test]
fn a_workflow_keeps_its_progress_until_the_primary_answers_a_request_to_switch() {
    for (lag_ms, reason) in [
        (60_000, "the copy is behind"),
        (0, "a primary has not answered the request yet"),
    ] {
        let mut stage = Stage::with_shop(1);
        stage.start_workflow(sharding()).unwrap();
        stage.engine(0, false, |it| (it.rows_done, it.lag_ms) = (7, lag_ms));
        stage.act(Action::Switch).unwrap();
        stage.reports(0);
        let shown = view(Situation {
            state: stage.core.state(),
            health: stage.core.health(),
            now: stage.now,
            workflow: stage.workflow(),
        });
        let progress = shown.progress.unwrap();
        assert_eq!(shown.state, WorkflowState::CatchingUp.to_string());
        assert_eq!((progress.rows_done, &*progress.waits_for), (7, reason));
        assert_eq!(stage.workflow().phase, Phase::Running);
    }
}

#[test]
fn a_failed_cutover_lets_routers_resume_queries_and_is_retried_later() {
    let mut stage = Stage::switching(sharding());
    stage.engine(0, false, |it| it.switch_failure = "locked".to_owned());
    stage.engine(0, false, |_| ());
    assert_eq!(stage.routed(), (1, false));
    stage.now.unix_ms += 1_000;
    stage.engine(0, false, |_| ());
    assert_eq!(stage.routed(), (1, true));
}

#[test]
fn routing_follows_a_cutover_that_completes_late_even_after_a_timeout_and_a_cancel() {
    let mut stage = Stage::switching(sharding());
    stage.pass(4_000, &[0]);
    assert_eq!(stage.routed(), (1, false));
    stage.act(Action::Cancel).unwrap();
    stage.engine(0, true, |_| ());
    assert_eq!(
        (stage.routed(), stage.workflow().phase),
        ((4, false), Phase::Running)
    );
}

#[test]
fn a_schema_change_cut_over_on_only_some_shards_cannot_be_cancelled_and_continues() {
    let mut stage = Stage::with_shop(2);
    stage.start_workflow(altering()).unwrap();
    stage.act(Action::Switch).unwrap();
    (0..2).for_each(|set| stage.engine(set, false, |_| ()));
    stage.engine(0, true, |_| ());
    stage.engine(1, false, |it| it.switch_failure = "locked".to_owned());
    stage.act(Action::Postpone).unwrap();
    assert!(stage.act(Action::Cancel).is_err());
    (0..2).for_each(|set| stage.engine(set, set == 0, |_| ()));
    assert!(stage.act(Action::Cancel).is_err());
    stage.now.unix_ms += 1_000;
    stage.everybody_reports();
    (0..2).for_each(|set| stage.engine(set, true, |_| ()));
    assert!(stage.workflow().switched);
}

#[test]
fn a_schema_change_can_be_reverted_for_one_day() {
    let mut stage = Stage::switching(altering());
    let ddl = |stage: &Stage, sql: &str| {
        intent::apply_schema(
            stage.core.state(),
            stage.core.health(),
            &shop(),
            vec![sql.to_owned()],
            "ddl",
            stage.now,
        )
        .is_ok()
    };
    assert!(!ddl(&stage, "DROP TABLE t") && ddl(&stage, "DROP TABLE u"));
    assert!(stage.start_workflow(altering()).is_err() && stage.start_workflow(sharding()).is_err());
    stage.engine(0, true, |_| ());
    assert!(ddl(&stage, "DROP TABLE t"));
    for (passed_ms, phase) in [(DAY_MS - 1, Phase::Running), (1, Phase::Cleaning)] {
        stage.now.unix_ms += passed_ms;
        stage.engine(0, true, |_| ());
        assert_eq!(stage.workflow().phase, phase);
    }
    stage.engine(0, true, |it| it.set_step(Step::Cleaned));
    assert!(
        stage.workflow().is_finished()
            && stage.core.desired(&alias(0)).unwrap().workflows.is_none()
    );
}

#[test]
fn a_workflow_fails_if_disk_space_is_short() {
    let mut stage = Stage::with_shop(1);
    stage.report(2).disk_free_bytes = Some(1 << 30);
    stage.reports(2);
    stage.start_workflow(sharding()).unwrap();
    stage.engine(0, false, |it| {
        (it.step, it.rows_total, it.bytes_total) = (Step::Copying.into(), 9, 1 << 30)
    });
    assert!(
        stage
            .workflow()
            .error
            .as_ref()
            .unwrap()
            .contains("zone1-102 has 1")
    );
}

#[test]
fn after_a_failed_verification_the_old_tables_are_dropped_only_with_the_force_option() {
    for phase in [Phase::Running, Phase::Cleaning] {
        let mut stage = Stage::switching(altering());
        stage.engine(0, true, |_| ());
        if phase == Phase::Cleaning {
            stage.act(Action::Complete).unwrap();
        }
        for passed_ms in [0, DAY_MS] {
            stage.now.unix_ms += passed_ms;
            stage.engine(0, true, |it| it.error = format!("{UNVERIFIED}: row 7"));
            assert!(stage.workflow().is_unverified() && stage.workflow().phase == phase);
        }
        let refusal = stage.act(Action::Complete).unwrap_err().to_string();
        assert!(refusal.contains("row 7") && refusal.contains("--force"));
        assert!(stage.act(Action::Back).is_err());
        stage.request(Action::Complete, true).unwrap();
        let workflow = stage.workflow();
        assert!(workflow.force && workflow.phase == Phase::Cleaning && workflow.error.is_none());
    }
}

#[test]
fn a_forced_cutover_that_was_withdrawn_does_not_make_the_later_cleanup_forced() {
    let ends: [fn(&mut Stage); 3] = [
        |it| it.act(Action::Complete).unwrap(),
        |it| it.engine(0, true, |it| it.table_changed = true),
        |it| it.start_workflow(altering()).unwrap(),
    ];
    for end in ends {
        let mut stage = Stage::switching(altering());
        stage.engine(0, true, |_| ());
        stage.request(Action::Back, true).unwrap();
        stage.act(Action::Postpone).unwrap();
        end(&mut stage);
        let first = &stage.core.state().workflows.values().next().unwrap().value;
        assert_eq!((first.phase, first.force), (Phase::Cleaning, false));
    }
}
