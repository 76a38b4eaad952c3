//! The main loop of the workflow simulation: primaries with copy engines, routers with writers, an operator, faults.

use vt_proto::workflow::Workflow;
use vt_workflow::Places;

use super::coordinator::Coordinator;
use super::engine::Engine;
use super::faults::{
    FAULTS_END_MS, Fault, HOLD_MS_MAX, LIVENESS_MS, ROUTERS, Schedule, TICK_MS, request,
};
use super::server::{KEYS, Key, Row, Rows, Server, Write};
use super::{Plan, Sabotage, Scenario, Seen, checks};
use crate::{check::Violation, random::Random, runs::RunResult};

/// What a router knows of the keyspace.
#[derive(Clone, Copy, Debug, Default)]
struct Routing {
    is_switched_to_shards: bool,
    holds: bool,
}

struct Primary {
    server: Server,
    engine: Engine,
    order: Option<Workflow>,
    epoch: u64,
    /// Whether the new tables are the ones in use, according to the RENAME TABLE statements that have run.
    switched: bool,
    /// The schemas that the unacknowledged write went to.
    written: Vec<String>,
    down_until_ms: Option<u64>,
    cut_off_until_ms: u64,
}

struct World<'a> {
    plan: &'a Plan,
    now_ms: u64,
    random: Random,
    coordinator: Coordinator,
    primaries: Vec<Primary>,
    /// Each router's routing, and the time until which it receives no updates.
    routers: [(Routing, u64); ROUTERS],
    leaderless_until_ms: u64,
    /// The last time at which a write was possible, or was prevented by a known fault.
    free_at_ms: u64,
    faults: Schedule,
    /// The schemas of the keyspace's shards at the start.
    first_schemas: Vec<String>,
    outcome: RunResult<Seen>,
}

pub(super) fn run(plan: &Plan) -> RunResult<Seen> {
    let mut world = World::new(plan);
    while world.outcome.violation.is_none() && !world.coordinator.workflow().is_finished() {
        world.now_ms += TICK_MS;
        world.outcome.violation = world.tick().err();
    }
    let switched = world.coordinator.workflow().switched;
    let is_clean = |it: &Primary| {
        checks::writes_are_kept(&it.server, switched)
            .and(checks::nothing_is_left(&it.server, switched))
    };
    let left = world.primaries.iter().try_for_each(is_clean).err();
    world.outcome.violation = world.outcome.violation.or(left);
    world.outcome.seen.cancelled = usize::from(!switched);
    world.outcome
}

impl<'a> World<'a> {
    fn new(plan: &'a Plan) -> Self {
        let mut random = Random::new(plan.seed);
        use Scenario::{Alter, AlterOnTwoSets, Sharding};
        let drawn = *random.pick(&[Sharding, Sharding, Alter, AlterOnTwoSets]);
        let scenario = plan.scenario.unwrap_or(drawn);
        let coordinator = Coordinator::new(scenario, &Default::default());
        let sets = if scenario == AlterOnTwoSets { 2 } else { 1 };
        let row = |key: Key| {
            (
                key,
                Row {
                    sharding_key: key,
                    unique: key,
                    version: 0,
                },
            )
        };
        let primary = |set| Primary {
            server: Server::new(
                Places::of(
                    coordinator.workflow(),
                    &coordinator.order(set).expect("an order").schemas,
                ),
                Rows::from_iter((0..KEYS).step_by(2).map(row)),
            ),
            engine: Engine::new(plan.sabotage),
            order: None,
            epoch: 1,
            switched: false,
            written: Vec::new(),
            down_until_ms: None,
            cut_off_until_ms: 0,
        };
        let run = random.fork("run");
        let faults = Schedule::draw(plan, &mut random);
        Self {
            plan,
            now_ms: 0,
            primaries: (0..sets).map(primary).collect(),
            first_schemas: coordinator.schemas(),
            coordinator,
            routers: Default::default(),
            leaderless_until_ms: 0,
            free_at_ms: 0,
            outcome: RunResult {
                faults: faults.count,
                ..RunResult::default()
            },
            faults,
            random: run,
        }
    }

