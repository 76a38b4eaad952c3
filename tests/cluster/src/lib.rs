//! Vitrail's test harnesses: real clusters, their faults and benchmarks. None of this is shipped.

pub mod bench;
pub mod chaos;
pub mod cluster;
pub mod coordinator_faults;
pub mod pki;
pub mod router_soak;
pub mod testbed;
