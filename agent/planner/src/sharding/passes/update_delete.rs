//! UPDATE and DELETE: one statement if one server has all affected rows, one for each shard if the
//! shards are independent, and otherwise by primary key.

use vt_sql::{
    IgnoreCase,
    syntax::{
        NodeId, NodeKind,
        names::{Source, TableUse, Value},
    },
};

use super::lookup_writes;
use super::pass::{PassOutcome::Unchanged, PassResult, nested_writes, planned, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{assigned, is_joined};
use crate::sharding::dml::column_values::keeps_value;
use crate::sharding::dml::in_place::InPlace;
use crate::sharding::dml::joined_rows::rows_of_each;
use crate::sharding::refusal::Refusal;
use crate::sharding::select::hidden_members;
use crate::sharding::sql::literal::Key;
use crate::sharding::table::{RoutedTable, changed, facts};

/// If one of several changed tables has rows to move or lookups to maintain, each table gets statements of its own.
pub fn several_tables(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let mut is_followed = false;
    let are_several = changed(statement, all).count() > 1;
    for table in changed(statement, all).filter(|_| are_several) {
        is_followed |= sets_key(statement, table)? || lookup_writes::is_affected(statement, table);
    }
    if !is_followed {
        return Ok(Unchanged);
    }
    by_key(statement, all)
}

/// Plans a statement whose servers need no rows of other shards.
pub fn local(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    match InPlace::of(statement, all) {
        Some(servers) if !servers.reads_other_shards() && !servers.mixes_snapshots(statement) => {
            planned(servers.route(statement)?)
        }
        _ => Ok(Unchanged),
    }
}

/// Plans an UPDATE or DELETE whose servers read other shards, as unions or as fetched rows.
pub fn with_unions(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    hidden_members::check(statement, all)?;
    match InPlace::of(statement, all) {
        // Its rows could not be found by one query. Locks keep its sources from changing between the shards.
        Some(servers) if servers.mixes_snapshots(statement) => {
            rewritten(statement.source().all_shared())
        }
        Some(servers) => planned(servers.route(statement)?),
        None => Ok(Unchanged),
    }
}

/// The last pass for UPDATE and DELETE: finds the rows of all tables, and then changes them by key.
pub fn by_key(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let found = rows_of_each(statement, all)?;
    let texts = found.iter().map(|(change, rows)| change.by_key(rows));
    let texts = texts.collect::<Result<Vec<_>, _>>()?.into_iter().flatten();
    nested_writes(statement, Vec::new(), texts, Vec::new())
}

/// Returns MySQL's error 1093 if a subquery reads the table being changed. MySQL allows that through a derived table,
/// and a union of shards is one, so it would not raise the error itself.
pub fn check_targets(statement: &Statement<'_>) -> Result<(), Refusal> {
    let Statement {
        tree,
        sql,
        names,
        catalog,
        ..
    } = statement;
    let stored = |table: &TableUse| {
        let Source::Stored { schema, name } = table.source else {
            return None;
        };
        let keyspace = catalog.keyspace(schema.map(|it| it.name_of(sql)).as_deref())?;
        let details = catalog.details(keyspace.name, &name.name_of(sql));
        let base = details.and_then(|it| {
            it.view
                .as_ref()
                .filter(|it| !it.is_read_only)?
                .only_table
                .clone()
        });
        Some((
            (
                keyspace.name,
                base.map_or_else(|| name.name_of(sql), Into::into),
            ),
            table.alias.unwrap_or(name).name_of(sql),
        ))
    };
    let is_insert = statement.is_insert();
    if is_insert
        && tree
            .child(tree.root(), |it| it == NodeKind::Query)
            .is_some()
    {
        return Ok(());
    }
    for target in names.tables.iter().filter(|it| it.changes) {
        let Some((name, alias)) = stored(target) else {
            continue;
        };
        // An unsharded table is not replaced by a union, so MySQL raises the error itself.
        if catalog
            .keyspace(Some(name.0.as_bytes()))
            .is_some_and(|it| it.vschema.is_none())
        {
            continue;
        }
        let is_same = |it: &TableUse| {
            let keyspace = catalog.keyspace(Some(name.0.as_bytes()));
            let are_same =
                |one: &[u8], other: &[u8]| keyspace.is_some_and(|it| it.is_same_table(one, other));
            stored(it).is_some_and(|it| {
                it.0.0 == name.0
                    && are_same(&it.0.1, &name.1)
                    && (!is_insert || are_same(&it.1, &alias))
            })
        };
        if names.tables.iter().any(|it| {
            it.block != target.block && is_same(it) && !is_in_derived_table(statement, it)
        }) {
            return Err(Refusal::ReadsTarget(
                String::from_utf8_lossy(&alias).into_owned(),
            ));
        }
    }
    Ok(())
}

/// Whether the statement may change a row's sharding key. Refuses changes to the columns of other, unowned vindexes.
pub fn sets_key(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Result<bool, Refusal> {
    let Some(vschema) = used.table else {
        return Ok(false);
    };
    let assigned = assigned(statement, used);
    let find = |column: &String| {
        let mut assigned = assigned.iter();
        assigned.find(|(name, _)| name.eq_ignore_case(column))
    };
    // While a column of a vindex is renamed, the statement could set it by its other name.
    let is_missing = |name: &&String| used.column(statement, name.as_bytes()).is_none();
    let mut named = vschema.vindexes.iter().flat_map(|it| &it.columns);
    if let Some(column) = named
        .find(is_missing)
        .filter(|_| !assigned.is_empty() && !used.columns(statement).is_empty())
    {
        return Err(Refusal::Definition(format!(
            "table {} has no column {column}, but its vschema entry names it; if the column is being renamed, try again",
            String::from_utf8_lossy(&used.name)
        )));
    }
    let others = vschema.vindexes.iter().skip(1).filter(|it| !it.is_owned);
    for column in others.flat_map(|it| &it.columns) {
        if find(column).is_some_and(|(_, value)| !is_same(statement, used, column, *value)) {
            return Err(Refusal::KeyChange(column.clone()));
        }
    }
    let Some(primary) = vschema.primary() else {
        return Ok(false);
    };
    let mut keys = primary.columns.iter();
    let changed = keys.find(|column| {
        find(column).is_some_and(|(_, value)| !is_same(statement, used, column, *value))
    });
    match changed {
        Some(column) if primary.vindex.function().is_none() => {
            Err(Refusal::KeyChange(column.clone()))
        }
        changed => Ok(changed.is_some()),
    }
}

/// Whether the matched rows already have `value` in the column, as in `SET id = 1 .. WHERE id = 1`.
fn is_same(statement: &Statement<'_>, used: &RoutedTable<'_>, column: &str, value: NodeId) -> bool {
    let mut columns = used.columns(statement).iter();
    let Some(kind) = columns.find(|it| it.name.eq_ignore_case(column)) else {
        return false;
    };
    if keeps_value(statement, column.as_bytes(), value) && !is_joined(statement, used) {
        return true;
    }
    let new = statement.literals().stored(value, kind.kind);
    let mut facts = facts(statement, used.id, column);
    matches!(new, Key::Integer(_) | Key::Text(_))
        && facts.any(|fact| match fact.value {
            Value::Constant(old) => statement.literals().read(old, kind.kind) == new,
            _ => false,
        })
}

fn is_in_derived_table(statement: &Statement<'_>, table: &TableUse) -> bool {
    let tree = statement.tree;
    tree.descendants(tree.root()).any(|it| {
        matches!(
            tree.kind(it),
            NodeKind::Derived { .. } | NodeKind::CommonTable
        ) && tree.span(it).contains(tree.span(table.node))
    })
}
