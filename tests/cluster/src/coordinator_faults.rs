//! Fault injection for real coordinators. Three processes, each with its own network namespace and small filesystem,
//! are killed, paused, partitioned and starved while clients write and read. The history is then checked. Needs root;
//! leaves nothing behind.

pub mod clients;
pub mod diary;
pub mod faults;
pub mod first;
pub mod inside;
pub mod member;
pub mod observer;
pub mod plan;
pub mod recorder;
pub mod register;
pub mod testbed;
pub mod verdict;
pub mod watchers;

/// The number of coordinators in the group.
pub const MEMBERS: usize = 3;
