//! Vindexes that are tables: what they say is asked for by queries, to be planned in their turn. The server compares the values, by the
//! collation of the table that has them.

use super::column::ColumnKind;
use super::consistent::is_apart;
use super::given::Given;
use super::insert::{Insert, disagreement};
use super::keys::{Key, stored_literal};
use super::places::{Used, facts, owners};
use super::query::{Item, Query};
use super::refusal::construct;
use super::{Refusal, Statement};
use crate::splice::{qualified, quoted};
use crate::syntax::names::Value;
use crate::syntax::{NodeId, NodeKind};
use crate::value::{Form, string};
use crate::vindex::{Destination, KeyspaceId, Lookup, ReadLock};
use crate::vschema::{TableName, TableVindex};

/// The shards of the rows that constants of the statement lead to. None: the vindex says nothing of them.
pub fn shards(
    statement: &Statement<'_>,
    used: &Used<'_>,
    vindex: &TableVindex,
) -> Option<Vec<usize>> {
    let lookup = vindex.vindex.lookup()?;
    // What one shard answers needs no other question.
    if lookup.write_only || used.shards.len() < 2 {
        return None;
    }
    let column = vindex.columns.first()?;
    let texts = |value: Value| -> Option<Vec<Vec<u8>>> {
        let nodes: Vec<NodeId> = match value {
            Value::Constant(node) => vec![node],
            Value::OneOf(list) => statement.tree.children(list).collect(),
            Value::Column(_) => return None,
        };
        let texts = nodes.into_iter().map(|it| searched(statement, lookup, it));
        texts.collect()
    };
    let found = facts(statement, used.id, column).filter_map(|fact| texts(fact.value));
    let found = found.min_by_key(Vec::len)?;
    let sql = [
        b"SELECT ",
        &quoted(lookup.to.as_bytes())[..],
        b" FROM ",
        &table(lookup, used),
        b" WHERE ",
        &quoted(lookup.from[0].as_bytes()),
        b" IN (",
        &found.join(&b", "[..]),
        b")",
    ];
    let rows = ask(statement, used, lookup, sql.concat(), Vec::new()).ok()?;
    let mut shards: Vec<usize> = rows
        .iter()
        .filter_map(|row| id(statement, lookup, row.first()?))
        .flat_map(|id| owners(used, Destination::One(id)))
        .collect();
    shards.sort_unstable();
    shards.dedup();
    Some(shards)
}

/// A constant as the vindex's table has it.
fn searched(statement: &Statement<'_>, lookup: &Lookup, node: NodeId) -> Option<Vec<u8>> {
    if !lookup.is_of_loose_text {
        return Some(statement.text(node).to_vec());
    }

    match statement.literals().read(node, ColumnKind::Text) {
        Key::Null => Some(b"NULL".to_vec()),
        key => first_value(lookup, &key),
    }
}

/// The number that stands for a text.
fn first_value(lookup: &Lookup, key: &Key<'_>) -> Option<Vec<u8>> {
    written(lookup.key(key.value()?)?)
}

fn written(value: crate::vindex::Value<'_>) -> Option<Vec<u8>> {
    use crate::vindex::Value;
    match value {
        Value::Unsigned(number) => Some(number.to_string().into_bytes()),
        Value::Signed(number) => Some(number.to_string().into_bytes()),
        Value::Bytes(bytes) => Some(string("binary", bytes).into_bytes()),
        Value::Null => None,
    }
}

/// The rows of a query of the vindex's table, with these columns and then `to`. A statement that writes or locks holds them.
fn ask<'a>(
    statement: &Statement<'a>,
    used: &Used<'_>,
    lookup: &Lookup,
    mut sql: Vec<u8>,
    mut items: Vec<Item>,
) -> Result<&'a [Entry], Refusal> {
    let tree = statement.tree;
    let is_apart = is_apart(statement, used, lookup);
    // NOWAIT and SKIP LOCKED need no lock to see the newest rows where those are read apart.
    let is_lock = |it| matches!(it, NodeKind::Lock { waits, .. } if waits || !is_apart);
    let holds =
        tree.kind(tree.root()) != NodeKind::Query || tree.child(tree.root(), is_lock).is_some();
    sql.extend_from_slice(match lookup.read_lock {
        ReadLock::Exclusive if holds => b" FOR UPDATE",
        ReadLock::Shared if holds => b" FOR SHARE",
        _ => b"",
    });
    items.push(id_item(lookup));
    let query = Query::new(sql, items);
    match is_apart {
        true => statement.dialogue.lookup_rows(query),
        false => statement.dialogue.rows(query),
    }
}

