//! Application users and their rights in keyspaces and on tables. Passwords are never stored, and hashes are never printed.

use std::{collections::BTreeMap, fmt, str::FromStr};

use sha2::{Digest, Sha256};

use crate::{
    certificate::Certificate,
    ids::{KeyspaceName, NameError, UserName},
};

/// Vitrail's own accounts on the MySQL servers.
const INTERNAL_USERS: [&str; 5] = ["vt_admin", "vt_app", "vt_clone", "vt_restore", STREAM_USER];
/// The name prefixes of the replication accounts and of MySQL's own accounts.
const INTERNAL_PREFIXES: [&str; 2] = ["vtr_", "mysql."];
/// The name prefix of a keyspace's account. Part of the keyspace's name and 16 hexadecimal digits follow.
const KEYSPACE_ACCOUNT_PREFIX: &str = "vtk_";
/// MySQL's length limit for a table name, in characters.
const TABLE_NAME_LENGTH_MAX: usize = 64;

/// The stored hashes of a password. They are just as secret: anyone who has them and captures a login can log in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PasswordHashes {
    /// `SHA1(SHA1(password))`, as used by `mysql_native_password`.
    pub native: [u8; 20],
    /// `SHA256(SHA256(password))`, as used by the fast path of `caching_sha2_password`.
    pub sha2: [u8; 32],
}

impl PasswordHashes {
    /// The placeholder that tools see instead of real hashes. It matches no password.
    pub const HIDDEN: Self = Self {
        native: [0; 20],
        sha2: [0; 32],
    };
}

impl fmt::Debug for PasswordHashes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHashes")
    }
}

/// A set of privileges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    pub read: bool,
    pub write: bool,
    pub ddl: bool,
    /// Allows reading the binary log. It is always granted with `read`, because routers of the first release do not
    /// know `stream`, and refuse a grant that has no right that they know.
    pub stream: bool,
    /// Includes all other rights on the same keyspace or table. If granted for all keyspaces, it also allows seeing and
    /// killing other users' sessions.
    pub admin: bool,
}

/// The names of the rights, in display order.
const WORDS: [(&str, Rights); 5] = [
    (
        "read",
        Rights {
            read: true,
            ..Rights::NONE
        },
    ),
    (
        "write",
        Rights {
            write: true,
            ..Rights::NONE
        },
    ),
    (
        "ddl",
        Rights {
            ddl: true,
            ..Rights::NONE
        },
    ),
    (
        "stream",
        Rights {
            stream: true,
            ..Rights::NONE
        },
    ),
    (
        "admin",
        Rights {
            admin: true,
            ..Rights::NONE
        },
    ),
];

impl Rights {
    pub const NONE: Self = Self {
        read: false,
        write: false,
        ddl: false,
        stream: false,
        admin: false,
    };
    /// All rights. `stream` is left unset, as `admin` includes it and setting it would need a newer storage format.
    pub const ALL: Self = Self {
        read: true,
        write: true,
        ddl: true,
        stream: false,
        admin: true,
    };

    /// The union of both sets of rights.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            read: self.read || other.read,
            write: self.write || other.write,
            ddl: self.ddl || other.ddl,
            stream: self.stream || other.stream,
            admin: self.admin || other.admin,
        }
    }

    /// These rights, minus those in `other`.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self {
            read: self.read && !other.read,
            write: self.write && !other.write,
            ddl: self.ddl && !other.ddl,
            stream: self.stream && !other.stream,
            admin: self.admin && !other.admin,
        }
    }

    /// Whether these rights include `needed`. `admin` includes everything.
    #[must_use]
    pub fn allow(self, needed: Self) -> bool {
        self.admin || needed.without(self) == Self::NONE
    }
}

/// Prints, for example, `read,write`, or an empty string if there are no rights.
impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has = |right: Rights| right.without(*self) == Self::NONE;
        let words: Vec<&str> = WORDS
            .iter()
            .filter(|(_, right)| has(*right))
            .map(|(word, _)| *word)
            .collect();
        f.pad(&words.join(","))
    }
}

