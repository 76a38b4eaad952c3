//! Simulators that drive the pure crates through faults under a virtual clock, and the checkers of their invariants.
//! They start no process and open no socket.

pub mod check;
pub mod commit;
pub mod failover;
pub mod group;
pub mod random;
pub mod report;
pub mod runs;
pub mod workflow;
