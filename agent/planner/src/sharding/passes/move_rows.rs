//! UPDATE of a sharding column. Rows that stay in their shard are updated there; the others are
//! deleted and inserted into their new shard.

use std::collections::BTreeSet;

use vt_sql::{
    IgnoreCase,
    splice::{qualified, quoted},
    syntax::NodeKind,
    value::{Form, is_null},
};
use vt_vschema::vindex::Destination;

use super::lookup_writes::{self, uncounted};
use super::pass::{PassOutcome::Unchanged, PassResult, nested_writes};
use super::update_delete::sets_key;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{Change, MatchedRow};
use crate::sharding::dml::{enum_errors, stored_value};
use crate::sharding::keys::{parents, related::KeyedTable};
use crate::sharding::plan::key_hint::HINT;
use crate::sharding::plan::{StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::key_checks;
use crate::sharding::table;
use crate::sharding::table::{RoutedTable, only_changed, owners};

/// The most rows in one INSERT.
const ROWS_PER_STATEMENT: usize = 1_000;
/// The most different UPDATEs with lookups that are planned in advance. Each asks for its rows, and each answer makes the
/// planner begin again, so their cost is quadratic. More of them are planned one by one, when they run.
const NESTED_UPDATES_MAX: usize = 4;

pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let used = match only_changed(statement, all) {
        Some(used) if sets_key(statement, used)? => used,
        _ => return Ok(Unchanged),
    };
    let change = Change::of(statement, all, used, &|_| true)?;
    let stored = used.columns(statement).iter().filter(|it| !it.is_generated);
    let stored: Vec<&Column> = stored.collect();
    let columns: Vec<String> = stored.iter().map(|it| it.name.clone()).collect();
    let (mut staying, mut moving, mut arrivals) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut departures = BTreeSet::new();
    for row in change.rows(&columns)? {
        let before = change.id(&row)?;
        let after = change.new_id(&row)?;
        let [before, after] = [before, after].map(|it| owners(used, Destination::One(it)));
        if before == after {
            staying.push(row)
        } else {
            arrivals.extend(after);
            departures.extend(before);
            moving.push(row)
        }
    }
    let mut steps = Vec::new();
    if !moving.is_empty() {
        check_table(statement, used)?;
        let first = arrivals.first().copied().unwrap_or_default();
        lock_parents(&change, used, &columns, (&moving, first))?;
        let moved = StepKind::Moved(table::moving_rows(used, &arrivals | &departures));
        steps.push(WriteStep::new(moved, false));
    }
    check_values(&change, used, &stored, &moving)?;
    let table = qualified(used.keyspace.name, &used.name);
    // The pass `change_keys` has seen to the foreign keys of the changed columns. The others stay as they are.
    let has_keys = !moving.is_empty() && {
        let keys = table::keys(statement, used)?;
        !keys.foreign.is_empty() || !keys.referencing.is_empty()
    };
    let hint = if has_keys {
        format!("/*+ {HINT} */ ")
    } else {
        String::new()
    };
    for rows in moving.chunks(ROWS_PER_STATEMENT) {
        let rows: Vec<&MatchedRow<'_>> = rows.iter().collect();
        let condition = change.condition(&rows);
        let sql = [
            b"DELETE ",
            hint.as_bytes(),
            b"FROM ",
            &table[..],
            b" WHERE ",
            &condition,
        ]
        .concat();
        steps.push(WriteStep::new(StepKind::Statement(sql), true));
    }
    let insertions = moving
        .chunks(ROWS_PER_STATEMENT)
        .map(|rows| uncounted(insertion(&change, &stored, (&hint, &table), rows)));
    let mut updates = statement.allowance.collect(change.by_key(&staying)?)?;
    if lookup_writes::is_affected(statement, used)
        && BTreeSet::from_iter(&updates).len() > NESTED_UPDATES_MAX
    {
        steps.extend(
            updates
                .drain(..)
                .map(|it| WriteStep::new(StepKind::Statement(it), true)),
        );
    }
    nested_writes(statement, steps, updates, insertions.collect())
}