    fn say(&mut self, text: impl FnOnce() -> String) {
        if self.plan.run_options.aloud {
            self.outcome
                .trace
                .push(format!("{:6} {}", self.now_ms, text()));
        }
    }

    fn tick(&mut self) -> Result<(), Violation> {
        if self.now_ms > FAULTS_END_MS + LIVENESS_MS {
            return Err(format!(
                "9: the workflow has not ended: {:?}",
                self.coordinator.workflow()
            ));
        }
        self.inject();
        if self.now_ms >= self.leaderless_until_ms {
            self.lead()?;
        }
        for set in 0..self.primaries.len() {
            self.run_primary(set)?;
        }
        let is_free = |it: &Primary| !it.server.is_locked;
        if self.primaries.iter().all(is_free) && !self.routers.iter().any(|it| it.0.holds) {
            self.free_at_ms = self.free_at_ms.max(self.now_ms);
        }
        if self.now_ms > self.free_at_ms + HOLD_MS_MAX {
            Err(format!(
                "5: writes have waited since {} ms",
                self.free_at_ms
            ))
        } else {
            Ok(())
        }
    }

    fn inject(&mut self) {
        let locked = self.primaries.iter().position(|it| it.server.is_locked);
        let (sets, random) = (self.primaries.len(), &mut self.random);
        let Some((set, (fault, length_ms))) = self.faults.due(self.now_ms, sets, locked, random)
        else {
            return;
        };
        self.outcome.seen.faults_under_lock += usize::from(locked.is_some());
        self.say(|| format!("{fault:?} in set {set} for {length_ms} ms"));
        let (until_ms, primary) = (self.now_ms + length_ms, &mut self.primaries[set]);
        match fault {
            Fault::KillEngine | Fault::KillPrimary => {
                (primary.engine, primary.server.is_locked) =
                    (Engine::new(self.plan.sabotage), false);
            }
            Fault::CutOffAgent => primary.cut_off_until_ms = until_ms,
            Fault::LoseLeader => {
                self.leaderless_until_ms = until_ms;
                self.coordinator.change_leader(until_ms);
            }
            Fault::FreezeRouter => self.routers[length_ms as usize % ROUTERS].1 = until_ms,
            Fault::OpenTransaction => primary.server.blocked_until_ms = until_ms,
        }
        if let Fault::KillPrimary = fault {
            (primary.down_until_ms, primary.order) = (Some(until_ms), None);
            self.coordinator.set_primary(set, None);
            let loses_any = self.plan.sabotage == Some(Sabotage::LosesLoggedTransaction);
            if loses_any || primary.server.has_unacknowledged && self.random.chance(50) {
                primary.server.log.pop();
                primary.server.has_unacknowledged = false;
            }
        }
        if matches!(fault, Fault::LoseLeader | Fault::FreezeRouter) {
            self.free_at_ms = self.free_at_ms.max(until_ms);
        }
    }

    /// Handles the operator's request, the leader's step and its messages. Every message arrives eventually.
    fn lead(&mut self) -> Result<(), Violation> {
        let (now_ms, delay_ms) = (self.now_ms, self.random.between(0, 4) * TICK_MS);
        if let Some(action) = request(self.coordinator.workflow(), now_ms, &mut self.random) {
            self.coordinator.ask(action, now_ms, delay_ms);
        }
        for message in self.coordinator.lead(now_ms, delay_ms) {
            self.say(|| message);
        }
        for (set, primary) in self.primaries.iter_mut().enumerate() {
            if primary.down_until_ms.take_if(|it| *it <= now_ms).is_some() {
                primary.epoch += 1;
                self.coordinator.set_primary(set, Some(primary.epoch));
            }
            if primary.down_until_ms.is_some() || now_ms < primary.cut_off_until_ms {
                continue;
            }
            if self.random.chance(30) {
                self.coordinator.hear(
                    set,
                    primary.epoch,
                    vec![primary.engine.report.clone()],
                    None,
                    now_ms,
                );
            }
            let is_news = primary.order.as_ref().map(|it| it.order)
                != Some(self.coordinator.workflow().order);
            if is_news && self.random.chance(40) {
                primary.order = self
                    .coordinator
                    .order(set)
                    .and_then(|it| it.workflow?.try_into().ok());
            }
        }
        for router in 0..ROUTERS {
            if now_ms >= self.routers[router].1 && self.random.chance(30) {
                self.routers[router].0 = self.routing()?;
            }
        }
        Ok(())
    }

