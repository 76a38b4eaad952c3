//! `consistent_lookup` vindexes whose table may be on another replica set than its owner table. No
//! commit covers both. The order of commits ensures that a failure can leave orphans (lookup rows
//! without an owner row), but never an owner row without its lookup row:
//!
//! 1. Lookup rows are read and inserted in a separate transaction, which commits before the
//!    client's.
//! 2. They are deleted after the client's commit, and only if a locking read finds no owner row.
//! 3. An INSERT deletes the orphans that conflict with it.
//! 4. A unique value that passes from one row to another within a transaction is committed with [`ANY_SHARD`], because
//!    either row may be left after a failure. After the client's commit it gets the id of the row that has it.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{
    LexOptions,
    splice::{qualified, quoted},
    syntax::Modes,
    value::Form,
};
use vt_vschema::{
    TableVindex,
    vindex::{KeyspaceId, Lookup},
};

use super::{
    ENTRIES_PER_STATEMENT, columns, deletion, insertion, is_apart, table, trimmed, written,
};
use crate::sharding::catalog::Catalog;
use crate::sharding::context::{Statement, with_context};
use crate::sharding::lookup;
use crate::sharding::plan::entries::{ANY_SHARD, Entries, Entry};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Answers, Plan, Route, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::identity::condition;
use crate::sharding::table::{RoutedTable, identity, stored, unknown};

/// The keyspace id of an entry that is inserted only to take a lock. The bytes are arbitrary, and unlike any real id.
const NO_ROW: [u8; 8] = [0xf7, 0xa1, 0xc3, 0xe5, 0x9b, 0x2d, 0x4c, 0x68];

/// A lookup entry, and the entry that replaces it.
type Replacement = (Entry, Entry);

impl Entries {
    /// Plans deleting the orphans among the entries, in a separate transaction. It waits for no lock, so some may stay.
    pub fn tidy(
        &self,
        options: &LexOptions,
        modes: Modes,
        catalog: &dyn Catalog,
        answers: &Answers,
    ) -> Result<Plan, Refusal> {
        with_context(options, modes, catalog, answers, |context| {
            context.with(&self.owner_query(), |statement| {
                with_lookup(statement, &self.vindex, |it| it.tidy(&self.rows)).map(Route::Steps)
            })
        })
    }
}

/// Calls `then` with the lookup `vindex` of the statement's table. Returns nothing if the vschema no longer has it.
fn with_lookup<T>(
    statement: &Statement<'_>,
    vindex: &str,
    then: impl FnOnce(&ConsistentLookup<'_, '_>) -> Result<Vec<T>, Refusal>,
) -> Result<Vec<T>, Refusal> {
    let all = stored(statement)?;
    if let Some(question) = unknown(statement, &all) {
        return Err(statement.questions.learn(question));
    }
    let consistent = all.first().and_then(|used| {
        let mut vindexes = used.table?.vindexes.iter();
        ConsistentLookup::of(statement, used, vindexes.find(|it| it.name == vindex)?)
    });
    consistent.map_or(Ok(Vec::new()), |it| then(&it))
}

/// The keyspace ids of the owner table's rows with `value`, for a lookup entry that points to [`ANY_SHARD`].
pub fn ids_in_owner(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
    vindex: &TableVindex,
    value: &[u8],
) -> Result<Vec<KeyspaceId>, Refusal> {
    let mut tables = used.keyspace.vschema.into_iter().flat_map(|it| it.tables());
    let Some((owner, _)) = tables.find(|it| {
        it.1.owned_lookups()
            .any(|it| it.0.name == vindex.name && it.0.columns.len() == 1)
    }) else {
        return Ok(Vec::new());
    };
    let query = [b"TABLE ", &qualified(used.keyspace.name, owner)[..]].concat();
    let ids = |it: &ConsistentLookup<'_, '_>| {
        Ok(it
            .owners(&[vec![value.to_vec()]], false, b"", b"")?
            .into_values()
            .flatten()
            .collect())
    };
    statement.reparse(&query, |statement| {
        with_lookup(statement, &vindex.name, ids)
    })
}

