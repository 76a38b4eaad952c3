//! Keeps a client from losing a row that has moved to a shard on another replica set. Pure.
//!
//! Such a row's INSERT may come before its DELETE, and no order of transactions avoids that when rows move in both
//! directions. So a DELETE of a key that another shard has just inserted is followed by a DELETE and an INSERT of that
//! shard's row. The pair restores the row for a client that tracks primary keys, and cancels out for one that counts
//! changes.

use std::collections::BTreeMap;
use std::rc::Rc;

use vt_wire::binlog::rows::keyed::{Change, KeyedTable, PrimaryKey};
use vt_wire::binlog::rows::{is_delete, is_insert};

/// How long rows are remembered. A moved row's INSERT and DELETE are milliseconds apart, except in a failover.
pub const WINDOW_US: u64 = 600_000_000;
const ROW_BYTES_MAX: usize = 32 << 20;
/// The memory limit for primary keys. Keys outlive their rows, so that a needed but evicted row is detected.
const KEY_BYTES_MAX: usize = 32 << 20;
/// The memory that a `Version` takes besides its key and its row.
const OVERHEAD_BYTES: usize = 160;
/// DDL without these words removes no row.
const REMOVING_WORDS: [&str; 4] = ["truncate", "drop", "rename", "partition"];

type Name = Rc<[u8]>;

struct Table {
    shard: Name,
    name: Name,
    layout: KeyedTable,
}

impl Table {
    fn names(&self) -> (Name, Name) {
        (Rc::clone(&self.shard), Rc::clone(&self.name))
    }

    fn key(&self, primary_key: &[u8]) -> Name {
        [&self.name[..], &[0], primary_key].concat().into()
    }
}

/// A recently written row of one shard.
struct Version {
    table: Rc<Table>,
    key: Name,
    time_us: u64,
}

/// Why a DELETE cannot be followed by the rows that restore it.
#[derive(Debug, PartialEq, Eq)]
pub enum RowLoss {
    /// The row that would have to be sent again is no longer in memory.
    Forgotten,
    /// Another shard has just written rows, and the log does not say which columns are the key.
    KeyNotLogged,
}

#[derive(Default)]
pub struct RecentRows {
    /// The table definitions, by shard and name, shared by the remembered rows.
    tables: BTreeMap<(Name, Name), Rc<Table>>,
    /// The tables of the open transaction, by table id.
    open: BTreeMap<Vec<u8>, Rc<Table>>,
    /// The shard and name of its tables whose keys are not logged, by table id.
    open_without_key: BTreeMap<Vec<u8>, (Name, Name)>,
    /// The time of the last INSERT or UPDATE in such a table, by shard and name.
    writes_without_key: BTreeMap<(Name, Name), u64>,
    time_us: u64,
    /// The sequence number that the next remembered row gets.
    pub next: u64,
    versions: BTreeMap<u64, Version>,
    rows: BTreeMap<u64, Vec<u8>>,
    /// The sequence number of each remembered row, by key and shard.
    numbers: BTreeMap<(Name, Name), u64>,
    /// For each table, a sequence number: remembered rows with a lower one may be out of date.
    outdated: BTreeMap<(Name, Name), u64>,
    key_bytes: usize,
    row_bytes: usize,
}

impl RecentRows {
    pub fn begin(&mut self, time_us: u64) {
        self.open.clear();
        self.open_without_key.clear();
        self.writes_without_key
            .retain(|_, it| it.saturating_add(WINDOW_US) >= time_us);
        self.time_us = time_us;
        self.trim();
    }

    /// Records a table map event. `map` is the event as it is sent to the client.
    pub fn take_table(&mut self, (shard, name): (&[u8], &[u8]), map: &[u8], has_checksum: bool) {
        let (id, names) = (
            KeyedTable::id_in(map).to_vec(),
            (Name::from(shard), Name::from(name)),
        );
        let layout = match KeyedTable::parse(map, has_checksum) {
            Ok(PrimaryKey::Listed(layout)) => layout,
            Ok(PrimaryKey::NotLogged) => {
                self.open_without_key.insert(id, names);
                return;
            }
            Ok(PrimaryKey::Absent) | Err(_) => return,
        };
        let known = self.tables.get(&names).filter(|it| it.layout == layout);
        let (shard, name) = names.clone();
        let table = known.cloned().unwrap_or_else(|| {
            Rc::new(Table {
                shard,
                name,
                layout,
            })
        });
        self.open.insert(id, Rc::clone(&table));
        self.tables.insert(names, table);
    }

