//! A deterministic simulation of one workflow under writes and faults, in virtual time.
//!
//! Production code decides: the coordinator's steps, the operator's requests, the orders, what routers hold, what a new
//! session of the engine does first, and the RENAME TABLE. The server, the engine's statements and the routers are
//! models. A replica set is one server that keeps every acknowledged commit; [`crate::failover`] tests that it does.
//! `world` runs the kinds that copy within one server, and `moves` those that copy to another replica set.
//!
//! Ten properties are checked, and a violation begins with its number:
//!
//! 1. After each commit of the engine, a copied row equals its original, unless the log has a later change of it.
//! 2. The tables in use have every acknowledged write once, in the right shard.
//! 3. No write goes to the tables that are not in use.
//! 4. The old and the new tables are never both out of place, and never both in place after a switch.
//! 5. A hold or a lock ends within 10 s, if a coordinator leads and is heard.
//! 6. A finished workflow leaves only the tables in use.
//! 7. A cancelled workflow leaves the schemas as they were before, whichever step it had reached.
//! 8. The saved position names only transactions that the server has kept.
//! 9. The workflow ends once the faults have ended.
//! 10. The records have the old shards or the new ones, and the keyspace's other shards stay as they are.

mod checks;
mod coordinator;
mod engine;
mod faults;
mod moves;
mod server;
mod world;

use crate::runs::{RunOptions, RunResult, Simulation};

/// The workflow of a run, and the keyspace that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// An unsharded keyspace gets two shards.
    Sharding,
    Alter,
    AlterOnTwoSets,
    /// Two shards become three.
    Resharding,
    /// One of two shards is divided.
    Split,
    /// Two of four shards become one.
    Merge,
    /// One of two shards moves.
    MoveByCopy,
    /// An unsharded keyspace moves to an empty replica set.
    MoveByClone,
    MoveTables,
}

/// A rule that the models break on purpose, to show that a check notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    ReadsUnacknowledged,
    SkipsLastCatchUp,
    DeletesFromOneShard,
    CleansByRecord,
    KeepsControlSchema,
    KeepsLock,
    LosesLoggedTransaction,
    ReadsFirstShardOnly,
    /// The giver of a move reports its position without closing its copy.
    StaysOpen,
    /// The giver opens its copy again when it has heard nothing for a second.
    ReopensByItself,
    /// The giver does not open its copy after an attempt that was given up.
    StaysClosed,
    /// The taker reports a position of its own that is from before the last changes.
    ReportsEarlyOpening,
    /// The least advanced clone becomes primary.
    ElectsAnyClone,
    /// The old primary reports a commit that still waits for its replicas.
    ReportsUnacknowledged,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// None: the seed chooses a schema change or a first sharding.
    pub scenario: Option<Scenario>,
    pub sabotage: Option<Sabotage>,
    run_options: RunOptions,
}

/// Counts of the notable events in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub writes: usize,
    pub switches: usize,
    pub faults_under_lock: usize,
    pub writes_by_old_routing: usize,
    pub cancelled: usize,
}

impl Plan {
    pub fn of(seed: u64) -> Self {
        Self {
            seed,
            scenario: None,
            sabotage: None,
            run_options: RunOptions::default(),
        }
    }

    pub fn running(self, scenario: Scenario) -> Self {
        Self {
            scenario: Some(scenario),
            ..self
        }
    }

    pub fn with(self, sabotage: Sabotage) -> Self {
        Self {
            sabotage: Some(sabotage),
            ..self
        }
    }
}

impl Simulation for Plan {
    type Seen = Seen;

    fn run_options(&mut self) -> &mut RunOptions {
        &mut self.run_options
    }

    fn run(&self) -> RunResult<Seen> {
        use Scenario::{MoveByClone, MoveByCopy, MoveTables};
        match self.scenario {
            Some(scenario @ (MoveByCopy | MoveByClone | MoveTables)) => moves::run(self, scenario),
            _ => world::run(self),
        }
    }
}
