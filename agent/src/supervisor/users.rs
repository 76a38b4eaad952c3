//! Determines which accounts this server should have for the routers' users, and whether it has them. The coordinators'
//! users arrive with the routing state; until a coordinator has answered since the agent started, the accounts are left
//! unchanged.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{sync::watch, task::JoinSet, time::timeout};
use vt_agent_core::observed;
use vt_proto::{epoch::Incarnation, ids::ReplicaSetName, routing::RoutingSnapshot, user::User};

use super::admin_pool::AdminPool;
use crate::{
    config::Credentials,
    mysqld::{
        APP_USER,
        admin_conn::{AdminConn, AdminError},
        users::{Account, accounts, keyspace_accounts},
    },
    replication::{
        accounts::{AccountsError, introduce},
        users::{Left, Secrets, settle},
    },
};

/// The interval between checks whether somebody else has changed an account.
const PERIOD: Duration = Duration::from_secs(10);
/// The timeout of the check for changed accounts, which is slow while an account statement is waiting.
const LOOK_LIMIT: Duration = Duration::from_secs(5);
/// How long mysqld must refuse an account change before that is reported. A backup lock also causes brief refusals.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// The most users that get a warm-up login. mysqld hashes the others' passwords at their first real login.
const INTRODUCED_MAX: usize = 100;
const TABLES: &str = "CHECKSUM TABLE mysql.user, mysql.db, mysql.tables_priv, mysql.global_grants";
/// New objects can name a definer that has no account here.
const OBJECTS_MADE: &str = "SHOW GLOBAL STATUS WHERE variable_name IN \
    ('Com_create_view', 'Com_create_trigger', 'Com_create_procedure', 'Com_create_function', 'Com_create_event')";

type Checksums = Vec<(String, Option<u64>)>;

/// The sources of the list of users.
#[derive(Clone, Debug)]
pub struct KnownUsers {
    /// The routing snapshots from the coordinators, which contain their users.
    pub snapshots: watch::Receiver<Arc<RoutingSnapshot>>,
    /// The users in the users file of this host's router, if it has one.
    pub own: Vec<Arc<User>>,
}

pub(super) struct Users {
    snapshots: watch::Receiver<Arc<RoutingSnapshot>>,
    own: Vec<Arc<User>>,
    replica_set: ReplicaSetName,
    /// The accounts that should exist. `None` until a coordinator has answered.
    wanted: Option<Vec<Account>>,
    /// The run of mysqld in which the accounts were last correct, and the checksums of the account tables then.
    settled: Option<(Incarnation, Option<Checksums>)>,
    passwords: BTreeMap<String, String>,
    asking: JoinSet<Option<Checksums>>,
    asked: Instant,
    refused_since: Option<Instant>,
    /// The current problem with the accounts, for `vtctl doctor`. Empty if there is none.
    pub(super) problem: watch::Sender<String>,
}

impl Users {
    pub(super) fn new(known: KnownUsers, replica_set: ReplicaSetName) -> Self {
        let KnownUsers { snapshots, own } = known;
        Self {
            snapshots,
            wanted: None,
            settled: None,
            passwords: BTreeMap::new(),
            asking: JoinSet::new(),
            asked: Instant::now(),
            refused_since: None,
            problem: watch::Sender::default(),
            own,
            replica_set,
        }
    }

