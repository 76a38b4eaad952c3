//! ALTER TABLE of a table whose keys span shards. No server can check such a key against the rows, so the router does:
//! first with one query, so that nothing has changed if that fails, and again once all routers enforce the key.

use vt_interpreter::{first_duplicate, rows_of};
use vt_planner::ddl::{Changes, TableFacts, Verb};
use vt_planner::sharding::{ForeignKey, KeyScan, KeyValues, Keys, Query, Refusal, UniqueKey};
use vt_sql::splice::quoted_name;
use vt_vschema::{CompiledKeyspace, CompiledTable};

use super::{DdlRun, run_own_ddl};
use crate::backend::Failure;
use crate::definitions::announce_ddl;

/// The planner's error codes for a query that is too large, or that it cannot run.
pub(super) const UNCHECKABLE: [u16; 2] = [1104, 1235];

/// The table of an ALTER TABLE, before the statement.
pub(super) struct KeysBefore {
    keys: Keys,
    /// Whether MySQL would look for the parents of the table's rows in the wrong shard.
    pub skips_checks: bool,
}

fn entry<'a>(vschema: &'a CompiledKeyspace, table: &str) -> &'a CompiledTable {
    vschema
        .table(table.as_bytes())
        .unwrap_or(CompiledTable::unlisted())
}

/// Searches a table's rows for ones that break a key.
pub(super) struct KeyValidator<'r, 'e, 'a> {
    pub run: &'r mut DdlRun<'e, 'a>,
    pub vschema: &'r CompiledKeyspace,
}

