//! Checks that a table's definition and its vschema entry are compatible, so that every row can be found by each of its
//! keys. DDL is checked against the entry, and a new entry against the table. Each refusal names a workaround.

use vt_sql::{
    IgnoreCase, LexOptions,
    ddl::{Action, ColumnDefinition, ItemKind},
    splice::quoted_name,
};
use vt_vschema::{CompiledKeyspace, CompiledTable, TableKind, TableVindex, vindex::Reads};

use super::changes::{
    Cascade, Changes, Verb, assigned_by_trigger_body, collation, data_type, is_of_language,
};
use super::foreign::is_placed_by_router;
use super::functions::varying_call;
use super::proof::Proof;
use crate::sharding::{Column, ColumnKind, Keys, UniqueKey};

/// A table's current definition and state on the servers.
#[derive(Debug, Clone, Default)]
pub struct TableFacts {
    pub name: Vec<u8>,
    /// Empty if the table does not exist.
    pub columns: Vec<Column>,
    pub collation: String,
    /// The indexes of the shards in which the table has rows.
    pub filled_shards: Vec<usize>,
    pub triggers: Vec<Vec<u8>>,
    pub cascades: Vec<Cascade>,
}

pub(super) const COPY_ADVICE: &str =
    "create a new table, give it its vschema entry, and fill it with INSERT ... SELECT";

impl TableFacts {
    pub fn name(&self) -> String {
        String::from_utf8_lossy(&self.name).into_owned()
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns
            .iter()
            .find(|it| it.name.to_lower_name() == name)
    }

    pub fn is_table(&self) -> bool {
        self.columns.first().is_some_and(|it| !it.is_of_view)
    }
}

/// Checks a DDL statement against the vschema, for the table that `facts` describes.
pub fn check_statement(
    changes: &Changes,
    vschema: &CompiledKeyspace,
    facts: &TableFacts,
) -> Result<(), String> {
    let table = facts.name();
    for action in &changes.actions {
        let Action::ExchangePartition(other) = action else {
            continue;
        };
        let (own, other) = (vschema.table(&facts.name), vschema.table(&other.name.bytes));
        if own.map(placement) != other.map(placement)
            || own.iter().chain(&other).any(|it| it.vindexes.len() > 1)
        {
            return Err(format!(
                "EXCHANGE PARTITION of {table} would put rows in shards where their vindexes cannot find them; give both tables the same single vindex, or use INSERT ... SELECT"
            ));
        }
    }
    // CREATE TABLE for an existing table needs no check: MySQL refuses it, or does nothing.
    let exists = changes.verb == Verb::CreateTable && !facts.columns.is_empty();
    let Some(entry) = vschema.table(&facts.name).filter(|_| !exists) else {
        return Ok(());
    };
    let mut keys = new_unique_keys(changes);
    if let Some(key) = keys.find(|it| !it.is_plain && it.spans_shards(entry, &facts.columns)) {
        return Err(unenforceable(&table, &key, entry));
    }
    check_trigger(
        facts,
        entry,
        &changes.trigger_sets,
        changes.trigger_varies.as_deref(),
    )?;
    let is_added = |it: &&ColumnDefinition| {
        it.is_numbered
            && facts.column(&it.name.lowercase()).is_none()
            && !facts.columns.iter().any(|it| it.is_numbered)
    };
    if let Some(column) = changes
        .columns
        .iter()
        .find(is_added)
        .filter(|_| entry.primary().is_some() && !facts.filled_shards.is_empty())
    {
        return Err(format!(
            "each shard would number its rows of {table} from 1 in the new column {}; {COPY_ADVICE}",
            column.name.lowercase()
        ));
    }
    let mut actions = changes.actions.iter();
    let drops_partition =
        actions.any(|it| matches!(it, Action::DropPartition | Action::TruncatePartition));
    let owned = entry.owned_lookups().next().map(|it| &it.0.name);
    if let Some(vindex) = owned.filter(|_| drops_partition) {
        return Err(format!(
            "MySQL would delete rows of {table} but keep their entries in the lookup vindex {vindex}; use DELETE instead of DROP PARTITION or TRUNCATE PARTITION"
        ));
    }
    check_key_columns(changes, facts, entry, vschema)
}

