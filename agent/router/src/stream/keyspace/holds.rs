//! Remembers which rows have recently taken a value of a unique key, and knows since when it has all of them. Pure.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::row_keys::{Place, RowId, Table, Value};

/// How long changes are remembered if there is room.
pub const WINDOW_US: u64 = 600_000_000;
/// How far the clocks of two primaries may differ. Changes that are this recent are remembered in any case.
pub const SKEW_US: u64 = 5_000_000;
/// These take about 60 MiB.
const HOLDS_MAX: usize = if cfg!(test) { 1_000 } else { 1_000_000 };

pub struct Hold {
    table: Rc<Table>,
    pub time_us: u64,
    pub is_released: bool,
    /// An UPDATE has taken the value, and has also changed the row's primary key.
    pub has_changed_key: bool,
}

#[derive(Default)]
pub struct Holds {
    all: BTreeMap<(Value, RowId), Hold>,
    /// Holds from before this time no longer count.
    pub expired_us: u64,
    swept_us: u64,
    /// Holds from before this time may be missing. The logs still have them.
    pub complete_us: u64,
    /// The time of the newest hold in each place that was dropped although it may be needed.
    overflows: BTreeMap<Place, u64>,
}

impl Holds {
    pub fn expire(&mut self, before_us: u64) {
        self.expired_us = self.expired_us.max(before_us);
        self.complete_us = self.complete_us.max(before_us);
        if before_us > self.swept_us + WINDOW_US / 10 {
            self.sweep(before_us);
            self.overflows.retain(|_, it| *it >= before_us);
        }
    }

    fn sweep(&mut self, before_us: u64) {
        self.all.retain(|_, it| it.time_us >= before_us);
        self.swept_us = self.swept_us.max(before_us);
        self.complete_us = self.complete_us.max(before_us);
    }

    /// Makes room. The holds since `needed_us` go last.
    pub fn trim(&mut self, needed_us: u64) {
        if self.all.len() <= HOLDS_MAX {
            return;
        }
        self.sweep(needed_us);
        if self.all.len() > HOLDS_MAX / 4 * 3 {
            for hold in std::mem::take(&mut self.all).into_values() {
                let newest = self.overflows.entry(hold.table.place.clone()).or_default();
                *newest = hold.time_us.max(*newest);
            }
        }
    }

    pub fn take(
        &mut self,
        key: (Value, RowId),
        table: &Rc<Table>,
        time_us: u64,
        has_changed_key: bool,
    ) {
        let hold = Hold {
            table: Rc::clone(table),
            time_us,
            is_released: false,
            has_changed_key,
        };
        self.all.insert(key, hold);
    }

    /// A hold stays after its release: its row may have displaced another at the client.
    pub fn release(&mut self, key: (Value, RowId)) -> Option<&Hold> {
        let hold = self.all.get_mut(&key)?;
        hold.is_released = true;
        Some(hold)
    }

    /// The rows of other shards that have taken this value.
    pub fn elsewhere(&self, value: Value, table: &Table) -> impl Iterator<Item = (RowId, &Hold)> {
        let all = self.all.range((value, 0)..=(value, RowId::MAX));
        all.filter(|(_, it)| it.table.place.0 != table.place.0 && it.time_us >= self.expired_us)
            .map(|(key, hold)| (key.1, hold))
    }

    /// Whether another shard has taken so many values of this table since that time that some were dropped.
    pub fn has_overflowed(&self, (shard, name): &Place, since_us: u64) -> bool {
        let mut all = self.overflows.iter();
        all.any(|(place, time_us)| place.0 != *shard && place.1 == *name && *time_us >= since_us)
    }

    pub fn forget(&mut self, is_meant: impl Fn(&Place) -> bool) {
        self.all.retain(|_, it| !is_meant(&it.table.place));
    }
}
