//! Keeps a client from losing a row when a value of a unique key passes to a shard on another replica set. Pure.
//!
//! The change that takes the value may come before the one that releases it, and no order of transactions avoids that when
//! values pass in both directions. A client that keeps the key then overwrites one of the two rows, or skips its change.
//! So a late release is followed by a DELETE and an INSERT of each of these rows that still exists. The pair restores the
//! row for such a client, and cancels out for one that counts changes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use vt_wire::binlog::edit::checks_foreign_keys;
use vt_wire::binlog::rows::keyed::{Change, KeyedTable, PrimaryKey};
use vt_wire::binlog::rows::{is_delete, is_insert};

use super::cascaded::{Cascaded, Fate};
use super::holds::{Hold, Holds, SKEW_US, WINDOW_US};
use super::row_keys::{Name, Place, RowId, Table, Value};
use crate::definitions::{KeysInForce, Reached};

/// The memory limit for rows. Their holds outlast them, so that a needed but evicted row is detected.
const VERSION_BYTES_MAX: usize = 64 << 20;
/// The memory that a `Version` takes besides its row.
const OVERHEAD_BYTES: usize = 160;
/// DDL without these words removes no row.
const REMOVING_WORDS: [&str; 4] = ["truncate", "drop", "rename", "partition"];

/// A recently written row of one shard.
struct Version {
    table: Rc<Table>,
    id: RowId,
    time_us: u64,
    row: Vec<u8>,
    marks: Box<[Value]>,
}

/// Why a change cannot be followed by the rows that it may cost a client.
#[derive(Debug, PartialEq, Eq)]
pub enum RowLoss {
    /// The row that would have to be sent again is no longer in memory, or the changes that would tell are not.
    Forgotten,
    /// Another shard has just written rows, and the log does not say which columns are the key.
    KeyNotLogged,
    /// A MySQL replica may have skipped an UPDATE of a primary key, and so has the row under its old key too.
    KeyChanged,
    /// A cascade may have changed or deleted the row that would have to be sent again.
    Cascaded,
}

/// When a transaction ran.
#[derive(Debug, Clone, Copy, Default)]
pub struct Times {
    pub commit_us: u64,
    /// No other part of its atomic commit was committed before this: its prepare if it is a branch, or else its commit.
    pub earliest_us: u64,
}

#[derive(Default)]
pub struct RecentRows {
    /// `None` if they must be read again.
    pub keys: Option<KeysInForce>,
    /// The commit time of the last DDL.
    ddl_us: u64,
    cascaded: Cascaded,
    is_for_replica: bool,
    /// The table definitions, shared by the remembered rows.
    tables: BTreeMap<Place, Rc<Table>>,
    /// The tables of the open transaction, by table id.
    open: BTreeMap<Vec<u8>, Rc<Table>>,
    /// Those whose keys are not logged, by table id.
    open_without_key: BTreeMap<Vec<u8>, Place>,
    /// The time of the last INSERT or UPDATE in such a table.
    writes_without_key: BTreeMap<Place, u64>,
    times: Times,
    /// The open transaction has released values, and the other parts of its atomic commit, if any, may be forgotten.
    is_in_doubt: bool,
    holds: Holds,
    /// The late branch for which the logs were read again. Others are likely to follow, so what they need is kept.
    late: Option<Times>,
    /// The logs lack changes from before this time.
    unknown_us: u64,
    /// While a log is read again: the places that it has changed so far.
    learned: Option<BTreeSet<Place>>,
    /// The sequence number that the next remembered row gets.
    next: u64,
    versions: BTreeMap<u64, Version>,
    numbers: BTreeMap<RowId, u64>,
    /// For each table, a sequence number: remembered rows with a lower one may be out of date.
    outdated: BTreeMap<Place, u64>,
    bytes: usize,
}

impl Times {
    pub fn of(commit_us: u64, prepared_us: Option<u64>) -> Self {
        let earliest_us = prepared_us.unwrap_or(commit_us);
        Self {
            commit_us,
            earliest_us,
        }
    }

