//! Values of an ENUM or SET with the member `''` that their text does not identify: an ENUM's error value, and a SET
//! that has this member. A union of shards keeps only the text, so the shards are asked whether there are any.

use vt_sql::{splice::quoted, syntax::NodeKind, value::Form};

use super::needed_columns::needed;
use super::scan::{Scan, shards_by_set};
use super::union_types::{Usage, usage};
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;

/// Refuses a statement that would sort, group or compute with such a value.
pub fn check(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Result<(), Refusal> {
    let tree = statement.tree;
    let only_lists_rows = || {
        statement.kind() == NodeKind::Query
            && statement.names.blocks.len() == 1
            && !tree.descendants(tree.root()).any(|it| {
                matches!(
                    tree.kind(it),
                    NodeKind::Select { distinct: true, .. } | NodeKind::GroupBy { .. }
                )
            })
    };
    let matters = |it: &Column| {
        it.has_empty_member() && !(only_lists_rows() && usage(statement, &it.name) == Usage::Listed)
    };
    match find(statement, all, matters)? {
        None => Ok(()),
        Some(column) => construct(format!(
            "sorting, grouping or computing with column {} over several shards, where '' is both a member and its empty or error value; rename that member",
            column.name
        )),
    }
}

/// The first of the chosen columns that has such a value in the rows that the statement reads.
pub fn find<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'_>],
    is_chosen: impl Fn(&Column) -> bool,
) -> Result<Option<&'a Column>, Refusal> {
    for table in all.iter().filter(|it| !it.shards.is_empty()) {
        if statement.names.table(table.id).changes
            || !table.columns(statement).iter().any(&is_chosen)
        {
            continue;
        }
        for column in needed(statement, table)?.columns {
            if is_chosen(column)
                && !statement
                    .questions
                    .rows(query(statement, table, column))?
                    .is_empty()
            {
                return Ok(Some(column));
            }
        }
    }
    Ok(None)
}

fn query<'a>(statement: &Statement<'a>, table: &RoutedTable<'a>, column: &Column) -> Query {
    let test = match column.members().iter().position(String::is_empty) {
        Some(place) if !column.is_enum() => format!(">> {place} & 1"),
        _ => "= 0".to_owned(),
    };
    let list = [
        quoted(column.name.as_bytes()),
        format!(" + 0 {test} AS vt_hidden").into_bytes(),
    ]
    .concat();
    let scan = Scan::of(statement, table);
    let parts = shards_by_set(table).into_iter().map(|(set, shards)| {
        let branches = shards
            .iter()
            .map(|it| scan.select(&list, *it, b" HAVING vt_hidden LIMIT 1", false));
        let schema = table.keyspace.shards[shards[0]].schema.clone();
        Part::new(
            set,
            schema,
            Vec::from_iter(branches).join(&b" UNION ALL "[..]),
        )
    });
    Query::of_parts(
        parts.collect(),
        vec![Item::Stored(column.name.clone(), Form::Number)],
    )
}