fn ahead(sql: Vec<u8>) -> WriteStep {
    WriteStep::new(StepKind::Lookup(sql), false)
}

/// A consistent lookup vindex, and the table that owns it.
pub struct ConsistentLookup<'s, 'a> {
    statement: &'s Statement<'a>,
    used: &'s RoutedTable<'a>,
    vindex: &'s TableVindex,
    lookup: &'s Lookup,
}

impl<'s, 'a> ConsistentLookup<'s, 'a> {
    /// `None` if the lookup is maintained in the client's own transaction.
    pub fn of(
        statement: &'s Statement<'a>,
        used: &'s RoutedTable<'a>,
        vindex: &'s TableVindex,
    ) -> Option<Self> {
        let lookup = vindex.vindex.lookup()?;
        is_apart(statement, used, lookup).then_some(ConsistentLookup {
            statement,
            used,
            vindex,
            lookup,
        })
    }

    /// Steps that schedule these entries for deletion after the commit, instead of deleting them now.
    pub fn leave(&self, gone: &[Entry]) -> Vec<WriteStep> {
        let chunks = gone.chunks(ENTRIES_PER_STATEMENT);
        let steps =
            chunks.map(|it| WriteStep::new(StepKind::Leave(self.entries(it.to_vec())), false));
        steps.collect()
    }

    /// Inserts new entries, replacing orphans with the same values. `leaving` matches the rows that give up their
    /// value, or is empty.
    pub fn insert(&self, new: Vec<Entry>, leaving: &[u8]) -> Result<Vec<WriteStep>, Refusal> {
        let (mut steps, mut afterwards) = (Vec::new(), Vec::new());
        for new in new
            .chunks(ENTRIES_PER_STATEMENT)
            .filter(|_| self.lookup.is_unique)
        {
            let (orphans, _) = self.orphans(self.read(new, self.width(), b"")?, leaving, b"")?;
            if orphans.is_empty() {
                continue;
            }
            // Let MySQL compare the entries, because only it knows their collation.
            let same = self.read(new, self.width() + 1, b"")?;
            let taken = orphans.iter().filter(|it| !same.contains(it));
            let old = self.entries(taken.cloned().collect());
            if !old.rows.is_empty() {
                let marking = self.marking(&old.rows, new);
                afterwards.push(WriteStep::new(StepKind::TakeOver { old, marking }, false));
            }
            steps.extend(deletion(self.lookup, self.used, &orphans).map(ahead));
        }
        steps.extend(insertion(self.lookup, self.used, new).map(ahead));
        steps.extend(afterwards);
        Ok(steps)
    }

    /// The UPDATE that points the `old` entries to [`ANY_SHARD`]. `None` if that id may not fit the column.
    fn marking(&self, old: &[Entry], new: &[Entry]) -> Option<Vec<u8>> {
        let is_long = |entry: &Entry| {
            let id = entry
                .last()
                .and_then(|it| lookup::id(self.statement, self.lookup, it));
            id.is_some_and(|it| it.len() >= ANY_SHARD.len())
        };
        new.iter().all(is_long).then_some(())?;
        let (names, values) = (&self.lookup.from, self.values(old.iter()));
        let sql = [
            b"UPDATE ",
            &table(self.lookup, self.used)[..],
            b" SET ",
            &quoted(self.lookup.to.as_bytes()),
            b" = ",
            &self.id_literal(&ANY_SHARD)?[..],
            b" WHERE ",
            &condition(names, &names[..1], &values),
        ];
        Some(sql.concat())
    }

    /// The steps, run after the client's commit, that delete orphans and resolve entries that have [`ANY_SHARD`].
    fn tidy(&self, gone: &[Entry]) -> Result<Vec<WriteStep>, Refusal> {
        // Match a unique value without its keyspace id, which may have changed by now.
        let width = self.width() + usize::from(!self.lookup.is_unique);
        let (mut old, settled) =
            self.orphans(self.read(gone, width, b" NOWAIT")?, b"", b" NOWAIT")?;
        let (marked, new): (Vec<_>, Vec<_>) = settled.into_iter().unzip();
        old.extend(marked);
        let steps =
            deletion(self.lookup, self.used, &old).chain(insertion(self.lookup, self.used, new));
        Ok(steps.map(ahead).collect())
    }

