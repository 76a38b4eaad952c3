//! The administrative connection: vt_admin over the unix socket, with a timeout on every step.
//!
//! When a statement times out, its connection is dropped, because the statement may still be running; the caller opens
//! a new one. It never retries.

use std::{path::Path, time::Duration};

use mysql_async::{
    Conn, OptsBuilder, Row, TxOpts,
    prelude::{FromRow, Queryable},
};
use tokio::time::timeout;

use super::ADMIN_USER;

/// The login timeout. A login over the unix socket takes 1 ms, unless an account statement holds the accounts lock.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for statements that only read from memory.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a login or a statement on the administrative connection failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("mysqld does not answer on its socket: {0}")]
    Unreachable(String),
    #[error("{what} took longer than {limit_ms} ms")]
    Late { what: String, limit_ms: u128 },
    /// The connection broke during the statement, which may or may not have been executed.
    #[error("the connection broke during {what}: {reason}")]
    Broken { what: String, reason: String },
    /// mysqld returned an error. The connection is still usable.
    #[error("{what}: error {code}: {message}")]
    Refused {
        what: String,
        code: u16,
        message: String,
    },
}

impl AdminError {
    /// The MySQL error number, if mysqld returned one.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the connection cannot be used any more.
    pub fn ends_connection(&self) -> bool {
        !matches!(self, Self::Refused { .. })
    }
}

/// An administrative connection to mysqld. After an error that closes it, every call fails.
#[derive(Debug)]
pub struct AdminConn {
    conn: Option<Conn>,
}

impl AdminConn {
    pub async fn connect(socket: &Path, password: &str) -> Result<Self, AdminError> {
        Self::connect_within(socket, password, CONNECT_TIMEOUT).await
    }

    /// Connects with the given timeout.
    pub async fn connect_within(
        socket: &Path,
        password: &str,
        limit: Duration,
    ) -> Result<Self, AdminError> {
        Self::connect_as(socket, (ADMIN_USER, password), limit).await
    }

    /// Connects with an account other than the agent's.
    pub async fn connect_as(
        socket: &Path,
        (user, password): (&str, &str),
        limit: Duration,
    ) -> Result<Self, AdminError> {
        let options = OptsBuilder::default()
            .socket(socket.to_str())
            .user(Some(user))
            .pass(Some(password))
            .prefer_socket(false)
            // Statements are few and rarely repeat, so no prepared statements are cached on the server.
            .stmt_cache_size(0);
        let what = "the login".to_owned();
        match timeout(limit, Conn::new(options)).await {
            Ok(Ok(conn)) => Ok(Self { conn: Some(conn) }),
            Ok(Err(error)) => Err(match error {
                mysql_async::Error::Server(error) => refused(what, error),
                other => AdminError::Unreachable(other.to_string()),
            }),
            Err(_) => Err(late(what, limit)),
        }
    }

    /// Executes a statement with the default timeout.
    pub async fn execute(&mut self, statement: &str) -> Result<(), AdminError> {
        self.execute_within(statement, QUERY_TIMEOUT).await
    }

    /// Executes a statement with the given timeout.
    pub async fn execute_within(
        &mut self,
        statement: &str,
        limit: Duration,
    ) -> Result<(), AdminError> {
        self.limited(statement, limit, async |conn| {
            conn.query_drop(statement).await
        })
        .await
    }

    /// Executes a statement that contains a secret. Errors show `what` instead, and omit mysqld's message.
    pub async fn execute_secret(
        &mut self,
        what: &str,
        statement: &str,
        limit: Duration,
    ) -> Result<(), AdminError> {
        let done = self
            .limited(what, limit, async |conn| conn.query_drop(statement).await)
            .await;
        done.map_err(|error| match error {
            AdminError::Refused {
                what,
                code,
                message,
            } if message.contains("near '") => {
                let message = "syntax error in the statement".to_owned();
                AdminError::Refused {
                    what,
                    code,
                    message,
                }
            }
            other => other,
        })
    }

