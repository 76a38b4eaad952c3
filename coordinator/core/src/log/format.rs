//! The formats of log entries and states. A release has one, which a group adopts as a whole, and its coordinators can
//! share a group with those of the release before it:
//!
//! - A member reads every format up to [`NEWEST`], and rejects a newer one with an error that names it.
//! - The group's format ([`crate::log::state::State::format`]) is the highest that all members support, according to
//!   their records, and never decreases. It rises at the same log index on all of them.
//! - What a format adds (kinds, fields, rules of `apply`, limits) has no effect in lower formats, so that a stored log
//!   gives the same state as when it was written.
//!
//! Until the format rises, an upgrade can be rolled back.

pub const FIRST: u32 = 1;
/// Has coordinator records, more stored request ids, a byte limit for events, and tablets' references to cells.
pub const COORDINATORS: u32 = 2;
/// What the first state of a new group declares. Each founder computes that state, and all must get the same.
pub const FOUNDING: u32 = 3;
/// Allows commands as large as a whole vschema.
pub const LARGE_COMMANDS: u32 = 6;
/// The format of the release before this one. Every member reads it, so a leader adopts it at once.
pub const PREVIOUS: u32 = 6;
/// The format of this release.
pub const NEWEST: u32 = 6;

/// How many request ids are kept with their outcomes: far more than can be retried at one time.
pub fn requests_max(format: u32) -> usize {
    match format {
        ..COORDINATORS => 4_096,
        // At tens of thousands of writes per second, a smaller table would not cover one second of retries.
        _ => 32_768,
    }
}

/// The size limit for all stored audit events. The oldest are dropped first.
pub fn events_bytes_max(format: u32) -> usize {
    match format {
        ..COORDINATORS => usize::MAX,
        // Enough for some decisions with much evidence, and limited because every snapshot contains all events.
        _ => 8 << 20,
    }
}
