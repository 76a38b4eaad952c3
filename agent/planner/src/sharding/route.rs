//! Finds the shards that a statement needs of each table. The result may have too many shards, but
//! never too few.

pub mod conditions;
pub mod derived;
pub mod joins;
pub mod unit;
pub mod whole_groups;

use std::collections::BTreeSet;

use self::joins::follow_joins;
use crate::sharding::catalog::key_scope::loose_column;
use crate::sharding::context::Statement;
use crate::sharding::lookup;
use crate::sharding::plan::Scatter;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;

/// Narrows each table's list of shards to those that the statement can touch.
pub fn narrow<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> Result<(), Refusal> {
    lookup::whole_reads::note_shape(statement);
    for index in 0..all.len() {
        let mut used = all[index].clone();
        limit(statement, all, &mut used);
        all[index] = used;
    }
    follow_joins(statement, all);
    for used in all.iter_mut().filter(|it| it.shards.len() > 1) {
        let shards = used.keyspace.shards;
        let is_there = |it: &usize| !statement.catalog.is_left_out(shards[*it].set);
        // If every shard would be skipped, keep them all, so that the statement fails as usual.
        if used.shards.iter().any(is_there) {
            used.shards.retain(is_there);
        }
    }
    let is_insert = statement.is_insert();
    let scatters = |it: &&RoutedTable<'_>| {
        let gets_rows = is_insert && statement.names.table(it.id).changes;
        it.shards.len() > 1 && !(it.is_narrowed || it.is_copied || gets_rows)
    };
    let mut scatter = statement.questions.scatter.borrow_mut();
    let scatter = scatter.get_or_insert_with(|| {
        let read = all
            .iter()
            .filter(|it| !(it.is_copied || is_insert && statement.names.table(it.id).changes));
        let shards = read.flat_map(|it| it.shards.iter().map(|shard| (it.keyspace.name, *shard)));
        Scatter {
            shards: shards.collect::<BTreeSet<_>>().len(),
            advice: all
                .iter()
                .filter(scatters)
                .find_map(|it| advice(statement, it)),
            is_narrowed: false,
        }
    });
    scatter.is_narrowed |= all
        .iter()
        .any(|it| it.is_narrowed || !it.is_copied && it.shards.len() < it.keyspace.shards.len());
    match all
        .iter()
        .filter(scatters)
        .find(|it| !statement.catalog.may_scatter(it.keyspace.name))
    {
        Some(used) => Err(Refusal::Scatter(
            String::from_utf8_lossy(&used.name).into_owned(),
        )),
        None => Ok(()),
    }
}

fn advice(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Option<String> {
    let name = String::from_utf8_lossy(&table.name);
    if let Some(column) = loose_column(table.table?.primary()?, table.columns(statement)) {
        return Some(format!(
            "give {name}.{} a _bin collation, or the vindex text_xxhash",
            column.name
        ));
    }
    let columns = table.table?.primary()?.columns.iter();
    let columns: Vec<_> = columns.map(|it| format!("{name}.{it}")).collect();
    Some(format!("add a condition on {}", columns.join(" and ")))
}

/// Narrows a table's shards to those that the statement's constants map to.
fn limit(statement: &Statement<'_>, all: &[RoutedTable<'_>], used: &mut RoutedTable<'_>) {
    let Some(table) = used.table else {
        return;
    };
    if let Some(id) = &table.pinned {
        let own = (used.keyspace.owners)(id, &id.next());
        used.shards.retain(|it| own.contains(it));
        return;
    }
    if !used.is_copied && conditions::is_impossible(statement, used) {
        used.shards.clear();
        return;
    }
    for candidate in &table.candidates {
        let vindex = &table.vindexes[candidate.vindex];
        let columns = &vindex.columns[..candidate.column_count];
        let found = match vindex.vindex.function() {
            Some(_) if loose_column(vindex, used.columns(statement)).is_some() => None,
            Some(function) => conditions::shards(statement, all, used, columns, function),
            None => lookup::shards(statement, used, vindex),
        };
        if let Some(found) = found {
            used.is_narrowed = true;
            used.shards.retain(|shard| found.contains(shard));
        }
    }
}
