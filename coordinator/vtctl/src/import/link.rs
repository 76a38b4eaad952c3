//! A session at a router that reconnects after a failover or a restart of the router.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use mysql_async::{Conn, Row, ServerError, prelude::Queryable as _};

use crate::{
    dump::{Settings, quoted},
    failure::{Failure, Kind},
    local::login::Login,
    login::{CONNECT_TIMEOUT, connect},
};

/// The statement timeout is long because counting or indexing a large table is slow.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
/// MySQL's "invalid character string" warning. Every `_binary` string raises it, but is still stored unchanged.
const NOT_TEXT: u16 = 1300;
/// The warnings for a value that was cut, rounded or replaced.
const CHANGED: [u16; 8] = [1048, 1263, 1264, 1265, 1292, 1299, 1366, 1406];
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub struct Link {
    login: Login,
    keyspace: String,
    /// How long to keep retrying after a transient error.
    patience: Duration,
    /// The open connection, with its session settings if they are known.
    session: Option<(Conn, Option<Settings>)>,
}

pub fn server_error(error: &anyhow::Error) -> Option<&ServerError> {
    error.downcast_ref()
}

/// Whether a retry would get the same error. False for a shutdown, lock timeout, deadlock, read-only server or killed
/// query, and for the router's errors during a change of primary.
pub fn is_refusal(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<Failure>()
        .is_some_and(|it| it.kind == Kind::Refused)
        || server_error(error)
            .is_some_and(|it| !matches!(it.code, 1053 | 1205 | 1213 | 1290 | 1317 | 9001..=9006))
}

impl Link {
    /// Logs in immediately, so that a wrong address or password is reported early.
    pub async fn open(login: Login, keyspace: &str, patience: Duration) -> anyhow::Result<Self> {
        let mut link = Self {
            login,
            keyspace: keyspace.to_owned(),
            patience,
            session: None,
        };
        link.send(&Settings::default(), b"SELECT 1").await?;
        Ok(link)
    }

    /// Creates a session of the same user in `keyspace`. It logs in on first use, and waits for a new keyspace.
    pub fn in_keyspace(&self, keyspace: &str) -> Self {
        Self {
            login: self.login.clone(),
            keyspace: keyspace.to_owned(),
            patience: self.patience,
            session: None,
        }
    }

    /// Runs a statement without retrying. Any error closes the session, which rolls back its transaction.
    pub async fn send(&mut self, settings: &Settings, sql: &[u8]) -> anyhow::Result<Vec<Row>> {
        let sent = self.send_in_session(settings, sql).await;
        if sent.is_err() {
            self.session = None;
        }
        sent
    }

    /// Runs a statement without retrying. The session stays open if the server returns an error.
    pub async fn send_in_session(
        &mut self,
        settings: &Settings,
        sql: &[u8],
    ) -> anyhow::Result<Vec<Row>> {
        let (mut connection, mut known) = match self.session.take() {
            Some(session) => session,
            None => (
                connect(&self.login, &self.keyspace, CONNECT_TIMEOUT).await?,
                None,
            ),
        };
        let work = async {
            if known.as_ref() != Some(settings) {
                known = None;
                for statement in settings.statements() {
                    connection.query_drop(statement).await?;
                }
                known = Some(settings.clone());
            }
            connection.query(sql).await
        };
        let answer = tokio::time::timeout(STATEMENT_TIME_MAX, work).await;
        let rows: anyhow::Result<Vec<Row>> =
            match answer.context("timed out waiting for the router")? {
                Err(mysql_async::Error::Server(error)) => Err(error.into()),
                Err(error) => return Err(Failure::new(Kind::Unreachable, error).into()),
                Ok(rows) => Ok(rows),
            };
        self.session = Some((connection, known));
        rows
    }

    /// The warnings of the last statement, which ran with these settings.
    async fn warnings(&mut self, settings: &Settings) -> anyhow::Result<Vec<(u16, String)>> {
        let count = self.session.as_ref().map_or(0, |(it, _)| it.get_warnings());
        if count == 0 {
            return Ok(Vec::new());
        }
        let shown = self.send(settings, b"SHOW WARNINGS").await?.into_iter();
        let shown =
            shown.filter_map(|row| mysql_async::from_row_opt::<(String, u16, String)>(row).ok());
        Ok(shown
            .filter(|it| it.1 != NOT_TEXT)
            .map(|it| (it.1, it.2))
            .collect())
    }

    pub async fn first_warning(&mut self, settings: &Settings) -> anyhow::Result<Option<String>> {
        Ok(self
            .warnings(settings)
            .await?
            .into_iter()
            .next()
            .map(|it| it.1))
    }

    /// Like `first_warning`, after an INSERT into `table`, but fails if that has changed a value. `is_kept`: the table has
    /// its own definition, not the dump's.
    pub async fn check_values(
        &mut self,
        settings: &Settings,
        table: &str,
        is_kept: bool,
    ) -> anyhow::Result<Option<String>> {
        let warnings = self.warnings(settings).await?;
        let mut changes = Vec::from_iter(warnings.iter().filter(|it| CHANGED.contains(&it.0)));
        if !changes.is_empty() && !is_kept {
            // An ENUM may hold the empty string that stands for an error. Storing that again gives a warning.
            let enums = format!(
                "SHOW COLUMNS FROM {} WHERE Type LIKE 'enum(%'",
                quoted(table)
            );
            for row in self.send(settings, enums.as_bytes()).await? {
                let name: String = row.get(0).context("a column's name")?;
                changes.retain(|it| !it.1.contains(&format!("'{name}'")));
            }
        }
        if let Some((_, text)) = changes.first() {
            let next = if is_kept {
                "drop the table, so that it gets the dump's definition, or widen that column"
            } else {
                "correct that value or its column in the dump, drop the table, and run the same command again"
            };
            let message = format!("table {table} cannot hold a value of the dump: {text}");
            return Err(Failure::new(Kind::Refused, message).next(next).into());
        }
        Ok(warnings.into_iter().next().map(|it| it.1))
    }

    /// Sleeps before a retry, or returns the error if it is permanent or the first failure (`since`) is too long ago.
    pub async fn outwait(
        &self,
        error: anyhow::Error,
        since: &mut Option<Instant>,
    ) -> anyhow::Result<()> {
        if is_refusal(&error) || since.get_or_insert_with(Instant::now).elapsed() > self.patience {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        Ok(())
    }

    /// Runs a statement, and retries it after transient errors. The statement must be safe to run twice.
    pub async fn repeat(&mut self, settings: &Settings, sql: &[u8]) -> anyhow::Result<Vec<Row>> {
        let mut since = None;
        loop {
            match self.send(settings, sql).await {
                Ok(rows) => return Ok(rows),
                Err(error) => self.outwait(error, &mut since).await?,
            }
        }
    }

    /// Runs a statement with the default session settings, and retries it after transient errors.
    pub async fn ask(&mut self, sql: &str) -> anyhow::Result<Vec<Row>> {
        self.repeat(&Settings::default(), sql.as_bytes()).await
    }

    /// Runs a query that returns a single number.
    pub async fn number(&mut self, sql: &str) -> anyhow::Result<u64> {
        let rows = self.ask(sql).await?;
        let number = rows.first().and_then(|row| row.get_opt(0)?.ok());
        number.with_context(|| format!("{sql} returned no number"))
    }
}
