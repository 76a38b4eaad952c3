//! Constructs that MySQL evaluates differently on a derived table than on a base table. Each is
//! rewritten to give the same result, or refused.

use vt_sql::{
    splice::{Splices, quoted},
    syntax::{Function, Literal, NodeId, NodeKind, Operator, Test, Tree},
    value::Form,
};

use super::automatic_keys::avoid_automatic_keys;
use super::columns::ColumnResolver;
use super::listing::{combines_rows, outermost_block};
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::derived::TableColumn;
use crate::sharding::route::whole_groups::{key_of, own_order};
use crate::sharding::sql::clauses::only_block;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, routed};

/// Applies all workarounds to a statement that reads a union of shards.
pub fn put_workarounds(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    splices: &mut Splices,
) -> Result<(), Refusal> {
    avoid_automatic_keys(statement, all, splices);
    avoid_subquery_lookups(statement, all, splices);
    put_decimals(statement, all, splices);
    put_zero_dates(statement, all, splices);
    sort_after_lateral_joins(statement, splices);
    keep_names_of_repeats(statement, all, splices);
    check_times_among_dates(&ColumnResolver { statement, all })?;
    check_rollups(statement)
}

/// MySQL applies ORDER BY and LIMIT to a derived table before it joins a LATERAL table or JSON_TABLE to it, and so
/// loses rows. With RAND() as a sort key, it sorts only after the join.
fn sort_after_lateral_joins(statement: &Statement<'_>, splices: &mut Splices) {
    let Statement { tree, names, .. } = statement;
    for block in &names.blocks {
        let mut kinds = block
            .tables
            .iter()
            .map(|it| tree.kind(names.table(*it).node));
        let has_limit = tree
            .child(block.query, |it| matches!(it, NodeKind::Limit { .. }))
            .is_some();
        if let Some(order) = own_order(tree, block).filter(|_| has_limit && block.tables.len() > 1)
            && kinds.any(|it| {
                matches!(
                    it,
                    NodeKind::TableFunction | NodeKind::Derived { lateral: true }
                )
            })
        {
            splices.insert(tree.span(order).end, ", RAND() * 0");
        }
    }
}

/// MySQL 8.0.26 may answer IN or NOT IN from an automatic index alone, ignoring the subquery's WHERE and other columns.
/// Wrapping the column in an expression prevents that index.
fn avoid_subquery_lookups(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    splices: &mut Splices,
) {
    let tree = statement.tree;
    let nodes = tree.descendants(tree.root());
    for (node, (subquery, is_negated)) in nodes.filter_map(|it| Some((it, membership(tree, it)?))) {
        let mut conditions = statement.names.blocks.iter().flat_map(|it| &it.conditions);
        let is_semi_join = !is_negated && conditions.any(|it| it.node == node);
        // The test applies to the groups, so it cannot use an index on the union.
        let has_groups =
            only_block(statement, subquery).is_some_and(|it| combines_rows(statement, it));
        let mut inner = tree.descendants(subquery);
        let list = inner.find(|it| tree.kind(*it) == NodeKind::SelectList);
        for value in list
            .iter()
            .flat_map(|it| tree.children(*it))
            .map(|it| value_of(tree, it))
        {
            // Add 0 to a BIT column: in every version, an automatic index on it compares a string by bytes, not as a
            // number.
            if !is_semi_join
                && !has_groups
                && (ColumnResolver { statement, all })
                    .stored(value)
                    .is_some_and(|it| it.1.kind == ColumnKind::Bit)
            {
                splices.insert(tree.span(value).start, "(0 + ");
                splices.insert(tree.span(value).end, ")");
            }
        }
        let list = list.filter(|it| {
            is_negated && tree.children(*it).count() > 1
                || !is_semi_join && filters_union(statement, subquery)
        });
        for value in list
            .into_iter()
            .flat_map(|it| tree.children(it))
            .map(|it| value_of(tree, it))
        {
            let stored = (ColumnResolver { statement, all }).stored(value);
            // Do not wrap ENUM or BIT columns: COALESCE would convert an ENUM to a string, and a BIT to a number.
            if stored.is_some_and(|it| !matches!(it.1.kind, ColumnKind::Named | ColumnKind::Bit)) {
                splices.insert(tree.span(value).start, "COALESCE(");
                splices.insert(tree.span(value).end, ")");
            }
        }
    }
}

/// The subquery of IN or NOT IN, which may also be written `= ANY` and `<> ALL`, and whether the test is negated.
fn membership(tree: &Tree, node: NodeId) -> Option<(NodeId, bool)> {
    let right = tree.children(node).last()?;
    let is_negated = match (tree.kind(node), tree.kind(right)) {
        (NodeKind::In { negated }, NodeKind::Subquery) => return Some((right, negated)),
        (NodeKind::Operator(Operator::Equal), NodeKind::Quantified { all: false }) => false,
        (NodeKind::Operator(Operator::NotEqual), NodeKind::Quantified { all: true }) => true,
        _ => return None,
    };
    Some((tree.children(right).next()?, is_negated))
}

