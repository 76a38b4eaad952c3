//! Replaces expressions that have one value for the whole statement by literals: the current time, and subqueries for a
//! MIN or MAX. Conditions with them can then go to other replica sets, and use indexes there.

use vt_sql::{
    splice::Splices,
    syntax::{
        Function, NodeId, NodeKind, Operator,
        names::{ConditionPlace, Owner, Source, is_repeatable_with_subqueries, stored_function},
    },
    value::Form,
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::Answer;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::columns::ColumnResolver;
use crate::sharding::select::reduce::{is_spread, may_reduce};
use crate::sharding::select::scan::shards_by_set;
use crate::sharding::sql::select_item::{keep_names, value_of};
use crate::sharding::table::{RoutedTable, changed};

pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if !is_spread(all) || matches!(all, [only] if shards_by_set(only).len() == 1) {
        return Ok(Unchanged);
    }
    if !clocks(statement).is_empty() {
        return rewritten(with_clock(statement)?);
    }
    let blocks = statement.names.blocks.iter();
    let found = blocks
        .flat_map(|it| &it.conditions)
        .filter(|it| it.place == ConditionPlace::Where)
        .find_map(|it| extreme(statement, all, it.node));
    let Some(found) = found.filter(|_| may_reduce(statement, all)) else {
        return Ok(Unchanged);
    };
    statement.questions.snapshot()?;
    rewritten(with_values(statement, &[found])?)
}

/// The statement with literals for the current time. None: it has nothing to replace.
pub fn with_clock(statement: &Statement<'_>) -> Result<Option<Vec<u8>>, Refusal> {
    match &clocks(statement)[..] {
        [] => Ok(None),
        found => with_values(statement, found),
    }
}

