//! Time limits that several layers and the program around this crate must agree on.

/// The longest interval at which the coordinator's main loop may tick the core.
pub const TICK_MS: u64 = 50;
/// A coordinator's disk counts as stalled after this long without a response. A flush behind other I/O or a device
/// cache takes tenths of a second, and replacing a dead leader takes about this long.
pub const DISK_STALL_MS: u64 = 1_500;
/// How long a raft proposal may stay unanswered before it is repeated. A compare-and-set lets only one of them apply.
pub const PROPOSAL_PATIENCE_MS: u64 = 2_000;
