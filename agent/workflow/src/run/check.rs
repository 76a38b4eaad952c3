//! Checks a workflow before it starts, and finds the cheapest way to run an ALTER TABLE.

use vt_backup::Server;
use vt_proto::{
    wire::{SchemaChangeMethod as Method, WorkflowCheckResult as Checked, WorkflowOrder},
    workflow::SCHEMA_PREFIX,
};
use vt_sql::base_table::NOT_A_VIEW;
use vt_sql::ddl::TableChange;

use super::check_sharding::sharding;
use super::job::Job;
use super::prepare::alter_copy;
use super::session::Session;
use crate::error::{Error, Result};
use crate::plan::{
    alter,
    table::{Name, joined, literal},
};

/// MySQL rebuilds a smaller table in well under a second.
const SMALL_ROWS_MAX: u64 = 20_000;
const SMALL_BYTES_MAX: u64 = 8 << 20;
/// After so many instant changes, MySQL before 9.1 has to rebuild a table.
const ROW_VERSIONS_MAX: u64 = 64;

/// Changes nothing that is replicated.
pub async fn check(server: &Server, order: &WorkflowOrder) -> Result<Checked> {
    let (job, mut session) = (Job::of(order)?, Session::open(server).await?);
    // It only reads the tables, so nobody queues behind it while it waits.
    session.run("SET SESSION lock_wait_timeout = 30").await?;
    match &job.change {
        Some(change) => method(&mut session, &job, change).await,
        None => problems(&mut session, &job).await,
    }
}

/// What prevents the copy, as far as the existing tables and the server's settings show it.
pub(super) async fn problems(session: &mut Session, job: &Job) -> Result<Checked> {
    let mut checked = Checked::default();
    let sql = "SELECT @@GLOBAL.binlog_format <> 'ROW', @@GLOBAL.binlog_row_image <> 'FULL', @@GLOBAL.binlog_row_value_options <> '', @@GLOBAL.binlog_transaction_compression";
    let names = [
        "binlog_format",
        "binlog_row_image",
        "binlog_row_value_options",
        "binlog_transaction_compression",
    ];
    let changed = session
        .texts::<4>(sql)
        .await?
        .concat()
        .into_iter()
        .zip(names)
        .filter(|it| it.0 == "1");
    checked.problems.extend(changed.map(|(_, name)| {
        format!("the setting {name} must have its default, because the copy reads the binary log")
    }));
    match &job.change {
        Some(change) => {
            for home in &job.places.old_homes {
                attachments(
                    session,
                    &Name::new(home, &change.table),
                    &mut checked.problems,
                )
                .await?;
            }
            checked.problems.extend(change.obstacle.map(str::to_owned));
            checked.problems.dedup();
        }
        None => sharding(session, job, &mut checked).await?,
    }
    Ok(checked)
}

/// Triggers and foreign keys would stay with the old table at the switch.
async fn attachments(session: &mut Session, name: &Name, problems: &mut Vec<String>) -> Result<()> {
    let (schema, table) = (literal(&name.schema), literal(&name.table));
    let sql = format!(
        "SELECT 'has the trigger', trigger_name FROM information_schema.triggers WHERE event_object_schema = {schema} AND event_object_table = {table} \
         UNION SELECT 'has the foreign key', constraint_name FROM information_schema.referential_constraints \
         WHERE constraint_schema = {schema} AND table_name = {table} \
         UNION SELECT 'is the parent of the foreign key', constraint_name FROM information_schema.referential_constraints \
         WHERE unique_constraint_schema = {schema} AND referenced_table_name = {table} \
         UNION SELECT 'uses the engine', engine FROM information_schema.tables WHERE table_schema = {schema} AND table_name = {table} AND engine <> 'InnoDB' \
         LIMIT 1"
    );
    let found = session.texts(&sql).await?.into_iter();
    problems.extend(found.map(|[what, which]| format!("table {} {what} {which}", name.table)));
    Ok(())
}

