//! The credentials file: the passwords of the internal accounts. It is read again while the agent runs.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use vt_client::Secret;
use vt_process::config::{self, Section};
use vt_proto::user::{server_password, stream_password};

use super::check_secret_permissions;

/// The longest password that CHANGE REPLICATION SOURCE TO accepts.
const REPLICATION_PASSWORD_LENGTH_MAX: usize = 32;
/// A placeholder for the passwords that a router-only host does not need.
const UNUSED: &str = "unused";

/// One account's section of the credentials file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password {
    /// The password that this host logs in with.
    pub used: String,
    /// A second password that this host's mysqld also accepts, during a password change.
    pub second: Option<String>,
}

impl Password {
    /// Returns new passwords, made by applying `derive` to the password in use and to the second one.
    #[must_use]
    pub fn map(&self, derive: impl Fn(&str) -> String) -> Self {
        Self {
            used: derive(&self.used),
            second: self.second.as_deref().map(derive),
        }
    }
}

/// The content of the credentials file. Without a tablet, `admin` and `replication` are empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PasswordFile {
    pub admin: Password,
    pub replication: Password,
    pub app: Password,
    /// The file has passwords that this host does not need.
    pub has_surplus: bool,
}

impl PasswordFile {
    /// Reads and validates the credentials file. On failure, returns a message for every error in it.
    pub fn load(path: &Path, has_tablet: bool) -> Result<Self, Vec<String>> {
        check_secret_permissions(path)
            .map_err(|error| vec![format!("credentials_file {error}")])?;
        config::load(path, |root| Some(Self::resolve(root, has_tablet))).map_err(|it| it.0)
    }

    fn resolve(mut root: Section<'_>, has_tablet: bool) -> Self {
        let mut has_surplus = false;
        let [admin, replication, app] = ["admin", "replication", "app"].map(|name| {
            let is_needed = has_tablet || name == "app";
            let Some(mut section) = root.section(name) else {
                if is_needed {
                    root.mistake(&format!("[{name}] is missing"));
                }
                return Password::default();
            };
            let check = |text: &str| checked(name, text, is_needed);
            let used = section.required("password", check).unwrap_or_default();
            let second = section.optional("second_password", check);
            if !is_needed {
                has_surplus |= used != UNUSED || second.is_some();
                return Password::default();
            }
            let second = second.filter(|it| *it != used);
            Password { used, second }
        });
        Self {
            admin,
            replication,
            app,
            has_surplus,
        }
    }

    fn all(&self) -> [&Password; 3] {
        [&self.admin, &self.replication, &self.app]
    }

    /// Whether an account has two passwords.
    pub fn is_changing(&self) -> bool {
        self.all().iter().any(|it| it.second.is_some())
    }

    /// A fingerprint of the passwords that mysqld must accept, regardless of which ones are used to log in.
    pub fn print(&self) -> String {
        let both = self.all().map(|it| {
            let mut both = [it.used.as_str(), it.second.as_deref().unwrap_or_default()];
            both.sort_unstable();
            both.join("\0")
        });
        let hash = server_password(&both.join("\0"), "print", 0);
        hash.chars().rev().take(16).collect()
    }

    /// A fingerprint of the `app` password, for comparing hosts. It is too short to confirm a guessed password.
    pub fn app_print(&self) -> String {
        let hash = server_password(&self.app.used, "print", 0);
        hash.chars().rev().take(3).collect()
    }
}

fn checked(name: &str, text: &str, is_needed: bool) -> Result<String, String> {
    if text.is_empty() {
        return Err("it is empty".to_owned());
    }
    if is_needed && text == UNUSED {
        return Err(format!(
            "'{UNUSED}' stands for a password that a router without a tablet lacks: write the cluster's password"
        ));
    }
    if name == "replication" && text.len() > REPLICATION_PASSWORD_LENGTH_MAX {
        return Err(format!(
            "it has {} characters, and MySQL limits replication passwords to {REPLICATION_PASSWORD_LENGTH_MAX}",
            text.len()
        ));
    }
    Ok(text.to_owned())
}

