//! Runs the four simulators.

mod commit;
mod failover;
mod group;
mod workflow;
