//! Tells whether a cascade, which is not logged, has changed a row that the stream remembers. Pure.

use std::collections::BTreeMap;

use vt_wire::binlog::rows::keyed::Change;

use super::row_keys::{Table, Value};

/// These take about 30 MiB.
const MARKS_MAX: usize = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    Unchanged,
    /// It may be gone, or have other values.
    Unknown,
    Deleted,
}

/// The parents that have gone, with the number that the next remembered row was to get by then.
#[derive(Default)]
pub struct Cascaded {
    marks: BTreeMap<Value, (u64, Fate)>,
    /// The marks for rows with lower numbers were dropped.
    known_from: u64,
}

impl Cascaded {
    pub fn take(&mut self, table: &Table, change: &Change<'_>, next: u64) {
        let Some(old) = &change.old else { return };
        let kept = change
            .new
            .as_ref()
            .map_or(Vec::new(), |it| table.as_parent(it));
        for (mark, deletes) in table
            .as_parent(old)
            .into_iter()
            .filter(|it| !kept.contains(it))
        {
            let fate = if deletes && change.new.is_none() {
                Fate::Deleted
            } else {
                Fate::Unknown
            };
            self.marks.insert(mark, (next, fate));
            self.marks
                .insert(table.as_ancestor(), (next, Fate::Unknown));
        }
        if self.marks.len() > MARKS_MAX {
            (self.marks, self.known_from) = (BTreeMap::new(), next);
        }
    }

    /// `marks` are those of the remembered row with this number.
    pub fn fate(&self, marks: &[Value], number: u64) -> Fate {
        let later = marks
            .iter()
            .filter_map(|it| self.marks.get(it))
            .filter(|it| it.0 > number);
        let is_known = marks.is_empty() || number >= self.known_from;
        later.map(|it| it.1).max().unwrap_or(if is_known {
            Fate::Unchanged
        } else {
            Fate::Unknown
        })
    }
}
