//! Reads the metadata and rows needed to check DDL and vschemas, regardless of the session user's privileges.

use std::collections::BTreeSet;

use vt_interpreter::Row;
use vt_planner::ddl::Program;
use vt_planner::ddl::{
    Cascade, Changes, TableFacts, UniqueCheck, altered_lookup_table, lookup_table,
};
use vt_planner::sharding::{Catalog, Column, Details, Keys, Keyspace, NEUTRAL_SCHEMA, Part, Shard};
use vt_sql::ddl::NameCase;
use vt_sql::value::hex;
use vt_vschema::{CompiledKeyspace, CompiledTable, OWN_LOOKUP_SUFFIX};

use crate::backend::Failure;
use crate::backend::own_account::{OwnAccount, if_table_exists, number};
use crate::catalog::spelling::{NAME_CASE_QUERY, name_case_of};
use crate::catalog::{StatementCatalog, is_open};
use crate::error::RouterError;

pub struct Inspector<'a> {
    pub(super) account: OwnAccount<'a>,
    catalog: StatementCatalog,
    /// The first shard, which is asked for the metadata that all shards share.
    pub(super) first: Shard,
}

pub(super) fn literal(name: &[u8]) -> String {
    format!("0x{}", hex(name))
}

pub(super) fn text(field: Option<Vec<u8>>) -> String {
    String::from_utf8_lossy(&field.unwrap_or_default()).into_owned()
}

/// Parses the row that describes one column of a foreign key.
fn cascade(row: Row) -> Option<Cascade> {
    let [column, parent, on_delete, on_update] = <[_; 4]>::try_from(row).ok()?;
    let rules = [text(on_delete), text(on_update)];
    Some(Cascade {
        columns: vec![text(column)],
        parent: parent?,
        deletes_rows: rules[0] == "CASCADE",
        copies_updates: rules[1] == "CASCADE",
        sets_null: rules.iter().any(|it| it == "SET NULL"),
    })
}

impl<'a> Inspector<'a> {
    pub fn new(account: OwnAccount<'a>, keyspace: &str) -> Result<Self, RouterError> {
        let worker = account.worker;
        let catalog = worker
            .catalog
            .for_statement(&worker.topology.load(), Some(keyspace), &[]);
        let first = catalog
            .keyspace(None)
            .and_then(|it| it.shards.first().cloned());
        let first = first.ok_or_else(|| RouterError::UnknownDatabase(keyspace.to_owned()))?;
        Ok(Self {
            account,
            catalog,
            first,
        })
    }