/// Checks that the DDL neither removes a column of the table's vindexes nor changes its values.
fn check_key_columns(
    changes: &Changes,
    facts: &TableFacts,
    entry: &CompiledTable,
    vschema: &CompiledKeyspace,
) -> Result<(), String> {
    let table = facts.name();
    for (vindex, column) in key_columns(entry) {
        let subject = format!(
            "column {column} of {table} belongs to vindex {}",
            vindex.name
        );
        let defined = changes.column(column);
        if changes.has_all_columns && defined.is_none() {
            return Err(format!(
                "{subject}, but the table would not have it; add the column, or first run: ALTER VSCHEMA DROP TABLE {table}"
            ));
        }
        if changes.gone_columns.contains(column) {
            return Err(format!(
                "{subject}, and cannot be dropped, nor renamed except by a direct ALTER through a router; first run ALTER VSCHEMA ON {table} DROP VINDEX {}, and add it again afterwards",
                vindex.name
            ));
        }
        let is_cascaded = is_cascaded(&changes.cascades, entry, vindex, column);
        if is_cascaded || defined.is_some_and(|it| it.is_generated || it.has_on_update) {
            return Err(format!(
                "{subject}, so MySQL must not generate it, or change it by ON UPDATE or SET NULL; set it in your statements"
            ));
        }
        if let Some(defined) = defined {
            let name = data_type(defined);
            check_type(vindex, column, &Column::of_type(column, &name, &name))
                .map_err(|why| format!("{subject}, but {why}"))?;
        }
        if is_placed_by_router(entry) && defined.is_some_and(|it| !it.is_required) {
            return Err(format!(
                "{subject}, by which the table is sharded like its parent, and cannot become NULL; {COPY_ADVICE}"
            ));
        }
        let Some(old) = facts
            .column(&changes.name_before(column))
            .filter(|_| !facts.filled_shards.is_empty())
        else {
            continue;
        };
        let place = vindex
            .columns
            .iter()
            .position(|it| it == column)
            .unwrap_or(0);
        if !changes.keeps_rows_findable((vindex, place), (old, defined), facts, vschema) {
            return Err(format!(
                "{subject}, and the table's rows might not be found with another type or collation. You can widen it and keep its collation; otherwise {COPY_ADVICE}"
            ));
        }
    }
    Ok(())
}

/// Whether a foreign key changes a column of a vindex in a way that no UPDATE could. The router runs other cascades.
fn is_cascaded(
    cascades: &[Cascade],
    entry: &CompiledTable,
    vindex: &TableVindex,
    column: &String,
) -> bool {
    let lookup = vindex.vindex.lookup();
    let may_change = vindex.is_owned || Some(vindex) == entry.primary() && lookup.is_none();
    let may_be_null = vindex.is_owned && lookup.is_some_and(|it| it.ignore_nulls);
    let mut own = cascades.iter().filter(|it| it.columns.contains(column));
    own.any(|it| it.sets_null && !may_be_null || it.copies_updates && !may_change)
}

/// The existing column that an ALTER TABLE makes AUTO_INCREMENT in a sharded table. Each shard would replace its NULLs
/// and 0s by its own numbers, which could collide.
pub fn newly_numbered(
    changes: &Changes,
    entry: &CompiledTable,
    facts: &TableFacts,
) -> Option<String> {
    let is_new = |it: &&ColumnDefinition| {
        it.is_numbered
            && facts
                .column(&it.name.lowercase())
                .is_some_and(|it| !it.is_numbered)
    };
    let found = changes.columns.iter().find(is_new)?;
    (changes.verb == Verb::AlterTable && entry.primary().is_some()).then(|| found.name.lowercase())
}

fn key_columns(entry: &CompiledTable) -> impl Iterator<Item = (&TableVindex, &String)> {
    entry
        .vindexes
        .iter()
        .flat_map(|vindex| vindex.columns.iter().map(move |it| (vindex, it)))
}

fn placement(entry: &CompiledTable) -> impl PartialEq {
    let primary = entry.primary().map(|it| (&it.columns, &it.vindex));
    (&entry.kind, &entry.pinned, primary)
}

/// Checks a trigger against the table's vschema entry. `sets` are the columns that the trigger assigns.
fn check_trigger(
    facts: &TableFacts,
    entry: &CompiledTable,
    sets: &[String],
    varies: Option<&str>,
) -> Result<(), String> {
    let table = facts.name();
    if let Some((vindex, column)) = key_columns(entry).find(|it| sets.contains(it.1)) {
        return Err(format!(
            "a trigger of {table} cannot set column {column}: vindex {} gets the value before the trigger runs. Set it in the INSERT or UPDATE",
            vindex.name
        ));
    }
    let is_numbered = |name: &&String| {
        entry.pinned.is_none() && facts.column(name).is_some_and(|it| it.is_numbered)
    };
    if let Some(column) = sets.iter().find(is_numbered) {
        return Err(format!(
            "a trigger of {table} cannot set the AUTO_INCREMENT column {column}: its sequence would generate the same id again. Set it in the INSERT"
        ));
    }
    match varies.filter(|_| matches!(entry.kind, TableKind::Reference { .. })) {
        Some(function) => Err(format!(
            "a trigger of the reference table {table} cannot call {function}(): its copies would differ. Use a column default, or call it in the INSERT"
        )),
        None => Ok(()),
    }
}

