//! Makes a newly started mysqld load its foreign keys, before anything changes rows.
//!
//! InnoDB learns of a table's children only while it opens that table for the first time, and other threads can use the
//! table before it has finished. Their cascades and checks are then skipped without an error. A RENAME TABLE that names a
//! child before an unopened parent loses the key too (both seen in 8.0.26, 8.4.2 and 9.7.4). Once open, tables with
//! foreign keys stay in InnoDB's cache until mysqld exits.

use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX};
use vt_sql::splice::quoted_name;

use crate::{
    error::Result,
    server::{Queries as _, SCAN_TIME_MAX},
};

/// Overrides the server's own limits, which could shorten the list or fail the statements. Whoever keeps a table locked
/// has opened it, so there is no need to wait for that.
const HINTS: &str = "/*+ SET_VAR(lock_wait_timeout = 1) SET_VAR(max_execution_time = 0) \
    SET_VAR(sql_big_selects = ON) SET_VAR(sql_select_limit = 18446744073709551615) */";
/// ER_SERVER_SHUTDOWN and ER_QUERY_INTERRUPTED. They say nothing about the table.
const INTERRUPTED: [u16; 2] = [1053, 1317];

/// Opens every table that has a foreign key or is referenced by one, and returns how many there are.
pub async fn load(server: &mut Connection) -> Result<usize> {
    let sql = format!(
        "SELECT {HINTS} constraint_schema, table_name, unique_constraint_schema, referenced_table_name \
         FROM information_schema.referential_constraints"
    );
    let keys = server.texts::<4>(&sql, SCAN_TIME_MAX).await?;
    let mut tables = Vec::from_iter(keys.as_flattened().chunks(2));
    tables.sort_unstable();
    tables.dedup();
    for name in &tables {
        let table = format!("{}.{}", quoted_name(&name[0]), quoted_name(&name[1]));
        let sql = format!("SELECT {HINTS} 1 FROM {table} LIMIT 0");
        match server.query(&sql, QUERY_TIME_MAX).await {
            // A missing parent or a damaged table must not keep the whole server out of service.
            Err(error @ ConnectionError::Refused { code, .. }) if !INTERRUPTED.contains(&code) => {
                tracing::info!(%table, %error, "cannot open a table of a foreign key");
            }
            outcome => drop(outcome?),
        }
    }
    Ok(tables.len())
}
