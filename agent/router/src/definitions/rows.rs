//! Checks an ALTER TABLE against the rows of all shards, for what no single server would notice.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use vt_planner::ddl::{Changes, KeyValue, TableFacts, UniqueCheck, Verb, check_reference_copies};
use vt_planner::sharding::{Column, ColumnKind};
use vt_proto::workflow::DUPLICATE_MARK;
use vt_sql::{LexOptions, ddl::Divergence, splice::quoted_name, value::Form};
use vt_vschema::{CompiledKeyspace, CompiledTable, TableKind};

use super::{Inspector, refusal};
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;

/// The time limit for all duplicate searches of one check. The coordinator's timeout is longer.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_secs(45);
/// The most key hashes that the router compares in memory across replica sets.
const HASHES_MAX: usize = 500_000;
const THROUGH_A_ROUTER: &str = "send the ALTER with `vtctl sql`, or with --strategy online --no-wait, which check all rows afterwards";
const TIMED_OUT: u16 = 3024;

/// A SQL expression that is equal for equal keys, and NULL if any part is NULL.
fn key_hash(key: &[KeyValue]) -> String {
    let part = |KeyValue { sql, column }: &KeyValue| {
        let exact = match column.kind {
            ColumnKind::Float => format!("{sql} + 0e0"),
            _ if column.definition.starts_with("timestamp") => format!("UNIX_TIMESTAMP({sql})"),
            _ if column.collation.is_empty() => sql.clone(),
            // Only the 0900 collations treat trailing spaces as significant.
            _ if column.collation.contains("_0900_") => format!("WEIGHT_STRING({sql})"),
            _ => format!("WEIGHT_STRING(RTRIM({sql}))"),
        };
        format!("SHA2({exact}, 224)")
    };
    let parts = Vec::from_iter(key.iter().map(part)).join(", ");
    format!("UNHEX(LEFT(SHA2(CONCAT({parts}), 224), 32))")
}