/// Whether the new column definition keeps each value unchanged, and keeps which values compare as equal.
pub(super) fn keeps_values(old: &Column, new: &ColumnDefinition, table_collation: &str) -> bool {
    let type_name = &*data_type(new);
    let is_unsigned = new.is_unsigned || new.type_name.eq_ignore_ascii_case("serial");
    let kind = Column::of_type("", type_name, if is_unsigned { "unsigned" } else { "" }).kind;
    let is_same_type = old.definition.split(['(', ' ']).next() == Some(type_name);
    let is_no_shorter = match (old.size(0), new.size) {
        (Some(old), Some(new)) => old <= new,
        (Some(_), None) => [
            "text",
            "mediumtext",
            "longtext",
            "blob",
            "mediumblob",
            "longblob",
        ]
        .contains(&type_name),
        (None, size) => is_same_type && size.is_none(),
    };
    let collation = collation(&new.encoding).unwrap_or(table_collation.to_owned());
    match (old.kind, kind) {
        (
            ColumnKind::Integer {
                min: low,
                max: high,
            },
            ColumnKind::Integer { min, max },
        ) => min <= low && high <= max,
        (ColumnKind::Text | ColumnKind::FixedText, ColumnKind::Text)
        | (ColumnKind::FixedText, ColumnKind::FixedText) => {
            is_no_shorter && old.collation == collation
        }
        (ColumnKind::Binary, ColumnKind::Binary) => is_no_shorter,
        (ColumnKind::Decimal | ColumnKind::Named, _) => false,
        _ => is_same_type && (old.size(0), old.size(1)) == (new.size, new.scale),
    }
}

/// Checks a column of a vindex that the entry `after` adds.
fn check_new_column(
    facts: &TableFacts,
    after: &CompiledTable,
    vindex: &TableVindex,
    name: &String,
) -> Result<(), String> {
    let table = facts.name();
    let subject = format!("vindex {} cannot use column {name} of {table}", vindex.name);
    let Some(column) = facts.column(name) else {
        let names: Vec<_> = facts.columns.iter().map(|it| it.name.as_str()).collect();
        return Err(format!(
            "{subject}: there is no such column. The table has {}",
            names.join(", ")
        ));
    };
    let is_cascaded = is_cascaded(&facts.cascades, after, vindex, name);
    if column.is_updated || column.is_generated || is_cascaded {
        return Err(format!(
            "{subject}: MySQL sets its value automatically. Choose a column that the application sets"
        ));
    }
    check_type(vindex, name, column).map_err(|why| format!("{subject}: {why}"))?;
    let place = vindex.columns.iter().position(|it| it == name).unwrap_or(0);
    let is_loose = vindex
        .vindex
        .function()
        .is_some_and(|it| it.reads(place) == Reads::LooseText);
    if is_loose && is_of_language(&column.collation) {
        return Err(format!(
            "{subject}: it would put texts into different shards that are equal in {}. Give the column the collation utf8mb4_0900_ai_ci",
            column.collation
        ));
    }
    Ok(())
}

/// A function computes keyspace ids only from integers and strings. With another type, no row could be inserted.
fn check_type(vindex: &TableVindex, name: &str, column: &Column) -> Result<(), String> {
    let place = vindex.columns.iter().position(|it| it == name).unwrap_or(0);
    let function = vindex.vindex.function();
    // `Other` includes the synonyms that a statement may have for a type.
    let fits = matches!(column.kind, ColumnKind::Integer { .. } | ColumnKind::Other)
        || column.kind.is_string();
    if fits || function.is_none_or(|it| it.reads(place) == Reads::Nothing) {
        return Ok(());
    }
    Err(format!(
        "its type is {}. Shard by an integer or a string; a lookup table for such a column can stay in one shard",
        column.definition
    ))
}

