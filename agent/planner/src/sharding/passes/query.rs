//! The short passes for queries. Their work is done in `select`.

use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::plan::Route;
use crate::sharding::refusal::construct;
use crate::sharding::select::target::Target;
use crate::sharding::select::{
    automatic_keys, hidden_members, hints, lists, reduce, repeated_hour, stored_dates,
};
use crate::sharding::table::RoutedTable;

/// Refuses GET_LOCK() and its relatives in a query over several replica sets: a named lock only works on one server.
pub fn named_locks<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    const FUNCTIONS: &str = "GET_LOCK RELEASE_LOCK RELEASE_ALL_LOCKS IS_FREE_LOCK IS_USED_LOCK";
    let tree = statement.tree;
    let mut sets = all
        .iter()
        .flat_map(|it| it.keyspace.shards)
        .map(|it| it.set);
    let first = sets.next();
    let mut nodes = tree.descendants(tree.root());
    if sets.any(|it| Some(it) != first) && nodes.any(|it| statement.calls(it, FUNCTIONS)) {
        construct(
            "GET_LOCK() or another named-lock function in a query of tables on several replica sets; call it in a SELECT without FROM",
        )
    } else {
        Ok(Unchanged)
    }
}

pub fn automatic_keys<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if !reduce::is_spread(all) {
        return Ok(Unchanged);
    }
    rewritten(automatic_keys::with_wrapped_items(statement, all))
}

pub fn lists<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    for table in all {
        lists::divide(statement, table);
    }
    Ok(Unchanged)
}

pub fn stored_dates<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    stored_dates::guard(statement, all);
    Ok(Unchanged)
}

pub fn repeated_hour<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if !reduce::is_spread(all) {
        return Ok(Unchanged);
    }
    rewritten(repeated_hour::with_local_order(statement, all))
}

pub fn reduce<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if reduce::is_spread(all) {
        repeated_hour::check(statement, all)?;
    }
    rewritten(reduce::reduce(statement, all)?)
}

/// The last pass for a query: one server computes the result.
pub fn target<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if reduce::is_spread(all) {
        hidden_members::check(statement, all)?;
    }
    let part = Target::of(all).part(statement, all, None)?;
    planned(hints::with_hints(statement, all, Route::One(part)))
}
