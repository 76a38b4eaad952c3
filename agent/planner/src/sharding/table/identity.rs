//! Identifies a row across shards, by its primary key and its sharding columns, and computes its
//! keyspace id.

use std::collections::BTreeSet;

use vt_sql::{IgnoreCase, splice::quoted, value::is_null};
use vt_vschema::{
    TableVindex,
    vindex::{Destination, KeyspaceId},
};

use super::RoutedTable;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::{Key, stored_literal};
use crate::sharding::table;

/// The columns of the primary key, or else of a unique key without NULL, plus the sharding columns.
pub fn columns(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Result<Vec<String>, Refusal> {
    let keys = table::keys(statement, used)?;
    let is_required = |name: &String| {
        used.column(statement, name.as_bytes())
            .is_some_and(|it| !it.is_nullable && !it.is_generated)
    };
    let mut others = keys.unique.iter();
    let Some(primary) = keys
        .primary()
        .or(others.find(|it| it.is_plain && it.columns.iter().all(is_required)))
    else {
        return construct(format!(
            "this write to table {} over several shards, because it needs a primary key to identify the rows; add one",
            String::from_utf8_lossy(&used.name)
        ));
    };
    let mut columns = primary.columns.clone();
    let deciding = used.sharding_columns().iter();
    columns.extend(deciding.filter(|it| !primary.has(it)).cloned());
    Ok(columns)
}

/// The name that qualifies the table's columns in the statement.
pub fn alias(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Vec<u8> {
    match statement.names.table(used.id).alias {
        Some(alias) => alias.of(statement.sql).to_vec(),
        None => quoted(&used.name),
    }
}

/// The keyspace id of a row with these column values.
pub fn id<'v>(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    value: impl Fn(&str) -> Option<&'v [u8]>,
) -> Result<KeyspaceId, Refusal> {
    if let Some(id) = used.table.and_then(|it| it.fixed_id()) {
        return Ok(id);
    }
    let Some(primary) = used.table.and_then(|it| it.primary()) else {
        return construct(
            "this write to a table without a primary vindex; add one with ALTER VSCHEMA ON table ADD VINDEX",
        );
    };
    let mut found = Vec::new();
    for name in &primary.columns {
        let no_key = || Refusal::NoKey(name.clone());
        let mut columns = used.columns(statement).iter();
        let column = columns.find(|it| it.name.eq_ignore_case(name));
        let column = column.ok_or_else(no_key)?;
        let value = value(name).ok_or_else(no_key)?;
        match stored_literal(value, statement.options, column.kind) {
            Key::Text(text) if !column.holds(&text) => {
                return Err(Refusal::KeyTooLong(name.clone()));
            }
            Key::Null if column.converts_null() => return Err(Refusal::NullKey(name.clone())),
            key => found.push(key),
        }
    }
    id_of(primary, &found)
}

/// Like [`condition`], for rows of the table itself, whose sharding columns may be NULL.
pub fn of_rows(columns: &[String], deciding: &[String], rows: &[&[Vec<u8>]]) -> Vec<u8> {
    let (mut with_null, others): (Vec<_>, Vec<_>) = rows
        .iter()
        .partition(|row| row.iter().any(|it| is_null(it)));
    if with_null.is_empty() {
        return condition(columns, deciding, rows);
    }
    let mut choices =
        Vec::from_iter((!others.is_empty()).then(|| condition(columns, deciding, &others)));
    let nulls = |row: &[Vec<u8>]| Vec::from_iter(row.iter().map(|it| is_null(it)));
    with_null.sort_by_cached_key(|it| nulls(it));
    for alike in with_null.chunk_by(|one, other| nulls(one) == nulls(other)) {
        let (unset, set): (Vec<_>, Vec<_>) =
            columns.iter().zip(alike[0]).partition(|it| is_null(it.1));
        let values =
            |row: &&[Vec<u8>]| Vec::from_iter(row.iter().filter(|it| !is_null(it)).cloned());
        let values = Vec::from_iter(alike.iter().map(values));
        let names = Vec::from_iter(set.iter().map(|it| it.0.clone()));
        let mut choice = condition(
            &names,
            &[],
            &Vec::from_iter(values.iter().map(Vec::as_slice)),
        );
        for (name, _) in unset {
            choice.extend([b" AND ", &quoted(name.as_bytes())[..], b" IS NULL"].concat());
        }
        choices.push(choice);
    }
    [b"(", &choices.join(&b" OR "[..])[..], b")"].concat()
}

/// A condition that matches only the rows with these values. `deciding` lists the sharding columns.
pub fn condition(columns: &[String], deciding: &[String], rows: &[&[Vec<u8>]]) -> Vec<u8> {
    let names: Vec<_> = columns.iter().map(|it| quoted(it.as_bytes())).collect();
    if let [row] = rows {
        let equal = names.iter().zip(*row);
        let equal: Vec<_> = equal
            .map(|(name, value)| [&name[..], b" = ", value].concat())
            .collect();
        return equal.join(&b" AND "[..]);
    }
    let list =
        |name: &[u8], values: Vec<&[u8]>| [name, b" IN (", &values.join(&b", "[..]), b")"].concat();
    let mut parts = Vec::new();
    if let [only] = deciding
        && let Some(place) = columns.iter().position(|it| it.eq_ignore_case(only))
    {
        let values: BTreeSet<&[u8]> = rows.iter().map(|row| row[place].as_slice()).collect();
        parts.push(list(&names[place], values.into_iter().collect()));
    }
    if parts.is_empty() && names.len() == 1 {
        let values = rows.iter().map(|row| row[0].as_slice()).collect();
        parts.push(list(&names[0], values));
    } else if names.len() > 1 {
        let open = |inner: Vec<u8>| [b"(", &inner[..], b")"].concat();
        let rows: Vec<_> = rows.iter().map(|row| open(row.join(&b", "[..]))).collect();
        let rows = rows.iter().map(Vec::as_slice).collect();
        parts.push(list(&open(names.join(&b", "[..])), rows));
    }
    parts.join(&b" AND "[..])
}

/// The keyspace id of a row with these vindex column values.
pub fn id_of(vindex: &TableVindex, keys: &[Key<'_>]) -> Result<KeyspaceId, Refusal> {
    let names = || vindex.columns.join(", ");
    let values: Option<Vec<_>> = keys.iter().map(Key::value).collect();
    let function = vindex.vindex.function();
    let (Some(values), Some(function)) = (values, function) else {
        return Err(Refusal::NoKey(names()));
    };
    match function.map(&values) {
        Destination::One(id) => Ok(id),
        Destination::None if keys.contains(&Key::Null) => Err(Refusal::NullKey(names())),
        Destination::None => {
            let shown = keys.iter().map(|key| match key {
                Key::Integer(number) => number.to_string(),
                Key::Text(text) => String::from_utf8_lossy(text).into_owned(),
                _ => "NULL".to_owned(),
            });
            Err(Refusal::NoPlace {
                column: names(),
                value: shown.collect::<Vec<_>>().join(" "),
            })
        }
        Destination::Range { .. } => Err(Refusal::NoKey(names())),
    }
}
