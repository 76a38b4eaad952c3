//! Lists a server's tables and their stored columns, and computes row checksums that can be compared between servers.
//! It changes nothing.

use std::fmt;

use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX};
use vt_sql::base_table::NOT_A_VIEW;

use crate::{
    error::{BackupError, Result},
    server::{Queries as _, SCAN_TIME_MAX, SYSTEM_SCHEMAS, constant},
};
use vt_sql::splice::quoted_name;

/// Session settings under which a value has the same text on every server, and can be inserted back unchanged.
pub const NEUTRAL_SESSION: &str = "SET SESSION time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', \
    autocommit = 1, max_execution_time = 0, sql_select_limit = 18446744073709551615, transaction_isolation = 'REPEATABLE-READ'";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Table {
    pub schema: String,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// `DATA_TYPE` of the information schema.
    pub kind: String,
    /// The whole type, as in `enum('a','b')`.
    pub definition: String,
    pub is_generated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    pub rows: u64,
    sum: String,
}

/// Formats the table as a quoted `schema`.`name` for use in SQL.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{}",
            quoted_name(&self.schema),
            quoted_name(&self.name)
        )
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows with checksum {}", self.rows, self.sum)
    }
}

impl Column {
    /// SQL for the column's exact value. It does not use the literals of the row copy, so as to catch their bugs.
    fn exact(&self) -> String {
        let name = quoted_name(&self.name);
        match self.kind.as_str() {
            // Cast to DOUBLE, because MySQL prints a FLOAT with only six digits.
            "float" => format!("CAST({name} AS DOUBLE)"),
            "bit" | "enum" | "set" | "year" => format!("CAST({name} AS UNSIGNED)"),
            "json" => vt_sql::value::json_hash(&name),
            _ => name,
        }
    }
}

impl Table {
    pub async fn all(server: &mut Connection) -> Result<Vec<Self>> {
        let sql = format!(
            "SELECT table_schema, table_name FROM information_schema.tables \
            WHERE table_type = 'BASE TABLE' AND table_schema NOT IN {SYSTEM_SCHEMAS} ORDER BY 1, 2"
        );
        Ok(server
            .texts(&sql, QUERY_TIME_MAX)
            .await?
            .into_iter()
            .map(|[schema, name]| Self { schema, name })
            .collect())
    }

    /// The table's columns, except generated ones.
    pub async fn columns(&self, server: &mut Connection) -> Result<Vec<Column>> {
        let mut columns = self.all_columns(server).await?;
        columns.retain(|it| !it.is_generated);
        Ok(columns)
    }

    pub async fn all_columns(&self, server: &mut Connection) -> Result<Vec<Column>> {
        let sql = format!(
            "SELECT column_name, data_type, column_type, generation_expression <> '' FROM information_schema.columns \
            WHERE table_schema = {} AND table_name = {} ORDER BY ordinal_position",
            constant(&self.schema),
            constant(&self.name)
        );
        Ok(server
            .texts(&sql, QUERY_TIME_MAX)
            .await?
            .into_iter()
            .map(|[name, kind, definition, is_generated]| Column {
                name,
                kind,
                definition,
                is_generated: is_generated == "1",
            })
            .collect())
    }

    /// Computes the table's row count and checksum. The connection needs the [`NEUTRAL_SESSION`] settings.
    pub async fn digest(&self, server: &mut Connection, columns: &[Column]) -> Result<Digest> {
        let values: String = columns
            .iter()
            .map(|column| format!(", IFNULL(CRC32(CAST({} AS BINARY)), -1)", column.exact()))
            .collect();
        let sql = format!(
            "SELECT COUNT(*), IFNULL(SUM(CRC32(CONCAT_WS(',', ''{values}))), 0) FROM {self} {NOT_A_VIEW}"
        );
        let [rows, sum] = server
            .texts(&sql, SCAN_TIME_MAX)
            .await?
            .pop()
            .unwrap_or_default();
        Ok(Digest {
            rows: rows.parse().unwrap_or_default(),
            sum,
        })
    }

    /// Checks that the table can be read, because mysqld starts even if a table's file is missing.
    pub async fn require_readable(&self, server: &mut Connection) -> Result<()> {
        match server
            .query(
                &format!("SELECT 1 FROM {self} {NOT_A_VIEW} LIMIT 1"),
                SCAN_TIME_MAX,
            )
            .await
        {
            Err(ConnectionError::Refused { message, .. }) => Err(self.finding(message)),
            other => Ok(other.map(drop)?),
        }
    }

    pub fn finding(&self, finding: String) -> BackupError {
        BackupError::Content {
            table: self.to_string(),
            finding,
        }
    }
}
