//! Runs a workflow on the primary's mysqld. `engine` is the loop; the other modules are its steps.

mod apply;
pub mod check;
mod check_sharding;
mod clean;
mod compare;
mod copier;
mod dictionary;
mod diff;
pub mod engine;
mod inventory;
mod job;
mod keys;
mod lookups;
mod prepare;
pub mod session;
mod snapshots;
mod state;
pub mod switch;
mod transaction;
pub mod verifier;
mod vindexes;
