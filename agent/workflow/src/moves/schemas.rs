//! Questions about whole schemas, and the statements that protect and drop them.

use vt_backup::tables::Table;

use crate::error::{Error, Result};
use crate::plan::table::{joined, literal, quoted};
use crate::run::session::Session;

/// MySQL's ER_SCHEMA_READ_ONLY.
const SCHEMA_READ_ONLY: u16 = 3989;
/// A router that has missed the switch shows itself within so long, if its applications write.
const QUIET_SECONDS: u32 = 3;

pub fn list(schemas: &[String]) -> String {
    joined(schemas.iter().map(|it| literal(it)), ", ")
}

impl Session {
    /// Also the router's own table of counters.
    pub(super) async fn all_tables(&mut self, schema: &str) -> Result<Vec<Table>> {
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

    /// All but those of MySQL and of the agents.
    pub(super) async fn user_schemas(&mut self) -> Result<Vec<String>> {
        self.column(
            "SELECT schema_name FROM information_schema.schemata \
             WHERE schema_name NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema', 'vitrail')",
        )
        .await
    }

    /// Estimates of rows and bytes.
    pub(super) async fn sizes(&mut self, schemas: &[String]) -> Result<(u64, u64)> {
        let sizes = super::usage::sizes(self).await?;
        let chosen = sizes.iter().filter(|it| schemas.contains(&it.schema));
        Ok(chosen.fold((0, 0), |(rows, bytes), it| {
            (rows + it.rows, bytes + it.bytes)
        }))
    }

    pub(super) async fn read_only_among(&mut self, schemas: &[String]) -> Result<Vec<String>> {
        let sql = format!(
            "SELECT schema_name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%' AND schema_name IN ({})",
            list(schemas)
        );
        self.column(&sql).await
    }

    /// It waits for every transaction that has used the schema, and is replicated like their writes.
    pub(super) async fn set_read_only(
        &mut self,
        id: u64,
        schema: &str,
        is_read_only: bool,
    ) -> Result<()> {
        let sql = format!(
            "ALTER SCHEMA {} READ ONLY = {}",
            quoted(schema),
            u8::from(is_read_only)
        );
        self.ddl(id, &sql).await
    }

    /// Makes the copy that a switch has left behind writable, for the moment until it is renamed or dropped.
    pub(super) async fn unprotect(&mut self, id: u64, schema: &str) -> Result<()> {
        if self.read_only_among(&[schema.to_owned()]).await?.is_empty() {
            return Ok(());
        }
        let sql = format!(
            "SELECT COUNT(*) FROM performance_schema.events_errors_summary_global_by_error \
             WHERE error_number = {SCHEMA_READ_ONLY} AND last_seen > NOW() - INTERVAL {QUIET_SECONDS} SECOND"
        );
        match self.number(&sql).await? {
            0 => self.set_read_only(id, schema, false).await,
            _ => Err(Error::Temporary(format!(
                "a client has just tried to write to the old copy of {schema}; if that goes on, stop the router that is cut off from the coordinators"
            ))),
        }
    }

    pub(super) async fn drop_copy(&mut self, id: u64, schema: &str) -> Result<()> {
        self.unprotect(id, schema).await?;
        self.drop_schema(id, schema).await
    }

    /// As XA statements name them.
    pub(super) async fn prepared(&mut self) -> Result<Vec<String>> {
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
