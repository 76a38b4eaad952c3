//! Runs the plans of `vt_planner::sharding` against [`Servers`]. The router implements that trait with its connections
//! and transactions, and the differential test with a single mysqld, so both run the same code. This crate does no I/O
//! itself.
//!
//! A statement takes two calls. [`prepare`] plans it, answers the planner's questions and fetches the rows that one
//! server needs from another. The caller then sends a query's parts and passes their rows on, or gives a write to
//! [`run_steps`].

mod columns;
mod details;
mod kept_answers;
mod keys;
mod literals;
mod prepare;
mod questions;
mod servers;
mod skipping;
mod steps;

pub use keys::first_duplicate;
pub use literals::rows_of;
pub use prepare::{prepare, prepare_again};
pub use questions::{check_for_shard, describe, plan, plan_orphan_deletion, template, values_of};
pub use servers::{Changes, KeptAnswer, Lookups, Planner, Row, Rows, Servers};
pub use steps::run_steps;
