//! The state of the simulation, its event queue and its main loop.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use vt_agent_core::Action;
use vt_coordinator_core::{
    failover::{OWN_FAULT, membership::forming_set},
    log::{
        command::{Change, Command, RecordValue},
        state::State,
    },
};
use vt_proto::{
    desired::Desired,
    epoch::{Epoch, Incarnation, Revision},
    ids::{CellName, ReplicaSetName, TabletAlias},
    report::Report,
    routing::{RoutingSnapshot, RoutingUpdate},
    topology::{Durability, Endpoint, Tablet, TabletKind},
};

use super::{
    FAULTS_END_MS, LIVENESS_MS,
    coordinators::{Log, MEMBERS, Member},
    disk,
    faults::{CELLS, Fault, Focus, Kind, beside, schedule},
    host::Host,
    mysqld::{Transaction, What},
    network::{Network, Node},
    plan::{Plan, Seen},
    sabotage::Sabotage,
};
use crate::random::Random;
use crate::{
    check::{
        Violation, acked_writes::AckedWrites, acknowledgements::Acknowledgements, deposed::Deposed,
        epochs::Epochs, one_primary::OnePrimary, routing::Routing, same_state::SameState,
    },
    runs::RunResult,
};

/// Only this many of the last trace lines are kept, because the end of a run is the most informative.
const TRACE_LINES_MAX: usize = 400;
/// The first port of mysqld; the host's index is added.
pub const FIRST_PORT: u16 = 3300;

const READ_ONLY_LEAVES_MS: u64 = 5_000;

/// An event in the simulation's queue.
#[derive(Clone, Debug)]
pub(super) enum SimEvent {
    AgentTurn {
        host: usize,
        life: u64,
    },
    AgentStart {
        host: usize,
    },
    ActionDone {
        host: usize,
        life: u64,
        action: Action,
        promised: Epoch,
        incarnation: Incarnation,
    },
    MysqldReady {
        host: usize,
        incarnation: Incarnation,
    },
    IoStep {
        host: usize,
    },
    ApplyStep {
        host: usize,
    },
    Relay {
        host: usize,
        source: usize,
        connection: u64,
        /// The sequence number of this transaction on its connection.
        order: u64,
        transaction: Transaction,
    },
    Ack {
        source: usize,
        incarnation: Incarnation,
        replica: usize,
        connection: Option<u64>,
        transaction: Transaction,
    },
    Client,
    CoordinatorTurn {
        member: usize,
        life: u64,
    },
    CatchUp {
        member: usize,
    },
    Election,
    Commit {
        term: u64,
    },
    ReportArrives {
        member: usize,
        life: u64,
        host: usize,
        connection: u64,
        report: Box<Report>,
    },
    StreamEnds {
        member: usize,
        life: u64,
        host: usize,
        connection: u64,
    },
    DesiredArrives {
        host: usize,
        life: u64,
        connection: u64,
        desired: Box<Desired>,
    },
    PaceArrives {
        host: usize,
        connection: u64,
        pace: vt_proto::wire::ReportPace,
    },
    WritesGoOn {
        host: usize,
        since_ms: u64,
    },
    RoutingArrives {
        host: usize,
        update: RoutingUpdate,
    },
    FaultBegins {
        index: usize,
    },
    FaultEnds {
        index: usize,
    },
    Heal,
    Look,
}

/// The whole state of the simulation.
pub(super) struct World {
    pub(super) now_ms: u64,
    queue: BTreeMap<(u64, u64), SimEvent>,
    sequence: u64,
    pub(super) random: Random,
    pub(super) client_random: Random,
    pub(super) network: Network,
    pub(super) hosts: Vec<Host>,
    pub(super) routers: Vec<Arc<RoutingSnapshot>>,
    pub(super) members: Vec<Member>,
    /// The number of the open stream between each coordinator and agent, keyed by (coordinator, host).
    pub(super) streams: BTreeMap<(usize, usize), u64>,
    pub(super) log: Log,
    /// The state after applying all committed log entries.
    pub(super) committed: State,
    pub(super) set: ReplicaSetName,
    pub(super) faults: Vec<Fault>,
    pub(super) only_faults: Option<Vec<usize>>,
    pub(super) focus: Focus,
    pub(super) sabotage: Option<Sabotage>,
    pub(super) next_value: u64,
    pub(super) healed_ms: Option<u64>,
    pub(super) acknowledged_since_heal: bool,
    /// The time at which each host last acknowledged a client's write.
    pub(super) acknowledged_ms: BTreeMap<usize, u64>,
    /// How often writes had to move to another tablet because of a disk fault.
    pub(super) moved: usize,
    pub(super) quiet_reports: usize,
    pub(super) one_primary: OnePrimary,
    pub(super) acked_writes: AckedWrites,
    pub(super) acknowledgements: Acknowledgements,
    pub(super) deposed: Deposed,
    pub(super) epochs: Epochs,
    pub(super) same_state: SameState,
    /// The routing checker; present only in a run with a sharded keyspace.
    pub(super) routing: Option<Routing>,
    pub(super) violation: Option<Violation>,
    pub(super) done_ms: Option<u64>,
    tracing: bool,
    pub(super) trace: VecDeque<String>,
}

