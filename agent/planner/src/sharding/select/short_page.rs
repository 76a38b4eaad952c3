//! Reads a sorted page without asking each shard for a whole page. Hashing spreads rows evenly, so each of n shards has
//! about 1/n of the page, and sends only a little more than that. The router checks that this was enough (see
//! [`crate::sharding::ShortPage`]), and otherwise runs the query again with whole pages.

use super::concatenate::restricted;
use super::listing::Listing;
use super::pushdown::push_short_page;
use super::scan::shards_by_set;
use super::target::Target;
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::refusal::Refusal;

/// The router holds the page until it has checked it. Longer pages have `page_bounds`.
const PAGE_ROWS_MAX: u64 = 1_000;
/// The check costs about as much as reading this many rows.
const SAVED_ROWS_MIN: u64 = 64;

/// How many of its first rows a shard must send, so that the first `count` rows of all shards are nearly always among
/// them: its share, and three standard deviations.
pub fn rows_to_send(count: u64, shards: usize) -> u64 {
    let share = count as f64 / shards.max(1) as f64;
    ((share + 3.0 * share.sqrt() + 3.0).ceil() as u64).min(count)
}

/// The LIMIT for each shard. `None` if the shards should send whole pages.
pub fn rows_per_shard(listing: &Listing<'_, '_>) -> Option<u64> {
    let (catalog, shards) = (listing.statement.catalog, listing.anchor.shards.len());
    let count = listing.order.and(listing.limit)?.1.end();
    let are_unions = shards_by_set(listing.anchor)
        .values()
        .all(|it| it.len() > 1);
    if !catalog.may_shorten_pages() || count > PAGE_ROWS_MAX || shards < 2 || !are_unions {
        return None;
    }
    if catalog.key_limits().ignores_costs {
        return Some(count.div_ceil(shards as u64) + 1).filter(|it| *it < count);
    }
    Some(rows_to_send(count, shards)).filter(|it| (count - it) * shards as u64 >= SAVED_ROWS_MIN)
}

/// One statement for each replica set. `statement` is the listing with its sort key as the last column. `None` if the
/// query cannot be pushed down to the shards.
pub fn parts(
    statement: &Statement<'_>,
    listing: &Listing<'_, '_>,
    rows_per_shard: u64,
) -> Result<Option<Vec<Part>>, Refusal> {
    let mut parts = Vec::new();
    for shards in shards_by_set(listing.anchor).into_values() {
        let own = restricted(listing.all, &shards);
        let target = Target::of(&own);
        let Some(splices) = push_short_page(statement, &own, target.set, rows_per_shard) else {
            return Ok(None);
        };
        let tables = own.iter().map(|it| it.id).collect();
        let splices = target.splices_besides(statement, &own, None, (tables, splices))?;
        parts.push(target.spliced(statement, splices));
    }
    Ok(Some(parts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_sends_more_than_its_share_but_never_more_than_the_page() {
        let rows = [1, 10, 20, 50, 1_000].map(|count| rows_to_send(count, 16));
        assert_eq!(rows, [1, 6, 8, 12, 90]);
        assert_eq!(rows_to_send(10, 2), 10);
    }
}
