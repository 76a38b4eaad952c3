//! Names of cells, keyspaces, replica sets, tablets and users: their validation, and a separate type for each.

use std::{fmt, str::FromStr};

/// MySQL's length limit for a schema name. It applies to keyspaces and to the schemas of shards.
pub const SCHEMA_LENGTH_MAX: usize = 64;
/// The length limit for other names, such as those of cells and replica sets.
pub const NAME_LENGTH_MAX: usize = 24;

/// A name that cannot be used, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} '{given}' is not valid: {reason}")]
pub struct NameError {
    /// The kind of object that the name is for, such as `keyspace`.
    pub kind: &'static str,
    /// The text as it was given.
    pub given: String,
    /// Why the name is invalid, and what is allowed.
    pub reason: &'static str,
}

fn check_name(kind: &'static str, text: &str, extra: &str) -> Result<(), NameError> {
    let refuse = |reason| {
        Err(NameError {
            kind,
            given: text.to_owned(),
            reason,
        })
    };
    if text.is_empty() {
        return refuse("it is empty");
    }
    if text.len() > NAME_LENGTH_MAX {
        return refuse("it is longer than 24 characters");
    }
    if !text.starts_with(|c: char| c.is_ascii_lowercase()) {
        return refuse("it must start with a letter a-z");
    }
    if !text
        .chars()
        .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || extra.contains(c))
    {
        return refuse("use letters a-z, digits and _ (cells and replica sets also -)");
    }
    Ok(())
}

/// Validates a keyspace name. `$`, `@`, `:`, `/` and `.` are not allowed, because they separate it from a suffix.
fn check_keyspace(text: &str) -> Result<(), NameError> {
    let reason = if text.is_empty() {
        "it is empty"
    } else if text.len() > SCHEMA_LENGTH_MAX {
        "it is longer than 64 characters"
    } else if text.starts_with('-')
        || !text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
    {
        "use letters A-Z and a-z, digits, _ and -, and do not start with -"
    } else {
        return Ok(());
    };
    Err(NameError {
        kind: "keyspace",
        given: text.to_owned(),
        reason,
    })
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $kind:literal, $extra:literal) => {
        name! { $(#[$doc])* $name, |text| check_name($kind, text, $extra) }
    };
    ($(#[$doc:meta])* $name:ident, $check:expr) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                $check(text)?;
                Ok(Self(text.to_owned()))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

name! {
    /// The name of a cell: a group of hosts that may fail together.
    CellName, "cell", "_"
}
name! {
    /// The name of a keyspace: a database as applications see it.
    KeyspaceName, check_keyspace
}
name! {
    /// The name of a replica set: a primary and its replicas.
    ReplicaSetName, "replica set", "_-"
}
name! {
    /// The name of a backup store.
    StoreName, "store", "_-"
}

/// MySQL's length limit for a user name.
pub const USER_NAME_LENGTH_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UserName(String);

impl UserName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for UserName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let reason = if text.is_empty() {
            "it is empty"
        } else if text.chars().count() > USER_NAME_LENGTH_MAX {
            "it is longer than 32 characters"
        } else if text.chars().any(char::is_control) {
            "it has control characters"
        } else if text.trim() != text {
            "it begins or ends with whitespace"
        } else {
            return Ok(Self(text.to_owned()));
        };
        Err(NameError {
            kind: "user",
            given: text.escape_debug().to_string(),
            reason,
        })
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The name of a tablet (one mysqld with its agent): `cell-uid`, as in `zone1-100`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TabletAlias {
    cell: CellName,
    uid: u32,
}

impl TabletAlias {
    pub fn new(cell: CellName, uid: u32) -> Self {
        Self { cell, uid }
    }

    pub fn cell(&self) -> &CellName {
        &self.cell
    }

    /// The number within the cell.
    pub fn uid(&self) -> u32 {
        self.uid
    }

    /// mysqld's `server_id`. It is a hash of the whole alias, because two cells may use the same uids. About one pair
    /// of aliases in four billion collides, and the coordinator then lets only one of them register.
    pub fn server_id(&self) -> u32 {
        crc32fast::hash(self.to_string().as_bytes()).max(1)
    }
}

impl FromStr for TabletAlias {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let refuse = |reason| NameError {
            kind: "tablet alias",
            given: text.to_owned(),
            reason,
        };
        let (cell, uid) = text
            .rsplit_once('-')
            .ok_or_else(|| refuse("write cell-uid, as in zone1-100"))?;
        let uid = uid.parse().ok().filter(|uid| *uid > 0);
        let uid = uid.ok_or_else(|| {
            refuse("the part after the last - must be a number from 1 to 4294967295")
        })?;
        Ok(Self {
            cell: cell.parse()?,
            uid,
        })
    }
}

impl fmt::Display for TabletAlias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}-{}", self.cell, self.uid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_keyspace_names_are_rejected() {
        for (text, good) in [
            ("commerce", true),
            ("a_1", true),
            ("", false),
            ("MyShop", true),
            ("1a", true),
            ("my-shop", true),
            (&"x".repeat(64), true),
            (&"x".repeat(65), false),
            ("-a", false),
            ("a$b", false),
            ("a@b", false),
            ("a`b", false),
        ] {
            assert_eq!(text.parse::<KeyspaceName>().is_ok(), good, "{text}");
        }
        assert!("rs-1".parse::<ReplicaSetName>().is_ok());
        assert!("x".repeat(NAME_LENGTH_MAX + 1).parse::<CellName>().is_err());
    }

    #[test]
    fn user_names_follow_the_rules_of_mysql() {
        for (text, good) in [
            ("app", true),
            ("O'Hara-2", true),
            ("grün", true),
            ("", false),
            (" app", false),
            ("a\nb", false),
            ("a\0", false),
        ] {
            assert_eq!(text.parse::<UserName>().is_ok(), good, "{text:?}");
        }
        assert!("x".repeat(32).parse::<UserName>().is_ok());
        assert!("x".repeat(33).parse::<UserName>().is_err());
    }

    #[test]
    fn aliases_round_trip() {
        let alias: TabletAlias = "zone1-100".parse().unwrap();
        assert_eq!((alias.cell().as_str(), alias.uid()), ("zone1", 100));
        assert_eq!(alias.to_string(), "zone1-100");
        for bad in ["zone1", "zone1-", "zone1-0", "-5", "zone1-x"] {
            assert!(bad.parse::<TabletAlias>().is_err(), "{bad}");
        }
    }
}
