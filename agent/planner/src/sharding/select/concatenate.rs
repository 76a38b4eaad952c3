//! Splits a query into one statement for each replica set, which reads only the shards of that set.

use vt_sql::syntax::NodeKind;

use super::scan::shards_by_set;
use super::target::Target;
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;

/// One statement for each replica set that has shards of `anchor`. All other tables must be in the same shards as it.
pub fn parts(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    anchor: &RoutedTable<'_>,
) -> Result<Vec<Part>, Refusal> {
    let part = |shards: Vec<usize>| {
        let own = restricted(all, &shards);
        Target::of(&own).part(statement, &own, None)
    };
    shards_by_set(anchor).into_values().map(part).collect()
}

/// Copies the tables, with each sharded one restricted to `shards`.
pub fn restricted<'a>(all: &[RoutedTable<'a>], shards: &[usize]) -> Vec<RoutedTable<'a>> {
    let mut own = all.to_vec();
    for table in own.iter_mut().filter(|it| !it.is_copied) {
        table.shards = shards.to_vec();
    }
    own
}

/// The only table of a query that has no ORDER BY or LIMIT, and computes each result row from one table row. Unlike a
/// [`super::listing::Listing`], the query may lock its rows and call any function.
pub fn scanned_table<'s, 'a>(
    statement: &Statement<'_>,
    all: &'s [RoutedTable<'a>],
) -> Option<&'s RoutedTable<'a>> {
    match all {
        [table] if !table.is_copied && is_plain(statement) => Some(table),
        _ => None,
    }
}

fn is_plain(statement: &Statement<'_>) -> bool {
    let tree = statement.tree;
    let names = statement.names;
    names.blocks.len() == 1
        && names.tables.len() == 1
        && tree
            .descendants(tree.root())
            .all(|node| match tree.kind(node) {
                NodeKind::Select {
                    distinct,
                    calculates_rows,
                } => !distinct && !calculates_rows,
                NodeKind::Call { function, .. } => !function.is_aggregate(),
                NodeKind::SetOperation { .. }
                | NodeKind::OrderBy
                | NodeKind::GroupBy { .. }
                | NodeKind::Having
                | NodeKind::UserVariable
                | NodeKind::Limit { .. }
                | NodeKind::Into
                | NodeKind::Over
                | NodeKind::NextValues
                | NodeKind::Windows => false,
                _ => true,
            })
}
