//! A buffer of recent record changes, encoded once for all watchers and limited by count and by
//! bytes. A watcher that falls behind it starts again from a full state.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use prost::{Message as _, bytes::Bytes};
use vt_proto::{epoch::Revision, wire};

use crate::log::{
    records::{RecordKey, RecordKind},
    state::{State, Versioned},
};

/// The most revisions that are kept: enough for a watcher that is away for an election, or slow for some seconds.
pub const ENTRIES_MAX: usize = 8_192;
/// The size limit for the kept changes, so that large records do not fill the memory.
pub const BYTES_MAX: usize = 8 << 20;

/// One record's new value, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    pub kind: RecordKind,
    /// An encoded `wire::Record`.
    pub bytes: Bytes,
}

/// Everything that one command changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub revision: Revision,
    pub deltas: Vec<Delta>,
}

impl Entry {
    /// Builds an entry from the current values of the records with these keys.
    pub fn of(state: &State, revision: Revision, keys: &BTreeSet<RecordKey>) -> Self {
        let delta = |key: &RecordKey| match state.value_of(key) {
            Some(value) => Delta::of(Versioned {
                revision: state.revision_of(key),
                value,
            }),
            None => Delta::deleted(revision, key),
        };
        Self {
            revision,
            deltas: keys.iter().map(delta).collect(),
        }
    }

    fn bytes(&self) -> usize {
        self.deltas.iter().map(|delta| delta.bytes.len()).sum()
    }
}

impl Delta {
    fn of(record: Versioned<crate::log::records::RecordValue>) -> Self {
        Self {
            kind: record.value.key().kind(),
            bytes: record.into_public_wire().encode_to_vec().into(),
        }
    }

    fn deleted(revision: Revision, key: &RecordKey) -> Self {
        let message = wire::Record {
            key: Some(key.to_wire()),
            revision: revision.0,
            value: None,
        };
        Self {
            kind: key.kind(),
            bytes: message.encode_to_vec().into(),
        }
    }
}

/// All records of the state, for a watcher that is starting.
pub fn full(state: &State) -> Vec<Delta> {
    state.records().map(Delta::of).collect()
}

/// All changes after the revision `start`, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Window {
    start: Revision,
    entries: VecDeque<Arc<Entry>>,
    bytes: usize,
}

impl Window {
    /// Creates an empty window that has no changes up to `start`.
    pub fn starting_at(start: Revision) -> Self {
        Self {
            start,
            ..Self::default()
        }
    }

    /// The revision after which every change is known.
    pub fn start(&self) -> Revision {
        self.start
    }

    /// The revision of the last change that is known.
    pub fn newest(&self) -> Revision {
        let last = self.entries.back();
        last.map_or(self.start, |entry| entry.revision)
    }

    /// Appends the newest change, and drops the oldest ones beyond the limits.
    ///
    /// # Panics
    /// If the entry's revision is not above the newest one in the window.
    pub fn push(&mut self, entry: Arc<Entry>) {
        assert!(
            entry.revision > self.newest(),
            "a change at revision {} cannot follow one at revision {}",
            entry.revision,
            self.newest()
        );
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
        while (self.entries.len() > ENTRIES_MAX || self.bytes > BYTES_MAX)
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.start = oldest.revision;
        }
    }

    /// All changes after a revision. None if some of them have been dropped.
    pub fn after(&self, revision: Revision) -> Option<impl Iterator<Item = &Arc<Entry>>> {
        if revision < self.start {
            return None;
        }
        let first = self
            .entries
            .partition_point(|entry| entry.revision <= revision);
        Some(self.entries.range(first..))
    }

    /// Copies the newer entries from another window of the same state.
    pub fn follow(&mut self, other: &Window) {
        if other.newest() == self.newest() && other.start <= self.newest() {
            return;
        }
        match other.after(self.newest()) {
            Some(entries) => entries.for_each(|entry| self.push(entry.clone())),
            // A snapshot was installed, so the changes in between are not known.
            None => *self = other.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
