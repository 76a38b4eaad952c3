//! Refuses writes that would confuse an ENUM's error value, which MySQL stores for invalid input. The router reads it as
//! `''`. MySQL rejects that literal, or takes it for the member `''` if there is one. Only a shard can tell the two apart.

use vt_sql::splice::{Splices, qualified, quoted};
use vt_sql::syntax::NodeKind;
use vt_sql::value::{Form, string};

use super::insert::Insert;
use super::insert_source::{SourceQuery, target_columns};
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::limits::{KEYS_PER_STATEMENT, ROWS_ASKED_MAX};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::hidden_members;
use crate::sharding::sql::clauses::add_condition;
use crate::sharding::table::{RoutedTable, identity};

pub fn is_empty(literal: &[u8]) -> bool {
    literal == string("utf8mb4", b"").as_bytes()
}

/// Checks values that are copied into `column`. `has_error` asks their source, if their text does not tell.
pub fn check_copy<'v>(
    column: &Column,
    mut values: impl Iterator<Item = &'v [u8]>,
    has_error: impl FnOnce() -> Result<bool, Refusal>,
) -> Result<(), Refusal> {
    if column.is_enum() && values.any(is_empty) && (!column.has_empty_member() || has_error()?) {
        return construct(format!(
            "copying rows between shards when their ENUM column {} holds the error value ''; correct those rows first",
            column.name
        ));
    }
    Ok(())
}

/// Whether a row that meets `condition` has the error value in `column`.
pub fn is_in_rows(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    column: &Column,
    condition: &[u8],
) -> Result<bool, Refusal> {
    let name = quoted(column.name.as_bytes());
    has_row(
        statement,
        table,
        &[condition, b" AND ", &name, b" = 0"].concat(),
    )
}

/// Whether the query of an INSERT .. SELECT has the error value at this place. If it is too complex to be asked that,
/// whether the rows that it reads have one.
pub fn is_in_query(insert: &Insert<'_, '_>, place: usize, locks: &[u8]) -> Result<bool, Refusal> {
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let source = SourceQuery::of(insert).filter(|it| {
        matches!(tree.kind(it.block.node), NodeKind::Select { .. }) && it.is_divisible()
    });
    let from = source.and_then(|it| it.selected(place));
    let Some((source, from)) = source.zip(from) else {
        return Ok(hidden_members::find(statement, insert.all, Column::is_enum)?.is_some());
    };
    if !from.column.is_enum() {
        return Ok(false);
    }
    let (alias, name) = (
        identity::alias(statement, from.table),
        quoted(from.column.name.as_bytes()),
    );
    let mut splices = Splices::default();
    // Rows that are sorted over shards lose their error value on the way.
    if let Some(order) = source.order() {
        splices.replace(tree.span(order), Vec::new());
    }
    add_condition(
        tree,
        source.block.node,
        &[&alias[..], b".", &name, b" = 0"].concat(),
        &mut splices,
    );
    let mut sql = splices
        .within(statement.sql, tree.span(source.block.query))
        .bytes;
    sql.extend_from_slice(locks);
    let items =
        vec![Item::Stored(from.column.name.clone(), Form::Bytes); target_columns(insert).len()];
    Ok(!statement.questions.rows(Query::new(sql, items))?.is_empty())
}

/// Checks that the locked `rows` can be found again by their values of the columns `key`.
pub fn check_keys(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    key: &[String],
    rows: &[&[Vec<u8>]],
) -> Result<(), Refusal> {
    let refuse = || {
        construct(format!(
            "finding rows of {} by a primary key in which '' is both a member of an ENUM or SET and its empty or error value; rename that member",
            String::from_utf8_lossy(&table.name)
        ))
    };
    // The keys with error values that are shown like one of `rows`.
    let mut alike: Vec<Vec<Vec<u8>>> = Vec::new();
    for (at, name) in key.iter().enumerate() {
        let column = table.column(statement, name.as_bytes());
        let Some(column) = column.filter(|it| it.has_empty_member() && !rows.is_empty()) else {
            continue;
        };
        if !column.is_enum() {
            // Any value of a SET may have that member without showing it.
            return refuse();
        }
        let known = rows.iter().copied().chain(alike.iter().map(Vec::as_slice));
        let mut more = Vec::from_iter(known.filter(|it| is_empty(&it[at])).map(<[_]>::to_vec));
        more.iter_mut().for_each(|it| it[at] = b"0".to_vec());
        alike.append(&mut more);
        if alike.len() > ROWS_ASKED_MAX {
            return Err(Refusal::TooManyAnswers);
        }
    }
    for keys in alike.chunks(KEYS_PER_STATEMENT) {
        let keys = Vec::from_iter(keys.iter().map(Vec::as_slice));
        if has_row(
            statement,
            table,
            &identity::condition(key, table.sharding_columns(), &keys),
        )? {
            return refuse();
        }
    }
    Ok(())
}

/// A locking read, because the transaction's snapshot may be older than the rows that it changes.
pub fn has_row(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    condition: &[u8],
) -> Result<bool, Refusal> {
    let name = qualified(table.keyspace.name, &table.name);
    has_row_in(statement, &name, condition)
}

/// Like `has_row`, for the text of a FROM clause.
pub fn has_row_in(
    statement: &Statement<'_>,
    from: &[u8],
    condition: &[u8],
) -> Result<bool, Refusal> {
    let sql = [
        b"SELECT 1 FROM ",
        from,
        b" WHERE ",
        condition,
        b" FOR UPDATE",
    ]
    .concat();
    let query = Query::new(sql, vec![Item::Stored(String::new(), Form::Number)]);
    Ok(!statement.questions.rows(query)?.is_empty())
}
