//! Single-table queries whose result is the concatenation of each replica set's result. No rows
//! move between servers, so their number is not limited.

use super::target::Target;
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;
use crate::syntax::NodeKind;

/// The texts, if the statement is of that kind. It may have an order only if the rows are merged.
pub fn parts(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    is_merged: bool,
) -> Result<Option<Vec<Part>>, Refusal> {
    let [table] = all else {
        return Ok(None);
    };
    let shards = &table.keyspace.shards;
    let mut sets: Vec<usize> = table.shards.iter().map(|it| shards[*it].set).collect();
    sets.sort_unstable();
    sets.dedup();
    if sets.len() < 2 || table.is_copied || !is_plain(statement, is_merged) {
        return Ok(None);
    }
    let parts = sets.into_iter().map(|set| {
        let here = table.shards.iter().filter(|it| shards[**it].set == set);
        let own = [RoutedTable {
            shards: here.copied().collect(),
            ..table.clone()
        }];
        Target::of(&own).part(statement, &own, None)
    });
    Ok(Some(parts.collect::<Result<_, _>>()?))
}

/// Whether the answer is made row by row.
fn is_plain(statement: &Statement<'_>, is_merged: bool) -> bool {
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
                NodeKind::OrderBy => is_merged,
                NodeKind::SetOperation { .. }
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
