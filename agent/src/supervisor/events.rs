//! Runs MySQL's scheduled events on the open primary and nowhere else. `vt_agent_core::events` decides which of them.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use vt_agent_core::events::{Change, Name, Status, changes};
use vt_proto::epoch::Incarnation;

use super::users::KnownUsers;
use crate::{
    config::Credentials,
    mysqld::{
        APP_USER, INTERNAL_SCHEMA,
        admin_conn::{AdminConn, AdminError},
        users::accounts,
    },
    replication::quoted,
};
use vt_sql::splice::quoted_name;

/// The polling interval. A router waits for the record before it confirms that an event was enabled or disabled.
const PERIOD: Duration = Duration::from_millis(500);
/// The timeout of a write, long enough to wait for semi-sync acknowledgements until this primary is replaced.
const WRITE_LIMIT: Duration = Duration::from_secs(3_600);
const LOGIN_LIMIT: Duration = Duration::from_secs(5);
const NO_SUCH_TABLE: u16 = 1146;
const EVENTS: &str = "SELECT event_schema, event_name, status, originator = @@global.server_id, definer, \
    character_set_client, collation_connection FROM information_schema.events";
const SCHEDULER_THREADS: &str =
    "SELECT COUNT(*) FROM performance_schema.threads WHERE name = 'thread/sql/event_scheduler'";

/// A row of the `EVENTS` query.
type EventRow = (String, String, String, bool, String, String, String);

/// An event's definer and character set, which ALTER EVENT overwrites with those of its session.
struct EventDefiner {
    definer: String,
    charset: String,
    collation: String,
}

/// What this tablet must do about scheduled events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    /// The tablet is not an open primary, so it runs no events.
    None,
    /// Record events without running them: the data is a dump or clone of a server that still runs them.
    Notes(Incarnation),
    Runs(Incarnation),
}

/// The handle of the task that manages scheduled events. Dropping it aborts the task.
pub(super) struct Events {
    duty: watch::Sender<Option<Duty>>,
    _task: AbortOnDropHandle<()>,
}

struct EventKeeper {
    socket: PathBuf,
    credentials: Credentials,
    users: KnownUsers,
    conn: Option<AdminConn>,
    /// The last error that was logged.
    told: String,
}

impl Events {
    pub(super) fn start(socket: PathBuf, credentials: Credentials, users: KnownUsers) -> Self {
        let (duty, duties) = watch::channel(None);
        let keeper = EventKeeper {
            socket,
            credentials,
            users,
            conn: None,
            told: String::new(),
        };
        let _task = AbortOnDropHandle::new(tokio::spawn(keeper.run(duties)));
        Self { duty, _task }
    }

    pub(super) fn order(&self, duty: Duty) {
        self.duty
            .send_if_modified(|known| known.replace(duty) != Some(duty));
    }
}

