//! TLS between Vitrail's programs: roles in certificates, reloading of changed files, listeners with limits, and the
//! only way to connect to a coordinator. This crate neither decides what a role may do nor issues certificates.

pub mod dial;
pub mod files;
pub mod listen;
pub mod live;
pub mod metrics;
pub mod role;
pub mod ticket;
pub mod trust;

#[cfg(test)]
mod tests;
