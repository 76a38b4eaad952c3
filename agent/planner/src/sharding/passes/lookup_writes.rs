//! Maintains lookup tables when their owner table changes, in the same transaction: old lookup rows
//! are deleted, new ones inserted, and then the owner rows change. A value that is already taken
//! fails with a duplicate key, error 1062. For consistent lookups over several replica sets see
//! `lookup::consistent`.

use std::collections::BTreeSet;

use vt_sql::{IgnoreCase, syntax::NodeKind};
use vt_vschema::{TableVindex, vindex::KeyspaceId};

use super::pass::{PassOutcome::Unchanged, PassResult, nested_writes};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{Change, MatchedRow, assigned};
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::{InsertRows, Value};
use crate::sharding::lookup::consistent::ConsistentLookup;
use crate::sharding::lookup::{deletion, entry, insertion};
use crate::sharding::plan::entries::Entry;
use crate::sharding::plan::{StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::adjusted;
use crate::sharding::table::{RoutedTable, details, keys, only_changed};

/// The steps that insert the lookup entries for new rows.
pub fn inserted(
    insert: &Insert<'_, '_>,
    given: &InsertRows<'_>,
    ids: &[KeyspaceId],
) -> Result<Vec<WriteStep>, Refusal> {
    let statement = insert.statement;
    let mut steps = Vec::new();
    for (vindex, lookup) in insert.vschema.owned_lookups() {
        check_defaults(insert, given)?;
        let mut entries = Vec::new();
        for (row, id) in given.rows.iter().zip(ids) {
            let values = vindex.columns.iter().map(|column| {
                let value = given.literal(statement, row, column);
                let value = value.ok_or_else(|| Refusal::NoKey(column.clone()))?;
                // IGNORE adjusts a number that does not fit the row, but the entry is inserted without IGNORE.
                let kind = insert
                    .table
                    .column(statement, column.as_bytes())
                    .map(|it| it.kind);
                let kind = kind.filter(|_| statement.ignores());
                let number = kind.and_then(|it| adjusted(value, statement.options, it));
                Ok(number.map_or_else(|| value.to_vec(), |it| it.to_string().into_bytes()))
            });
            let values: Vec<Vec<u8>> = values.collect::<Result<_, Refusal>>()?;
            let values = Vec::from_iter(values.iter().map(Vec::as_slice));
            entries.extend(entry(statement, vindex, &values, id)?);
        }
        let new = match ConsistentLookup::of(statement, insert.table, vindex) {
            Some(consistent) => consistent.insert(entries, b"")?,
            None => insertion(lookup, insert.table, entries)
                .map(uncounted)
                .collect(),
        };
        steps.extend(with_key_name(statement, insert.table, vindex, new)?);
    }
    Ok(steps)
}

/// MySQL reports a missing value before any duplicate. The entries are stored before the row, and could fail first.
fn check_defaults(insert: &Insert<'_, '_>, given: &InsertRows<'_>) -> Result<(), Refusal> {
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let columns = insert.table.columns(statement).iter();
    // An ENUM without a default gets its first member.
    let required = columns.filter(|it| it.lacks_default && !it.is_generated && !it.is_enum());
    for column in required.filter(|_| insert.is_strict()) {
        let is_missing = |row| match given.value(row, &column.name) {
            Value::Given(node) => tree.kind(node) == NodeKind::Default,
            Value::Default(_) => true,
        };
        if given.rows.iter().any(is_missing)
            && !details(statement, insert.table)?.is_set_by_trigger(&column.name)
        {
            return Err(Refusal::NoDefault(column.name.clone()));
        }
    }
    Ok(())
}

/// Makes a duplicate in the lookup table an error of the owner's unique key on the same columns, if it has one.
fn with_key_name(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    vindex: &TableVindex,
    mut steps: Vec<WriteStep>,
) -> Result<Vec<WriteStep>, Refusal> {
    for step in steps.iter_mut().filter(|_| vindex.vindex.is_unique()) {
        let mut all = keys(statement, used)?.unique.iter();
        let key = all.find(|it| it.consists_of(&vindex.columns));
        step.key_name =
            key.map(|it| format!("{}.{}", String::from_utf8_lossy(&used.name), it.name));
    }
    Ok(steps)
}

pub fn uncounted(sql: Vec<u8>) -> WriteStep {
    WriteStep::new(StepKind::Statement(sql), false)
}

/// Whether a statement changes the lookup entries of this table's rows.
pub fn is_affected(statement: &Statement<'_>, used: &RoutedTable<'_>) -> bool {
    let assigned = assigned(statement, used);
    let is_assigned = |column: &String| {
        let mut assigned = assigned.iter();
        assigned.any(|(name, _)| name.eq_ignore_case(column))
    };
    let is_delete = matches!(statement.kind(), NodeKind::Delete { .. });
    let Some(vschema) = used.table else {
        return false;
    };
    // A new sharding key may change the keyspace id in the entries, even if the shard stays the same.
    let moves = vschema
        .primary()
        .is_some_and(|it| it.columns.iter().any(is_assigned));
    let mut vindexes = vschema.owned_lookups();
    vindexes.any(|(vindex, _)| is_delete || moves || vindex.columns.iter().any(is_assigned))
}

/// UPDATE or DELETE of a table that owns lookup vindexes.
pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let used = match only_changed(statement, all) {
        Some(used) if is_affected(statement, used) => used,
        _ => return Ok(Unchanged),
    };
    let Some(vschema) = used.table else {
        return construct("a lookup vindex on a table that is not sharded");
    };
    let mut columns: Vec<String> = Vec::new();
    for column in vschema
        .owned_lookups()
        .flat_map(|(vindex, _)| &vindex.columns)
    {
        if !columns.contains(column) {
            columns.push(column.clone());
        }
    }
    let is_owned = |column: &str| {
        let deciding = vschema.primary().into_iter().flat_map(|it| &it.columns);
        let mut known = columns.iter().chain(deciding);
        known.any(|it| it.eq_ignore_case(column))
    };
    let change = Change::of(statement, all, used, &is_owned)?;
    let rows = change.rows(&columns)?;
    let (mut steps, mut insertions) = (Vec::new(), Vec::new());
    for (vindex, lookup) in vschema.owned_lookups() {
        let update = LookupUpdate {
            change: &change,
            vindex,
            columns: &columns,
            rows: &rows,
        };
        let mut changes = update.changes()?;
        if let Some(consistent) = ConsistentLookup::of(statement, used, vindex) {
            let leaving = match &changes.leaving[..] {
                [] => Vec::new(),
                rows => change.condition(rows),
            };
            steps.extend(consistent.leave(&changes.gone));
            let new = consistent.insert(changes.new, &leaving)?;
            insertions.extend(with_key_name(statement, used, vindex, new)?);
            continue;
        }
        if !lookup.is_unique && !changes.gone.is_empty() {
            changes.kept.extend(update.kept()?);
            let is_free = |it: &Entry| it.last().is_none_or(|id| !changes.kept.contains(id));
            changes.gone.retain(is_free);
        }
        steps.extend(deletion(lookup, used, &changes.gone).map(uncounted));
        let new = insertion(lookup, used, changes.new).map(uncounted);
        insertions.extend(with_key_name(statement, used, vindex, new.collect())?);
    }
    steps.extend(insertions);
    nested_writes(statement, steps, change.by_key(&rows)?, Vec::new())
}