/// Checks a table's new vschema entry; `before` is the old one, if any. Returns the checks for its existing rows.
pub fn check_entry<'a>(
    facts: &TableFacts,
    before: Option<&CompiledTable>,
    after: &'a CompiledTable,
) -> Result<Vec<Proof<'a>>, String> {
    if !facts.is_table() {
        return Ok(Vec::new());
    }
    let is_new = |vindex: &TableVindex| {
        let mut known = before.into_iter().flat_map(|it| &it.vindexes);
        !known.any(|it| {
            (&it.columns, &it.vindex, it.is_owned)
                == (&vindex.columns, &vindex.vindex, vindex.is_owned)
        })
    };
    for (vindex, name) in key_columns(after).filter(|it| is_new(it.0)) {
        check_new_column(facts, after, vindex, name)?;
    }
    let moves = before.is_none_or(|it| placement(it) != placement(after));
    let options = LexOptions::default();
    for body in facts
        .triggers
        .iter()
        .filter(|_| moves || after.vindexes.iter().any(is_new))
    {
        let sets = assigned_by_trigger_body(body);
        check_trigger(facts, after, &sets, varying_call(body, &options).as_deref())?;
    }
    let mut proofs = Vec::new();
    if facts.filled_shards.is_empty() {
        return Ok(proofs);
    }
    match (&after.kind, &after.pinned) {
        (_, Some(id)) if moves => proofs.push(Proof::InShard(id)),
        (TableKind::Reference { source: None }, None) if moves => proofs.push(Proof::Copied),
        _ => {}
    }
    for (index, vindex) in after.vindexes.iter().enumerate() {
        match vindex.vindex.lookup() {
            _ if !(is_new(vindex) || moves && index == 0) => {}
            None => proofs.push(Proof::Placed(vindex)),
            Some(lookup) if !lookup.write_only => proofs.push(Proof::LookedUp(vindex)),
            Some(_) => {}
        }
    }
    Ok(proofs)
}

/// The unique keys that a statement adds, under the names that MySQL will give them.
pub(super) fn new_unique_keys(changes: &Changes) -> impl Iterator<Item = UniqueKey> {
    changes.added_items().filter_map(|item| {
        let ItemKind::Index {
            is_primary,
            is_unique: true,
            parts,
        } = &item.kind
        else {
            return None;
        };
        let first = parts.first()?.as_ref().map(|it| it.column.clone());
        let given = item.name.as_ref().map(|it| it.text());
        let whole = parts.iter().flatten().filter(|it| it.prefix.is_none());
        let columns = Vec::from_iter(whole.map(|it| it.column.clone()));
        Some(UniqueKey {
            name: (is_primary.then(|| "PRIMARY".to_owned()).or(given).or(first))
                .unwrap_or("functional_index".to_owned()),
            is_plain: columns.len() == parts.len(),
            columns,
        })
    })
}

fn waiver(table: &str, key: &str) -> String {
    format!(
        "if the key need not hold, list it under the table's unenforced_keys in the vschema: ALTER VSCHEMA ON {} ADD UNENFORCED KEY {}",
        quoted_name(table),
        quoted_name(key)
    )
}

fn unenforceable(table: &str, key: &UniqueKey, entry: &CompiledTable) -> String {
    format!(
        "unique key {} of {table} would hold only within each shard, because it has a prefix or an expression, and does not \
         include {}. Put it on whole columns, which may be generated ones; or, {}",
        key.name,
        entry.sharding_columns().join(", "),
        waiver(table, &key.name)
    )
}

/// A message for each key of the table that neither MySQL nor the router can enforce, and that is not waived.
pub fn unenforceable_keys(
    facts: &TableFacts,
    keys: &Keys,
    vschema: &CompiledKeyspace,
) -> Vec<String> {
    let entry_of = |name: &[u8]| vschema.table(name).unwrap_or(CompiledTable::unlisted());
    let (table, entry) = (facts.name(), entry_of(&facts.name));
    let unique = keys
        .unique
        .iter()
        .filter(|it| !it.is_plain && it.spans_shards(entry, &facts.columns));
    let foreign = keys.foreign.iter().filter_map(|key| {
        let mut columns = key.columns.iter().filter_map(|it| facts.column(&it.to_lower_name()));
        let column = columns.find(|it| it.is_generated)?;
        (key.spans_shards(entry, entry_of(key.parent.as_bytes())) && !entry.waives(&key.name)).then(|| {
            format!(
                "foreign key {} of {table} spans shards, and the router cannot check its generated column {}. Keep the rows of \
                 both tables in one shard; or, {}",
                key.name,
                column.name,
                waiver(&table, &key.name)
            )
        })
    });
    unique
        .map(|it| unenforceable(&table, it, entry))
        .chain(foreign)
        .collect()
}

#[cfg(test)]
mod tests;
