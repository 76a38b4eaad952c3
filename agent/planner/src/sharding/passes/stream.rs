//! Plans queries whose rows go straight from each replica set to the client. No rows move between
//! servers, so their number is not limited, and a page takes one round trip.

use vt_sql::{splice::Splices, syntax::NodeKind};

use super::pass::{PassOutcome::Unchanged, PassResult, planned};
use crate::sharding::context::Statement;
use crate::sharding::plan::Route;
use crate::sharding::plan::merged::{Form, FoundRows, Merged, Page};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::listing::Listing;
use crate::sharding::select::page_bounds::{self, Bounds};
use crate::sharding::select::scan::shards_by_set;
use crate::sharding::select::{concatenate, hints, merge_sort, short_page};
use crate::sharding::sql::clauses::add_condition;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::RoutedTable;

pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    match route(statement, all)? {
        Some(route) => planned(hints::with_hints(statement, all, route)),
        None => Ok(Unchanged),
    }
}

/// Plans the query as streamed parts. `None` if one server has to compute the result.
fn route<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> Result<Option<Route>, Refusal> {
    let appended = |anchor: &RoutedTable<'_>| match shards_by_set(anchor).len() {
        0 | 1 => Ok(None),
        _ => concatenate::parts(statement, all, anchor).map(|it| Some(Route::Appended(it))),
    };
    if let Some(table) = concatenate::scanned_table(statement, all) {
        return appended(table);
    }
    match Listing::of(statement, all).filter(has_the_same_types_in_all_sets) {
        Some(listing) if listing.order.is_none() && listing.limit.is_none() => {
            appended(listing.anchor)
        }
        Some(listing) if !statement.catalog.is_inner_query() => {
            Ok(merged(&listing)?.map(Route::Merged))
        }
        _ => Ok(None),
    }
}

/// Whether the result has the same column types on every replica set, as a prepared statement's binary rows need. An
/// expression may have another type over a union than over one shard's table.
fn has_the_same_types_in_all_sets(listing: &Listing<'_, '_>) -> bool {
    let tree = listing.statement.tree;
    let sets = shards_by_set(listing.anchor);
    let unions = sets.values().filter(|it| it.len() > 1).count();
    let is_computed = |item| {
        let kind = tree.kind(value_of(tree, item));
        !matches!(
            kind,
            NodeKind::Column | NodeKind::Star | NodeKind::Literal(_)
        )
    };
    unions == 0 || unions == sets.len() || !tree.children(listing.list).any(is_computed)
}

fn merged(listing: &Listing<'_, '_>) -> Result<Option<Merged>, Refusal> {
    let statement = listing.statement;
    let has_several_sets = shards_by_set(listing.anchor).len() > 1;
    let mut splices = Splices::default();
    let mut keys = Vec::new();
    if has_several_sets && listing.order.is_some() {
        match merge_sort::put_keys(listing, &mut splices) {
            Some(found) => keys = found,
            None => return Ok(None),
        }
    }
    // Do not stream an unsorted page with dates: the router detects zero dates only through the sort key.
    if has_several_sets && listing.order.is_none() && !merge_sort::page_dates(listing).is_empty() {
        return Ok(None);
    }
    let bounds = page_bounds::find(listing)?;
    if bounds.is_none()
        && let Some(merged) = with_short_pages(listing, &keys, splices.clone())?
    {
        return Ok(Some(merged));
    }
    let skipped = match bounds {
        Some(Bounds { condition, skipped }) => {
            add_condition(
                listing.statement.tree,
                listing.block.node,
                condition.as_bytes(),
                &mut splices,
            );
            skipped
        }
        None if has_several_sets => 0,
        None => return Ok(None),
    };
    let page = listing.limit.map(|(node, page)| {
        let offset = page.offset - skipped;
        let page = Page { offset, ..page };
        splices.replace(statement.tree.span(node), format!("LIMIT {}", page.end()));
        page
    });
    // The rewritten SQL has the same tables in the same order, so their routing is still valid.
    let parts = statement.reparse(&splices.apply(statement.sql).bytes, |it| {
        concatenate::parts(it, listing.all, listing.anchor)
    })?;
    Ok(Some(Merged {
        parts,
        keys,
        page,
        found_rows: FoundRows::Read { skipped },
        rows_per_shard: None,
    }))
}

/// The plan in which each shard sends only about its share of the page. `splices` add the sort key, if there are `keys`.
fn with_short_pages(
    listing: &Listing<'_, '_>,
    keys: &[(Form, bool)],
    mut splices: Splices,
) -> Result<Option<Merged>, Refusal> {
    let (Some(rows), Some((node, page))) = (short_page::rows_per_shard(listing), listing.limit)
    else {
        return Ok(None);
    };
    let (statement, tree) = (listing.statement, listing.statement.tree);
    if keys.is_empty() {
        splices.insert(tree.span(listing.list).end, ", _binary'|' AS `vt order`");
    }
    splices.replace(tree.span(node), format!("LIMIT {}", page.end()));
    let parts = statement.reparse(&splices.apply(statement.sql).bytes, |it| {
        short_page::parts(it, listing, rows)
    })?;
    Ok(parts.map(|parts| Merged {
        keys: keys.to_vec(),
        page: Some(page),
        rows_per_shard: Some(rows),
        ..Merged::in_turn(parts)
    }))
}
