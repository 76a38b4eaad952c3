//! Queries about whole schemas, and the statements that make them read-only and drop them.

use vt_backup::tables::Table;
use vt_planner::sharding::COUNTER_COLUMNS;
use vt_proto::workflow::{Mark, UNVERIFIED};
use vt_sql::ddl::NameCase;

use super::job::Job;
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::{
    rename,
    replay::{PARKED_PREFIX, parked_name},
    table::{Name, joined, list, literal, quoted},
    ties::order::sort_parents_first,
};

/// MySQL's ER_SCHEMA_READ_ONLY.
const SCHEMA_READ_ONLY: u16 = 3989;
/// How long to watch for failed writes to a move's old copy, which reveal a router that has missed the switch.
const QUIET_SECONDS: u32 = 3;

impl Session {
    /// Lists a schema's base tables, including the router's counter table.
    pub async fn all_tables(&mut self, schema: &str) -> Result<Vec<Table>> {
        let sql = format!(
            "SELECT table_name FROM information_schema.tables WHERE table_schema = {} AND table_type = 'BASE TABLE' ORDER BY 1",
            literal(schema)
        );
        let table = |name| Table {
            schema: schema.to_owned(),
            name,
        };
        Ok(self.column(&sql).await?.into_iter().map(table).collect())
    }

    pub async fn moving_tables(&mut self, job: &Job, schema: &str) -> Result<Vec<Table>> {
        let mut tables = self.all_tables(schema).await?;
        tables.retain(|it| job.tables().is_none_or(|names| names.contains(&it.name)));
        Ok(tables)
    }

    /// Lists the moving tables on the source primary. Fails if they are still hidden after a failed switch of traffic.
    pub async fn served_tables(&mut self, job: &Job, schema: &str) -> Result<Vec<Table>> {
        let tables = self.moving_tables(job, schema).await?;
        let is_closed = tables.iter().any(|it| it.name.starts_with(PARKED_PREFIX))
            || job.tables().is_some() && tables.is_empty();
        if is_closed {
            Err(Error::Temporary(format!(
                "the tables of {schema} are closed for a switch"
            )))
        } else {
            Ok(tables)
        }
    }

    /// Renames tables to hidden names that no router knows (`are_parked`), or back, in one statement.
    pub async fn name_tables(
        &mut self,
        id: u64,
        (schema, names): (&str, &[String]),
        are_parked: bool,
    ) -> Result<()> {
        let is_locked = self.unprotect_and_lock(id, schema).await?;
        let renamed = self
            .rename_tables(&Mark::Internal.comment(id), (schema, names), are_parked)
            .await;
        if is_locked {
            self.run("UNLOCK TABLES").await?;
        }
        renamed
    }

    /// Clears READ ONLY and locks the tables. MySQL cannot do both at once; if a stale router writes in between, the
    /// copy is made read-only again and kept, and the workflow stops. Returns false if READ ONLY protected no tables.
    async fn unprotect_and_lock(&mut self, id: u64, schema: &str) -> Result<bool> {
        let tables = self.all_tables(schema).await?;
        if tables.is_empty() || self.read_only_among(&[schema.to_owned()]).await?.is_empty() {
            return self.unprotect(id, schema).await.map(|()| false);
        }
        let writes = format!(
            "SELECT object_name, count_write FROM performance_schema.table_io_waits_summary_by_table \
             WHERE object_schema = {} AND count_write > 0",
            literal(schema)
        );
        let before = self.texts::<2>(&writes).await?;
        self.unprotect(id, schema).await?;
        let locked = self
            .run(&format!(
                "LOCK TABLES {} WRITE",
                joined(&tables, " WRITE, ")
            ))
            .await;
        let mut written = self.texts::<2>(&writes).await?;
        written.retain(|it| !before.contains(it));
        if locked.is_ok() && written.is_empty() {
            return Ok(true);
        }
        self.run("UNLOCK TABLES").await?;
        let protected = self.set_read_only(id, schema, true).await;
        if written.is_empty() {
            return protected.and(locked).map(|_| false);
        }
        Err(Error::Stop(format!(
            "{UNVERIFIED}: a client that missed the switch has written to the old copy of {schema}, in {}. The old \
             primary's binary log has those rows",
            joined(written.iter().map(|it| &it[0]), ", ")
        )))
    }

