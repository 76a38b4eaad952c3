//! The replicated log: its commands, the state that they build, and the stored form of both.
//!
//! Everything here is deterministic and the same on every coordinator. Nothing here depends on
//! health reports or on who leads.

pub mod apply;
pub mod audit;
pub mod checks;
pub mod codec;
pub mod command;
pub mod format;
pub mod moves;
pub mod pending_schema;
pub mod records;
pub mod refusal;
pub mod requests;
pub mod set_members;
pub mod state;
pub mod vschema;