    /// The changes since this time are read and kept for the transaction, with a margin for those that follow it.
    pub fn needed_us(self) -> u64 {
        self.earliest_us.saturating_sub(2 * SKEW_US)
    }
}

impl RecentRows {
    /// Starts anew, to learn the changes before this transaction from the logs.
    pub fn before(times: Times, is_for_replica: bool) -> Self {
        let mut recent = Self {
            is_for_replica,
            late: Some(times),
            ..Self::default()
        };
        recent.holds.complete_us = times.needed_us();
        recent
    }

    /// Whether the logs need not be read again for this transaction.
    pub fn reaches(&self, times: Times) -> bool {
        let is_branch = times.earliest_us < times.commit_us;
        !is_branch || self.holds.complete_us <= times.earliest_us.saturating_sub(SKEW_US)
    }

    /// DDL in a log that is read again is older than the keys, and leaves them alone.
    pub fn forget_keys(&mut self) {
        if self.learned.is_none() {
            (self.keys, self.ddl_us) = (None, self.times.commit_us);
        }
    }

    pub fn reached(&self) -> Reached {
        Reached {
            time_us: self.times.commit_us,
            ddl_us: self.ddl_us,
        }
    }

    pub fn start_learning(&mut self) {
        self.learned = Some(BTreeSet::new());
    }

    /// Forgets what the log that is being read again has said so far, because some of its changes are missing.
    pub fn unlearn(&mut self) {
        let places = self.learned.replace(BTreeSet::new()).unwrap_or_default();
        self.forget(&places);
    }

    /// `unknown_us`: the log's changes before that time could not be read.
    pub fn end_learning(&mut self, unknown_us: u64) {
        (self.learned, self.unknown_us) = (None, self.unknown_us.max(unknown_us));
    }

    fn needed_us(&self) -> u64 {
        let late = self.late.filter(|it| it.earliest_us < it.commit_us);
        self.times
            .needed_us()
            .min(late.map_or(u64::MAX, Times::needed_us))
    }

    pub fn begin(&mut self, times: Times) {
        self.open.clear();
        self.open_without_key.clear();
        (self.times, self.is_in_doubt) = (times, false);
        self.keys
            .take_if(|it| self.learned.is_none() && it.has_expired(times.commit_us));
        self.late
            .take_if(|it| it.commit_us + 2 * SKEW_US < times.commit_us);
        let oldest_us = self
            .needed_us()
            .min(times.commit_us.saturating_sub(WINDOW_US));
        self.writes_without_key.retain(|_, it| *it >= oldest_us);
        self.holds.expire(oldest_us);
        self.trim();
    }

    /// Fails if the open transaction, which has turned out to be a part of an atomic commit, may cost the client a row.
    pub fn check_part(&self) -> Result<(), RowLoss> {
        if self.is_in_doubt {
            Err(RowLoss::Forgotten)
        } else {
            Ok(())
        }
    }

    /// Records a table map event. `map` is the event as it is sent to the client.
    pub fn take_table(&mut self, (shard, name): (&[u8], &[u8]), map: &[u8], has_checksum: bool) {
        let (id, place) = (
            KeyedTable::id_in(map).to_vec(),
            (Name::from(shard), Name::from(name)),
        );
        if let Some(learned) = &mut self.learned {
            learned.insert(place.clone());
        }
        let layout = match KeyedTable::parse(map, has_checksum) {
            Ok(PrimaryKey::Listed(layout)) => (layout, true),
            Ok(PrimaryKey::Absent(layout)) => (layout, false),
            Ok(PrimaryKey::NotLogged) => {
                self.open_without_key.insert(id, place);
                return;
            }
            Err(_) => return,
        };
        let table = Table::new(place.clone(), layout, self.keys.as_ref());
        if table.has_keys() {
            let known = self.tables.get(&place).filter(|it| ***it == table);
            let table = known.cloned().unwrap_or_else(|| Rc::new(table));
            self.open.insert(id, Rc::clone(&table));
            self.tables.insert(place, table);
        }
    }