/// Whether a plain subquery of one table has a condition that the branches of its union may not have applied.
fn filters_union(statement: &Statement<'_>, subquery: NodeId) -> bool {
    let Statement { tree, names, .. } = statement;
    let block = only_block(statement, subquery).filter(|it| {
        it.tables.len() == 1 && own_order(tree, it).is_none() && !combines_rows(statement, it)
    });
    let filter = block.and_then(|it| tree.child(it.node, |it| it == NodeKind::Where));
    let mut nodes = filter.into_iter().flat_map(|it| tree.descendants(it));
    nodes.any(|it| {
        tree.kind(it) == NodeKind::Subquery
            || names.column(it).is_some_and(|it| names.is_correlated(it))
    })
}

/// If a derived table's date constant is selected twice, MySQL may give both columns the second name.
fn keep_names_of_repeats(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    splices: &mut Splices,
) {
    let tree = statement.tree;
    let is_date = |it| {
        matches!(
            tree.kind(it),
            NodeKind::Literal(Literal::Date | Literal::Time | Literal::Timestamp)
        )
    };
    let Some(block) =
        outermost_block(statement).filter(|_| tree.descendants(tree.root()).any(is_date))
    else {
        return;
    };
    let mut seen = Vec::new();
    for item in tree.items(block.node, NodeKind::SelectList) {
        let value = value_of(tree, item);
        let column = TableColumn::of(statement, value);
        let Some(column) = column.filter(|it| it.stored(statement, all).is_none()) else {
            continue;
        };
        if seen.contains(&column) && tree.kind(item) == NodeKind::Aliased {
            splices.insert(tree.span(value).start, "COALESCE(");
            splices.insert(tree.span(value).end, ")");
        }
        seen.push(column);
    }
}

/// Casts BIGINT UNSIGNED in `> ALL (..)`: if it is nullable, as in a union, MySQL reads values from 2^63 as negative.
fn put_decimals(statement: &Statement<'_>, all: &[RoutedTable<'_>], splices: &mut Splices) {
    let tree = statement.tree;
    let nodes = tree.descendants(tree.root());
    let comparisons = nodes.filter(|it| membership(tree, *it).is_none());
    let sides = comparisons.flat_map(|it| tree.children(it));
    for node in sides.filter(|it| matches!(tree.kind(*it), NodeKind::Quantified { .. })) {
        let mut inner = tree.descendants(node);
        let list = inner.find(|it| tree.kind(*it) == NodeKind::SelectList);
        let Some(item) = list.and_then(|it| tree.children(it).next()) else {
            continue;
        };
        let value = value_of(tree, item);
        let Some((table, column)) = (ColumnResolver { statement, all }).stored(value) else {
            continue;
        };
        // An unsharded server has the same bug if the column is nullable, so that case is left alone.
        let is_nullable =
            column.default.as_deref() == Some("NULL") || statement.names.table(table).null_supplied;
        let is_wide =
            matches!(column.kind, ColumnKind::Integer { max, .. } if max > i64::MAX.into());
        if is_wide && !is_nullable {
            splices.insert(tree.span(value).start, "CAST(");
            splices.insert(tree.span(value).end, " AS DECIMAL(20))");
        }
    }
}

/// In WHERE, `day IS NULL` matches 0000-00-00 only if the column is NOT NULL, which a union's column never is.
fn put_zero_dates(statement: &Statement<'_>, all: &[RoutedTable<'_>], splices: &mut Splices) {
    let tree = statement.tree;
    let nodes = tree.descendants(tree.root());
    let mut conditions: Vec<_> = nodes
        .filter(|it| tree.kind(*it) == NodeKind::Where)
        .collect();
    while let Some(node) = conditions.pop() {
        match tree.kind(node) {
            NodeKind::Where
            | NodeKind::Parentheses
            | NodeKind::Operator(Operator::And | Operator::Or) => {
                conditions.extend(tree.children(node));
            }
            NodeKind::Is {
                test: Test::Null,
                negated: false,
            } => {
                let has_zeros = |value: &NodeId| {
                    let stored = (ColumnResolver { statement, all }).stored(*value);
                    stored.is_some_and(|(_, it)| {
                        !it.is_nullable && matches!(it.form, Form::Date | Form::DateTime)
                    })
                };
                if let Some(value) = tree.children(node).next().filter(has_zeros) {
                    splices.insert(tree.span(value).start, "NULLIF(");
                    splices.insert(tree.span(value).end, " + 0, 0)");
                }
            }
            _ => {}
        }
    }
}

