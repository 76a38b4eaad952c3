//! A deterministic simulation of one workflow (an online table copy) under writes and faults, in virtual time.
//!
//! Production code handles the coordinator's steps, the operator's requests, the agents' orders, which statements
//! routers hold, how the copy engine resumes, and the RENAME TABLE. The server, the engine's statements and the routers
//! are models. A replica set is one server that keeps every acknowledged commit; [`crate::failover`] tests that.
//! `world` runs the workflows that copy within one server, and `moves` those that copy to another replica set.
//!
//! Ten properties are checked, and a violation begins with its number:
//!
//! 1. After each commit of the engine, a copied row equals its original, unless the log has a later change of it.
//! 2. The tables in use have every acknowledged write once, in the right shard.
//! 3. No write goes to the tables that are not in use.
//! 4. Either the old or the new tables are always in place, and never both after the cut-over.
//! 5. Held statements and table locks are released within 10 s, if a coordinator leader is reachable.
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

/// The kind of workflow that a run simulates, and the keyspace's shards at its start.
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
    /// One of two shards moves to another replica set by copying its rows.
    MoveByCopy,
    /// An unsharded keyspace moves to an empty replica set.
    MoveByClone,
    MoveTables,
}

/// A rule of workflows that the simulation breaks on purpose, to show that a check detects the bug.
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
    /// At a move's cut-over, the source reports its final GTID position without blocking writes first.
    StaysOpen,
    /// A move's source allows writes again by itself after a second without a new order.
    ReopensByItself,
    /// A move's source keeps blocking writes after a cut-over was abandoned.
    StaysClosed,
    /// A move's target reports its own GTID position from before it applied the last changes.
    ReportsEarlyOpening,
    /// In a move by CLONE, the cloned tablet with the fewest transactions becomes the new primary.
    ElectsAnyClone,
    /// The old primary reports a commit that still waits for its replicas.
    ReportsUnacknowledged,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// The workflow to run. With `None`, the seed chooses an ALTER TABLE or sharding an unsharded keyspace.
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