/// Whether the statement is a write whose shards must use the same time: for NOW(), a stored function, a column's
/// default, or a trigger of a reference table.
pub fn stores_time(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> bool {
    let mut changed = changed(statement, all).peekable();
    let has_clock = |it: &Column| it.is_updated || it.default_expression.is_some();
    changed.peek().is_some()
        && (changed.any(|it| it.is_copied || it.columns(statement).iter().any(has_clock))
            || !clocks(statement).is_empty()
            || stored_function(statement.tree, statement.sql, statement.tree.root()).is_some())
}

fn clocks(statement: &Statement<'_>) -> Vec<(NodeId, Form)> {
    let nodes = statement.tree.descendants(statement.tree.root());
    nodes
        .filter_map(|it| Some((it, clock(statement, it)?)))
        .collect()
}

/// Evaluates these expressions on a server, and replaces them by their values.
fn with_values(
    statement: &Statement<'_>,
    found: &[(NodeId, Form)],
) -> Result<Option<Vec<u8>>, Refusal> {
    let Statement { tree, sql, .. } = statement;
    let texts: Vec<&[u8]> = found.iter().map(|it| statement.text(it.0)).collect();
    let items = found
        .iter()
        .map(|it| Item::Stored(String::new(), it.1.clone()));
    let query = [b"SELECT ", &texts.join(&b", "[..])[..]].concat();
    let row = match statement
        .questions
        .attempt(Query::new(query, items.collect()))?
    {
        Answer::Rows(rows) if matches!(&rows[..], [row] if row.len() == found.len()) => &rows[0],
        // Leave the statement unchanged if a value cannot be read as a literal, as with a zero date.
        _ => return Ok(None),
    };
    let mut splices = Splices::default();
    for ((node, form), literal) in found.iter().zip(row) {
        // Cast a number of seconds: as a plain literal it would have another type, and be a position in ORDER BY.
        let is_seconds = *form == Form::Number && tree.kind(*node) != NodeKind::Subquery;
        let (before, after) = if is_seconds {
            ("CAST(", " AS SIGNED)")
        } else {
            ("(", ")")
        };
        splices.replace(
            tree.span(*node),
            [before.as_bytes(), literal, after.as_bytes()].concat(),
        );
    }
    keep_names(tree, sql, &mut splices);
    Ok(Some(splices.apply(sql).bytes))
}

/// The encoding of the node's value, if it calls a function such as NOW() that returns the statement's start time.
fn clock(statement: &Statement<'_>, node: NodeId) -> Option<Form> {
    let tree = statement.tree;
    if tree.function(node) != Some(Function::Other) {
        return None;
    }
    let text = statement.text(node).to_ascii_uppercase();
    let (name, arguments) =
        text.split_at(text.iter().position(|it| *it == b'(').unwrap_or(text.len()));
    let digits = arguments.iter().filter(|it| !b"() ".contains(it));
    match (name.trim_ascii(), &digits.copied().collect::<Vec<_>>()[..]) {
        (
            b"NOW" | b"CURRENT_TIMESTAMP" | b"LOCALTIME" | b"LOCALTIMESTAMP" | b"UTC_TIMESTAMP",
            [] | [b'0'..=b'6'],
        ) => Some(Form::DateTime),
        (b"CURTIME" | b"CURRENT_TIME" | b"UTC_TIME", [] | [b'0'..=b'6']) => Some(Form::Time),
        (b"CURDATE" | b"CURRENT_DATE" | b"UTC_DATE", []) => Some(Form::Date),
        (b"UNIX_TIMESTAMP", [])
            if tree
                .children(node)
                .all(|it| tree.kind(it) == NodeKind::Name) =>
        {
            Some(Form::Number)
        }
        _ => None,
    }
}

/// The subquery in `column = (SELECT MAX(other) FROM ..)`, if it can run alone and both columns are integers or dates.
fn extreme(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    condition: NodeId,
) -> Option<(NodeId, Form)> {
    use Operator::{Equal, Greater, GreaterEqual, Less, LessEqual};
    let Statement {
        tree, names, sql, ..
    } = statement;
    let sides: Vec<NodeId> = tree.children(condition).collect();
    let (NodeKind::Operator(Equal | Greater | GreaterEqual | Less | LessEqual), &[left, subquery]) =
        (tree.kind(condition), &sides[..])
    else {
        return None;
    };
    let query = tree
        .children(subquery)
        .next()
        .filter(|_| tree.kind(subquery) == NodeKind::Subquery)?;
    let [select] = tree.children(query).collect::<Vec<_>>()[..] else {
        return None;
    };
    let [item] = tree
        .children(tree.child(select, |it| it == NodeKind::SelectList)?)
        .collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let is_inside = |node: NodeId| tree.span(subquery).contains(tree.span(node));
    let is_plain = |it| {
        matches!(
            tree.kind(it),
            NodeKind::SelectList | NodeKind::From | NodeKind::Where
        )
    };
    let is_closed = names
        .columns
        .iter()
        .filter(|it| is_inside(it.node))
        .all(|it| match it.owner {
            Owner::Table(table) => is_inside(names.table(table).node),
            _ => false,
        });
    let mut tables = names.tables.iter().filter(|it| is_inside(it.node));
    let call = value_of(tree, item);
    if !matches!(tree.function(call), Some(Function::Min | Function::Max))
        || !tree.children(select).all(is_plain)
        || !is_closed
        || !tables.all(|it| matches!(it.source, Source::Stored { .. }))
        || !is_repeatable_with_subqueries(tree, sql, subquery)
    {
        return None;
    }
    let named = ColumnResolver { statement, all };
    let (outer, inner) = (
        named.stored(left)?.1,
        named.stored(tree.children(call).last()?)?.1,
    );
    let is_exact = matches!(inner.kind, ColumnKind::Integer { .. })
        && matches!(outer.kind, ColumnKind::Integer { .. })
        || matches!(inner.form, Form::Date | Form::DateTime) && inner.form == outer.form;
    is_exact.then(|| (subquery, inner.form.clone()))
}
