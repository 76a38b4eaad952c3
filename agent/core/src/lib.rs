//! The agent's decision logic: compares a host's observed state with its desired state, and returns the next safe
//! action.
//!
//! This crate is pure: no clock (time is an argument), I/O, randomness, hash maps or tokio. `vt-agent` observes the
//! host, runs one [`action::Action`] at a time, and calls again. The simulator does the same with a model of mysqld.
//!
//! Each layer imports only from earlier ones:
//! `observed`, `persisted` -> `action` -> `memory` -> `accept`, `claims` -> `converge`, `report`.

pub mod accept;
pub mod action;
pub mod atomic_commit;
pub mod claims;
pub mod converge;
pub mod events;
pub mod locks;
pub mod memory;
pub mod notes;
pub mod observed;
pub mod persisted;
pub mod report;
pub mod snapshots;
pub mod tasks;

pub use accept::{OutOfDate, Refusal, accept, recall};
pub use action::{Action, Failure, Work};
pub use claims::{Claims, claims};
pub use converge::{NextStep, alone::alone, converge};
pub use memory::Memory;
pub use observed::{
    Channel, Foreign, Holders, Observed, OldServer, Process, SchemaChangeState, Schemas, Server,
};
pub use persisted::{Acking, Persisted, Primaryship, Record};
pub use report::report;
