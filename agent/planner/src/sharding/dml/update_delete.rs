//! UPDATE and DELETE: one statement if one server has all affected rows, one for each shard if the
//! shards are independent, and otherwise by primary key.

use vt_sql::{
    Span,
    splice::qualified,
    syntax::{
        NodeId, NodeKind,
        names::{Source, TableUse, Value},
    },
};

use super::by_key::{assigned, is_joined};
use super::find_first::reads_other_shards;
use super::{by_key, find_first, lookup_writes, move_rows, reference_tables, sequence};
use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route};
use crate::sharding::refusal::Refusal;
use crate::sharding::route::joins::follow_joins;
use crate::sharding::route::used;
use crate::sharding::select::target::Target;
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::sql::literal::Key;
use crate::sharding::table::{RoutedTable, facts};

pub fn route(statement: &Statement<'_>) -> Result<Route, Refusal> {
    let all = used(statement)?;
    if all.is_empty() {
        return Ok(Route::Anywhere);
    }
    let changed = |it: &&RoutedTable<'_>| statement.names.table(it.id).changes;
    let changed: Vec<&RoutedTable<'_>> = all.iter().filter(changed).collect();
    for table in &changed {
        sequence::follow_update(statement, table);
    }
    if let Some(copied) = changed.iter().find(|it| it.is_copied) {
        return reference_tables::change(statement, &all, &changed, copied);
    }
    let mut is_followed = false;
    for used in &changed {
        let moves = !statement.handled.places && sets_key(statement, used)?;
        let leads = !statement.handled.lookups && lookup_writes::is_affected(statement, used);
        match (moves, leads, changed.len()) {
            (false, false, _) => {}
            (true, _, 1) => return move_rows::change(statement, &all, used),
            (false, true, 1) => return lookup_writes::change(statement, &all, used),
            // Each table by itself, in its turn.
            _ => is_followed = true,
        }
    }
    match is_followed {
        true => by_key::route(statement, &all, &changed),
        false => in_place(statement, &all, &changed),
    }
}

/// A statement that moves no row and changes no lookup.
fn in_place(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    changed: &[&RoutedTable<'_>],
) -> Result<Route, Refusal> {
    if let Some(target) = one_server(all, changed) {
        if reads_other_shards(all, target.set)
            && let Some(route) = find_first::route(statement, all, changed)?
        {
            return Ok(route);
        }
        return Ok(Route::One(part(statement, target, all)?));
    }
    let shards = for_each_shard(statement, all, changed);
    let is_better_found_first = match &shards {
        Some(shards) => shards
            .iter()
            .any(|(target, here)| reads_other_shards(here, target.set)),
        None => has_subquery(statement.tree, statement.tree.root()),
    };
    if is_better_found_first && let Some(route) = find_first::route(statement, all, changed)? {
        return Ok(route);
    }
    let Some(shards) = shards else {
        return by_key::route(statement, all, changed);
    };
    let parts = shards
        .into_iter()
        .map(|(target, here)| part(statement, target, &here));
    Ok(Route::Each(parts.collect::<Result<_, _>>()?))
}

/// MySQL lets no subquery read the table that a statement changes, except through a derived table. A union of shards is one, so no
/// server would object.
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
        Some((
            (keyspace.name, name.name_of(sql)),
            table.alias.unwrap_or(name).name_of(sql),
        ))
    };
    let is_insert = matches!(tree.kind(tree.root()), NodeKind::Insert { .. });
    if is_insert
        && tree
            .child(tree.root(), |it| it == NodeKind::Query)
            .is_some()
    {
        return Ok(());
    }
    let is_derived = |table: &TableUse| {
        tree.descendants(tree.root()).any(|it| {
            matches!(
                tree.kind(it),
                NodeKind::Derived { .. } | NodeKind::CommonTable
            ) && tree.span(it).contains(tree.span(table.node))
        })
    };
    for target in names.tables.iter().filter(|it| it.changes) {
        let Some((name, alias)) = stored(target) else {
            continue;
        };
        // An unsharded table stays as it is, and its server objects.
        if catalog
            .keyspace(Some(name.0.as_bytes()))
            .is_some_and(|it| it.vschema.is_none())
        {
            continue;
        }
        let is_same = |it: &TableUse| {
            stored(it).is_some_and(|it| it.0 == name && (!is_insert || it.1 == alias))
        };
        if names
            .tables
            .iter()
            .any(|it| it.block != target.block && is_same(it) && !is_derived(it))
        {
            return Err(Refusal::ReadsTarget(
                String::from_utf8_lossy(&alias).into_owned(),
            ));
        }
    }
    Ok(())
}