    /// Returns the accounts' state without waiting. Changes by others are detected in the background.
    pub(super) fn look(
        &mut self,
        life: Incarnation,
        socket: &Path,
        credentials: &Credentials,
    ) -> observed::Users {
        if self.snapshots.has_changed().unwrap_or(false) {
            let snapshot = Arc::clone(&self.snapshots.borrow_and_update());
            let mut wanted = accounts(&snapshot, &self.own);
            wanted.extend(keyspace_accounts(&snapshot, &self.replica_set));
            let wanted = Some(wanted);
            if wanted != self.wanted {
                self.wanted = wanted;
                self.settled = None;
            }
        }
        if !credentials.are_accepted() {
            self.settled = None;
        }
        if let Some(Ok(Some(found))) = self.asking.try_join_next() {
            match &mut self.settled {
                Some((_, known @ None)) => *known = Some(found),
                Some((_, Some(known))) if *known != found => self.settled = None,
                _ => {}
            }
        }
        let is_settled = matches!(&self.settled, Some((known, _)) if *known == life);
        let is_first = matches!(&self.settled, Some((_, None)));
        if is_settled && self.asking.is_empty() && (is_first || self.asked.elapsed() >= PERIOD) {
            self.asked = Instant::now();
            let (socket, admin) = (socket.to_owned(), credentials.admin.clone());
            self.asking.spawn(async move {
                timeout(LOOK_LIMIT, checksums(socket, admin.expose()))
                    .await
                    .ok()?
            });
        }
        observed::Users {
            due: self.wanted.is_some() && !is_settled,
        }
    }

    /// Updates the accounts to match the wanted ones, as far as the time budget allows.
    pub(super) async fn settle(
        &mut self,
        life: Incarnation,
        socket: &Path,
        credentials: &Credentials,
        pool: &mut AdminPool,
    ) -> Result<(), String> {
        if self.try_settle(socket, credentials, pool).await? == Left::Nothing {
            // Discard a running check, whose result may predate these changes.
            self.asking.abort_all();
            self.asking = JoinSet::new();
            self.settled = Some((life, None));
            self.introduce(socket, credentials);
        }
        Ok(())
    }

    async fn try_settle(
        &mut self,
        socket: &Path,
        credentials: &Credentials,
        pool: &mut AdminPool,
    ) -> Result<Left, String> {
        let own = AdminConn::connect(socket, credentials.admin.expose()).await;
        let own = own.map_err(|error| error.to_string())?;
        let (_, spare) = pool.both().await.map_err(|error| error.to_string())?;
        let file = credentials.file();
        let secrets = Secrets {
            socket,
            file: &file,
        };
        let wanted = self.wanted.as_deref().unwrap_or_default();
        let settled = settle(own, spare, wanted, &secrets, &mut self.passwords);
        let settled = settled.await;
        self.note(&settled);
        if matches!(settled, Ok(Left::Nothing)) {
            credentials.note_accepted(&file);
        }
        settled.map_err(|error| error.to_string())
    }

    fn note(&mut self, settled: &Result<Left, AccountsError>) {
        match settled {
            Ok(Left::Nothing) => {
                self.refused_since = None;
                self.problem.send_replace(String::new());
            }
            // Leave the SQL statement out of the message, because the console's first page shows it without a login.
            Err(AccountsError::Refused {
                users,
                error: AdminError::Refused { code, message, .. },
            }) if self
                .refused_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                >= REFUSED_FOR =>
            {
                let users = users.join(", ");
                self.problem.send_replace(format!(
                    "mysqld refuses to change the account of {users} (error {code}: {message})"
                ));
            }
            _ => {}
        }
    }

    /// Logs the users in once to fill mysqld's password cache. That speeds up a change of primary, after which all
    /// routers log in at once while writers wait.
    fn introduce(&self, socket: &Path, credentials: &Credentials) {
        let secret = credentials.app.expose();
        let users = self.wanted.iter().flatten().take(INTRODUCED_MAX);
        let mut logins: Vec<(String, String)> = users
            .map(|account| (account.name.clone(), account.password(secret)))
            .collect();
        logins.push((APP_USER.to_owned(), secret.to_owned()));
        let socket = socket.to_owned();
        tokio::spawn(async move {
            let logins = logins.iter();
            let logins = logins.map(|(user, password)| (user.clone(), password.as_str()));
            introduce(&socket, logins).await;
        });
    }
}

async fn checksums(socket: PathBuf, password: &str) -> Option<Checksums> {
    let mut conn = AdminConn::connect(&socket, password).await.ok()?;
    let mut all: Checksums = conn.rows(TABLES).await.ok()?;
    all.extend(conn.rows(OBJECTS_MADE).await.ok()?);
    Some(all)
}
