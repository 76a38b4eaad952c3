//! The deciding core of vt-coordinator: `step(now, event) -> effects`.
//!
//! Absent by design: no I/O, no clock, no randomness, no threads, no tokio, no sled; time and seeds are arguments.
//! Layers, each importing only what stands to its right:
//! `lib (Core) -> duties -> intent -> desired, routing -> failover, schema -> health, durability, members, rounds, deliveries, window, untold, mass_failure -> lost, pending, uncopied, unprotected, vschema -> apply -> state -> requests, refusal, command -> records -> format, audit -> vt-proto`;
//! `event` and `effect` are the vocabulary of `step`; `peer` wraps raft and is driven by the shell; `codec` is the stored form.

pub mod apply;
pub mod audit;
pub mod backup;
pub mod codec;
pub mod command;
mod controller;
pub mod deliveries;
pub mod desired;
pub mod durability;
pub mod effect;
pub mod event;
pub mod failover;
pub mod findings;
pub mod format;
pub mod health;
pub mod intent;
pub mod joining;
pub mod lost;
pub mod mass_failure;
pub mod member;
pub mod members;
pub mod peer;
pub mod pending;
pub mod records;
pub mod refusal;
pub mod requests;
pub mod restore;
pub mod rounds;
pub mod routing;
pub mod schema;
pub mod state;
mod timing;
pub mod uncopied;
pub mod unprotected;
pub mod untold;
pub mod vschema;
pub mod window;

pub use controller::Core;
pub use timing::{DISK_STALL_MS, PROPOSAL_PATIENCE_MS, TICK_MS};

#[cfg(test)]
mod tests;
