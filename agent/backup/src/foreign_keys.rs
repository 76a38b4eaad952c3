//! Makes a newly started mysqld load its foreign keys, before anything changes rows.
//!
//! InnoDB learns of a table's children only while it opens that table for the first time, and other threads can use the
//! table before it has finished. Their cascades and checks are then skipped without an error. A RENAME TABLE that names a
//! child before an unopened parent loses the key too (both seen in 8.0.26, 8.4.2 and 9.7.4). Once open, tables with
//! foreign keys stay in InnoDB's cache until mysqld exits.

use std::collections::BTreeSet;

use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX};
use vt_sql::splice::quoted_name;

use crate::{
    error::Result,
    server::{Queries as _, SCAN_TIME_MAX, SYSTEM_SCHEMAS},
};

/// Overrides the server's own limits, which could shorten a list or fail the statements. Whoever keeps a table locked
/// has opened it, so there is no need to wait for that.
const HINTS: &str = "/*+ SET_VAR(lock_wait_timeout = 1) SET_VAR(max_execution_time = 0) \
    SET_VAR(sql_big_selects = ON) SET_VAR(sql_select_limit = 18446744073709551615) */";
/// ER_SERVER_SHUTDOWN and ER_QUERY_INTERRUPTED. They say nothing about the table.
const INTERRUPTED: [u16; 2] = [1053, 1317];

/// The tables to open, with their schemas and in backticks.
pub struct TablesToOpen {
    /// Those that have a foreign key or are referenced by one.
    pub with_keys: Vec<String>,
    /// Those that may become parents, because creating a child does not open its parent. InnoDB keeps only
    /// `table_definition_cache` of them open, so no more are listed.
    pub others: Vec<String>,
}

pub async fn list_tables(server: &mut Connection) -> Result<TablesToOpen> {
    let name = |it: &[String]| format!("{}.{}", quoted_name(&it[0]), quoted_name(&it[1]));
    let sql = format!(
        "SELECT {HINTS} constraint_schema, table_name, unique_constraint_schema, referenced_table_name \
         FROM information_schema.referential_constraints"
    );
    let keys = server.texts::<4>(&sql, SCAN_TIME_MAX).await?;
    let ends = BTreeSet::from_iter(keys.as_flattened().chunks(2).map(name));
    // A key may name a view, whose query would run. Partitioned tables can be neither parents nor children.
    let sql = format!(
        "SELECT {HINTS} table_schema, table_name FROM information_schema.tables \
         WHERE table_type = 'BASE TABLE' AND engine = 'InnoDB' AND table_schema NOT IN {SYSTEM_SCHEMAS} \
         AND COALESCE(create_options, '') NOT LIKE '%partitioned%'"
    );
    let tables = server.texts::<2>(&sql, SCAN_TIME_MAX).await?;
    let names = tables.iter().map(|it| name(it));
    let (with_keys, mut others): (_, Vec<_>) = names.partition(|it| ends.contains(it));
    let sql = format!("SELECT {HINTS} @@GLOBAL.table_definition_cache");
    let room = server.column(&sql).await?.concat();
    others.truncate(room.parse().unwrap_or(usize::MAX));
    Ok(TablesToOpen { with_keys, others })
}

/// Opens a table of [`TablesToOpen`]. One that MySQL refuses to open must not keep the whole server out of service.
pub async fn open_table(server: &mut Connection, table: &str) -> Result<()> {
    let sql = format!("SELECT {HINTS} 1 FROM {table} LIMIT 0");
    match server.query(&sql, QUERY_TIME_MAX).await {
        Err(error @ ConnectionError::Refused { code, .. }) if !INTERRUPTED.contains(&code) => {
            tracing::warn!(%table, %error, "mysqld cannot open a table");
        }
        outcome => drop(outcome?),
    }
    Ok(())
}

pub(crate) async fn load(server: &mut Connection) -> Result<()> {
    let tables = list_tables(server).await?;
    for table in tables.with_keys.iter().chain(&tables.others) {
        open_table(server, table).await?;
    }
    Ok(())
}
