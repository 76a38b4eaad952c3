//! Expands views. Each shard's view covers only its own rows, which gives wrong results for groups, limits and joins.
//! So the view's name is replaced by its query, and a write through a view goes to the base table.

mod collations;
mod partners;
mod writes;

use std::collections::BTreeSet;

use vt_sql::{
    ClientCharset, LexOptions, Lexer, Span, TokenKind,
    splice::{Splices, quoted},
    syntax::{NodeId, NodeKind},
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use super::update_delete::check_targets;
use crate::sharding::catalog::details::View;
use crate::sharding::context::Statement;
use crate::sharding::dml::hidden_rows;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::derived::table_name;
use crate::sharding::select::listing::{combines_rows, outermost_block};
use crate::sharding::select::needed_columns::may_read;
use crate::sharding::select::scan::lock;
use crate::sharding::sql::select_item::{keep_names, value_of};
use crate::sharding::table::{RoutedTable, changed, details, kept_view, unqualify};

/// Replaces each view in the statement by its query. Views inside those queries are replaced in a later run.
pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    check_replace(statement, all)?;
    let (mut splices, mut views) = (Splices::default(), Vec::new());
    for table in all.iter().filter(|it| it.is_view(statement)) {
        let view = details(statement, table)?
            .view
            .as_ref()
            .ok_or(Refusal::Confused)?;
        let changes = statement.names.table(table.id).changes;
        check_use(statement, table)?;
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
        let view = &*collations::with_own_comparisons(statement, view)?;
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
            let query = collations::with_own_columns(statement, table, view)?;
            let view = &View {
                query,
                ..view.clone()
            };
            return rewritten(writes::written_through(statement, table, view)?);
        }
    }
    if views.is_empty() {
        return Ok(Unchanged);
    }
    unqualify(statement, &views, &mut splices);
    drop_from_locks(statement, &views, &mut splices);
    keep_names(statement.tree, statement.sql, &mut splices);
    rewritten(splices.apply(statement.sql).bytes)
}

/// Refuses a REPLACE that has come through a view with a WHERE, if no later pass would look for the rows that it deletes.
fn check_replace(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Result<(), Refusal> {
    let is_unchecked = |it: &RoutedTable<'_>| it.is_view(statement) || it.table.is_none();
    if hidden_rows::condition(statement).is_some() && changed(statement, all).any(is_unchecked) {
        return construct(
            "a REPLACE through a view with a WHERE that reads another view, or a table of an unsharded keyspace; write to its base table",
        );
    }
    Ok(())
}

/// Returns the errors that MySQL has for a view, but not for its query.
fn check_use(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Result<(), Refusal> {
    let (tree, used) = (statement.tree, statement.names.table(table.id));
    let hints = tree.child(used.node, |it| it == NodeKind::IndexHints);
    let text = hints.map_or(&b""[..], |it| statement.text(it));
    let mut words = Lexer::new(text, statement.options).map(|it| it.span.name_of(text));
    match words.find(|it| **it == *b"(").and_then(|_| words.next()) {
        Some(key) if *key != *b")" => Err(Refusal::NoSuchKey {
            key: String::from_utf8_lossy(&key).into_owned(),
            table: String::from_utf8_lossy(&table.name).into_owned(),
        }),
        _ => check_targets(statement),
    }
}

/// `FOR UPDATE OF` cannot name a derived table. The view's query has the lock instead.
fn drop_from_locks(statement: &Statement<'_>, views: &[RoutedTable<'_>], splices: &mut Splices) {
    let Statement { tree, sql, .. } = statement;
    for lock in BTreeSet::from_iter(views.iter().filter_map(|it| it.lock(statement))) {
        let is_view = |node: &NodeId| {
            let last = tree.descendants(*node).last().unwrap_or(*node);
            let name = tree.span(last).name_of(sql);
            let mut locked = views.iter().filter(|it| it.lock(statement) == Some(lock));
            locked.any(|it| *table_name(statement, it.id) == *name)
        };
        let named = Vec::from_iter(tree.children(lock));
        let others = named.iter().filter(|it| !is_view(it));
        let others = Vec::from_iter(others.map(|it| statement.text(*it)));
        match (named.first(), named.last()) {
            (Some(_), _) if others.is_empty() => splices.replace(tree.span(lock), ""),
            (Some(first), Some(last)) => {
                let (start, end) = (tree.span(*first).start, tree.span(*last).end);
                splices.replace(Span { start, end }, others.join(&b", "[..]));
            }
            _ => {}
        }
    }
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
    let mut query = collations::with_own_columns(statement, table, view)?;
    if !view.renames_columns {
        let is_read = Vec::from_iter(
            table
                .columns(statement)
                .iter()
                .map(may_read(statement, table)),
        );
        query = statement.reparse(&query, |it| Ok(without_unread(it, &is_read)))?;
    }
    let mut text = [b"(", &query[..], &lock].concat();
    text.extend([b") AS ", &alias(statement, table)[..]].concat());
    if view.renames_columns {
        let columns = table.columns(statement).iter();
        let columns: Vec<_> = columns.map(|it| quoted(it.name.as_bytes())).collect();
        text.extend([b" (", &columns.join(&b", "[..])[..], b")"].concat());
    }
    Ok(text)
}

/// The view's query without the columns that the statement does not read, which would be copied between replica sets.
fn without_unread(view: &Statement<'_>, is_read: &[bool]) -> Vec<u8> {
    let (tree, mut splices) = (view.tree, Splices::default());
    // These clauses may name a column by its alias.
    let has_aliases = |it| matches!(tree.kind(it), NodeKind::OrderBy | NodeKind::Having);
    let list = outermost_block(view)
        .filter(|_| is_merged(view) && !tree.descendants(tree.root()).any(has_aliases))
        .and_then(|it| tree.child(it.node, |it| it == NodeKind::SelectList));
    if let Some(list) = list {
        let items = tree.children(list).zip(is_read);
        let read = Vec::from_iter(items.filter(|it| *it.1).map(|it| view.text(it.0)));
        let text = if read.is_empty() {
            b"1".to_vec()
        } else {
            read.join(&b", "[..])
        };
        splices.replace(tree.span(list), text);
    }
    splices.apply(view.sql).bytes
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
