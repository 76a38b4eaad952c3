//! The fixture for tests of real processes: network namespaces as hosts and small filesystems as disks, all inside
//! namespaces that disappear when the run ends. Needs root; leaves nothing behind.

pub mod disk;
pub mod leftovers;
pub mod namespaces;
pub mod network;
pub mod programs;
pub mod shell;
