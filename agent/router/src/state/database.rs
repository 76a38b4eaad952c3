//! A session's target: a keyspace, one of its shards or a system schema, and the kind of tablet.

use vt_planner::vitess;
use vt_proto::keyrange::KeyRange;
use vt_sql::value::hex;

/// Which tablets a session wants to talk to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Primary,
    Replica,
    Rdonly,
    /// Replicas for plain reads outside of transactions, and the primary for everything else.
    Split,
}

impl Role {
    #[must_use]
    pub fn only_reads_replicas(self) -> bool {
        matches!(self, Self::Replica | Self::Rdonly)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Replica => "replica",
            Self::Rdonly => "rdonly",
            Self::Split => "split",
        }
    }
}

/// The database that a session selected in its handshake, with USE or with INIT_DB.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Database {
    Keyspace {
        name: String,
        role: Role,
    },
    /// A MySQL system schema, such as `information_schema`, on any primary.
    System(String),
    /// One shard of a keyspace, or several adjacent ones. SQL is sent there unchanged.
    Shard {
        keyspace: String,
        range: KeyRange,
        role: Role,
    },
}

impl Database {
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Keyspace { name, .. } | Self::System(name) => name,
            Self::Shard { keyspace, .. } => keyspace,
        }
    }
}

/// MySQL's system schemas.
pub const SYSTEM_SCHEMAS: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];

/// Reads `keyspace`, `keyspace@role`, `keyspace:-80`, `keyspace[40-c0]` or the name of a system schema. `None`: no such role or range.
#[must_use]
pub fn parse_database(text: &[u8]) -> Option<Database> {
    let text = std::str::from_utf8(text).ok()?;
    let lower = text.to_ascii_lowercase();
    if SYSTEM_SCHEMAS.contains(&lower.as_str()) {
        return Some(Database::System(lower));
    }
    let (name, role) = match text.split_once('@') {
        None => (text, Role::Primary),
        Some((name, "primary")) => (name, Role::Primary),
        Some((name, "replica")) => (name, Role::Replica),
        Some((name, "rdonly")) => (name, Role::Rdonly),
        Some((name, "split")) => (name, Role::Split),
        Some(_) => return None,
    };
    if name.contains([':', '/', '[']) {
        let target = vitess::Target::parse(name)?;
        let (from, to) = target.place.bounds()?;
        let range = format!("{}-{}", hex(&from), hex(&to));
        return Some(Database::Shard {
            keyspace: target.keyspace,
            range: range.parse().ok()?,
            role,
        });
    }
    Some(Database::Keyspace {
        name: name.to_owned(),
        role,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_names_are_parsed_with_their_role() {
        let keyspace = |name: &str, role| {
            Some(Database::Keyspace {
                name: name.to_owned(),
                role,
            })
        };
        assert_eq!(parse_database(b"shop"), keyspace("shop", Role::Primary));
        assert_eq!(
            parse_database(b"shop@primary"),
            keyspace("shop", Role::Primary)
        );
        assert_eq!(
            parse_database(b"shop@replica"),
            keyspace("shop", Role::Replica)
        );
        assert_eq!(
            parse_database(b"shop@rdonly"),
            keyspace("shop", Role::Rdonly)
        );
        assert_eq!(parse_database(b"shop@split"), keyspace("shop", Role::Split));
        assert_eq!(parse_database(b"shop@none"), None);
        assert_eq!(
            parse_database(b"shop:40-80@replica"),
            Some(Database::Shard {
                keyspace: "shop".to_owned(),
                range: "40-80".parse().unwrap(),
                role: Role::Replica,
            })
        );
        assert_eq!(
            parse_database(b"shop[40-80]"),
            parse_database(b"shop:40-80")
        );
        assert_eq!(parse_database(b"shop[40]"), None);
        assert_eq!(parse_database(b"\xff"), None);
        assert_eq!(
            parse_database(b"SYS"),
            Some(Database::System("sys".to_owned()))
        );
    }
}