/// The update of one lookup vindex for the rows that a statement changes.
struct LookupUpdate<'s, 'a> {
    change: &'s Change<'s, 'a>,
    vindex: &'s TableVindex,
    /// The extra columns that were read with the rows.
    columns: &'s [String],
    rows: &'s [MatchedRow<'a>],
}

/// The changes to the rows of a lookup table.
#[derive(Default)]
struct EntryChanges<'s, 'a> {
    /// The entries that no longer point to a row.
    gone: Vec<Entry>,
    /// The rows that the `gone` entries pointed to.
    leaving: Vec<&'s MatchedRow<'a>>,
    new: Vec<Entry>,
    /// The keyspace ids of rows whose entry stays.
    kept: BTreeSet<Vec<u8>>,
}

impl<'s, 'a> LookupUpdate<'s, 'a> {
    fn old_value<'v>(&self, row: &'v MatchedRow<'_>, column: &str) -> &'v [u8] {
        let place = self.columns.iter().position(|it| it == column);
        let value = place.and_then(|it| row.more.get(it));
        value.map(Vec::as_slice).unwrap_or_default()
    }

    fn changes(&self) -> Result<EntryChanges<'s, 'a>, Refusal> {
        let LookupUpdate { change, vindex, .. } = self;
        let statement = change.statement;
        let mut changes = EntryChanges::default();
        for row in self.rows {
            let id = change.id(row)?;
            let names = vindex.columns.iter();
            let before: Vec<_> = names.map(|it| self.old_value(row, it)).collect();
            let before = entry(statement, vindex, &before, &id)?;
            if change.is_delete() {
                changes.gone.extend(before);
                continue;
            }
            let id = change.new_id(row)?;
            let names = vindex.columns.iter();
            let after = names.map(|it| match change.new_value(row, it) {
                Some(value) => value,
                None => self.old_value(row, it),
            });
            let after = entry(statement, vindex, &after.collect::<Vec<_>>(), &id)?;
            if before == after {
                changes.kept.extend(before.and_then(|mut it| it.pop()))
            } else {
                changes.gone.extend(before);
                changes.leaving.push(row);
                changes.new.extend(after);
            }
        }
        Ok(changes)
    }

    /// The keyspace ids whose lookup entries stay, as other rows have the same value. Extra entries are harmless.
    fn kept(&self) -> Result<BTreeSet<Vec<u8>>, Refusal> {
        let LookupUpdate { change, vindex, .. } = self;
        let mut kept = BTreeSet::new();
        if change.is_told_apart_by(&vindex.columns) {
            return Ok(kept);
        }
        let first = &vindex.columns[0];
        let values = self.rows.iter().map(|it| self.old_value(it, first));
        let values: BTreeSet<&[u8]> = values.collect();
        for row in change.others(first, &values, &vindex.columns, self.rows)? {
            let id = change.id(&row)?;
            let values: Vec<_> = row.more.iter().map(Vec::as_slice).collect();
            let entry = entry(change.statement, vindex, &values, &id)?;
            kept.extend(entry.and_then(|mut it| it.pop()));
        }
        Ok(kept)
    }
}
