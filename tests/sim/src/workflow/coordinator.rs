//! The simulated coordinator of a workflow, using production code. A proposal may commit late, even under a new leader.

use std::collections::VecDeque;

use vt_coordinator_core::{
    event::Now,
    health::Health,
    intent::{self, workflows},
    log::{
        apply::apply,
        command::Command,
        format,
        state::{State, Versioned},
        vschema::BESIDES,
    },
    workflow::{self, Situation},
};
use vt_proto::{
    epoch::{Epoch, Generation, Revision},
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName},
    report::{GtidPosition, MysqldState, Replication, Report, ThreadState},
    topology::{Durability, Phase as SetPhase, ReplicaSet},
    wire::{self, MoveMethod, WorkflowAction, WorkflowOrder, WorkflowReport, WorkflowReports},
    workflow::{Kind, Pace, Workflow},
};

use super::Scenario;

/// The number of tablets in each replica set.
pub const TABLETS: usize = 3;

pub struct Coordinator {
    pub state: State,
    health: Health,
    keyspace: KeyspaceName,
    sets: Vec<ReplicaSetName>,
    /// Pending proposals, each with the time at which it commits.
    proposals: VecDeque<(u64, Command)>,
    requests: u64,
}

fn at(now_ms: u64) -> Now {
    Now {
        monotonic_ms: now_ms,
        unix_ms: now_ms,
    }
}

fn position(executed: &GtidSet) -> GtidPosition {
    GtidPosition {
        executed: executed.clone(),
        received: executed.clone(),
    }
}

/// The request that starts the scenario's workflow. It is converted from protobuf, as a real request is.
fn requested(scenario: Scenario) -> Kind {
    use wire::workflow::Kind::{AlterTable, MoveShards, ShardKeyspace};
    let sharding = |shards, vschema| wire::ShardKeyspace {
        shards,
        vschema,
        ..Default::default()
    };
    let split = |shards| wire::ShardKeyspace {
        is_split: true,
        shards_before: vec!["-80".to_owned()],
        ..sharding(shards, Vec::new())
    };
    let moved = |range: &str, method: MoveMethod| wire::MoveShards {
        ranges: vec![range.to_owned()],
        from: "set-0".to_owned(),
        to: "set-1".to_owned(),
        method: method.into(),
        ..Default::default()
    };
    let sharded = wire::VschemaPart {
        table: BESIDES.to_owned(),
        spec_json: r#"{"sharded":true}"#.to_owned(),
    };
    let kind = match scenario {
        Scenario::Alter | Scenario::AlterOnTwoSets => {
            AlterTable(wire::AlterTable::of("ALTER TABLE t FORCE"))
        }
        Scenario::Sharding => ShardKeyspace(sharding(2, vec![sharded])),
        Scenario::Resharding => ShardKeyspace(sharding(3, Vec::new())),
        Scenario::Split => ShardKeyspace(split(2)),
        Scenario::Merge => ShardKeyspace(split(1)),
        Scenario::MoveByCopy => MoveShards(moved("-80", MoveMethod::Copy)),
        Scenario::MoveByClone => MoveShards(moved("-", MoveMethod::Clone)),
        Scenario::MoveTables => MoveShards(wire::MoveShards {
            to_keyspace: "stock".to_owned(),
            tables: vec!["t".to_owned()],
            ..moved("-", MoveMethod::Copy)
        }),
    };
    let record = wire::Workflow {
        keyspace: "shop".to_owned(),
        kind: Some(kind),
        ..Default::default()
    };
    Workflow::try_from(record).expect("a valid request").kind
}

