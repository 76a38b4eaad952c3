//! Vitrail's test harnesses: real clusters, their faults and benchmarks. None of this is shipped.

pub mod bed;
pub mod bench;
pub mod chaos;
pub mod cluster;
pub mod fire;
pub mod pki;
pub mod router_soak;
