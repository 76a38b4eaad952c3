//! The events that the core takes as input.

use std::sync::Arc;

use vt_proto::{ids::TabletAlias, report::Report, routing::RoutingSnapshot};

use crate::log::command::Command;

/// The current time. `monotonic_ms` is the host's CLOCK_BOOTTIME, so only its differences are meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    pub monotonic_ms: u64,
    /// The wall clock, for timestamps, schedules and expiry times. It is never used to detect failures.
    pub unix_ms: u64,
}

/// An input to the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time passed; sent at least every [`crate::TICK_MS`].
    Tick,
    /// This member became leader and has applied everything that was committed before.
    LeadershipGained,
    LeadershipLost,
    /// The log entry at `index` is committed; applied exactly once and in order, also when not leading.
    Committed {
        index: u64,
        command: Command,
    },
    /// An agent reported (leader only; ignored otherwise).
    Reported {
        report: Box<Report>,
    },
    /// The agent's stream ended: its host or process may be gone.
    StreamEnded {
        alias: TabletAlias,
    },
    /// The threads that read reports were too busy to do so for this long, although this one was ticked.
    Overloaded {
        deaf_ms: u64,
    },
    /// A report would have taken this much longer than usual to get here.
    Late {
        late_ms: u64,
    },
    /// The routing snapshot that the leader has published (followers only; ignored otherwise).
    Relayed {
        snapshot: Arc<RoutingSnapshot>,
    },
}
