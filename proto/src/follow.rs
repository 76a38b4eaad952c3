//! A replica set that follows an application's old server, a MySQL server outside the cluster. The replica set accepts
//! no writes from applications until it is opened.

use std::fmt;

use crate::{
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, UserName},
    topology::Endpoint,
};

/// MySQL's limit for the password of a replication channel.
pub const PASSWORD_BYTES_MAX: usize = 32;

/// A position in a server's binary log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    Gtids(GtidSet),
    /// A file and offset, for a server without GTIDs.
    File {
        name: String,
        offset: u64,
    },
}

impl Position {
    /// Whether this position is at or after `other`.
    pub fn has_reached(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Gtids(ours), Self::Gtids(theirs)) => ours.contains(theirs),
            (
                Self::File { name, offset },
                Self::File {
                    name: to,
                    offset: end,
                },
            ) => {
                // Compare name lengths first, because a file's number gets a seventh digit after 999999.
                (name.len(), name, offset) >= (to.len(), to, end)
            }
            _ => false,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gtids(gtids) => write!(f, "{gtids}"),
            Self::File { name, offset } => write!(f, "{name}:{offset}"),
        }
    }
}

/// The password for the external server. It is never printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// The record that a replica set replicates from an external MySQL server. It is deleted when the set opens for writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follow {
    pub set: ReplicaSetName,
    /// A UUID for this migration attempt. It marks a clone, and is part of the GTIDs assigned if a server has none.
    pub id: String,
    pub source: Endpoint,
    pub user: String,
    /// The password. It is empty in stored records, except those of older versions. The leader fills it in for the
    /// set's agents.
    pub password: Password,
    pub tls: bool,
    /// The CAs that verify the server, as PEM. It always travels with the password that it protects. May be empty.
    pub ca: String,
    /// The databases to replicate, each into the keyspace of the same name. Writes to other databases are skipped.
    pub databases: Vec<KeyspaceName>,
    /// The binary log position of the dump. If `None`, each tablet copies the server with CLONE.
    pub dump: Option<Position>,
    /// The databases whose import is done.
    pub loaded: Vec<KeyspaceName>,
    /// A tablet that has executed these transactions has the initial data, and can start replicating.
    pub base: GtidSet,
}

impl Follow {
    /// Whether the dump is still being imported. The replica set has a primary during the import.
    pub fn is_loading(&self) -> bool {
        self.base.is_empty()
    }

    /// The old server as host:port.
    pub fn address(&self) -> String {
        format!("{}:{}", self.source.host, self.source.port)
    }

    /// Fills in a missing password from `other`, if that is for the same account on the same server.
    pub fn take_password_of(&mut self, other: &Self) {
        if self.password.0.is_empty() && self.source == other.source && self.user == other.user {
            self.password.clone_from(&other.password);
            self.ca.clone_from(&other.ca);
        }
    }

    /// Removes the password, which only the replica set's agents may see.
    #[must_use]
    pub fn without_password(self) -> Self {
        Self {
            password: Password::default(),
            ca: String::new(),
            ..self
        }
    }
}

/// The record that the old server replicates from a replica set after the cutover, so that applications can return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WayBack {
    pub set: ReplicaSetName,
    pub old_server: Endpoint,
    /// The migration's account on the old server.
    pub user: String,
    pub tls: bool,
    pub databases: Vec<KeyspaceName>,
    /// The user as whom the old server reads the binary log from a router.
    pub stream_user: UserName,
    /// The replica set's transactions at the cutover.
    pub opened_at: GtidSet,
    /// Applications are returning, or have returned, so the databases are read-only in the replica set.
    pub is_closed: bool,
}

impl WayBack {
    /// The old server as host:port.
    pub fn address(&self) -> String {
        format!("{}:{}", self.old_server.host, self.old_server.port)
    }
}

/// The query for each table of these keyspaces, with a checksum of its columns' names, types and collations.
pub fn column_sums_query(databases: &[String]) -> String {
    // The name of a keyspace needs no escaping.
    format!(
        "SELECT LOWER(CONCAT(table_schema, '.', table_name)), \
         CAST(SUM(CRC32(CONCAT_WS(' ', ordinal_position, column_name, data_type, collation_name))) AS CHAR) \
         FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name) \
         WHERE table_type = 'BASE TABLE' AND table_schema IN ('{}') GROUP BY 1",
        databases.join("', '")
    )
}

/// A tablet's progress in replicating from the external server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The old server is read-only at this position, and the tablet has applied everything.
    Level(String),
    /// Like `Level`, but the old server lacks `super_read_only`, so privileged users can still write there.
    LevelForNow(String),
    /// The tablet is not ready yet. The text says what it is waiting for.
    Waits(String),
}

/// The queries for a server's binary log position, and (below) its replication status: for MySQL 8.2 and later, and for
/// older versions.
pub const POSITION_QUERIES: [&str; 2] = ["SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"];
pub const CHANNEL_QUERIES: [&str; 2] = ["SHOW REPLICA STATUS", "SHOW SLAVE STATUS"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_log_positions_are_ordered_by_file_number_and_offset() {
        let at = |name: &str, offset| Position::File {
            name: name.to_owned(),
            offset,
        };
        let order = [
            at("log.000009", 900),
            at("log.000009", 1_000),
            at("log.999999", 4),
            at("log.1000000", 4),
        ];
        for (later, one) in order.iter().enumerate() {
            for (earlier, other) in order.iter().enumerate() {
                assert_eq!(one.has_reached(other), later >= earlier, "{one} {other}");
            }
        }
    }
}
