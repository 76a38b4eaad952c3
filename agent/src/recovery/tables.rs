//! The tables of atomic commits, of moved rows, of former keys, and those that routers watch. They are replicated like the data.

use std::time::Duration;

use vt_proto::atomic_commit::{DECISIONS, GATE, GATE_ROWS, SCHEMA};
use vt_proto::layouts::{self, LAYOUTS};
use vt_proto::row_moves::MoveCounter;
use vt_proto::{commit_marks, definition_version, key_history};

use crate::mysqld::{
    admin_conn::{AdminConn, AdminError},
    users::lacking_commit_privileges,
};

/// The timeout of each statement, which waits for a semi-sync acknowledgement.
const CREATE_LIMIT: Duration = Duration::from_secs(30);

/// Creates missing tables. Returns whether the supervisor has also granted all accounts their privileges on them.
pub(super) async fn make_ready(conn: &mut AdminConn) -> Result<bool, AdminError> {
    // The row of the gate and the table of layouts are created last, so they prove that all else exists.
    match conn
        .rows::<u8>(&format!(
            "SELECT 1 FROM {SCHEMA}.{GATE} LEFT JOIN {SCHEMA}.{LAYOUTS} ON FALSE"
        ))
        .await
    {
        Ok(rows) if !rows.is_empty() => {}
        Err(error) if error.ends_connection() => return Err(error),
        _ => create(conn).await?,
    }
    Ok(conn
        .rows::<u8>(&lacking_commit_privileges())
        .await?
        .is_empty())
}

async fn create(conn: &mut AdminConn) -> Result<(), AdminError> {
    let gate_rows = Vec::from_iter((1..=GATE_ROWS).map(|it| format!("({it})"))).join(", ");
    for statement in [
        format!("CREATE DATABASE IF NOT EXISTS {SCHEMA}"),
        // Keep the first two columns in place, because restores read them from the binary log.
        format!(
            "CREATE TABLE IF NOT EXISTS {SCHEMA}.{DECISIONS} (id CHAR(32) NOT NULL PRIMARY KEY, participants TEXT NOT NULL, \
             asked BIGINT UNSIGNED NOT NULL DEFAULT 0) ENGINE = InnoDB CHARACTER SET ascii COLLATE ascii_bin"
        ),
        format!(
            "CREATE TABLE IF NOT EXISTS {SCHEMA}.{GATE} (id TINYINT NOT NULL PRIMARY KEY) ENGINE = InnoDB"
        ),
        format!("INSERT IGNORE INTO {SCHEMA}.{GATE} VALUES {gate_rows}"),
        MoveCounter::create_table(),
        commit_marks::create_table(),
        key_history::create_table(),
        definition_version::create_table(),
        layouts::create_table(),
    ] {
        conn.execute_within(&statement, CREATE_LIMIT).await?;
    }
    Ok(())
}
