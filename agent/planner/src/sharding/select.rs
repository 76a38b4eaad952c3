//! Plans queries. One server gets the client's text, with each table replaced by its shard or by a
//! union of shards, and computes everything else, from joins to window functions.

mod automatic_keys;
pub mod columns;
pub mod concatenate;
pub mod constants;
pub mod dependent_columns;
pub mod exists;
pub mod found_rows;
pub mod listing;
mod lists;
pub mod merge_sort;
mod needed_columns;
pub mod page_bounds;
pub mod pushdown;
mod reduce;
pub mod scan;
pub mod skip_locked;
pub mod stream;
pub mod target;
pub mod transfer;
pub mod union_branches;
pub mod union_types;
pub mod vindex_query;
pub mod vindex_table;
pub mod workarounds;

use vt_sql::syntax::NodeKind;

use self::target::Target;
use crate::sharding::context::{Handled, Statement};
use crate::sharding::plan::{Part, Route};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::used;
use crate::sharding::table::RoutedTable;

pub fn route(statement: &Statement<'_>) -> Result<Route, Refusal> {
    let mut all = used(statement)?;
    if all.is_empty() {
        return Ok(Route::Anywhere);
    }
    check_named_locks(statement, &all)?;
    if let Some(text) = constants::with_literals(statement, &all)? {
        return statement.again(&text, Handled::default());
    }
    if reduce::is_spread(&all)
        && let Some(text) = automatic_keys::with_wrapped_items(statement, &all)
    {
        return statement.again(&text, Handled::default());
    }
    if let Some(route) = found_rows::route(statement, &all)? {
        return Ok(route);
    }
    if let Some(text) = exists::with_limits(statement, &all) {
        return statement.again(&text, Handled::default());
    }
    for table in &mut all {
        lists::divide(statement, table);
    }
    let mut route = match stream::route(statement, &all)? {
        Some(route) => route,
        None => {
            if let Some(text) = reduce::reduce(statement, &mut all)? {
                return statement.again(&text, Handled::default());
            }
            Route::One(Target::of(&all).part(statement, &all, None)?)
        }
    };
    if all.iter().any(|it| it.reduction.has_long_list) {
        let hint = |part: &mut Part| lists::skip_index_dives(part, statement.options);
        route.parts_mut().into_iter().for_each(hint);
        statement.change_fetches(hint);
    }
    Ok(route)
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
            "GET_LOCK() or another named-lock function in a query of tables on several replica sets; call it in a SELECT without FROM",
        ),
        false => Ok(()),
    }
}
