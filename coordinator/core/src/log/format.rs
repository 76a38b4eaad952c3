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
/// Log format 2: coordinator records, more stored request ids, a byte limit for events, tablets' cell references.
pub const COORDINATORS: u32 = 2;
/// Log format 3: also stores the refusals that the leader makes before it proposes a request.
pub const REFUSALS: u32 = 3;
/// The log format that allows removing lost ackers, also by locking their accounts.
pub const LEAVING: u32 = REFUSALS;
/// The log format that allows drained tablets.
pub const DRAINS: u32 = REFUSALS;
/// The log format that allows changing a replica set's durability policy.
pub const RAISING: u32 = REFUSALS;
/// The log format that introduced user records.
pub const USERS: u32 = REFUSALS;
/// The log format that added the count of deleted ackers to a replica set's record.
pub const GIVING_UP: u32 = REFUSALS;
/// The log format that added the primary's server UUID to a replica set's record.
pub const WRITERS: u32 = REFUSALS;
/// Adds records for stores, backups and restores. A group adopts this format with its first store, so that a cluster
/// without one can be rolled back to the previous release.
pub const BACKUPS: u32 = 4;
/// The log format that allows any database name for a keyspace, and pauses of failovers. Adopted on first use.
pub const WIDE_NAMES: u32 = BACKUPS;
pub const HOLDS: u32 = BACKUPS;
/// The log format that introduced the user right `stream`. Adopted on first use.
pub const STREAMS: u32 = BACKUPS;
/// The log format that lets a replica set replicate from an external server. Adopted on first use.
pub const FOLLOWS: u32 = BACKUPS;
/// Adds workflow records. A group adopts this format with its first workflow.
pub const WORKFLOWS: u32 = 5;
/// Adds revocation records. A group adopts this format with its first revocation.
pub const REVOCATIONS: u32 = 6;
/// The log format that allows commands as large as a whole vschema. Adopted with the first such command.
pub const LARGE_COMMANDS: u32 = REVOCATIONS;
/// The log format that introduced rights on single tables. Adopted with the first such grant.
pub const TABLE_RIGHTS: u32 = REVOCATIONS;
/// The log format that introduced online changes of tables with foreign keys or triggers. Adopted with the first one.
pub const TIED_TABLES: u32 = REVOCATIONS;
/// The log format that introduced the way back to a followed server. Adopted with the first one.
pub const WAYS_BACK: u32 = REVOCATIONS;
/// The log format that introduced the vindex `text_xxhash`. Adopted with the first vschema that has it.
pub const TEXT_VINDEX: u32 = REVOCATIONS;
/// The log format that introduced query rules. Adopted with the first one.
pub const QUERY_RULES: u32 = REVOCATIONS;
/// The log format that introduced the policies of cells, and preferred cells. Adopted with the first one.
pub const CELLS: u32 = REVOCATIONS;
/// The log format that introduced coordinators without a vote. Adopted with the first one.
pub const NON_VOTERS: u32 = REVOCATIONS;
/// The log format that records an accepted loss in a replica set without backups. Adopted with the first one, if possible.
pub const ACCEPTED_LOSSES: u32 = REVOCATIONS;
/// The newest log format that coordinators adopt automatically. Their records list no higher one until it is in use.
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
