//! Reads the values that the rows of an INSERT have for one column, and rewrites the INSERT with other values.

use vt_sql::{
    IgnoreCase,
    splice::{Splices, quoted_name},
    syntax::{NodeId, NodeKind, names::Owner},
};

use super::insert_rows::{InsertRows, Value};
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;

pub struct ColumnValues<'s, 'a> {
    given: &'s InsertRows<'a>,
    column: &'s str,
}

impl<'s, 'a> ColumnValues<'s, 'a> {
    pub fn of(given: &'s InsertRows<'a>, column: &'s str) -> Self {
        ColumnValues { given, column }
    }

    /// Each row's expression for the column. `None` for a row that gives no value.
    pub fn rows(&self) -> impl Iterator<Item = Option<NodeId>> {
        self.given
            .rows
            .iter()
            .map(|row| match self.given.value(row, self.column) {
                Value::Given(node) => Some(node),
                Value::Default(_) => None,
            })
    }

    /// Rewrites the INSERT with `value(row_index)` in this column. `value` must return one for each row that omits it.
    pub fn filled(
        &self,
        statement: &Statement<'_>,
        mut value: impl FnMut(usize) -> Option<String>,
    ) -> Vec<u8> {
        let tree = statement.tree;
        let child = |kind| tree.child(tree.root(), |it| it == kind);
        let (name, mut splices) = (quoted_name(self.column), Splices::default());
        let append =
            |splices: &mut Splices, list: NodeId, text: &str| match tree.children(list).last() {
                Some(_) => splices.insert(tree.span(list).end - 1, format!(", {text}")),
                None => splices.insert(tree.span(list).end - 1, text),
            };
        let is_named = self
            .given
            .names
            .iter()
            .any(|it| it.eq_ignore_case(self.column.as_bytes()));
        if !is_named
            && let (Some(table), Some(_)) = (child(NodeKind::Table), child(NodeKind::Values))
        {
            match child(NodeKind::Columns) {
                Some(list) => append(&mut splices, list, &name),
                // An INSERT without a column list does not include invisible columns, so add an explicit list.
                None => {
                    let names = self
                        .given
                        .names
                        .iter()
                        .map(|it| quoted_name(&String::from_utf8_lossy(it)));
                    let names: Vec<_> = names.chain([name.clone()]).collect();
                    splices.insert(tree.span(table).end, format!(" ({})", names.join(", ")));
                }
            }
            if let Some(list) = child(NodeKind::RowAlias)
                .and_then(|it| tree.child(it, |it| it == NodeKind::Columns))
            {
                append(&mut splices, list, "`vitrail added`");
            }
        }
        for (index, (row, old)) in self.given.rows.iter().zip(self.rows()).enumerate() {
            match (value(index), old) {
                (None, _) => {}
                (Some(text), Some(old)) => splices.replace(tree.span(old), text),
                (Some(text), None) if tree.kind(row.node) == NodeKind::Assignments => {
                    splices.insert(tree.span(row.node).end, format!(", {name} = {text}"));
                }
                (Some(text), None) => append(&mut splices, row.node, &text),
            }
        }
        splices.apply(statement.sql).bytes
    }
}

/// The argument of `LAST_INSERT_ID(argument)`, if the expression is that.
pub fn reported_id(statement: &Statement<'_>, value: NodeId) -> Option<NodeId> {
    let tree = statement.tree;
    let [name, argument] = Vec::from_iter(tree.children(value))[..] else {
        return None;
    };
    let is_call = matches!(tree.kind(value), NodeKind::Call { .. });
    (is_call && statement.text(name).eq_ignore_ascii_case(b"LAST_INSERT_ID")).then_some(argument)
}

/// Whether the expression is the column, or `LAST_INSERT_ID(column)`, which an upsert uses to report the existing id.
pub fn keeps_value(statement: &Statement<'_>, column: &[u8], value: NodeId) -> bool {
    let tree = statement.tree;
    let value = reported_id(statement, value).unwrap_or(value);
    let owner = statement.names.column(tree.bare(value)).map(|it| it.owner);
    matches!(owner, Some(Owner::Table(table)) if statement.names.table(table).changes)
        && statement
            .column_name(value)
            .is_some_and(|it| it.eq_ignore_case(column))
}

/// The INSERT with the column's default expression written into the rows that use it. `None` if no row does.
pub fn with_default(
    statement: &Statement<'_>,
    given: &InsertRows<'_>,
    column: &Column,
) -> Option<Vec<u8>> {
    let expression = column.default_expression.as_ref()?;
    let values = ColumnValues::of(given, &column.name);
    let is_default =
        |it: Option<NodeId>| it.is_none_or(|it| statement.tree.kind(it) == NodeKind::Default);
    let defaults: Vec<bool> = values.rows().map(is_default).collect();
    let value = |row: usize| defaults[row].then(|| format!("({expression})"));
    defaults
        .contains(&true)
        .then(|| values.filled(statement, value))
}
