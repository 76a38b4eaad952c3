//! A deterministic simulation of transfers between three replica sets, while primaries, routers, agents and
//! coordinators fail.
//!
//! Production code decides: a commit's steps and what follows each failure, which branches are overdue, which decisions
//! are deleted, when a reader stops commits, and where restores end. Servers, the agents' statements and the snapshot reader are models. A new
//! primary has every acknowledged write and any part of the rest; [`crate::failover`] tests that. The old one may go on
//! answering. Without coordinators, agents keep their routing.
//!
//! Five properties are checked, and a violation begins with its number:
//!
//! 1. In the end each transfer is on all its replica sets or on none, so the sum of the balances is kept.
//! 2. A client that heard OK finds its transfer, and one that heard of a rollback does not.
//! 3. Once the faults have ended, nothing stays prepared and no decision stays.
//! 4. A reader sees no part of a transfer.
//! 5. Neither does a restore, with clocks that differ and archives that end early.

mod agent;
mod checks;
mod router;
mod server;
mod snapshot;
mod world;

use crate::runs::{RunOptions, RunResult, Simulation};

/// A rule of atomic commit that the simulation breaks on purpose, to show that a check detects the bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    BelievesAnyPrimary,
    RollsBackWhenUnsure,
    DeletesUnasked,
    IgnoresPreparedBranches,
    SkipsCheckOfSnapshots,
    RestoresByTimeAlone,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub sabotage: Option<Sabotage>,
    run_options: RunOptions,
}

/// Counts of the notable events in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub committed: usize,
    pub unknown: usize,
    pub committed_by_agents: usize,
    pub rolled_back_by_agents: usize,
    pub snapshots: usize,
    pub restores_moved_back: usize,
}

impl Plan {
    pub fn of(seed: u64, sabotage: Option<Sabotage>) -> Self {
        Self {
            seed,
            sabotage,
            run_options: RunOptions::default(),
        }
    }
}

impl Simulation for Plan {
    type Seen = Seen;

    fn run_options(&mut self) -> &mut RunOptions {
        &mut self.run_options
    }

    fn run(&self) -> RunResult<Seen> {
        world::run(self)
    }
}