/// Executes one run to its end.
pub(super) fn run(plan: &Plan) -> RunResult<Seen> {
    let mut world = World::bare(plan);
    if plan.sharded {
        world.add_second_set();
    }
    world.begin();
    while world.violation.is_none() && world.done_ms.is_none() {
        if !world.go_on() {
            world.violation = Some("nothing happens any more".to_owned());
        }
    }
    world.outcome()
}

/// Creates the hosts. The last one is an rdonly tablet if the plan asks for one.
fn hosts(plan: &Plan, count: usize, set: &ReplicaSetName) -> Vec<Host> {
    let mut hosts: Vec<Host> = (0..count)
        .map(|index| {
            let mut tablet = tablet(index, set);
            if plan.focus == Focus::Cells {
                let alias = format!("{}-{}", cell_name(index % CELLS), 100 + index);
                tablet.alias = alias.parse().expect("an alias");
            }
            Host::new(index, tablet)
        })
        .collect();
    if plan.read_only {
        hosts[count - 1].tablet.kind = TabletKind::Rdonly;
    }
    hosts
}

impl World {
    /// A simulation with no events scheduled yet.
    pub(super) fn bare(plan: &Plan) -> Self {
        let mut random = Random::new(plan.seed);
        let set: ReplicaSetName = "rs-1".parse().expect("a name");
        let count = *random.pick(&[2usize, 3, 3, 3, 4, 5]);
        let acks = if count >= 4 && random.chance(50) {
            2
        } else {
            1
        };
        let count = count + usize::from(plan.read_only);
        let mut faults = schedule(
            &mut random.fork("faults"),
            plan.focus,
            count,
            MEMBERS,
            FAULTS_END_MS,
        );
        faults.extend(beside(plan.seed, plan.focus, count, MEMBERS));
        let mut members_random = random.fork("members");
        let members: Vec<Member> = (0..MEMBERS)
            .map(|_| Member::new(&mut members_random, if plan.quiet { 1 } else { usize::MAX }))
            .collect();
        let mut log = Log::default();
        log.entries.extend((acks > 1).then(|| policy(&set, acks)));
        let committed = members[0].snapshot.clone();
        let mut world = Self {
            now_ms: 0,
            queue: BTreeMap::new(),
            sequence: 0,
            network: Network::new(random.fork("network")),
            client_random: random.fork("clients"),
            random: random.fork("world"),
            routers: vec![Arc::default(); count],
            hosts: hosts(plan, count, &set),
            members,
            streams: BTreeMap::new(),
            log,
            committed,
            set,
            faults,
            only_faults: plan.run_options.only_faults.clone(),
            focus: plan.focus,
            sabotage: plan.sabotage,
            next_value: 0,
            healed_ms: None,
            acknowledged_since_heal: false,
            acknowledged_ms: BTreeMap::new(),
            moved: 0,
            quiet_reports: 0,
            one_primary: OnePrimary::default(),
            acked_writes: AckedWrites::default(),
            acknowledgements: Acknowledgements::default(),
            deposed: Deposed::default(),
            epochs: Epochs::default(),
            same_state: SameState::default(),
            routing: None,
            violation: None,
            done_ms: None,
            tracing: plan.run_options.aloud,
            trace: VecDeque::new(),
        };
        // Disk faults are generated last, so that they do not change the other faults of existing seeds.
        let disks = disk::schedule(&mut random.fork("disks"), plan.focus, count, FAULTS_END_MS);
        world.faults.extend(disks);
        if plan.read_only {
            world.faults.push(Fault {
                at_ms: READ_ONLY_LEAVES_MS,
                lasts_ms: FAULTS_END_MS - READ_ONLY_LEAVES_MS,
                kind: Kind::IsolateHost { host: count - 1 },
            });
        }
        world
    }

    /// Processes the next event. Returns false if there is none.
    fn go_on(&mut self) -> bool {
        let Some(((at_ms, _), happening)) = self.queue.pop_first() else {
            return false;
        };
        assert!(at_ms >= self.now_ms, "time does not go back");
        self.now_ms = at_ms;
        self.happen(happening);
        true
    }

