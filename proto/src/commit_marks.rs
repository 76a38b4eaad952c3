//! The table by which a reader tells whether its snapshots of several replica sets have the same atomic commits.
//! `docs/internals/snapshots.md` explains it.

use crate::atomic_commit::{SCHEMA, literal};
use crate::ids::ReplicaSetName;

pub const COMMIT_MARKS: &str = "commit_marks";
/// In place of a connection, a correction has this number plus its time in seconds.
const CORRECTION: u64 = 1 << 62;
/// For so long, a correction is not folded, and is a finding.
const CORRECTION_SECONDS: u64 = 24 * 3_600;
const NOTE_SECONDS: u64 = 60;
/// A reader that is more commits behind gets no excuse.
const NOTES_MAX: usize = 2_000;

#[must_use]
pub fn create_table() -> String {
    // A clone inherits the rows of its donor, so they name their own replica set. Each connection has its own rows, so that
    // commits never wait for each other here. A note is a row too, which saves each commit a statement. In place of a peer it
    // has the commit's time and mark, so that it sorts before all names.
    format!(
        "CREATE TABLE IF NOT EXISTS {SCHEMA}.{COMMIT_MARKS} (own VARBINARY(255) NOT NULL, peer VARBINARY(255) NOT NULL, \
         connection BIGINT UNSIGNED NOT NULL, mark BIGINT UNSIGNED NOT NULL, note BLOB, \
         PRIMARY KEY (own, peer, connection)) ENGINE = InnoDB"
    )
}

fn combine(rows: impl Iterator<Item = String>) -> String {
    let rows = Vec::from_iter(rows).join(", ");
    format!(
        "INSERT INTO {SCHEMA}.{COMMIT_MARKS} VALUES {rows} AS new ON DUPLICATE KEY UPDATE mark = {COMMIT_MARKS}.mark ^ new.mark"
    )
}

/// The write that adds a mark to the sums of a replica set for each of these others, and leaves the commit's note.
pub fn add<'a>(
    own: &ReplicaSetName,
    peers: impl Iterator<Item = &'a ReplicaSetName>,
    (mark, unix_ms, note): (u64, u64, &[u8]),
) -> String {
    let own = literal(own.as_str());
    let sums = peers.map(|peer| {
        let peer = literal(peer.as_str());
        format!("({own}, {peer}, CONNECTION_ID(), {mark}, NULL)")
    });
    let note = format!(
        "({own}, x'{unix_ms:016x}{mark:016x}', 0, 0, {})",
        literal(note)
    );
    combine(sums.chain([note]))
}

/// The query for the notes of a replica set since this time. Each row has the eight bytes of a mark, and its note.
#[must_use]
pub fn notes(own: &ReplicaSetName, unix_ms: u64) -> String {
    format!(
        "SELECT RIGHT(peer, 8), note FROM {SCHEMA}.{COMMIT_MARKS} WHERE own = {} AND peer > x'{unix_ms:016x}' AND peer < x'01' LIMIT {NOTES_MAX}",
        literal(own.as_str())
    )
}

/// The query for the keys of some notes that no reader asks for any more, or whose router's clock was far ahead.
#[must_use]
pub fn old_notes() -> String {
    format!(
        "SELECT CONCAT('x''', HEX(own), ''', x''', HEX(peer), ''', 0') FROM {SCHEMA}.{COMMIT_MARKS} WHERE peer < x'01' \
         AND ABS(CONV(HEX(LEFT(peer, 8)), 16, 10) / 1000 - UNIX_TIMESTAMP()) > {NOTE_SECONDS} LIMIT 2000"
    )
}

/// Deletes rows that add nothing to a sum. It names each key, because a range would lock the rows of running commits.
#[must_use]
pub fn delete(keys: &[String]) -> String {
    format!(
        "DELETE /*+ INDEX({COMMIT_MARKS} PRIMARY) */ FROM {SCHEMA}.{COMMIT_MARKS} WHERE (own, peer, connection) IN (({})) AND mark = 0",
        keys.join("), (")
    )
}

/// The write that makes two sums equal again, after a part of a commit was lost for good.
#[must_use]
pub fn correct(own: &ReplicaSetName, peer: &ReplicaSetName, marks: u64) -> String {
    let [own, peer] = [own, peer].map(|it| literal(it.as_str()));
    combine(
        [format!(
            "({own}, {peer}, {CORRECTION} + UNIX_TIMESTAMP(), {marks}, NULL)"
        )]
        .into_iter(),
    )
}

/// The query for the recent corrections on a replica set: the other one's name, and the latest time in UTC.
#[must_use]
pub fn corrections(own: &ReplicaSetName) -> String {
    format!(
        "SELECT peer, TIMESTAMP '1970-01-01 00:00:00' + INTERVAL MAX(connection) - {CORRECTION} SECOND FROM {SCHEMA}.{COMMIT_MARKS} \
         WHERE own = {} AND connection > {CORRECTION} GROUP BY peer",
        literal(own.as_str())
    )
}

/// The query for the sums of a replica set, by the names of these others. It opens the transaction's snapshot.
pub fn sums<'a>(own: &ReplicaSetName, peers: impl Iterator<Item = &'a ReplicaSetName>) -> String {
    format!(
        "SELECT peer, CAST(BIT_XOR(mark) AS BINARY) FROM {SCHEMA}.{COMMIT_MARKS} WHERE own = {} AND peer IN ({}) GROUP BY peer LIMIT {}",
        literal(own.as_str()),
        Vec::from_iter(peers.map(|it| literal(it.as_str()))).join(", "),
        u32::MAX
    )
}

/// The query for the rows of connections that are gone, each as the start of a row for [`fold`], its connection and its mark.
#[must_use]
pub fn left_rows() -> String {
    format!(
        "SELECT CONCAT('x''', HEX(own), ''', x''', HEX(peer), ''''), connection, mark FROM {SCHEMA}.{COMMIT_MARKS} WHERE connection > 0 \
         AND connection < {CORRECTION} + UNIX_TIMESTAMP() - {CORRECTION_SECONDS} \
         AND connection NOT IN (SELECT processlist_id FROM performance_schema.threads WHERE processlist_id IS NOT NULL) LIMIT 2000"
    )
}

/// The transaction that moves those marks into the rows of connection 0. It keeps the sums, even if a row has changed since.
#[must_use]
pub fn fold(rows: &[(String, u64, u64)]) -> [String; 2] {
    let both = rows.iter().flat_map(|(sets, connection, mark)| {
        [*connection, 0].map(|it| format!("({sets}, {it}, {mark}, NULL)"))
    });
    let keys = rows.iter().map(|it| format!("{}, {}", it.0, it.1));
    [combine(both), delete(&Vec::from_iter(keys))]
}
