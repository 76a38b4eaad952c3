//! An online schema change: copies one table in each shard into an altered one. Its check finds the cheapest way to run
//! the statement, which may be without a workflow.

use vt_proto::{
    wire::{SchemaChangeMethod as Method, WorkflowCheckResult as Checked},
    workflow::{Mark, SCHEMA_PREFIX},
};
use vt_sql::ddl::{AlterSettings, TableChange};
use vt_sql::{LexOptions, base_table::NOT_A_VIEW};

use crate::apply::keys::job::{CopyKind, Job, Plan};
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::{
    alter,
    places::{Places, Side},
    table::{Name, joined, literal, quoted},
};

/// The row limit for a small table, which MySQL rebuilds in well under a second.
const SMALL_ROWS_MAX: u64 = 20_000;
const SMALL_BYTES_MAX: u64 = 8 << 20;
/// After this many instant changes, MySQL before 9.1 has to rebuild a table.
const ROW_VERSIONS_MAX: u64 = 64;

/// The online schema change workflow. Holds the ALTER TABLE statement, with the requesting session's settings.
pub struct AlterTable(pub String);

impl CopyKind for AlterTable {
    async fn problems(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        let (change, mut checked) = (self.change()?, Checked::default());
        let problems = &mut checked.problems;
        for home in &job.places.old_homes {
            attachments(session, &Name::new(home, &change.table), problems).await?;
        }
        problems.extend(change.obstacle.map(str::to_owned));
        problems.dedup();
        Ok(checked)
    }

    async fn create_copies(&self, session: &mut Session, job: &Job) -> Result<()> {
        let (change, places) = (self.change()?, &job.places);
        for (home, schema) in places.old_homes.iter().zip(places.parked_new()) {
            let [source, copy] = [home, &schema].map(|it| Name::new(it, &change.table));
            let constraints = session.constraints(&source).await?;
            session
                .create_like(places.id, &copy, &source, &constraints)
                .await?;
            self.alter_copy(session, job, &schema, &change.statement(""))
                .await?;
        }
        Ok(())
    }

    async fn plan_tables(&self, session: &mut Session, job: &Job, side: Side) -> Result<Plan> {
        let (old, new) = (job.places.old_schemas(side), job.places.new_schemas(side));
        let (change, mut plan) = (&self.change()?, Plan::default());
        for (old, new) in old.iter().zip(&new) {
            let (old, new) = (Name::new(old, &change.table), Name::new(new, &change.table));
            let (before, after) = (session.table(&old).await?, session.table(&new).await?);
            let alteration = alter::plan(change, &before, &after).map_err(Error::Stop)?;
            let (mut forward, mut back) = (alteration.forward, alteration.back);
            (forward.sources, forward.targets) = (vec![old.clone()], vec![new.clone()]);
            (back.sources, back.targets) = (vec![new], vec![old]);
            plan.flows.push(forward);
            plan.opposite.push(back);
        }
        plan.old_tables = vec![vec![change.table.clone()]; old.len()];
        plan.new_tables.clone_from(&plan.old_tables);
        Ok(plan)
    }

    async fn check(&self, session: &mut Session, job: &Job) -> Result<Checked> {
        let change = &self.change()?;
        let (mut checked, mut counted) = (Checked::default(), 0);
        for home in &job.places.old_homes {
            let name = Name::new(home, &change.table);
            if !session.exists(&name).await? {
                // A missing table stops only a workflow. Direct DDL is left to MySQL: an earlier statement may create
                // the table.
                checked.problems.push(format!(
                    "table {}.{} does not exist",
                    job.workflow.keyspace, change.table
                ));
                return Ok(checked);
            }
            let (rows, bytes) = session.size(&name).await?;
            // Counts the rows, because InnoDB's estimates may be far too low just after a bulk load.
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
        checked.problems = job.problems(self, session).await?.problems;
        // Try the statement on an empty table in a scratch schema, which is not replicated and is dropped at once.
        let trial = format!("{SCHEMA_PREFIX}trial");
        session.run("COMMIT").await?;
        session.run("SET SESSION sql_log_bin = 0").await?;
        session.claim(&trial).await?;
        let tried = self.try_methods(session, job, &trial).await;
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

    fn settings(&self) -> AlterSettings {
        AlterSettings::detach(&self.0).0
    }

    fn mark(&self, places: &Places, side: Side) -> Result<Mark> {
        Ok(match &places.old_homes[..] {
            [schema] if side != Side::New => Mark::Alter {
                schema: schema.clone(),
                statement: self.change()?.statement(""),
            },
            _ => Mark::Switch,
        })
    }
}

impl AlterTable {
    fn change(&self) -> Result<TableChange> {
        TableChange::parse(AlterSettings::detach(&self.0).1, &LexOptions::default())
            .ok_or_else(|| Error::Stop("the statement alters no table".to_owned()))
    }

    /// Runs a user's ALTER TABLE with the settings of that user's session.
    async fn alter_copy(
        &self,
        session: &mut Session,
        job: &Job,
        schema: &str,
        statement: &str,
    ) -> Result<()> {
        session.run(&format!("USE {}", quoted(schema))).await?;
        let marked = format!("{}{statement}", Mark::Internal.comment(job.places.id));
        let outcome = session.rows_with(&self.settings(), &marked).await.map(drop);
        // Leave the schema again: binary log readers would see it as the default schema of every later BEGIN.
        session.run("USE information_schema").await?;
        outcome
    }

    /// Runs the statement on an empty table of the same definition, with each algorithm in turn.
    async fn try_methods(&self, session: &mut Session, job: &Job, trial: &str) -> Result<Method> {
        let change = &self.change()?;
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
            match self
                .alter_copy(session, job, trial, &change.statement(options))
                .await
            {
                Err(error) if method == Method::Online || error.is_temporary() => {
                    return Err(error);
                }
                Err(_) => continue,
                Ok(()) => {}
            }
            // Reject an INPLACE change that rebuilds the table or builds an index: it would stall each replica as long.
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
        alteration.forward.environment = session.environment(&self.settings()).await?;
        let problem = alteration.forward.environment_problem();
        problem.map_or(Ok(Method::Online), |it| Err(Error::Stop(it)))
    }
}

/// Reports the table's triggers, foreign keys and unsupported engine. The first two would stay with the old table.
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

/// A LIKE pattern for InnoDB's name of a table. InnoDB encodes special characters, such as `$` as `@0024`.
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

/// The table's number of instant row versions. 0 before MySQL 8.0.29, which has no limit on them.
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
