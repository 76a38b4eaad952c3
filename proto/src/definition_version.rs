//! A replicated counter that rises after DDL on a replica set. While it stays, routers keep their tables' definitions.
//! `docs/internals/inside-agent.md` explains it.

use std::time::Duration;

use crate::atomic_commit::SCHEMA;

pub const DEFINITION_VERSION: &str = "definition_version";
/// How long a router relies on a version that it has read. So long after a rise, none uses older definitions.
pub const LEASE: Duration = Duration::from_secs(1);

#[must_use]
pub fn create_table() -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {SCHEMA}.{DEFINITION_VERSION} (id TINYINT NOT NULL PRIMARY KEY, \
         version BIGINT UNSIGNED NOT NULL) ENGINE = InnoDB"
    )
}

#[must_use]
pub fn query() -> String {
    format!("SELECT COALESCE(MAX(version), 0) FROM {SCHEMA}.{DEFINITION_VERSION}")
}

#[must_use]
pub fn raise() -> String {
    format!(
        "INSERT INTO {SCHEMA}.{DEFINITION_VERSION} VALUES (1, 1) ON DUPLICATE KEY UPDATE version = version + 1"
    )
}