    /// Runs a query and converts each of its rows to `T`.
    pub async fn rows<T: FromRow + Send + 'static>(
        &mut self,
        query: &str,
    ) -> Result<Vec<T>, AdminError> {
        self.rows_within(query, QUERY_TIMEOUT).await
    }

    pub async fn rows_within<T: FromRow + Send + 'static>(
        &mut self,
        query: &str,
        limit: Duration,
    ) -> Result<Vec<T>, AdminError> {
        self.limited(query, limit, async |conn| conn.query(query).await)
            .await
    }

    /// Returns a query's first row, whose columns can be read by name. Used for SHOW statements.
    pub async fn row(&mut self, query: &str) -> Result<Option<Row>, AdminError> {
        self.row_within(query, QUERY_TIMEOUT).await
    }

    /// Returns a query's first row, with the given timeout.
    pub async fn row_within(
        &mut self,
        query: &str,
        limit: Duration,
    ) -> Result<Option<Row>, AdminError> {
        self.limited(query, limit, async |conn| conn.query_first(query).await)
            .await
    }

    /// Sends several queries in one round trip and returns their result sets in order.
    pub async fn row_sets(&mut self, queries: &str) -> Result<Vec<Vec<Row>>, AdminError> {
        self.limited(queries, QUERY_TIMEOUT, async |conn| {
            let mut result = conn.query_iter(queries).await?;
            let mut sets = Vec::new();
            while !result.is_empty() {
                sets.push(result.collect().await?);
            }
            Ok(sets)
        })
        .await
    }

    /// Executes several statements in one transaction.
    pub async fn transaction(
        &mut self,
        statements: &[String],
        limit: Duration,
    ) -> Result<(), AdminError> {
        self.limited("a transaction", limit, async |conn| {
            let mut transaction = conn.start_transaction(TxOpts::default()).await?;
            for statement in statements {
                transaction.query_drop(statement).await?;
            }
            transaction.commit().await
        })
        .await
    }

    /// Number of this session in mysqld's process list; `None` once the connection has ended.
    pub fn id(&self) -> Option<u32> {
        self.conn.as_ref().map(Conn::id)
    }

    /// Whether the connection is still usable.
    pub fn is_open(&self) -> bool {
        self.conn.is_some()
    }

    async fn limited<T>(
        &mut self,
        what: &str,
        limit: Duration,
        call: impl AsyncFnOnce(&mut Conn) -> Result<T, mysql_async::Error>,
    ) -> Result<T, AdminError> {
        let what = shortened(what);
        let Some(mut conn) = self.conn.take() else {
            return Err(AdminError::Unreachable(
                "the connection is closed".to_owned(),
            ));
        };
        match timeout(limit, call(&mut conn)).await {
            // The connection is dropped, because its timed-out statement may still be running.
            Err(_) => Err(late(what, limit)),
            Ok(Ok(value)) => {
                self.conn = Some(conn);
                Ok(value)
            }
            Ok(Err(mysql_async::Error::Server(error))) => {
                // These errors report a shutdown or a KILL, after which mysqld closes the connection.
                if !matches!(error.code, 1053 | 1927 | 3169) {
                    self.conn = Some(conn);
                }
                Err(refused(what, error))
            }
            Ok(Err(error)) => Err(AdminError::Broken {
                what,
                reason: error.to_string(),
            }),
        }
    }
}

fn refused(what: String, error: mysql_async::ServerError) -> AdminError {
    AdminError::Refused {
        what,
        code: error.code,
        message: error.message,
    }
}

fn late(what: String, limit: Duration) -> AdminError {
    AdminError::Late {
        what,
        limit_ms: limit.as_millis(),
    }
}

/// Truncates a statement to a length that is enough to recognise it in a log.
fn shortened(statement: &str) -> String {
    const LENGTH_MAX: usize = 120;
    statement.chars().take(LENGTH_MAX).collect()
}
