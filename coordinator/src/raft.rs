//! Communication between members: one long-lived gRPC stream per pair and direction. It does not interpret messages.

pub mod thread;
pub mod transport;