/// Refuses ROLLUP with a constant GROUP BY key, where the result varies with MySQL's execution plan.
fn check_rollups(statement: &Statement<'_>) -> Result<(), Refusal> {
    let tree = statement.tree;
    for block in &statement.names.blocks {
        let Some(group) = tree.child(block.node, |it| it == NodeKind::GroupBy { rollup: true })
        else {
            continue;
        };
        let is_constant = |node| {
            let mut parts = tree.descendants(key_of(statement, block, node));
            !parts.any(|it| matches!(tree.kind(it), NodeKind::Column | NodeKind::Star))
        };
        if tree.children(group).any(is_constant) {
            return construct(
                "WITH ROLLUP of a constant, over several shards; leave it out of GROUP BY",
            );
        }
    }
    Ok(())
}

/// Puts each UNION branch with ROLLUP into a derived table: its total rows would vary with MySQL's execution plan.
pub fn with_derived_rollups(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<Vec<u8>> {
    let (tree, mut splices) = (statement.tree, Splices::default());
    for block in &statement.names.blocks {
        let has_rollup = tree.child(block.node, |it| it == NodeKind::GroupBy { rollup: true });
        // MySQL takes a derived table for empty if a key of its base table finds no row, and so would lose the total.
        let is_whole =
            |it: &_| routed(all, *it).is_some_and(|it| it.is_copied || it.shards.len() == 1);
        if has_rollup.is_none()
            || block.tables.iter().all(is_whole)
            || tree.children(block.query).any(|it| it == block.node)
        {
            continue;
        }
        let items = Vec::from_iter(tree.items(block.node, NodeKind::SelectList));
        let name = |item: &NodeId| match (tree.kind(*item), tree.children(*item).last()) {
            (NodeKind::Aliased | NodeKind::Column, Some(name)) => {
                tree.span(name).name_of(statement.sql).into_owned()
            }
            _ => statement.text(*item).to_vec(),
        };
        // A derived table's names must be short and differ, so it numbers its columns.
        let numbers = Vec::from_iter((0..items.len()).map(|it| format!("c{it}")));
        let named = items.iter().zip(&numbers);
        let list = named.map(|(item, it)| [it.as_bytes(), b" AS ", &quoted(&name(item))].concat());
        let (list, names) = if items.iter().any(|it| tree.kind(*it) == NodeKind::Star) {
            (b"*".to_vec(), String::new())
        } else {
            let names = format!(" ({})", numbers.join(", "));
            (Vec::from_iter(list).join(&b", "[..]), names)
        };
        let span = tree.span(block.node);
        splices.insert(span.start, [b"SELECT ", &list[..], b" FROM ("].concat());
        splices.insert(span.end, format!(") AS branch{names}"));
    }
    (!splices.is_empty()).then(|| splices.apply(statement.sql).bytes)
}

/// Refuses a UNION of a date with MIN() or MAX() of a TIME. MySQL adds the time to the current date if its plan has a
/// temporary table, and otherwise reads the time's digits as a date.
fn check_times_among_dates(resolver: &ColumnResolver<'_, '_>) -> Result<(), Refusal> {
    let tree = resolver.statement.tree;
    let argument = |node: NodeId| match tree.kind(node) {
        NodeKind::Call {
            function: Function::Min | Function::Max | Function::AnyValue,
            ..
        } => tree.children(node).nth(1),
        _ => None,
    };
    let is_time = |node| {
        argument(node)
            .and_then(|it| resolver.stored(it))
            .is_some_and(|it| it.1.kind == ColumnKind::Time)
    };
    let is_date = |node| {
        let stored = resolver.stored(argument(node).unwrap_or(node));
        stored.is_some_and(|it| it.1.is_date())
            || matches!(
                tree.kind(node),
                NodeKind::Literal(Literal::Date | Literal::Timestamp)
            )
    };
    let nodes = tree.descendants(tree.root());
    for union in nodes.filter(|it| matches!(tree.kind(*it), NodeKind::SetOperation { .. })) {
        let items = items_of_branches(tree, union);
        let has_date = |place| items.iter().any(|it| it.0 == place && is_date(it.1));
        if items.iter().any(|it| is_time(it.1) && has_date(it.0)) {
            return construct(
                "a UNION of a date with an aggregate of a TIME column, over several shards; write CAST(... AS DATETIME) around the aggregate",
            );
        }
    }
    Ok(())
}

/// The selected expressions of all branches of a UNION, each with its position in its select list.
pub fn items_of_branches(tree: &Tree, union: NodeId) -> Vec<(usize, NodeId)> {
    let (mut items, mut open) = (Vec::new(), vec![union]);
    while let Some(node) = open.pop() {
        match tree.kind(node) {
            NodeKind::SetOperation { .. } | NodeKind::Subquery | NodeKind::Query => {
                open.extend(tree.children(node))
            }
            NodeKind::Select { .. } => items.extend(
                tree.items(node, NodeKind::SelectList)
                    .map(|it| value_of(tree, it))
                    .enumerate(),
            ),
            _ => {}
        }
    }
    items
}