    /// Remembers a row event's rows. Returns extra events to send after it, to restore rows that changed shard.
    pub fn take_rows(&mut self, event: &[u8], has_checksum: bool) -> Result<Vec<Vec<u8>>, RowLoss> {
        let mut events = Vec::new();
        self.check_key_is_logged(event)?;
        let Some(table) = self.open.get(KeyedTable::id_in(event)).cloned() else {
            return Ok(events);
        };
        let Ok(changes) = table.layout.changes(event, has_checksum) else {
            // A partial JSON update may have changed any remembered row of the table.
            self.outdated.insert(table.names(), self.next);
            return Ok(events);
        };
        let mut deleted = Vec::new();
        for Change { old, new } in changes {
            let [old_key, new_key] =
                [&old, &new].map(|row| row.as_ref().map(|it| table.key(&table.layout.key_of(it))));
            let known = old_key.as_ref().and_then(|it| self.number_of(&table, it));
            if old_key == new_key && known.is_none() {
                continue;
            }
            let before = known
                .and_then(|it| self.current(it).ok())
                .filter(|it| it.0.is_like(&table.layout));
            let row = new.map(|it| table.layout.encode(&it, before.map_or(&[], |it| it.1)));
            if let Some(number) = known {
                self.remove(number);
            }
            deleted.extend(old_key.filter(|it| Some(it) != new_key.as_ref()));
            if let Some((key, row)) = new_key.zip(row) {
                self.insert(&table, key, row);
            }
        }
        for key in deleted {
            let all = self.numbers.range((Rc::clone(&key), Name::default())..);
            let newest = all.take_while(|it| it.0.0 == key).max_by_key(|it| it.1);
            if let Some((_, number)) = newest.filter(|it| it.0.1 != table.shard) {
                let (layout, row) = self.current(*number)?;
                events.extend(layout.replacement(row, event, has_checksum));
            }
        }
        self.trim();
        Ok(events)
    }

    /// Fails if a change may free a key that another shard has just taken, and either was logged without its key. An
    /// UPDATE can do both.
    fn check_key_is_logged(&mut self, event: &[u8]) -> Result<(), RowLoss> {
        let id = KeyedTable::id_in(event);
        let without_key = self.open_without_key.get(id);
        if let Some(names) = without_key.filter(|_| !is_delete(event)) {
            self.writes_without_key.insert(names.clone(), self.time_us);
        }
        let names = without_key
            .cloned()
            .or_else(|| Some(self.open.get(id)?.names()));
        let Some((shard, name)) = names.filter(|_| !is_insert(event)) else {
            return Ok(());
        };
        let is_other = |it: &(Name, Name)| it.0 != shard && it.1 == name;
        if self.writes_without_key.keys().any(is_other)
            || without_key.is_some() && self.tables.keys().any(is_other)
        {
            return Err(RowLoss::KeyNotLogged);
        }
        Ok(())
    }

    /// Forgets the rows that a statement may have removed, or given to other shards.
    pub fn take_statement(&mut self, schemas: &[&[u8]], text: &[u8]) {
        let has = |part: &[u8]| {
            text.windows(part.len())
                .any(|it| it.eq_ignore_ascii_case(part))
        };
        if !REMOVING_WORDS.iter().any(|it| has(it.as_bytes())) {
            return;
        }
        // Assume a match for names with non-ASCII characters or backticks: the statement may spell them differently.
        let may_name = |name: &[u8]| !name.is_ascii() || name.contains(&b'`') || has(name);
        let is_hit = |(shard, name): &(Name, Name)| {
            (schemas.contains(&&shard[..]) || has(shard)) && may_name(name)
        };
        let hit = BTreeMap::from_iter(self.tables.extract_if(.., |names, _| is_hit(names)));
        if !hit.is_empty() {
            self.forget(|_, it| hit.contains_key(&it.names()));
        }
    }

    pub fn forget_since(&mut self, first: u64) {
        self.forget(|number, _| number >= first);
    }

    fn forget(&mut self, is_meant: impl Fn(u64, &Table) -> bool) {
        let meant = self
            .versions
            .iter()
            .filter(|it| is_meant(*it.0, &it.1.table));
        for number in Vec::from_iter(meant.map(|it| *it.0)) {
            self.remove(number);
        }
    }

