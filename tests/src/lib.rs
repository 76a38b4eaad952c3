//! Vitrail's test harnesses: rules for the source tree, simulated clusters and real clusters. None of this is shipped.

pub mod bed;
pub mod bench;
pub mod chaos;
pub mod check;
pub mod cluster;
pub mod commit_sim;
pub mod fire;
pub mod group;
pub mod pki;
pub mod router_soak;
pub mod sim;
pub mod stories;
pub mod tidy;
pub mod workflow_sim;
