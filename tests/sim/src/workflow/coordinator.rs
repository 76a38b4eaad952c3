//! The coordinators' records, with the production decisions. A proposal commits late, or after its leader has gone.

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
    epoch::{Epoch, Revision},
    ids::{KeyspaceName, ReplicaSetName},
    report::Report,
    topology::{Durability, Phase as SetPhase, ReplicaSet},
    wire::{WorkflowAction, WorkflowOrder, WorkflowReport, WorkflowReports},
    workflow::{Kind, Pace, Sharding, Workflow},
};

pub struct Coordinator {
    pub state: State,
    health: Health,
    keyspace: KeyspaceName,
    sets: Vec<ReplicaSetName>,
    /// Each with the time at which it commits.
    proposals: VecDeque<(u64, Command)>,
    requests: u64,
}

/// What a router knows of the keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    pub is_switched_to_shards: bool,
    pub holds: bool,
}

fn at(now_ms: u64) -> Now {
    Now {
        monotonic_ms: now_ms,
        unix_ms: now_ms,
    }
}

impl Coordinator {
    /// With a workflow that has just started. A sharding has one replica set.
    pub fn new(sets: usize, is_sharding: bool) -> Self {
        let names = (0..sets).map(|it| format!("set-{it}").parse().expect("a valid name"));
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
        for set in 0..sets {
            let value = ReplicaSet::forming(
                own.sets[set].clone(),
                Durability::SemiSync {
                    acks: 1,
                    cross_cell: false,
                },
            );
            own.state.replica_sets.insert(
                value.name.clone(),
                Versioned {
                    value,
                    revision: Revision(1),
                },
            );
            own.set_primary(set, Some(1));
        }
        let (state, keyspace) = (&own.state, &own.keyspace);
        let created = match sets {
            1 => intent::create_keyspace(state, keyspace, None, "create", at(0)),
            _ => intent::create_sharded_keyspace(
                state,
                keyspace,
                sets as u32,
                &own.sets,
                "create",
                at(0),
            ),
        };
        own.commit(&created.expect("a new keyspace"));
        let kind = match is_sharding {
            true => Kind::ShardKeyspace(Sharding {
                shards: 2,
                vschema: vec![(BESIDES.to_owned(), r#"{"sharded":true}"#.to_owned())],
                ..Sharding::default()
            }),
            false => Kind::AlterTable {
                table: String::new(),
                statement: "ALTER TABLE t FORCE".to_owned(),
            },
        };
        let draft =
            workflows::draft(&own.state, &own.keyspace, kind, at(0)).expect("a valid workflow");
        let event = workflow::event(
            &draft,
            at(0),
            vt_proto::audit::EventKind::WorkflowStarted,
            "was started",
        );
        own.commit(&Command::new(
            "start".to_owned(),
            workflow::changes(&own.state, draft),
            vec![event],
        ));
        own
    }

    /// A command that another one has overtaken is refused, and changes nothing.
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
        report.tablet.alias = format!("zone1-{}", 100 * (set + 1) + epoch as usize % 3)
            .parse()
            .expect("a valid alias");
        report.tablet.replica_set = self.sets[set].clone();
        (report.promised, report.serving) = (Epoch(epoch), Some(Epoch(epoch)));
        report
    }

    /// The outcome of a failover, or with None its start.
    pub fn set_primary(&mut self, set: usize, epoch: Option<u64>) {
        let primary = epoch.map(|it| self.primary(set, it).tablet.alias);
        let record = &mut self
            .state
            .replica_sets
            .get_mut(&self.sets[set])
            .expect("a known set")
            .value;
        record.phase = if epoch.is_some() {
            SetPhase::Stable
        } else {
            SetPhase::Establishing
        };
        (record.epoch, record.primary) = (epoch.map_or(record.epoch, Epoch), primary);
    }

    /// A new leader has heard nobody.
    pub fn change_leader(&mut self, now_ms: u64) {
        self.health.restart(at(now_ms));
    }

    pub fn hear(&mut self, set: usize, epoch: u64, reports: Vec<WorkflowReport>, now_ms: u64) {
        let mut report = self.primary(set, epoch);
        report.workflows = Some(Box::new(WorkflowReports {
            shards: Vec::new(),
            reports,
        }));
        self.health.report(at(now_ms), report);
    }

    pub fn order(&self, set: usize) -> Option<WorkflowOrder> {
        let set = &self.state.replica_sets[&self.sets[set]].value;
        workflow::orders(&self.state, set, set.primary.as_ref()?)?
            .orders
            .pop()
    }

    pub fn routing(&self) -> Routing {
        Routing {
            is_switched_to_shards: self.state.shards_in(&self.keyspace).count() > self.sets.len(),
            holds: workflow::routes(&self.state, &self.keyspace)
                .iter()
                .any(|it| it.holds),
        }
    }

    fn request_id(&mut self) -> String {
        self.requests += 1;
        format!("request-{}", self.requests)
    }

    /// An operator's request, which may be refused.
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

    /// Commits what is due, and proposes the next step. Returns the messages of the commits.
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
