//! Table DDL in a sharded keyspace: the checks before it, and the updates of vschema entries, lookup rows and sequences
//! after it.

use std::sync::Arc;

use tokio::time::sleep;
use vt_interpreter::{Changes, Servers};
use vt_planner::ddl::{self, Definition, KeyValue, TableFacts, Trial, UniqueCheck, Verb};
use vt_planner::sharding::{
    Plan, Refusal, Route, Sequence, SequenceKind, Shard, StepKind, WriteStep,
};
use vt_sql::splice::{qualified, quoted};
use vt_vschema::{CompiledKeyspace, CompiledTable};

use super::keys::{KeyValidator, UNCHECKABLE};
use super::{DdlRun, Defined, run_own_ddl, warning};
use crate::backend::Failure;

use crate::catalog::Home;
use crate::catalog::sequences::LEASE;
use crate::definitions::{Inspector, VschemaSteps, send_change};
use crate::error::RouterError;
use crate::execute::sequences::{Sequences, counter_of};
use crate::execute::{DUPLICATE_ENTRY, Executor, ServerStatement};

#[derive(Debug)]
pub struct TableDdl {
    pub(super) changes: ddl::Changes,
    pub(super) shards: Vec<Shard>,
    vschema: Arc<CompiledKeyspace>,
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
            vschema: Arc::clone(home.vschema),
            is_temporary,
            source,
        }
    }

    /// The vschema entry of the statement's first table.
    fn entry(&self) -> &CompiledTable {
        let listed = self
            .changes
            .tables
            .first()
            .and_then(|it| self.vschema.table(it));
        listed.unwrap_or(CompiledTable::unlisted())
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
        let (changes, was_there) = (&tables.changes, self.has_created_table(tables).await?);
        let (mut all, mut steps, mut vschema) = (
            Vec::new(),
            VschemaSteps::default(),
            Arc::clone(&tables.vschema),
        );
        if !tables.is_temporary {
            let inspector = self.inspector()?;
            let mut draft = inspector.draft(&tables.vschema);
            let entry = inspector.plan_entry(changes, &mut draft, true).await?;
            vschema = Arc::new(draft.compiled);
            all = inspector.check_statement(changes, &vschema).await?;
            steps = entry.and(inspector.plan_renames(changes, &vschema).await?);
        }
        let mut total = self.check_unique_keys(tables, &all).await?;
        let (run, vschema) = (&mut *self, &*vschema);
        let keys = if tables.is_temporary {
            None
        } else {
            Box::pin(KeyValidator { run, vschema }.before(changes)).await?
        };
        let mut order = self.order_of_shards(tables).await?;
        if let [facts] = &all[..] {
            Box::pin(self.check_rows(tables, facts, &mut order)).await?;
        }
        self.change_vschema(&steps.before).await?;
        let skips_checks = keys.as_ref().is_some_and(|it| it.skips_checks);
        let Defined {
            answer,
            changes: done,
        } = Box::pin(self.define_tables(tables, order, skips_checks)).await?;
        self.executor.worker.catalog.forget(&self.ddl.keyspace);
        let rest = if done.is_some() {
            &steps.after
        } else {
            &steps.undo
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
            total.add(self.follow_tables(tables, vschema, &all, &steps).await?);
        }
        if let Some(keys) = &keys {
            Box::pin(KeyValidator { run: self, vschema }.after(changes, keys)).await?;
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

    /// The shards that have not run the DDL yet, in the order in which they run it.
    async fn order_of_shards(&self, tables: &TableDdl) -> Result<Vec<usize>, Failure> {
        let changes = &tables.changes;
        // The planner reads a table's columns from the first shard. So that shard adds columns last and drops them
        // first, and after a partial failure all shards have the columns that the planner sees. If it has all rows, it
        // begins, because only there can a row make the statement fail.
        let mut order: Vec<usize> = (0..self.ddl.statements.len()).collect();
        if changes.verb == Verb::AlterTable
            && !changes.removes_columns()
            && changes.renames.is_empty()
            && !tables.entry().is_in_first_shard()
        {
            order.rotate_left(1);
        }
        if !tables.is_temporary {
            self.inspector()?
                .skip_finished_shards(changes, &mut order)
                .await?;
        }
        Ok(order)
    }

    /// Fails if a row would stop the ALTER in another shard than the one that begins, or lets that shard begin.
    async fn check_rows(
        &mut self,
        tables: &TableDdl,
        facts: &TableFacts,
        order: &mut [usize],
    ) -> Result<(), Failure> {
        let (changes, entry) = (&tables.changes, tables.entry());
        // The copies of a reference table are equal.
        let is_copied = self.ddl.copied.contains(&facts.name);
        if changes.verb != Verb::AlterTable || changes.program.is_some() || is_copied {
            return Ok(());
        }
        let sql = (
            &self.ddl.statements[0].sql[..],
            &self.executor.state.common.lex,
        );
        let trial = Trial::of(sql, changes, facts, entry);
        let filled = |order: &[usize]| {
            let filled = order.iter().filter(|it| facts.filled_shards.contains(it));
            Vec::from_iter(filled.filter_map(|it| tables.shards.get(*it)))
        };
        // If only the shard that begins has rows, nothing can fail after it.
        if filled(order.get(1..).unwrap_or_default()).is_empty() {
            return Ok(());
        }
        let shards = filled(order);
        if let Some(found) = self.find_unplaced_row(facts, &shards).await? {
            let is_it = |it: &usize| tables.shards[*it].schema == shards[found].schema;
            let at = order.iter().position(is_it).unwrap_or(0);
            order[..=at].rotate_right(1);
        }
        let others = filled(order.get(1..).unwrap_or_default());
        match trial {
            Some(trial) => self.try_alter(&trial, facts, others.into_iter()).await,
            None => Ok(()),
        }
    }

    async fn define_tables(
        &mut self,
        tables: &TableDdl,
        order: Vec<usize>,
        skips_checks: bool,
    ) -> Result<Defined, Failure> {
        let (ddl, changes) = (self.ddl, &tables.changes);
        let define =
            async |executor: &mut Executor<'a>| DdlRun { executor, ddl }.define_in(order).await;
        if changes.verb != Verb::AlterTable {
            return Box::pin(define(self.executor)).await;
        }
        // Use one timestamp for all shards, because the default of a new column may be NOW().
        let define =
            async |executor: &mut Executor<'a>| Box::pin(executor.at_one_time(define)).await;
        if skips_checks {
            self.executor
                .with_settings(&[(b"foreign_key_checks", b"OFF")], define)
                .await
        } else {
            define(self.executor).await
        }
    }

    /// Searches all shards for rows that a new or converted unique key would make duplicates. Returns warnings.
    async fn check_unique_keys(
        &mut self,
        tables: &TableDdl,
        all: &[TableFacts],
    ) -> Result<Changes, Failure> {
        let mut total = Changes::default();
        for facts in all {
            let Some(entry) = tables.vschema.table(&facts.name) else {
                continue;
            };
            for check in self
                .inspector()?
                .unique_checks(&tables.changes, facts, entry)
                .await?
            {
                match check {
                    UniqueCheck::Search(name, key) => {
                        let keys = self.inspector()?.keys(&facts.name).await?;
                        let is_new = keys.unique.iter().all(|it| it.name != name);
                        self.check_unique(facts, &name, (&key, is_new)).await?;
                    }
                    UniqueCheck::Refuse(text) => return Err(Refusal::Definition(text).into()),
                    UniqueCheck::ReplacesNull(column) => {
                        let question = ServerStatement {
                            target: self.ddl.statements[0].target.clone(),
                            sql: b"SELECT 1 FROM DUAL WHERE @@sql_mode NOT LIKE '%STRICT%' LIMIT 1"
                                .to_vec(),
                        };
                        if !self.executor.result_of(&question).await?.rows.is_empty() {
                            self.inspector()?
                                .check_nulls(facts, &column, "TRUE")
                                .await?;
                        }
                    }
                    // All rows are checked against a new key afterwards.
                    UniqueCheck::Warn(text) if text == ddl::NOT_CHECKED => {
                        tables
                            .changes
                            .check_reversible()
                            .map_err(Refusal::Definition)?;
                    }
                    UniqueCheck::Warn(text) => total.add(warning(text)),
                }
            }
        }
        Ok(total)
    }

    /// Ends the transaction of the router's own queries, whose locks would block DDL.
    pub(super) async fn end_reads(&mut self) -> Result<(), Failure> {
        self.executor.close_snapshot().await;
        if self.executor.state.is_in_transaction() {
            self.executor.commit_silently().await?;
        }
        Ok(())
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
        name: &str,
        (key, is_new): (&[KeyValue], bool),
    ) -> Result<(), Failure> {
        let parts = Vec::from_iter(key.iter().map(|it| it.sql.as_str()));
        let (list, present) = (parts.join(", "), parts.join(" IS NOT NULL AND "));
        let table =
            String::from_utf8_lossy(&qualified(&self.ddl.keyspace, &facts.name)).into_owned();
        let sql = format!(
            "SELECT {list} FROM {table} WHERE {present} IS NOT NULL GROUP BY {list} HAVING COUNT(*) > 1 LIMIT 1"
        );
        let found = self.first_row(sql.as_bytes()).await;
        self.end_reads().await?;
        match found {
            Ok(None) => Ok(()),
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
                        "Duplicate entry '{:.64}' for key '{}.{name}'",
                        values.join("-"),
                        facts.name(),
                    ),
                )))
            }
            // All rows are checked against the key afterwards.
            Err(Failure::Answer(error)) if UNCHECKABLE.contains(&error.code()) && is_new => Ok(()),
            Err(Failure::Answer(error)) if UNCHECKABLE.contains(&error.code()) => Err(Refusal::Definition(format!(
                "the new values of unique key {name} cannot be checked for duplicates across shards ({error}); drop the key in this \
                 statement, and add it again in a second one"
            ))
            .into()),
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
        vschema: &CompiledKeyspace,
        all: &[TableFacts],
        steps: &VschemaSteps,
    ) -> Result<Changes, Failure> {
        let (changes, mut total) = (&tables.changes, Changes::default());
        let keyspace = self.ddl.keyspace.as_str();
        let counter = |table: &[u8]| counter_of(keyspace, table);
        let emptied = changes
            .tables
            .iter()
            .filter(|_| changes.verb == Verb::RemoveRows);
        steps.warnings.iter().for_each(|it| total.add(warning(it)));
        for name in &steps.unused_tables {
            let sql = [
                b"DROP TABLE IF EXISTS ",
                &qualified(keyspace, name.as_bytes())[..],
            ]
            .concat();
            Box::pin(run_own_ddl(self.executor, &sql)).await?;
        }
        for name in emptied.chain(&steps.emptied) {
            if let Some(entry) = vschema.table(name) {
                total.add(self.clear_lookups(name, entry).await?);
            }
        }
        let renamed = changes.renames.iter().map(|it| &it.1);
        let retyped = changes.tables.iter().filter(|_| changes.sets_types());
        for name in retyped.chain(renamed) {
            total.add(self.retype_lookups(name).await?);
        }
        for facts in all {
            let Some(entry) = vschema.table(&facts.name) else {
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
                        sleep(LEASE).await;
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