/// The column `to`, whatever its type: a number comes as its digits.
pub fn id_item(lookup: &Lookup) -> Item {
    Item::Stored(lookup.to.clone(), Form::Bytes)
}

/// The vindex's table. Without a keyspace it is in that of the table that it is for.
pub fn table(lookup: &Lookup, used: &Used<'_>) -> Vec<u8> {
    let name = lookup.table.parse().unwrap_or_else(|_| TableName {
        keyspace: None,
        table: lookup.table.clone(),
    });
    let keyspace = name.keyspace.as_deref().unwrap_or(used.keyspace.name);
    qualified(keyspace, name.table.as_bytes())
}

/// The id that an answer tells.
pub fn id(statement: &Statement<'_>, lookup: &Lookup, literal: &[u8]) -> Option<KeyspaceId> {
    let kind = match lookup.holds_numbers {
        true => ColumnKind::Integer {
            min: 0,
            max: i128::from(u64::MAX),
        },
        false => ColumnKind::Binary,
    };
    lookup.id(stored_literal(literal, statement.options, kind).value()?)
}

/// A row of a vindex's table, as literals: the values, then what stands for the id.
pub type Entry = Vec<Vec<u8>>;

/// What leads to a row with these values. None: nothing does, because one is NULL.
pub fn entry(
    statement: &Statement<'_>,
    vindex: &TableVindex,
    values: &[&[u8]],
    id: &KeyspaceId,
) -> Result<Option<Entry>, Refusal> {
    let Some(lookup) = vindex.vindex.lookup() else {
        return Ok(None);
    };
    let is_null = |it: &&[u8]| it.eq_ignore_ascii_case(b"NULL");
    if let Some(place) = values.iter().position(is_null) {
        return match lookup.ignore_nulls {
            true => Ok(None),
            false => Err(Refusal::NullLookup {
                column: vindex.columns.get(place).cloned().unwrap_or_default(),
                vindex: vindex.name.clone(),
            }),
        };
    }
    let mut entry: Entry = values.iter().map(|it| it.to_vec()).collect();
    let no_key = || Refusal::NoKey(vindex.columns.join(", "));
    if values.iter().any(|it| it.eq_ignore_ascii_case(b"DEFAULT")) {
        return Err(no_key());
    }
    if lookup.is_of_loose_text {
        let key = stored_literal(&entry[0], statement.options, ColumnKind::Text);
        entry[0] = first_value(lookup, &key).ok_or_else(no_key)?;
    }
    let to = lookup.to_value(id).and_then(written);
    entry.push(to.ok_or_else(no_key)?);
    Ok(Some(entry))
}

/// The ids that the vindex has for the value of each row. Values that are NULL have none.
fn found(
    insert: &Insert<'_, '_>,
    vindex: &TableVindex,
    given: &Given<'_>,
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
        let value = match lookup.is_of_loose_text {
            true => first_value(
                lookup,
                &stored_literal(value, statement.options, ColumnKind::Text),
            ),
            false => Some(value.to_vec()),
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
        let index = std::str::from_utf8(index)
            .ok()
            .and_then(|it| it.parse().ok());
        let of_row = index.and_then(|it: usize| ids.get_mut(it));
        if let (Some(of_row), Some(id)) = (of_row, id(statement, lookup, to)) {
            of_row.push(id);
        }
    }
    Ok(ids)
}

/// Where the rows lie whose primary vindex is a table.
pub fn places(
    insert: &Insert<'_, '_>,
    primary: &TableVindex,
    given: &Given<'_>,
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

/// Refuses rows that would not be found by a vindex that another table keeps up.
pub fn verify(
    insert: &Insert<'_, '_>,
    vindex: &TableVindex,
    given: &Given<'_>,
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
    match rows.any(|(index, (found, id))| !found.contains(id) && !is_null(index)) {
        true => construct(disagreement(vindex)),
        false => Ok(()),
    }
}