/// The server that has all rows that change, each table's in one shard.
fn one_server(all: &[RoutedTable<'_>], changed: &[&RoutedTable<'_>]) -> Option<Target> {
    let mut target: Option<Target> = None;
    for used in changed {
        let [shard] = used.shards[..] else {
            used.shards.is_empty().then_some(())?;
            continue;
        };
        let own = Target::at(&used.keyspace, shard);
        if target.as_ref().is_some_and(|it| it.set != own.set) {
            return None;
        }
        target.get_or_insert(own);
    }
    // No row changes, and a server that has the table says so.
    let any = || {
        changed
            .first()
            .map_or_else(|| Target::of(all), |it| Target::at(&it.keyspace, 0))
    };
    Some(target.unwrap_or_else(any))
}

/// The server and the tables of one text for each shard, where what it does there is what all do together: no limit counts over them, none reads what another one changes,
/// and rows that change together lie together.
fn for_each_shard<'a>(
    statement: &Statement<'_>,
    all: &[RoutedTable<'a>],
    changed: &[&RoutedTable<'_>],
) -> Option<Vec<(Target, Vec<RoutedTable<'a>>)>> {
    let tree = statement.tree;
    let has_limit = tree.child(tree.root(), |it| matches!(it, NodeKind::Limit { .. }));
    let reads_changed = all.iter().any(|read| {
        let mut changed = changed.iter();
        changed.any(|it| it.id != read.id && it.name == read.name)
    });
    if has_limit.is_some() || reads_changed {
        return None;
    }
    let is_changed = |used: &RoutedTable<'_>| changed.iter().any(|it| it.id == used.id);
    for base in changed {
        let with_shard = |shard: usize| {
            let mut here: Vec<RoutedTable<'a>> = all.to_vec();
            for used in here.iter_mut().filter(|it| it.id == base.id) {
                used.shards = vec![shard];
            }
            follow_joins(statement, &mut here);
            let is_here = |it: &RoutedTable<'_>| it.shards.iter().all(|other| *other == shard);
            let mut others = here.iter().filter(|it| is_changed(it));
            others
                .all(is_here)
                .then(|| (Target::at(&base.keyspace, shard), here))
        };
        let shards = base.shards.iter().map(|shard| with_shard(*shard));
        if let Some(shards) = shards.collect() {
            return Some(shards);
        }
    }
    None
}

/// The whole statement there. The tables that DELETE names in front of FROM follow those behind it.
pub fn part(
    statement: &Statement<'_>,
    target: Target,
    all: &[RoutedTable<'_>],
) -> Result<Part, Refusal> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let mut splices = target.splices(statement, all, None)?;
    let targets = tree.child(tree.root(), |it| it == NodeKind::Targets);
    for node in targets.into_iter().flat_map(|it| tree.children(it)) {
        let parts = tree.children(node).map(|it| tree.span(it));
        let Some(path) = parts.reduce(|first, last| Span::new(first.start, last.end)) else {
            continue;
        };
        let name = tree.children(node).last().unwrap_or(node);
        let name = tree.span(name).name_of(sql);
        let mut plain = all.iter().filter(|it| {
            let table = names.table(it.id);
            table.changes && table.alias.is_none()
        });
        if let Some(used) = plain.find(|it| it.keyspace.is_same_table(&it.name, &name)) {
            let shards = &used.keyspace.shards;
            let own = shards.iter().position(|it| it.schema == target.schema);
            let any = || own.or(shards.iter().position(|it| it.set == target.set));
            if let Some(shard) = used.shards.first().copied().or_else(any) {
                splices.replace(path, qualified(&shards[shard].schema, &used.name));
            }
        }
    }
    Ok(target.spliced(statement, splices))
}

/// Whether a row may have to lie elsewhere afterwards. Refuses a change of columns that other vindexes find rows by.
fn sets_key(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Result<bool, Refusal> {
    let Some(vschema) = used.table else {
        return Ok(false);
    };
    let assigned = assigned(statement, used);
    let find = |column: &String| {
        let mut assigned = assigned.iter();
        assigned.find(|(name, _)| name.eq_ignore_ascii_case(column.as_bytes()))
    };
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

/// Whether the rows have that value already, as in `SET id = 1 .. WHERE id = 1`.
fn is_same(statement: &Statement<'_>, used: &RoutedTable<'_>, column: &str, value: NodeId) -> bool {
    let mut columns = used.columns(statement).iter();
    let Some(kind) = columns.find(|it| it.name.eq_ignore_ascii_case(column)) else {
        return false;
    };
    if sequence::keeps_value(statement, column.as_bytes(), value) && !is_joined(statement, used) {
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
