//! Rewrites ON DUPLICATE KEY UPDATE as an UPDATE of the conflicting row, with the new row's values in place of `VALUES(column)`.

use vt_sql::{
    IgnoreCase, Span,
    splice::{Splices, qualified, quoted},
    syntax::{
        Function, Literal, NodeId, NodeKind, Operator,
        names::{Owner, Source},
    },
};

use super::insert::Insert;
use super::insert_rows::InsertRows;
use super::stored_value;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::{StepKind, key_steps::SkippableRow};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table;

pub struct UpsertUpdate<'i, 's, 'a> {
    insert: &'i Insert<'s, 'a>,
    changes: NodeId,
    references: Vec<Reference>,
}

/// A `VALUES(column)` or `new.column`.
struct Reference {
    node: NodeId,
    parent: NodeId,
    column: Vec<u8>,
    /// Whether it is only assigned to its own column, which then converts it.
    is_copy: bool,
}

impl<'i, 's, 'a> UpsertUpdate<'i, 's, 'a> {
    pub fn of(insert: &'i Insert<'s, 'a>, changes: NodeId) -> Self {
        let (statement, tree) = (insert.statement, insert.statement.tree);
        let mut references = Vec::new();
        for change in tree.children(changes) {
            let target = tree
                .children(change)
                .next()
                .and_then(|it| statement.column_name(it));
            let mut open = vec![change];
            while let Some(parent) = open.pop() {
                for node in tree.children(parent).map(|it| tree.bare(it)) {
                    let Some(column) = column_of_new_row(statement, node) else {
                        open.push(node);
                        continue;
                    };
                    let is_copy = parent == change
                        && target.as_ref().is_some_and(|it| it.eq_ignore_case(&column));
                    references.push(Reference {
                        node,
                        parent,
                        column,
                        is_copy,
                    });
                }
            }
        }
        UpsertUpdate {
            insert,
            changes,
            references,
        }
    }

    /// Whether a new value must first be converted to its column's type, as '10' in `GREATEST(n, VALUES(n))`.
    pub fn depends_on_types(&self) -> bool {
        self.references.iter().any(|it| !it.is_copy)
    }

    /// Whether the new value of this column must be a literal, so that the planner can convert it.
    pub fn needs_literal(&self, name: &[u8]) -> bool {
        use ColumnKind::{Float, Geometry, Json, Vector};
        let column = self.insert.table.column(self.insert.statement, name);
        column.is_some_and(|it| !matches!(it.kind, Float | Geometry | Json | Vector))
            && self
                .references
                .iter()
                .any(|it| !it.is_copy && it.column.eq_ignore_case(name))
    }

    /// The UPDATE of the row that meets `condition`.
    pub fn step(&self, given: &InsertRows<'_>, condition: &[u8]) -> Result<StepKind, Refusal> {
        let (insert, changes) = (self.insert, self.changes);
        let (statement, tree) = (insert.statement, insert.statement.tree);
        let root = tree.root();
        let row = tree.child(root, |it| it == NodeKind::RowAlias);
        if row.is_some_and(|it| tree.children(it).count() > 1) {
            return construct(
                "ON DUPLICATE KEY UPDATE with column aliases, as in AS new (a, b); write AS new, and refer to new.column",
            );
        }
        let mut splices = Splices::default();
        for reference in &self.references {
            let value = self.value(given, reference)?;
            splices.replace(tree.span(reference.node), [b"(", &value[..], b")"].concat());
        }
        let bounds = tree.span_of_children(changes).unwrap_or(tree.span(changes));
        splices.replace(Span::new(0, bounds.start), "");
        splices.replace(Span::new(bounds.end, statement.sql.len()), "");
        let table = qualified(insert.table.keyspace.name, &insert.table.name);
        let alias = quoted(&insert.table.name);
        let changes = splices.apply(statement.sql).bytes;
        let text = [
            &table[..],
            b" AS ",
            &alias,
            b" SET ",
            &changes,
            b" WHERE ",
            condition,
        ];
        let [strict, lenient] =
            ["UPDATE ", "UPDATE IGNORE "].map(|it| [it.as_bytes(), &text.concat()].concat());
        Ok(if insert.ignores() {
            StepKind::Skippable(Box::new(SkippableRow::new(strict, Some(&lenient))))
        } else {
            StepKind::Statement(strict)
        })
    }