    /// Renames a writable schema's tables to hidden names, or back. `mark` is an SQL comment for binary log readers.
    pub async fn rename_tables(
        &mut self,
        mark: &str,
        (schema, names): (&str, &[String]),
        are_parked: bool,
    ) -> Result<()> {
        let present = self.all_tables(schema).await?;
        let rename = |name: &String| {
            let mut both = [name.clone(), parked_name(name.as_bytes())].map(|name| Table {
                schema: schema.to_owned(),
                name,
            });
            if !are_parked {
                both.reverse();
            }
            present.contains(&both[0]).then_some(both)
        };
        let mut pairs = Vec::from_iter(names.iter().filter_map(rename));
        if pairs.is_empty() {
            return Ok(());
        }
        let keys = self.foreign_keys(schema).await?;
        sort_parents_first(&mut pairs, |it| &it[0].name, &keys, NameCase::Sensitive);
        let renames = pairs.iter().map(|[from, to]| {
            rename::clauses(&Name::new(schema, &from.name), &Name::new(schema, &to.name))
        });
        let sql = format!("{mark}RENAME TABLE {}", joined(renames, ", "));
        self.run(&sql).await.map(drop)
    }

    /// Renames the copy's tables to hidden names if they are writable under their real ones, as after a failed switch.
    pub async fn park_open_tables(&mut self, job: &Job) -> Result<()> {
        let closed = self.read_only_among(&job.schemas).await?;
        for schema in job.schemas.iter().filter(|it| !closed.contains(it)) {
            let tables = self
                .moving_tables(job, schema)
                .await?
                .into_iter()
                .map(|it| it.name);
            let open = Vec::from_iter(tables.filter(|it| !it.starts_with(PARKED_PREFIX)));
            self.name_tables(job.workflow.id, (schema, &open), true)
                .await?;
        }
        Ok(())
    }

