//! Expands views. Each shard's view covers only its own rows, which gives wrong results for groups, limits and joins.
//! So the view's name is replaced by its query, and a write through a view goes to the base table.

use vt_sql::{
    ClientCharset, IgnoreCase, LexOptions, Lexer, Span, TokenKind,
    splice::{Splices, quoted},
    syntax::{
        Literal, NodeId, NodeKind,
        names::{Owner, Source},
    },
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::catalog::details::View;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::listing::{combines_rows, outermost_block};
use crate::sharding::select::scan::lock;
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::sql::select_item::{keep_names, value_of};
use crate::sharding::table::{RoutedTable, details, kept_view, path, unqualify};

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
            return rewritten(written_through(statement, table, view)?);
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

/// A view over a single table, which writes can go through.
struct Updatable {
    /// The base table's name, qualified by its keyspace.
    table: Vec<u8>,
    /// The base table's column for each column of the view; `None` for a computed one.
    columns: Vec<Option<Vec<u8>>>,
    /// The view's WHERE condition, with `alias` as the table's name.
    condition: Option<Vec<u8>>,
}

impl Updatable {
    fn of(query: &Statement<'_>, alias: &[u8]) -> Option<Self> {
        let tree = query.tree;
        let (block, [table]) = (outermost_block(query)?, &query.names.tables[..]) else {
            return None;
        };
        let is_plain = tree.is_distinct(block.node) == Some(false)
            && matches!(table.source, Source::Stored { .. })
            && tree
                .child(block.query, |it| matches!(it, NodeKind::Limit { .. }))
                .is_none()
            && !has_subquery(tree, tree.root())
            && !combines_rows(query, block);
        let items = tree.children(tree.child(block.node, |it| it == NodeKind::SelectList)?);
        let condition = tree
            .child(block.node, |it| it == NodeKind::Where)
            .and_then(|it| tree.children(it).next());
        let condition = condition.map(|condition| {
            let mut splices = Splices::default();
            for node in tree
                .descendants(condition)
                .filter(|it| tree.kind(*it) == NodeKind::Column)
            {
                let name = query.column_name(node).unwrap_or_default();
                splices.replace(tree.span(node), [alias, b".", &quoted(&name)].concat());
            }
            splices.within(query.sql, tree.span(condition)).bytes
        });
        is_plain.then(|| Updatable {
            table: path(query, table.node).of(query.sql).to_vec(),
            columns: items
                .map(|it| Some(quoted(&query.column_name(value_of(tree, it))?)))
                .collect(),
            condition,
        })
    }
}

/// Why a write cannot go through the view.
fn obstacle(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<Option<&'static str>, Refusal> {
    let Statement { tree, names, .. } = statement;
    let child = |kind| tree.child(tree.root(), |it| it == kind);
    let is_joined = names.block(names.table(table.id).block).tables.len() > 1
        || child(NodeKind::Targets).is_some();
    let is_insert = statement.is_insert();
    let assigned = child(NodeKind::Assignments)
        .into_iter()
        .flat_map(|it| tree.children(it));
    let values = assigned
        .filter_map(|it| tree.children(it).last())
        .chain(child(NodeKind::Values));
    let is_limited = tree
        .child(tree.root(), |it| matches!(it, NodeKind::Limit { .. }))
        .is_some()
        && child(NodeKind::OrderBy).is_none();
    Ok(if view.has_check_option || view.is_read_only {
        Some("which has a CHECK OPTION or ALGORITHM=TEMPTABLE")
    } else if is_joined || child(NodeKind::OnDuplicate).is_some() {
        Some("with a join or ON DUPLICATE KEY UPDATE")
    } else if is_insert
        && values
            .flat_map(|it| tree.descendants(it))
            .any(|it| tree.kind(it) == NodeKind::Column)
    {
        Some("with a column reference in an inserted value")
    } else if is_limited
        && statement.reparse(&view.query, |it| Ok(sort_keys(it)))? != Some(Vec::new())
    {
        Some("with a LIMIT that relies on the view's order")
    } else {
        None
    })
}

/// Rewrites an INSERT, UPDATE or DELETE on a view as one on its base table.
fn written_through(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    view: &View,
) -> Result<Vec<u8>, Refusal> {
    let Statement { tree, names, .. } = statement;
    let (root, used) = (tree.root(), names.table(table.id));
    let child = |kind| tree.child(root, |it| it == kind);
    let refuse = |why: &str| {
        let name = String::from_utf8_lossy(&table.name);
        Refusal::Construct(format!(
            "a write through the view {name}, {why}; write to its base table"
        ))
    };
    if let Some(why) = obstacle(statement, table, view)? {
        return Err(refuse(why));
    }
    let alias = alias(statement, table);
    let base = statement.reparse(&view.query, |query| Ok(Updatable::of(query, &alias)))?;
    let base = base.ok_or_else(|| refuse("which joins, groups or limits rows"))?;
    let shown = table.columns(statement);
    let column = |index: Option<usize>| {
        let found = index.and_then(|it| base.columns.get(it)?.as_deref());
        found.ok_or_else(|| refuse("with a column that the view computes or does not have"))
    };
    let renamed = |node: NodeId| {
        let name = statement.column_name(node).unwrap_or_default();
        column(shown.iter().position(|it| it.name.eq_ignore_case(&name)))
    };
    let mut splices = Splices::default();
    if matches!(tree.kind(root), NodeKind::Insert { .. }) {
        let items = |kind| child(kind).into_iter().flat_map(|it| tree.children(it));
        let (listed, assigned) = (items(NodeKind::Columns), items(NodeKind::Assignments));
        for node in listed.chain(assigned.filter_map(|it| tree.children(it).next())) {
            splices.replace(tree.span(node), renamed(node)?);
        }
        let mut target = base.table.clone();
        if splices.is_empty() && child(NodeKind::Columns).is_none() {
            let all = (0..shown.len())
                .map(|it| column(Some(it)))
                .collect::<Result<Vec<_>, _>>()?;
            target.extend([b" (", &all.join(&b", "[..])[..], b")"].concat());
        }
        splices.replace(path(statement, used.node), target);
        return Ok(splices.apply(statement.sql).bytes);
    }
    for found in &names.columns {
        // A column name that the view lacks must not resolve to a column of the base table.
        if found.owner == Owner::Table(table.id)
            || found.owner == Owner::Unknown && found.block == used.block
        {
            splices.replace(
                tree.span(found.node),
                [&alias[..], b".", renamed(found.node)?].concat(),
            );
        }
    }
    splices.replace(
        tree.span(used.node),
        [&base.table[..], b" AS ", &alias].concat(),
    );
    if let Some(condition) = &base.condition {
        add_condition(statement, condition, &mut splices)?;
    }
    Ok(splices.apply(statement.sql).bytes)
}

/// Adds a view's WHERE to that of an UPDATE or DELETE.
fn add_condition(
    statement: &Statement<'_>,
    condition: &[u8],
    splices: &mut Splices,
) -> Result<(), Refusal> {
    let tree = statement.tree;
    let child = |kind| tree.child(tree.root(), |it| it == kind);
    if let Some(own) = child(NodeKind::Where).and_then(|it| tree.children(it).next()) {
        let Span { start, end } = tree.span(own);
        splices.insert(start, [b" (", condition, b") AND ("].concat());
        splices.insert(end, ")");
    } else {
        let last = child(NodeKind::Assignments).or(child(NodeKind::From));
        splices.insert(
            tree.span(last.ok_or(Refusal::Confused)?).end,
            [b" WHERE ", condition].concat(),
        );
    }
    Ok(())
}