async fn method(session: &mut Session, job: &Job, change: &TableChange) -> Result<Checked> {
    let (mut checked, mut counted) = (Checked::default(), 0);
    for home in &job.places.old_homes {
        let name = Name::new(home, &change.table);
        if !session.exists(&name).await? {
            // It prevents a workflow. A direct change is left to MySQL, because an earlier statement may create the table.
            checked.problems.push(format!(
                "table {}.{} does not exist",
                job.workflow.keyspace, change.table
            ));
            return Ok(checked);
        }
        let (rows, bytes) = session.size(&name).await?;
        // The estimates may be far behind just after a load.
        let sql = format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM {name} {NOT_A_VIEW} LIMIT {}) AS t",
            SMALL_ROWS_MAX + 1 - counted.min(SMALL_ROWS_MAX)
        );
        counted += session.number(&sql).await?;
        (checked.rows, checked.bytes) = (checked.rows + rows, checked.bytes + bytes);
    }
    session.run("COMMIT").await?;
    checked.rows = checked.rows.max(counted);
    let is_small = counted <= SMALL_ROWS_MAX && checked.bytes <= SMALL_BYTES_MAX;
    checked.problems = problems(session, job).await?.problems;
    // The trial tables exist only on this server and only for a moment.
    let trial = format!("{SCHEMA_PREFIX}trial");
    session.run("COMMIT").await?;
    session.run("SET SESSION sql_log_bin = 0").await?;
    session.claim(&trial).await?;
    let tried = try_methods(session, job, change, &trial).await;
    session.drop_schema(0, &trial).await?;
    let method = match tried {
        Ok(method) => method,
        Err(error) if error.is_temporary() => return Err(error),
        Err(error) => {
            checked.problems.push(error.to_string());
            Method::Online
        }
    };
    checked.set_method(match method {
        _ if is_small => Method::Direct,
        Method::Online if !checked.problems.is_empty() => Method::Blocking,
        method => method,
    });
    Ok(checked)
}

/// Runs the statement on an empty table of the same definition, with each algorithm in turn.
async fn try_methods(
    session: &mut Session,
    job: &Job,
    change: &TableChange,
    trial: &str,
) -> Result<Method> {
    if change.obstacle.is_some() {
        return Ok(Method::Online);
    }
    let homes = &job.places.old_homes;
    let (source, copy) = (
        Name::new(&homes[0], &change.table),
        Name::new(trial, &change.table),
    );
    let (old, mut constraints) = (
        session.table(&source).await?,
        session.constraints(&source).await?,
    );
    constraints.retain(|it| !it.contains("` FOREIGN KEY (`"));
    let is_worn_out = row_versions(session, homes, &change.table).await? >= ROW_VERSIONS_MAX;
    for (method, options) in [
        (Method::Instant, "ALGORITHM=INSTANT"),
        (Method::Inplace, "ALGORITHM=INPLACE, LOCK=NONE"),
        (Method::Online, ""),
    ] {
        session.drop_schema(0, trial).await?;
        session.create_schema(0, trial, &homes[0]).await?;
        session.create_like(0, &copy, &source, &constraints).await?;
        let before = index_ids(session, trial).await?;
        match alter_copy(session, job, trial, &change.statement(options)).await {
            Err(error) if method == Method::Online || error.is_temporary() => return Err(error),
            Err(_) => continue,
            Ok(()) => {}
        }
        // INPLACE also rebuilds tables and builds indexes, and each replica would stop applying for as long.
        let builds = index_ids(session, trial)
            .await?
            .iter()
            .any(|it| !before.contains(it));
        let needs_version =
            is_worn_out && row_versions(session, &[trial.to_owned()], &change.table).await? > 0;
        if method != Method::Online && !builds && !needs_version {
            return Ok(method);
        }
    }
    let mut alteration =
        alter::plan(change, &old, &session.table(&copy).await?).map_err(Error::Stop)?;
    alteration.forward.environment = session.environment(&job.settings).await?;
    let problem = alteration.forward.environment_problem();
    problem.map_or(Ok(Method::Online), |it| Err(Error::Stop(it)))
}

/// InnoDB spells the `$` of a schema's name as `@0024`.
fn innodb_pattern(schema: &str, table: &str) -> String {
    let plain = |name: &str| {
        String::from_iter(
            name.chars()
                .map(|it| if it.is_ascii_alphanumeric() { it } else { '%' }),
        )
    };
    literal(&format!("{}/{}", plain(schema), plain(table)))
}

async fn index_ids(session: &mut Session, schema: &str) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT index_id FROM information_schema.innodb_indexes JOIN information_schema.innodb_tables t USING (table_id) WHERE t.name LIKE {}",
        innodb_pattern(schema, "%")
    );
    session.column(&sql).await
}

/// 0 before MySQL 8.0.29, which has no such limit.
async fn row_versions(session: &mut Session, schemas: &[String], table: &str) -> Result<u64> {
    const UNKNOWN_COLUMN: u16 = 1054;
    let names = schemas
        .iter()
        .map(|it| format!("name LIKE {}", innodb_pattern(it, table)));
    let sql = format!(
        "SELECT MAX(total_row_versions) FROM information_schema.innodb_tables WHERE {}",
        joined(names, " OR ")
    );
    match session.number(&sql).await {
        Err(error) if error.code() == Some(UNKNOWN_COLUMN) => Ok(0),
        other => other,
    }
}
