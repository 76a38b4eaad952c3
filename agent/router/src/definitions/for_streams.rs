//! Reads the keys that a stream must know, and that the binary log does not name.

use std::collections::BTreeMap;

use vt_proto::workflow::HIDDEN_PREFIX;
use vt_sql::IgnoreCase;

use super::Inspector;
use super::facts::{literal, text};
use crate::backend::Failure;

/// A column's name and collation, which is empty if it holds no text.
type KeyColumn = (String, String);

#[derive(Debug, Default)]
pub struct TableKeys {
    /// The unique keys whose values can pass from one shard to another, by their names.
    pub spanning: BTreeMap<String, Vec<KeyColumn>>,
    /// A cascade can change its rows, which is not logged.
    pub is_child: bool,
}

/// By the names of the tables.
pub type SpanningKeys = BTreeMap<Vec<u8>, TableKeys>;

/// One column of a foreign key by which InnoDB changes children.
#[derive(Debug, Clone, Default)]
pub struct CascadingColumn {
    pub parent: String,
    pub column: String,
    pub child_schema: String,
    pub child: String,
    pub on_delete: bool,
    pub on_update: bool,
}

pub async fn spanning_keys(inspector: &Inspector<'_>) -> Result<SpanningKeys, Failure> {
    let (shard, mut all) = (inspector.any_shard(), SpanningKeys::new());
    let schema = literal(shard.schema.as_bytes());
    let sql = format!(
        "SELECT s.table_name, s.index_name, s.column_name, c.collation_name FROM information_schema.statistics AS s \
             LEFT JOIN information_schema.columns AS c ON c.table_schema = {schema} AND c.table_name = s.table_name \
             AND c.column_name = s.column_name WHERE s.table_schema = {schema} AND s.non_unique = 0 ORDER BY s.seq_in_index"
    );
    let rows = inspector.catalog_at(shard, sql).await?.into_iter();
    for row in rows.flat_map(<[_; 4]>::try_from) {
        let [table, key, name, collation] = row.map(text);
        let keys = all.entry(table.into_bytes()).or_default();
        keys.spanning
            .entry(key)
            .or_default()
            .push((name, collation));
    }
    let sql = format!(
        "SELECT table_name FROM information_schema.referential_constraints WHERE constraint_schema = {schema} \
             AND (delete_rule IN ('CASCADE', 'SET NULL') OR update_rule IN ('CASCADE', 'SET NULL'))"
    );
    for child in inspector
        .catalog_at(shard, sql)
        .await?
        .into_iter()
        .flatten()
        .flatten()
    {
        all.entry(child).or_default().is_child = true;
    }
    let vschema = match inspector.keyspace().vschema {
        Some(vschema) => inspector.with_name_case(vschema).await?,
        None => return Ok(SpanningKeys::new()),
    };
    for (table, keys) in &mut all {
        let entry = vschema.table(table).filter(|it| it.is_spread());
        keys.spanning.retain(|key, columns| {
            let has = |name: &String| columns.iter().any(|it| it.0.eq_ignore_case(name));
            entry.is_some_and(|it| !it.waives(key) && !it.sharding_columns().iter().all(has))
        });
    }
    Ok(all)
}

/// The cascades that begin at the keyspace's tables. `None` while a workflow's switch has renamed a parent.
pub async fn cascading_columns(
    inspector: &Inspector<'_>,
) -> Result<Option<Vec<CascadingColumn>>, Failure> {
    let shard = inspector.any_shard();
    let sql = format!(
        "SELECT k.referenced_table_name, k.referenced_column_name, k.table_schema, k.table_name, r.delete_rule, r.update_rule \
             FROM information_schema.key_column_usage AS k JOIN information_schema.referential_constraints AS r \
             ON r.constraint_schema = k.constraint_schema AND r.constraint_name = k.constraint_name \
             WHERE k.referenced_table_schema = {}",
        literal(shard.schema.as_bytes())
    );
    let (rows, mut all) = (
        inspector.catalog_at(shard, sql).await?.into_iter(),
        Vec::new(),
    );
    for row in rows.flat_map(<[_; 6]>::try_from) {
        let [parent, column, child_schema, child, rules @ ..] = row.map(text);
        let [on_delete, on_update] = rules.map(|it| it == "CASCADE" || it == "SET NULL");
        if !(on_delete || on_update) || child.starts_with(HIDDEN_PREFIX) {
            continue;
        }
        if parent.starts_with(HIDDEN_PREFIX) {
            return Ok(None);
        }
        all.push(CascadingColumn {
            parent,
            column,
            child_schema,
            child,
            on_delete,
            on_update,
        });
    }
    Ok(Some(all))
}
