//! Expands views. Each shard's view covers only its own rows, which gives wrong results for groups, limits and joins.
//! So the view's name is replaced by its query, and a write through a view goes to the base table.

mod writes;

use vt_sql::{
    ClientCharset, LexOptions, Lexer, TokenKind,
    splice::{Splices, quoted},
    syntax::{Literal, NodeId, NodeKind},
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::catalog::details::View;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::listing::{combines_rows, outermost_block};
use crate::sharding::select::scan::lock;
use crate::sharding::select::union_types::{Usage, usage};
use crate::sharding::sql::select_item::{keep_names, value_of};
use crate::sharding::table::{RoutedTable, details, kept_view, unqualify};

/// Replaces each view in the statement by its query. Views inside those queries are replaced in a later run.
pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let (mut splices, mut views) = (Splices::default(), Vec::new());
    for table in all.iter().filter(|it| it.is_view(statement)) {
        let view = details(statement, table)?
            .view
            .as_ref()
            .ok_or(Refusal::Confused)?;
        let changes = statement.names.table(table.id).changes;
        if changes
            && statement
                .catalog
                .is_granted_singly(table.keyspace.name, &table.name)
        {
            let name = String::from_utf8_lossy(&table.name);
            return construct(format!(
                "a write through the view {name} by a user with rights on single tables; write to its base table"
            ));
        } else if kept_view(statement, table.keyspace, &table.name).is_some() {
            continue;
        }
        if !changes {
            statement.allowance.claim(view.query.len())?;
            check_strings(statement, table, view)?;
            splices.replace(
                statement.tree.span(statement.names.table(table.id).node),
                derived(statement, table, view)?,
            );
            carry_order(statement, table, view, &mut splices)?;
            views.push(table.clone());
        } else if table.is_unlisted() {
            // Write to the base table. A view with its own vschema entry is written through each shard's view.
            check_strings(statement, table, view)?;
            return rewritten(writes::written_through(statement, table, view)?);
        }
    }
    if views.is_empty() {
        return Ok(Unchanged);
    }
    unqualify(statement, &views, &mut splices);
    keep_names(statement.tree, statement.sql, &mut splices);
    rewritten(splices.apply(statement.sql).bytes)
}