impl KeyValidator<'_, '_, '_> {
    fn table(&self, name: &str) -> String {
        format!(
            "{}.{}",
            quoted_name(&self.run.ddl.keyspace),
            quoted_name(name)
        )
    }

    /// Fails if a row would break a new foreign key. `None` if the statement is no ALTER of a table in several shards.
    pub(super) async fn before(
        &mut self,
        changes: &Changes,
    ) -> Result<Option<KeysBefore>, Failure> {
        let is_alter = changes.verb == Verb::AlterTable && changes.program.is_none();
        let ([name], true) = (
            &changes.tables[..],
            is_alter && self.run.ddl.statements.len() > 1,
        ) else {
            return Ok(None);
        };
        let keys = self.run.inspector()?.keys(name).await?;
        let vschema = self.vschema;
        let spans = |key: &ForeignKey| {
            key.spans_shards(entry(vschema, &key.child), entry(vschema, &key.parent))
        };
        let mut skips_checks = keys.foreign.iter().any(spans);
        let (added, are_on) = (
            changes.foreign_keys(),
            self.run.executor.state.checks_foreign_keys(),
        );
        for key in added.iter().filter(|_| are_on) {
            let inspector = self.run.inspector()?;
            let (child, parent) = (
                inspector.columns(name).await?,
                inspector.columns(key.parent.as_bytes()).await?,
            );
            if !parent.is_table() {
                // With its checks on, MySQL reports the missing table.
                return Ok(None);
            }
            skips_checks |= spans(key);
            if spans(key)
                && changes.fills_key(&key.columns)
                && !inspector.facts(name).await?.filled_shards.is_empty()
            {
                changes.check_reversible().map_err(Refusal::Definition)?;
            }
            if !entry(vschema, &key.child).waives(&key.name)
                && self.finds_orphan_at_once(key, [&child, &parent]).await?
            {
                let name = if key.name.is_empty() {
                    format!("{}_ibfk", key.child)
                } else {
                    key.name.clone()
                };
                let key = ForeignKey {
                    name,
                    ..key.clone()
                };
                return Err(Refusal::NoParent(key.describe(&self.run.ddl.keyspace)).into());
            }
        }
        let mut skips_checks = skips_checks && are_on;
        if skips_checks && changes.sets_types() {
            let facts = self.run.inspector()?.columns(name).await?;
            // With its checks on, MySQL refuses this before it looks for a parent.
            skips_checks = !changes.converts_key_column(&facts, &keys);
        }
        Ok(Some(KeysBefore { keys, skips_checks }))
    }

    /// False also if one query cannot tell, because it is too large or a column is new.
    async fn finds_orphan_at_once(
        &mut self,
        key: &ForeignKey,
        [child, parent]: [&TableFacts; 2],
    ) -> Result<bool, Failure> {
        let pairs = Vec::from_iter(key.columns.iter().zip(&key.parent_columns));
        let are_alike = |(own, other): &(&String, &String)| {
            let both = child.column(own).zip(parent.column(other));
            both.is_some_and(|(own, other)| {
                own.kind == other.kind && own.collation == other.collation
            })
        };
        if pairs.is_empty() || !pairs.iter().all(are_alike) {
            return Ok(false);
        }
        let present = pairs
            .iter()
            .map(|it| format!("c.{} IS NOT NULL", quoted_name(it.0)));
        let equal = pairs
            .iter()
            .map(|it| format!("p.{} = c.{}", quoted_name(it.1), quoted_name(it.0)));
        let sql = format!(
            "SELECT 1 FROM {} AS c WHERE {} AND NOT EXISTS (SELECT 1 FROM {} AS p WHERE {}) LIMIT 1",
            self.table(&key.child),
            Vec::from_iter(present).join(" AND "),
            self.table(&key.parent),
            Vec::from_iter(equal).join(" AND ")
        );
        let found = self.run.first_row(sql.as_bytes()).await;
        self.run.end_reads().await?;
        match found {
            Err(Failure::Answer(error)) if UNCHECKABLE.contains(&error.code()) => Ok(false),
            other => Ok(other?.is_some()),
        }
    }

    /// Checks all rows against the keys that the statement has added, and drops all that it has added if one does not hold.
    pub(super) async fn after(
        &mut self,
        changes: &Changes,
        before: &KeysBefore,
    ) -> Result<(), Failure> {
        let (Some(name), true) = (changes.tables.first(), changes.adds_keys()) else {
            return Ok(());
        };
        let name = changes.renames.first().map_or(name, |it| &it.1);
        let inspector = self.run.inspector()?;
        let (facts, keys) = (inspector.columns(name).await?, inspector.keys(name).await?);
        let own = entry(self.vschema, &String::from_utf8_lossy(&changes.tables[0]));
        let is_new = |it: &&UniqueKey| {
            it.is_plain && it.spans_shards(own, &facts.columns) && !before.keys.unique.contains(it)
        };
        let unique = Vec::from_iter(keys.unique.iter().filter(is_new));
        let is_unchecked = |it: &&ForeignKey| {
            before.skips_checks && !own.waives(&it.name) && !before.keys.foreign.contains(it)
        };
        let foreign = Vec::from_iter(keys.foreign.iter().filter(is_unchecked));
        if unique.is_empty() && foreign.is_empty() {
            return Ok(());
        }
        let (executor, keyspace) = (&self.run.executor, self.run.ddl.keyspace.clone());
        announce_ddl(executor.worker, executor.shared, vec![keyspace]).await;
        let Err(failure) = self.validate(&facts, &unique, &foreign).await else {
            return Ok(());
        };
        // A key that was not checked must not stay, be it only because the client has killed the statement.
        self.run.executor.state.stop_interrupts();
        self.run.end_reads().await?;
        let unique = Vec::from_iter(unique.iter().map(|it| it.name.as_str()));
        let foreign = keys
            .foreign
            .iter()
            .filter(|it| !before.keys.foreign.contains(it));
        let drops = foreign.map(|it| format!("DROP FOREIGN KEY {}", quoted_name(&it.name)));
        let drops = drops.chain(changes.undo_clauses(&unique));
        let sql = format!(
            "ALTER TABLE {} {}",
            self.table(&facts.name()),
            Vec::from_iter(drops).join(", ")
        );
        Box::pin(run_own_ddl(self.run.executor, sql.as_bytes())).await?;
        Err(failure)
    }

    async fn validate(
        &mut self,
        facts: &TableFacts,
        unique: &[&UniqueKey],
        foreign: &[&ForeignKey],
    ) -> Result<(), Failure> {
        let shards = self
            .run
            .ddl
            .tables
            .iter()
            .flat_map(|it| &it.shards)
            .cloned();
        let shards = Vec::from_iter(shards);
        let unique = unique.iter().map(|it| (&it.columns, Ok(&it.name)));
        for (columns, key) in unique.chain(foreign.iter().map(|it| (&it.columns, Err(*it)))) {
            let scan = KeyScan::new(&shards, &facts.name, &facts.columns, columns);
            for shard in 0..shards.len() {
                let mut last = None;
                loop {
                    // The page stays locked until it is checked, so none of its rows goes away meanwhile.
                    self.run.executor.begin_implicit(None).await?;
                    let checked = self.check_page(&scan, key, (shard, last.as_ref())).await;
                    self.run.end_reads().await?;
                    last = checked?;
                    if last.is_none() {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the values after `last` against a unique key's name or a foreign key. Returns the last that it has read.
    async fn check_page(
        &mut self,
        scan: &KeyScan,
        key: Result<&String, &ForeignKey>,
        (shard, last): (usize, Option<&KeyValues>),
    ) -> Result<Option<KeyValues>, Failure> {
        let page = self.rows(&scan.next_page(shard, last)).await?;
        match key {
            _ if page.is_empty() => {}
            Ok(name) => {
                let search = scan.search(name, shard);
                let rows = Vec::from_iter(page.iter().map(|it| (shard, it.clone())));
                if let Some(row) =
                    first_duplicate(self.run.executor, &search, &rows, " FOR SHARE").await?
                {
                    return Err(search
                        .duplicate(&row, &[], &self.run.executor.state.common.lex)
                        .into());
                }
            }
            Err(key) => {
                let keyspace = &self.run.ddl.keyspace;
                let found = self.rows(&scan.parents(keyspace, key, &page)).await?;
                for values in scan.unmatched(&page, &found, &self.run.executor.state.common.lex) {
                    if self
                        .rows(&scan.parents(keyspace, key, std::slice::from_ref(values)))
                        .await?
                        .is_empty()
                    {
                        return Err(Refusal::NoParent(key.describe(keyspace)).into());
                    }
                }
            }
        }
        Ok(page.last().cloned())
    }

    async fn rows(&mut self, query: &Query) -> Result<Vec<KeyValues>, Failure> {
        Box::pin(rows_of(self.run.executor, query)).await
    }
}
