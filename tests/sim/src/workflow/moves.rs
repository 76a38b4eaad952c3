//! The main loop that simulates moving data between two replica sets, with their copy processes, cloning tablets,
//! routers, writers, an operator and faults. The checks are numbered as in the parent module's list.

mod clones;
mod process;
mod server;

use vt_proto::{
    moves::CloneStage,
    workflow::{Phase, Workflow},
};

use self::clones::CloningTablet;
use self::process::{Process, Servers};
use self::server::{Access, RowChange, Rows, Server};
use super::coordinator::{Coordinator, TABLETS};
use super::faults::{
    FAULTS_END_MS, Fault, HOLD_MS_MAX, LIVENESS_MS, ROUTERS, Schedule, TICK_MS, request,
};
use super::{Plan, Sabotage, Scenario, Seen, server::KEYS};
use crate::{check::Violation, random::Random, runs::RunResult};

/// What a router knows of the move.
#[derive(Clone, Copy, Debug, Default)]
struct Routing {
    home: usize,
    holds: bool,
    switches: usize,
}

struct Primary {
    server: Server,
    process: Process,
    order: Option<Workflow>,
    down_until_ms: Option<u64>,
    cut_off_until_ms: u64,
}

struct World<'a> {
    plan: &'a Plan,
    now_ms: u64,
    random: Random,
    coordinator: Coordinator,
    primaries: [Primary; 2],
    /// The tablets of the second replica set, while it has no primary because they clone the first.
    clones: Vec<CloningTablet>,
    /// The current routing according to the coordinator's records; a router's own copy may be older.
    published: Routing,
    /// Each router's routing, and the time until which it receives no updates.
    routers: [(Routing, u64); ROUTERS],
    /// The expected rows: the result of all acknowledged writes.
    truth: Rows,
    leaderless_until_ms: u64,
    /// The last time at which a write was possible, or was prevented by a known fault.
    free_at_ms: u64,
    faults: Schedule,
    outcome: RunResult<Seen>,
}

pub(super) fn run(plan: &Plan, scenario: Scenario) -> RunResult<Seen> {
    let mut world = World::new(plan, scenario);
    while world.outcome.violation.is_none() && !world.coordinator.workflow().is_finished() {
        world.now_ms += TICK_MS;
        world.outcome.violation = world.tick().err();
    }
    let (workflow, left) = (world.coordinator.workflow(), world.check_end().err());
    world.outcome.violation = world.outcome.violation.or(left);
    world.outcome.seen.cancelled = usize::from(!workflow.switched);
    world.outcome.seen.switches = workflow.switches.len();
    world.outcome
}

impl<'a> World<'a> {
    fn new(plan: &'a Plan, scenario: Scenario) -> Self {
        let mut random = Random::new(plan.seed);
        let truth = Rows::from_iter((0..KEYS).step_by(2).map(|key| (key, 0)));
        let mut primaries = [0, 1].map(|set| Primary {
            server: Server::new(set, (set == 0).then(|| truth.clone())),
            process: Process::new(plan.sabotage),
            order: None,
            down_until_ms: None,
            cut_off_until_ms: 0,
        });
        let executed = primaries.each_ref().map(|it| it.server.executed.clone());
        let mut clones = Vec::new();
        if scenario == Scenario::MoveByClone {
            clones.resize_with(TABLETS, CloningTablet::default);
            primaries[1].down_until_ms = Some(u64::MAX);
        }
        let faults = Schedule::draw(plan, &mut random);
        Self {
            plan,
            now_ms: 0,
            random,
            coordinator: Coordinator::new(scenario, &executed),
            primaries,
            clones,
            published: Routing::default(),
            routers: Default::default(),
            truth,
            leaderless_until_ms: 0,
            free_at_ms: 0,
            outcome: RunResult {
                faults: faults.count,
                ..RunResult::default()
            },
            faults,
        }
    }

    fn say(&mut self, text: impl FnOnce() -> String) {
        if self.plan.run_options.aloud {
            let line = format!("{:6} {}", self.now_ms, text());
            self.outcome.trace.push(line);
        }
    }

    fn clone_stage(&self) -> CloneStage {
        let moved = self.coordinator.workflow().as_move();
        moved.expect("a move").clone_stage
    }

    fn tick(&mut self) -> Result<(), Violation> {
        if self.now_ms > FAULTS_END_MS + LIVENESS_MS {
            let workflow = self.coordinator.workflow();
            return Err(format!("9: the workflow has not ended: {workflow:?}"));
        }
        self.inject();
        if self.now_ms >= self.leaderless_until_ms {
            self.lead();
            self.lead_clones();
        }
        if self.random.chance(35) {
            self.write()?;
        }
        for set in 0..2 {
            self.run_primary(set)?;
        }
        self.check()
    }

