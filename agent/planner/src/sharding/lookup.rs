//! Lookup vindexes, which map values to keyspace ids through a table: the queries that read that
//! table, and the form of its rows. The server compares the values, by that table's collation.

pub mod check;
pub mod checked_table;
pub mod consistent;
pub mod whole_reads;

use std::collections::BTreeSet;

use vt_sql::{
    LexOptions,
    splice::{qualified, quoted},
    syntax::{Literal, NodeId, NodeKind, names::Value},
    value::{Form, string},
};
use vt_vschema::{
    TableName, TableVindex,
    vindex::{Destination, KeyspaceId, Lookup, ReadLock},
};

use self::whole_reads::Search;
use crate::sharding::catalog::Isolation;
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::plan::entries::{ANY_SHARD, Entry};
use crate::sharding::plan::query::source::RowLock;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::literal::{Key, is_literal, stored_literal};
use crate::sharding::table::identity::condition;
use crate::sharding::table::{RoutedTable, facts, owners};

/// The most lookup rows in one statement.
pub const ENTRIES_PER_STATEMENT: usize = 1_000;

/// The shards that a lookup vindex gives for the statement's constants. `None` if it cannot narrow them.
pub fn shards(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    vindex: &TableVindex,
) -> Option<Vec<usize>> {
    let lookup = vindex.vindex.lookup()?;
    // A lookup is not worth its query if only one shard is left.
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
    if is_of_another_time(statement, used, lookup) || may_lack_rows(statement, used, vindex, lookup)
    {
        return Some(used.shards.clone());
    }
    // The transaction of a consistent lookup locks no gaps. Those of the shards keep out new rows with a value that has no
    // entry, or may get another.
    let needs_gaps = statement.catalog.isolation() > Isolation::ReadCommitted
        && statement.source().lock(used.id).is_some()
        && is_apart(statement, used, lookup)
        && !has_match(statement);
    let locks_values = lookup.is_unique
        && lookup.from.len() == 1
        && !locking_clause(statement, used, lookup).is_empty();
    if needs_gaps && !locks_values {
        return Some(used.shards.clone());
    }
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
    let search = Search {
        sql: sql.concat(),
        values: BTreeSet::from_iter(&found).len(),
    };
    let entries_min = if needs_gaps { search.values } else { 0 };
    let ask = |sql| {
        let rows = ask(statement, used, lookup, sql, Vec::new())?;
        if rows.len() < entries_min {
            return Ok(used.shards.clone());
        }
        let ids = rows
            .iter()
            .filter_map(|row| id(statement, lookup, row.first()?));
        let shards = ids.flat_map(|id| {
            if is_any_shard(&id) {
                used.shards.clone()
            } else {
                owners(used, Destination::One(id))
            }
        });
        Ok(Vec::from_iter(BTreeSet::from_iter(shards)))
    };
    whole_reads::shards(statement, (used, lookup), search, ask).ok()
}

/// Whether the table's rows may be read from an older snapshot than the lookup table. Each replica set has its own
/// snapshot, and a consistent lookup is read without one.
fn is_of_another_time(statement: &Statement<'_>, used: &RoutedTable<'_>, lookup: &Lookup) -> bool {
    let (tree, root) = (statement.tree, statement.tree.root());
    if !statement.catalog.has_older_snapshot()
        || tree.kind(root) != NodeKind::Query
        || !spans_sets(statement, used, lookup)
    {
        return false;
    }
    statement.source().lock(used.id).is_none() && !has_match(statement)
}

/// Like a lookup, a full-text index ignores snapshots and locks no gaps. It works only within one shard.
fn has_match(statement: &Statement<'_>) -> bool {
    let tree = statement.tree;
    tree.descendants(tree.root()).any(|it| {
        tree.kind(it) == NodeKind::Name && statement.text(it).eq_ignore_ascii_case(b"MATCH")
    })
}

