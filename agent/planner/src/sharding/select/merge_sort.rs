//! Adds a sort key to each row, by which the router merges the sorted rows of several replica sets.
//! Servers compute the weights of strings, so the planner needs no collations.

use std::collections::BTreeSet;

use vt_sql::{
    splice::Splices,
    syntax::{NodeId, NodeKind, names::Owner},
    value::Form as ValueForm,
};

use super::columns::ColumnResolver;
use super::listing::Listing;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::merged::{Form, Merged, ZERO_DATE_MARK};
use crate::sharding::sql::select_item::value_of;

/// MySQL may sort longer strings by only a prefix: see `max_sort_length`.
const SORTED_LENGTH_MAX: usize = 255;

/// Appends the sort key to the select list, and returns the forms and directions of its parts. `None` if ORDER BY has
/// anything but columns whose type has a sort key.
pub fn put_keys(listing: &Listing<'_, '_>, splices: &mut Splices) -> Option<Vec<(Form, bool)>> {
    let Listing { statement, all, .. } = *listing;
    let tree = statement.tree;
    let resolver = ColumnResolver { statement, all };
    let mut columns = Vec::new();
    for sort in tree.children(listing.order?) {
        let value = tree.children(sort).next()?;
        let (table, column) = resolver.sorted(value, listing.block)?;
        let name = spelling(statement, value).unwrap_or_else(|| resolver.text_of(table, column));
        let descends = tree.kind(sort) == NodeKind::Sort { descending: true };
        columns.push((column, String::from_utf8(name).ok()?, descends));
    }
    let (mut text, order) = sort_key(columns)?;
    let zeros: Vec<_> = page_dates(listing)
        .into_iter()
        .map(|it| it + " + 0 = 0")
        .collect();
    if !zeros.is_empty() {
        text = format!(
            "CONCAT({text}, IF({}, _binary',{}', _binary''))",
            zeros.join(" OR "),
            char::from(ZERO_DATE_MARK)
        );
    }
    splices.insert(
        tree.span(listing.list).end,
        format!(", {text} AS `vt order`"),
    );
    Some(order.keys)
}

/// The DATE and DATETIME columns that a LIMIT query returns or sorts by. They need checking, because a union of shards
/// turns a date that `sql_mode` forbids into zero.
pub fn page_dates(listing: &Listing<'_, '_>) -> Vec<String> {
    let Listing { statement, all, .. } = *listing;
    let (tree, resolver) = (statement.tree, ColumnResolver { statement, all });
    let mut found = BTreeSet::new();
    let mut open: Vec<NodeId> = listing
        .limit
        .iter()
        .flat_map(|_| [Some(listing.list), listing.order])
        .flatten()
        .collect();
    while let Some(node) = open.pop() {
        let columns = match tree.kind(node) {
            NodeKind::Star => resolver
                .columns_of(node, &listing.block.tables)
                .unwrap_or_default(),
            NodeKind::Column => resolver.stored(node).into_iter().collect(),
            // Skip subqueries. This query has no aggregates of its own, so a COUNT(*) can only occur inside one.
            NodeKind::Subquery => continue,
            _ => Vec::new(),
        };
        let dates = columns
            .into_iter()
            .filter(|it| matches!(it.1.form, ValueForm::Date | ValueForm::DateTime));
        found.extend(
            dates.filter_map(|(table, column)| {
                String::from_utf8(resolver.text_of(table, column)).ok()
            }),
        );
        open.extend(tree.children(node));
    }
    found.into_iter().collect()
}

/// The SQL expression for a row's sort key, and the merge order for such keys. Each column is given with its name in
/// the query, and whether it is sorted descending.
pub fn sort_key<'c>(
    columns: impl IntoIterator<Item = (&'c Column, String, bool)>,
) -> Option<(String, Merged)> {
    let (mut keys, mut texts) = (Vec::new(), Vec::new());
    for (column, name, descends) in columns {
        let (form, text) = key(column, &name).filter(|_| is_sorted_in_full(column))?;
        keys.push((form, descends));
        texts.push(format!("IFNULL(CONCAT({text}), '')"));
    }
    // Convert to ASCII, because the connection's character set may use several bytes per digit.
    let text = format!(
        "CAST(CONVERT(CONCAT('|', {}) USING ascii) AS BINARY)",
        texts.join(", ',', ")
    );
    Some((
        text,
        Merged {
            keys,
            ..Merged::in_turn(Vec::new())
        },
    ))
}

/// The client's own spelling of an ORDER BY column. With another spelling, the shards would select the column twice.
fn spelling(statement: &Statement<'_>, node: NodeId) -> Option<Vec<u8>> {
    let node = statement.tree.bare(node);
    let node = match statement.names.column(node)?.owner {
        Owner::Item(item) => value_of(statement.tree, item),
        _ => node,
    };
    Some(statement.text(node).to_vec())
}

/// Whether ORDER BY compares the column's whole values, and not just a prefix.
pub fn is_sorted_in_full(column: &Column) -> bool {
    !column.kind.is_string() || column.size(0).is_some_and(|it| it <= SORTED_LENGTH_MAX)
}

/// The sort key expression for a column that the query calls `name`. `None` if its type has no sort key.
pub fn key(column: &Column, name: &str) -> Option<(Form, String)> {
    Some(match column.kind {
        ColumnKind::Json | ColumnKind::Geometry | ColumnKind::Vector | ColumnKind::Other => {
            return None;
        }
        ColumnKind::Binary | ColumnKind::FixedBinary(_) => {
            (Form::Weights, format!("HEX({name}), ':'"))
        }
        // No sort key for these collations: their weights have several levels, each of which would need padding.
        ColumnKind::Text | ColumnKind::FixedText if column.collation.ends_with("czech_cs") => {
            return None;
        }
        ColumnKind::Text | ColumnKind::FixedText => {
            let blank = if column.collation.contains("_0900_") {
                ""
            } else {
                " "
            };
            (
                Form::Weights,
                format!(
                    "HEX(WEIGHT_STRING({name})), ':', HEX(WEIGHT_STRING(CONCAT(LEFT({name}, 0), '{blank}')))"
                ),
            )
        }
        ColumnKind::Double | ColumnKind::Float => (Form::Double, format!("{name} + 0e0")),
        ColumnKind::Named => (Form::Exact, format!("CAST({name} AS UNSIGNED)")),
        // Sort a TIMESTAMP by Unix time, because local time repeats an hour each year.
        _ if column.definition.starts_with("timestamp") => {
            (Form::Exact, format!("UNIX_TIMESTAMP({name})"))
        }
        _ => (Form::Exact, format!("{name} + 0")),
    })
}
