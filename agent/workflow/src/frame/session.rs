//! The engine's connection to mysqld, with the session variables that make a copy exact.

use std::time::Duration;

use vt_backup::{Server, zone};
use vt_client::{Connection, Row, within};
use vt_proto::{gtid::GtidSet, workflow::Mark};
use vt_sql::base_table::hold_tables;
use vt_sql::ddl::{AlterSettings, NameCase};

use crate::error::{Error, Result};
use crate::plan::{
    environment::Environment,
    flow::Flow,
    key::RowKey,
    table::{joined, literal},
};

/// The statement timeout. A statement copies few rows, but its commit may wait for a replica, and a row may be huge.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(3_600);
/// The maximum total size of the row keys in one statement.
pub const BATCH_BYTES_MAX: usize = 512 << 10;
/// A condition on a user name in `performance_schema` that matches applications, not internal accounts.
pub const IS_APPLICATION: &str =
    "NOT REGEXP '^(vt_admin|vt_clone|vt_stream|vtr_.*|event_scheduler|system user)$'";

/// READ COMMITTED lets INSERT ... SELECT read without locks. Strict mode turns every value that does not fit into an
/// error, but zero dates and ids of 0 are kept. Without autocommit, a transaction does not release LOCK TABLES.
const SETTINGS: &str = "SET SESSION transaction_isolation = 'READ-COMMITTED', autocommit = 0, \
    sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION', time_zone = '+00:00', \
    character_set_results = binary, foreign_key_checks = 0, unique_checks = 1, lock_wait_timeout = 1, \
    information_schema_stats_expiry = 0, range_optimizer_max_mem_size = 0, sql_safe_updates = 0, sql_big_selects = 1, \
    sql_select_limit = 18446744073709551615, max_execution_time = 0, sql_quote_show_create = 1, completion_type = 0, \
    sql_require_primary_key = 0, binlog_rows_query_log_events = 0, net_write_timeout = 86400, wait_timeout = 86400";

pub struct Session {
    pub connection: Connection,
    /// The SET statement that [`Self::adapt_to`] ran last, so that it is not repeated.
    adapted: String,
    /// Whether that statement has set the time zone in which the copy computes values.
    has_local_time: bool,
}

pub fn text(field: Option<&Option<impl AsRef<[u8]>>>) -> String {
    let bytes = field.and_then(Option::as_ref).map(AsRef::as_ref);
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}

pub fn number(text: &str) -> u64 {
    text.parse().unwrap_or(0)
}

impl Session {
    pub async fn open(server: &Server) -> Result<Self> {
        Self::with_settings(server, SETTINGS).await
    }

    pub async fn with_settings(server: &Server, settings: &str) -> Result<Self> {
        let connection = Connection::open(&server.address, &server.account).await;
        let mut session = Self {
            connection: connection.map_err(|error| Error::Temporary(format!("mysqld: {error}")))?,
            adapted: String::new(),
            has_local_time: false,
        };
        session.run(settings).await?;
        Ok(session)
    }

    /// Sets the time zone and the modes that a flow needs.
    pub async fn adapt_to(&mut self, flow: &Flow) -> Result<()> {
        let sql = flow.session_settings();
        if sql != self.adapted {
            self.run(&sql).await?;
            self.adapted = sql;
        }
        self.has_local_time = flow.needs_local_time;
        Ok(())
    }

