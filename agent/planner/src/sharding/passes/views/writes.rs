//! Rewrites a write through a view as one on its base table.

use vt_sql::{
    IgnoreCase, Span,
    splice::{Splices, quoted},
    syntax::Test,
    syntax::{
        NodeId, NodeKind,
        names::{Owner, Source},
    },
    value::Form,
};

use super::{alias, sort_keys};
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::details::View;
use crate::sharding::context::Statement;
use crate::sharding::dml::hidden_rows;
use crate::sharding::refusal::Refusal;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::listing::{combines_rows, outermost_block};
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, path};

/// A view over a single table, which writes can go through.
struct Updatable {
    /// The base table's name, qualified by its keyspace.
    table: Vec<u8>,
    /// The base table's column for each column of the view; `None` for a computed one.
    columns: Vec<Option<Vec<u8>>>,
    /// The expression of each column of the view, with `alias` as the table's name.
    values: Vec<Vec<u8>>,
    /// The view's WHERE condition, with `alias` as the table's name.
    condition: Option<Vec<u8>>,
}

fn is_replace(statement: &Statement<'_>) -> bool {
    matches!(statement.kind(), NodeKind::Insert { replace: true, .. })
}

/// The name of the base table in the view's expressions.
fn base_alias(statement: &Statement<'_>, view: &RoutedTable<'_>) -> Vec<u8> {
    if is_replace(statement) {
        hidden_rows::ALIAS.to_vec()
    } else {
        alias(statement, view)
    }
}

