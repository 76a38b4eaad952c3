//! Finds the keyspace ids of the rows of an INSERT. It reads a lookup table if the primary vindex is a lookup, and to
//! verify lookup vindexes that another table owns.

use vt_sql::{splice::quoted, value::Form};
use vt_vschema::{TableVindex, vindex::KeyspaceId};

use super::insert::Insert;
use super::insert_rows::{InsertRows, Value};
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::lookup::consistent::ids_in_owner;
use crate::sharding::lookup::{ask, first_value, id, is_any_shard, table};
use crate::sharding::plan::query::Item;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::{Key, stored_literal};

/// The keyspace id of each row. All vindexes must agree on it, because a query may use any of them.
pub fn of_rows(
    insert: &Insert<'_, '_>,
    given: &InsertRows<'_>,
) -> Result<Vec<KeyspaceId>, Refusal> {
    if let Some(id) = insert.vschema.fixed_id() {
        return Ok(vec![id; given.rows.len()]);
    }
    let primary = insert.primary()?;
    let ids: Vec<KeyspaceId> = match primary.vindex.lookup() {
        Some(_) => places(insert, primary, given)?,
        None => {
            let rows = given.rows.iter().enumerate();
            let ids = rows.map(|(index, row)| {
                let id = given.id(insert.statement, row, primary);
                id.map_err(|it| explain(insert, given, index, it))
            });
            ids.collect::<Result<_, _>>()?
        }
    };
    let others = insert.vschema.vindexes.iter().skip(1);
    for vindex in others.filter(|it| !it.is_owned) {
        if vindex.vindex.lookup().is_some() {
            verify(insert, vindex, given, &ids)?;
            continue;
        }
        for (row, id) in given.rows.iter().zip(&ids) {
            // A NULL is fine: no query finds a row by NULL.
            let is_null = |it: &String| given.key(insert.statement, row, it) == Key::Null;
            if !vindex.columns.iter().any(is_null)
                && given.id(insert.statement, row, vindex)? != *id
            {
                return construct(disagreement(vindex));
            }
        }
    }
    Ok(ids)
}

/// Replaces the planner's refusal by MySQL's own error if the key is out of range for its column.
fn explain(
    insert: &Insert<'_, '_>,
    given: &InsertRows<'_>,
    index: usize,
    refusal: Refusal,
) -> Refusal {
    let Refusal::NoKey(name) = &refusal else {
        return refusal;
    };
    let column = insert.table.column(insert.statement, name.as_bytes());
    let read = |value| {
        insert
            .statement
            .literals()
            .read(value, ColumnKind::ANY_INTEGER)
    };
    match (column, given.value(&given.rows[index], name)) {
        (Some(column), Value::Given(value))
            if insert.is_strict()
                && matches!(column.kind, ColumnKind::Integer { .. })
                && matches!(read(value), Key::Integer(_)) =>
        {
            Refusal::OutOfRange {
                column: column.name.clone(),
                row: index + 1,
            }
        }
        _ => refusal,
    }
}

/// The keyspace ids that the lookup vindex has for each row's value. A NULL has none.
fn found(
    insert: &Insert<'_, '_>,
    vindex: &TableVindex,
    given: &InsertRows<'_>,
) -> Result<Vec<Vec<KeyspaceId>>, Refusal> {
    let statement = insert.statement;
    let mut ids = vec![Vec::new(); given.rows.len()];
    let (Some(lookup), Some(column)) = (vindex.vindex.lookup(), vindex.columns.first()) else {
        return Ok(ids);
    };
    let mut values = Vec::new();
    for (index, row) in given.rows.iter().enumerate() {
        let value = given.literal(statement, row, column);
        let value = value.ok_or_else(|| Refusal::NoKey(column.clone()))?;
        let value = if lookup.is_of_loose_text {
            first_value(
                lookup,
                &stored_literal(value, statement.options, ColumnKind::Text),
            )
        } else {
            Some(value.to_vec())
        };
        let value = value.unwrap_or_else(|| b"NULL".to_vec());
        values.push([format!("ROW({index}, ").as_bytes(), &value, b")"].concat());
    }
    let sql = [
        b"SELECT v.n, l.",
        &quoted(lookup.to.as_bytes())[..],
        b" FROM (VALUES ",
        &values.join(&b", "[..]),
        b") AS v(n, k) JOIN ",
        &table(lookup, insert.table),
        b" AS l ON l.",
        &quoted(lookup.from[0].as_bytes()),
        b" = v.k",
    ];
    let number = Item::Stored("n".to_owned(), Form::Number);
    for row in ask(statement, insert.table, lookup, sql.concat(), vec![number])? {
        let [index, to] = &row[..] else {
            return Err(Refusal::Confused);
        };
        let index: Option<usize> = std::str::from_utf8(index)
            .ok()
            .and_then(|it| it.parse().ok());
        let (Some(index), Some(id)) = (
            index.filter(|it| *it < ids.len()),
            id(statement, lookup, to),
        ) else {
            continue;
        };
        match given.literal(statement, &given.rows[index], column) {
            Some(value) if is_any_shard(&id) => {
                ids[index].extend(ids_in_owner(statement, insert.table, vindex, value)?)
            }
            _ => ids[index].push(id),
        }
    }
    Ok(ids)
}

/// The keyspace id of each row, for a table whose primary vindex is a lookup.
fn places(
    insert: &Insert<'_, '_>,
    primary: &TableVindex,
    given: &InsertRows<'_>,
) -> Result<Vec<KeyspaceId>, Refusal> {
    let ids = found(insert, primary, given)?.into_iter().enumerate();
    let ids = ids.map(|(index, ids)| match &ids[..] {
        [id] => Ok(id.clone()),
        _ => {
            let column = primary.columns.join(", ");
            let row = &given.rows[index];
            let value = given.literal(insert.statement, row, &primary.columns[0]);
            let value = String::from_utf8_lossy(value.unwrap_or_default()).into_owned();
            Err(Refusal::NoPlace { column, value })
        }
    });
    ids.collect()
}

/// Refuses rows that a lookup vindex owned by another table does not map to their keyspace id.
fn verify(
    insert: &Insert<'_, '_>,
    vindex: &TableVindex,
    given: &InsertRows<'_>,
    ids: &[KeyspaceId],
) -> Result<(), Refusal> {
    if vindex.vindex.lookup().is_none_or(|it| it.no_verify) {
        return Ok(());
    }
    let is_null = |index: usize| {
        let value = given.literal(insert.statement, &given.rows[index], &vindex.columns[0]);
        value.is_some_and(|it| it.eq_ignore_ascii_case(b"NULL"))
    };
    let found = found(insert, vindex, given)?;
    let mut rows = found.iter().zip(ids).enumerate();
    if rows.any(|(index, (found, id))| !found.contains(id) && !is_null(index)) {
        construct(disagreement(vindex))
    } else {
        Ok(())
    }
}

fn disagreement(vindex: &TableVindex) -> String {
    format!(
        "a row whose {} does not map, by vindex {}, to the keyspace id of the row's primary vindex; use values that both vindexes map to the same keyspace id",
        vindex.columns.join(", "),
        vindex.name
    )
}
