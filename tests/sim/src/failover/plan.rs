//! The parameters of a simulated cluster, and the counters of a run.

use super::{Focus, Sabotage};
use crate::stories::RunOptions;

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub sabotage: Option<Sabotage>,
    pub focus: Focus,
    pub telling: RunOptions,
    /// There is one more tablet, which is never promoted and acknowledges nothing; after a while it is away.
    pub read_only: bool,
    /// There is a second replica set, and a sharded keyspace on both.
    pub sharded: bool,
}

impl Plan {
    /// The story of a seed.
    pub fn of(seed: u64) -> Self {
        Self {
            seed,
            sabotage: None,
            focus: Focus::All,
            telling: RunOptions::default(),
            read_only: false,
            sharded: false,
        }
    }
}

/// What was counted in a story.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub acknowledged: usize,
    pub epochs: u64,
    /// How often a primary's disk was bad and writes were looked for elsewhere.
    pub moved: usize,
    /// How often an acker was taken out of the record because the primary had locked it out.
    pub locked_out: usize,
    pub deleted: usize,
}
