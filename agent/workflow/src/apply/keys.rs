//! Copies tables within one server. It reads the binary log only for the keys of changed rows, and copies those rows
//! again. `engine` decides what a session does; the other modules are its steps.

mod attempts;
mod cascades;
mod changed_keys;
mod clean;
mod copier;
mod diff;
mod engine;
mod inventory;
pub mod job;
pub mod layouts;
mod locks;
mod lookups;
mod prepare;
mod snapshots;
mod state;
mod statistics;
mod switch;
pub mod ties;
mod transaction;
mod workers;
mod writer;

pub use self::{engine::work, prepare::check};