impl EventKeeper {
    async fn run(mut self, mut duties: watch::Receiver<Option<Duty>>) {
        loop {
            let duty = *duties.borrow_and_update();
            self.conn = None;
            tokio::select! {
                () = self.keep(duty) => {}
                changed = duties.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn keep(&mut self, duty: Option<Duty>) {
        while let Some(duty) = duty {
            match self.look(duty).await {
                Ok(()) if duty == Duty::None => break,
                Ok(()) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot update the state of MySQL's scheduled events")
                }
            }
            sleep(PERIOD).await;
        }
        self.conn = None;
        std::future::pending().await
    }

    async fn look(&mut self, duty: Duty) -> Result<(), AdminError> {
        let mut conn = match self.conn.take() {
            Some(conn) => conn,
            None => AdminConn::connect(&self.socket, self.credentials.admin.expose()).await?,
        };
        let has_events = duty != Duty::None && self.agree(&mut conn).await?;
        let runs = has_events && matches!(duty, Duty::Runs(_));
        let is_on: Vec<bool> = conn.rows("SELECT @@global.event_scheduler = 'ON'").await?;
        if is_on != [runs] {
            let word = if runs { "ON" } else { "OFF" };
            conn.execute(&format!("SET GLOBAL event_scheduler = {word}"))
                .await?;
            tracing::info!(runs, "changed event_scheduler");
        } else if runs && conn.rows::<u64>(SCHEDULER_THREADS).await? == [0] {
            // The scheduler ends when an event in a read-only schema is due, but its setting stays ON.
            for word in ["OFF", "ON"] {
                conn.execute(&format!("SET GLOBAL event_scheduler = {word}"))
                    .await?;
            }
            tracing::info!("restarted the event scheduler, which had ended");
        }
        self.conn = Some(conn);
        Ok(())
    }

    /// Reconciles the events with their recorded states. Returns whether any events exist.
    async fn agree(&mut self, conn: &mut AdminConn) -> Result<bool, AdminError> {
        let rows: Vec<EventRow> = conn.rows(EVENTS).await?;
        let (mut events, mut makers) = (BTreeMap::new(), BTreeMap::new());
        for (schema, name, status, is_own, definer, charset, collation) in rows {
            let status = match (status.as_str(), is_own) {
                ("ENABLED", true) => Status::Enabled,
                ("ENABLED", false) => Status::EnabledInCopy,
                ("DISABLED", _) => Status::Disabled,
                (_, true) => Status::Dormant,
                _ => Status::Received,
            };
            makers.insert(
                (schema.clone(), name.clone()),
                EventDefiner {
                    definer,
                    charset,
                    collation,
                },
            );
            events.insert((schema, name), status);
        }
        let table = format!("`{INTERNAL_SCHEMA}`.events");
        let notes: Option<Vec<(String, String, bool)>> = match conn
            .rows(&format!(
                "SELECT schema_name, name, is_enabled FROM {table}"
            ))
            .await
        {
            Err(error) if error.code() == Some(NO_SUCH_TABLE) => None,
            rows => Some(rows?),
        };
        if notes.is_none() && !events.is_empty() {
            let create = format!(
                "CREATE TABLE IF NOT EXISTS {table} (schema_name VARBINARY(256), name VARBINARY(256), is_enabled BOOL NOT NULL, \
                 PRIMARY KEY (schema_name, name)) ENGINE = InnoDB"
            );
            conn.execute_within(&create, WRITE_LIMIT).await?;
        }
        let notes = notes.into_iter().flatten();
        let notes = notes
            .map(|(schema, name, is_enabled)| ((schema, name), is_enabled))
            .collect();
        let key = |(schema, name): &Name| format!("'{}', '{}'", quoted(schema), quoted(name));
        let mut troubles = Vec::new();
        for change in changes(&events, &notes) {
            let statement = match change {
                Change::Note(name, is_enabled) => {
                    format!("REPLACE INTO {table} VALUES ({}, {is_enabled})", key(&name))
                }
                Change::Forget(name) => format!(
                    "DELETE FROM {table} WHERE (schema_name, name) = ({})",
                    key(&name)
                ),
                Change::Switch(name, enables) => {
                    troubles.extend(self.switch(&name, &makers[&name], enables).await.err());
                    continue;
                }
            };
            conn.execute_within(&statement, WRITE_LIMIT).await?;
        }
        let troubles = troubles.join("; ");
        if troubles != std::mem::replace(&mut self.told, troubles.clone()) && !troubles.is_empty() {
            tracing::warn!(%troubles, "some scheduled events do not have the status that they had on the previous primary: run ALTER EVENT ... ENABLE or DISABLE through a router");
        }
        Ok(!events.is_empty())
    }

    /// Enables or disables an event as its definer, or ALTER EVENT would make the more privileged agent the definer.
    async fn switch(
        &mut self,
        (schema, name): &Name,
        maker: &EventDefiner,
        enables: bool,
    ) -> Result<(), String> {
        let EventDefiner {
            definer,
            charset,
            collation,
        } = maker;
        let event = format!("{}.{}", quoted_name(schema), quoted_name(name));
        let (user, secret) = (
            definer.strip_suffix("@%").unwrap_or_default(),
            self.credentials.app.expose(),
        );
        let known = accounts(&self.users.snapshots.borrow(), &self.users.own);
        let password = match known.iter().find(|it| it.name == user) {
            Some(account) => account.password(secret),
            None if user == APP_USER => secret.to_owned(),
            None => return Err(format!("{event}: {definer} is not a Vitrail user")),
        };
        let switching = async {
            let mut conn =
                AdminConn::connect_as(&self.socket, (user, &password), LOGIN_LIMIT).await?;
            // Our statement is UTF-8, so the event's character set can be used only if it reads the name the same way.
            if event.is_ascii() || charset.starts_with("utf8") {
                conn.execute(&format!(
                    "SET character_set_client = '{charset}', collation_connection = '{collation}'"
                ))
                .await?;
            }
            let word = if enables { "ENABLE" } else { "DISABLE" };
            conn.execute_within(&format!("ALTER EVENT {event} {word}"), WRITE_LIMIT)
                .await
        };
        switching.await.map_err(|error| format!("{event}: {error}"))
    }
}
