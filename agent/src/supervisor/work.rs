//! Background work that may block for long: the first write of an epoch, creating schemas, and schema changes. Each
//! runs on its own connection, alongside the loop.

use std::{
    future::Future,
    path::{Path, PathBuf},
    time::Duration,
};

use vt_agent_core::Work;
use vt_proto::{
    desired::{Desired, SchemaTask},
    epoch::{Epoch, Incarnation},
    ids::TabletAlias,
};
use vt_sql::{LexOptions, check_change, ddl::Divergence, summarize};

use super::host::Host;
use crate::{
    config::Secret,
    mysqld::{
        APP_USER, INTERNAL_SCHEMA,
        admin_conn::{AdminConn, AdminError},
    },
    replication::{quoted, semisync},
};
use vt_sql::splice::quoted_name;

mod lost_ids;
mod metadata_change;
#[cfg(test)]
mod tests;

/// The timeout of a write: it may wait for semi-sync until the primary is replaced. A retry would only wait too.
const ACKNOWLEDGED_LIMIT: Duration = Duration::from_secs(3_600);
/// The login timeout. An account statement or a server at its connection limit can delay logins.
const LOGIN_LIMIT: Duration = Duration::from_secs(5);
/// The timeout of a DDL statement. Anything slower should be an online schema change.
const STATEMENT_LIMIT: Duration = Duration::from_secs(3_600);
/// How long a schema change waits for a metadata lock. All other statements on the table queue behind it, so one
/// forgotten transaction would block them all.
const LOCK_WAIT_S: &str = "10";
/// A statement that is written to the binary log but changes nothing. It works before the agent's tables exist.
const EMPTY_COMMIT: &str = "DROP TABLE IF EXISTS `sys`.`vitrail_nothing`";
/// The maximum length of an error message that is stored in the `schema_changes` table.
const ERROR_LENGTH_MAX: usize = 1_000;

impl Host {
    /// Returns the work as a future that borrows nothing from the host.
    pub(super) fn work(
        &self,
        work: Work,
        alias: TabletAlias,
        desired: Option<&Desired>,
    ) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let socket = self.layout.socket();
        let (password, app) = (self.credentials.admin.clone(), self.credentials.app.clone());
        let opening = desired.filter(|_| matches!(work, Work::TermRow { .. }));
        let forced_move = opening.and_then(lost_ids::ForcedMove::before);
        async move {
            let doing = async {
                if let Some(forced_move) = forced_move {
                    let mut conn = AdminConn::connect(&socket, password.expose()).await?;
                    forced_move.skip_ids(&mut conn).await?;
                }
                carry_out(socket, (password, app), &work, &alias).await
            };
            doing.await.map_err(|error| error.to_string())
        }
    }
}

async fn carry_out(
    socket: PathBuf,
    (password, app): (Secret, Secret),
    work: &Work,
    alias: &TabletAlias,
) -> Result<(), AdminError> {
    let mut conn = AdminConn::connect(&socket, password.expose()).await?;
    match work {
        Work::RotateBinaryLog { .. } => semisync::rotate_binary_log(&mut conn).await,
        Work::TermRow { epoch, incarnation }
        | Work::Confirm {
            epoch, incarnation, ..
        } => {
            let row = epoch_row(*epoch, alias, *incarnation);
            // Insert first, and create the internal tables only if they are missing, as in the first epoch:
            // applications cannot write until this row is committed.
            match conn.execute_within(&row, ACKNOWLEDGED_LIMIT).await {
                Err(error) if is_without_table(&error) => {
                    make_internal_tables(&mut conn).await?;
                    conn.execute_within(&row, ACKNOWLEDGED_LIMIT).await
                }
                outcome => outcome,
            }
        }
        Work::Push {
            epoch, incarnation, ..
        } => {
            let row = if has_internal_tables(&mut conn).await? {
                epoch_row(*epoch, alias, *incarnation)
            } else {
                EMPTY_COMMIT.to_owned()
            };
            conn.execute_within(&row, ACKNOWLEDGED_LIMIT).await
        }
        Work::CreateSchema { name } => {
            let statement = format!("CREATE DATABASE IF NOT EXISTS {}", quoted_name(name));
            conn.execute_within(&statement, ACKNOWLEDGED_LIMIT).await
        }
        Work::SchemaChange(task) => change_schema(&mut conn, (&socket, &app), task).await,
    }
}

/// The INSERT that records a new primary. Being a new row, it never waits for a row lock from before a restart.
fn epoch_row(epoch: Epoch, alias: &TabletAlias, incarnation: Incarnation) -> String {
    format!(
        "INSERT INTO `{INTERNAL_SCHEMA}`.epochs (epoch, tablet, incarnation, opened_at) \
         VALUES ({epoch}, '{}', {incarnation}, UTC_TIMESTAMP(6))",
        quoted(&alias.to_string())
    )
}

async fn has_internal_tables(conn: &mut AdminConn) -> Result<bool, AdminError> {
    let query = format!(
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{INTERNAL_SCHEMA}' \
         AND table_name IN ('epochs', 'schema_changes')"
    );
    let found: Vec<u64> = conn.rows(&query).await?;
    Ok(found.first() == Some(&2))
}

/// ER_BAD_DB_ERROR, ER_NO_SUCH_TABLE.
fn is_without_table(error: &AdminError) -> bool {
    matches!(error.code(), Some(1049 | 1146))
}

