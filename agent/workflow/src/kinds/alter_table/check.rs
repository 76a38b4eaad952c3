//! Answers how an ALTER TABLE would run, by rehearsing it on empty tables in a schema that is not replicated.

use vt_proto::{
    wire::{SchemaChangeMethod as Method, WorkflowCheckResult as Checked},
    workflow::{self, SCHEMA_PREFIX, SMALL_ROWS_MAX},
};
use vt_sql::base_table::NOT_A_VIEW;
use vt_sql::ddl::TableChange;

use super::copies::Copies;
use super::method::method;
use super::{AlterTable, plan_copies};
use crate::apply::keys::job::{CopyKind as _, Job};
use crate::apply::keys::ties::equip;
use crate::error::{Error, Result};
use crate::frame::dictionary::is_named;
use crate::frame::session::Session;
use crate::plan::{
    cascades::graph::Graph,
    flow::Flow,
    identity::UNINDEXED_ROWS_MAX,
    table::{Name, joined, literal},
    ties::{Ties, widen},
};

const SMALL_BYTES_MAX: u64 = 8 << 20;
/// The most rows for each value of an index that is not unique. Each changed row makes the engine read them all.
const ROWS_PER_VALUE_MAX: u64 = 20_000;
/// From this number of children on, the pause of a switch is worth a warning.
const MANY_CHILDREN: usize = 10;
/// The most checks at a time on one server.
const CHECKS_MAX: usize = 16;
/// MySQL's errors for a change of a column that a foreign key connects with another.
const BREAKS_KEY: [u16; 3] = [1832, 1833, 3780];

