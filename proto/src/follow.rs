//! A replica set that follows an application's old server, a MySQL server outside the cluster. The replica set accepts
//! no writes from applications until it is opened.

use std::fmt;

use crate::{
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName},
    topology::Endpoint,
};

/// MySQL's limit for the password of a replication channel.
pub const PASSWORD_BYTES_MAX: usize = 32;

/// A place in the binary log of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    Gtids(GtidSet),
    /// Of a server without GTIDs.
    File {
        name: String,
        offset: u64,
    },
}

impl Position {
    /// Whether everything before `other` is before this too.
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
                // The number in a file's name gets a seventh digit after 999999.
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

/// The password at the old server. It is never printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// That a replica set follows an old server. The record goes when the set opens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follow {
    pub set: ReplicaSetName,
    /// A UUID of this attempt. It marks a copy, and names the transactions of a server without GTIDs.
    pub id: String,
    pub source: Endpoint,
    pub user: String,
    /// Empty in records, unless an earlier version wrote them. The leader adds it for the set's agents.
    pub password: Password,
    pub tls: bool,
    /// Each is the keyspace of its name. What the server writes elsewhere is left out.
    pub databases: Vec<KeyspaceName>,
    /// Where the dump was made. None: each tablet copies the server by CLONE.
    pub dump: Option<Position>,
    /// The databases whose import is done.
    pub loaded: Vec<KeyspaceName>,
    /// A tablet that has executed these has the data from which it can follow.
    pub base: GtidSet,
}

impl Follow {
    /// The dump is being imported, for which the set has a primary.
    pub fn is_loading(&self) -> bool {
        self.base.is_empty()
    }

    /// The old server as host:port.
    pub fn address(&self) -> String {
        format!("{}:{}", self.source.host, self.source.port)
    }

    /// Fills a missing password in, if `other` is for the same account of the same server.
    pub fn take_password_of(&mut self, other: &Self) {
        if self.password.0.is_empty() && self.source == other.source && self.user == other.user {
            self.password.clone_from(&other.password);
        }
    }

    /// As everybody but the set's agents may see it.
    #[must_use]
    pub fn without_password(self) -> Self {
        Self {
            password: Password::default(),
            ..self
        }
    }
}

/// How far a tablet has followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The old server is read-only at this position, and the tablet has applied everything.
    Level(String),
    /// What the tablet waits for.
    Waits(String),
}

/// What servers since 8.2 and older ones are asked for their position and for their own replication.
pub const POSITION_QUERIES: [&str; 2] = ["SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"];
pub const CHANNEL_QUERIES: [&str; 2] = ["SHOW REPLICA STATUS", "SHOW SLAVE STATUS"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_in_the_order_of_their_numbers() {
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
