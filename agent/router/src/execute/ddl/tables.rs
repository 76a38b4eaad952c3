//! Table DDL in a sharded keyspace: the checks before it, and the updates of vschema entries, lookup rows and sequences
//! after it.

use std::rc::Rc;

use tokio::time::sleep;
use vt_interpreter::{Changes, Servers};
use vt_planner::ddl::{self, Definition, KeyValue, TableFacts, UniqueCheck, Verb};
use vt_planner::sharding::{
    Plan, Refusal, Route, Sequence, SequenceKind, Shard, StepKind, WriteStep,
};
use vt_sql::splice::{qualified, quoted};
use vt_vschema::CompiledKeyspace;

use super::{DdlRun, Defined, warning};
use crate::backend::Failure;

use crate::catalog::Home;
use crate::catalog::sequences::lease;
use crate::definitions::{Inspector, Renaming, send_change};
use crate::error::RouterError;
use crate::execute::sequences::{Sequences, counter_of};
use crate::execute::{DUPLICATE_ENTRY, Executor, ServerStatement};

/// The planner's error codes for a query that is too large, or that it cannot run.
const UNCHECKABLE: [u16; 2] = [1104, 1235];

#[derive(Debug)]
pub struct TableDdl {
    pub(super) changes: ddl::Changes,
    pub(super) shards: Vec<Shard>,
    vschema: Rc<CompiledKeyspace>,
    is_temporary: bool,
    source: Option<Source>,
}

/// The query of CREATE TABLE .. SELECT.
#[derive(Debug)]
struct Source {
    verb: &'static str,
    query: Vec<u8>,
    /// The query as the first shard runs it, returning no rows.
    empty: Vec<u8>,
}

impl TableDdl {
    pub(super) fn of(
        home: &Home<'_>,
        definition: &Definition<'_>,
        sql: &[u8],
        is_temporary: bool,
    ) -> Self {
        let source = definition.source.as_ref().and_then(|it| {
            Some(Source {
                verb: it.verb,
                query: it.query.of(sql).to_vec(),
                empty: definition.source_text(&home.shards.first()?.schema)?,
            })
        });
        Self {
            changes: definition.changes.clone(),
            shards: home.shards.to_vec(),
            vschema: Rc::clone(home.vschema),
            is_temporary,
            source,
        }
    }
}

pub(super) fn inner_step(sql: Vec<u8>) -> WriteStep {
    WriteStep::new(StepKind::Statement(sql), true)
}

