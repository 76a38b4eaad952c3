//! A view's strings have the collation of the session that created it. In its expanded query they would get the reader's.

use std::borrow::Cow;

use vt_sql::{
    Span,
    splice::Splices,
    syntax::{Literal, NodeId, NodeKind, Operator},
};

use super::partners::Partners;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::catalog::details::View;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::union_types::{Usage, usage};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, stored};

/// The functions that compare their arguments with each other.
const COMPARING: &str = "FIELD FIND_IN_SET INSTR LOCATE NULLIF REGEXP_LIKE STRCMP";
/// The functions whose result is a string in the connection's collation, whatever their arguments are.
const PRINTING: &str = "DATE_FORMAT DAYNAME FORMAT HEX MD5 MONTHNAME SHA SHA2 TIME_FORMAT";
/// The functions whose result is a string in the collation of their arguments.
const JOINING: &str = "CONCAT CONCAT_WS LEFT LOWER LPAD REPLACE RIGHT RPAD SUBSTR TRIM UPPER";

fn is_the_sessions(statement: &Statement<'_>, view: &View) -> bool {
    let collation = statement.catalog.collation();
    collation.is_none_or(|it| it == view.collation)
}

fn collate(value: Span, collation: &str, splices: &mut Splices) {
    let charset = collation.split('_').next().unwrap_or_default();
    splices.insert(value.start, "CONVERT(");
    splices.insert(value.end, format!(" USING {charset}) COLLATE {collation}"));
}

/// The view, in which each comparison that no column gives a collation names the view's.
pub fn with_own_comparisons<'v>(
    statement: &Statement<'_>,
    view: &'v View,
) -> Result<Cow<'v, View>, Refusal> {
    if is_the_sessions(statement, view) {
        return Ok(Cow::Borrowed(view));
    }
    let query = statement.reparse(&view.query, |query| {
        let (tree, mut splices) = (query.tree, Splices::default());
        let all = &stored(query).unwrap_or_default();
        for node in tree.descendants(tree.root()) {
            let operands = compared(query, node);
            if let [_, second, ..] = operands[..]
                && origin_of_all(query, all, &operands) == Origin::Connection
                // A column that is compared with a literal may choose shards.
                && operands.iter().all(|it| query.column_name(*it).is_none())
                && origin(query, all, second) == Origin::Connection
            {
                collate(tree.span(second), &view.collation, &mut splices);
            }
        }
        Ok(splices.apply(query.sql).bytes)
    })?;
    Ok(Cow::Owned(View {
        query,
        ..view.clone()
    }))
}

/// The values that a node compares with each other.
pub(super) fn compared(query: &Statement<'_>, node: NodeId) -> Vec<NodeId> {
    use Operator::{Equal, Greater, GreaterEqual, Less, LessEqual, NotEqual, NullSafeEqual};
    let tree = query.tree;
    let parts = tree.children(node);
    match tree.kind(node) {
        NodeKind::Operator(
            Equal | NotEqual | NullSafeEqual | Less | LessEqual | Greater | GreaterEqual,
        )
        | NodeKind::Between { .. }
        | NodeKind::Like { .. }
        | NodeKind::Regexp { .. } => parts.collect(),
        NodeKind::In { .. } => {
            let members = |it| match tree.kind(it) {
                NodeKind::List => Vec::from_iter(tree.children(it)),
                _ => vec![it],
            };
            parts.flat_map(members).collect()
        }
        NodeKind::Case => {
            let tested = |it| match tree.kind(it) {
                NodeKind::When => tree.children(it).next(),
                NodeKind::Else => None,
                _ => Some(it),
            };
            parts.filter_map(tested).collect()
        }
        _ if query.calls(node, COMPARING) => parts.skip(1).collect(),
        _ => Vec::new(),
    }
}

/// Where a value's collation comes from. In a combination of values, the greatest decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    NoString,
    Connection,
    Other,
}

fn origin_of_all(query: &Statement<'_>, all: &[RoutedTable<'_>], nodes: &[NodeId]) -> Origin {
    let origins = nodes.iter().map(|it| origin(query, all, *it));
    origins.max().unwrap_or(Origin::NoString)
}

