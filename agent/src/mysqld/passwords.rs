//! Follows changes of the credentials file, and says which statements give mysqld's accounts its passwords.
//!
//! A change has three steps, each finished on all hosts before the next: servers accept the new passwords too, hosts use
//! them, servers forget the old ones. Each account carries the print of the passwords that it was given. So data that
//! come from a clone or a backup, or an agent that was killed half-way, need no other record.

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

/// How soon a changed file is noticed.
const PERIOD: Duration = Duration::from_secs(1);
const ACCESS_DENIED: u16 = 1045;
/// In place of a print, for an account whose passwords must be set whatever the file says.
pub const UNKNOWN: &str = "unknown";

/// The clause of ALTER USER that records a print.
pub fn attribute(print: &str) -> String {
    format!("ATTRIBUTE '{{\"vitrail_passwords\": \"{print}\"}}'")
}

/// Leaves `account` with exactly these passwords. The one in use is accepted all the time. The first statement is
/// needed because MySQL does not tell which of two passwords is the primary one.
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

/// The accounts that lack the passwords of a file.
#[derive(Default)]
pub struct Due {
    /// For the internal accounts. They contain passwords.
    pub statements: Vec<String>,
    /// The names of all others.
    pub users: BTreeSet<String>,
}

/// Compares the accounts with the file. An account without a print has the one password that it was made with.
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

/// Keeps the passwords of this process equal to the file's. The first look is over when this returns.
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
    /// None without a tablet.
    socket: Option<PathBuf>,
    /// Those that were logged last.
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

    /// Only the agent can give its own account a new password, so it must get in with whichever mysqld accepts: this
    /// host may have missed a step, or have got its data from one that is a step ahead.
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

/// Whether the next step of a change must wait for this host. It reads the file, so that the answer is never about the
/// step before.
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
    // Restored data have the passwords of the time when their restore began.
    let staged = staged::leftovers(&Layout::new(&config.data_dir, Some(&mysqld.data_dir)));
    !credentials.are_accepted()
        || credentials.admin.expose() != file.admin.used
        || (file.is_changing() && staged.iter().any(|it| it.exists()))
}