impl Updatable {
    /// What takes the place of the view's name in an INSERT or REPLACE.
    fn target(&self, statement: &Statement<'_>) -> Vec<u8> {
        let shows = self.condition.as_deref().filter(|_| is_replace(statement));
        [
            shows.map(hidden_rows::comment).unwrap_or_default(),
            self.table.clone(),
        ]
        .concat()
    }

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
        let items = Vec::from_iter(items.map(|it| value_of(tree, it)));
        let condition = tree
            .child(block.node, |it| it == NodeKind::Where)
            .and_then(|it| tree.children(it).next());
        let with_alias = |value: NodeId| {
            let mut splices = Splices::default();
            for node in tree
                .descendants(value)
                .filter(|it| tree.kind(*it) == NodeKind::Column)
            {
                let name = query.column_name(node).unwrap_or_default();
                splices.replace(tree.span(node), [alias, b".", &quoted(&name)].concat());
            }
            splices.within(query.sql, tree.span(value)).bytes
        };
        is_plain.then(|| Updatable {
            table: path(query, table.node).of(query.sql).to_vec(),
            columns: items
                .iter()
                .map(|it| Some(quoted(&query.column_name(*it)?)))
                .collect(),
            values: items.iter().map(|it| with_alias(*it)).collect(),
            condition: condition.map(with_alias),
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
    let found = statement.index.peculiarities();
    let alias = child(NodeKind::RowAlias);
    let renames_row =
        alias.is_some_and(|it| tree.child(it, |it| it == NodeKind::Columns).is_some());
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
    } else if !is_insert && (found.has_using || found.has_natural_join) {
        Some("with USING or a NATURAL join")
    } else if names.table(table.id).null_supplied {
        Some("on the optional side of an outer join")
    } else if renames_row {
        Some("with aliases for the columns of its new row")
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
pub fn written_through(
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
    obstacle(statement, table, view)?.map_or(Ok(()), |why| Err(refuse(why)))?;
    let alias = base_alias(statement, table);
    let base = statement.reparse(&view.query, |query| Ok(Updatable::of(query, &alias)))?;
    let base = base.ok_or_else(|| refuse("which joins, groups or limits rows"))?;
    let shown = table.columns(statement);
    let column = |index: Option<usize>| {
        let found = index.and_then(|it| base.columns.get(it)?.as_deref());
        found.ok_or_else(|| refuse("with a column that the view computes or does not have"))
    };
    let place = |node: NodeId| {
        let name = statement.column_name(node).unwrap_or_default();
        shown.iter().position(|it| it.name.eq_ignore_case(&name))
    };
    let renamed = |node| column(place(node));
    let mut splices = Splices::default();
    if matches!(tree.kind(root), NodeKind::Insert { .. }) {
        let items = |kind| child(kind).into_iter().flat_map(|it| tree.children(it));
        let (listed, assigned) = (items(NodeKind::Columns), items(NodeKind::Assignments));
        for node in listed.chain(assigned.filter_map(|it| tree.children(it).next())) {
            splices.replace(tree.span(node), renamed(node)?);
        }
        let mut target = base.target(statement);
        if splices.is_empty() && child(NodeKind::Columns).is_none() {
            let all = (0..shown.len())
                .map(|it| column(Some(it)))
                .collect::<Result<Vec<_>, _>>()?;
            target.extend([b" (", &all.join(&b", "[..])[..], b")"].concat());
        }
        for (node, qualifier) in columns_in_upsert(statement, table, &base.table) {
            let name = [&qualifier[..], b".", renamed(node)?].concat();
            splices.replace(tree.span(node), name);
        }
        splices.replace(path(statement, used.node), target);
        return Ok(splices.apply(statement.sql).bytes);
    }
    for found in &names.columns {
        // A column name that the view lacks must not resolve to a column of the base table.
        if found.owner == Owner::Table(table.id)
            || found.owner == Owner::Unknown && found.block == used.block
        {
            let value = place(found.node).and_then(|it| base.values.get(it));
            let name = match (renamed(found.node), value) {
                (Err(_), Some(value)) if may_compute(statement, found.node) => {
                    [b"(", &value[..], b")"].concat()
                }
                (name, _) => [&alias[..], b".", name?].concat(),
            };
            let seen = (found.node, place(found.node).map(|it| &shown[it]));
            splices.replace(tree.span(found.node), as_in_view(statement, seen, name));
        } else if let Some(other) = TableColumn::of(statement, found.node)
            && names.table(other.table).block == used.block
        {
            // The base table may have a column of this name that the view lacks.
            splices.replace(tree.span(found.node), other.text(statement));
        }
    }
    with_base_table(statement, used.node, (&base, &alias), splices)
}

/// `day IS NULL` finds 0000-00-00 in a table's NOT NULL column, but not through a view.
fn as_in_view(
    statement: &Statement<'_>,
    (node, column): (NodeId, Option<&Column>),
    name: Vec<u8>,
) -> Vec<u8> {
    let tree = statement.tree;
    let is_test = |it: NodeId| {
        matches!(
            tree.kind(it),
            NodeKind::Is {
                test: Test::Null,
                negated: false
            }
        ) && tree.children(it).any(|it| tree.bare(it) == node)
    };
    let has_zeros = column.is_some_and(|it| matches!(it.form, Form::Date | Form::DateTime));
    if has_zeros && tree.descendants(tree.root()).any(is_test) {
        [b"COALESCE(", &name[..], b")"].concat()
    } else {
        name
    }
}

/// Puts the base table and the view's condition into an UPDATE or DELETE.
fn with_base_table(
    statement: &Statement<'_>,
    view: NodeId,
    (base, alias): (&Updatable, &[u8]),
    mut splices: Splices,
) -> Result<Vec<u8>, Refusal> {
    let aliased = [&base.table[..], b" AS ", alias].concat();
    splices.replace(statement.tree.span(view), aliased);
    if let Some(condition) = &base.condition {
        add_condition(statement, condition, &mut splices)?;
    }
    Ok(splices.apply(statement.sql).bytes)
}

/// Whether an expression may take the place of this column: not where it is assigned, nor in DEFAULT().
fn may_compute(statement: &Statement<'_>, column: NodeId) -> bool {
    let tree = statement.tree;
    let assigned = tree.items(tree.root(), NodeKind::Assignments);
    let defaults = statement.index.peculiarities().defaults.iter();
    let assigned = assigned.filter_map(|it| tree.children(it).next());
    !assigned
        .chain(defaults.filter_map(|it| tree.children(*it).last()))
        .any(|it| it == column)
}

/// The columns of the view in ON DUPLICATE KEY UPDATE, each with what must qualify it: `base`, or the new row's alias.
fn columns_in_upsert(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    base: &[u8],
) -> Vec<(NodeId, Vec<u8>)> {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let row = tree.items(tree.root(), NodeKind::RowAlias).next();
    let qualifier = |node: NodeId| {
        if let (Some(row), [qualifier, _]) = (row, &Vec::from_iter(tree.children(node))[..])
            && tree.span(*qualifier).name_of(sql) == tree.span(row).name_of(sql)
        {
            return Some(statement.text(row));
        }
        let is_own = match names.column(node).map(|it| (it.owner, it.block)) {
            Some((Owner::Table(owner), _)) => owner == table.id,
            Some((_, block)) => block == names.table(table.id).block,
            None => true,
        };
        is_own.then_some(base)
    };
    let changes = tree.items(tree.root(), NodeKind::OnDuplicate);
    let nodes = changes.flat_map(|it| tree.descendants(it));
    let columns = nodes.filter(|it| tree.kind(*it) == NodeKind::Column);
    Vec::from_iter(columns.filter_map(|it| Some((it, qualifier(it)?.to_vec()))))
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