impl Coordinator {
    /// Creates two replica sets, whose primaries have the GTID sets `executed`, and starts the workflow.
    pub fn new(scenario: Scenario, executed: &[GtidSet; 2]) -> Self {
        let names = (0..2).map(|it| format!("set-{it}").parse().expect("a valid name"));
        let mut own = Self {
            state: State {
                format: format::NEWEST,
                ..State::new("simulated".to_owned())
            },
            health: Health::default(),
            keyspace: "shop".parse().expect("a valid name"),
            sets: names.collect(),
            proposals: VecDeque::new(),
            requests: 0,
        };
        for (set, executed) in executed.iter().enumerate() {
            own.add_replica_set(set);
            own.hear(set, 1, Vec::new(), Some(executed), 0);
        }
        let (state, keyspace, sets) = (&own.state, &own.keyspace, &own.sets);
        let sharded = |shards, sets| {
            intent::create_sharded_keyspace(state, keyspace, shards, sets, "create", at(0))
        };
        let created = match scenario {
            Scenario::AlterOnTwoSets => sharded(2, sets),
            Scenario::Resharding | Scenario::Split | Scenario::MoveByCopy => sharded(2, &sets[..1]),
            Scenario::Merge => sharded(4, &sets[..1]),
            _ => intent::create_keyspace(state, keyspace, sets.first(), "create", at(0)),
        };
        own.commit(&created.expect("a new keyspace"));
        if scenario == Scenario::MoveTables {
            let (name, set) = ("stock".parse().expect("a valid name"), own.sets.last());
            let created = intent::create_keyspace(&own.state, &name, set, "target", at(0));
            own.commit(&created.expect("a new keyspace"));
        }
        let started = workflows::draft(&own.state, &own.keyspace, requested(scenario), at(0))
            .and_then(|it| workflows::start(&own.state, &own.health, it, "start", at(0)));
        own.commit(&started.expect("a valid workflow"));
        own
    }

    fn add_replica_set(&mut self, set: usize) {
        let durability = Durability::SemiSync {
            acks: 1,
            cross_cell: false,
        };
        let value = ReplicaSet::forming(self.sets[set].clone(), durability);
        let revision = Revision(1);
        let sets = &mut self.state.replica_sets;
        sets.insert(value.name.clone(), Versioned { value, revision });
        for number in 0..TABLETS {
            let value = self.primary(set, number as u64).tablet;
            let tablets = &mut self.state.tablets;
            tablets.insert(value.alias.clone(), Versioned { value, revision });
        }
        self.set_primary(set, Some(1));
    }

    /// Applies a command. One that conflicts with an earlier change is refused, and changes nothing.
    fn commit(&mut self, command: &Command) {
        let index = self.state.applied + 1;
        let _ = apply(&mut self.state, index, command);
    }

    pub fn workflow(&self) -> &Workflow {
        &self
            .state
            .workflows
            .values()
            .next()
            .expect("a workflow")
            .value
    }

    fn primary(&self, set: usize, epoch: u64) -> Report {
        let mut report = crate::report::first_report("main");
        report.tablet.alias = format!("zone1-{}", 100 * (set + 1) + epoch as usize % TABLETS)
            .parse()
            .expect("a valid alias");
        report.tablet.replica_set = self.sets[set].clone();
        (report.promised, report.serving) = (Epoch(epoch), Some(Epoch(epoch)));
        report
    }

    /// Records the new primary after a failover, or with `None` the start of the failover.
    pub fn set_primary(&mut self, set: usize, epoch: Option<u64>) {
        let primary = epoch.map(|it| self.primary(set, it).tablet.alias);
        let record = self.state.replica_sets.get_mut(&self.sets[set]);
        let Versioned { value, revision } = record.expect("a known set");
        // Advance the record's revision as a commit would, so that proposals based on the old one are refused.
        self.state.applied += 1;
        *revision = Revision(self.state.applied);
        value.phase = epoch.map_or(SetPhase::Forming, |_| SetPhase::Stable);
        (value.epoch, value.primary) = (epoch.map_or(value.epoch, Epoch), primary);
    }

    pub fn epoch(&self, set: usize) -> u64 {
        self.state.replica_sets[&self.sets[set]].value.epoch.0
    }

    /// Simulates a change of leader: the new one has no agent reports yet.
    pub fn change_leader(&mut self, now_ms: u64) {
        self.health.restart(at(now_ms), 0);
    }