/// MySQL shows a view's strings in UTF-8 with backslash escapes. Fails if this session would misread them.
fn check_strings(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<(), Refusal> {
    let (options, usual) = (statement.options, LexOptions::default());
    let is_misread = |text: &[u8]| {
        options.no_backslash_escapes && text.contains(&b'\\')
            || options.charset != ClientCharset::AsciiSafe && !text.is_ascii()
    };
    let mut strings = Lexer::new(&view.query, &usual).filter(|it| it.kind == TokenKind::Text);
    if strings.any(|it| is_misread(it.span.of(&view.query))) {
        construct(format!(
            "reading view {} in a session that would misread its string literals; use the character set utf8mb4, without NO_BACKSLASH_ESCAPES",
            String::from_utf8_lossy(&table.name)
        ))
    } else {
        Ok(())
    }
}

/// The view's alias in the statement, or else its name.
fn alias(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Vec<u8> {
    let own = statement.names.table(table.id).alias;
    own.map_or_else(|| quoted(&table.name), |it| it.of(statement.sql).to_vec())
}

fn derived(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<Vec<u8>, Refusal> {
    // A query's locking clause does not apply to its derived tables, so it is repeated inside. Nor does it apply to a view
    // that MySQL cannot merge into the query.
    let mut lock = lock(statement, table);
    if !lock.is_empty() && !statement.reparse(&view.query, |it| Ok(is_merged(it)))? {
        lock.clear();
    }
    let mut text = [
        b"(",
        &with_own_collation(statement, table, view)?[..],
        &lock,
    ]
    .concat();
    text.extend([b") AS ", &alias(statement, table)[..]].concat());
    if view.renames_columns {
        let columns = table.columns(statement).iter();
        let columns: Vec<_> = columns.map(|it| quoted(it.name.as_bytes())).collect();
        text.extend([b" (", &columns.join(&b", "[..])[..], b")"].concat());
    }
    Ok(text)
}

/// The view's query, in which a column that gets its collation from a string has the view's, and not the session's.
fn with_own_collation(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<Vec<u8>, Refusal> {
    let (columns, collation) = (table.columns(statement), &view.collation);
    if statement
        .catalog
        .collation()
        .is_none_or(|it| it == collation)
    {
        return Ok(view.query.clone());
    }
    check_binary_session(statement, table, view)?;
    let charset = collation.split('_').next().unwrap_or_default();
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
                        if column.collation == *collation && tree.descendants(value).any(is_string)
                        {
                            splices.insert(tree.span(value).start, "CONVERT(");
                            splices.insert(
                                tree.span(value).end,
                                format!(" USING {charset}) COLLATE {collation}"),
                            );
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(splices.apply(query.sql).bytes)
    })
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

fn is_merged(view: &Statement<'_>) -> bool {
    let tree = view.tree;
    outermost_block(view).is_some_and(|block| {
        tree.is_distinct(block.node) == Some(false)
            && !combines_rows(view, block)
            && tree
                .child(block.query, |it| matches!(it, NodeKind::Limit { .. }))
                .is_none()
    })
}

/// A query that reads only a view inherits the view's ORDER BY, unless it has its own or combines rows.
fn carry_order(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
    splices: &mut Splices,
) -> Result<(), Refusal> {
    let tree = statement.tree;
    let Some(block) = outermost_block(statement).filter(|it| {
        it.tables == [table.id]
            && tree.is_distinct(it.node) == Some(false)
            && tree.child(it.node, |it| it == NodeKind::Into).is_none()
            && !combines_rows(statement, it)
            && tree.child(it.query, |it| it == NodeKind::OrderBy).is_none()
    }) else {
        return Ok(());
    };
    let Some(keys) = statement.reparse(&view.query, |query| Ok(sort_keys(query)))? else {
        let name = String::from_utf8_lossy(&table.name);
        return construct(format!(
            "a query without ORDER BY of view {name}, which sorts by a value that it does not select; add an ORDER BY"
        ));
    };
    let (alias, columns) = (alias(statement, table), table.columns(statement));
    let mut order = Vec::new();
    for (index, direction) in keys {
        let column = columns.get(index).ok_or(Refusal::Confused)?;
        order.push(
            [
                &alias[..],
                b".",
                &quoted(column.name.as_bytes()),
                &direction,
            ]
            .concat(),
        );
    }
    if !order.is_empty() {
        splices.insert(
            tree.span(block.node).end,
            [b" ORDER BY ", &order.join(&b", "[..])[..], b" "].concat(),
        );
    }
    Ok(())
}

/// For each ORDER BY key of a view: its column index and the text after it. `None` if a key is not a view column.
fn sort_keys(query: &Statement<'_>) -> Option<Vec<(usize, Vec<u8>)>> {
    let tree = query.tree;
    let order = tree.child(tree.root(), |it| it == NodeKind::OrderBy);
    let list = tree
        .descendants(tree.root())
        .find(|it| tree.kind(*it) == NodeKind::SelectList);
    let key = |sort: NodeId| {
        let value = tree.children(sort).next()?;
        // Match the sort key by expression or by alias. MySQL shows each select item of a view as `expression AS
        // alias`.
        let index = tree.children(list?).position(|item| {
            query.text(value_of(tree, item)) == query.text(value)
                || query
                    .text(item)
                    .ends_with(&[b" AS ", query.text(value)].concat())
        })?;
        Some((
            index,
            query.sql[tree.span(value).end..tree.span(sort).end].to_vec(),
        ))
    };
    order
        .into_iter()
        .flat_map(|it| tree.children(it))
        .map(key)
        .collect()
}
