//! Chooses sharding keys, and checks a vschema, by planning a recorded workload with the routers' own planner. The
//! crate is pure: `vtctl` reads the tables and the recording for it.
//!
//! - `recording`, `schema`: the inputs
//! - `workload`: the recorded statements, and the columns that they compare and fill
//! - `catalog`, `reach`: plans one statement for a vschema
//! - `score`: what a planned workload costs
//! - `placement`, `search`: the choices for each table, and the search among them
//! - `report`: what the operator is told
//! - `rehearsal`: the recorded reads with values from real rows

mod catalog;
mod placement;
mod reach;
mod recording;
mod rehearsal;
mod report;
mod schema;
mod score;
mod search;
#[cfg(test)]
mod tests;
mod ties;
mod workload;

pub use catalog::Cluster;
pub use recording::{Recorder, Recording};
pub use rehearsal::{Read, Wanted, reads};
pub use report::{Report, Statement, Suggestion, check, suggest};
pub use schema::{Index, Schema, Spread, Table, can_shard_by};

pub use ties::unused_routines;