    fn routing(&self) -> Result<Routing, Violation> {
        let (places, mut routed) = (&self.primaries[0].server.places, self.coordinator.schemas());
        let is_switched_to_shards = routed != self.first_schemas;
        if is_switched_to_shards {
            let mut wanted = self.first_schemas.clone();
            wanted.retain(|it| !places.old_homes.contains(it));
            wanted.extend_from_slice(&places.new_homes);
            wanted.sort();
            routed.sort();
            if routed != wanted {
                return Err(format!("10: the shards are {routed:?}, not {wanted:?}"));
            }
        }
        Ok(Routing {
            is_switched_to_shards,
            holds: self.coordinator.holds(),
        })
    }

    fn run_primary(&mut self, set: usize) -> Result<(), Violation> {
        let primary = &mut self.primaries[set];
        if primary.down_until_ms.is_some() {
            return Ok(());
        }
        // Acknowledge the waiting write at random, or at once on a new primary, which first commits its whole log.
        if primary.server.has_unacknowledged && (primary.order.is_none() || self.random.chance(70))
        {
            primary.server.acknowledge(&primary.written);
            self.outcome.seen.writes += 1;
        }
        if self.random.chance(35) {
            self.write(set)?;
        }
        let primary = &mut self.primaries[set];
        let Some(order) = &primary.order else {
            return Ok(());
        };
        let has_switched = primary.engine.step(&mut primary.server, order, self.now_ms);
        primary.switched ^= has_switched;
        if primary.engine.has_committed {
            checks::copies_follow_the_log(&primary.server)?;
        }
        checks::writes_are_kept(&primary.server, primary.switched)?;
        if has_switched {
            self.outcome.seen.switches += 1;
            self.say(|| format!("set {set} runs RENAME TABLE"));
        }
        Ok(())
    }

    /// Writes one transaction through a random router, using that router's possibly stale routing.
    fn write(&mut self, set: usize) -> Result<(), Violation> {
        let (routing, primary) = (self.random.pick(&self.routers).0, &mut self.primaries[set]);
        let server = &mut primary.server;
        if routing.holds || server.is_locked || server.has_unacknowledged {
            return Ok(());
        }
        let is_sharding = server.places.is_sharding();
        let schemas = if routing.is_switched_to_shards {
            server.places.new_homes.clone()
        } else {
            server.places.old_homes.clone()
        };
        if schemas.iter().any(|it| server.table(it).is_none()) {
            self.outcome.seen.writes_by_old_routing += 1;
            return Ok(());
        }
        if is_sharding && routing.is_switched_to_shards != primary.switched {
            return Err(format!(
                "3: a write went to {schemas:?}, which are not in use"
            ));
        }
        let write = transaction(&server.truth, self.now_ms, &mut self.random);
        server.log.push(write);
        (server.has_unacknowledged, primary.written) = (true, schemas);
        Ok(())
    }
}

/// Inserts, deletes, changes a key or a sharding key, or swaps two unique values.
fn transaction(rows: &Rows, id: u64, random: &mut Random) -> Write {
    let [one, other] = [(); 2].map(|()| random.between(0, u64::from(KEYS) - 1) as Key);
    let free =
        Vec::from_iter((0..=KEYS).filter(|value| rows.values().all(|it| it.unique != *value)));
    let new = Row {
        sharding_key: random.between(0, 5) as u8,
        unique: *random.pick(&free),
        version: id,
    };
    let rows = match (rows.get(&one), rows.get(&other), random.between(0, 2)) {
        (Some(_), _, 0) => vec![(one, None)],
        (Some(row), None, 1) => vec![(one, None), (other, Some(*row))],
        (Some(first), Some(second), 1) => vec![
            (
                one,
                Some(Row {
                    unique: second.unique,
                    ..new
                }),
            ),
            (
                other,
                Some(Row {
                    unique: first.unique,
                    ..new
                }),
            ),
        ],
        _ => vec![(one, Some(new))],
    };
    Write {
        id,
        rows: rows.into_iter().collect(),
    }
}
