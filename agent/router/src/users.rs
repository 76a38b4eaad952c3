//! The router's users: names, password hashes and rights, and the users file, which only its owner may read.
//!
//! It never sees a password except in [`hash_password`], and never prints a hash.

pub mod clients;
mod rate_limit;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use thiserror::Error;
use vt_proto::ids::UserName;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::user::{GrantScope, PasswordHashes, Rights, User};
use vt_wire::auth::DoubleHashes;

use self::rate_limit::Pace;
use vt_sql::value::hex;

/// Permission bits of group and others: none may be set on a users file.
const FORBIDDEN_MODE_BITS: u32 = 0o077;

/// One user of the users file: `native_hash` = SHA1(SHA1(password)), `sha2_hash` = SHA256(SHA256(password)).
#[derive(Clone, PartialEq, Eq)]
pub struct FileUser {
    pub name: String,
    pub native_hash: [u8; 20],
    pub sha2_hash: [u8; 32],
}

impl std::fmt::Debug for FileUser {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "User({})", self.name)
    }
}

#[derive(Debug, Error)]
pub enum UsersError {
    #[error("users file {path}: {source}; create it with mode 0600")]
    Read {
        path: String,
        source: std::io::Error,
    },
    #[error(
        "users file {path}: mode {mode:04o} lets others read the hashes; run: chmod 600 {path}"
    )]
    Mode { path: String, mode: u32 },
    #[error("users file {path}, line {line}: {}; `vt-agent hash-password` prints an entry", source.message())]
    Syntax {
        path: String,
        line: usize,
        source: toml::de::Error,
    },
    #[error("users file {path}: {}", problems.join("; "))]
    Content { path: String, problems: Vec<String> },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct UsersFile {
    #[serde(default)]
    user: Vec<toml::Spanned<UserEntry>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserEntry {
    name: String,
    native: String,
    sha2: String,
}

/// Reads a users file: `[[user]]` tables of `name`, `native` and `sha2`, hashes in hexadecimal.
pub fn load(path: &Path) -> Result<Vec<FileUser>, UsersError> {
    let shown = path.display().to_string();
    let read_error = |source| UsersError::Read {
        path: shown.clone(),
        source,
    };
    let mode = std::fs::metadata(path).map_err(read_error)?.mode() & 0o7777;
    if mode & FORBIDDEN_MODE_BITS != 0 {
        return Err(UsersError::Mode { path: shown, mode });
    }
    let text = std::fs::read_to_string(path).map_err(read_error)?;
    parse(&text, &shown)
}

/// Parses a users file; `path` is only for error messages. All errors are reported together.
pub fn parse(text: &str, path: &str) -> Result<Vec<FileUser>, UsersError> {
    let file: UsersFile = toml::from_str(text).map_err(|mut source| {
        // The error must not quote the line, which may hold a hash.
        source.set_input(None);
        UsersError::Syntax {
            path: path.to_owned(),
            line: vt_proto::text::line_of(text, source.span().unwrap_or_default().start),
            source,
        }
    })?;
    let mut problems: Vec<String> = Vec::new();
    let mut users: Vec<FileUser> = Vec::new();
    for entry in file.user {
        let line = vt_proto::text::line_of(text, entry.span().start);
        let entry = entry.into_inner();
        let known = problems.len();
        if let Err(error) = entry.name.parse::<UserName>() {
            problems.push(error.to_string());
        }
        if users.iter().any(|user| user.name == entry.name) {
            problems.push(format!("user '{}' is listed twice", entry.name));
        }
        let native_hash = from_hex(&entry.native);
        let sha2_hash = from_hex(&entry.sha2);
        if native_hash.is_none() {
            problems.push(format!(
                "user '{}': native must be 40 hexadecimal digits",
                entry.name
            ));
        }
        if sha2_hash.is_none() {
            problems.push(format!(
                "user '{}': sha2 must be 64 hexadecimal digits",
                entry.name
            ));
        }
        for problem in &mut problems[known..] {
            *problem += &format!(" (line {line})");
        }
        if let (Some(native_hash), Some(sha2_hash)) = (native_hash, sha2_hash) {
            users.push(FileUser {
                name: entry.name,
                native_hash,
                sha2_hash,
            });
        }
    }
    if problems.is_empty() {
        Ok(users)
    } else {
        Err(UsersError::Content {
            path: path.to_owned(),
            problems,
        })
    }
}

/// Creates a users file entry by hashing `password`.
#[must_use]
pub fn hash_password(name: &str, password: &[u8]) -> FileUser {
    let hashes = DoubleHashes::of_password(password);
    FileUser {
        name: name.to_owned(),
        native_hash: hashes.native,
        sha2_hash: hashes.sha2,
    }
}

/// The text of a users file. Its writer must create the file with mode 0600.
pub fn render(users: &[FileUser]) -> Result<String, toml::ser::Error> {
    let user = users
        .iter()
        .map(|user| UserEntry {
            name: user.name.clone(),
            native: hex(&user.native_hash),
            sha2: hex(&user.sha2_hash),
        })
        .map(|it| toml::Spanned::new(0..0, it))
        .collect();
    toml::to_string(&UsersFile { user })
}

fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    vt_sql::value::unhex(text.as_bytes())?.try_into().ok()
}

