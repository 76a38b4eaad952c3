//! The rows of an INSERT's VALUES or SET clause, and each row's value for a column.

use vt_sql::{
    IgnoreCase,
    syntax::{NodeId, NodeKind},
};
use vt_vschema::{TableVindex, vindex::KeyspaceId};

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::literal::{Key, adjusted, is_literal, stored_literal};
use crate::sharding::table::RoutedTable;
use crate::sharding::table::identity::id_of;

pub struct InsertRows<'a> {
    columns: &'a [Column],
    /// The columns that the rows have values for, in order.
    pub names: Vec<Vec<u8>>,
    pub rows: Vec<Row>,
    pub duplicates: Duplicates,
}

/// What the planner knows about stored rows that have the same unique key as a new row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Duplicates {
    /// The new row's shard handles duplicate keys by itself.
    LeftToShard,
    /// The planner still has to search for rows with a duplicate key.
    Unknown,
    /// No duplicate was found, but no lock keeps another session from inserting one.
    NoneSoFar,
    /// The new row's shard updates the duplicate row, so the lookup tables get no new entries.
    UpdatedInShard,
    /// MySQL replaces a row of the same shard, whose lookup entries stay.
    ReplacedInShard,
}

pub struct Row {
    /// The row with its parentheses, or all assignments of INSERT .. SET.
    pub node: NodeId,
    pub values: Vec<NodeId>,
}

#[derive(Clone, Copy)]
pub enum Value<'a> {
    Given(NodeId),
    /// The row gives no value. Holds the column's default, if that is known.
    Default(Option<&'a str>),
}

impl<'a> InsertRows<'a> {
    /// Reads the rows of VALUES or SET. `None` for INSERT .. SELECT.
    pub fn of(statement: &Statement<'a>, table: &RoutedTable<'_>) -> Result<Option<Self>, Refusal> {
        let tree = statement.tree;
        let root = tree.root();
        let columns = table.columns(statement);
        let name = |column: NodeId| {
            let name = tree.children(column).last().unwrap_or(column);
            tree.span(name).name_of(statement.sql).into_owned()
        };
        if let Some(node) = tree.child(root, |it| it == NodeKind::Assignments) {
            let sides = tree.children(node).map(|change| {
                let mut sides = tree.children(change);
                (sides.next(), sides.next())
            });
            let sides = sides.filter_map(|(column, value)| Some((name(column?), value?)));
            let (names, values) = sides.unzip();
            return Ok(Some(InsertRows {
                columns,
                names,
                rows: vec![Row { node, values }],
                duplicates: Duplicates::LeftToShard,
            }));
        }
        let Some(values) = tree.child(root, |it| it == NodeKind::Values) else {
            return Ok(None);
        };
        let names: Vec<Vec<u8>> = match tree.child(root, |it| it == NodeKind::Columns) {
            Some(named) => tree.children(named).map(name).collect(),
            None => visible(columns).collect(),
        };
        let row = |(index, node): (usize, NodeId)| {
            let values: Vec<NodeId> = tree.children(node).collect();
            // `()` is a row of defaults.
            if values.len() == names.len() || values.is_empty() {
                Ok(Row { node, values })
            } else {
                Err(Refusal::ColumnCount(index + 1))
            }
        };
        let rows = tree.children(values).enumerate().map(row);
        let rows = rows.collect::<Result<_, _>>()?;
        Ok(Some(InsertRows {
            columns,
            names,
            rows,
            duplicates: Duplicates::LeftToShard,
        }))
    }

    /// The values, from all rows, for which `is_wanted(column, value)` is true.
    pub fn values(&self, is_wanted: impl Fn(&[u8], NodeId) -> bool) -> Vec<NodeId> {
        let values = self
            .rows
            .iter()
            .flat_map(|row| self.names.iter().zip(&row.values));
        let wanted = values.filter(|(column, value)| is_wanted(column, **value));
        wanted.map(|(_, value)| *value).collect()
    }

    /// The expressions in the wanted columns that are neither literals nor DEFAULT.
    pub fn computed(
        &self,
        statement: &Statement<'_>,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Vec<NodeId> {
        self.values(|column, value| {
            is_wanted(column)
                && !is_literal(statement, value)
                && statement.tree.kind(value) != NodeKind::Default
        })
    }