impl FromStr for Rights {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let mut rights = Self::NONE;
        for word in text.split(',').map(str::trim) {
            let found = WORDS.iter().find(|(name, _)| *name == word);
            let (_, right) = found.ok_or_else(|| NameError {
                kind: "right",
                given: word.to_owned(),
                reason: "use read, write, ddl, stream or admin; separate several rights with commas",
            })?;
            rights = rights.with(*right);
        }
        Ok(rights)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GrantScope {
    /// All keyspaces, including those created later.
    Everywhere,
    Keyspace(KeyspaceName),
    /// A table or view, in every shard. Table grants sort after the other scopes.
    Table(KeyspaceName, String),
}

impl GrantScope {
    /// The keyspace that the grant is for. `None` for a grant on all keyspaces.
    #[must_use]
    pub fn keyspace(&self) -> Option<&KeyspaceName> {
        match self {
            Self::Everywhere => None,
            Self::Keyspace(name) | Self::Table(name, _) => Some(name),
        }
    }

    #[must_use]
    pub fn is_table(&self) -> bool {
        matches!(self, Self::Table(..))
    }
}

/// Fails unless MySQL accepts this table name in a GRANT. A failing GRANT would prevent the user from logging in.
pub fn check_table_name(name: &str) -> Result<(), NameError> {
    let reason = if name.is_empty() {
        "it is empty"
    } else if name.chars().count() > TABLE_NAME_LENGTH_MAX {
        "it is longer than 64 characters"
    } else if name.chars().any(|it| it.is_control() || it > '\u{FFFF}') {
        "it has a character that MySQL does not allow in names"
    } else if name.ends_with(' ') {
        "it ends with a space"
    } else {
        return Ok(());
    };
    Err(NameError {
        kind: "table",
        given: name.to_owned(),
        reason,
    })
}

impl fmt::Display for GrantScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everywhere => f.pad("*"),
            Self::Keyspace(name) => name.fmt(f),
            Self::Table(keyspace, table) => f.pad(&format!("{keyspace}.{table}")),
        }
    }
}

impl FromStr for GrantScope {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text.split_once('.').unwrap_or((text, "*")) {
            ("*", "*") => Ok(Self::Everywhere),
            (keyspace, "*") => Ok(Self::Keyspace(keyspace.parse()?)),
            (keyspace, table) => {
                check_table_name(table)?;
                Ok(Self::Table(keyspace.parse()?, table.to_owned()))
            }
        }
    }
}

/// Someone who may log in to routers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: UserName,
    pub password: PasswordHashes,
    /// The user's rights by scope: all keyspaces, one keyspace or one table. Scopes without rights have no entry.
    pub grants: BTreeMap<GrantScope, Rights>,
    /// The maximum number of concurrent connections to one router.
    pub connections_max: Option<u32>,
    /// The maximum number of statements per second through one router.
    pub statements_per_second_max: Option<u32>,
    /// The client certificate that the user must present in addition to the password, if any.
    pub certificate: Option<Certificate>,
}

