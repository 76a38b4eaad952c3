//! Keeps a plain read from missing a row whose lookup entry changes between the lookup and the read of its shards.

use vt_sql::splice::qualified;
use vt_sql::syntax::{NodeKind, names::has_volatile};
use vt_vschema::vindex::Lookup;

use super::{has_match, is_apart};
use crate::sharding::catalog::PlainReads;
use crate::sharding::context::Statement;
use crate::sharding::context::guards::Shape;
use crate::sharding::plan::Part;
use crate::sharding::plan::probe::Probe;
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::clauses::aggregates_rows;
use crate::sharding::table::RoutedTable;

/// How a read makes sure that a lookup has given it all shards.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Guard {
    None,
    /// The value is unique, so a row in the result shows that its shard was the right one.
    Row,
    /// The entries are committed with their rows, and are read in the same snapshot.
    Snapshot,
    /// An entry is committed before its row, and deleted after it. So one of two readings, before and after the snapshots
    /// are opened, has it.
    Repetition,
    AllShards,
}

/// Call before routing a statement. The first is the client's.
pub fn note_shape(statement: &Statement<'_>) {
    if statement.catalog.plain_reads() != PlainReads::Unchecked {
        let shape = &statement.questions.guards.shape;
        shape.get_or_init(|| shape_of(statement));
    }
}

fn shape_of(statement: &Statement<'_>) -> Shape {
    let (tree, names) = (statement.tree, statement.names);
    let has = |wanted: NodeKind| {
        tree.descendants(tree.root())
            .any(|it| tree.kind(it) == wanted)
    };
    let says =
        |word: &[u8]| (statement.sql.windows(word.len())).any(|it| it.eq_ignore_ascii_case(word));
    // LAST_INSERT_ID(value) must stay a single statement on one server, to leave its value there.
    let sets_id = |node| {
        let mut parts = tree.children(node).map(|it| statement.text(it));
        matches!(tree.kind(node), NodeKind::Call { .. })
            && parts
                .next()
                .is_some_and(|it| it.eq_ignore_ascii_case(b"LAST_INSERT_ID"))
            && parts.next().is_some()
    };
    if tree.kind(tree.root()) != NodeKind::Query || tree.descendants(tree.root()).any(sets_id) {
        return Shape::Unguarded;
    }
    if has(NodeKind::Into) || has(NodeKind::UserVariable) {
        return Shape::Bound;
    }
    match (&names.blocks[..], &names.tables[..]) {
        ([block], [_])
            if !(aggregates_rows(statement, block)
                || says(b"FOUND_ROWS")
                // A score cannot be asked of all shards.
                || has_match(statement)
                || statement.catalog.is_inner_query()
                || has_volatile(tree, statement.sql)) =>
        {
            Shape::RowByRow
        }
        _ => Shape::Other,
    }
}

fn guard(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    lookup: &Lookup,
    search: &Search,
) -> Guard {
    let guards = &statement.questions.guards;
    let is_plain = statement.source().lock(used.id).is_none();
    match guards.shape.get().filter(|_| is_plain) {
        None | Some(Shape::Unguarded) => Guard::None,
        Some(Shape::RowByRow)
            if lookup.is_unique && lookup.from.len() == 1 && search.values == 1 =>
        {
            Guard::Row
        }
        Some(Shape::Bound) => Guard::AllShards,
        _ if !is_apart(statement, used, lookup) => Guard::Snapshot,
        // The first reading must come before all snapshots, and a replica of the lookup table may be of another time.
        _ if statement.catalog.is_inner_query()
            || statement.catalog.plain_reads() == PlainReads::OfReplicas
            || guards
                .repeated
                .get()
                .map_or(guards.has_snapshot.get(), |it| *it != search.sql) =>
        {
            Guard::AllShards
        }
        _ => Guard::Repetition,
    }
}

/// The query for the entries of some values.
pub(super) struct Search {
    pub sql: Vec<u8>,
    pub values: usize,
}

/// The shards that the statement must read. `ask` gives those of a query's entries.
pub(super) fn shards(
    statement: &Statement<'_>,
    (used, lookup): (&RoutedTable<'_>, &Lookup),
    search: Search,
    ask: impl Fn(Vec<u8>) -> Result<Vec<usize>, Refusal>,
) -> Result<Vec<usize>, Refusal> {
    let (questions, all) = (statement.questions, || used.shards.clone());
    match guard(statement, used, lookup, &search) {
        Guard::None => ask(search.sql),
        Guard::AllShards => Ok(all()),
        Guard::Snapshot => questions.snapshot().and_then(|()| ask(search.sql)),
        Guard::Row => {
            let found = ask(search.sql)?;
            let was_empty = || questions.rows_returned(1).is_some();
            let needs_all = match found[..] {
                [] => false,
                [_] => *questions.guards.was_empty.get_or_init(was_empty),
                _ => true,
            };
            Ok(if needs_all { all() } else { found })
        }
        Guard::Repetition => {
            questions.guards.repeated.get_or_init(|| search.sql.clone());
            let mut found = ask(search.sql.clone())?;
            found.retain(|it| used.shards.contains(it));
            if !found.is_empty() && found.len() < used.shards.len() {
                questions.probe(opening(used, &found))?;
                found.extend(ask([&search.sql[..], b" AND TRUE"].concat())?);
            }
            Ok(found)
        }
    }
}

/// Opens the snapshots of these shards' replica sets.
fn opening(used: &RoutedTable<'_>, shards: &[usize]) -> Probe {
    let mut parts = Vec::<Part>::new();
    for shard in shards.iter().map(|it| &used.keyspace.shards[*it]) {
        if parts.iter().all(|it| it.set != shard.set) {
            let table = qualified(&shard.schema, &used.name);
            let sql = [b"SELECT 0, 0 FROM ", &table[..], b" LIMIT 1"].concat();
            parts.push(Part::new(shard.set, shard.schema.clone(), sql));
        }
    }
    Probe::new(&used.name, [&[], &[]], parts)
}