    pub(super) fn keyspace(&self) -> Keyspace<'_> {
        self.catalog.keyspace(None).expect("`new` has found it")
    }

    /// A shard whose replica set serves, if there is one.
    pub(super) fn any_shard(&self) -> &Shard {
        let snapshot = self.account.worker.topology.load();
        self.catalog
            .any_shard(self.keyspace().name, &snapshot)
            .unwrap_or(&self.first)
    }

    /// The first shard, unless it does not serve.
    pub(super) fn shard_with_events(&self) -> &Shard {
        if self.serves(&self.first) {
            &self.first
        } else {
            self.any_shard()
        }
    }

    /// Whether a query for what all shards share can be answered now.
    pub fn can_answer(&self) -> bool {
        self.serves(self.any_shard())
    }

    fn serves(&self, shard: &Shard) -> bool {
        let worker = self.account.worker;
        let target = worker.catalog.target(shard);
        target.is_ok_and(|it| is_open(&worker.topology.load(), &it))
    }

    pub(super) fn has_several_shards(&self) -> bool {
        self.keyspace().shards.len() > 1
    }

    /// Runs a query on `information_schema` in a shard.
    pub(super) async fn catalog_at(
        &self,
        shard: &Shard,
        sql: impl Into<Vec<u8>>,
    ) -> Result<Vec<Row>, Failure> {
        let part = Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql);
        self.account.catalog_rows(&part).await
    }

    /// Runs a query on the keyspace's tables in a shard.
    pub(super) async fn rows_at(
        &self,
        shard: &Shard,
        sql: impl Into<Vec<u8>>,
    ) -> Result<Vec<Row>, Failure> {
        let part = Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql);
        self.account.table_rows(self.keyspace().name, &part).await
    }

    /// Whether the keyspace's servers ignore the case of table names.
    pub async fn name_case(&self) -> Result<NameCase, Failure> {
        Ok(name_case_of(
            &self.catalog_at(&self.first, NAME_CASE_QUERY).await?,
        ))
    }

    /// A copy of the vschema that treats the case of table names as the servers do.
    pub async fn with_name_case(
        &self,
        vschema: &CompiledKeyspace,
    ) -> Result<CompiledKeyspace, Failure> {
        let mut vschema = vschema.clone();
        // With one shard and no lookup vindexes, no query can miss a row, so no server needs to be asked.
        if self.has_several_shards()
            || vschema
                .tables()
                .any(|it| it.1.owned_lookups().next().is_some())
        {
            vschema.name_case = Some(self.name_case().await?);
        }
        Ok(vschema)
    }

    pub(super) async fn table_names(&self) -> Result<Vec<Vec<u8>>, Failure> {
        let schema = literal(self.first.schema.as_bytes());
        let sql = format!(
            "SELECT table_name FROM information_schema.tables WHERE table_schema = {schema}"
        );
        Ok(self
            .catalog_at(&self.first, sql)
            .await?
            .into_iter()
            .flatten()
            .flatten()
            .collect())
    }

    /// Whether the table exists in the first shard, and in the last. They differ after DDL that failed partway.
    pub async fn has_table(&self, table: &[u8]) -> Result<[bool; 2], Failure> {
        let mut found = [false; 2];
        let last = self.keyspace().shards.last().unwrap_or(&self.first);
        for (found, shard) in found.iter_mut().zip([&self.first, last]) {
            *found = !self
                .catalog_at(shard, Column::query(&shard.schema, table))
                .await?
                .is_empty();
        }
        Ok(found)
    }

    pub async fn columns(&self, table: &[u8]) -> Result<TableFacts, Failure> {
        let rows = self
            .catalog_at(&self.first, Column::query(&self.first.schema, table))
            .await?;
        Ok(TableFacts {
            name: table.to_vec(),
            columns: rows.into_iter().filter_map(Column::of_row).collect(),
            ..TableFacts::default()
        })
    }

    pub async fn facts(&self, table: &[u8]) -> Result<TableFacts, Failure> {
        let mut facts = self.columns(table).await?;
        if !facts.is_table() {
            return Ok(facts);
        }
        let (schema, name) = (literal(self.first.schema.as_bytes()), literal(table));
        let sql = format!(
            "SELECT table_collation FROM information_schema.tables WHERE table_schema = {schema} AND table_name = {name}"
        );
        facts.collation = text(
            self.catalog_at(&self.first, sql)
                .await?
                .into_iter()
                .flatten()
                .flatten()
                .next(),
        );
        let sql = format!(
            "SELECT LOWER(k.column_name), r.referenced_table_name, r.delete_rule, r.update_rule \
             FROM information_schema.referential_constraints r JOIN information_schema.key_column_usage k \
             ON k.constraint_name = r.constraint_name AND k.table_schema = {schema} AND k.table_name = {name} \
             WHERE r.constraint_schema = {schema} AND r.table_name = {name} AND k.referenced_table_name IS NOT NULL"
        );
        facts.cascades = self
            .catalog_at(&self.first, sql)
            .await?
            .into_iter()
            .filter_map(cascade)
            .collect();
        let triggers = self
            .account
            .catalog_rows(&Details::triggers(&self.first, table))
            .await?;
        for row in triggers {
            if let [Some(body), _, Some(name)] = &row[..] {
                let mut trigger = Program::of_trigger(name, body.clone());
                self.read_exact(&mut trigger, &self.first).await?;
                facts.triggers.push(trigger.body);
            }
        }
        for part in Details::filled_shards(self.keyspace().shards, 0, table) {
            // Treat a missing table as empty: an interrupted CREATE, DROP or RENAME may leave it in only some shards.
            let rows = if_table_exists(self.account.table_rows(self.keyspace().name, &part).await)?
                .unwrap_or_default();
            facts.filled_shards.extend(
                rows.iter()
                    .filter_map(|it| Some(number(it.first())? as usize)),
            );
        }
        Ok(facts)
    }

    /// DDL for each lookup table that is missing or whose types differ from this table's, and whether routers keep it.
    pub async fn lookup_changes(&self, table: &[u8]) -> Result<Vec<(Vec<u8>, bool)>, Failure> {
        let (keyspace, mut all) = (self.keyspace(), Vec::new());
        let entry = keyspace.vschema.and_then(|it| it.table(table));
        for (vindex, lookup) in entry.into_iter().flat_map(CompiledTable::owned_lookups) {
            let name = lookup.keyspace().unwrap_or(keyspace.name);
            // Skip a lookup table whose keyspace does not exist yet, which a vschema allows.
            let Ok(home) = Inspector::new(self.account, name) else {
                continue;
            };
            let (own, owner) = (
                home.columns(lookup.table_name().as_bytes()).await?,
                self.columns(table).await?,
            );
            // A dump lacks the lookup tables that routers keep, because they are hidden.
            let is_own = lookup.table.ends_with(OWN_LOOKUP_SUFFIX);
            let sql = if is_own && !own.is_table() {
                lookup_table(name, &owner, vindex)
            } else {
                altered_lookup_table(name, &own, &owner, vindex)
            };
            all.extend(sql.map(|it| (it, is_own)));
        }
        Ok(all)
    }

    /// The checks of a table's unique keys that no shard can make alone.
    pub async fn unique_checks(
        &self,
        changes: &Changes,
        facts: &TableFacts,
        entry: &CompiledTable,
    ) -> Result<Vec<UniqueCheck>, Failure> {
        let is_needed = facts.filled_shards.len() > 1 && changes.affects_unique_keys();
        if !is_needed {
            return Ok(Vec::new());
        }
        Ok(changes.unique_checks(facts, &self.keys(&facts.name).await?, entry))
    }

    pub async fn keys(&self, table: &[u8]) -> Result<Keys, Failure> {
        let query = Keys::query(&self.first.schema, table);
        Ok(Keys::of_catalog(self.catalog_at(&self.first, query).await?))
    }

    /// Removes from `order` the shards that have already run the ALTER, which would add its unnamed keys twice.
    pub async fn skip_finished_shards(
        &self,
        changes: &Changes,
        order: &mut Vec<usize>,
    ) -> Result<(), Failure> {
        let (Some(table), [_, .., last], true) = (
            changes.tables.first(),
            &order[..],
            changes.has_unnamed_keys(),
        ) else {
            return Ok(());
        };
        let old = self.key_names(*last, table).await?;
        let mut finished = 0;
        // Shards run the statement in the same order each time, so those that have finished come first.
        while order[finished] != *last
            && self
                .key_names(order[finished], table)
                .await?
                .difference(&old)
                .any(|it| changes.is_done_by(it))
        {
            finished += 1;
        }
        order.drain(..finished);
        Ok(())
    }

    async fn key_names(&self, shard: usize, table: &[u8]) -> Result<BTreeSet<String>, Failure> {
        let shard = &self.keyspace().shards[shard];
        let filter = format!(
            "WHERE table_schema = {} AND table_name = {}",
            literal(shard.schema.as_bytes()),
            literal(table)
        );
        let sql = format!(
            "SELECT CAST(index_name AS BINARY) FROM information_schema.statistics {filter} \
             UNION SELECT CAST(constraint_name AS BINARY) FROM information_schema.table_constraints {filter}"
        );
        Ok(self
            .catalog_at(shard, sql)
            .await?
            .into_iter()
            .flatten()
            .map(text)
            .collect())
    }
}