    fn insert(&mut self, table: &Rc<Table>, key: Name, row: Vec<u8>) {
        // A transaction is sent again after a change of source, so the row may be known already.
        if let Some(number) = self.number_of(table, &key) {
            self.remove(number);
        }
        self.key_bytes += key.len() + OVERHEAD_BYTES;
        self.row_bytes += row.len();
        self.rows.insert(self.next, row);
        self.numbers
            .insert((Rc::clone(&key), Rc::clone(&table.shard)), self.next);
        let (table, time_us) = (Rc::clone(table), self.time_us);
        self.versions.insert(
            self.next,
            Version {
                table,
                key,
                time_us,
            },
        );
        self.next += 1;
    }

    fn number_of(&self, table: &Table, key: &Name) -> Option<u64> {
        self.numbers
            .get(&(Rc::clone(key), Rc::clone(&table.shard)))
            .copied()
    }

    fn current(&self, number: u64) -> Result<(&KeyedTable, &[u8]), RowLoss> {
        let table = &self.versions.get(&number).ok_or(RowLoss::Forgotten)?.table;
        let is_current = self
            .outdated
            .get(&table.names())
            .is_none_or(|it| number >= *it);
        let row = self
            .rows
            .get(&number)
            .filter(|_| is_current)
            .ok_or(RowLoss::Forgotten)?;
        Ok((&table.layout, row))
    }

    fn remove(&mut self, number: u64) {
        self.row_bytes -= self.rows.remove(&number).map_or(0, |it| it.len());
        if let Some(Version { table, key, .. }) = self.versions.remove(&number) {
            self.key_bytes -= key.len() + OVERHEAD_BYTES;
            self.numbers.remove(&(key, Rc::clone(&table.shard)));
        }
    }

