//! What is decided in each phase of a replica set: one file for each.

pub mod establishing;
pub mod forming;
pub mod revoking;
pub mod stable;
pub mod switching;
