//! What one of the two primaries says about a move before it begins. It changes nothing.

use vt_backup::Server;
use vt_proto::wire::{WorkflowCheckResult as Checked, WorkflowOrder};

use super::{
    control::SETTINGS,
    job::Job,
    parking::{RENAME_MS, name_problems},
    programs::check_programs,
};
use crate::error::Result;
use crate::plan::table::list;
use crate::run::session::{Session, number};

pub async fn check(server: &Server, order: &WorkflowOrder) -> Result<Checked> {
    let mut session = Session::with_settings(server, SETTINGS).await?;
    let job = Job::of(order, session.name_case().await?)?;
    let all = session.user_schemas().await?;
    let mut checked = Checked {
        is_server_empty: all.is_empty(),
        server_bytes: session.sizes(&all).await?.1,
        ..Checked::default()
    };
    let set = &order.replica_set;
    let sql = "SELECT @@GLOBAL.binlog_format <> 'ROW' OR @@GLOBAL.binlog_transaction_compression";
    if session.number(sql).await? != 0 {
        checked.problems.push(format!(
            "turn binlog_transaction_compression off on the tablets of {set}"
        ));
    }
    check_programs(&mut session, &job, &mut checked).await?;
    if job.is_giver {
        checked
            .problems
            .extend(name_problems(&mut session, &job).await?);
    }
    if let Some(tables) = job.tables() {
        check_tables(&mut session, &job, tables, &mut checked).await?;
        return Ok(checked);
    }
    if job.is_giver {
        (checked.rows, checked.bytes) = session.sizes(&job.schemas).await?;
        check_objects(&mut session, &job, &mut checked).await?;
        return Ok(checked);
    }
    let taken = job.schemas.iter().filter(|it| all.contains(it));
    checked.problems.extend(taken.map(|it| {
        format!("{set} has a schema {it} already, perhaps of a deleted keyspace or from a restore: drop it on that primary")
    }));
    Ok(checked)
}

async fn check_objects(session: &mut Session, job: &Job, checked: &mut Checked) -> Result<()> {
    let schemas = list(&job.schemas);
    let again = "drop it, and create it again after `vtctl workflow complete`";
    let sql = format!(
        "SELECT DISTINCT 'view', table_name FROM information_schema.views WHERE table_schema IN ({schemas}) \
         UNION ALL SELECT DISTINCT 'trigger', trigger_name FROM information_schema.triggers WHERE trigger_schema IN ({schemas}) \
         UNION ALL SELECT DISTINCT LOWER(routine_type), routine_name FROM information_schema.routines WHERE routine_schema IN ({schemas})"
    );
    for [kind, name] in session.texts(&sql).await? {
        let problem = format!(
            "only a clone can move {kind} {name}: move to an empty replica set, or {again}"
        );
        checked.copy_problems.push(problem);
    }
    let sql = format!(
        "SELECT DISTINCT CONCAT('event ', event_name, ' would run on both replica sets: {again}') \
         FROM information_schema.events WHERE event_schema IN ({schemas}) \
         UNION ALL SELECT DISTINCT CONCAT('table ', table_name, ' uses ', engine, ': change it with ALTER TABLE ... ENGINE = InnoDB') \
         FROM information_schema.tables WHERE table_schema IN ({schemas}) AND engine <> 'InnoDB' \
         UNION ALL SELECT DISTINCT CONCAT('foreign key ', constraint_name, ' of table ', table_name, ' connects two schemas: drop it') \
         FROM information_schema.referential_constraints \
         WHERE constraint_schema <> unique_constraint_schema AND (constraint_schema IN ({schemas}) OR unique_constraint_schema IN ({schemas})) \
         UNION ALL SELECT DISTINCT CONCAT('view ', view_schema, '.', view_name, ' reads schema ', table_schema, ', which will be on another server: drop it') \
         FROM information_schema.view_table_usage WHERE (view_schema IN ({schemas})) <> (table_schema IN ({schemas})) \
         AND view_schema <> 'sys' AND table_schema <> 'information_schema' AND INSTR(view_schema, '$') = 0"
    );
    checked.problems.extend(session.column(&sql).await?);
    let sql = format!(
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema IN ({schemas}) AND table_type = 'BASE TABLE'"
    );
    let count = session.number(&sql).await?;
    if let seconds @ 1.. = count * RENAME_MS / 1_000 {
        checked.warnings.push(format!("`vtctl workflow back` renames {count} tables, so statements for them will wait about {seconds} s, and fail after the routers' hold_time_ms; moving fewer shards at a time shortens that"));
    }
    Ok(())
}