    fn trim(&mut self) {
        while let Some((number, oldest)) = self.versions.first_key_value()
            && (self.key_bytes > KEY_BYTES_MAX
                || oldest.time_us.saturating_add(WINDOW_US) < self.time_us)
        {
            self.remove(*number);
        }
        while self.row_bytes > ROW_BYTES_MAX
            && let Some((_, row)) = self.rows.pop_first()
        {
            self.row_bytes -= row.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::feed::tests::event;

    const INSERT: u8 = 30;
    const UPDATE: u8 = 31;
    const DELETE: u8 = 32;

    /// A row event for a table with a TINYINT key, a LONGBLOB, and a TINYINT that is NULL.
    fn rows(kind: u8, images: &[(u8, &str)]) -> Vec<u8> {
        let mut body = vec![7, 0, 0, 0, 0, 0, 3, 0, 2, 0, 3, 7];
        body.extend((kind == UPDATE).then_some(7));
        for (key, text) in images {
            body.extend(
                [
                    &[4, *key][..],
                    &(text.len() as u32).to_le_bytes(),
                    text.as_bytes(),
                ]
                .concat(),
            );
        }
        event(kind, &body).to_vec()
    }

    /// The optional fields of a table map: with the primary key, with column names only, and with neither.
    const KEY: &[u8] = &[8, 1, 0];
    const NAMES: &[u8] = b"\x04\x06\x01a\x01b\x01c";
    const MINIMAL: &[u8] = &[];

    /// Passes one row event to `recent`, and returns the row events that must follow it.
    fn take(
        recent: &mut RecentRows,
        shard: &str,
        kind: u8,
        images: &[(u8, &str)],
    ) -> Result<Vec<Vec<u8>>, RowLoss> {
        take_with(recent, (shard, KEY), kind, images)
    }

    fn take_with(
        recent: &mut RecentRows,
        (shard, metadata): (&str, &[u8]),
        kind: u8,
        images: &[(u8, &str)],
    ) -> Result<Vec<Vec<u8>>, RowLoss> {
        let map = [
            &[7, 0, 0, 0, 0, 0, 0, 0][..],
            b"\x01s\0\x04item\0",
            &[3, 1, 252, 1, 1, 4, 6],
            metadata,
        ];
        recent.begin(0);
        recent.take_table(
            (shard.as_bytes(), b"item"),
            &event(19, &map.concat()),
            false,
        );
        let events = recent.take_rows(&rows(kind, images), false)?;
        Ok(events.into_iter().skip(1).step_by(2).collect())
    }

    #[test]
    fn a_late_delete_is_followed_by_the_current_row_of_the_other_shard() {
        let recent = &mut RecentRows::default();
        take(recent, "s$b", INSERT, &[(1, "new"), (2, "new")]).unwrap();
        take(recent, "s$b", UPDATE, &[(1, "new"), (1, "newer")]).unwrap();
        assert_eq!(take(recent, "s$b", DELETE, &[(2, "new")]), Ok(vec![]));
        take(recent, "s$a", INSERT, &[(1, "old")]).unwrap();
        let found = take(recent, "s$a", DELETE, &[(1, "old"), (2, "old"), (3, "old")]);
        assert_eq!(
            found.unwrap(),
            [DELETE, INSERT].map(|it| rows(it, &[(1, "newer")]))
        );
    }

    #[test]
    fn minimal_binlog_row_images_are_merged_into_the_cached_row() {
        let recent = &mut RecentRows::default();
        take(recent, "s$b", INSERT, &[(1, "new")]).unwrap();
        // The before image has only the key, and the after image only the last column.
        let update = event(UPDATE, &[7, 0, 0, 0, 0, 0, 1, 0, 2, 0, 3, 1, 4, 0, 1, 0, 9]);
        recent.take_rows(&update, false).unwrap();
        let found = take(recent, "s$a", DELETE, &[(1, "old")]).unwrap();
        assert!(found[1].ends_with(b"\x07\0\x01\x03\0\0\0new\x09"));
    }

    #[test]
    fn a_row_that_ddl_has_removed_does_not_come_back() {
        for (schema, sql, count) in [
            ("s$b", "TRUNCATE item", 0),
            ("", "RENAME TABLE `s$b`.`item` TO old.item", 0),
            ("s$a", "TRUNCATE item", 2),
            ("s$b", "DROP TABLE other", 2),
            ("s$b", "ANALYZE TABLE item", 2),
        ] {
            let recent = &mut RecentRows::default();
            take(recent, "s$b", INSERT, &[(1, "new")]).unwrap();
            recent.take_statement(&[schema.as_bytes()], sql.as_bytes());
            assert_eq!(
                take(recent, "s$a", DELETE, &[(1, "old")]).unwrap().len(),
                count,
                "{sql}"
            );
        }
    }

    #[test]
    fn a_delete_that_may_be_of_a_moved_row_is_an_error_if_the_key_is_not_logged() {
        for (case, inserted, deleted, is_error) in [
            ("both", ("s$b", MINIMAL), ("s$a", MINIMAL), true),
            ("the INSERT", ("s$b", MINIMAL), ("s$a", KEY), true),
            ("the DELETE", ("s$b", KEY), ("s$a", MINIMAL), true),
            ("one shard", ("s$a", MINIMAL), ("s$a", MINIMAL), false),
            ("no primary key", ("s$b", NAMES), ("s$a", NAMES), false),
        ] {
            let recent = &mut RecentRows::default();
            take_with(recent, inserted, INSERT, &[(1, "new")]).unwrap();
            let found = take_with(recent, deleted, DELETE, &[(1, "old")]).err();
            assert_eq!(found, is_error.then_some(RowLoss::KeyNotLogged), "{case}");
            recent.begin(WINDOW_US + 1);
            assert!(take(recent, "s$a", DELETE, &[(2, "old")]).is_ok(), "{case}");
        }
    }

    #[test]
    fn an_update_without_a_logged_key_may_take_or_free_one() {
        let (one, two) = (&[(1, "a")][..], &[(2, "a"), (1, "a")][..]);
        for (first, second) in [
            ((UPDATE, two), (DELETE, one)),
            ((INSERT, one), (UPDATE, two)),
        ] {
            let recent = &mut RecentRows::default();
            take_with(recent, ("s$b", MINIMAL), first.0, first.1).unwrap();
            let found = take_with(recent, ("s$a", MINIMAL), second.0, second.1);
            assert_eq!(found, Err(RowLoss::KeyNotLogged));
        }
    }

    #[test]
    fn needing_a_row_that_was_too_large_to_cache_is_an_error() {
        let recent = &mut RecentRows::default();
        take(recent, "s$b", INSERT, &[(1, &"x".repeat(ROW_BYTES_MAX))]).unwrap();
        assert_eq!(
            take(recent, "s$a", DELETE, &[(1, "old")]),
            Err(RowLoss::Forgotten)
        );
        recent.begin(WINDOW_US + 1);
        assert_eq!(
            (recent.key_bytes, recent.row_bytes, recent.numbers.len()),
            (0, 0, 0)
        );
    }
}