impl<'a> DdlRun<'_, 'a> {
    /// Runs table DDL. Returns a shard's response and, on success, the counts and warnings to send instead.
    pub(super) async fn change_tables(
        &mut self,
        tables: &TableDdl,
    ) -> Result<(Vec<u8>, Option<Changes>), Failure> {
        let (ddl, changes, keyspace) = (self.ddl, &tables.changes, self.ddl.keyspace.as_str());
        let (mut all, mut renaming) = (Vec::new(), Renaming::default());
        // The planner reads a table's columns from the first shard. So that shard adds columns last and drops them
        // first, and after a partial failure all shards have the columns that the planner sees.
        let mut order: Vec<usize> = (0..ddl.statements.len()).collect();
        if changes.verb == Verb::AlterTable
            && !changes.removes_columns()
            && changes.renames.is_empty()
        {
            order.rotate_left(1);
        }
        let was_there = self.has_created_table(tables).await?;
        if !tables.is_temporary {
            let inspector = self.inspector()?;
            all = inspector.check_statement(changes, &tables.vschema).await?;
            renaming = inspector.plan_renames(changes, &tables.vschema).await?;
            inspector.skip_finished_shards(changes, &mut order).await?;
        }
        let mut total = Changes::default();
        for facts in &all {
            let Some(entry) = tables.vschema.table(&facts.name) else {
                continue;
            };
            let checks = self
                .inspector()?
                .unique_checks(changes, facts, entry)
                .await?;
            for check in checks {
                total.add(match check {
                    UniqueCheck::Search(key) => self.check_unique(facts, &key).await?,
                    UniqueCheck::Warn(text) => warning(text),
                });
            }
        }
        self.change_vschema(&renaming.before).await?;
        let define =
            async |executor: &mut Executor<'a>| DdlRun { executor, ddl }.define_in(order).await;
        let Defined {
            answer,
            changes: done,
        } = match changes.verb {
            // Use one timestamp for all shards, because the default of a new column may be NOW().
            Verb::AlterTable => Box::pin(self.executor.at_one_time(define)).await?,
            _ => Box::pin(define(self.executor)).await?,
        };
        self.executor.worker.catalog.forget(keyspace);
        let rest = if done.is_some() {
            &renaming.after
        } else {
            &renaming.undo
        };
        self.change_vschema(rest).await?;
        let Some(done) = done else {
            return Ok((answer, None));
        };
        let existed = was_there == [true; 2];
        total.add(done);
        if tables.is_temporary {
            self.follow_temporary_tables(tables).await?;
        } else if !existed {
            total.add(self.follow_tables(tables, &all, &renaming).await?);
        }
        if let Some(source) = tables.source.as_ref().filter(|_| !existed) {
            let filled = self.fill_table(tables, source).await;
            if filled.is_err() && was_there == [false; 2] {
                self.drop_created_table(tables).await;
            }
            total.add(filled?);
        }
        Ok((answer, Some(total)))
    }

    pub(super) fn inspector(&self) -> Result<Inspector<'_>, RouterError> {
        Inspector::new(self.executor.own_account(), &self.ddl.keyspace)
    }

    fn sequences(&mut self) -> Sequences<'_, 'a> {
        Sequences::new(self.executor)
    }

    /// Whether the table to create exists in the first and last shard. MySQL's "already exists" note may be disabled.
    async fn has_created_table(&self, tables: &TableDdl) -> Result<[bool; 2], Failure> {
        let (Verb::CreateTable, [name]) = (tables.changes.verb, &tables.changes.tables[..]) else {
            return Ok([false; 2]);
        };
        let stored = self.inspector()?.has_table(name).await?;
        if !tables.is_temporary {
            return Ok(stored);
        } else if stored[0] {
            // Refuse the name, because a view on the permanent table would read the temporary table instead.
            let what = "a temporary table with the name of a permanent table; choose another name";
            return Err(Refusal::Construct(what.to_owned()).into());
        }
        let pins = &self.executor.state.pins;
        Ok([pins.temporary_table(&self.ddl.keyspace, name).is_some(); 2])
    }

    async fn change_vschema(&self, statements: &[String]) -> Result<(), Failure> {
        let Executor {
            worker,
            shared,
            state,
            ..
        } = &*self.executor;
        for statement in statements {
            send_change(worker, shared, &state.user, &self.ddl.keyspace, statement).await?;
        }
        Ok(())
    }

    /// Fails as a server would if two rows have the same value for a unique key, before any shard is changed.
    async fn check_unique(
        &mut self,
        facts: &TableFacts,
        key: &[KeyValue],
    ) -> Result<Changes, Failure> {
        let parts = Vec::from_iter(key.iter().map(|it| it.sql.as_str()));
        let (list, present) = (parts.join(", "), parts.join(" IS NOT NULL AND "));
        let table =
            String::from_utf8_lossy(&qualified(&self.ddl.keyspace, &facts.name)).into_owned();
        let sql = format!(
            "SELECT {list} FROM {table} WHERE {present} IS NOT NULL GROUP BY {list} HAVING COUNT(*) > 1 LIMIT 1"
        );
        let names: Vec<&str> = key.iter().map(|it| it.column.name.as_str()).collect();
        let found = self.first_row(sql.as_bytes()).await;
        self.executor.close_snapshot().await;
        if self.executor.state.is_in_transaction() {
            // Without autocommit, the query has begun a transaction whose locks would block the DDL.
            self.executor.commit_silently().await?;
        }
        match found {
            Ok(None) => Ok(Changes::default()),
            Ok(Some(row)) => {
                let values: Vec<_> = row
                    .iter()
                    .flatten()
                    .map(|it| String::from_utf8_lossy(it))
                    .collect();
                Err(Failure::Answer(RouterError::of_server(
                    DUPLICATE_ENTRY,
                    b"23000",
                    format!(
                        "Duplicate entry '{:.64}' for key '{}.{}'",
                        values.join("-"),
                        facts.name(),
                        names[0]
                    ),
                )))
            }
            Err(Failure::Answer(error)) if UNCHECKABLE.contains(&error.code()) => {
                Ok(warning(&format!(
                    "could not check ({}) for duplicates across shards: {error}",
                    names.join(", ")
                )))
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) async fn first_row(
        &mut self,
        sql: &[u8],
    ) -> Result<Option<Vec<Option<Vec<u8>>>>, Failure> {
        let route = self.executor.prepare_inner(sql).await?.route;
        if route == Route::Anywhere {
            return Err(Refusal::Confused.into());
        }
        for part in route.parts() {
            let sql = part.text.bytes.clone();
            if let Some(row) = self.executor.query(Some(part), sql).await?.rows.pop() {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Updates lookup tables and id counters once all shards have run the DDL. `all` describes the tables before it.
    async fn follow_tables(
        &mut self,
        tables: &TableDdl,
        all: &[TableFacts],
        renaming: &Renaming,
    ) -> Result<Changes, Failure> {
        let (changes, mut total) = (&tables.changes, Changes::default());
        let keyspace = self.ddl.keyspace.as_str();
        let counter = |table: &[u8]| counter_of(keyspace, table);
        let emptied = changes
            .tables
            .iter()
            .filter(|_| changes.verb == Verb::RemoveRows);
        for name in emptied.chain(&renaming.emptied) {
            if let Some(entry) = tables.vschema.table(name) {
                total.add(self.clear_lookups(name, entry).await?);
            }
        }
        let renamed = changes.renames.iter().map(|it| &it.1);
        let retyped = changes.tables.iter().filter(|_| changes.sets_types());
        for name in retyped.chain(renamed) {
            total.add(self.retype_lookups(name).await?);
        }
        for facts in all {
            let Some(entry) = tables.vschema.table(&facts.name) else {
                continue;
            };
            let is_empty = changes.verb != Verb::AlterTable
                || facts.filled_shards.is_empty() && changes.next_id.is_some();
            match (&entry.auto_increment, changes.next_id) {
                (Some(explicit), Some(next)) if next > 1 => {
                    let home = explicit.sequence.keyspace.as_deref();
                    let sequence = Sequence {
                        keyspace: home.unwrap_or(keyspace).to_owned(),
                        table: explicit.sequence.table.clone().into_bytes(),
                        kind: SequenceKind::Explicit,
                    };
                    self.sequences().raise_above(&sequence, next - 1).await?;
                    if changes.verb == Verb::AlterTable {
                        sleep(lease(sequence.kind)).await;
                    }
                }
                (Some(_), _) => {}
                _ if entry.pinned.is_some() || tables.shards.len() < 2 => {}
                _ if is_empty => {
                    self.sequences()
                        .reset_counter(&counter(&facts.name))
                        .await?
                }
                (None, Some(_)) => {
                    self.sequences()
                        .follow_altered(&counter(&facts.name))
                        .await?
                }
                (None, None) => {}
            }
            if !changes.unique_keys.is_empty() {
                let inspector = self.inspector()?;
                let unenforced = inspector.unenforced_keys(&facts.name, entry).await?;
                unenforced.iter().for_each(|it| total.add(warning(it)));
            }
        }
        for (_, to) in changes.renames.iter().filter(|_| tables.shards.len() > 1) {
            self.sequences().follow_renamed(&counter(to)).await?;
        }
        Ok(total)
    }

    /// Inserts the rows of CREATE TABLE .. SELECT.
    async fn fill_table(&mut self, tables: &TableDdl, source: &Source) -> Result<Changes, Failure> {
        let ddl = self.ddl;
        let name = tables.changes.tables.first().ok_or(Refusal::Confused)?;
        let described = ServerStatement {
            target: ddl.statements[0].target.clone(),
            sql: source.empty.clone(),
        };
        let columns = self.executor.result_of(&described).await?.columns;
        let columns: Vec<_> = columns.iter().map(|it| quoted(&it.name)).collect();
        let list = [b"(", &columns.join(&b", "[..])[..], b")"].concat();
        let sql = [
            source.verb.as_bytes(),
            &qualified(&ddl.keyspace, name),
            &list,
            &source.query,
        ]
        .join(&b' ');
        let plan = Plan::of(Route::Steps(vec![inner_step(sql)]));
        let changes = self.executor.run_write(plan).await?;
        if ddl.commits && self.executor.state.is_in_transaction() {
            self.executor.commit_silently().await?;
        }
        Ok(changes)
    }

    /// Drops the table after a failed CREATE TABLE .. SELECT, as MySQL does.
    async fn drop_created_table(&mut self, tables: &TableDdl) {
        for name in &tables.changes.tables {
            self.executor.state.stop_interrupts();
            let verb = if tables.is_temporary {
                "DROP TEMPORARY TABLE "
            } else {
                "DROP TABLE "
            };
            for (statement, shard) in self.ddl.statements.iter().zip(&tables.shards) {
                let sql = [verb.as_bytes(), &qualified(&shard.schema, name)].concat();
                let target = statement.target.clone();
                // Errors here are ignored: the client gets the original error.
                let _ = self.executor.ask(&ServerStatement { target, sql }).await;
            }
            let known = &mut self.executor.state.pins.temporary_tables;
            known.retain(|it| !tables.is_temporary || it.name != *name);
        }
    }
}