/// The passwords with which this host currently logs in. Clones of this struct all see changes to the file.
#[derive(Clone)]
pub struct Credentials {
    /// vt_admin@localhost: the agent's administrative connection over the unix socket.
    pub admin: Secret,
    /// The password of the tablets' replication accounts, and of vt_clone.
    pub replication: Secret,
    /// vt_app: the router's backend connections.
    pub app: Secret,
    /// The password of vt_stream, which is derived from `app`.
    pub stream: Secret,
    pub path: PathBuf,
    file: Arc<ArcSwap<PasswordFile>>,
    /// The fingerprint of the passwords that mysqld was last seen to accept.
    accepted: Arc<ArcSwap<String>>,
}

impl Credentials {
    /// Creates the credentials from `file`, which was read from `path`.
    pub fn new(path: PathBuf, file: PasswordFile) -> Self {
        Self {
            admin: Secret::new(&file.admin.used),
            replication: Secret::new(&file.replication.used),
            app: Secret::new(&file.app.used),
            stream: Secret::new(stream_password(&file.app.used)),
            path,
            file: Arc::new(ArcSwap::from_pointee(file)),
            accepted: Arc::default(),
        }
    }

    /// The contents of the credentials file as it was last read.
    pub fn file(&self) -> Arc<PasswordFile> {
        self.file.load_full()
    }

    /// Applies a changed credentials file. The caller updates `admin`, after asking mysqld which password works.
    pub fn take(&self, file: PasswordFile) {
        self.replication.replace(&file.replication.used);
        self.app.replace(&file.app.used);
        self.stream.replace(&stream_password(&file.app.used));
        self.file.store(Arc::new(file));
    }

    /// Records that all of mysqld's accounts now have the passwords in `file`.
    pub fn note_accepted(&self, file: &PasswordFile) {
        self.accepted.store(Arc::new(file.print()));
    }

    /// Whether mysqld's accounts have the passwords of the file as it was last read.
    pub fn are_accepted(&self) -> bool {
        **self.accepted.load() == self.file().print()
    }
}

impl PartialEq for Credentials {
    fn eq(&self, other: &Self) -> bool {
        self.file() == other.file()
    }
}

impl Eq for Credentials {}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.path.display())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    const TABLET: &str = "admin.password = 'a'\nreplication.password = 'r'\n";

    fn load(text: &str, has_tablet: bool) -> Result<PasswordFile, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&file, text).unwrap();
        PasswordFile::load(file.path(), has_tablet).map_err(|errors| errors.join("\n"))
    }

    #[test]
    fn a_router_without_a_tablet_needs_and_keeps_only_the_app_password() {
        let placeholders = "admin.password = 'unused'\nreplication.password = 'unused'\n";
        for (others, has_surplus) in [("", false), (placeholders, false), (TABLET, true)] {
            let text = format!("{others}app.password = 'p'");
            let file = load(&text, false).unwrap();
            assert_eq!(file.has_surplus, has_surplus, "{others}");
            assert!(file.admin.used.is_empty() && file.replication.used.is_empty());
            assert_eq!(load(&text, true).is_ok(), has_surplus, "{others}");
        }
        let error = load(TABLET, false).err().unwrap();
        assert!(error.contains("[app] is missing"), "{error}");
    }

    #[test]
    fn the_fingerprint_ignores_which_of_two_passwords_is_used() {
        let with = |app: &str| load(&format!("{TABLET}[app]\n{app}"), true).unwrap();
        let old = with("password = 'old'");
        let first = with("password = 'old'\nsecond_password = 'new'");
        let second = with("password = 'new'\nsecond_password = 'old'");
        assert_eq!(first.print(), second.print());
        assert_ne!(old.print(), first.print());
        assert_ne!(old.print(), with("password = 'new'").print());
        assert!(first.is_changing() && !old.is_changing());
        assert!(with("password = 'old'\nsecond_password = 'old'") == old);
    }

    #[test]
    fn a_second_password_is_checked_like_the_first() {
        let long = "x".repeat(33);
        let text = format!("{TABLET}replication.second_password = '{long}'\napp.password = 'p'");
        let error = load(&text, true).err().unwrap();
        assert!(error.contains("second_password: it has 33"), "{error}");
        assert!(!error.contains(&long));
    }
}