/// Whether the statement may match rows that have no lookup entry, because a later vindex column is NULL.
fn may_lack_rows(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    vindex: &TableVindex,
    lookup: &Lookup,
) -> bool {
    let is_set = |column: &String| {
        let is_value = |it: Value| matches!(it, Value::Constant(node) if statement.tree.kind(node) != NodeKind::Literal(Literal::Null) && is_literal(statement, node));
        used.column(statement, column.as_bytes())
            .is_some_and(|it| !it.is_nullable)
            || facts(statement, used.id, column)
                .any(|it| is_value(it.value) || matches!(it.value, Value::OneOf(_)))
    };
    lookup.ignore_nulls && !vindex.columns.iter().skip(1).all(is_set)
}

pub fn is_any_shard(id: &[u8]) -> bool {
    trimmed(id) == ANY_SHARD
}

/// Strips the trailing zero bytes with which a BINARY column pads a keyspace id.
fn trimmed(id: &[u8]) -> &[u8] {
    &id[..id.iter().rposition(|it| *it != 0).map_or(0, |it| it + 1)]
}

/// Converts a constant to the form in which the lookup table stores it.
fn searched(statement: &Statement<'_>, lookup: &Lookup, node: NodeId) -> Option<Vec<u8>> {
    if !lookup.is_of_loose_text {
        return Some(statement.text(node).to_vec());
    }

    match statement.literals().read(node, ColumnKind::Text) {
        Key::Null => Some(b"NULL".to_vec()),
        key => first_value(lookup, &key),
    }
}

/// The literal that the lookup table stores for a key. Loosely compared text is stored as a numeric hash.
pub fn first_value(lookup: &Lookup, key: &Key<'_>) -> Option<Vec<u8>> {
    written(lookup.key(key.value()?)?)
}

fn written(value: vt_vschema::vindex::Value<'_>) -> Option<Vec<u8>> {
    use vt_vschema::vindex::Value;
    match value {
        Value::Unsigned(number) => Some(number.to_string().into_bytes()),
        Value::Signed(number) => Some(number.to_string().into_bytes()),
        Value::Bytes(bytes) => Some(string("binary", bytes).into_bytes()),
        Value::Null => None,
    }
}

/// Queries the lookup table for `items` and then the `to` column. For a write or a locking read, it locks the rows.
pub fn ask<'a>(
    statement: &Statement<'a>,
    used: &RoutedTable<'_>,
    lookup: &Lookup,
    mut sql: Vec<u8>,
    mut items: Vec<Item>,
) -> Result<&'a [Entry], Refusal> {
    sql.extend_from_slice(locking_clause(statement, used, lookup));
    items.push(id_item(lookup));
    let query = Query::new(sql, items);
    if is_apart(statement, used, lookup) {
        statement.questions.lookup_rows(query)
    } else {
        statement.questions.rows(query)
    }
}

/// Entries are locked as their rows are, unless the vindex asks for less.
fn locking_clause(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    lookup: &Lookup,
) -> &'static [u8] {
    let (source, tree) = (statement.source(), statement.tree);
    // NOWAIT and SKIP LOCKED need no lock here if the lookup has its own transaction, which sees the newest rows.
    let gives_up = |it| matches!(tree.kind(it), NodeKind::Lock { waits: false, .. });
    if source.clause(used.id).is_some_and(gives_up) && is_apart(statement, used, lookup) {
        return b"";
    }
    let is_inserted = statement.is_insert() && statement.names.table(used.id).changes;
    let lock = is_inserted.then_some(RowLock::Exclusive);
    match (lookup.read_lock, lock.or(source.lock(used.id))) {
        (ReadLock::Exclusive, Some(RowLock::Exclusive)) => b" FOR UPDATE",
        (ReadLock::Exclusive | ReadLock::Shared, Some(_)) => b" FOR SHARE",
        _ => b"",
    }
}

/// The select item for the lookup's `to` column, read as bytes. A number is returned as its digits.
pub fn id_item(lookup: &Lookup) -> Item {
    Item::Stored(lookup.to.clone(), Form::Bytes)
}

/// The lookup table's qualified name. Its keyspace defaults to that of the table which uses the vindex.
pub fn table(lookup: &Lookup, used: &RoutedTable<'_>) -> Vec<u8> {
    let name = lookup.table.parse().unwrap_or_else(|_| TableName {
        keyspace: None,
        table: lookup.table.clone(),
    });
    let keyspace = name.keyspace.as_deref().unwrap_or(used.keyspace.name);
    qualified(keyspace, name.table.as_bytes())
}

