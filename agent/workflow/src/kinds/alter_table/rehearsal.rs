//! Rehearses an ALTER TABLE, its copy and its switch on empty tables, in a schema that is not replicated.

use vt_proto::{
    wire::{SchemaChangeMethod as Method, WorkflowCheckResult as Checked},
    workflow,
};
use vt_sql::LexOptions;
use vt_sql::base_table::NOT_A_VIEW;
use vt_sql::ddl::{Divergence, TableChange};

use super::copies::Copies;
use super::method::method;
use super::survey::{measure, obstacles};
use super::{AlterTable, note_local_times, plan_copies};
use crate::apply::keys::job::Job;
use crate::apply::keys::ties::equip;
use crate::error::{Error, Result};
use crate::frame::dictionary::is_named;
use crate::frame::session::Session;
use crate::plan::{
    alter::kept_timestamps,
    cascades::graph::Graph,
    flow::Flow,
    identity::UNINDEXED_ROWS_MAX,
    table::{Name, joined, literal, quoted},
    ties::{Ties, widen},
};

/// The most rows for each value of an index that is not unique. Each changed row makes the engine read them all.
const ROWS_PER_VALUE_MAX: u64 = 20_000;
/// From this number of children on, the pause of a switch is worth a warning.
const MANY_CHILDREN: usize = 10;
/// MySQL's errors for a change of a column that a foreign key connects with another.
const BREAKS_KEY: [u16; 3] = [1832, 1833, 3780];

pub struct Rehearsal<'a> {
    pub job: &'a Job,
    pub copies: Copies<'a>,
    pub record: workflow::AlterTable,
    pub checked: Checked,
    /// The statement adds an AUTO_INCREMENT column.
    pub needs_copy: bool,
    /// The TIMESTAMP columns whose values MySQL's own ALTER TABLE would pass through the session's time zone.
    pub copied_timestamps: Vec<String>,
}

impl Rehearsal<'_> {
    /// Turns an error that is not temporary into a problem.
    pub fn note<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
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

    /// Fails if replicas would compute other values, or if MySQL's own ALTER TABLE, which those of a stream run, would break a
    /// foreign key.
    async fn check_divergence(&self, session: &mut Session, change: &TableChange) -> Result<()> {
        let found = Divergence::find(&change.statement(""), &LexOptions::default());
        for divergence in found.iter().filter(|it| it.applies_online()) {
            let queries = divergence.table_queries(self.copies.home);
            let all = joined(
                queries.iter().map(|it| format!("({it}) IS NOT NULL")),
                " AND ",
            );
            if queries.is_empty() || session.number(&format!("SELECT {all}")).await? > 0 {
                return Err(Error::Stop(divergence.refusal()));
            }
        }
        Ok(())
    }

    pub async fn run(&mut self, session: &mut Session, change: &TableChange) -> Result<Method> {
        self.check_divergence(session, change).await?;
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
            self.checked.replica_problem = format!("it also widens {columns}");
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
            Ok(Method::Blocking) => {
                self.copied_timestamps = kept_timestamps(change, &before, &after);
                Method::Online
            }
            other => other?,
        };
        self.note(copied)?;
        Ok(found)
    }

    /// Whether MySQL's own ALTER TABLE would move a TIMESTAMP value, as it does in the hour that repeats when daylight
    /// saving time ends. Reads the whole table.
    pub async fn would_shift_times(
        &self,
        session: &mut Session,
        change: &TableChange,
    ) -> Result<bool> {
        if self.copied_timestamps.is_empty() {
            return Ok(false);
        }
        let shifts = self.copied_timestamps.iter().map(|it| {
            let column = quoted(it);
            format!("UNIX_TIMESTAMP({column}) <> UNIX_TIMESTAMP(CAST({column} AS DATETIME(6)))")
        });
        let (shifts, settings) = (joined(shifts, " OR "), &self.copies.settings);
        for home in &self.job.places.old_homes {
            let name = Name::new(home, &change.table);
            let sql = format!("SELECT 1 FROM {name} {NOT_A_VIEW} WHERE {shifts} LIMIT 1");
            if !session.rows_with(settings, &sql).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Plans the copy in both directions, and creates the triggers as a switch would. `ties` are those of the user's
    /// statement alone, whose copy exists.
    async fn rehearse_copy(&mut self, session: &mut Session, mut ties: Ties) -> Result<()> {
        let changes = AlterTable(self.record.clone()).changes(session).await?;
        if !self.record.further_statements.is_empty() {
            let mut problems = obstacles(session, self.job, &changes).await?;
            problems.retain(|it| !self.checked.problems.contains(it));
            self.checked.problems.extend(problems);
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
                note_local_times(session, &self.copies.settings, &mut plan).await?;
                for flow in &mut plan.flows {
                    self.check_flow(session, flow).await?;
                    self.check_replicas_agree(session, &flow.targets[0]).await?;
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
        for table in ties.children() {
            let child = Name::new(self.copies.home, &table);
            session.check_time_defaults(&child).await?;
            session.check_float_defaults(&child).await?;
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

    /// Replicas compute the copy's generated columns and indexes themselves, with their own settings.
    async fn check_replicas_agree(&self, session: &mut Session, copy: &Name) -> Result<()> {
        let settings = &self.copies.settings;
        for (name, text) in Divergence::EXPRESSION_SETTINGS {
            let differs = format!("SELECT {} <> @@GLOBAL.{name}", settings.value(name));
            if settings.get(name).is_none() || session.number(&differs).await? == 0 {
                continue;
            }
            let table = session.table(copy).await?;
            if table
                .expressions
                .iter()
                .chain(&table.checks)
                .any(|it| it.contains(text))
            {
                return Err(Error::Stop(format!(
                    "replicas would compute other values for table {}, because {name} is not replicated; send the statement in a session that has not set it",
                    table.name
                )));
            }
        }
        session.check_stopwords(copy).await
    }

    async fn check_flow(&mut self, session: &mut Session, flow: &mut Flow) -> Result<()> {
        flow.environment = session.environment(&self.copies.settings).await?;
        flow.environment_problem()
            .map_or(Ok(()), |it| Err(Error::Stop(it)))?;
        if let Some(problem) = flow.replica_problem(&self.record.statement) {
            self.checked.replica_problem = problem;
        }
        let zone = flow.environment.settings.value("time_zone");
        if flow.recomputes_local_index
            && session
                .number(&format!("SELECT {zone} <> @@GLOBAL.time_zone"))
                .await?
                > 0
        {
            return Err(Error::Stop(format!(
                "a copy would compute the indexes of table {} again in the session's time zone {zone}; add LOCK=NONE to the statement",
                flow.table
            )));
        }
        if flow.sets_next_id && self.copies.home.contains('$') {
            return Err(Error::Stop("a copy cannot set the AUTO_INCREMENT of a sharded table; do that in a statement of its own".to_owned()));
        }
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
