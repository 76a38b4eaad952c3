//! `MATCH ... AGAINST` over several shards. It needs a table's FULLTEXT index, which a union of shards lacks, so only the
//! shards can evaluate it. Whether a row matches is the same in any shard; its score depends on the shard's other rows.

use vt_sql::syntax::{NodeId, names::Owner};

use crate::directive::Directives;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;

/// Each search of the table, with the condition that the shards apply it in. The others are used for their score.
fn searches(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Vec<(NodeId, Option<NodeId>)> {
    let Statement { tree, index, .. } = statement;
    let is_own = |search: &&NodeId| {
        let column = tree.children(**search).nth(1);
        let column = column.and_then(|it| statement.names.column(it));
        column.is_some_and(|it| it.owner == Owner::Table(table.id))
    };
    let with_filter = |search: &NodeId| {
        let filters = index.filters_of(table.id).filter(|it| it.is_repeatable);
        let mut filters = filters.map(|it| it.condition);
        let filter = filters.find(|it| tree.span(*it).contains(tree.span(*search)));
        (*search, filter)
    };
    let all = index.peculiarities().searches.iter();
    all.filter(is_own).map(with_filter).collect()
}

/// The table's conditions that search it.
pub fn conditions(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Vec<NodeId> {
    let mut all = Vec::from_iter(searches(statement, table).iter().filter_map(|it| it.1));
    all.dedup();
    all
}

/// The searches whose score the statement uses. Fails unless it accepts each shard's own.
pub fn scores(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Result<Vec<NodeId>, Refusal> {
    let all = searches(statement, table).into_iter();
    let all = Vec::from_iter(all.filter(|it| it.1.is_none()).map(|it| it.0));
    if all.is_empty() || Directives::find(statement.sql, statement.options).allow_shard_scores {
        return Ok(all);
    }
    construct(format!(
        "the score of MATCH, or its QUERY EXPANSION, over several shards of {}, because each shard ranks by its own rows; \
         accept that with SELECT /*vt+ ALLOW_SHARD_SCORES */, or use MATCH only as a condition on that table",
        String::from_utf8_lossy(&table.name)
    ))
}