    pub fn value(&self, row: &Row, column: &str) -> Value<'a> {
        let mut names = self.names.iter();
        let place = names.position(|it| it.eq_ignore_case(column));
        match place.and_then(|it| row.values.get(it)) {
            Some(value) => Value::Given(*value),
            None => Value::Default(self.default(column)),
        }
    }

    fn column(&self, name: &str) -> Option<&'a Column> {
        let mut columns = self.columns.iter();
        columns.find(|it| it.name.eq_ignore_case(name))
    }

    /// In strict mode, the shard refuses a row that would get the implicit value.
    fn default(&self, name: &str) -> Option<&'a str> {
        let column = self.column(name)?;
        let implicit = || column.implicit_value().filter(|_| column.lacks_default);
        column.default.as_deref().or_else(implicit)
    }

    /// The row's value for the column as a literal, or `None` if it is unknown.
    pub fn literal<'s>(
        &self,
        statement: &'s Statement<'_>,
        row: &Row,
        column: &str,
    ) -> Option<&'s [u8]>
    where
        'a: 's,
    {
        match self.value(row, column) {
            Value::Given(node) if statement.tree.kind(node) == NodeKind::Default => {
                self.default(column).map(str::as_bytes)
            }
            Value::Given(node) => {
                is_literal(statement, node).then(|| statement.text(statement.tree.bare(node)))
            }
            Value::Default(default) => default.map(str::as_bytes),
        }
    }

    /// The row's value for the column as a vindex key, converted as the column would store it.
    pub fn key<'s>(&self, statement: &Statement<'s>, row: &Row, column: &str) -> Key<'s> {
        let Some(kind) = self.column(column).map(|it| it.kind) else {
            return Key::Anywhere;
        };
        let Statement { options, tree, .. } = statement;
        let default = match self.value(row, column) {
            Value::Given(node) if tree.kind(node) == NodeKind::Default => self.default(column),
            Value::Given(node) => return statement.literals().stored(node, kind),
            Value::Default(default) => default,
        };
        default.map_or(Key::Anywhere, |it| {
            stored_literal(it.as_bytes(), options, kind)
        })
    }

    /// The keyspace id that a vindex computes for the row.
    pub fn id(
        &self,
        statement: &Statement<'_>,
        row: &Row,
        vindex: &TableVindex,
    ) -> Result<KeyspaceId, Refusal> {
        let mut found = Vec::new();
        for name in &vindex.columns {
            let kind = self.column(name).map(|it| it.kind);
            match self.key(statement, row, name) {
                Key::Nowhere | Key::Anywhere => {
                    let given = self.literal(statement, row, name).zip(kind);
                    let given = given.filter(|_| !statement.is_strict());
                    let number = given.and_then(|it| adjusted(it.0, statement.options, it.1));
                    found.push(Key::Integer(
                        number.ok_or_else(|| Refusal::NoKey(name.clone()))?,
                    ));
                }
                // MySQL may truncate the value, and the stored prefix would belong in another shard.
                Key::Text(text) if self.column(name).is_some_and(|it| !it.holds(&text)) => {
                    return Err(Refusal::KeyTooLong(name.clone()));
                }
                Key::Null if self.column(name).is_some_and(Column::converts_null) => {
                    // One row without IGNORE is refused in every mode.
                    let ignores = matches!(statement.kind(), NodeKind::Insert { ignore: true, .. });
                    let becomes_zero = ignores || !statement.is_strict() && self.rows.len() > 1;
                    if !becomes_zero || !matches!(kind, Some(ColumnKind::Integer { .. })) {
                        return Err(Refusal::NullKey(name.clone()));
                    }
                    found.push(Key::Integer(0));
                }
                key => found.push(key),
            }
        }
        id_of(vindex, &found)
    }
}

/// The visible columns, which an INSERT without a column list fills.
pub fn visible(columns: &[Column]) -> impl Iterator<Item = Vec<u8>> {
    let visible = columns.iter().filter(|it| it.is_visible);
    visible.map(|it| it.name.clone().into_bytes())
}