/// Locks the parents that the rows keep, so that a DELETE of one does not pass their new shard before they arrive.
fn lock_parents(
    change: &Change<'_, '_>,
    used: &RoutedTable<'_>,
    columns: &[String],
    (moving, near): (&[MatchedRow<'_>], usize),
) -> Result<(), Refusal> {
    let statement = change.statement;
    let Some(table) = KeyedTable::of(statement, used).filter(|_| key_checks::are_on(statement))
    else {
        return Ok(());
    };
    for key in &table.keys()?.foreign {
        let kept = |row: &MatchedRow<'_>| {
            let values = key.columns.iter().map(|name| {
                let place = columns.iter().position(|it| it.eq_ignore_case(name))?;
                let old = Some(&row.more[place]).filter(|it| !is_null(it))?;
                let is_kept = change.new_value(row, name).is_none_or(|it| it == old);
                is_kept.then(|| old.clone())
            });
            values.collect::<Option<Vec<_>>>()
        };
        if !table.is_waived(key)? {
            parents::lock(&table, key, near, moving.iter().filter_map(kept).collect())?;
        }
    }
    Ok(())
}

/// Refuses to move rows where a DELETE and an INSERT would not act as the UPDATE does.
fn check_table(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Result<(), Refusal> {
    let name = String::from_utf8_lossy(&used.name);
    let primary = used.sharding_columns();
    if matches!(statement.kind(), NodeKind::Update { ignore: true, .. }) {
        return construct(format!(
            "an UPDATE IGNORE of {} that would move a row of {name} to another shard, and has a value that does not fit its column; correct that value",
            primary.join(", ")
        ));
    }
    if table::details(statement, used)?.has_triggers() {
        return construct(format!(
            "an UPDATE of {} that would move rows of {name} to other shards, because that would fire its DELETE and INSERT triggers, and no \
             UPDATE trigger; delete the rows and insert them again",
            primary.join(", ")
        ));
    }
    Ok(())
}

/// Refuses to move rows with values that an INSERT would not store unchanged.
fn check_values(
    change: &Change<'_, '_>,
    used: &RoutedTable<'_>,
    stored: &[&Column],
    moving: &[MatchedRow<'_>],
) -> Result<(), Refusal> {
    for (place, column) in stored.iter().enumerate() {
        let kept = moving
            .iter()
            .filter(|it| change.new_value(it, &column.name).is_none());
        let kept = Vec::from_iter(kept);
        if column.is_updated
            && column.form == Form::Timestamp
            && !defaults_to_now(column)
            && !kept.is_empty()
        {
            stored_value::check_unambiguous(change.statement, column, &now(column))?;
        }
        for rows in kept.chunks(ROWS_PER_STATEMENT) {
            enum_errors::check_copy(column, rows.iter().map(|it| &it.more[place][..]), || {
                enum_errors::is_in_rows(change.statement, used, column, &change.condition(rows))
            })?;
        }
        let is_zero = |row: &MatchedRow<'_>| {
            let value = change
                .new_value(row, &column.name)
                .unwrap_or(&row.more[place]);
            value.iter().all(|it| *it == b'0')
        };
        if column.is_numbered
            && !change.statement.modes.zero_is_a_value
            && moving.iter().any(is_zero)
        {
            return construct(format!(
                "moving a row with 0 in its AUTO_INCREMENT column {} to another shard, where it would get a new id; set that column to another value first",
                column.name
            ));
        }
    }
    Ok(())
}

/// The INSERT that stores the moved rows with their updated values.
fn insertion(
    change: &Change<'_, '_>,
    columns: &[&Column],
    (hint, table): (&str, &[u8]),
    rows: &[MatchedRow<'_>],
) -> Vec<u8> {
    let names: Vec<_> = columns
        .iter()
        .map(|it| quoted(it.name.as_bytes()))
        .collect();
    let rows = rows.iter().map(|row| {
        let values = columns.iter().zip(row.more).map(|(column, old)| {
            match change.new_value(row, &column.name) {
                Some(_) if change.sets_default(&column.name) => b"DEFAULT".to_vec(),
                Some(value) => value.to_vec(),
                None if column.is_updated && defaults_to_now(column) => b"DEFAULT".to_vec(),
                None if column.is_updated => now(column),
                None => old.clone(),
            }
        });
        let values: Vec<_> = values.collect();
        [b"(", &values.join(&b", "[..])[..], b")"].concat()
    });
    let rows: Vec<_> = rows.collect();
    [
        b"INSERT ",
        hint.as_bytes(),
        b"INTO ",
        table,
        b" (",
        &names.join(&b", "[..]),
        b") VALUES ",
        &rows.join(&b", "[..]),
    ]
    .concat()
}

/// Whether DEFAULT stores the current instant, as ON UPDATE does. A call of CURRENT_TIMESTAMP gives only the local time.
fn defaults_to_now(column: &Column) -> bool {
    let default = column.default_expression.as_deref();
    column.form == Form::Timestamp && default.is_some_and(|it| it.as_bytes() == now(column))
}

/// CURRENT_TIMESTAMP with the column's fractional precision.
fn now(column: &Column) -> Vec<u8> {
    debug_assert_eq!(column.kind, ColumnKind::DateTime);
    let precision = column
        .definition
        .find('(')
        .map(|at| &column.definition[at..]);
    format!("CURRENT_TIMESTAMP{}", precision.unwrap_or_default()).into_bytes()
}
