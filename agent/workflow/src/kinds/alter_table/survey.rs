//! What the tables of a schema change are like, whatever the statement makes of them.

use vt_proto::{wire::WorkflowCheckResult as Checked, workflow::SMALL_ROWS_MAX};
use vt_sql::base_table::NOT_A_VIEW;
use vt_sql::ddl::TableChange;

use crate::apply::keys::job::Job;
use crate::error::Result;
use crate::frame::dictionary::is_named;
use crate::frame::session::Session;
use crate::plan::table::Name;

/// What prevents a copy.
pub async fn obstacles(
    session: &mut Session,
    job: &Job,
    changes: &[TableChange],
) -> Result<Vec<String>> {
    let (homes, mut problems) = (&job.places.old_homes, Vec::new());
    let leaving = session.leaving_keys(homes).await?;
    for change in changes {
        let table = &change.table;
        for home in homes {
            let sql = format!(
                "SELECT engine FROM information_schema.tables WHERE {} AND engine <> 'InnoDB'",
                is_named(&Name::new(home, table))
            );
            let engines = session.column(&sql).await?.into_iter();
            problems.extend(engines.map(|it| format!("table {table} uses the engine {it}")));
        }
        let own = leaving.iter().filter(|it| it[1..].contains(table));
        problems.extend(own.map(|it| {
            format!(
                "the foreign key {} connects table {table} with another keyspace",
                it[0]
            )
        }));
        problems.extend(change.obstacle.map(str::to_owned));
        if change
            .parent_schemas()
            .any(|it| it != job.workflow.keyspace.as_str())
        {
            problems.push("it adds a foreign key to another keyspace".to_owned());
        }
    }
    problems.dedup();
    Ok(problems)
}

/// Adds the table's size. Returns its exact number of rows if it is small, and None if it does not exist.
pub async fn measure(
    session: &mut Session,
    job: &Job,
    table: &str,
    checked: &mut Checked,
) -> Result<Option<u64>> {
    let (mut counted, mut estimated) = (0, 0);
    for home in &job.places.old_homes {
        let name = Name::new(home, table);
        if !session.exists(&name).await? {
            return Ok(None);
        }
        let (rows, bytes) = session.size(&name).await?;
        // Counts the rows, because InnoDB's estimates may be far too low just after a bulk load.
        let sql = format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM {name} {NOT_A_VIEW} LIMIT {}) AS t",
            SMALL_ROWS_MAX + 1 - counted.min(SMALL_ROWS_MAX)
        );
        counted += session.number(&sql).await?;
        (estimated, checked.bytes) = (estimated + rows, checked.bytes + bytes);
    }
    session.run("COMMIT").await?;
    checked.rows += estimated.max(counted);
    Ok(Some(counted))
}