/// Parses a keyspace id from a literal of the lookup's `to` column.
pub fn id(statement: &Statement<'_>, lookup: &Lookup, literal: &[u8]) -> Option<KeyspaceId> {
    id_of_literal(statement.options, lookup, literal)
}

fn id_of_literal(options: &LexOptions, lookup: &Lookup, literal: &[u8]) -> Option<KeyspaceId> {
    let kind = if lookup.holds_numbers {
        ColumnKind::Integer {
            min: 0,
            max: i128::from(u64::MAX),
        }
    } else {
        ColumnKind::Binary
    };
    lookup.id(stored_literal(literal, options, kind).value()?)
}

/// The lookup entry for a row with these values. `None` if it gets no entry, because a value is NULL.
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
        return if lookup.ignore_nulls {
            Ok(None)
        } else {
            Err(Refusal::NullLookup {
                column: vindex.columns.get(place).cloned().unwrap_or_default(),
                vindex: vindex.name.clone(),
            })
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

/// Whether the lookup table is written in a separate transaction from the client's; see [`consistent`].
pub fn is_apart(statement: &Statement<'_>, used: &RoutedTable<'_>, lookup: &Lookup) -> bool {
    lookup.is_consistent && spans_sets(statement, used, lookup)
}

/// Whether a lookup table and its owner may be on different replica sets, or were before a move that left orphans.
fn spans_sets(statement: &Statement<'_>, used: &RoutedTable<'_>, lookup: &Lookup) -> bool {
    let home = lookup.keyspace().unwrap_or(used.keyspace.name);
    if lookup.is_consistent
        && [home, used.keyspace.name]
            .iter()
            .any(|it| statement.catalog.has_moved(it))
    {
        return true;
    }
    let Some(home) = statement.catalog.keyspace(Some(home.as_bytes())) else {
        return true;
    };
    let shards = used.keyspace.shards.iter().chain(home.shards);
    shards.map(|it| it.set).collect::<BTreeSet<_>>().len() > 1
}

pub fn insertion(
    lookup: &Lookup,
    used: &RoutedTable<'_>,
    mut entries: Vec<Entry>,
) -> impl Iterator<Item = Vec<u8>> {
    let mut texts = Vec::new();
    // Sort, so that two transactions that insert the same entries do not deadlock.
    entries.sort();
    let columns: Vec<_> = columns(lookup).map(|it| quoted(it.as_bytes())).collect();
    for entries in entries.chunks(ENTRIES_PER_STATEMENT) {
        let rows = entries
            .iter()
            .map(|row| [b"(", &row.join(&b", "[..])[..], b")"].concat());
        let rows: Vec<_> = rows.collect();
        let mut sql = [
            b"INSERT INTO ",
            &table(lookup, used)[..],
            b" (",
            &columns.join(&b", "[..]),
            b") VALUES ",
            &rows.join(&b", "[..]),
        ]
        .concat();
        if !lookup.is_unique {
            // Rows with the same value and keyspace id share one entry, so a duplicate is not an error.
            let to = quoted(lookup.to.as_bytes());
            sql.extend([b" ON DUPLICATE KEY UPDATE ", &to[..], b" = ", &to].concat());
        }
        texts.push(sql);
    }
    texts.into_iter()
}

pub fn deletion(
    lookup: &Lookup,
    used: &RoutedTable<'_>,
    entries: &[Entry],
) -> impl Iterator<Item = Vec<u8>> {
    let columns: Vec<String> = columns(lookup).map(str::to_owned).collect();
    let table = table(lookup, used);
    entries.chunks(ENTRIES_PER_STATEMENT).map(move |entries| {
        let rows: Vec<&[Vec<u8>]> = entries.iter().map(Vec::as_slice).collect();
        let condition = condition(&columns, &columns[..1], &rows);
        [b"DELETE FROM ", &table[..], b" WHERE ", &condition].concat()
    })
}

pub fn columns(lookup: &Lookup) -> impl Iterator<Item = &str> {
    let from = lookup.from.iter().map(String::as_str);
    from.chain([lookup.to.as_str()])
}
