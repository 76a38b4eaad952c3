//! Answers how an ALTER TABLE would run: directly, as a change of metadata, by a copy, or only by blocking writes.

use vt_proto::{
    wire::{SchemaChangeMethod as Method, WorkflowCheckResult as Checked},
    workflow::{self, SCHEMA_PREFIX, SMALL_ROWS_MAX},
};

use super::AlterTable;
use super::copies::Copies;
use super::rehearsal::Rehearsal;
use super::survey::measure;
use crate::apply::keys::job::{CopyKind as _, Job};
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::table::literal;

const SMALL_BYTES_MAX: u64 = 8 << 20;
/// The most checks at a time on one server.
const CHECKS_MAX: usize = 16;
const SHIFTS_TIMES: &str = "MySQL's own ALTER TABLE moves the table's TIMESTAMP values in the hour that repeats \
    when daylight saving time ends";

pub async fn check(alter: &AlterTable, session: &mut Session, job: &Job) -> Result<Checked> {
    let (change, mut checked) = (
        alter.changes(session).await?.swap_remove(0),
        Checked::default(),
    );
    let Some(counted) = measure(session, job, &change.table, &mut checked).await? else {
        // A missing table stops only a workflow. Direct DDL is left to MySQL: an earlier statement may create it.
        let problem = format!(
            "table {}.{} does not exist",
            job.workflow.keyspace, change.table
        );
        checked.problems.push(problem);
        return Ok(checked);
    };
    let is_small = counted <= SMALL_ROWS_MAX && checked.bytes <= SMALL_BYTES_MAX;
    checked.problems = job.problems(alter, session).await?.problems;
    session.run("COMMIT").await?;
    session.run("SET SESSION sql_log_bin = 0").await?;
    let schema = claim_schema(session).await?;
    let mut rehearsal = Rehearsal {
        job,
        copies: Copies {
            id: 0,
            settings: alter.settings(),
            home: &job.places.old_homes[0],
            schema: &schema,
        },
        record: workflow::AlterTable::of(&alter.0.statement),
        checked,
        needs_copy: false,
        copied_timestamps: Vec::new(),
    };
    let is_foreign = change
        .parent_schemas()
        .any(|it| it != job.workflow.keyspace.as_str());
    let tried = match change.obstacle {
        _ if change.is_brief || change.allows_writes => Ok(Method::Direct),
        None if !is_foreign => rehearsal.run(session, &change).await,
        _ => Ok(Method::Online),
    };
    session.drop_schema(0, &schema).await?;
    let method = rehearsal.note(tried)?.unwrap_or(Method::Online);
    let would_shift = is_small && rehearsal.would_shift_times(session, &change).await?;
    let Rehearsal {
        mut checked,
        mut record,
        needs_copy,
        ..
    } = rehearsal;
    let method = if method == Method::Online && !checked.problems.is_empty() {
        Method::Blocking
    } else {
        method
    };
    // MySQL cannot widen a referenced column, and would number the rows differently on each replica.
    let must_copy = method == Method::Online
        && (!record.further_statements.is_empty() || needs_copy && counted > 0);
    if would_shift && method == Method::Blocking {
        checked.problems.push(SHIFTS_TIMES.to_owned());
    }
    checked.set_method(if is_small && !must_copy && !would_shift {
        Method::Direct
    } else {
        method
    });
    checked.set_method_if_large(method);
    record.statement.clear();
    checked.alter_table = Some(record);
    Ok(checked)
}

/// Takes the lock of a schema in which no other check is rehearsing, and returns its name.
async fn claim_schema(session: &mut Session) -> Result<String> {
    for number in 0..CHECKS_MAX {
        let suffix = if number == 0 {
            String::new()
        } else {
            number.to_string()
        };
        let schema = format!("{SCHEMA_PREFIX}trial{suffix}");
        if session
            .number(&format!("SELECT GET_LOCK({}, 0)", literal(&schema)))
            .await?
            == 1
        {
            return Ok(schema);
        }
    }
    Err(Error::Temporary(format!(
        "{CHECKS_MAX} other schema changes are being checked; try again"
    )))
}