    /// A term of 0 for the first write of a transaction. If replicas need the session's time zone to compute the rows
    /// that follow, it uses that zone, so that MySQL logs it. See [`zone`].
    pub fn zone_term(&self) -> &'static str {
        if self.has_local_time {
            "0 * HOUR(NOW())"
        } else {
            "0"
        }
    }

    /// Applies a flow's session settings, and blocks DDL on its tables until the transaction ends.
    pub async fn begin_writing(&mut self, flow: &Flow) -> Result<()> {
        self.adapt_to(flow).await?;
        let lookups = flow.lookups.iter().flat_map(|it| &it.tables);
        let tables = flow.sources.iter().chain(&flow.targets).chain(lookups);
        self.run(&hold_tables(tables)).await.map(drop)
    }

    /// Runs one statement with a user's settings, and with the server's defaults for the others. Commits first, because
    /// `explicit_defaults_for_timestamp` cannot be set in a transaction.
    pub async fn rows_with(&mut self, settings: &AlterSettings, sql: &str) -> Result<Vec<Row>> {
        self.run("COMMIT").await?;
        let mut names = AlterSettings::NAMES.to_vec();
        // The server's own stopword table need not exist, and then a session cannot be set to it.
        names.retain(|it| settings.get(it).is_some() || !AlterSettings::STOPWORDS.contains(it));
        let wanted = joined(
            names
                .iter()
                .map(|it| format!("@{it} = @@{it}, {it} = {}", settings.value(it))),
            ", ",
        );
        self.run(&format!(
            "SET @collation = @@collation_connection, {wanted}"
        ))
        .await?;
        let outcome = self.rows(sql).await;
        self.run("COMMIT").await?;
        let own = joined(names.iter().map(|it| format!("{it} = @{it}")), ", ");
        self.run(&format!("SET {own}, collation_connection = @collation"))
            .await?;
        outcome
    }

    pub async fn environment(&mut self, settings: &AlterSettings) -> Result<Environment> {
        let sql = "SELECT @@time_zone, @@sql_mode, @@system_time_zone, TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), NOW()), \
            @@explicit_defaults_for_timestamp, @@default_collation_for_utf8mb4, \
            (SELECT id FROM information_schema.collations WHERE collation_name = @@collation_connection)";
        let row = self
            .rows_with(settings, sql)
            .await?
            .pop()
            .unwrap_or_default();
        let [zone, mode, system_zone, offset, explicit, collation, id] =
            std::array::from_fn(|at| text(row.get(at)));
        let mut settings = settings.clone();
        for (name, value) in [
            ("time_zone", &zone),
            ("sql_mode", &mode),
            ("explicit_defaults_for_timestamp", &explicit),
            ("default_collation_for_utf8mb4", &collation),
        ] {
            settings.set(name, value).ok_or_else(|| {
                Error::Stop(format!(
                    "a workflow cannot use the {name} {value}; choose another"
                ))
            })?;
        }
        let is_fixed =
            zone.contains(':') || zone == "UTC" || zone == "SYSTEM" && system_zone == "UTC";
        Ok(Environment {
            settings,
            connection_collation: id.parse().unwrap_or_default(),
            utc_offset: offset.parse().ok().filter(|_| is_fixed),
        })
    }

    pub async fn rows(&mut self, sql: &str) -> Result<Vec<Row>> {
        Ok(self.connection.query(sql, STATEMENT_TIME_MAX).await?)
    }

    /// Passes each row of a query to `take`, without holding them all. After an error the session cannot be used.
    pub async fn each_row(
        &mut self,
        sql: &str,
        mut take: impl FnMut(Row) -> Result<()>,
    ) -> Result<()> {
        let columns = within(
            STATEMENT_TIME_MAX,
            self.connection.begin_query(sql.as_bytes()),
        )
        .await?;
        while let Some(row) = within(STATEMENT_TIME_MAX, self.connection.next_row(columns)).await? {
            take(row)?;
        }
        Ok(())
    }

    /// Runs statements that return no rows, and that need not be in UTF-8.
    pub async fn run_all(&mut self, statements: &[Vec<u8>]) -> Result<()> {
        for sql in statements {
            within(STATEMENT_TIME_MAX, self.connection.begin_query(sql)).await?;
        }
        Ok(())
    }

    /// Returns the number of affected rows.
    pub async fn run(&mut self, sql: &str) -> Result<u64> {
        self.rows(sql).await?;
        Ok(self.connection.affected_rows)
    }

    /// Runs DDL that affects no application table, and marks it as internal in the binary log.
    pub async fn ddl(&mut self, id: u64, sql: &str) -> Result<()> {
        let marked = format!("{}{sql}", Mark::Internal.comment(id));
        self.run_ddl(&[marked.into_bytes()]).await
    }

    /// Like [`Self::run_all`], but in the server's time zone. [`zone`] has the reason.
    pub async fn run_ddl(&mut self, statements: &[Vec<u8>]) -> Result<()> {
        for sql in statements {
            zone::run_ddl(&mut self.connection, sql, STATEMENT_TIME_MAX).await?;
        }
        Ok(())
    }

    /// Runs a query and returns its rows as strings. NULL becomes an empty string.
    pub async fn texts<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let rows = self.rows(sql).await?;
        Ok(Vec::from_iter(
            rows.iter()
                .map(|row| std::array::from_fn(|at| text(row.get(at)))),
        ))
    }

    pub async fn column(&mut self, sql: &str) -> Result<Vec<String>> {
        Ok(self.texts::<1>(sql).await?.into_flattened())
    }

    pub async fn number(&mut self, sql: &str) -> Result<u64> {
        Ok(number(&self.column(sql).await?.concat()))
    }

    pub async fn name_case(&mut self) -> Result<NameCase> {
        Ok(
            match self.number("SELECT @@lower_case_table_names").await? {
                0 => NameCase::Sensitive,
                _ => NameCase::Insensitive,
            },
        )
    }

    /// The committed, visible and acknowledged GTIDs. The binary log may have more, which a failover can discard.
    pub async fn executed(&mut self) -> Result<GtidSet> {
        let sql = "SELECT @@GLOBAL.gtid_executed FROM DUAL WHERE NOT @@GLOBAL.read_only";
        let set = self.column(sql).await?.pop().and_then(|it| it.parse().ok());
        set.ok_or_else(|| Error::Temporary("the primary is read-only".to_owned()))
    }

    /// Takes a named lock, and so waits for an earlier session that holds it, whose last statement may still commit.
    pub async fn claim(&mut self, name: &str) -> Result<()> {
        match self
            .number(&format!("SELECT GET_LOCK({}, 2)", literal(name)))
            .await?
        {
            1 => Ok(()),
            _ => Err(Error::Temporary(
                "an earlier session of the workflow is still ending".to_owned(),
            )),
        }
    }
}

/// Divides keys so that each statement stays far below `max_allowed_packet`.
pub fn short_lists(keys: &[RowKey]) -> impl Iterator<Item = &[RowKey]> {
    let longest = keys.iter().map(String::len).max().unwrap_or(0);
    keys.chunks((BATCH_BYTES_MAX / (longest + 3)).max(1))
}