    fn check(&mut self) -> Result<(), Violation> {
        let workflow = self.coordinator.workflow();
        let used = usize::from(workflow.switched);
        let [giver, taker] = [used, 1 - used].map(|it| &self.primaries[it].server);
        if giver.copy.as_ref() != Some(&self.truth) {
            let (found, truth) = (&giver.copy, &self.truth);
            return Err(format!("2: set {used} has {found:?} instead of {truth:?}"));
        }
        let position = taker.positions.get(&workflow.switches.len());
        if position.is_some_and(|it| giver.has_lost_some_of(it)) {
            return Err(format!("8: the position {position:?} is not in the log"));
        }
        if giver.access == Access::Open && !self.routers.iter().any(|it| it.0.holds) {
            self.free_at_ms = self.free_at_ms.max(self.now_ms);
        }
        if self.now_ms > self.free_at_ms + HOLD_MS_MAX {
            return Err(format!(
                "5: writes have waited since {} ms",
                self.free_at_ms
            ));
        }
        Ok(())
    }

    fn check_end(&self) -> Result<(), Violation> {
        let switched = self.coordinator.workflow().switched;
        let [used, other] = [switched, !switched].map(|it| &self.primaries[usize::from(it)].server);
        let has_control = !used.positions.is_empty() || !other.positions.is_empty();
        if used.access != Access::Open || other.copy.is_some() || has_control {
            let (number, access, copy) = (if switched { 6 } else { 7 }, used.access, &other.copy);
            return Err(format!(
                "{number}: the copy in use is {access:?}, the other is {copy:?}, a control table is left: {has_control}"
            ));
        }
        Ok(())
    }

    fn inject(&mut self) {
        let exposed = if self.coordinator.workflow().phase == Phase::Switching {
            Some(self.random.between(0, 1) as usize)
        } else {
            // Target the source while clones may stop at its unacknowledged transaction, which a failover can lose.
            let (server, moved) = (
                &self.primaries[0].server,
                self.coordinator.workflow().as_move(),
            );
            let is_at_stake = |number| {
                moved.is_some_and(|it| it.clone_gtids.has(&server.source, number))
                    || self.clone_stage() == CloneStage::Detaching
            };
            server
                .waiting
                .filter(|it| is_at_stake(it.0.number))
                .map(|_| 0)
        };
        let due = self.faults.due(self.now_ms, 2, exposed, &mut self.random);
        let Some((set, (fault, length_ms))) = due else {
            return;
        };
        self.outcome.seen.faults_under_lock += usize::from(exposed.is_some());
        self.say(|| format!("{fault:?} in set {set} for {length_ms} ms"));
        let (until_ms, primary) = (self.now_ms + length_ms, &mut self.primaries[set]);
        self.free_at_ms = self.free_at_ms.max(until_ms);
        match fault {
            Fault::KillEngine => primary.process = Process::new(self.plan.sabotage),
            Fault::KillPrimary if primary.down_until_ms.is_some() => {}
            Fault::KillPrimary => {
                primary.process = Process::new(self.plan.sabotage);
                (primary.down_until_ms, primary.order) = (Some(until_ms), None);
                self.coordinator.set_primary(set, None);
                let lost = primary.server.waiting.take_if(|_| self.random.chance(50));
                primary.server.lost.extend(lost.map(|it| it.0.number));
            }
            Fault::CutOffAgent => primary.cut_off_until_ms = until_ms,
            Fault::LoseLeader => {
                self.leaderless_until_ms = until_ms;
                self.coordinator.change_leader(until_ms);
            }
            Fault::FreezeRouter => self.routers[length_ms as usize % ROUTERS].1 = until_ms,
            Fault::OpenTransaction => primary.server.blocked_until_ms = until_ms,
        }
    }

    /// Handles the operator's request, the leader's step and its messages. Every message arrives eventually.
    fn lead(&mut self) {
        let (now_ms, delay_ms) = (self.now_ms, self.random.between(0, 4) * TICK_MS);
        // The admin API forwards a request only after every router has confirmed the workflow's last cut-over.
        let switches = self.published.switches;
        let is_confirmed = self.routers.iter().all(|it| it.0.switches == switches);
        let action = request(self.coordinator.workflow(), now_ms, &mut self.random);
        if let Some(action) = action.filter(|_| is_confirmed) {
            self.coordinator.ask(action, now_ms, delay_ms);
        }
        for message in self.coordinator.lead(now_ms, delay_ms) {
            self.say(|| message);
            self.published = Routing {
                home: self.coordinator.home(),
                holds: self.coordinator.holds(),
                switches: self.coordinator.workflow().switches.len(),
            };
        }
        for (set, primary) in self.primaries.iter_mut().enumerate() {
            let coordinator = &mut self.coordinator;
            if primary.down_until_ms.take_if(|it| *it <= now_ms).is_some() {
                coordinator.set_primary(set, Some(coordinator.epoch(set) + 1));
            }
            if primary.down_until_ms.is_some() || now_ms < primary.cut_off_until_ms {
                continue;
            }
            if self.random.chance(30) {
                let (server, reports) = (&primary.server, vec![primary.process.report.clone()]);
                let mut executed = server.executed.clone();
                if self.plan.sabotage == Some(Sabotage::ReportsUnacknowledged)
                    && let Some((waiting, _)) = server.waiting
                {
                    executed.add(server.source.clone(), waiting.number, waiting.number);
                }
                coordinator.hear(
                    set,
                    coordinator.epoch(set),
                    reports,
                    Some(&executed),
                    now_ms,
                );
            }
            let known = primary.order.as_ref().map(|it| it.order);
            if known != Some(coordinator.workflow().order) && self.random.chance(40) {
                let order = coordinator.order(set);
                primary.order = order.and_then(|it| it.workflow?.try_into().ok());
            }
        }
        for (routing, frozen_until_ms) in &mut self.routers {
            if now_ms >= *frozen_until_ms && self.random.chance(30) {
                let keeps_hold = routing.holds && self.plan.sabotage == Some(Sabotage::KeepsLock);
                *routing = self.published;
                routing.holds |= keeps_hold;
            }
        }
    }

