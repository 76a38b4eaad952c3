//! Restores the column types that a UNION loses. There an ENUM or SET becomes a string, which sorts
//! and computes differently; TINYINT(1) is no longer a boolean to drivers; a FLOAT gets room for more digits. A
//! JSON_TABLE column can have these types, so each row passes through one.

use vt_sql::{
    IgnoreCase,
    splice::{Text, quoted_name},
    syntax::{Literal, NodeId, NodeKind, names::Owner},
};

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::DERIVED_END;
use crate::sharding::sql::select_item::value_of;

/// Wraps a union in a derived table that restores these columns' types. The caller appends the alias.
pub fn derived(statement: &Statement<'_>, union: &Text, columns: &[&Column]) -> Text {
    derived_with_names(statement, union, columns, "")
}

/// Like `derived`, for a union whose columns have other names. `names` is the list that renames them: ` (a, b)`.
pub fn derived_with_names(
    statement: &Statement<'_>,
    union: &Text,
    columns: &[&Column],
    names: &str,
) -> Text {
    let mut inner = Text::from("(");
    inner.append(union);
    inner.push(DERIVED_END);
    let (mut list, mut values, mut types, mut checks) = (vec![], vec![], vec![], vec![]);
    for column in columns {
        let name = quoted_name(&column.name);
        let Some(kind) = lost_type(statement, column) else {
            list.push(format!("u.{name}"));
            continue;
        };
        list.push(format!("t.{name}"));
        types.push(format!("{name} {kind} PATH _ascii'$[{}]'", values.len()));
        values.push(match column.kind {
            // As a string, it would have only six digits.
            ColumnKind::Float => format!("u.{name}"),
            _ => format!("CONVERT(u.{name} USING utf8mb4)"),
        });
        checks.push(format!("t.{name} <=> u.{name}"));
    }
    let Some(first) = values.first() else {
        return inner;
    };
    let mut text = Text::from(format!("(SELECT {} FROM ", list.join(", ")));
    text.append(&inner);
    // A newly added ENUM or SET member would silently become ''. UUID_TO_BIN raises an error that shows `message`; its
    // argument includes a column so that MySQL does not evaluate it in advance.
    let message =
        "a value does not fit the type that the router knows; after ALTER TABLE, try again in 5 s";
    let (all, types, checks) = (values.join(", "), types.join(", "), checks.join(" AND "));
    let rest = format!(
        " AS u{names}, JSON_TABLE(JSON_ARRAY({all}), _ascii'$' COLUMNS ({types})) AS t \
         WHERE IF({checks}, 1, LENGTH(UUID_TO_BIN(CONCAT_WS('', '{message}', LEFT({first}, 0)))))"
    );
    text.push(rest.as_bytes());
    text.push(DERIVED_END);
    text
}

/// The column's type, if a UNION would change it in a way that matters.
fn lost_type(statement: &Statement<'_>, column: &Column) -> Option<String> {
    let definition = &column.definition;
    if column.kind == ColumnKind::Named {
        // `information_schema` shows four-byte characters in members as `?`. Such a column stays text if it is only
        // returned.
        let stays_text =
            !column.has_known_members() && usage(statement, &column.name) == Usage::Listed;
        return (!stays_text).then(|| collated(definition, column));
    }
    if definition == "float" {
        // A UNION with strings prints as many digits as the type has room for.
        let tree = statement.tree;
        let mut kinds = tree.descendants(tree.root()).map(|it| tree.kind(it));
        return kinds
            .any(|it| matches!(it, NodeKind::SetOperation { .. }))
            .then(|| definition.clone());
    }
    (definition == "tinyint(1)").then(|| "BOOL".to_owned())
}

/// Appends the column's COLLATE clause to a type.
pub fn collated(kind: &str, column: &Column) -> String {
    match &column.collation[..] {
        "" => kind.to_owned(),
        collation => format!("{kind} COLLATE {}", quoted_name(collation)),
    }
}

/// How a statement uses a column, which decides whether the column's type must be restored after a UNION.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    /// The column is only returned to the client, unchanged.
    Listed,
    Sorted,
    Computed,
}

/// How the statement uses the columns with this name, in any table.
pub fn usage(statement: &Statement<'_>, name: &str) -> Usage {
    let Statement { tree, names, .. } = statement;
    let is_it = |node: NodeId| {
        let node = match names.column(node).map(|it| it.owner) {
            Some(Owner::Item(item)) => value_of(tree, item),
            _ => node,
        };
        statement
            .column_name(node)
            .is_some_and(|it| it.eq_ignore_case(name))
    };
    let mut most = Usage::Listed;
    for parent in tree.descendants(tree.root()) {
        for node in tree.children(parent) {
            let is_place = tree.kind(node) == NodeKind::Literal(Literal::Number);
            most = most.max(match tree.kind(parent) {
                NodeKind::Sort { .. } if is_place || is_it(node) => Usage::Sorted,
                NodeKind::SelectList | NodeKind::Aliased if names.blocks.len() == 1 => {
                    Usage::Listed
                }
                _ if is_it(node) => Usage::Computed,
                _ => Usage::Listed,
            });
        }
    }
    most
}
