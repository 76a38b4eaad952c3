//! `consistent_lookup` vindexes whose table may be on another replica set than its owner table. No
//! commit covers both. The order of commits ensures that a failure can leave orphans (lookup rows
//! without an owner row), but never an owner row without its lookup row:
//!
//! 1. Lookup rows are read and inserted in a separate transaction, which commits before the
//!    client's.
//! 2. They are deleted after the client's commit, and only if a locking read finds no owner row.
//! 3. An INSERT deletes the orphans that conflict with it.

use std::collections::BTreeSet;

use super::{ENTRIES_PER_STATEMENT, columns, deletion, is_apart, table};
use crate::LexOptions;
use crate::sharding::catalog::Catalog;
use crate::sharding::context::{Statement, with_context};
use crate::sharding::lookup;
use crate::sharding::plan::entries::{Entries, Entry};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Answer, Plan, Route, Step, StepKind};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::identity::condition;
use crate::sharding::table::{RoutedTable, identity, stored, unknown};
use crate::splice::{qualified, quoted};
use crate::syntax::Modes;
use crate::vindex::{KeyspaceId, Lookup};
use crate::vschema::TableVindex;

/// The keyspace id of an entry that exists only to be locked. These are arbitrary bytes, which are no text and no likely number.
const NO_ROW: [u8; 8] = [0xf7, 0xa1, 0xc3, 0xe5, 0x9b, 0x2d, 0x4c, 0x68];

impl Entries {
    /// Plans their deletion, as far as they are orphans, for a transaction of its own. It waits for nobody: an orphan may stay.
    pub fn tidy(
        &self,
        options: &LexOptions,
        modes: Modes,
        catalog: &dyn Catalog,
        answers: &[Answer],
    ) -> Result<Plan, Refusal> {
        with_context(options, modes, catalog, answers, |context| {
            context.with(&self.owner_query(), |statement| {
                if let Some(question) = unknown(statement) {
                    return Err(statement.questions.learn(question));
                }
                let all = stored(statement)?;
                let consistent = all.first().and_then(|used| {
                    let mut vindexes = used.table?.vindexes.iter();
                    ConsistentLookup::of(
                        statement,
                        used,
                        vindexes.find(|it| it.name == self.vindex)?,
                    )
                });
                let mut steps = Vec::new();
                if let Some(consistent) = consistent {
                    let found = consistent.read(&self.rows, consistent.width() + 1, b" NOWAIT")?;
                    let orphans = consistent.orphans(found, b"", b" NOWAIT")?;
                    steps.extend(deletion(consistent.lookup, consistent.used, &orphans).map(ahead));
                }
                Ok(Route::Steps(steps))
            })
        })
    }
}

pub fn ahead(sql: Vec<u8>) -> Step {
    Step::new(StepKind::Lookup(sql), false)
}

/// A consistent lookup vindex, and the table that owns it.
pub struct ConsistentLookup<'s, 'a> {
    statement: &'s Statement<'a>,
    used: &'s RoutedTable<'a>,
    vindex: &'s TableVindex,
    lookup: &'s Lookup,
}

impl<'s, 'a> ConsistentLookup<'s, 'a> {
    /// None: the vindex is kept in the client's own transaction.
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

    /// In the place of a deletion.
    pub fn leave(&self, gone: &[Entry]) -> Vec<Step> {
        let chunks = gone.chunks(ENTRIES_PER_STATEMENT);
        let steps = chunks.map(|it| Step::new(StepKind::Leave(self.entries(it.to_vec())), false));
        steps.collect()
    }

    /// Deletes the orphans that have the values of new entries. `leaving` is a condition for rows that give their value up, or empty.
    pub fn make_room(&self, new: &[Entry], leaving: &[u8]) -> Result<Vec<Step>, Refusal> {
        let mut steps = Vec::new();
        if !self.lookup.is_unique {
            return Ok(steps);
        }
        for new in new.chunks(ENTRIES_PER_STATEMENT) {
            let orphans = self.orphans(self.read(new, self.width(), b"")?, leaving, b"")?;
            if orphans.is_empty() {
                continue;
            }
            // The server compares, by its collation.
            let same = self.read(new, self.width() + 1, b"")?;
            let taken = orphans.iter().filter(|it| !same.contains(it));
            let taken = self.entries(taken.cloned().collect());
            if !taken.rows.is_empty() {
                steps.push(Step::new(StepKind::TakeOver(taken), false));
            }
            steps.extend(deletion(self.lookup, self.used, &orphans).map(ahead));
        }
        Ok(steps)
    }

    /// Locks a unique value until the transaction ends, whether the lookup has it or not. A locking read cannot do that for a value that is
    /// missing, so an entry is inserted and deleted again. `id` is that of the new row.
    pub fn lock(&self, values: &[&[u8]], id: &KeyspaceId) -> Result<(), Refusal> {
        // Where ids are shorter than the placeholder, the lookup's column may be too.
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

    /// Columns with values.
    fn width(&self) -> usize {
        self.lookup.from.len()
    }

    /// Locks the rows that agree with one of these in so many columns.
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
        // The vindex's table has the values of its owner.
        let mut items = Item::all(self.used.columns(self.statement), &self.vindex.columns);
        items.resize(self.width(), Item::Computed(None));
        items.push(lookup::id_item(self.lookup));
        self.statement
            .questions
            .lookup_rows(Query::new(query.concat(), items))
    }

    /// Those that lead to no row. The read locks, so that it meets a row whose lookup is committed and which is not yet itself.
    fn orphans(&self, found: &[Entry], leaving: &[u8], wait: &[u8]) -> Result<Vec<Entry>, Refusal> {
        let primary = self.used.table.and_then(|it| it.primary());
        let (Some(primary), false) = (primary, found.is_empty()) else {
            return Ok(Vec::new());
        };
        let names = &self.vindex.columns;
        let values = found.iter().filter_map(|it| it.get(..names.len()));
        let values: Vec<&[Vec<u8>]> = values.collect();
        let staying = match leaving {
            [] => Vec::new(),
            _ => [b" AND NOT (", leaving, b")"].concat(),
        };
        let query = [
            b"SELECT ",
            &list(&primary.columns)[..],
            b" FROM ",
            &qualified(self.used.keyspace.name, &self.used.name),
            b" WHERE ",
            &condition(names, &names[..1], &values),
            &staying,
            b" FOR SHARE",
            wait,
        ];
        let mut places = BTreeSet::new();
        let items = Item::all(self.used.columns(self.statement), &primary.columns);
        for row in self
            .statement
            .questions
            .rows(Query::new(query.concat(), items))?
        {
            let value = |column: &str| {
                let place = primary.columns.iter().position(|it| it == column);
                row.get(place?).map(Vec::as_slice)
            };
            places.insert(trimmed(&identity::id(self.statement, self.used, value)?));
        }
        let is_orphan = |it: &&Entry| self.place(it).is_some_and(|it| !places.contains(&it));
        Ok(found.iter().filter(is_orphan).cloned().collect())
    }

    fn place(&self, entry: &Entry) -> Option<Vec<u8>> {
        lookup::id(self.statement, self.lookup, entry.last()?).map(|it| trimmed(&it))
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

/// A BINARY column fills an id up with zeros.
fn trimmed(id: &[u8]) -> Vec<u8> {
    id[..id.iter().rposition(|it| *it != 0).map_or(0, |it| it + 1)].to_vec()
}

fn list(columns: &[String]) -> Vec<u8> {
    let names: Vec<_> = columns.iter().map(|it| quoted(it.as_bytes())).collect();
    names.join(&b", "[..])
}