fn origin(query: &Statement<'_>, all: &[RoutedTable<'_>], node: NodeId) -> Origin {
    let (tree, node) = (query.tree, query.tree.bare(node));
    let from = |first| origin_of_all(query, all, &Vec::from_iter(tree.children(node).skip(first)));
    match tree.kind(node) {
        NodeKind::Literal(Literal::Text) => Origin::Connection,
        NodeKind::Literal(Literal::Number | Literal::Null) => Origin::NoString,
        NodeKind::Column => {
            let column = TableColumn::of(query, node).and_then(|it| it.stored(query, all));
            match column.map(|it| it.kind) {
                Some(ColumnKind::Integer { .. } | ColumnKind::Decimal) => Origin::NoString,
                _ => Origin::Other,
            }
        }
        NodeKind::Case => {
            let arms = tree.children(node);
            let arms = arms.filter(|it| matches!(tree.kind(*it), NodeKind::When | NodeKind::Else));
            let results = Vec::from_iter(arms.filter_map(|it| tree.children(it).last()));
            origin_of_all(query, all, &results)
        }
        _ if query.calls(node, PRINTING) => Origin::Connection,
        _ if query.calls(node, JOINING) => from(1).max(Origin::Connection),
        _ if query.calls(node, "COALESCE IFNULL") => from(1),
        _ if query.calls(node, "ELT IF") => from(2),
        _ => Origin::Other,
    }
}

/// The view's query, in which a column that gets its collation from a string has the view's, and not the session's.
pub fn with_own_columns(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<Vec<u8>, Refusal> {
    let (columns, collation) = (table.columns(statement), &view.collation);
    if is_the_sessions(statement, view) {
        return Ok(view.query.clone());
    }
    check_binary_session(statement, table, view)?;
    statement.reparse(&view.query, |query| {
        let (tree, mut splices) = (query.tree, Splices::default());
        let mut open = vec![tree.root()];
        while let Some(node) = open.pop() {
            match tree.kind(node) {
                NodeKind::Query | NodeKind::SetOperation { .. } | NodeKind::Subquery => {
                    open.extend(tree.children(node))
                }
                NodeKind::Select { .. } => {
                    for (item, column) in tree.items(node, NodeKind::SelectList).zip(columns) {
                        let value = value_of(tree, item);
                        let is_string = |it| tree.kind(it) == NodeKind::Literal(Literal::Text);
                        if column.collation == *collation
                            && tree.descendants(value).any(is_string)
                            && may_name_collation(statement, table, column)?
                        {
                            collate(tree.span(value), collation, &mut splices);
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(splices.apply(query.sql).bytes)
    })
}

/// Whether a view's computed column may be given its collation by name. That would win over the collation of a table's
/// column, where the view's string yields.
fn may_name_collation(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    column: &Column,
) -> Result<bool, Refusal> {
    let partners = Partners::of(statement, table, &column.name);
    let collations = [
        &column.collation[..],
        statement.catalog.collation().unwrap_or_default(),
    ];
    if partners.has_column && partners.has_none && !collations.iter().all(|it| it.ends_with("_ci"))
    {
        return construct(format!(
            "comparing column {} of a view, which computes it from strings, both with a column and otherwise; use the view's collation, {}",
            column.name, column.collation
        ));
    }
    Ok(!partners.has_column)
}

/// MySQL compares a string of the view with one of the query by the session's collation if that is a binary one. A
/// collation that the view's string is given would win instead.
fn check_binary_session(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<(), Refusal> {
    let tree = statement.tree;
    let is_binary = |it: &str| it.ends_with("_bin");
    if !statement.catalog.collation().is_some_and(is_binary) || is_binary(&view.collation) {
        return Ok(());
    }
    let is_string = |query: &Statement<'_>, node| {
        let mut nodes = query.tree.descendants(node);
        nodes.any(|it| query.tree.kind(it) == NodeKind::Literal(Literal::Text))
    };
    let computed = statement.reparse(&view.query, |query| {
        let mut lists = query.tree.descendants(query.tree.root());
        let list = lists.find(|it| query.tree.kind(*it) == NodeKind::SelectList);
        let items = list.into_iter().flat_map(|it| query.tree.children(it));
        Ok(Vec::from_iter(items.map(|it| is_string(query, it))))
    })?;
    let columns = table.columns(statement).iter().zip(computed);
    let mut columns = columns.filter(|it| it.1 && it.0.collation == view.collation);
    match columns.find(|it| usage(statement, &it.0.name) == Usage::Computed) {
        Some((column, _)) if is_string(statement, tree.root()) => construct(format!(
            "comparing column {} of a view, which computes it from strings, in a session with a binary collation; use the view's, {}",
            column.name, view.collation
        )),
        _ => Ok(()),
    }
}
