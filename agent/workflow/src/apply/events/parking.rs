//! Closes and opens the copies of a move. A copy that is not in use is parked: its tables have other names, so that no
//! statement, view or stored program reads them, whatever its router knows.

use std::time::Duration;

use tokio::time::timeout;
use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::moves::{PARKED_PREFIX, parked_name};
use vt_sql::IgnoreCase;

use super::job::Job;
use crate::error::Result;
use crate::frame::process::Process;
use crate::frame::session::Session;
use crate::plan::table::list;

/// The time that renaming one table takes on an idle machine.
pub const RENAME_MS: u64 = 7;
/// The pause before each try to park the old copy. A change stream ends if it meets the parking before its router has
/// heard of the switch.
const PARK_PAUSE: Duration = Duration::from_millis(300);
const NAME_LENGTH_MAX: usize = 64;

/// Lists the names that prevent renaming the tables to hidden names. MySQL also renames auto-named constraints.
pub async fn name_problems(session: &mut Session, job: &Job) -> Result<Vec<String>> {
    let moves = format!(
        "table_schema IN ({}) AND {}",
        list(&job.schemas),
        job.has_table("table_name")
    );
    let rest_max = NAME_LENGTH_MAX - parked_name(b"").len();
    let sql = format!(
        "SELECT DISTINCT constraint_name, table_name FROM information_schema.table_constraints WHERE {moves} \
         AND constraint_type IN ('CHECK', 'FOREIGN KEY') AND CHAR_LENGTH(constraint_name) > CHAR_LENGTH(table_name) + {rest_max}"
    );
    let mut problems = Vec::new();
    for [name, table] in session.texts(&sql).await? {
        if ["chk", "ibfk"].iter().any(|it| {
            name.to_lower_name()
                .starts_with(&format!("{}_{it}_", table.to_lower_name()))
        }) {
            problems.push(format!("constraint {name} would get too long a name when the move renames {table}: give it a name that does not begin with the table's"));
        }
    }
    let sql = format!(
        "SELECT DISTINCT GROUP_CONCAT(table_name ORDER BY table_name SEPARATOR ' and ') FROM information_schema.tables \
         WHERE {moves} AND table_type = 'BASE TABLE' GROUP BY table_schema, CRC32(table_name) HAVING COUNT(*) > 1"
    );
    let clashes = session.column(&sql).await?.into_iter();
    problems.extend(
        clashes
            .map(|it| format!("tables {it} would get the same internal name: rename one of them")),
    );
    Ok(problems)
}

/// Estimates how long renaming the tables will take when the move switches traffic.
pub async fn rename_ms(session: &mut Session, job: &Job) -> Result<u64> {
    let mut count = 0;
    for schema in job.schemas.iter().filter(|_| job.parks()) {
        count += session.moving_tables(job, schema).await?.len() as u64;
    }
    Ok(count * RENAME_MS)
}

/// Waits for the coordinator's next order, and meanwhile hides (renames) the old tables that a switch has left.
pub async fn rest(process: &mut Process, job: &Job, session: &mut Session) -> Result<()> {
    let mut is_parked = job.round() == 0 || job.tables().is_some() || job.workflow.error.is_some();
    while !is_parked {
        if timeout(PARK_PAUSE, process.wait_for_order()).await.is_ok() {
            return Ok(());
        }
        is_parked = park_old_copy(session, job).await?;
    }
    process.wait_for_order().await;
    Ok(())
}

impl Session {
    /// The tables of an old copy that still have their names. The sequence counter table keeps its name, because a router
    /// that could not find it would create new counters.
    pub async fn unparked_tables(&mut self, schema: &str) -> Result<Vec<String>> {
        let names = self.all_tables(schema).await?.into_iter().map(|it| it.name);
        let open = names.filter(|it| !it.starts_with(PARKED_PREFIX) && it != COUNTER_TABLE);
        Ok(open.collect())
    }
}

/// Renames the tables of the move's old copy to hidden names. Returns false if a session is still reading them.
async fn park_old_copy(session: &mut Session, job: &Job) -> Result<bool> {
    let (id, schemas) = (job.workflow.id, list(&job.schemas));
    let readers = format!(
        "SELECT COUNT(*) FROM performance_schema.metadata_locks WHERE object_schema IN ({schemas})"
    );
    for schema in &job.schemas {
        let open = session.unparked_tables(schema).await?;
        if open.is_empty() {
            continue;
        }
        if session.number(&readers).await? > 0 {
            return Ok(false);
        }
        let renamed = session.name_tables(id, (schema, &open), true).await;
        if session
            .read_only_among(std::slice::from_ref(schema))
            .await?
            .is_empty()
        {
            session.set_read_only(id, schema, true).await?;
        }
        renamed?;
    }
    Ok(true)
}
