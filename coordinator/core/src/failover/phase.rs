//! The decisions in each phase of a replica set, one file per phase.

pub mod establishing;
pub mod forming;
pub mod revoking;
pub mod stable;
pub mod switching;
