//! What disturbs a workflow: the faults of a seed, and an operator who asks for anything at any time.

use std::collections::BTreeMap;

use vt_proto::{
    wire::WorkflowAction as Action,
    workflow::{Phase, Workflow},
};

use super::Plan;
use crate::random::Random;

pub const TICK_MS: u64 = 25;
pub const FAULTS_END_MS: u64 = 20_000;
pub const LIVENESS_MS: u64 = 120_000;
pub const HOLD_MS_MAX: u64 = 10_000;
pub const ROUTERS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    KillEngine,
    KillPrimary,
    /// The agent is cut off from the coordinators, and keeps following its last order.
    CutOffAgent,
    LoseLeader,
    FreezeRouter,
    OpenTransaction,
}

/// The faults to inject in a run, each with its duration in milliseconds.
#[derive(Default)]
pub struct Schedule {
    pub count: usize,
    /// Faults that are delayed until a critical moment, such as while the tables are locked.
    waiting: Vec<(Fault, u64)>,
    timed: BTreeMap<u64, (Fault, u64)>,
}

impl Schedule {
    pub fn draw(plan: &Plan, random: &mut Random) -> Self {
        use Fault::*;
        let mut schedule = Self {
            count: random.between(0, 12) as usize,
            ..Self::default()
        };
        for number in 0..schedule.count {
            let kinds = [
                KillEngine,
                KillPrimary,
                CutOffAgent,
                LoseLeader,
                FreezeRouter,
                OpenTransaction,
            ];
            let fault = (*random.pick(&kinds), random.between(100, 5_000));
            let (at_ms, waits) = (random.between(0, FAULTS_END_MS), random.chance(30));
            let only = plan.run_options.only_faults.as_ref();
            if only.is_some_and(|it| !it.contains(&number)) {
                continue;
            } else if waits {
                schedule.waiting.push(fault);
            } else {
                schedule.timed.insert(at_ms, fault);
            }
        }
        schedule
    }

    /// The fault to inject now, and its replica set. `exposed`: a set at a critical moment, as in a cut-over.
    pub fn due(
        &mut self,
        now_ms: u64,
        sets: usize,
        exposed: Option<usize>,
        random: &mut Random,
    ) -> Option<(usize, (Fault, u64))> {
        if let Some(due) = self.timed.first_entry().filter(|it| *it.key() <= now_ms) {
            return Some((random.between(0, sets as u64 - 1) as usize, due.remove()));
        }
        let set = exposed.filter(|_| now_ms < FAULTS_END_MS && random.chance(20))?;
        Some((set, self.waiting.pop()?))
    }
}

/// The operator's next request: a random one while faults are injected, and afterwards one that ends the workflow.
pub fn request(workflow: &Workflow, now_ms: u64, random: &mut Random) -> Option<Action> {
    use Action::*;
    let end = if workflow.switched { Complete } else { Cancel };
    let is_late = now_ms >= FAULTS_END_MS;
    // Ending a workflow right after a failed cut-over provokes the most races.
    let is_impatient = workflow.failed_switches > 0 && workflow.phase == Phase::Running;
    match random.between(0, 999) {
        0..20 if is_late => Some(end),
        _ if is_late => None,
        0..10 if is_impatient => Some(end),
        10 if random.chance(50) => Some(end),
        11..50 => Some(*random.pick(&[Switch, Switch, Switch, Back, Back, Postpone, Diff])),
        _ => None,
    }
}