    /// Processes all events up to `until_ms`.
    pub(super) fn run_until(&mut self, until_ms: u64) {
        let is_due = |world: &Self| {
            let next = world.queue.first_key_value();
            next.is_some_and(|((at_ms, _), _)| *at_ms <= until_ms)
        };
        while is_due(self) && self.go_on() {}
        self.now_ms = until_ms;
    }

    fn begin(&mut self) {
        for host in 0..self.hosts.len() {
            let start_ms = self.random.between(0, 1_500);
            self.at(start_ms, SimEvent::AgentStart { host });
            self.at(start_ms, SimEvent::IoStep { host });
            self.at(start_ms, SimEvent::ApplyStep { host });
        }
        for member in 0..MEMBERS {
            self.at(0, SimEvent::CoordinatorTurn { member, life: 1 });
            self.at(1, SimEvent::CatchUp { member });
        }
        for index in 0..self.faults.len() {
            if self
                .only_faults
                .as_ref()
                .is_none_or(|only| only.contains(&index))
            {
                let at_ms = self.faults[index].at_ms;
                self.at(at_ms, SimEvent::FaultBegins { index });
            }
        }
        self.at(10, SimEvent::Election);
        self.at(20, SimEvent::Client);
        self.at(FAULTS_END_MS, SimEvent::Heal);
        self.at(50, SimEvent::Look);
        let shape = format!(
            "{} hosts, weather {:?}",
            self.hosts.len(),
            self.network.quality
        );
        self.note(|| shape);
    }

    /// Schedules an event at `at_ms`.
    pub(super) fn at(&mut self, at_ms: u64, happening: SimEvent) {
        self.sequence += 1;
        let at_ms = at_ms.max(self.now_ms);
        self.queue.insert((at_ms, self.sequence), happening);
    }

    /// Schedules an event `wait_ms` from now.
    pub(super) fn after(&mut self, wait_ms: u64, happening: SimEvent) {
        self.at(self.now_ms + wait_ms, happening);
    }