/// Creates the agent's own tables. They are replicated, so that a new primary knows what its predecessor did.
async fn make_internal_tables(conn: &mut AdminConn) -> Result<(), AdminError> {
    if has_internal_tables(conn).await? {
        return Ok(());
    }
    for statement in [
        format!("CREATE DATABASE IF NOT EXISTS `{INTERNAL_SCHEMA}`"),
        format!(
            "CREATE TABLE IF NOT EXISTS `{INTERNAL_SCHEMA}`.epochs (id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY, \
             epoch BIGINT UNSIGNED NOT NULL, tablet VARCHAR(64) NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, \
             opened_at DATETIME(6) NOT NULL) ENGINE = InnoDB"
        ),
        format!(
            "CREATE TABLE IF NOT EXISTS `{INTERNAL_SCHEMA}`.schema_changes (id BIGINT UNSIGNED NOT NULL, \
             schema_name VARCHAR(64) NOT NULL, state VARCHAR(16) NOT NULL, error VARCHAR(1000) NULL, \
             changed_at DATETIME(6) NOT NULL, PRIMARY KEY (id, schema_name)) ENGINE = InnoDB"
        ),
    ] {
        conn.execute_within(&statement, ACKNOWLEDGED_LIMIT).await?;
    }
    Ok(())
}

/// Records the start, runs the change, and records the end. A change that a crash interrupts is never repeated.
async fn change_schema(
    conn: &mut AdminConn,
    (socket, app): (&Path, &Secret),
    task: &SchemaTask,
) -> Result<(), AdminError> {
    make_internal_tables(conn).await?;
    // Log in before recording the start, so that the change is retried if the login fails.
    let mut user = AdminConn::connect_as(socket, (APP_USER, app.expose()), LOGIN_LIMIT).await?;
    let schema = quoted(&task.schema);
    let start = format!(
        "INSERT INTO `{INTERNAL_SCHEMA}`.schema_changes (id, schema_name, state, changed_at) \
         VALUES ({}, '{schema}', 'started', UTC_TIMESTAMP(6))",
        task.id
    );
    conn.execute_within(&start, ACKNOWLEDGED_LIMIT).await?;
    let failure = match check_change(task.statements.iter().map(String::as_str), &task.schema) {
        Err(refused) => Some(refused.to_string()),
        Ok(()) => match run_statements(conn, &mut user, task).await {
            Ok(()) => None,
            // mysqld refused a statement. After a broken connection the outcome is unknown, so none is recorded.
            Err(error) if error.code().is_some() && !error.ends_connection() => {
                Some(error.to_string())
            }
            Err(error) => return Err(error),
        },
    };
    // Restore the default lock timeout: any lock on the `schema_changes` table is released eventually.
    wait_for_locks(conn, "DEFAULT").await?;
    // The table is missing only on a new server, of which no router knows a version.
    let raise = vt_proto::definition_version::raise();
    conn.execute_within(&raise, ACKNOWLEDGED_LIMIT).await.ok();
    let (state, error) = match failure {
        None => ("done", "NULL".to_owned()),
        Some(text) => {
            let text: String = text.chars().take(ERROR_LENGTH_MAX).collect();
            ("failed", format!("'{}'", quoted(&text)))
        }
    };
    let end = format!(
        "UPDATE `{INTERNAL_SCHEMA}`.schema_changes SET state = '{state}', error = {error}, \
         changed_at = UTC_TIMESTAMP(6) WHERE id = {} AND schema_name = '{schema}'",
        task.id
    );
    conn.execute_within(&end, ACKNOWLEDGED_LIMIT).await
}

async fn wait_for_locks(conn: &mut AdminConn, seconds: &str) -> Result<(), AdminError> {
    let set = format!("SET SESSION lock_wait_timeout = {seconds}");
    conn.execute_within(&set, ACKNOWLEDGED_LIMIT).await
}

/// Runs the statements with the routers' account, so that created objects later run with only its privileges. DROP uses
/// the agent's account, because the routers' cannot drop objects with a more privileged definer.
async fn run_statements(
    admin: &mut AdminConn,
    user: &mut AdminConn,
    task: &SchemaTask,
) -> Result<(), AdminError> {
    for conn in [&mut *admin, &mut *user] {
        conn.execute(&format!("USE {}", quoted_name(&task.schema)))
            .await?;
        wait_for_locks(conn, LOCK_WAIT_S).await?;
    }
    for statement in &task.statements {
        let summary = summarize(statement.as_bytes(), &LexOptions::default());
        let conn = if summary.starts_with(b"DROP") {
            &mut *admin
        } else {
            &mut *user
        };
        for divergence in Divergence::find(statement, &LexOptions::default()) {
            if would_diverge(conn, &divergence, &task.schema).await? {
                return Err(AdminError::Refused {
                    what: String::from_utf8_lossy(&summary).into_owned(),
                    code: vt_wire::error_code::NOT_SUPPORTED_YET,
                    message: divergence.refusal(),
                });
            }
        }
        if let Some(table) = metadata_change::table_of(statement) {
            metadata_change::run(admin, user, (&task.schema, &table), statement).await?;
            wait_for_locks(user, LOCK_WAIT_S).await?;
        } else {
            conn.execute_within(statement, STATEMENT_LIMIT).await?;
        }
    }
    Ok(())
}

async fn would_diverge(
    conn: &mut AdminConn,
    divergence: &Divergence,
    schema: &str,
) -> Result<bool, AdminError> {
    for query in divergence
        .session_query()
        .into_iter()
        .chain(divergence.table_queries(schema))
    {
        match conn.row_within(&query, STATEMENT_LIMIT).await {
            Ok(Some(_)) => {}
            Err(error)
                if error
                    .code()
                    .is_some_and(|it| Divergence::MISSING.contains(&it)) =>
            {
                return Ok(false);
            }
            other => return other.map(|_| false),
        }
    }
    Ok(true)
}
