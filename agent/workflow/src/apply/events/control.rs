//! A move's control table on this server. It is replicated with the shards, so a new primary can resume the move.

use std::collections::BTreeMap;

use vt_backup::Server;
use vt_proto::gtid::GtidSet;

use super::{job::Job, large_rows};
use crate::error::{Error, Result};
use crate::frame::session::{Session, number};
use crate::frame::state::state_schema;
use crate::plan::table::{Name, literal, quoted};

/// Session settings under which values are copied unchanged and every statement autocommits.
pub const SETTINGS: &str = "SET SESSION time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION', \
    autocommit = 1, completion_type = 0, transaction_isolation = 'REPEATABLE-READ', character_set_results = binary, lock_wait_timeout = 1, \
    max_execution_time = 0, sql_select_limit = 18446744073709551615, sql_big_selects = 1, sql_safe_updates = 0, sql_quote_show_create = 1, \
    information_schema_stats_expiry = 0, net_write_timeout = 86400, wait_timeout = 31536000";
pub const IN_UTC: &str = "SET SESSION time_zone = '+00:00'";
/// Selects the server's time zone, in which replicas and most applications compute generated columns and their indexes.
pub const IN_SERVER_ZONE: &str = "SET SESSION time_zone = @@GLOBAL.time_zone";
const NO_SUCH_TABLE: [u16; 2] = [1146, 1049];
/// The control table key for the number of the last order to switch traffic that this server has acted on.
const ORDER: &str = "order";
/// The control table key for the number of transactions that have changed rows of the copy.
const TRANSACTIONS: &str = "transactions";
/// The control table key for the server's `max_allowed_packet`, which is stored once a row change has exceeded it.
const PACKET_LIMIT: &str = "packet limit";

pub struct Control {
    pub session: Session,
    packet_limit: u64,
    table: Name,
    values: BTreeMap<String, String>,
}

fn table_of(job: &Job) -> Name {
    Name::new(&state_schema(job.workflow.id), "move")
}

/// The first statement in a transaction of one of the copy's workers. Like [`Control::begin`], it marks the transaction
/// as a copy. But it changes a row of the worker's own, so that replicas can apply the workers' rows in parallel.
pub fn worker_statement(job: &Job, number: usize) -> String {
    format!(
        "INSERT INTO {} VALUES ('worker {number}', '0') ON DUPLICATE KEY UPDATE value = IF(value = '0', '1', '0')",
        table_of(job)
    )
}

/// Reads the control table on either server. Returns `None` if it does not exist.
pub async fn read_values(
    session: &mut Session,
    job: &Job,
) -> Result<Option<BTreeMap<String, String>>> {
    match session
        .texts::<2>(&format!("SELECT name, value FROM {}", table_of(job)))
        .await
    {
        Err(error) if error.code().is_some_and(|it| NO_SUCH_TABLE.contains(&it)) => Ok(None),
        rows => Ok(Some(rows?.into_iter().map(Into::into).collect())),
    }
}

impl Control {
    pub async fn open(server: &Server, job: &Job) -> Result<Self> {
        let control = Self::read(Session::with_settings(server, SETTINGS).await?, job).await?;
        let Some(noted) = control.get(PACKET_LIMIT).map(number) else {
            return Ok(control);
        };
        drop(control);
        Self::read(
            large_rows::open_session(server, SETTINGS, noted).await?,
            job,
        )
        .await
    }

    async fn read(mut session: Session, job: &Job) -> Result<Self> {
        let id = job.workflow.id;
        session
            .run("SET SESSION foreign_key_checks = 0, sql_require_primary_key = 0")
            .await?;
        session.claim_state(id).await?;
        let (table, values) = (table_of(job), read_values(&mut session, job).await?);
        if values.is_none() && !job.is_cleaning() {
            let columns = "name VARBINARY(200) PRIMARY KEY, value MEDIUMBLOB NOT NULL";
            let sql = format!("CREATE DATABASE IF NOT EXISTS {}", quoted(&table.schema));
            session.ddl(id, &sql).await?;
            session.create_state_table(id, &table, columns).await?;
        }
        let control = Self {
            packet_limit: session.number("SELECT @@max_allowed_packet").await?,
            session,
            table,
            values: values.unwrap_or_default(),
        };
        // Refuse an outdated order: it could make this server hide or reopen shards whose traffic has switched since.
        if control.get(ORDER).map_or(0, number) > job.workflow.order {
            Err(Error::Temporary(
                "this server has acted on a newer order than the coordinators have; were they restored from an old backup?".to_owned(),
            ))
        } else {
            Ok(control)
        }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub fn is_removed(&self) -> bool {
        self.values.is_empty()
    }

    /// A pair of counters that changes with each attempt to switch traffic, and with each change to the copied rows.
    pub fn version(&self) -> [u64; 2] {
        [ORDER, TRANSACTIONS].map(|it| self.get(it).map_or(0, number))
    }

    pub fn gtids(&self, name: &str) -> Option<GtidSet> {
        self.get(name)?.parse().ok()
    }

    /// Stores a value in the control table, as part of the open transaction if there is one.
    pub async fn set(&mut self, name: &str, value: &impl ToString) -> Result<()> {
        let value = value.to_string();
        let sql = format!(
            "REPLACE INTO {} VALUES ({}, {})",
            self.table,
            literal(name),
            literal(&value)
        );
        self.session.run(&sql).await?;
        self.values.insert(name.to_owned(), value);
        Ok(())
    }

    /// Begins a transaction by writing to the control table, which marks it as a copy for readers of the binary log.
    pub async fn begin(&mut self) -> Result<()> {
        self.session.run("START TRANSACTION").await?;
        let count = self.get(TRANSACTIONS).map_or(0, number);
        self.set(TRANSACTIONS, &(count + 1)).await
    }

    /// Fails if a statement of this length exceeds `max_allowed_packet`, and makes the next session use a raised limit.
    pub async fn require_room(&mut self, length: usize) -> Result<()> {
        // Allow for the command's own overhead.
        let length = length as u64 + 16;
        if length < self.packet_limit {
            return Ok(());
        }
        if length >= large_rows::RAISED_LIMIT {
            return Err(Error::Stop("the change of one row has more than 767 MiB, which no statement can carry: cancel or complete the workflow".to_owned()));
        }
        self.session.run("ROLLBACK").await?;
        let usual = large_rows::usual_limit(&mut self.session).await?;
        self.set(PACKET_LIMIT, &usual).await?;
        Err(Error::Temporary(
            "it connects again, to apply the change of a large row".to_owned(),
        ))
    }

    /// Records the order to switch traffic. Call it before any report that lets the coordinator complete the switch.
    pub async fn note_switch(&mut self, job: &Job) -> Result<()> {
        if self.get(ORDER).map(number) == Some(job.workflow.order) {
            Ok(())
        } else {
            self.set(ORDER, &job.workflow.order).await
        }
    }
}