    pub fn hear(
        &mut self,
        set: usize,
        epoch: u64,
        reports: Vec<WorkflowReport>,
        executed: Option<&GtidSet>,
        now_ms: u64,
    ) {
        let mut report = self.primary(set, epoch);
        report.gtid = executed.map(position);
        report.workflows = Some(Box::new(WorkflowReports {
            shards: Vec::new(),
            reports,
        }));
        self.health.report(at(now_ms), report);
    }

    /// Handles the report of a tablet that clones the first replica set. `generation` identifies its last order.
    pub fn hear_clone(
        &mut self,
        number: usize,
        generation: u64,
        executed: &GtidSet,
        is_replicating: bool,
        now_ms: u64,
    ) {
        let mut report = self.primary(1, number as u64);
        (report.promised, report.serving) = (Epoch(1), None);
        (report.generation, report.mysqld) = (Generation(generation), MysqldState::Running);
        report.gtid = Some(position(executed));
        report.replication = Some(Replication {
            source: report.tablet.mysql.clone(),
            io: if is_replicating {
                ThreadState::On
            } else {
                ThreadState::Off
            },
            sql: ThreadState::On,
            heartbeat_age_ms: None,
            lag_ms: Some(0),
            error: None,
            source_uuid: None,
            stuck: false,
            applier_error: None,
        });
        self.health.report(at(now_ms), report);
    }

    pub fn order(&self, set: usize) -> Option<WorkflowOrder> {
        let set = &self.state.replica_sets[&self.sets[set]].value;
        workflow::orders(&self.state, set, set.primary.as_ref()?)?
            .orders
            .pop()
    }

    /// The MySQL schema names of the keyspace's shards.
    pub fn schemas(&self) -> Vec<String> {
        let shards = self.state.shards_in(&self.keyspace);
        shards.map(|it| it.value.schema_name()).collect()
    }

    /// Whether routers are told to hold the statements for the workflow's tables.
    pub fn holds(&self) -> bool {
        let routes = workflow::routes(&self.state, &self.keyspace);
        routes.iter().any(|it| it.holds || it.holds_moving)
    }

    /// The replica set to which routers are told to send the statements for the table of the first shard.
    pub fn home(&self) -> usize {
        let rules = workflow::routing_rules(&self.state, &self.keyspace);
        let first = self.state.shards_in(&self.keyspace).next();
        let has_left = first.is_some_and(|it| it.value.replica_set == self.sets[1]);
        usize::from(has_left || rules.is_some_and(|it| it.contains("stock.t")))
    }

    fn request_id(&mut self) -> String {
        self.requests += 1;
        format!("request-{}", self.requests)
    }

    /// Submits an operator's request for the workflow, which may be refused.
    pub fn ask(&mut self, action: WorkflowAction, now_ms: u64, delay_ms: u64) {
        let request = workflows::Request {
            name: "1".to_owned(),
            action,
            force: false,
            pace: Pace::Normal,
        };
        let id = self.request_id();
        let command = workflows::change(&self.state, &self.health, &request, &id, at(now_ms));
        self.proposals
            .extend(command.ok().map(|it| (now_ms + delay_ms, it)));
    }

    /// Commits the proposals that are due, and proposes the next step. Returns the commits' event messages.
    pub fn lead(&mut self, now_ms: u64, delay_ms: u64) -> Vec<String> {
        let mut messages = Vec::new();
        while let Some((_, command)) = self.proposals.pop_front_if(|it| it.0 <= now_ms) {
            let before = self.workflow().order;
            self.commit(&command);
            let events = command
                .events
                .into_iter()
                .filter(|_| self.workflow().order != before);
            messages.extend(events.map(|it| it.message));
        }
        self.health.tick(at(now_ms));
        let situation = Situation {
            state: &self.state,
            health: &self.health,
            now: at(now_ms),
            workflow: self.workflow(),
        };
        if let Some((changes, event)) = workflow::decide(situation) {
            let command = Command::new(self.request_id(), changes, vec![event]);
            self.proposals.push_back((now_ms + delay_ms, command));
        }
        messages
    }
}
