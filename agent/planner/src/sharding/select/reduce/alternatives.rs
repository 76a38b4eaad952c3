//! Derives conditions for single tables from an OR over several. `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` needs
//! only the rows of `a` in which `x` is 1 or 3.

use vt_sql::syntax::{
    NodeId, NodeKind, Operator, Tree,
    names::{Block, ColumnName, ConditionPlace, Owner, TableId, is_repeatable},
};

use crate::sharding::context::Statement;
use crate::sharding::sql::clauses::column_of;
use crate::sharding::table::RoutedTable;

/// Splits an OR into its alternatives, and each of those into its AND operands. Empty if it is not an OR.
fn alternatives(tree: &Tree, condition: NodeId) -> Vec<Vec<NodeId>> {
    fn operands(tree: &Tree, node: NodeId, operator: Operator) -> Vec<NodeId> {
        let node = tree.bare(node);
        if tree.kind(node) == NodeKind::Operator(operator) {
            tree.children(node)
                .flat_map(|it| operands(tree, it, operator))
                .collect()
        } else {
            vec![node]
        }
    }
    if tree.kind(condition) != NodeKind::Operator(Operator::Or) {
        return Vec::new();
    }
    let all = operands(tree, condition, Operator::Or).into_iter();
    all.map(|it| operands(tree, it, Operator::And)).collect()
}

/// The column equalities that occur in every alternative of an OR, each listed in both directions.
pub fn common_equalities(
    statement: &Statement<'_>,
    block: &Block,
    condition: NodeId,
) -> Vec<(ColumnName, ColumnName)> {
    let tree = statement.tree;
    let all = alternatives(tree, condition);
    let is_common = |node: &&NodeId| {
        let has_it = |other: &Vec<NodeId>| {
            other
                .iter()
                .any(|it| statement.text(*it) == statement.text(**node))
        };
        tree.kind(**node) == NodeKind::Operator(Operator::Equal) && all.iter().all(has_it)
    };
    let own = |node| column_of(statement, node).filter(|it| block.tables.contains(&it.table));
    let pairs = all
        .iter()
        .take(1)
        .flatten()
        .filter(is_common)
        .filter_map(|it| {
            let mut sides = tree.children(*it);
            own(sides.next()?).zip(own(sides.next()?))
        });
    pairs
        .flat_map(|(one, other)| [(one, other), (other, one)])
        .collect()
}

/// Gives each table the condition that an OR of its block implies for it.
pub fn add_implied(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) {
    let Statement { tree, names, .. } = statement;
    for table in all
        .iter_mut()
        .filter(|it| !names.table(it.id).null_supplied)
    {
        let conditions = &names.block(names.table(table.id).block).conditions;
        for condition in conditions
            .iter()
            .filter(|it| it.place == ConditionPlace::Where)
        {
            let is_filter = names
                .filters
                .iter()
                .any(|it| it.condition == condition.node);
            let parts = alternatives(tree, condition.node).into_iter().map(|all| {
                let own = all
                    .into_iter()
                    .filter(|it| reads_only(statement, *it, table.id));
                let own: Vec<_> = own
                    .map(|it| [b"(", statement.text(it), b")"].concat())
                    .collect();
                (!own.is_empty()).then(|| own.join(&b" AND "[..]))
            });
            let parts = parts
                .collect::<Option<Vec<_>>>()
                .filter(|it| !it.is_empty() && !is_filter);
            if let Some(parts) = parts {
                for shard in &table.shards {
                    table.reduction.add_own(*shard, parts.join(&b" OR "[..]));
                }
            }
        }
    }
}

fn reads_only(statement: &Statement<'_>, condition: NodeId, table: TableId) -> bool {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let mut columns = tree
        .descendants(condition)
        .filter(|it| tree.kind(*it) == NodeKind::Column);
    is_repeatable(tree, sql, condition)
        && columns.all(|it| {
            names
                .column(it)
                .is_some_and(|it| it.owner == Owner::Table(table))
        })
}
