//! A deterministic simulation of the coordinator group. The production member code (raft, core, pending requests,
//! snapshots, membership) runs on modelled disks and links, in virtual time, with clients that read and write records.
//!
//! It uses one thread, no real time and no I/O, so the same seed gives the same run. Each run has two phases. First
//! faults are injected, and no safety property may be violated. Then all faults are repaired, and within
//! [`LIVENESS_MS`] the group must be complete and serve requests. This simulation runs the real raft log, whereas
//! [`crate::failover`] models the log and runs the real agents.

mod client;
mod client_loop;
mod disk;
mod end;
mod faults;
mod host;
mod host_loop;
mod judge;
mod network;
mod operator;
mod operator_loop;
mod sabotage;
mod serve;
mod stalled;
mod watcher;
mod world;

pub use faults::Focus;
pub use sabotage::Sabotage;
pub use world::Plan;

/// Faults are injected until this time.
pub const FAULTS_END_MS: u64 = 8_000;
/// Time for the group to recover after the last repair: a few elections, a snapshot and some membership changes.
pub const LIVENESS_MS: u64 = 20_000;