async fn check_tables(
    session: &mut Session,
    job: &Job,
    tables: &[String],
    checked: &mut Checked,
) -> Result<()> {
    let (schema, schemas) = (&job.schemas[0], list(&job.schemas));
    let sql = format!(
        "SELECT table_name, table_type = 'BASE TABLE' FROM information_schema.tables WHERE table_schema IN ({schemas})"
    );
    let present = session.texts::<2>(&sql).await?;
    if !job.is_giver {
        let taken = present.iter().filter(|it| tables.contains(&it[0]));
        checked
            .problems
            .extend(taken.map(|[name, _]| format!("{schema} has a table {name} already")));
        return Ok(());
    }
    checked.tables = present
        .into_iter()
        .filter(|it| it[1] == "1")
        .map(|[name, _]| name)
        .collect();
    let missing = tables.iter().filter(|it| !checked.tables.contains(it));
    checked
        .problems
        .extend(missing.map(|it| format!("{schema} has no table {it}")));
    if tables.is_empty() {
        return Ok(());
    }
    let moves = |schema: &str, table: &str| {
        format!("({schema} IN ({schemas}) AND {})", job.has_table(table))
    };
    let (table, trigger) = (
        moves("table_schema", "table_name"),
        moves("trigger_schema", "event_object_table"),
    );
    let (child, parent) = (
        moves("constraint_schema", "table_name"),
        moves("unique_constraint_schema", "referenced_table_name"),
    );
    let sql = format!(
        "SELECT CONCAT('table ', table_name, ' uses ', engine, ': change it with ALTER TABLE ... ENGINE = InnoDB') \
         FROM information_schema.tables WHERE {table} AND engine <> 'InnoDB' \
         UNION ALL SELECT CONCAT('trigger ', trigger_name, ' cannot move: drop it, and create it again after `vtctl workflow complete`') \
         FROM information_schema.triggers WHERE {trigger} \
         UNION ALL SELECT CONCAT('foreign key ', constraint_name, ' joins ', table_name, ' and ', referenced_table_name, ': move both, or drop it') \
         FROM information_schema.referential_constraints WHERE {child} <> {parent} \
         UNION ALL SELECT CONCAT('view ', view_name, ' reads ', table_name, ', which will be on another server: drop it') \
         FROM information_schema.view_table_usage WHERE {table}"
    );
    checked.problems.extend(session.column(&sql).await?);
    let sql = format!(
        "SELECT CONCAT('these stored programs will fail if they use the moved tables: ', GROUP_CONCAT(name)) FROM ( \
         SELECT routine_name AS name FROM information_schema.routines WHERE routine_schema IN ({schemas}) \
         UNION SELECT event_name FROM information_schema.events WHERE event_schema IN ({schemas}) \
         UNION SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema IN ({schemas})) AS programs HAVING COUNT(*) > 0"
    );
    checked.warnings.extend(session.column(&sql).await?);
    let sql = format!(
        "SELECT SUM(table_rows), SUM(data_length + index_length) FROM information_schema.tables WHERE {table}"
    );
    [checked.rows, checked.bytes] = session
        .texts::<2>(&sql)
        .await?
        .pop()
        .unwrap_or_default()
        .map(|it| number(&it));
    Ok(())
}
