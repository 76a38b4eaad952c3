//! Watches the credentials file, and builds the statements that give mysqld's accounts its passwords.
//!
//! A change has three steps, each finished on all hosts before the next: servers also accept the new passwords, hosts
//! use them, servers discard the old ones. Each account stores a fingerprint of its passwords, so no other record is
//! needed after a clone, a restore, or an agent that was killed half-way.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};
use vt_proto::{
    topology::REPLICATION_USERS,
    user::{STREAM_USER, stream_password},
};

use super::{
    ADMIN_USER, APP_USER, CLONE_USER, Layout,
    admin_conn::{AdminConn, AdminError},
    quoted, staged,
};
use crate::config::{Config, Credentials, Password, PasswordFile};

/// How often the credentials file is checked for changes.
const PERIOD: Duration = Duration::from_secs(1);
const ACCESS_DENIED: u16 = 1045;
/// A placeholder fingerprint that forces an account's passwords to be set, whatever the file says.
pub const UNKNOWN: &str = "unknown";

/// The ALTER USER clause that stores a password fingerprint.
pub fn attribute(print: &str) -> String {
    format!("ATTRIBUTE '{{\"vitrail_passwords\": \"{print}\"}}'")
}

/// Statements that give `account` exactly these passwords; the one in use stays valid throughout. The first statement
/// is needed because MySQL does not reveal which of two passwords is the primary one.
pub fn set(account: &str, password: &Password, print: &str) -> [String; 2] {
    let then = match &password.second {
        Some(second) => format!("IDENTIFIED BY '{}' RETAIN CURRENT PASSWORD", quoted(second)),
        None => "DISCARD OLD PASSWORD".to_owned(),
    };
    let used = quoted(&password.used);
    [
        format!("ALTER USER {account} IDENTIFIED BY '{used}'"),
        format!("ALTER USER {account} {then} {}", attribute(print)),
    ]
}

/// The accounts whose passwords do not match the credentials file.
#[derive(Default)]
pub struct Due {
    /// The statements that update the internal accounts. They contain passwords.
    pub statements: Vec<String>,
    /// The names of the non-internal accounts that need new passwords.
    pub users: BTreeSet<String>,
}

/// Compares the accounts with the file. An account without a fingerprint still has only its initial password.
pub async fn due(conn: &mut AdminConn, file: &PasswordFile) -> Result<Due, AdminError> {
    let query = format!(
        "SELECT user, host, COALESCE(user_attributes->>'$.metadata.vitrail_passwords', '') \
         FROM mysql.user WHERE host = '%' OR (user = '{ADMIN_USER}' AND host = 'localhost')"
    );
    let rows: Vec<(String, String, String)> = conn.rows(&query).await?;
    let (print, stream) = (file.print(), file.app.map(stream_password));
    let mut due = Due::default();
    for (user, host, has) in rows {
        if has == print || (has.is_empty() && !file.is_changing()) {
            continue;
        }
        let password = match user.as_str() {
            ADMIN_USER if host == "localhost" => &file.admin,
            APP_USER => &file.app,
            STREAM_USER => &stream,
            name if name.starts_with(REPLICATION_USERS) || name == CLONE_USER => &file.replication,
            _ => {
                due.users.insert(user);
                continue;
            }
        };
        let account = format!("'{}'@'{host}'", quoted(&user));
        due.statements.extend(set(&account, password, &print));
    }
    Ok(due)
}

/// Keeps this process's passwords in sync with the credentials file. Returns after the first check.
pub async fn follow(config: &Config) {
    let socket = Layout::new(&config.data_dir, None).socket();
    let mut follower = Follower {
        credentials: config.credentials.clone(),
        socket: config.tablet.is_some().then_some(socket),
        mistakes: Vec::new(),
    };
    follower.choose_admin().await;
    tokio::spawn(async move {
        loop {
            sleep(PERIOD).await;
            follower.read().await;
            follower.choose_admin().await;
        }
    });
}

struct Follower {
    credentials: Credentials,
    /// mysqld's socket, or `None` if this host has no tablet.
    socket: Option<PathBuf>,
    /// The errors in the credentials file that were logged last.
    mistakes: Vec<String>,
}

impl Follower {
    async fn read(&mut self) {
        let (path, has_tablet) = (self.credentials.path.clone(), self.socket.is_some());
        match spawn_blocking(move || PasswordFile::load(&path, has_tablet)).await {
            Ok(Ok(file)) => {
                self.mistakes.clear();
                if file != *self.credentials.file() {
                    self.credentials.take(file);
                    tracing::info!("reloaded the changed credentials file");
                }
            }
            Ok(Err(mistakes)) if mistakes != self.mistakes => {
                let why = mistakes.join("; ");
                tracing::error!(%why, "the credentials file cannot be used, so the previous passwords stay in use");
                self.mistakes = mistakes;
            }
            _ => {}
        }
    }

    /// Picks whichever of the two admin passwords mysqld accepts. This host may have missed a step of a password
    /// change, or have cloned its data from a host that is a step ahead, and only the agent can correct the account.
    async fn choose_admin(&self) {
        let (admin, file) = (&self.credentials.admin, self.credentials.file());
        let Password { used, second } = &file.admin;
        let is_open = second.is_some() || admin.expose() != used;
        let Some(socket) = self.socket.as_ref().filter(|_| is_open) else {
            return;
        };
        for password in [used].into_iter().chain(second) {
            match AdminConn::connect(socket, password).await {
                Ok(_) => return admin.replace(password),
                Err(error) if error.code() == Some(ACCESS_DENIED) => {}
                Err(_) => return,
            }
        }
    }
}

/// Whether the next step of a password change must wait for this host. It rereads the credentials file, so that the
/// answer never refers to the previous step.
pub fn are_pending(config: &Config) -> bool {
    let credentials = &config.credentials;
    let file = credentials.file();
    let now = PasswordFile::load(&credentials.path, config.tablet.is_some());
    if now.ok().as_ref() != Some(&*file) {
        return true;
    }
    let Some((_, mysqld)) = &config.tablet else {
        return false;
    };
    // A password change must wait for a restore in progress, whose data has the passwords from when it began.
    let staged = staged::leftovers(&Layout::new(&config.data_dir, Some(&mysqld.data_dir)));
    !credentials.are_accepted()
        || credentials.admin.expose() != file.admin.used
        || (file.is_changing() && staged.iter().any(|it| it.exists()))
}