    /// Adds a line to the trace. The line is formatted only if tracing is on.
    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if self.tracing {
            if self.trace.len() >= TRACE_LINES_MAX {
                self.trace.pop_front();
            }
            self.trace
                .push_back(format!("{:>7} ms  {}", self.now_ms, line()));
        }
    }

    /// Records a failed check as the run's violation, unless there is an earlier one.
    pub(super) fn check(&mut self, result: Result<(), Violation>) {
        if let Err(violation) = result
            && self.violation.is_none()
        {
            self.note_tablets();
            self.note(|| format!("VIOLATION {violation}"));
            self.violation = Some(format!("at {} ms: {violation}", self.now_ms));
        }
    }

    fn happen(&mut self, happening: SimEvent) {
        match happening {
            SimEvent::AgentTurn { host, life } => self.agent_turn(host, life),
            SimEvent::AgentStart { host } => self.agent_start(host),
            SimEvent::ActionDone {
                host,
                life,
                action,
                promised,
                incarnation,
            } => self.action_done(host, life, action, promised, incarnation),
            SimEvent::MysqldReady { host, incarnation } => self.mysqld_ready(host, incarnation),
            SimEvent::IoStep { host } => self.io_step(host),
            SimEvent::ApplyStep { host } => self.apply_step(host),
            SimEvent::Relay {
                host,
                source,
                connection,
                order,
                transaction,
            } => self.relay_arrives(host, source, (connection, order), transaction),
            SimEvent::Ack {
                source,
                incarnation,
                replica,
                connection,
                transaction,
            } => {
                self.ack_arrives(source, incarnation, replica, connection, transaction);
            }
            SimEvent::Client => self.client(),
            SimEvent::CoordinatorTurn { member, life } => self.coordinator_turn(member, life),
            SimEvent::CatchUp { member } => self.catch_up_turn(member),
            SimEvent::Election => self.election(),
            SimEvent::Commit { term } => self.commit(term),
            SimEvent::ReportArrives {
                member,
                life,
                host,
                connection,
                report,
            } => self.report_arrives(member, life, host, connection, report),
            SimEvent::StreamEnds {
                member,
                life,
                host,
                connection,
            } => self.stream_ends(member, life, host, connection),
            SimEvent::DesiredArrives {
                host,
                life,
                connection,
                desired,
            } => self.desired_arrives(host, life, connection, *desired),
            SimEvent::PaceArrives {
                host,
                connection,
                pace,
            } => super::pace::arrives(self, host, connection, pace),
            SimEvent::RoutingArrives { host, update } => self.routing_arrives(host, &update),
            SimEvent::WritesGoOn { host, since_ms } => self.writes_go_on(host, since_ms),
            SimEvent::FaultBegins { index } => self.fault_begins(index),
            SimEvent::FaultEnds { index } => self.fault_ends(index),
            SimEvent::Heal => self.heal(),
            SimEvent::Look => self.look(),
        }
    }

    /// The index of the host that runs the tablet with this alias.
    pub(super) fn host_of(&self, alias: &TabletAlias) -> Option<usize> {
        self.hosts
            .iter()
            .position(|host| host.tablet.alias == *alias)
    }

    /// Runs the periodic checks, such as which tablets could acknowledge, and whether the cluster has recovered.
    fn look(&mut self) {
        let able = self.able_to_acknowledge();
        let result = self.one_primary.able(&able);
        self.check(result);
        let result = self.recorded_acknowledge();
        self.check(result);
        let result = self.deposed_for_a_reason();
        self.check(result);
        let result = self.sound_decisions();
        self.check(result);
        self.ask_sharded_keyspace();
        if let Some(healed_ms) = self.healed_ms {
            match self.unhealed() {
                None => self.end(),
                Some(why) if self.now_ms > healed_ms + LIVENESS_MS => {
                    self.check(Err(format!(
                        "{LIVENESS_MS} ms after the faults ended: {why}"
                    )));
                }
                Some(_) => {}
            }
        }
        self.after(10, SimEvent::Look);
    }

    /// Checks that no coordinator has blocked the replica set because one of its own decisions was invalid.
    fn sound_decisions(&self) -> Result<(), Violation> {
        let blocked = |member: &Member| member.core.blocked(&self.set);
        let mut blocked = self.members.iter().filter_map(blocked);
        match blocked.find(|why| why.contains(OWN_FAULT)) {
            Some(why) => Err(why),
            None => Ok(()),
        }
    }

    fn end(&mut self) {
        let primary = self.serving_primary();
        if let Some(primary) = primary {
            let values = self.hosts[primary].mysqld.values();
            let result = self
                .acked_writes
                .held_by(&format!("the last primary, tablet {primary},"), &values);
            self.check(result);
        }
        self.done_ms = Some(self.now_ms);
    }

    /// Handles transactions that have committed together.
    pub(super) fn all_committed(&mut self, host: usize, transactions: &[Transaction]) {
        for transaction in transactions {
            self.work_acknowledged(host, &transaction.what);
            self.committed(host, transaction);
        }
    }

    /// Handles a committed agent row or client value. No client gets an OK for a transaction that an applier commits.
    pub(super) fn committed(&mut self, host: usize, transaction: &Transaction) {
        let is_own = self.hosts[host].mysqld.is_own(transaction);
        if let What::Write(value) = transaction.what
            && is_own
            && value < crate::check::acked_writes::STRANGERS
        {
            let epoch = self.hosts[host]
                .persisted
                .primaryship
                .as_ref()
                .map_or(Epoch::ZERO, |p| p.epoch);
            let place = format!("by tablet {host} in epoch {epoch} at {} ms", self.now_ms);
            self.acked_writes.acknowledged(value, place);
            self.acknowledged_since_heal |= self.healed_ms.is_some();
            self.acknowledged_ms.insert(host, self.now_ms);
            let kept = self.one_primary.newest().is_some_and(|(_, newest)| {
                self.hosts[newest]
                    .mysqld
                    .executed
                    .has(&transaction.source, transaction.number)
            });
            let result = self.one_primary.acknowledged(host, epoch, kept);
            self.check(result);
        }
    }
}

pub(super) fn cell_name(cell: usize) -> CellName {
    format!("zone{}", 1 + cell).parse().expect("a cell")
}

pub(super) fn tablet(index: usize, set: &ReplicaSetName) -> Tablet {
    Tablet {
        alias: format!("zone{}-{}", 1 + index % 2, 100 + index)
            .parse()
            .expect("an alias"),
        kind: TabletKind::Replica,
        replica_set: set.clone(),
        mysql: Endpoint {
            host: "sim".to_owned(),
            port: FIRST_PORT + index as u16,
        },
        router: None,
    }
}

/// The first log entry of a run whose durability policy is not the default.
fn policy(set: &ReplicaSetName, acks: u32) -> Command {
    let mut record = forming_set(set.clone());
    record.durability = Durability::SemiSync {
        acks,
        cross_cell: false,
    };
    let change = Change::put(Revision::ZERO, RecordValue::ReplicaSet(record));
    Command::new("policy".to_owned(), vec![change], Vec::new())
}

/// The network node number of a tablet's host.
pub(super) fn node(host: usize) -> Node {
    MEMBERS + host
}

/// The index of the host whose mysqld has this address.
pub(super) fn host_at(endpoint: &Endpoint) -> usize {
    usize::from(endpoint.port - FIRST_PORT)
}