    /// Locks a unique value until the transaction ends, whether the lookup has it or not. A locking read cannot do that for a value that is
    /// missing, so an entry is inserted and deleted again. `id` is that of the new row.
    pub fn lock(&self, values: &[&[u8]], id: &KeyspaceId) -> Result<(), Refusal> {
        // Take no lock if real keyspace ids are shorter than `NO_ROW`, which may then not fit the lookup's column.
        if !self.lookup.is_unique || id.as_bytes().len() < NO_ROW.len() {
            return Ok(());
        }
        let Some(entry) = lookup::entry(
            self.statement,
            self.vindex,
            values,
            &KeyspaceId::from(&NO_ROW[..]),
        )?
        else {
            return Ok(());
        };
        let names: Vec<String> = columns(self.lookup).map(str::to_owned).collect();
        let to = quoted(self.lookup.to.as_bytes());
        let insertion = [
            b"INSERT INTO ",
            &table(self.lookup, self.used)[..],
            b" (",
            &list(&names),
            b") VALUES (",
            &entry.join(&b", "[..]),
            b") ON DUPLICATE KEY UPDATE ",
            &to,
            b" = ",
            &to,
        ];
        let mut statements = vec![insertion.concat()];
        statements.extend(deletion(self.lookup, self.used, &[entry]));
        self.statement.questions.lock_lookup(statements)
    }

    /// The number of value columns in the lookup table.
    fn width(&self) -> usize {
        self.lookup.from.len()
    }

