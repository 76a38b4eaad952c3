//! Constructs that MySQL evaluates differently on a derived table than on a base table. Each is
//! rewritten to give the same result, or refused.

use vt_sql::{
    splice::Splices,
    syntax::{
        Function, Literal, NodeId, NodeKind, Operator, Test, Tree,
        names::{Block, ConditionPlace},
    },
    value::Form,
};

use super::automatic_keys::avoid_automatic_keys;
use super::columns::ColumnResolver;
use super::listing::{combines_rows, outermost_block};
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::derived::TableColumn;
use crate::sharding::route::whole_groups::{is_same, key_of, own_order};
use crate::sharding::sql::clauses::only_block;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::RoutedTable;

/// Applies all workarounds to a statement that reads a union of shards.
pub fn put_workarounds(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    splices: &mut Splices,
) -> Result<(), Refusal> {
    avoid_automatic_keys(statement, all, splices);
    avoid_subquery_lookups(statement, all, splices);
    avoid_semi_joins_in_outer_joins(statement, splices);
    put_decimals(statement, all, splices);
    put_zero_dates(statement, all, splices);
    sort_after_lateral_joins(statement, splices);
    keep_names_of_repeats(statement, all, splices);
    check_unions(&ColumnResolver { statement, all })?;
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

/// If MySQL turns a subquery in the ON of an outer join into a semi-join of derived tables, it may repeat a row for each
/// match in the subquery.
fn avoid_semi_joins_in_outer_joins(statement: &Statement<'_>, splices: &mut Splices) {
    const SELECT: &[u8] = b"SELECT";
    let Statement { tree, names, .. } = statement;
    let has_outer_join =
        |block: &&Block| block.tables.iter().any(|it| names.table(*it).null_supplied);
    let conditions = names
        .blocks
        .iter()
        .filter(has_outer_join)
        .flat_map(|it| &it.conditions);
    for condition in conditions.filter(|it| it.place != ConditionPlace::Where) {
        let node = tree.bare(condition.node);
        let subquery = match tree.kind(node) {
            NodeKind::Exists => tree.children(node).next(),
            _ => membership(tree, node).filter(|it| !it.1).map(|it| it.0),
        };
        let Some(block) = subquery.and_then(|it| only_block(statement, it)) else {
            continue;
        };
        let word = statement.text(block.node).get(..SELECT.len());
        if word.is_some_and(|it| it.eq_ignore_ascii_case(SELECT))
            && tree.child(block.node, |it| it == NodeKind::Hints).is_none()
        {
            splices.insert(
                tree.span(block.node).start + SELECT.len(),
                " /*+ NO_SEMIJOIN() */ ",
            );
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

/// Refuses ROLLUP with a constant GROUP BY key, or with one value under two names, where the result varies with MySQL's execution plan.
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
        let keys = tree
            .children(group)
            .map(|it| (tree.bare(it), key_of(statement, block, it)));
        let keys = Vec::from_iter(keys);
        let repeats = |(entry, key): &(NodeId, NodeId)| {
            let mut others = keys.iter().filter(|it| entry != key && it.1 != *key);
            others.any(|it| is_same(statement, it.1, *key))
        };
        if keys.iter().any(repeats) {
            return construct(
                "WITH ROLLUP of one value under two names, over several shards; group by it once",
            );
        }
    }
    Ok(())
}

/// Refuses the values of different types that a UNION would convert in another way than on one server.
fn check_unions(resolver: &ColumnResolver<'_, '_>) -> Result<(), Refusal> {
    let tree = resolver.statement.tree;
    let nodes = tree.descendants(tree.root());
    for union in nodes.filter(|it| matches!(tree.kind(*it), NodeKind::SetOperation { .. })) {
        let items = items_of_branches(tree, union);
        for (place, item) in &items {
            let others = || items.iter().filter(|it| it.0 == *place).map(|it| it.1);
            let has_date = |it| has_date(resolver, it, is_in_groups(resolver.statement, *item));
            if is_computed_time(resolver, *item) && others().any(has_date) {
                return construct(
                    "a UNION of a date with an aggregate or a ROLLUP of a TIME column, over several shards; write CAST(... AS DATETIME) around it",
                );
            }
            let kind = resolver.stored(*item).map(|it| it.1.kind);
            let is_average = |it| tree.function(it) == Some(Function::Avg);
            // The length of a number's type pads a BINARY, and that of the bytes cuts an average. Shards widen both.
            let depends_on_length = match kind {
                Some(ColumnKind::FixedBinary(_)) => others().any(|it| is_arithmetic(resolver, it)),
                Some(ColumnKind::Binary) => others().any(is_average),
                _ => false,
            };
            if depends_on_length {
                return construct(
                    "a UNION of a binary string with a computed number, over several shards; write CAST(... AS BINARY(n)) around the number",
                );
            }
        }
    }
    Ok(())
}

/// Whether the node is MIN() or MAX() of a TIME, or a TIME under ROLLUP. Among dates, MySQL adds it to the current date if
/// its plan has a temporary table, and otherwise reads the time's digits as a date.
fn is_computed_time(resolver: &ColumnResolver<'_, '_>, node: NodeId) -> bool {
    let Statement { tree, names, .. } = resolver.statement;
    let rollup = |it| it == NodeKind::GroupBy { rollup: true };
    let value = match (tree.function(node), names.column(node)) {
        (Some(Function::Min | Function::Max | Function::AnyValue), _) => tree.children(node).nth(1),
        (_, Some(column)) => tree
            .child(names.block(column.block).node, rollup)
            .and(Some(node)),
        _ => None,
    };
    let stored = value.and_then(|it| resolver.stored(it));
    stored.is_some_and(|it| it.1.kind == ColumnKind::Time)
}

/// Whether the columns in an expression belong to a block with GROUP BY, for which one server has several plans.
fn is_in_groups(statement: &Statement<'_>, value: NodeId) -> bool {
    let Statement { tree, names, .. } = statement;
    let is_group_by = |it| matches!(it, NodeKind::GroupBy { .. });
    let mut columns = tree.descendants(value).filter_map(|it| names.column(it));
    columns.any(|it| {
        tree.child(names.block(it.block).node, is_group_by)
            .is_some()
    })
}

/// Whether the value is a date or an aggregate of one, or with `may_compute`, a date that is computed from one.
fn has_date(resolver: &ColumnResolver<'_, '_>, value: NodeId, may_compute: bool) -> bool {
    let (statement, tree) = (resolver.statement, resolver.statement.tree);
    let ends_with_date = || {
        statement
            .text(value)
            .to_ascii_uppercase()
            .ends_with(b" DATE)")
    };
    let computes = statement.calls(value, "COALESCE DATE IFNULL")
        || statement.calls(value, "CAST") && ends_with_date()
        || tree.child(value, |it| it == NodeKind::Interval).is_some();
    let is_aggregate = statement.calls(value, "ANY_VALUE MAX MIN");
    let is_inner_date = |it| {
        let it = tree.bare(it);
        (may_compute || tree.kind(it) == NodeKind::Column) && has_date(resolver, it, may_compute)
    };
    resolver.stored(value).is_some_and(|it| it.1.is_date())
        || matches!(
            tree.kind(value),
            NodeKind::Literal(Literal::Date | Literal::Timestamp)
        )
        || (is_aggregate || may_compute && computes) && tree.children(value).any(is_inner_date)
}

fn is_arithmetic(resolver: &ColumnResolver<'_, '_>, node: NodeId) -> bool {
    use Operator::{Add, Divide, DivideWhole, Modulo, Multiply, Subtract};
    let (statement, tree) = (resolver.statement, resolver.statement.tree);
    let is_number = |it| {
        let kind = resolver.stored(it).map(|it| it.1.kind);
        matches!(kind, Some(ColumnKind::Integer { .. } | ColumnKind::Decimal))
    };
    matches!(
        tree.kind(node),
        NodeKind::Operator(Add | Subtract | Multiply | Divide | DivideWhole | Modulo)
    ) || statement.calls(node, "AVG SUM YEAR")
        || statement.calls(node, "MAX MIN") && tree.children(node).skip(1).any(is_number)
}

/// The selected expressions of all branches of a UNION, each with its position in its select list.
pub fn items_of_branches(tree: &Tree, union: NodeId) -> Vec<(usize, NodeId)> {
    let items = |select| {
        let items = tree.items(select, NodeKind::SelectList);
        items.map(|it| value_of(tree, it)).enumerate()
    };
    selects_of(tree, union)
        .into_iter()
        .flat_map(items)
        .collect()
}

/// The SELECTs whose rows a query or a UNION returns, in the order of the text.
pub fn selects_of(tree: &Tree, node: NodeId) -> Vec<NodeId> {
    let (mut selects, mut open) = (Vec::new(), vec![node]);
    while let Some(node) = open.pop() {
        match tree.kind(node) {
            NodeKind::SetOperation { .. } | NodeKind::Subquery | NodeKind::Query => {
                open.extend(tree.children(node))
            }
            NodeKind::Select { .. } => selects.push(node),
            _ => {}
        }
    }
    selects.reverse();
    selects
}
