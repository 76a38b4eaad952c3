//! Sorted single-table queries with too many rows to transfer: each replica set sorts its rows and
//! adds a sort key, by which the router merges them. Servers compute the weights of strings, so the
//! planner needs no collations.

use super::columns::ColumnResolver;
use super::concatenate;
use crate::LexOptions;
use crate::sharding::catalog::Catalog;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::{Statement, inspect};
use crate::sharding::plan::merged::{Form, Merged};
use crate::sharding::route::used;
use crate::sharding::table::stored;
use crate::splice::{Splices, quoted_name};
use crate::syntax::{Modes, NodeKind};

/// None: the statement is of another kind, or sorted by something else than columns.
pub fn merged(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
) -> Option<Merged> {
    let mut keys = Vec::new();
    let text = inspect(sql, (options, modes), catalog, |it| {
        with_keys(it, &mut keys)
    })?;
    let parts = inspect(&text, (options, modes), catalog, |it| {
        concatenate::parts(it, &used(it).ok()?, true).ok()?
    })?;
    Some(Merged { parts, keys })
}

fn with_keys(statement: &Statement<'_>, keys: &mut Vec<(Form, bool)>) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let block = statement
        .names
        .blocks
        .first()
        .filter(|it| it.query == tree.root())?;
    let list = tree.child(block.node, |it| it == NodeKind::SelectList)?;
    let named = ColumnResolver {
        statement,
        all: &stored(statement).ok()?,
    };
    let mut texts = Vec::new();
    for sort in tree.children(tree.child(tree.root(), |it| it == NodeKind::OrderBy)?) {
        let (form, text) = key(named.sorted(tree.children(sort).next()?, block)?.1)?;
        keys.push((form, tree.kind(sort) == NodeKind::Sort { descending: true }));
        texts.push(format!("IFNULL(CONCAT({text}), '')"));
    }
    let mut splices = Splices::default();
    splices.insert(
        tree.span(list).end,
        format!(
            ", CAST(CONCAT('|', {}) AS BINARY) AS `sort key`",
            texts.join(", ',', ")
        ),
    );
    Some(splices.apply(statement.sql).bytes)
}

/// The expression for a row's sort key, and the order that compares such keys. Each column comes with whether it descends.
pub fn sort_key(columns: &[(&Column, bool)]) -> Option<(String, Merged)> {
    let (mut keys, mut texts) = (Vec::new(), vec!["'|'".to_owned()]);
    for (column, descends) in columns {
        let (form, text) = key(column)?;
        keys.push((form, *descends));
        texts.push(format!("IFNULL(CONCAT({text}), ''), ','"));
    }
    let text = format!("CAST(CONCAT({}) AS BINARY)", texts.join(", "));
    Some((
        text,
        Merged {
            parts: Vec::new(),
            keys,
        },
    ))
}

fn key(column: &Column) -> Option<(Form, String)> {
    let name = quoted_name(&column.name);
    Some(match column.kind {
        ColumnKind::Json | ColumnKind::Geometry | ColumnKind::Vector | ColumnKind::Other => {
            return None;
        }
        ColumnKind::Binary | ColumnKind::FixedBinary(_) => {
            (Form::Weights, format!("HEX({name}), ':'"))
        }
        // Their weights have several levels, each of which would have to be filled.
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
        // Local time repeats an hour each year.
        _ if column.definition.starts_with("timestamp") => {
            (Form::Exact, format!("UNIX_TIMESTAMP({name})"))
        }
        _ => (Form::Exact, format!("{name} + 0")),
    })
}
