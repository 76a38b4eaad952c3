//! The two ways in which a workflow keeps its copy current. Each has a trait for what differs between its kinds.

pub mod events;
pub mod keys;
