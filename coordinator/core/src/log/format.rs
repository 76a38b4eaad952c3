//! The format versions of log entries and states. Coordinators of two consecutive releases can
//! share a group, during an upgrade or a rollback, because of these rules:
//!
//! - A member reads every format up to [`NEWEST`], and rejects a newer one with an error that names
//!   it.
//! - An entry is written in the lowest format that can express it, a state in the group's format
//!   ([`crate::log::state::State::format`]).
//! - The group's format is the highest that all members support, according to their records, and
//!   never decreases. It therefore rises when the last member has been upgraded, at the same log
//!   index on all of them.
//! - What a format adds (kinds, fields, rules of `apply`, limits) has no effect in lower formats,
//!   so old and new members keep identical states while an old one remains.
//!
//! Until the format rises, an upgrade can be rolled back. After that, an older member refuses to
//! start and names the version that it needs.

pub const FIRST: u32 = 1;
/// Adds coordinator records, more stored request ids, a byte limit for events, and a tablet's reference to its cell.
pub const COORDINATORS: u32 = 2;
/// Adds the storing of refusals that the leader makes before it proposes anything.
pub const REFUSALS: u32 = 3;
/// Adds the removal of lost ackers, also by locking them out. Part of the `REFUSALS` format.
pub const LEAVING: u32 = REFUSALS;
/// Adds drained tablets. Part of the `REFUSALS` format.
pub const DRAINS: u32 = REFUSALS;
/// Adds changes of a replica set's durability policy. Part of the `REFUSALS` format.
pub const RAISING: u32 = REFUSALS;
/// Adds user records. Part of the `REFUSALS` format.
pub const USERS: u32 = REFUSALS;
/// Adds the count of deleted ackers. Part of the `REFUSALS` format.
pub const GIVING_UP: u32 = REFUSALS;
/// Adds the primary's server UUID to a replica set's record. Part of the `REFUSALS` format.
pub const WRITERS: u32 = REFUSALS;
/// Adds records for stores, backups and restores. A group adopts this format with its first store, so that a cluster
/// without one can be rolled back to the previous release.
pub const BACKUPS: u32 = 4;
/// Adds keyspaces named like any database, and failover holds. Part of the `BACKUPS` format, adopted on first use.
pub const WIDE_NAMES: u32 = BACKUPS;
pub const HOLDS: u32 = BACKUPS;
/// Adds the user right `stream`. Part of the `BACKUPS` format, adopted on first use.
pub const STREAMS: u32 = BACKUPS;
/// Adds replica sets that follow an old server. Part of the `BACKUPS` format, adopted on first use.
pub const FOLLOWS: u32 = BACKUPS;
/// Adds workflow records. A group adopts this format with its first workflow.
pub const WORKFLOWS: u32 = 5;
/// Adds revocation records. A group adopts this format with its first revocation.
pub const REVOCATIONS: u32 = 6;
/// Adds commands as large as a whole vschema. Part of the `REVOCATIONS` format, adopted with the first such command.
pub const LARGE_COMMANDS: u32 = REVOCATIONS;
/// Adds rights on single tables. Part of the `REVOCATIONS` format, adopted with the first such grant.
pub const TABLE_RIGHTS: u32 = REVOCATIONS;
/// The newest format that a group adopts automatically. Coordinator records name no higher one before the group has it.
pub const UNASKED: u32 = REFUSALS;
/// The newest format that this member understands.
pub const NEWEST: u32 = REVOCATIONS;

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
