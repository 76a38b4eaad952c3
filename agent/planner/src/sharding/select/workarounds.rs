//! Constructs that MySQL evaluates differently on a derived table than on a base table. Each is
//! rewritten to give the same result, or refused.

use super::columns::ColumnResolver;
use super::pushdown::key_of;
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::RoutedTable;
use crate::splice::Splices;
use crate::syntax::names::{ColumnName, Value};
use crate::syntax::{NodeId, NodeKind, Operator, Test};
use crate::value::Form;

/// For a statement that reads a union of shards.
pub fn put_workarounds(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    splices: &mut Splices,
) -> Result<(), Refusal> {
    put_sums(statement, all, splices);
    put_decimals(statement, all, splices);
    put_zero_dates(statement, all, splices);
    check_rollups(statement)
}

/// MySQL gives a derived table keys of its own, and in one of numbers it fails to look up a text that is no clean number, though both
/// may be equal. A sum has no key.
fn put_sums(statement: &Statement<'_>, all: &[RoutedTable<'_>], splices: &mut Splices) {
    use ColumnKind::{Bit, Decimal, Double, Float, Named};
    let Statement {
        tree, sql, names, ..
    } = statement;
    let kind = |column: ColumnName| {
        let origin = names.origin(tree, sql, column);
        Some(
            all.iter()
                .find(|it| it.id == origin.table)?
                .column(statement, &origin.name.name_of(sql))?
                .kind,
        )
    };
    for fact in names
        .facts
        .iter()
        .filter(|it| tree.kind(it.condition.node) != NodeKind::Using)
    {
        let Value::Column(other) = fact.value else {
            continue;
        };
        for (own, other) in [(fact.column, other), (other, fact.column)] {
            let misses = match (kind(own), kind(other)) {
                (Some(Bit | Decimal), None) | (Some(Bit), Some(Decimal | Double | Float)) => true,
                (Some(Bit | Decimal | Double | Float), Some(other)) => {
                    other.is_string() || other == Named
                }
                _ => false,
            };
            if misses && own.table != other.table {
                splices.replace(own.name, [own.name.of(sql), b" + 0"].concat());
            }
        }
    }
}

/// Where the column of `> ALL (..)` may be NULL, as those of a union may, MySQL takes the upper half of BIGINT UNSIGNED for negative.
fn put_decimals(statement: &Statement<'_>, all: &[RoutedTable<'_>], splices: &mut Splices) {
    let tree = statement.tree;
    let nodes = tree.descendants(tree.root());
    for node in nodes.filter(|it| matches!(tree.kind(*it), NodeKind::Quantified { .. })) {
        let mut inner = tree.descendants(node);
        let list = inner.find(|it| tree.kind(*it) == NodeKind::SelectList);
        let Some(item) = list.and_then(|it| tree.children(it).next()) else {
            continue;
        };
        let value = value_of(tree, item);
        let Some((table, column)) = (ColumnResolver { statement, all }).stored(value) else {
            continue;
        };
        // One server does the same with a column that may be NULL anyway.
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

/// In WHERE, `day IS NULL` finds 0000-00-00 if the column is NOT NULL. That of a union never is.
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

/// The sums of a constant key get NULL or the constant, and times in a union their date or none, by the server's plan.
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
        if !tree.children(block.query).any(|it| it == block.node) {
            return construct(
                "WITH ROLLUP in a part of UNION, over several shards; write that part as SELECT * FROM (..) AS part",
            );
        }
    }
    Ok(())
}
