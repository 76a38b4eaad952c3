//! The coordinator's logic as a pure state machine: [`Core::step`] takes an event and returns
//! effects.
//!
//! This crate has no I/O, clock, randomness or threads; the time and seeds are arguments. Its
//! layers, from the top; each imports only layers below it:
//!
//! - `findings`: the problems of a cluster, for `vtctl status`, the console and alerts.
//! - `consensus`: one member of the Raft group, which drives a [`Core`].
//! - `controller`: [`Core`] itself, and the work that a leader repeats.
//! - `intent`: operators' requests, checked and turned into commands.
//! - `publish`: what the leader sends to agents, routers and watchers.
//! - `failover`, `schema`, `backup`, `workflow`, `notices`: the decisions. They do not import each other.
//! - `health`: the latest report of each tablet.
//! - `event`, `effect`: the input and the output of a step.
//! - `log`: commands, the replicated state that they change, and the stored form of both.

pub mod backup;
pub mod consensus;
mod controller;
pub mod effect;
pub mod event;
pub mod failover;
pub mod findings;
pub mod health;
pub mod intent;
pub mod log;
pub mod notices;
pub mod publish;
pub mod schema;
mod timing;
pub mod workflow;

pub use controller::{Core, Mirror, QUIET_FROM_TABLETS};
pub use timing::{DISK_STALL_MS, PROPOSAL_PATIENCE_MS, TICK_MS};

#[cfg(test)]
mod tests;