    /// Exchanges orders and reports with the clones. When the coordinator has accepted them, one becomes primary.
    fn lead_clones(&mut self) {
        let stage = self.clone_stage();
        if stage == CloneStage::None && !self.clones.is_empty() {
            self.clones.sort_by_key(|it| it.executed.count());
            let is_careless = self.plan.sabotage == Some(Sabotage::ElectsAnyClone);
            let elected = &self.clones[if is_careless { 0 } else { TABLETS - 1 }];
            let primary = &mut self.primaries[1];
            primary.server.copy = Some(elected.rows.clone());
            primary.server.executed = primary.server.executed.union(&elected.executed);
            primary.down_until_ms = Some(self.now_ms);
            self.clones.clear();
        }
        for (number, tablet) in self.clones.iter_mut().enumerate() {
            if self.random.chance(30) {
                tablet.order = Some((stage, self.coordinator.state.applied));
            }
            if let Some((_, generation)) = tablet.order.filter(|_| self.random.chance(30)) {
                let (executed, is_replicating) = (&tablet.executed, tablet.is_replicating());
                self.coordinator.hear_clone(
                    number,
                    generation,
                    executed,
                    is_replicating,
                    self.now_ms,
                );
            }
        }
    }

    fn run_primary(&mut self, set: usize) -> Result<(), Violation> {
        let [first, second] = &mut self.primaries;
        let (primary, other) = if set == 0 {
            (first, second)
        } else {
            (second, first)
        };
        if primary.down_until_ms.is_some() {
            return Ok(());
        }
        for tablet in self.clones.iter_mut().filter(|_| set == 0) {
            tablet.step(&primary.server, &mut self.random);
        }
        // Commit the waiting transaction when its ack is due, or at once on a new primary, which commits its whole log.
        let is_due = |it: &mut (_, u64)| primary.order.is_none() || it.1 <= self.now_ms;
        if let Some((transaction, _)) = primary.server.waiting.take_if(is_due) {
            primary.server.commit(transaction);
            transaction.change.map(|it| it.apply(&mut self.truth));
            self.outcome.seen.writes += 1;
        }
        let Some(order) = &primary.order else {
            return Ok(());
        };
        let servers = Servers {
            own: &mut primary.server,
            other: other.down_until_ms.is_none().then_some(&other.server),
        };
        primary.process.step(set, servers, order, self.now_ms)
    }

    /// Writes one transaction through a random router, using that router's possibly stale routing.
    fn write(&mut self) -> Result<(), Violation> {
        let Routing { home, holds, .. } = self.random.pick(&self.routers).0;
        let Primary {
            server,
            down_until_ms,
            ..
        } = &mut self.primaries[home];
        // Safety must not depend on routers holding writes during a cut-over, so with odd seeds they do not.
        let holds = holds && self.plan.seed.is_multiple_of(2);
        if holds || down_until_ms.is_some() || server.waiting.is_some() {
            return Ok(());
        }
        let is_in_use = home == usize::from(self.coordinator.workflow().switched);
        let Some(rows) = server
            .copy
            .as_ref()
            .filter(|_| server.access == Access::Open)
        else {
            self.outcome.seen.writes_by_old_routing += usize::from(!is_in_use);
            return Ok(());
        };
        if !is_in_use {
            return Err(format!(
                "3: a write went to set {home}, which is not in use"
            ));
        }
        let key = self.random.between(0, u64::from(KEYS) - 1) as u8;
        let change = RowChange {
            key,
            before: rows.get(&key).copied(),
            after: self.random.chance(70).then_some(self.now_ms),
        };
        let wait_ms_max = if self.random.chance(5) { 900 } else { 50 };
        let acknowledged_ms = self.now_ms + self.random.between(0, wait_ms_max);
        server.waiting = Some((server.next_transaction(Some(change)), acknowledged_ms));
        Ok(())
    }
}