    /// Creates the sequence counter table. Routers would create it in the last shard on first use, but a move does not
    /// replay DDL, so both replica sets get it before traffic is first switched.
    pub async fn create_counters(&mut self, job: &Job) -> Result<()> {
        let is_last = job
            .moved
            .ranges
            .last()
            .is_some_and(|it| !it.is_full() && it.bounds().1.is_empty());
        match job
            .schemas
            .last()
            .filter(|_| is_last && job.round() == 0 && !job.is_cleaning())
        {
            Some(schema) => {
                self.create_counter_table(job.workflow.id, schema, COUNTER_COLUMNS)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Lists all schemas except those of MySQL and of the agents.
    pub async fn user_schemas(&mut self) -> Result<Vec<String>> {
        self.column(
            "SELECT schema_name FROM information_schema.schemata \
             WHERE schema_name NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema', 'vitrail')",
        )
        .await
    }

    /// Returns the estimated total rows and bytes of these schemas.
    pub async fn sizes(&mut self, schemas: &[String]) -> Result<(u64, u64)> {
        let sizes = super::usage::sizes(self).await?;
        let chosen = sizes.iter().filter(|it| schemas.contains(&it.schema));
        Ok(chosen.fold((0, 0), |(rows, bytes), it| {
            (rows + it.rows, bytes + it.bytes)
        }))
    }

    pub async fn read_only_among(&mut self, schemas: &[String]) -> Result<Vec<String>> {
        let sql = format!(
            "SELECT schema_name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%' AND schema_name IN ({})",
            list(schemas)
        );
        self.column(&sql).await
    }

    /// Sets a schema's READ ONLY option. This waits for all transactions that have used the schema, and is replicated.
    pub async fn set_read_only(&mut self, id: u64, schema: &str, is_read_only: bool) -> Result<()> {
        let sql = format!(
            "ALTER SCHEMA {} READ ONLY = {}",
            quoted(schema),
            u8::from(is_read_only)
        );
        self.ddl(id, &sql).await
    }

    /// Makes the old copy that a switch left behind writable, just before it is renamed or dropped.
    pub async fn unprotect(&mut self, id: u64, schema: &str) -> Result<()> {
        if self.read_only_among(&[schema.to_owned()]).await?.is_empty() {
            return Ok(());
        }
        match self.recent_refusals(schema).await? {
            0 => {
                // This comment tells change streams that the shard has moved, even on a router that missed the switch.
                let mark = Mark::OldCopy {
                    schema: schema.to_owned(),
                };
                let (comment, schema) = (mark.comment(id), quoted(schema));
                self.run(&format!("{comment}ALTER SCHEMA {schema} READ ONLY = 0"))
                    .await
                    .map(drop)
            }
            _ => Err(Error::Temporary(format!(
                "a client has just tried to write to the old copy of {schema}; if that goes on, stop the router that is cut off from the coordinators"
            ))),
        }
    }

    /// Counts recently failed statements on a read-only schema's tables that still have their real names.
    async fn recent_refusals(&mut self, schema: &str) -> Result<u64> {
        let tables = self.all_tables(schema).await?;
        let mut open = tables
            .iter()
            .filter(|it| !it.name.starts_with(PARKED_PREFIX))
            .peekable();
        if open.peek().is_none() {
            return Ok(0);
        }
        let digests = "performance_schema.events_statements_summary_by_digest";
        let overflow =
            format!("SELECT COUNT(*) FROM {digests} WHERE digest IS NULL AND sum_errors > 0");
        if self.number(&overflow).await? > 0 {
            // The digest table has overflowed and no longer shows which statements fail, so empty it and watch again.
            self.run(&format!("TRUNCATE TABLE {digests}")).await?;
            tokio::time::sleep(std::time::Duration::from_secs(QUIET_SECONDS.into())).await;
        }
        let names = |name: &str| {
            format!(
                "INSTR(LOWER(digest_text), LOWER({}))",
                literal(&quoted(name))
            )
        };
        // Check the statement history and the digests: one omits closed connections, the other has limited room.
        let sql = format!(
            "SELECT (SELECT COUNT(*) FROM performance_schema.events_statements_history WHERE mysql_errno = {SCHEMA_READ_ONLY} \
             AND timer_end + {QUIET_SECONDS}e12 > (SELECT MAX(timer_start) FROM performance_schema.events_statements_current)) \
             + (SELECT COUNT(*) FROM {digests} WHERE sum_errors > 0 \
             AND last_seen > NOW(6) - INTERVAL {QUIET_SECONDS} SECOND AND (schema_name = {} OR {}) AND ({}))",
            literal(schema),
            names(schema),
            joined(open.map(|it| names(&it.name)), " OR ")
        );
        self.number(&sql).await
    }

    pub async fn drop_copy(&mut self, id: u64, schema: &str) -> Result<()> {
        self.unprotect(id, schema).await?;
        self.drop_schema(id, schema).await
    }

    /// Lists the XIDs of prepared transactions, in the syntax of XA statements.
    pub async fn prepared(&mut self) -> Result<Vec<String>> {
        let rows = self.texts::<4>("XA RECOVER CONVERT XID").await?;
        let xid = |[format, global_length, _, data]: [String; 4]| {
            let digits = data.trim_start_matches("0x");
            let length = 2 * global_length.parse().unwrap_or(0);
            let (global, branch) = digits.split_at(digits.len().min(length));
            format!("X'{global}', X'{branch}', {format}")
        };
        Ok(rows.into_iter().map(xid).collect())
    }
}
