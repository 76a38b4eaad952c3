//! The table by which a reader tells whether its snapshots of several replica sets have the same atomic commits.
//! `docs/internals/snapshots.md` explains it.

use crate::atomic_commit::{SCHEMA, literal};
use crate::ids::ReplicaSetName;

pub const COMMIT_MARKS: &str = "commit_marks";
/// In place of a connection, a correction has this number plus its time in seconds.
const CORRECTION: u64 = 1 << 62;
/// For so long, a correction is not folded, and is a finding.
const CORRECTION_SECONDS: u64 = 24 * 3_600;

#[must_use]
pub fn create_table() -> String {
    // A clone inherits the rows of its donor, so they name their own replica set. Each connection has its own rows, so that
    // commits never wait for each other here.
    format!(
        "CREATE TABLE IF NOT EXISTS {SCHEMA}.{COMMIT_MARKS} (own VARBINARY(255) NOT NULL, peer VARBINARY(255) NOT NULL, \
         connection BIGINT UNSIGNED NOT NULL, mark BIGINT UNSIGNED NOT NULL, PRIMARY KEY (own, peer, connection)) ENGINE = InnoDB"
    )
}

fn combine(rows: impl Iterator<Item = String>) -> String {
    let rows = Vec::from_iter(rows).join(", ");
    format!(
        "INSERT INTO {SCHEMA}.{COMMIT_MARKS} VALUES {rows} AS new ON DUPLICATE KEY UPDATE mark = {COMMIT_MARKS}.mark ^ new.mark"
    )
}

/// The write that adds a mark to the sums of a replica set for each of these others.
pub fn add<'a>(
    own: &ReplicaSetName,
    peers: impl Iterator<Item = &'a ReplicaSetName>,
    mark: u64,
) -> String {
    combine(peers.map(|peer| {
        format!(
            "({}, {}, CONNECTION_ID(), {mark})",
            literal(own.as_str()),
            literal(peer.as_str())
        )
    }))
}

/// The write that makes two sums equal again, after a part of a commit was lost for good.
#[must_use]
pub fn correct(own: &ReplicaSetName, peer: &ReplicaSetName, marks: u64) -> String {
    let [own, peer] = [own, peer].map(|it| literal(it.as_str()));
    combine(
        [format!(
            "({own}, {peer}, {CORRECTION} + UNIX_TIMESTAMP(), {marks})"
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
        [*connection, 0].map(|it| format!("({sets}, {it}, {mark})"))
    });
    // One key at a time, because a range would lock the rows of running commits.
    let keys = Vec::from_iter(
        rows.iter()
            .map(|(sets, connection, _)| format!("({sets}, {connection})")),
    );
    let delete = format!(
        "DELETE /*+ INDEX({COMMIT_MARKS} PRIMARY) */ FROM {SCHEMA}.{COMMIT_MARKS} WHERE (own, peer, connection) IN ({}) AND mark = 0",
        keys.join(", ")
    );
    [combine(both), delete]
}