    /// Remembers a row event's rows. Returns extra events to send after it, to restore rows that it may cost a client.
    pub fn take_rows(&mut self, event: &[u8], has_checksum: bool) -> Result<Vec<Vec<u8>>, RowLoss> {
        self.check_key_is_logged(event)?;
        let Some(table) = self.open.get(KeyedTable::id_in(event)).cloned() else {
            return Ok(Vec::new());
        };
        let Ok(changes) = table.layout.changes(event, has_checksum) else {
            // A partial JSON update may have changed any remembered row of the table.
            self.outdated.insert(table.place.clone(), self.next);
            return Ok(Vec::new());
        };
        let mut harmed = BTreeSet::new();
        for change in &changes {
            if checks_foreign_keys(event) {
                self.cascaded.take(&table, change, self.next);
            }
            // One event can change a row twice, and so give it another key or delete it.
            let was_harmed = change
                .old
                .as_ref()
                .is_some_and(|it| harmed.remove(&table.id_of(it)));
            harmed.extend(
                change
                    .new
                    .iter()
                    .filter(|_| was_harmed)
                    .map(|it| table.id_of(it)),
            );
            harmed.extend(self.take_change(&table, change)?);
        }
        let numbers = harmed.iter().map(|it| self.numbers.get(it).copied());
        let numbers: Option<BTreeSet<u64>> = numbers.collect();
        let mut events = Vec::new();
        for number in numbers.ok_or(RowLoss::Forgotten)? {
            let (layout, row) = self.current(number).ok_or(RowLoss::Forgotten)?;
            events.extend(layout.replacement(row, event, has_checksum));
        }
        self.trim();
        Ok(events)
    }

    /// Returns the rows that must be sent again.
    fn take_change(
        &mut self,
        table: &Rc<Table>,
        change: &Change<'_>,
    ) -> Result<Vec<RowId>, RowLoss> {
        let rows = [&change.old, &change.new].map(Option::as_ref);
        let [old_id, new_id] = rows.map(|row| row.map(|it| table.id_of(it)));
        let [old, new] = rows.map(|row| {
            let held = row.map(|it| (table.values_of(it), table.id_of(it)));
            held.map_or(Vec::new(), |(values, id)| {
                Vec::from_iter(values.into_iter().map(|it| (it, id)))
            })
        });
        let known = old_id.and_then(|it| self.numbers.get(&it).copied());
        if old == new && known.is_none() {
            return Ok(Vec::new());
        }
        let before = known
            .and_then(|it| self.current(it))
            .filter(|it| it.0.is_like(&table.layout));
        let row = rows[1].map(|it| table.layout.encode(it, before.map_or(&[], |it| it.1)));
        if let Some(number) = known {
            self.remove(number);
        }
        if let Some((id, row)) = new_id.zip(row) {
            self.insert(
                table,
                id,
                row,
                rows[1].map(|it| table.as_child(it)).unwrap_or_default(),
            );
        }
        let mut harmed = Vec::new();
        for held in old.iter().filter(|it| !new.contains(it)) {
            harmed.extend(self.release(table, *held, new_id)?);
        }
        let has_changed_key = old_id.is_some() && old_id != new_id;
        for held in new.iter().filter(|it| !old.contains(it)) {
            self.holds
                .take(*held, table, self.times.commit_us, has_changed_key);
        }
        Ok(harmed)
    }

    /// Returns the rows that may have met at this value. `own` is the releasing row, unless it was deleted.
    fn release(
        &mut self,
        table: &Table,
        held: (Value, RowId),
        own: Option<RowId>,
    ) -> Result<Vec<RowId>, RowLoss> {
        let since_us = self.times.earliest_us.saturating_sub(SKEW_US);
        let may_be_skipped = |it: &Hold| it.has_changed_key && it.time_us >= since_us;
        let hold = self.holds.release(held);
        let (is_own_skipped, taken_us) = (
            hold.is_some_and(may_be_skipped),
            hold.map_or(0, |it| it.time_us),
        );
        if self.learned.is_some() {
            return Ok(Vec::new());
        }
        self.is_in_doubt |= table.has_spanning_keys
            && (self.times.earliest_us < self.unknown_us
                || self.holds.has_overflowed(&table.place, since_us));
        let mut harmed = Vec::new();
        for (other, hold) in self.holds.elsewhere(held.0, table) {
            let fate = if table.is_child() && !hold.is_released {
                self.fate(other)
            } else {
                Fate::Unchanged
            };
            // This row could take the value only because a cascade had freed it.
            if fate != Fate::Unchanged && hold.time_us + SKEW_US < taken_us {
                continue;
            }
            if fate == Fate::Unknown {
                return Err(RowLoss::Cascaded);
            }
            let exists = !hold.is_released && fate == Fate::Unchanged;
            if self.is_for_replica && (is_own_skipped && exists || may_be_skipped(hold)) {
                return Err(RowLoss::KeyChanged);
            }
            harmed.extend(own.into_iter().chain(exists.then_some(other)));
        }
        Ok(harmed)
    }

