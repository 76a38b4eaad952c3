//! `MATCH ... AGAINST` over several shards. It needs a table's FULLTEXT index, which a union of shards lacks, so only the
//! shards can evaluate it. Whether a row matches is the same in any shard; its score depends on the shard's other rows.

use vt_sql::syntax::{NodeId, names::Owner};

use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;

/// Those of the table's `filters` that search it. Fails if the statement searches it anywhere else.
pub fn conditions(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    filters: &[NodeId],
) -> Result<Vec<NodeId>, Refusal> {
    let (tree, mut searching) = (statement.tree, Vec::new());
    for search in &statement.index.peculiarities().searches {
        let column = tree.children(*search).nth(1);
        let column = column.and_then(|it| statement.names.column(it));
        if column.is_none_or(|it| it.owner != Owner::Table(table.id)) {
            continue;
        }
        let Some(filter) = filters
            .iter()
            .find(|it| tree.span(**it).contains(tree.span(*search)))
        else {
            return construct(format!(
                "the score of MATCH, or its QUERY EXPANSION, over several shards of {}, because each shard ranks by its own rows; \
                 use MATCH only as a condition on that table, or add a condition on the sharding column",
                String::from_utf8_lossy(&table.name)
            ));
        };
        searching.push(*filter);
    }
    searching.dedup();
    Ok(searching)
}
