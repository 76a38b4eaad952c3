//! Plans queries. One server gets the client's text, with each table replaced by its shard or by a
//! union of shards, and computes everything else, from joins to window functions.

pub mod columns;
pub mod concatenate;
pub mod dependent_columns;
pub mod merge_sort;
pub mod pushdown;
pub mod target;
pub mod transfer;
pub mod union_branches;
pub mod union_types;
pub mod vindex_query;
pub mod vindex_table;
pub mod workarounds;

use self::target::Target;
use crate::sharding::context::Statement;
use crate::sharding::plan::Route;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::used;
use crate::sharding::table::RoutedTable;
use crate::syntax::NodeKind;

pub fn route(statement: &Statement<'_>) -> Result<Route, Refusal> {
    let all = used(statement)?;
    if all.is_empty() {
        return Ok(Route::Anywhere);
    }
    check_named_locks(statement, &all)?;
    if let Some(parts) = concatenate::parts(statement, &all, false)? {
        return Ok(Route::Appended(parts));
    }
    Ok(Route::One(Target::of(&all).part(statement, &all, None)?))
}

/// A named lock excludes nobody who asks another server for it.
fn check_named_locks(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Result<(), Refusal> {
    const FUNCTIONS: [&str; 5] = [
        "GET_LOCK",
        "RELEASE_LOCK",
        "RELEASE_ALL_LOCKS",
        "IS_FREE_LOCK",
        "IS_USED_LOCK",
    ];
    let tree = statement.tree;
    let mut sets = all
        .iter()
        .flat_map(|it| it.keyspace.shards)
        .map(|it| it.set);
    let first = sets.next();
    let calls = tree
        .descendants(tree.root())
        .filter(|it| matches!(tree.kind(*it), NodeKind::Call { .. }));
    let mut called = calls
        .filter_map(|it| tree.children(it).next())
        .map(|it| statement.text(it));
    match sets.any(|it| Some(it) != first)
        && called.any(|name| {
            FUNCTIONS
                .iter()
                .any(|it| it.as_bytes().eq_ignore_ascii_case(name))
        }) {
        true => construct(
            "named locks in a query of tables on several replica sets; ask for them without FROM",
        ),
        false => Ok(()),
    }
}