    fn fate(&self, id: RowId) -> Fate {
        let version = self
            .numbers
            .get(&id)
            .and_then(|it| Some((self.versions.get(it)?, *it)));
        version.map_or(Fate::Unknown, |(it, number)| {
            self.cascaded.fate(&it.marks, number)
        })
    }

    /// Fails if a change may free a key that another shard has just taken, and either was logged without its key. An
    /// UPDATE can do both.
    fn check_key_is_logged(&mut self, event: &[u8]) -> Result<(), RowLoss> {
        let id = KeyedTable::id_in(event);
        let without_key = self.open_without_key.get(id);
        if let Some(names) = without_key.filter(|_| !is_delete(event)) {
            self.writes_without_key
                .insert(names.clone(), self.times.commit_us);
        }
        let names = without_key
            .cloned()
            .or_else(|| Some(self.open.get(id)?.place.clone()));
        let Some((shard, name)) = names.filter(|_| !is_insert(event)) else {
            return Ok(());
        };
        let is_other = |it: &Place| it.0 != shard && it.1 == name;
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
        let is_hit =
            |(shard, name): &Place| (schemas.contains(&&shard[..]) || has(shard)) && may_name(name);
        let hit = self.tables.extract_if(.., |place, _| is_hit(place));
        let hit = BTreeSet::from_iter(hit.map(|it| it.0));
        self.forget(&hit);
    }

    fn forget(&mut self, places: &BTreeSet<Place>) {
        if places.is_empty() {
            return;
        }
        self.holds.forget(|it| places.contains(it));
        let meant = self
            .versions
            .iter()
            .filter(|it| places.contains(&it.1.table.place));
        for number in Vec::from_iter(meant.map(|it| *it.0)) {
            self.remove(number);
        }
    }

    fn insert(&mut self, table: &Rc<Table>, id: RowId, row: Vec<u8>, marks: Box<[Value]>) {
        // A transaction is sent again after a change of source, so the row may be known already.
        if let Some(number) = self.numbers.get(&id) {
            self.remove(*number);
        }
        self.bytes += row.len() + OVERHEAD_BYTES;
        self.numbers.insert(id, self.next);
        let (table, time_us) = (Rc::clone(table), self.times.commit_us);
        self.versions.insert(
            self.next,
            Version {
                table,
                id,
                time_us,
                row,
                marks,
            },
        );
        self.next += 1;
    }

    fn current(&self, number: u64) -> Option<(&KeyedTable, &[u8])> {
        let Version { table, row, .. } = self.versions.get(&number)?;
        let is_current = self
            .outdated
            .get(&table.place)
            .is_none_or(|it| number >= *it);
        is_current.then_some((&table.layout, row))
    }

    fn remove(&mut self, number: u64) {
        if let Some(Version { id, row, .. }) = self.versions.remove(&number) {
            self.bytes -= row.len() + OVERHEAD_BYTES;
            self.numbers.remove(&id);
        }
    }

    fn trim(&mut self) {
        self.holds.trim(self.needed_us());
        while let Some((number, oldest)) = self.versions.first_key_value()
            && (self.bytes > VERSION_BYTES_MAX || oldest.time_us < self.holds.expired_us)
        {
            self.remove(*number);
        }
    }
}

#[cfg(test)]
mod tests;
