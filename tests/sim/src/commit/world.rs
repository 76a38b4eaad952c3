//! The main loop of the commit simulation: generates a seed's faults, and runs routers and agents in turn.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use vt_agent_core::atomic_commit::FailureOutcome as Told;
use vt_proto::atomic_commit::CommitId;

use super::{
    Plan, Seen,
    agent::{Agent, PROBE},
    checks,
    router::Transfer,
    server::{SETS, Server, Shared},
    snapshot::SnapshotReader,
};
use crate::{check::Violation, runs::RunResult};

const STEP_MS: u64 = 2;
/// Transfers start and faults are injected until this time.
const BUSY_MS: u64 = 8_000;
const CALM_MS_MAX: u64 = 60_000;
const TRANSFERS_AT_ONCE: usize = 5;
const RESTORES: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PrimaryDies(usize),
    /// The primary is replaced, but keeps answering.
    PrimaryIsCutOff(usize),
    RouterDies,
    AgentRestarts(usize),
    /// No routing updates arrive for this many milliseconds.
    CoordinatorsFail(u64),
}

fn schedule(rng: &mut StdRng) -> Vec<(u64, Fault)> {
    let faults = (0..rng.random_range(1..10)).map(|_| {
        let set = rng.random_range(0..SETS);
        let kinds = [
            Fault::PrimaryDies(set),
            Fault::PrimaryIsCutOff(set),
            Fault::RouterDies,
            Fault::AgentRestarts(set),
            Fault::CoordinatorsFail(rng.random_range(0..BUSY_MS)),
        ];
        (
            rng.random_range(0..BUSY_MS / STEP_MS) * STEP_MS,
            kinds[rng.random_range(0..kinds.len())],
        )
    });
    faults.collect()
}

struct World {
    shared: Shared,
    agents: Vec<Agent>,
    transfers: Vec<Transfer>,
    reader: Option<SnapshotReader>,
    routing_from_ms: u64,
}

pub fn run(plan: &Plan) -> RunResult<Seen> {
    let mut rng = StdRng::seed_from_u64(plan.seed);
    let faults = schedule(&mut rng);
    let mut world = World {
        shared: Shared {
            rng,
            now_ms: 0,
            sets: std::array::from_fn(|_| vec![Server::default()]),
            sabotage: plan.sabotage,
            seen: Seen::default(),
            trace: plan.run_options.aloud.then(Vec::new),
        },
        agents: (0..SETS)
            .map(|set| Agent::new((set, 0), [0; SETS]))
            .collect(),
        transfers: Vec::new(),
        reader: None,
        routing_from_ms: 0,
    };
    let happens = |at: &usize| {
        plan.run_options
            .only_faults
            .as_ref()
            .is_none_or(|it| it.contains(at))
    };
    let violation = world
        .play(&Vec::from_iter(
            (0..faults.len()).filter(happens).map(|it| faults[it]),
        ))
        .err();
    RunResult {
        healed_in_ms: violation.is_none().then(|| world.shared.now_ms - BUSY_MS),
        violation,
        trace: world.shared.trace.unwrap_or_default(),
        faults: faults.len(),
        seen: world.shared.seen,
    }
}

impl World {
    fn play(&mut self, faults: &[(u64, Fault)]) -> Result<(), Violation> {
        while self.shared.now_ms < BUSY_MS || !self.is_at_rest() {
            if self.shared.now_ms > BUSY_MS + CALM_MS_MAX {
                return Err("3: a branch or a decision stays".to_owned());
            }
            let now_ms = self.shared.now_ms;
            faults
                .iter()
                .filter(|it| it.0 == now_ms)
                .for_each(|it| self.strike(it.1));
            self.step()?;
            self.shared.now_ms += STEP_MS;
        }
        checks::at_end(&mut self.shared, &self.transfers)?;
        (0..RESTORES).try_for_each(|_| checks::restore(&mut self.shared, &self.transfers, BUSY_MS))
    }

    fn open_transfers(&self) -> Vec<usize> {
        Vec::from_iter((0..self.transfers.len()).filter(|it| self.transfers[*it].told.is_none()))
    }

    fn is_at_rest(&self) -> bool {
        let is_clean = |it: &Server| {
            it.is_at_rest() && it.prepared.is_empty() && it.decisions.keys().all(|id| *id == PROBE)
        };
        self.open_transfers().is_empty()
            && self
                .shared
                .sets
                .iter()
                .filter_map(|it| it.last())
                .all(is_clean)
    }

    fn strike(&mut self, fault: Fault) {
        self.shared.note(|| format!("{fault:?}"));
        match fault {
            Fault::PrimaryDies(set) | Fault::PrimaryIsCutOff(set) => {
                let more = self.shared.rng.random_range(0..3);
                let old = self.shared.at(self.shared.primary(set));
                (old.is_replaced, old.is_down) = (true, matches!(fault, Fault::PrimaryDies(_)));
                let next = old.successor(more);
                self.shared.sets[set].push(next);
                self.agents[set] = Agent::new(self.shared.primary(set), self.agents[set].routing);
            }
            Fault::RouterDies => {
                for at in self.open_transfers() {
                    self.transfers[at].end(Told::Unknown, &mut self.shared);
                }
            }
            Fault::AgentRestarts(set) => {
                self.agents[set] = Agent::new(self.agents[set].place, self.agents[set].routing)
            }
            Fault::CoordinatorsFail(ms) => self.routing_from_ms = self.shared.now_ms + ms,
        }
    }

    fn step(&mut self) -> Result<(), Violation> {
        let (open, shared) = (self.open_transfers(), &mut self.shared);
        let (set, is_busy) = (shared.rng.random_range(0..SETS), shared.now_ms < BUSY_MS);
        match (shared.rng.random_range(0..100), &mut self.reader) {
            (0..45, _) => open
                .choose(&mut shared.rng)
                .into_iter()
                .for_each(|it| self.transfers[*it].step(shared)),
            (45..65, _) => shared.at(shared.primary(set)).acknowledge(),
            (65..80, _) => self.agents[set].step(shared),
            (80..85, _) if is_busy && open.len() < TRANSFERS_AT_ONCE => {
                let id = CommitId(self.transfers.len() as u128 + 1);
                self.transfers.push(Transfer::begin(id, shared));
            }
            (85..87, _) if shared.now_ms >= self.routing_from_ms => {
                self.agents[set].routing = std::array::from_fn(|it| shared.primary(it).1);
            }
            (87, None) if is_busy => self.reader = Some(SnapshotReader::begin(shared)),
            (88.., Some(reader)) => {
                if let Some(contents) = reader.step(shared, &self.transfers) {
                    self.reader = None;
                    checks::whole(4, &contents, &self.transfers)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
