//! Rows of a consistent lookup table that plan steps refer to, and the list of those to delete
//! after the client's transaction commits.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::splice::qualified;

use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::refusal::{Refusal, construct};

/// A row of a lookup table, as literals: the values, then the keyspace id column.
pub type Entry = Vec<Vec<u8>>;

/// A keyspace id meaning that the row with this value may be in any shard. It is arbitrary, and matches no real id.
pub const ANY_SHARD: [u8; 8] = [0xf7, 0xa1, 0xc3, 0xe5, 0x9b, 0x2d, 0x4c, 0x69];

/// Rows of one lookup vindex's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entries {
    pub vindex: String,
    pub(crate) keyspace: String,
    /// The owner table, whose rows the entries point to.
    pub(crate) owner: Vec<u8>,
    pub(crate) rows: Vec<Entry>,
    pub(crate) places: BTreeSet<Vec<u8>>,
}

impl Entries {
    /// A query that names only the owner table, as a context for planning.
    pub fn owner_query(&self) -> Vec<u8> {
        [b"TABLE ", &qualified(&self.keyspace, &self.owner)[..]].concat()
    }

    pub fn keyspace(&self) -> &str {
        &self.keyspace
    }
}

/// The lookup entries to delete after a transaction commits.
#[derive(Debug, Default)]
pub struct Leftovers {
    all: Vec<Entries>,
    count: usize,
    /// By keyspace and vindex, the keyspace ids of the rows that this transaction has removed but others still see.
    places: BTreeMap<(String, String), BTreeSet<Vec<u8>>>,
}

impl Leftovers {
    /// Schedules lookup entries for deletion after the commit. Fails if there are too many.
    pub fn add(&mut self, entries: &Entries) -> Result<(), Refusal> {
        if self.count + entries.rows.len() > ROWS_ASKED_MAX {
            return Err(Refusal::TooManyAnswers);
        }
        self.count += entries.rows.len();
        let name = (entries.keyspace.clone(), entries.vindex.clone());
        let places = self.places.entry(name).or_default();
        places.extend(entries.places.iter().cloned());
        self.all.push(entries.clone());
        Ok(())
    }

    /// Records that new rows take the lookup values of rows that this transaction removed. Returns `marking`, the UPDATE
    /// that points those entries at every shard, if it is needed for other sessions to find the old rows until the commit.
    pub fn take_over<'m>(
        &mut self,
        old: &Entries,
        marking: Option<&'m [u8]>,
    ) -> Result<Option<&'m [u8]>, Refusal> {
        let left = self.places.get(&(old.keyspace.clone(), old.vindex.clone()));
        if !left
            .is_some_and(|it| !it.is_disjoint(&old.places) || old.places.contains(&ANY_SHARD[..]))
        {
            return Ok(None);
        }
        if marking.is_none() {
            return construct(format!(
                "moving a value of vindex {} to a row with a keyspace id shorter than 8 bytes, in one transaction over several \
                 replica sets; delete the old row, commit, and insert the new one",
                old.vindex
            ));
        }
        // Some entries may be orphans of other transactions. They too now point to any shard, so clean them up.
        self.all
            .extend((!self.all.contains(old)).then(|| old.clone()));
        Ok(marking)
    }

    /// Records that the transaction has committed, so that no session sees its removed rows any more.
    pub fn commit(&mut self) {
        self.places.clear();
    }

    pub fn into_entries(self) -> Vec<Entries> {
        self.all
    }
}
