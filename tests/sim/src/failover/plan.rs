//! The parameters of a simulated cluster, and the counters of a run.

use super::{Focus, Sabotage};
use crate::runs::RunOptions;

/// The parameters of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub sabotage: Option<Sabotage>,
    pub focus: Focus,
    pub run_options: RunOptions,
    /// Adds an rdonly tablet, which is never promoted and never acknowledges. It goes away after a while.
    pub read_only: bool,
    /// There is a second replica set, and a sharded keyspace on both.
    pub sharded: bool,
    /// The cluster counts as large, so that a healthy replica set reports only every few seconds.
    pub quiet: bool,
}

impl Plan {
    /// The default plan for a seed.
    pub fn of(seed: u64) -> Self {
        Self {
            seed,
            sabotage: None,
            focus: Focus::All,
            run_options: RunOptions::default(),
            read_only: false,
            sharded: false,
            quiet: false,
        }
    }
}

/// The counters of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub acknowledged: usize,
    pub epochs: u64,
    /// How often the run checked that writes moved to another tablet after a primary's disk failed.
    pub moved: usize,
    /// How often a replica was removed from the semi-sync replicas because the primary had locked its account.
    pub locked_out: usize,
    pub deleted: usize,
    pub quiet_reports: usize,
}