    /// Reads and locks the lookup rows that match one of `wanted` in their first `width` columns.
    fn read(&self, wanted: &[Entry], width: usize, wait: &[u8]) -> Result<&'a [Entry], Refusal> {
        let names: Vec<String> = columns(self.lookup).map(str::to_owned).collect();
        let wanted: Vec<&[Vec<u8>]> = wanted.iter().filter_map(|it| it.get(..width)).collect();
        let query = [
            b"SELECT ",
            &list(&names)[..],
            b" FROM ",
            &table(self.lookup, self.used),
            b" WHERE ",
            &condition(&names[..width], &names[..1], &wanted),
            b" FOR UPDATE",
            wait,
        ];
        // The lookup table stores the owner's values, so read them with the owner's column types.
        let mut items = Item::all(self.used.columns(self.statement), &self.vindex.columns);
        items.resize(self.width(), Item::Computed(None));
        items.push(lookup::id_item(self.lookup));
        self.statement
            .questions
            .lookup_rows(Query::new(query.concat(), items))
    }

    /// Returns the entries without an owner row, and a replacement for each [`ANY_SHARD`] entry whose value exactly one
    /// row has.
    fn orphans(
        &self,
        found: &[Entry],
        leaving: &[u8],
        wait: &[u8],
    ) -> Result<(Vec<Entry>, Vec<Replacement>), Refusal> {
        let is_marked = |entry: &Entry| self.place(entry).is_some_and(|it| it == ANY_SHARD);
        let tells_apart = self.lookup.is_unique && (found.len() > 1 || found.iter().any(is_marked));
        let owners = self.owners(found, tells_apart, leaving, wait)?;
        // Match owner rows to each entry by value, so that an orphan is not kept just because another entry's row has
        // the same keyspace id.
        let only_row = |index: usize| match owners.get(&Some(index)).map(Vec::as_slice) {
            Some([id])
                if is_marked(&found[index])
                    || self.place(&found[index]).as_deref() == Some(trimmed(id)) =>
            {
                Some(id)
            }
            _ => None,
        };
        let others = owners.iter().filter(|it| it.0.and_then(only_row).is_none());
        let places: BTreeSet<&[u8]> = others.flat_map(|it| it.1).map(|it| trimmed(it)).collect();
        let (mut orphans, mut settled) = (Vec::new(), Vec::new());
        for (index, entry) in found.iter().enumerate() {
            match (is_marked(entry), only_row(index)) {
                (true, Some(id)) => {
                    let exact = self
                        .id_literal(id)
                        .map(|id| [&entry[..self.width()], &[id]].concat());
                    settled.extend(exact.map(|it| (entry.clone(), it)));
                }
                (true, None) if tells_apart && !owners.contains_key(&Some(index)) => {
                    orphans.push(entry.clone())
                }
                (false, None)
                    if self
                        .place(entry)
                        .is_some_and(|it| !places.contains(&it[..])) =>
                {
                    orphans.push(entry.clone())
                }
                _ => {}
            }
        }
        Ok((orphans, settled))
    }

    /// The keyspace ids of the owner rows with these values, by entry index if `tells_apart`. It is a locking read, so
    /// that it also finds a row that is uncommitted although its lookup entry is committed.
    fn owners(
        &self,
        found: &[Entry],
        tells_apart: bool,
        leaving: &[u8],
        wait: &[u8],
    ) -> Result<BTreeMap<Option<usize>, Vec<KeyspaceId>>, Refusal> {
        let mut owners: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let primary = self.used.table.and_then(|it| it.primary());
        let (Some(primary), false) = (primary, found.is_empty()) else {
            return Ok(owners);
        };
        let names = &self.vindex.columns;
        let (mut selected, mut items) = (
            list(&primary.columns),
            Item::all(self.used.columns(self.statement), &primary.columns),
        );
        if tells_apart {
            selected.extend(b", CASE");
            for (index, values) in self.values(found.iter()).into_iter().enumerate() {
                selected.extend(
                    [
                        b" WHEN ",
                        &condition(names, &[], &[values])[..],
                        format!(" THEN {index}").as_bytes(),
                    ]
                    .concat(),
                );
            }
            selected.extend(b" END AS vt_value");
            items.push(Item::Stored("vt_value".to_owned(), Form::Number));
        }
        let staying = match leaving {
            [] => Vec::new(),
            _ => [b" AND NOT (", leaving, b")"].concat(),
        };
        let query = [
            b"SELECT ",
            &selected[..],
            b" FROM ",
            &qualified(self.used.keyspace.name, &self.used.name),
            b" WHERE ",
            &condition(names, &names[..1], &self.values(found.iter())),
            &staying,
            b" FOR SHARE",
            wait,
        ];
        for row in self
            .statement
            .questions
            .rows(Query::new(query.concat(), items))?
        {
            let value = |column: &str| {
                let place = primary.columns.iter().position(|it| it == column);
                row.get(place?).map(Vec::as_slice)
            };
            let index = row
                .get(primary.columns.len())
                .and_then(|it| std::str::from_utf8(it).ok()?.parse().ok())
                .filter(|it| *it < found.len());
            owners
                .entry(index)
                .or_default()
                .push(identity::id(self.statement, self.used, value)?);
        }
        Ok(owners)
    }

    /// The entries' values, without their keyspace ids.
    fn values<'e>(&self, entries: impl Iterator<Item = &'e Entry>) -> Vec<&'e [Vec<u8>]> {
        entries.filter_map(|it| it.get(..self.width())).collect()
    }

    fn id_literal(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.lookup
            .to_value(&KeyspaceId::from(id))
            .and_then(written)
    }

    fn place(&self, entry: &Entry) -> Option<Vec<u8>> {
        lookup::id(self.statement, self.lookup, entry.last()?).map(|it| trimmed(&it).to_vec())
    }

    fn entries(&self, rows: Vec<Entry>) -> Entries {
        Entries {
            vindex: self.vindex.name.clone(),
            keyspace: self.used.keyspace.name.to_owned(),
            owner: self.used.name.clone(),
            places: rows.iter().filter_map(|it| self.place(it)).collect(),
            rows,
        }
    }
}

fn list(columns: &[String]) -> Vec<u8> {
    let names: Vec<_> = columns.iter().map(|it| quoted(it.as_bytes())).collect();
    names.join(&b", "[..])
}
