//! What the agent and the coordinator share as daemons: reading their configuration, their log, and the metrics of
//! their process.

pub mod config;
pub mod logging;
pub mod metrics;
pub mod transport;
