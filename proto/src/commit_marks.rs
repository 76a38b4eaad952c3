//! The table by which a reader tells whether its snapshots of several replica sets have the same atomic commits.
//! `docs/internals/snapshots.md` explains it.

use crate::atomic_commit::{SCHEMA, literal};
use crate::ids::ReplicaSetName;

pub const COMMIT_MARKS: &str = "commit_marks";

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
