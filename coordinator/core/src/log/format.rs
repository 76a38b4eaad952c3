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

/// The first format.
pub const FIRST: u32 = 1;
/// Coordinators are records; more requests are remembered, and events within a bound of bytes; a tablet holds its cell.
pub const COORDINATORS: u32 = 2;
/// What was refused from the leader's state is remembered too.
pub const REFUSALS: u32 = 3;
/// A lost acker leaves the set of ackers, be it by being locked out: part of the same format.
pub const LEAVING: u32 = REFUSALS;
/// Tablets are drained: part of the same format.
pub const DRAINS: u32 = REFUSALS;
/// A replica set's policy changes: part of the same format.
pub const RAISING: u32 = REFUSALS;
/// Users are records: part of the same format.
pub const USERS: u32 = REFUSALS;
/// Deleted ackers are counted: part of the same format.
pub const GIVING_UP: u32 = REFUSALS;
/// A replica set names the server that writes: part of the same format.
pub const WRITERS: u32 = REFUSALS;
/// Stores, backups and restores are records. A group takes this format with its first store, so that a cluster without one can go
/// back to the version before.
pub const BACKUPS: u32 = 4;
/// Keyspaces have the names that databases have, and replica sets are held: parts of the same format, taken with their first use.
pub const WIDE_NAMES: u32 = BACKUPS;
pub const HOLDS: u32 = BACKUPS;
/// Users have the right `stream`: the same.
pub const STREAMS: u32 = BACKUPS;
/// Replica sets follow old servers: likewise.
pub const FOLLOWS: u32 = BACKUPS;
/// Workflows are records. A group takes this format with its first one.
pub const WORKFLOWS: u32 = 5;
/// Revocations are records. A group takes this format with its first one.
pub const REVOCATIONS: u32 = 6;
/// A command may be as large as a whole vschema: part of the same format, taken with the first such command.
pub const LARGE_COMMANDS: u32 = REVOCATIONS;
/// Users have rights on single tables: the same, taken with the first such grant.
pub const TABLE_RIGHTS: u32 = REVOCATIONS;
/// The newest format that a group takes by itself. Records of coordinators name no higher one before the group has it.
pub const UNASKED: u32 = REFUSALS;
/// The newest format that this member understands.
pub const NEWEST: u32 = REVOCATIONS;

/// Request ids that are remembered: far more than can be retried at one time.
pub fn requests_max(format: u32) -> usize {
    match format {
        ..COORDINATORS => 4_096,
        // At tens of thousands of writes per second the retries of one second would not fit into less.
        _ => 32_768,
    }
}

/// Bytes of all audit events that are kept; the oldest go first.
pub fn events_bytes_max(format: u32) -> usize {
    match format {
        ..COORDINATORS => usize::MAX,
        // What a few decisions with much evidence take; a snapshot carries them all.
        _ => 8 << 20,
    }
}
