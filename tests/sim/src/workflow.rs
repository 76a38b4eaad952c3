//! A deterministic simulation of one workflow under writes and faults, in virtual time.
//!
//! Production code decides: the coordinator's steps, the operator's requests, the orders, what routers hold, what a new
//! session of the engine does first, and the RENAME TABLE. The server, the engine's statements and the routers are
//! models. A replica set is one server that keeps every acknowledged commit; [`crate::failover`] tests that it does.
//!
//! Nine properties are checked, and a violation begins with its number:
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

mod checks;
mod coordinator;
mod engine;
mod server;
mod world;

use crate::stories::{Outcome, Story, Telling};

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
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub sabotage: Option<Sabotage>,
    telling: Telling,
}

/// How often something happened in a run.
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
            sabotage: None,
            telling: Telling::default(),
        }
    }

    pub fn with(self, sabotage: Sabotage) -> Self {
        Self {
            sabotage: Some(sabotage),
            ..self
        }
    }
}

impl Story for Plan {
    type Seen = Seen;

    fn telling(&mut self) -> &mut Telling {
        &mut self.telling
    }

    fn run(&self) -> Outcome<Seen> {
        world::run(self)
    }
}
