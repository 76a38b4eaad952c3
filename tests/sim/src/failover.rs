//! A deterministic simulation of clusters: the production cores of coordinators and agents, with a modelled mysqld and
//! network, in virtual time.
//!
//! It uses one thread, no real time and no I/O, so the same seed gives the same run. Each run has two phases. First
//! faults are injected, and no safety property may be violated. Then all faults are repaired, and within
//! [`LIVENESS_MS`] one primary must serve and all other tablets must replicate from it.

mod ackers;
mod agents;
mod cell_faults;
mod coordinators;
mod deposed;
mod disk;
mod effects;
mod faults;
mod group;
mod host;
mod injure;
mod mysqld;
mod network;
mod outcome;
mod pace;
mod plan;
mod replication;
mod sabotage;
pub mod script;
mod sharded;
mod starvation;
mod world;

pub use faults::{Fault, Focus, Kind};
pub use plan::{Plan, Seen};
pub use sabotage::Sabotage;

/// Faults are injected until this time.
pub const FAULTS_END_MS: u64 = 30_000;
/// The cluster must recover within this time after the last fault is repaired: one clone, plus a margin.
pub const LIVENESS_MS: u64 = 60_000;