impl User {
    /// The MySQL account with which routers read a keyspace's tables and update its AUTO_INCREMENT counters. It has no
    /// privileges in other keyspaces: a user could replace one of the keyspace's tables by a view, and so read other
    /// keyspaces with this account's privileges.
    #[must_use]
    pub fn of_keyspace(keyspace: &KeyspaceName) -> Self {
        let digest = Sha256::digest(keyspace.as_str());
        let number = (digest.iter().take(8)).fold(0, |all, it| all << 8 | u64::from(*it));
        let name = format!("{KEYSPACE_ACCOUNT_PREFIX}{keyspace:.11}_{number:016x}");
        let read = Rights {
            read: true,
            ..Rights::NONE
        };
        Self {
            name: name.parse().expect("at most 32 printable characters"),
            password: PasswordHashes::HIDDEN,
            grants: [(GrantScope::Keyspace(keyspace.clone()), read)].into(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        }
    }

    /// The rights that the user has on every table of a keyspace.
    #[must_use]
    pub fn rights_in(&self, keyspace: &str) -> Rights {
        let is_here = |place: &GrantScope| match place {
            GrantScope::Everywhere => true,
            GrantScope::Keyspace(name) => name.as_str() == keyspace,
            GrantScope::Table(..) => false,
        };
        let here = self.grants.iter().filter(|(place, _)| is_here(place));
        here.fold(Rights::NONE, |all, (_, rights)| all.with(*rights))
    }

    /// The rights that the user has on at least one table of a keyspace.
    #[must_use]
    pub fn rights_within(&self, keyspace: &str) -> Rights {
        let tables = self.table_grants(keyspace);
        tables.fold(self.rights_in(keyspace), |all, it| all.with(it.1))
    }

    pub fn table_grants(&self, keyspace: &str) -> impl Iterator<Item = (&str, Rights)> {
        let all = self.grants.iter();
        all.filter_map(move |(place, rights)| match place {
            GrantScope::Table(name, table) if name.as_str() == keyspace => {
                Some((&**table, *rights))
            }
            _ => None,
        })
    }

    #[must_use]
    pub fn has_table_grants(&self) -> bool {
        self.grants
            .keys()
            .next_back()
            .is_some_and(GrantScope::is_table)
    }

    /// Whether the user was granted `stream` anywhere.
    #[must_use]
    pub fn is_streamer(&self) -> bool {
        self.grants.values().any(|it| it.stream)
    }

    #[must_use]
    pub fn rights_everywhere(&self) -> Rights {
        let everywhere = self.grants.get(&GrantScope::Everywhere);
        everywhere.copied().unwrap_or_default()
    }

    /// Whether the user gets a MySQL account of the same name. Reserved names do not, so that no user can take over an
    /// internal account.
    #[must_use]
    pub fn has_account(&self) -> bool {
        let name = self.name.as_str().to_ascii_lowercase();
        let is_of_keyspace = (name.strip_prefix(KEYSPACE_ACCOUNT_PREFIX))
            .and_then(|it| it.rsplit_once('_'))
            .is_some_and(|(_, it)| it.len() == 16 && it.bytes().all(|it| it.is_ascii_hexdigit()));
        !is_of_keyspace
            && !INTERNAL_USERS.contains(&name.as_str())
            && !INTERNAL_PREFIXES.iter().any(|it| name.starts_with(it))
    }

    /// A checksum of the user's grants. The same grants must give the same number in every version.
    #[must_use]
    pub fn mark(&self) -> u32 {
        let mut sum = crc32fast::Hasher::new();
        for (place, rights) in &self.grants {
            if let Some(name) = place.keyspace() {
                sum.update(name.as_str().as_bytes());
            }
            if let GrantScope::Table(_, table) = place {
                sum.update(b".");
                sum.update(table.as_bytes());
            }
            let bits = [rights.read, rights.write, rights.ddl, rights.admin];
            let bits = bits
                .iter()
                .rev()
                .fold(0, |all, it| all << 1 | u8::from(*it));
            sum.update(&[0, bits]);
        }
        sum.finalize()
    }
}

/// The account with which routers read the binary log for their clients.
pub const STREAM_USER: &str = "vt_stream";

/// Gives the session's account the right to name any definer. No account could grant it that.
pub const ALLOW_ANY_DEFINER: [&str; 2] = [
    "REPLACE INTO mysql.global_grants SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', 1), SUBSTRING_INDEX(CURRENT_USER(), '@', -1), name, 'N' \
     FROM (SELECT 'SET_USER_ID', 0 UNION SELECT 'SET_ANY_DEFINER', 1 UNION SELECT 'ALLOW_NONEXISTENT_DEFINER', 1) AS rights (name, is_new) \
     WHERE is_new = 0 /*!80200 + 1 */",
    "FLUSH PRIVILEGES",
];

/// The password of [`STREAM_USER`], from the secret that routers share with the agents.
#[must_use]
pub fn stream_password(secret: &str) -> String {
    server_password(secret, STREAM_USER, 0)
}

/// The password of a user's MySQL account, derived from the secret that routers share with the agents. It changes with
/// the user's rights, so a successful login always has the expected rights, even if a server learns of a change late.
#[must_use]
pub fn server_password(secret: &str, user: &str, mark: u32) -> String {
    let inner = Sha256::new()
        .chain_update(secret)
        .chain_update([0])
        .chain_update(user)
        .chain_update([0])
        .chain_update(mark.to_be_bytes())
        .finalize();
    let outer = Sha256::new()
        .chain_update(secret)
        .chain_update(inner)
        .finalize();
    // A server's password policy may require upper and lower case, digits and special characters.
    format!("Vt-{}", crate::hex(&outer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_are_parsed_and_printed_as_comma_separated_words() {
        for text in ["read", "write", "read,write", "read,write,ddl,admin"] {
            assert_eq!(text.parse::<Rights>().unwrap().to_string(), text);
        }
        assert_eq!(
            "ddl, read".parse::<Rights>().unwrap().to_string(),
            "read,ddl"
        );
        assert_eq!(Rights::NONE.to_string(), "");
        assert_eq!(Rights::ALL.to_string(), "read,write,ddl,admin");
        let error = "read,all".parse::<Rights>().unwrap_err().to_string();
        assert!(
            error.contains("'all'") && error.contains("admin"),
            "{error}"
        );
    }

    #[test]
    fn rights_allow_only_what_they_include_and_admin_allows_everything() {
        let rights = |text: &str| text.parse::<Rights>().unwrap();
        for (held, needed, suffice) in [
            ("read", "read", true),
            ("read", "write", false),
            ("write", "read", false),
            ("read,write", "read,write", true),
            ("read,ddl", "read,write", false),
            ("admin", "read,write,ddl", true),
            ("read,write,ddl", "admin", false),
        ] {
            assert_eq!(
                rights(held).allow(rights(needed)),
                suffice,
                "{held} for {needed}"
            );
        }
        assert!(Rights::NONE.allow(Rights::NONE));
    }

    /// Agents and routers of different versions must compute the same values.
    #[test]
    fn grant_checksums_and_derived_passwords_are_stable() {
        let user = |grants: &[(&str, &str)]| User {
            name: "app".parse().unwrap(),
            password: PasswordHashes::HIDDEN,
            grants: grants
                .iter()
                .map(|(place, rights)| (place.parse().unwrap(), rights.parse().unwrap()))
                .collect(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        };
        let marks = [
            user(&[]).mark(),
            user(&[("*", "read")]).mark(),
            user(&[("shop", "read")]).mark(),
            user(&[("shop", "read,write")]).mark(),
            user(&[("shop", "read,write"), ("other", "ddl")]).mark(),
        ];
        let distinct: std::collections::BTreeSet<_> = marks.iter().collect();
        assert_eq!(distinct.len(), marks.len(), "{marks:?}");
        assert_eq!(
            marks,
            [0, 920_527_465, 3_582_287_315, 998_980_863, 2_083_592_503]
        );
        let password = server_password("secret", "app", 7);
        assert_eq!(
            password,
            "Vt-a31355d88a2e8939696ebd1ff1f4b3fc560aa3e478940e2f320e5a9bc472999c"
        );
        assert_ne!(password, server_password("secret", "app", 8));
    }

    #[test]
    fn global_and_keyspace_grants_are_combined() {
        let user = User {
            name: "app".parse().unwrap(),
            password: PasswordHashes::HIDDEN,
            grants: BTreeMap::from([
                ("*".parse().unwrap(), "read".parse().unwrap()),
                ("shop".parse().unwrap(), "write".parse().unwrap()),
            ]),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        };
        assert_eq!(user.rights_in("shop").to_string(), "read,write");
        assert_eq!(user.rights_in("other").to_string(), "read");
    }

    #[test]
    fn rights_on_a_table_are_not_rights_in_its_keyspace() {
        let mut user = User::of_keyspace(&"shop".parse().unwrap());
        let before = user.mark();
        assert!(!user.has_table_grants());
        for (place, rights) in [("shop.a.b", "write"), ("archive.t", "ddl")] {
            let parsed: GrantScope = place.parse().unwrap();
            assert_eq!(parsed.to_string(), place);
            user.grants.insert(parsed, rights.parse().unwrap());
        }
        assert!(user.has_table_grants() && user.mark() != before);
        assert_eq!(user.rights_in("shop").to_string(), "read");
        assert_eq!(user.rights_within("shop").to_string(), "read,write");
        assert_eq!(user.rights_in("archive"), Rights::NONE);
        assert_eq!("shop.*".parse::<GrantScope>(), "shop".parse());
        assert_eq!("*.*".parse(), Ok(GrantScope::Everywhere));
        for bad in ["shop.", "*.t", ".t", "shop.t ", "shop.a\nb"] {
            assert!(bad.parse::<GrantScope>().is_err(), "{bad}");
        }
    }

    /// Agents and routers of different versions must compute the same name.
    #[test]
    fn each_keyspace_has_an_internal_mysql_account_whose_name_no_user_can_take() {
        let account = |name: &str| User::of_keyspace(&name.parse().unwrap());
        assert_eq!(account("shop").name.as_str(), "vtk_shop_8d9001d32c6a703d");
        let long = "a".repeat(63);
        let (one, other) = (account(&format!("{long}1")), account(&format!("{long}2")));
        assert_ne!(one.name, other.name);
        assert!(!one.has_account());
        let name = "vtk_jobs".parse().unwrap();
        assert!(User { name, ..one }.has_account());
    }

    #[test]
    fn debug_output_does_not_reveal_password_hashes() {
        let hashes = PasswordHashes {
            native: [0xAB; 20],
            sha2: [0xCD; 32],
        };
        let shown = format!("{hashes:?}").to_lowercase();
        assert!(!shown.contains("ab,") && !shown.contains("171") && !shown.contains("205"));
    }
}
