//! Finishes or undoes a workflow's switch that was interrupted while it moved foreign keys and triggers.
//!
//! Such a switch takes several statements. Each workflow stores those that lead from any point of it to a whole table,
//! so that a new primary and a restore need not know how they are made.

use std::time::Duration;

use vt_client::{Connection, ConnectionError, QUERY_TIME_MAX};
use vt_proto::workflow::{HIDDEN_PREFIX, SCHEMA_PREFIX};

use crate::{error::Result, server::Queries as _, zone::run_ddl};

/// The table of those statements, in the schema of the workflow's state.
pub const REPAIR: &str = "repair";
/// `switched` tells whether the statement applies while the new tables are in use, or the old ones.
pub const REPAIR_COLUMNS: &str =
    "switched BOOL, step INT, statement LONGBLOB, PRIMARY KEY (switched, step)";
/// The timeout of a statement, whose commit may wait for a replica.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(3_600);
/// The errors of a statement that has run already, or has nothing to undo: no such table (1017, 1146) or key (1091), or
/// the table (1050), trigger (1359) or key (1826) exists.
const NOT_NEEDED: [u16; 6] = [1017, 1050, 1091, 1146, 1359, 1826];

/// Whether a table still has its temporary name, or an unused one has a foreign key to a table in use.
pub async fn is_interrupted(server: &mut Connection, workflow: u64) -> Result<bool> {
    let (hidden, parked) = (
        format!("{HIDDEN_PREFIX}{workflow}_"),
        format!("{SCHEMA_PREFIX}w{workflow}$"),
    );
    let like = |prefix: &str| format!("LIKE '{}%' ESCAPE '|'", prefix.replace('_', "|_"));
    let sql = format!(
        "SELECT 1 FROM information_schema.tables WHERE table_name {} UNION ALL \
         SELECT 1 FROM information_schema.referential_constraints \
         WHERE constraint_schema {} AND unique_constraint_schema <> constraint_schema",
        like(&hidden),
        like(&parked)
    );
    Ok(!server.column(&sql).await?.is_empty())
}

/// Runs the workflow's stored statements for the side that is in use.
pub async fn repair(server: &mut Connection, workflow: u64) -> Result<()> {
    let schema = format!("{SCHEMA_PREFIX}w{workflow}");
    let sql = format!(
        "SELECT statement FROM `{schema}`.{REPAIR} WHERE switched = \
         EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema = '{schema}$old0') ORDER BY step"
    );
    let rows = server.query(&sql, QUERY_TIME_MAX).await?;
    server.run("COMMIT").await?;
    let statements = rows.into_iter().flatten().flatten().map(|it| it.to_vec());
    run_needed(server, &Vec::from_iter(statements)).await
}

/// Runs statements of which some may have run already.
pub async fn run_needed(server: &mut Connection, statements: &[Vec<u8>]) -> Result<()> {
    for sql in statements {
        match run_ddl(server, sql, STATEMENT_TIME_MAX).await {
            Err(ConnectionError::Refused { code, .. }) if NOT_NEEDED.contains(&code) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Repairs every switch that was under way at the moment to which this server has been restored.
pub(crate) async fn repair_all(server: &mut Connection) -> Result<()> {
    let sql = format!(
        "SELECT table_schema FROM information_schema.tables WHERE table_name = '{REPAIR}' AND table_schema LIKE '{SCHEMA_PREFIX}w%'"
    );
    let schemas = server.column(&sql).await?;
    let ids = schemas
        .iter()
        .map(|it| it[SCHEMA_PREFIX.len() + 1..].parse());
    for workflow in Vec::from_iter(ids.flatten()) {
        if is_interrupted(server, workflow).await? {
            server
                .run("SET @logs = @@sql_log_bin, sql_log_bin = 0")
                .await?;
            repair(server, workflow).await?;
            server.run("SET sql_log_bin = @logs").await?;
        }
    }
    Ok(())
}