/// The rights that a query needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Needs {
    /// The rights needed in each keyspace that the query uses.
    pub rights: Rights,
    /// The query needs the administrator right on all keyspaces, whichever it names.
    pub everywhere: bool,
}

impl Needs {
    pub(crate) const NONE: Self = Self {
        rights: Rights::NONE,
        everywhere: false,
    };
    pub(crate) const EVERYWHERE: Self = Self {
        rights: Rights::NONE,
        everywhere: true,
    };
    pub(crate) const READ: Self = Self::of(true, false, false);
    pub(crate) const WRITE: Self = Self::of(false, true, false);
    pub(crate) const READ_AND_WRITE: Self = Self::of(true, true, false);
    pub(crate) const DDL: Self = Self::of(false, false, true);
    /// The `admin` right on all keyspaces, for statements whose effect the router does not analyze.
    pub(crate) const ADMIN: Self = Self {
        rights: Rights {
            admin: true,
            ..Rights::NONE
        },
        everywhere: true,
    };
    /// The rights needed by a statement whose effect is unknown.
    pub(crate) const ALL: Self = Self::of(true, true, true);

    const fn of(read: bool, write: bool, ddl: bool) -> Self {
        Self {
            rights: Rights {
                read,
                write,
                ddl,
                ..Rights::NONE
            },
            everywhere: false,
        }
    }

    /// The union of both sets of needed rights.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            rights: self.rights.with(other.rights),
            everywhere: self.everywhere || other.everywhere,
        }
    }
}

/// The users from this router's own file, and each user's connection count. Users that the coordinators store are
/// in the routing snapshot instead.
#[derive(Debug)]
pub struct Directory {
    own: BTreeMap<String, Arc<User>>,
    limits: Arc<UserLimits>,
}

impl Directory {
    #[must_use]
    pub fn new(users: Vec<FileUser>) -> Self {
        Self {
            own: by_name(users),
            limits: Arc::default(),
        }
    }

    /// Finds a user by name. The coordinators' user overrides the one in this router's file, so that revocations apply.
    #[must_use]
    pub fn find(&self, name: &[u8], snapshot: &RoutingSnapshot) -> Option<Arc<User>> {
        let name = std::str::from_utf8(name).ok()?;
        let kept = snapshot.user(name).cloned();
        kept.or_else(|| self.own.get(name).cloned())
    }

    /// Looks up a session's user again; `before` is the snapshot of the last lookup. A user dropped by the coordinators
    /// does not fall back to the user of the same name in this router's file, who has all rights.
    #[must_use]
    pub fn renew(
        &self,
        name: &str,
        before: &RoutingSnapshot,
        now: &RoutingSnapshot,
    ) -> Option<Arc<User>> {
        match before.user(name) {
            Some(_) => now.user(name).cloned(),
            None => self.find(name.as_bytes(), now),
        }
    }

    /// Counts one more connection of the user. `None` if the user's connection limit is reached.
    #[must_use]
    pub fn take_permit(&self, user: &User) -> Option<UserPermit> {
        let mut taken = self.limits.lock();
        let here = taken.entry(user.name.to_string()).or_default();
        if user
            .connections_max
            .is_some_and(|limit| here.count >= limit)
        {
            return None;
        }
        here.count += 1;
        Some(UserPermit {
            limits: Arc::clone(&self.limits),
            name: user.name.to_string(),
            pace: Arc::clone(&here.pace),
        })
    }
}

/// The password hashes that a login is checked against.
#[must_use]
pub fn double_hashes(user: &User) -> DoubleHashes {
    DoubleHashes {
        native: user.password.native,
        sha2: user.password.sha2,
    }
}

/// Dummy hashes for an unknown user, so that refusing one takes as long as refusing a wrong password.
pub const NOBODY: DoubleHashes = DoubleHashes {
    native: [0xA5; 20],
    sha2: [0xA5; 32],
};

fn by_name(users: Vec<FileUser>) -> BTreeMap<String, Arc<User>> {
    let named = |user: Arc<User>| (user.name.to_string(), user);
    known(users).into_iter().map(named).collect()
}