/// What prevents a copy, whatever the statement makes of the tables.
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
    let mut trial = Trial {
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
    };
    let is_foreign = change
        .parent_schemas()
        .any(|it| it != job.workflow.keyspace.as_str());
    let tried = match change.obstacle {
        _ if change.is_brief || change.allows_writes => Ok(Method::Direct),
        None if !is_foreign => trial.run(session, &change).await,
        _ => Ok(Method::Online),
    };
    session.drop_schema(0, &schema).await?;
    let method = trial.note(tried)?.unwrap_or(Method::Online);
    let Trial {
        mut checked,
        mut record,
        needs_copy,
        ..
    } = trial;
    let method = if method == Method::Online && !checked.problems.is_empty() {
        Method::Blocking
    } else {
        method
    };
    // MySQL cannot widen a referenced column, and would number the rows differently on each replica.
    let must_copy = method == Method::Online
        && (!record.further_statements.is_empty() || needs_copy && counted > 0);
    checked.set_method(if is_small && !must_copy {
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

/// Adds the table's size. Returns its exact number of rows if it is small, and None if it does not exist.
async fn measure(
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

struct Trial<'a> {
    job: &'a Job,
    copies: Copies<'a>,
    record: workflow::AlterTable,
    checked: Checked,
    /// The statement adds an AUTO_INCREMENT column.
    needs_copy: bool,
}

impl Trial<'_> {
    /// Turns an error that is not temporary into a problem.
    fn note<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(error) if error.is_temporary() => Err(error),
            Err(error) => {
                let text = error
                    .to_string()
                    .replace(self.copies.schema, self.job.workflow.keyspace.as_str());
                self.checked.problems.push(text);
                Ok(None)
            }
            Ok(value) => Ok(Some(value)),
        }
    }

    async fn empty_schema(&self, session: &mut Session) -> Result<()> {
        session.drop_schema(0, self.copies.schema).await?;
        session
            .create_schema(0, self.copies.schema, self.copies.home)
            .await
    }

    async fn run(&mut self, session: &mut Session, change: &TableChange) -> Result<Method> {
        self.empty_schema(session).await?;
        let ties = self
            .copies
            .create(session, std::slice::from_ref(change))
            .await?;
        let [old, new] =
            [self.copies.home, self.copies.schema].map(|it| Name::new(it, &change.table));
        let (before, after) = (session.table(&old).await?, session.table(&new).await?);
        for (table, types) in widen::further_columns(&ties, &before, &after) {
            let name = if table == change.table {
                new.clone()
            } else {
                Name::new(self.copies.home, &table)
            };
            let statement = widen::statement(&table, &session.definition(&name).await?, &types);
            self.record.further_statements.push(statement);
            let columns = joined(types.keys().map(|it| format!("{table}.{it}")), ", ");
            self.checked
                .warnings
                .push(format!("a foreign key needs {columns} to be widened too"));
            if table != change.table {
                measure(session, self.job, &table, &mut self.checked).await?;
            }
        }
        let copied = self.rehearse_copy(session, ties.clone()).await;
        self.empty_schema(session).await?;
        let widens = !self.record.further_statements.is_empty();
        let found = match method(
            session,
            &self.copies,
            &self.job.places.old_homes,
            change,
            &ties,
        )
        .await
        {
            Err(error) if widens && error.code().is_some_and(|it| BREAKS_KEY.contains(&it)) => {
                Method::Online
            }
            other => other?,
        };
        self.note(copied)?;
        Ok(found)
    }

    /// Plans the copy in both directions, and creates the triggers as a switch would. `ties` are those of the user's
    /// statement alone, whose copy exists.
    async fn rehearse_copy(&mut self, session: &mut Session, mut ties: Ties) -> Result<()> {
        let changes = AlterTable(self.record.clone()).changes(session).await?;
        if !self.record.further_statements.is_empty() {
            self.checked.problems = obstacles(session, self.job, &changes).await?;
            self.empty_schema(session).await?;
            ties = self.copies.create(session, &changes).await?;
        }
        self.copies.connect(session, &ties).await?;
        self.check_switch(session, &ties).await?;
        equip(session, &ties).await?;
        for trigger in &ties.triggers {
            let statements = trigger.create(&Name::new(self.copies.schema, &trigger.table), "");
            let created = session.create_with(&statements).await;
            created.map_err(|error| {
                Error::Stop(format!(
                    "trigger {} would no longer work; change it first. MySQL says: {error}.",
                    trigger.name
                ))
            })?;
        }
        let schemas = [self.copies.home, self.copies.schema].map(|it| [it.to_owned()]);
        for side in 0..2 {
            let mut plan =
                plan_copies(session, &changes, [&schemas[0], &schemas[1]], &ties).await?;
            if side == 0 {
                for flow in &mut plan.flows {
                    self.check_flow(session, flow).await?;
                }
            }
            plan.ties = ties.clone();
            self.job.rehearse_cascades(session, plan, side).await?;
        }
        let children = ties.children().len();
        if children >= MANY_CHILDREN {
            self.checked.warnings.push(format!(
                "the switch alters {children} tables that refer to it, so writes pause for longer"
            ));
        }
        self.record.related_tables = Graph::new(&ties).related().into_iter().collect();
        self.record.hides_tables = ties.hides_tables();
        Ok(())
    }

    /// Fails if MySQL would refuse a statement of the switch.
    async fn check_switch(&self, session: &mut Session, ties: &Ties) -> Result<()> {
        for table in ties.neighbours() {
            if !session.exists(&Name::new(self.copies.home, &table)).await? {
                return Err(Error::Stop(format!(
                    "a foreign key refers to table {table}, which does not exist"
                )));
            }
        }
        for table in ties.tables.iter().filter(|_| ties.matter()) {
            let [old, new] = [self.copies.home, self.copies.schema].map(|it| Name::new(it, table));
            let sides = [&session.table(&old).await?, &session.table(&new).await?];
            let constraints = [
                session.constraints(&old).await?,
                session.constraints(&new).await?,
            ]
            .concat();
            let names = constraints.iter().filter_map(|it| it.split('`').nth(1));
            let problem = ties
                .collation_problem(table, sides)
                .or_else(|| ties.name_problem(table, names));
            problem.map_or(Ok(()), |it| Err(Error::Stop(it)))?;
        }
        Ok(())
    }

    async fn check_flow(&mut self, session: &mut Session, flow: &mut Flow) -> Result<()> {
        flow.environment = session.environment(&self.copies.settings).await?;
        flow.environment_problem()
            .map_or(Ok(()), |it| Err(Error::Stop(it)))?;
        if let Some(column) = flow.new_numbers() {
            self.needs_copy = true;
            if self.copies.home.contains('$') {
                return Err(Error::Stop(format!(
                    "each shard would give the new column {column} the same numbers"
                )));
            }
        }
        let (key, source) = (&flow.source_key, &flow.sources[0]);
        if key.is_unique {
            return Ok(());
        }
        let sql = format!(
            "SELECT cardinality FROM information_schema.statistics WHERE {} AND index_name = {} AND seq_in_index = {}",
            is_named(source),
            literal(&key.index),
            key.indexed
        );
        let (values, (rows, _)) = (session.number(&sql).await?, session.size(source).await?);
        if key.indexed == 0 {
            self.checked.rows_max = UNINDEXED_ROWS_MAX;
        }
        if rows > UNINDEXED_ROWS_MAX && rows / values.max(1) > ROWS_PER_VALUE_MAX {
            return Err(Error::Stop(format!(
                "table {} has no index with many different values that the change keeps; add one first, with LOCK=NONE",
                flow.table
            )));
        }
        Ok(())
    }
}
