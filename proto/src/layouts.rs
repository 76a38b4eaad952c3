//! The fence for routers that have missed a switch. `docs/internals/moves.md` explains it.
//!
//! Before a primary gives data away, it stores the revision of that attempt in a replicated row for the keyspace. A router
//! reads the rows on each new connection. The connections that it already has carry its [`RouterTag`], by which the
//! primary finds those of routers that have not heard of the attempt.

use std::collections::BTreeSet;
use std::fmt;

use crate::atomic_commit::SCHEMA;
use crate::cluster::permanent_part;
use crate::epoch::Revision;

pub const LAYOUTS: &str = "layouts";
/// The connection attribute that has the [`RouterTag`].
pub const ROUTER_ATTRIBUTE: &str = "vitrail_router";

/// The key of a keyspace's row. It is no name, because every account can read the table. It includes the cluster, whose
/// revisions mean nothing in another one into which the server is restored.
#[must_use]
pub fn keyspace_number(cluster_id: &str, keyspace: &str) -> u32 {
    crc32fast::hash(format!("{}/{keyspace}", permanent_part(cluster_id)).as_bytes())
}

#[must_use]
pub fn create_table() -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {SCHEMA}.{LAYOUTS} (keyspace_number INT UNSIGNED NOT NULL PRIMARY KEY, \
         revision BIGINT UNSIGNED NOT NULL) ENGINE = InnoDB"
    )
}

/// The write after which routers need routing of this revision to use the keyspace.
#[must_use]
pub fn require(keyspace_number: u32, Revision(revision): Revision) -> String {
    format!(
        "INSERT INTO {SCHEMA}.{LAYOUTS} VALUES ({keyspace_number}, {revision}) \
         ON DUPLICATE KEY UPDATE revision = GREATEST(revision, {revision})"
    )
}

/// The query for the rows that are ahead of a router's routing. A session's character set and row limit do not change it.
#[must_use]
pub fn newer_than(Revision(known): Revision) -> String {
    format!(
        "SELECT CAST(keyspace_number AS BINARY), CAST(revision AS BINARY) FROM {SCHEMA}.{LAYOUTS} \
         WHERE revision > {known} LIMIT {}",
        u32::MAX
    )
}

/// Which router has opened a connection, and what routing it had by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouterTag {
    /// Drawn at random by each process.
    pub router: u64,
    pub revision: Revision,
}

impl RouterTag {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (router, revision) = text.split_once('@')?;
        Some(Self {
            router: router.parse().ok()?,
            revision: Revision(revision.parse().ok()?),
        })
    }
}

impl fmt::Display for RouterTag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.router, self.revision.0)
    }
}

/// The connections of routers that have none with routing of the `needed` revision.
#[must_use]
pub fn unconfirmed<T>(connections: Vec<(RouterTag, T)>, needed: Revision) -> Vec<T> {
    let tags = connections.iter().map(|it| it.0);
    let confirmed =
        BTreeSet::from_iter(tags.filter(|it| it.revision >= needed).map(|it| it.router));
    let all = connections.into_iter();
    all.filter(|it| !confirmed.contains(&it.0.router))
        .map(|it| it.1)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_new_connection_confirms_all_of_its_router() {
        let connections = [("1@5", 'a'), ("2@6", 'b'), ("1@7", 'c'), ("2@5", 'd')];
        let tagged = connections.map(|(tag, name)| (RouterTag::parse(tag).unwrap(), name));
        assert_eq!(tagged[2].0.to_string(), "1@7");
        assert_eq!(unconfirmed(tagged.to_vec(), Revision(7)), ['b', 'd']);
        assert_eq!(unconfirmed(tagged.to_vec(), Revision(6)), []);
    }

    #[test]
    fn a_row_binds_restored_coordinators_but_no_other_cluster() {
        let number = |cluster| keyspace_number(cluster, "shop");
        assert_eq!(number("demo-01"), number("demo-01.1700"));
        assert_ne!(number("demo-01"), number("demo-02"));
    }
}