/// Converts the users of a router's own file. They get all rights, because the host's operator added them.
#[must_use]
pub fn known(users: Vec<FileUser>) -> Vec<Arc<User>> {
    let known = |user: FileUser| {
        let name: UserName = user.name.parse().ok()?;
        let known = User {
            name,
            password: PasswordHashes {
                native: user.native_hash,
                sha2: user.sha2_hash,
            },
            grants: [(GrantScope::Everywhere, Rights::ALL)].into(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        };
        Some(Arc::new(known))
    };
    users.into_iter().filter_map(known).collect()
}

/// The connection count of each user. Only users with a connection have an entry.
#[derive(Debug, Default)]
struct UserLimits {
    taken: Mutex<BTreeMap<String, UserUsage>>,
}

/// One user's connection count and rate limiter on this router.
#[derive(Debug, Default)]
struct UserUsage {
    count: u32,
    pace: Arc<Pace>,
}

impl UserLimits {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, UserUsage>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one connection against its user's limit until it is dropped.
#[derive(Debug)]
pub struct UserPermit {
    limits: Arc<UserLimits>,
    name: String,
    /// The rate limiter, shared by all connections of the user.
    pub pace: Arc<Pace>,
}

impl Drop for UserPermit {
    fn drop(&mut self) {
        let mut taken = self.limits.lock();
        if let Some(here) = taken.get_mut(&self.name) {
            here.count -= 1;
            if here.count == 0 {
                taken.remove(&self.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_rendered_users_file_parses_to_the_same_users() {
        let users = vec![
            hash_password("app", b"secret"),
            hash_password("o'hara", b"x"),
        ];
        assert_eq!(parse(&render(&users).unwrap(), "f").unwrap(), users);
    }

    #[test]
    fn all_errors_in_a_users_file_are_reported_together() {
        let text = "[[user]]\nname = ''\nnative = 'zz'\nsha2 = 'ab'\n";
        let message = parse(text, "users.toml").unwrap_err().to_string();
        for part in [
            "users.toml",
            "it is empty",
            "40 hexadecimal",
            "64 hexadecimal",
        ] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn parse_errors_do_not_reveal_secrets_from_the_users_file() {
        for text in [
            "[[user]]\nname = 'app'\nnative = 'c0ffee\n",
            "[[user]]\npassword = 'c0ffee'\n",
        ] {
            let error = parse(text, "f").unwrap_err();
            let shown = format!("{error} {error:?}");
            assert!(!error.to_string().contains("c0ffee"), "{shown}");
        }
    }

    #[test]
    fn a_users_file_that_others_can_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users.toml");
        std::fs::write(&path, render(&[hash_password("app", b"secret")]).unwrap()).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(
            load(&path),
            Err(UsersError::Mode { mode: 0o640, .. })
        ));
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(load(&path).unwrap().len(), 1);
        assert!(matches!(
            load(&directory.path().join("none")),
            Err(UsersError::Read { .. })
        ));
    }

    fn kept(name: &str, password: &[u8], connections_max: Option<u32>) -> Arc<User> {
        let hashes = DoubleHashes::of_password(password);
        Arc::new(User {
            name: name.parse().unwrap(),
            password: PasswordHashes {
                native: hashes.native,
                sha2: hashes.sha2,
            },
            grants: BTreeMap::new(),
            connections_max,
            statements_per_second_max: None,
            certificate: None,
        })
    }

    fn opens(directory: &Directory, snapshot: &RoutingSnapshot, password: &[u8]) -> bool {
        let known = directory.find(b"app", snapshot);
        known.is_some_and(|user| double_hashes(&user).verify_clear(password))
    }

    #[test]
    fn a_user_from_the_coordinators_overrides_the_users_file() {
        let directory = Directory::new(vec![hash_password("app", b"old")]);
        let mut snapshot = RoutingSnapshot::default();
        assert!(opens(&directory, &snapshot, b"old"));
        snapshot.users = vec![kept("app", b"kept", None)];
        assert!(opens(&directory, &snapshot, b"kept") && !opens(&directory, &snapshot, b"old"));
        snapshot.users.clear();
        assert!(opens(&directory, &snapshot, b"old") && !opens(&directory, &snapshot, b"kept"));
        assert!(directory.find(b"other", &snapshot).is_none());
        assert!(directory.find(&[0xFF], &snapshot).is_none());
    }

    #[test]
    fn a_dropped_user_does_not_fall_back_to_the_users_file() {
        let directory = Directory::new(vec![hash_password("app", b"own")]);
        let nobody = RoutingSnapshot::default();
        let with = RoutingSnapshot {
            users: vec![kept("app", b"kept", Some(7))],
            ..RoutingSnapshot::default()
        };
        let limit = |before: &RoutingSnapshot, now: &RoutingSnapshot| {
            let user = directory.renew("app", before, now);
            user.map(|user| user.connections_max)
        };
        assert_eq!(limit(&with, &with), Some(Some(7)));
        assert_eq!(limit(&with, &nobody), None);
        assert_eq!(limit(&nobody, &nobody), Some(None), "the router's own");
        assert_eq!(limit(&nobody, &with), Some(Some(7)));
    }

    #[test]
    fn connections_count_against_the_users_limit_until_dropped() {
        let directory = Directory::new(Vec::new());
        let user = kept("app", b"x", Some(2));
        let (first, second) = (directory.take_permit(&user), directory.take_permit(&user));
        assert!(first.is_some() && second.is_some() && directory.take_permit(&user).is_none());
        // The user's connection limit has been removed meanwhile.
        assert!(directory.take_permit(&kept("app", b"x", None)).is_some());
        drop(first);
        assert!(directory.take_permit(&user).is_some());
        drop(second);
        assert!(directory.limits.lock().is_empty(), "nothing is left behind");
    }
}
