//! Closes the giver's copy for a switch, and opens it again. Closed tables have other names, so that no statement, view
//! or stored program reads or writes them, whatever its router knows.

use futures_util::future::join_all;
use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::moves::{PARKED_PREFIX, parked_name};
use vt_proto::workflow::Mark;

use super::{control::Control, job::Job};
use crate::error::{Error, Result};
use crate::plan::table::list;
use crate::run::session::Session;

/// What renaming one table takes on an idle machine.
pub const RENAME_MS: u64 = 7;
const NAME_LENGTH_MAX: usize = 64;
/// No name contains it.
const SEPARATOR: &str = "\0";

fn key(schema: &str) -> String {
    format!("tables {schema}")
}

/// The own names of the tables that are `present`. A parked name cannot be turned back, so it is looked for in `known`.
fn own_names(present: &[String], known: &[String]) -> Option<Vec<String>> {
    let parked = Vec::from_iter(known.iter().map(|it| (parked_name(it.as_bytes()), it)));
    let own = |name: &String| match name.starts_with(PARKED_PREFIX) {
        true => parked
            .iter()
            .find(|it| it.0 == *name)
            .map(|it| it.1.clone()),
        false => Some(name.clone()),
    };
    let mut names: Vec<String> = present.iter().map(own).collect::<Option<_>>()?;
    names.sort();
    Some(names)
}

/// The own names of the moving tables in each schema here. They are stored, so that any later primary can restore them.
///
/// An older agent parks tables without storing their names. The other replica set, `source`, has them then.
pub async fn table_names(
    control: &mut Control,
    job: &Job,
    mut source: Option<&mut Session>,
) -> Result<Vec<Vec<String>>> {
    if let Some(tables) = job.tables() {
        return Ok(vec![tables.to_vec()]);
    }
    let mut all = Vec::new();
    for schema in &job.schemas {
        let stored = control.get(&key(schema)).unwrap_or_default().to_owned();
        let mut known = Vec::from_iter(stored.split(SEPARATOR).map(str::to_owned));
        if let Some(source) = &mut source {
            known.extend(
                source
                    .all_tables(schema)
                    .await?
                    .into_iter()
                    .map(|it| it.name),
            );
        }
        let present = control.session.all_tables(schema).await?;
        let names = own_names(
            &Vec::from_iter(present.into_iter().map(|it| it.name)),
            &known,
        );
        let names = names.ok_or_else(|| Error::Temporary(format!("{schema} has a table {PARKED_PREFIX}* whose own name is unknown; if that lasts, rename it on the primary")))?;
        if names.join(SEPARATOR) != stored && !job.is_cleaning() {
            control.set(&key(schema), &names.join(SEPARATOR)).await?;
        }
        all.push(names);
    }
    Ok(all)
}

/// Why the tables could not be parked. MySQL also renames the constraints whose names look generated.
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
            name.to_lowercase()
                .starts_with(&format!("{}_{it}_", table.to_lowercase()))
        }) {
            problems.push(format!("constraint {name} would get too long a name when the switch renames {table}: give it a name that does not begin with the table's"));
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

/// The comment for the renames of a switch. Streams follow shards, but must end where a keyspace loses or gains tables.
pub fn switch_mark(job: &Job) -> String {
    job.tables()
        .map_or(Mark::Internal, |_| Mark::Switch)
        .comment(job.workflow.id)
}

/// Closes or opens all schemas, several at once. `tables` is the result of [`table_names`].
pub async fn set_closed(
    sessions: &mut [Session],
    job: &Job,
    tables: &[Vec<String>],
    is_closed: bool,
) -> Result<()> {
    let count = sessions.len();
    let parts = sessions
        .iter_mut()
        .enumerate()
        .map(|(number, session)| async move {
            for (schema, names) in job.schemas.iter().zip(tables).skip(number).step_by(count) {
                set_schema(session, job, (schema, names), is_closed).await?;
            }
            Ok(())
        });
    join_all(parts).await.into_iter().collect()
}

async fn set_schema(
    session: &mut Session,
    job: &Job,
    (schema, names): (&str, &[String]),
    is_closed: bool,
) -> Result<()> {
    let id = job.workflow.id;
    let is_read_only = !session
        .read_only_among(&[schema.to_owned()])
        .await?
        .is_empty();
    if !is_closed {
        if is_read_only {
            session.set_read_only(id, schema, false).await?;
        }
        return session.name_tables(id, (schema, names), false).await;
    }
    if is_read_only && job.tables().is_none() {
        return Ok(());
    }
    // A router that missed its counters would create new ones.
    let names = Vec::from_iter(names.iter().filter(|it| *it != COUNTER_TABLE).cloned());
    session
        .rename_tables(&switch_mark(job), (schema, &names), true)
        .await?;
    match job.tables() {
        Some(_) => Ok(()),
        None => session.set_read_only(id, schema, true).await,
    }
}

/// Whether the giver has closed its copy.
pub async fn is_closed(source: &mut Session, job: &Job) -> Result<bool> {
    let schemas = &job.peer_schemas;
    Ok(match job.tables() {
        Some(_) => source.moving_tables(job, &schemas[0]).await?.is_empty(),
        None => source.read_only_among(schemas).await?.len() == schemas.len(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parked_table_is_found_only_by_a_known_name() {
        let present = [parked_name(b"order"), "item".to_owned()];
        let known = ["dropped", "order"].map(str::to_owned);
        assert_eq!(own_names(&present, &known).unwrap(), ["item", "order"]);
        assert_eq!(own_names(&present, &present), None);
    }
}