    fn value(&self, given: &InsertRows<'_>, reference: &Reference) -> Result<Vec<u8>, Refusal> {
        let (statement, table) = (self.insert.statement, self.insert.table);
        let is_replaced = table::details(statement, table)?
            .is_set_by_trigger(&String::from_utf8_lossy(&reference.column));
        let place = given
            .names
            .iter()
            .position(|it| it.eq_ignore_case(&reference.column));
        let value = place.and_then(|it| given.rows[0].values.get(it));
        let value = value.filter(|it| statement.tree.kind(**it) != NodeKind::Default);
        let column = table.column(statement, &reference.column);
        let default = column.and_then(|it| it.default.as_deref().filter(|_| !it.is_generated));
        let text = value.map(|it| statement.text(statement.tree.bare(*it)));
        let Some(text) = text.or(default.map(str::as_bytes)).filter(|_| !is_replaced) else {
            return construct(format!(
                "{} in ON DUPLICATE KEY UPDATE, when that column gets a computed default, or a trigger sets it; write the value in its place",
                String::from_utf8_lossy(statement.text(reference.node))
            ));
        };
        match column {
            Some(column) if !reference.is_copy && !text.eq_ignore_ascii_case(b"NULL") => {
                self.typed(reference, column, text)
            }
            _ => Ok(text.to_vec()),
        }
    }

    /// An expression with the value that the column would store for `literal`, and with its type.
    fn typed(
        &self,
        reference: &Reference,
        column: &Column,
        literal: &[u8],
    ) -> Result<Vec<u8>, Refusal> {
        let (statement, tree) = (self.insert.statement, self.insert.statement.tree);
        let stored = || stored_value::of(statement, self.insert.table, &column.name, literal);
        let cast =
            |value: &[u8], kind: &str| [b"CAST(", value, b" AS ", kind.as_bytes(), b")"].concat();
        let parent = tree.kind(reference.parent);
        let is_argument = matches!(
            parent,
            NodeKind::Call { .. } | NodeKind::Case | NodeKind::Is { .. }
        );
        let is_json_argument = statement
            .text(reference.parent)
            .get(..5)
            .is_some_and(|it| it.eq_ignore_ascii_case(b"JSON_"));
        let refuse = |kind: &str| {
            construct(format!(
                "computing with the new value of the {kind} column {} in an ON DUPLICATE KEY UPDATE that involves a vindex; write the value in its place",
                column.name
            ))
        };
        Ok(match column.kind {
            // No expression has a number's leading zeros, or the binary type that JSON records with the bytes.
            _ if is_argument && column.definition.ends_with("zerofill") => {
                return refuse("ZEROFILL");
            }
            ColumnKind::Binary | ColumnKind::FixedBinary(_) if is_argument && is_json_argument => {
                return refuse("binary");
            }
            ColumnKind::Integer { min: 0, .. } => cast(&stored()?, "UNSIGNED"),
            ColumnKind::Double => cast(&stored()?, "DOUBLE"),
            ColumnKind::Float if column.size(0).is_none() => cast(literal, "FLOAT"),
            ColumnKind::Json => cast(literal, "JSON"),
            ColumnKind::Geometry | ColumnKind::Vector => literal.to_vec(),
            // No expression is both a string and a member's number.
            ColumnKind::Named if !is_argument && !self.is_compared_as_text(reference) => {
                return refuse("ENUM or SET");
            }
            // Beside its column, a literal takes that column's character set, collation and coercibility.
            ColumnKind::Text | ColumnKind::FixedText | ColumnKind::Named => {
                let own = [
                    quoted(&self.insert.table.name),
                    quoted(column.name.as_bytes()),
                ]
                .join(&b'.');
                [b"COALESCE(", &stored()?[..], b", ", &own, b")"].concat()
            }
            _ => stored()?,
        })
    }

    fn is_compared_as_text(&self, reference: &Reference) -> bool {
        let tree = self.insert.statement.tree;
        matches!(
            tree.kind(reference.parent),
            NodeKind::Operator(Operator::Equal | Operator::NotEqual | Operator::NullSafeEqual)
                | NodeKind::In { .. }
        ) && !tree
            .descendants(reference.parent)
            .any(|it| tree.kind(it) == NodeKind::Literal(Literal::Number))
    }
}

fn column_of_new_row(statement: &Statement<'_>, node: NodeId) -> Option<Vec<u8>> {
    let Statement { tree, names, .. } = statement;
    let column = match names.column(node).map(|it| it.owner) {
        Some(Owner::Table(table)) if names.table(table).source == Source::NewRow => node,
        _ if tree.function(node) == Some(Function::Values) => tree.children(node).nth(1)?,
        _ => return None,
    };
    Some(statement.column_name(column)?.into_owned())
}
