//! INSERT .. SELECT whose rows stay in their shard, because the sharding key is copied from a table with the same
//! vindex. Each shard runs the statement itself, and no row passes through the router.

use vt_sql::{
    IgnoreCase,
    splice::{qualified, quoted},
};
use vt_vschema::TableVindex;

use super::duplicate_key::may_be_elsewhere;
use super::pass::{PassOutcome::Unchanged, PassResult, planned};
use super::{insert_select, keys_of_insert, sequence};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::dml::insert::{Insert, with_steps};
use crate::sharding::dml::insert_source::{SourceColumn, SourceQuery};
use crate::sharding::plan::Answer;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::route::unit::{Unit, is_sharded_by};
use crate::sharding::select::target::Target;
use crate::sharding::table::{self, RoutedTable};

/// Runs INSERT .. SELECT inside each shard, unless rows may belong in another shard or need the router's help.
pub fn run(insert: &Insert<'_, '_>) -> PassResult {
    if !insert.spreads_query() || keys_of_insert::needs_rows(insert)? {
        return Ok(Unchanged);
    }
    let (Some(source), [primary]) = (SourceQuery::of(insert), &insert.vschema.vindexes[..]) else {
        return Ok(Unchanged);
    };
    let Some(keys) = copied_keys(source, primary) else {
        return Ok(Unchanged);
    };
    let are_integers = keys
        .iter()
        .all(|(from, to)| is_integer(from.column) && is_integer(to));
    if let ([shard], [_], true, None) = (
        &keys[0].0.table.shards[..],
        &keys[..],
        are_integers && keeps_values(keys[0].0.column, keys[0].1),
        insert.table.sequence(insert.statement),
    ) {
        return planned(insert.whole(*shard)?);
    }
    // Shards can apply DISTINCT alone only with integer keys: strings that it treats as equal may be in different
    // shards.
    if source.is_distinct() && !are_integers
        || !keys.iter().all(|(from, to)| keeps_values(from.column, to))
    {
        return Ok(Unchanged);
    }
    let Some(unit) = unit(source) else {
        return Ok(Unchanged);
    };
    if insert.check_duplicates().is_err()
        || may_be_elsewhere(insert, None)?
        || may_need_numbers(source, primary)?
    {
        return Ok(Unchanged);
    }
    if unit.anchor.shards.len() > 1 && table::reads_snapshot(insert.statement, insert.all) {
        return insert_select::at_once_or_locked(insert);
    }
    sequence::raise_afterwards(insert.statement, insert.table);
    let parts = unit.anchor.shards.iter().map(|shard| {
        let mut here: Vec<RoutedTable<'_>> = insert.all.to_vec();
        for table in here.iter_mut().filter(|it| !it.is_copied) {
            table.shards = vec![*shard];
        }
        Target::at(&insert.table.keyspace, *shard).part(insert.statement, &here, Some(*shard))
    });
    planned(with_steps(Vec::new(), parts.collect::<Result<_, _>>()?))
}

/// Each column of the target's sharding key with its source, if those are the key of one table with the same vindex.
fn copied_keys<'s, 'a>(
    source: SourceQuery<'s, 'a>,
    primary: &TableVindex,
) -> Option<Vec<(SourceColumn<'s, 'a>, &'a Column)>> {
    let Insert {
        statement, table, ..
    } = source.insert;
    let pair = |name: &String| {
        Some((
            source.copied_into(name)?,
            table.column(statement, name.as_bytes())?,
        ))
    };
    let keys: Vec<_> = primary.columns.iter().map(pair).collect::<Option<_>>()?;
    let first = keys.first()?.0.table;
    let other = first.table?.primary()?;
    let is_alike = first.keyspace.name == table.keyspace.name
        && !first.is_copied
        && first.table?.pinned.is_none()
        && other.vindex.function().is_some()
        && other.vindex.function() == primary.vindex.function()
        && other.columns.len() == keys.len()
        && keys.iter().zip(&other.columns).all(|((from, _), name)| {
            from.table.id == first.id && from.column.name.eq_ignore_case(name)
        });
    is_alike.then_some(keys)
}

fn is_integer(column: &Column) -> bool {
    matches!(column.kind, ColumnKind::Integer { .. })
}

/// Whether every value of `from` fits `to`. Otherwise IGNORE or non-strict mode could store a value that belongs in
/// another shard.
fn keeps_values(from: &Column, to: &Column) -> bool {
    let fits = match (from.kind, to.kind) {
        (
            ColumnKind::Integer {
                min: low,
                max: high,
            },
            ColumnKind::Integer { min, max },
        ) => min <= low && high <= max,
        _ => {
            from.kind.is_string()
                && from.definition == to.definition
                && from.collation == to.collation
        }
    };
    fits && (to.is_nullable || !from.is_nullable)
}

/// The query's tables, if each shard can compute its own part of the rows.
fn unit<'s, 'a>(source: SourceQuery<'s, 'a>) -> Option<Unit<'s, 'a>> {
    let Insert { statement, all, .. } = source.insert;
    let unit = Unit::of(statement, all, source.block, source.order())?;
    let has_whole_groups = source.groups().is_none_or(|groups| {
        groups
            .iter()
            .any(|it| is_sharded_by(statement, all, source.block, *it))
    });
    // Require that the query's tables and the target are all the tables: ON DUPLICATE KEY UPDATE may read others.
    let has_all_tables = unit.tables.len() + 1 == all.len();
    (has_whole_groups && has_all_tables && source.is_divisible()).then_some(unit)
}

/// Whether a row may have NULL or 0 in a column that then needs a generated id: from the sequence, or for the sharding
/// key.
fn may_need_numbers(source: SourceQuery<'_, '_>, primary: &TableVindex) -> Result<bool, Refusal> {
    let Insert {
        statement, table, ..
    } = source.insert;
    let is_numbered = |column: &&Column| {
        let is_it = |name: &String| name.eq_ignore_case(&column.name);
        column.is_numbered && primary.columns.iter().any(is_it)
            || table
                .sequence(statement)
                .is_some_and(|(_, column)| is_it(&column))
    };
    for target in table.columns(statement).iter().filter(is_numbered) {
        let Some(from) = source.copied_into(&target.name) else {
            return Ok(true);
        };
        // Only a primary key source is checked for such values: it has no NULL, and its index makes finding 0 cheap.
        let key = table::keys(statement, from.table)?.primary();
        let is_key = key.is_some_and(|it| it.has(&from.column.name))
            && (from.column.is_numbered || key.is_some_and(|it| it.columns.len() == 1));
        if !is_key
            || !is_integer(from.column)
            || !keeps_values(from.column, target)
            || has_zero(source, from)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_zero(source: SourceQuery<'_, '_>, from: SourceColumn<'_, '_>) -> Result<bool, Refusal> {
    let name = quoted(from.column.name.as_bytes());
    let table = qualified(from.table.keyspace.name, &from.table.name);
    let sql = [
        b"SELECT ",
        &name[..],
        b" FROM ",
        &table,
        b" WHERE ",
        &name,
        b" = 0 FOR SHARE",
    ];
    let item = Item::Stored(from.column.name.clone(), from.column.form.clone());
    let answer = source
        .insert
        .statement
        .questions
        .attempt(Query::new(sql.concat(), vec![item]))?;
    Ok(*answer != Answer::Rows(Vec::new()))
}