impl Inspector<'_> {
    /// Whether a view, trigger or routine of the keyspace may use the table.
    pub async fn has_stored_users(&self, table: &str) -> Result<bool, Failure> {
        let shard = &self.keyspace().shards[0];
        let [schema, table] = [shard.schema.as_str(), table]
            .map(|it| vt_sql::value::string("utf8mb4", it.as_bytes()));
        let has_name = |body: &str| {
            format!("IFNULL(LOCATE(LOWER({table}), LOWER(CONVERT({body} USING utf8mb4))), 1)")
        };
        let sql = format!(
            "SELECT 1 FROM information_schema.view_table_usage WHERE table_schema = {schema} AND table_name = {table} \
             UNION SELECT 1 FROM information_schema.triggers WHERE trigger_schema = {schema} AND {} \
             UNION SELECT 1 FROM information_schema.routines WHERE routine_schema = {schema} AND {}",
            has_name("action_statement"),
            has_name("routine_definition")
        );
        Ok(!self.catalog_at(shard, sql).await?.is_empty())
    }

    /// Whether, in any shard, the ALTER that `divergence` describes would give replicas other values than the primary.
    pub async fn would_diverge(&self, divergence: &Divergence) -> Result<bool, Failure> {
        'shards: for shard in self.keyspace().shards {
            for query in divergence.table_queries(&shard.schema) {
                let rows = match self.rows_at(shard, query).await {
                    Err(Failure::Answer(error)) if Divergence::MISSING.contains(&error.code()) => {
                        Vec::new()
                    }
                    other => other?,
                };
                if rows.is_empty() {
                    continue 'shards;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Whether the table has a row. It fails at one that is not committed, whose writer may be waiting for the caller.
    pub async fn has_any_row(&self, table: &[u8]) -> Result<bool, Failure> {
        for shard in self.keyspace().shards {
            let path = vt_sql::splice::qualified(&shard.schema, table);
            let path = String::from_utf8_lossy(&path);
            let sql = format!("SELECT 1 FROM {path} LIMIT 1 FOR SHARE NOWAIT");
            let rows = if_table_exists(self.rows_at(shard, sql).await)?;
            if rows.is_some_and(|it| !it.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A TIMESTAMP column with a value that its local time in this zone does not bring back.
    pub async fn moved_timestamp(
        &self,
        table: &[u8],
        zone: &[u8],
    ) -> Result<Option<String>, Failure> {
        let facts = self.columns(table).await?;
        let zone = String::from_utf8_lossy(zone).replace(['\'', '\\', '*'], "");
        let is_stored = |it: &&Column| it.form == Form::Timestamp && !it.is_generated;
        for column in facts.columns.iter().filter(is_stored) {
            let name = quoted_name(&column.name);
            for shard in self.keyspace().shards {
                let sql = format!(
                    "SELECT /*+ SET_VAR(time_zone = '{zone}') */ 1 FROM {}.{} \
                     WHERE {name} + 0 <> 0 AND UNIX_TIMESTAMP({name}) <> UNIX_TIMESTAMP(CAST({name} AS DATETIME(6))) LIMIT 1",
                    quoted_name(&shard.schema),
                    quoted_name(&facts.name())
                );
                if !self.rows_at(shard, sql).await?.is_empty() {
                    return Ok(Some(column.name.clone()));
                }
            }
        }
        Ok(None)
    }

    /// Checks a statement that agents or workflows run in each shard against the rows. A workflow's keys are checked again
    /// after its switch, so for it this only saves a copy that would be in vain.
    pub(super) async fn check_rows(
        &self,
        (sql, is_copy): (&str, bool),
        vschema: &CompiledKeyspace,
        deadline: Instant,
    ) -> Result<(), Failure> {
        // Refuse DDL that makes replicas diverge. Agents do too, but only in the shards that have rows.
        for divergence in Divergence::find(sql, &LexOptions::default()) {
            if divergence.session_query().is_none() && self.would_diverge(&divergence).await? {
                return Err(refusal(divergence.refusal()));
            }
        }
        let changes = Changes::read(sql.as_bytes(), &LexOptions::default());
        let name = changes
            .tables
            .first()
            .filter(|_| changes.verb == Verb::AlterTable);
        if let Some(name) = name.filter(|_| self.has_several_shards()) {
            self.check_foreign_keys(&changes, name, vschema, is_copy)
                .await?;
        }
        let Some((name, entry)) = name.and_then(|it| Some((it, vschema.table(it)?))) else {
            return Ok(());
        };
        let has_copies =
            matches!(entry.kind, TableKind::Reference { .. }) && self.has_several_shards();
        if !has_copies && !changes.affects_unique_keys() {
            return Ok(());
        }
        let facts = self.facts(name).await?;
        if has_copies {
            check_reference_copies((sql.as_bytes(), &changes), &facts, is_copy).map_err(refusal)?;
        }
        for check in self.unique_checks(&changes, &facts, entry).await? {
            let key = match check {
                UniqueCheck::Search(_, key) => key,
                UniqueCheck::Refuse(text) => return Err(refusal(text)),
                // The statement runs in the server's own mode.
                UniqueCheck::ReplacesNull(column) => {
                    self.check_nulls(&facts, &column, "@@sql_mode NOT LIKE '%STRICT%'")
                        .await?;
                    continue;
                }
                UniqueCheck::Warn(_) if is_copy => continue,
                UniqueCheck::Warn(text) => {
                    return Err(refusal(format!("{text}. Or {THROUGH_A_ROUTER}")));
                }
            };
            let columns = Vec::from_iter(key.iter().map(|it| it.column.name.as_str())).join(", ");
            let values = Vec::from_iter(key.iter().map(|it| it.sql.as_str())).join(", ");
            let subject = format!("the new unique key ({columns}) of {}", facts.name());
            match self
                .has_duplicate(&facts, &key_hash(&key), deadline)
                .await?
            {
                Some(false) => {}
                Some(true) => {
                    return Err(refusal(format!(
                        "Duplicate entry for {subject} {DUPLICATE_MARK}: find the rows with GROUP BY {values} HAVING COUNT(*) > 1, and change them"
                    )));
                }
                None if is_copy => {}
                None => {
                    return Err(refusal(format!(
                        "the table is too large to check {subject} beforehand; {THROUGH_A_ROUTER}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Refuses to make a column of a unique key NOT NULL if it has NULL, and `is_lenient`, a condition in SQL, holds.
    pub async fn check_nulls(
        &self,
        facts: &TableFacts,
        column: &str,
        is_lenient: &str,
    ) -> Result<(), Failure> {
        let condition = format!(
            "{is_lenient} AND {} IS NULL",
            vt_sql::splice::quoted_name(column)
        );
        if !self.has_row(facts, &condition).await? {
            return Ok(());
        }
        Err(refusal(format!(
            "without a strict sql_mode, each NULL in {}.{column} would become the same value, which may break a unique key across shards; UPDATE those rows first",
            facts.name()
        )))
    }

    /// Refuses an ALTER for which MySQL would look for the parents of rows in their own shard only. It does so for a
    /// new key, and whenever it copies the table. A workflow's copy checks only new keys.
    async fn check_foreign_keys(
        &self,
        changes: &Changes,
        table: &[u8],
        vschema: &CompiledKeyspace,
        is_copy: bool,
    ) -> Result<(), Failure> {
        let mut keys = changes.foreign_keys();
        if !is_copy && changes.may_copy_rows() {
            keys.extend(self.keys(table).await?.foreign);
        }
        let entry = |name: &str| {
            vschema
                .table(name.as_bytes())
                .unwrap_or(CompiledTable::unlisted())
        };
        match keys
            .iter()
            .find(|it| it.spans_shards(entry(&it.child), entry(&it.parent)))
        {
            Some(key) if !self.facts(table).await?.filled_shards.is_empty() => {
                Err(refusal(format!(
                    "the foreign key from {} to {} spans shards, so only a router can check its rows; send the ALTER with `vtctl sql`, \
                 after SET @@ddl_strategy = 'direct'",
                    key.child, key.parent
                )))
            }
            _ => Ok(()),
        }
    }

    /// Whether two rows have the same key hash. `None` if the table is too large to tell.
    async fn has_duplicate(
        &self,
        facts: &TableFacts,
        hash: &str,
        deadline: Instant,
    ) -> Result<Option<bool>, Failure> {
        let mut shards = Vec::from_iter(
            facts
                .filled_shards
                .iter()
                .map(|it| &self.keyspace().shards[*it]),
        );
        shards.sort_by_key(|it| it.set);
        let (table, mut seen) = (quoted_name(&facts.name()), BTreeSet::new());
        for together in shards.chunk_by(|one, other| one.set == other.set) {
            let each = together.iter().map(|it| {
                format!(
                    "SELECT {hash} AS h FROM {}.{table}",
                    quoted_name(&it.schema)
                )
            });
            let has_all = together.len() == shards.len();
            let rest = if has_all {
                "GROUP BY h HAVING COUNT(*) > 1 LIMIT 1".to_owned()
            } else {
                format!("LIMIT {}", HASHES_MAX + 1 - seen.len())
            };
            let sql = format!(
                "SELECT /*+ MAX_EXECUTION_TIME({}) */ h FROM ({}) AS t WHERE h IS NOT NULL {rest}",
                deadline
                    .saturating_duration_since(Instant::now())
                    .as_millis()
                    .max(1),
                Vec::from_iter(each).join(" UNION ALL ")
            );
            let rows = match self.rows_at(together[0], sql).await {
                Err(Failure::Answer(error)) if error.code() == TIMED_OUT => return Ok(None),
                other => other?,
            };
            if rows
                .into_iter()
                .flatten()
                .any(|it| has_all || !seen.insert(it))
            {
                return Ok(Some(true));
            }
            if seen.len() > HASHES_MAX {
                return Ok(None);
            }
        }
        Ok(Some(false))
    }
}
