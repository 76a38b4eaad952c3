//! Rows of a consistent lookup table that plan steps refer to, and the list of those to delete
//! after the client's transaction commits.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::splice::qualified;

use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::refusal::{Refusal, construct};

/// A row of a vindex's table, as literals: the values, then what stands for the id.
pub type Entry = Vec<Vec<u8>>;

/// In place of a keyspace id: the row with this value may be in any shard. These are arbitrary bytes, which are no text and no likely number.
pub const ANY_SHARD: [u8; 8] = [0xf7, 0xa1, 0xc3, 0xe5, 0x9b, 0x2d, 0x4c, 0x69];

/// Rows of the table of one vindex.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entries {
    pub vindex: String,
    pub(crate) keyspace: String,
    /// The table that they lead to.
    pub(crate) owner: Vec<u8>,
    pub(crate) rows: Vec<Entry>,
    pub(crate) places: BTreeSet<Vec<u8>>,
}

impl Entries {
    /// A query that names their owner.
    pub fn owner_query(&self) -> Vec<u8> {
        [b"TABLE ", &qualified(&self.keyspace, &self.owner)[..]].concat()
    }

    pub fn keyspace(&self) -> &str {
        &self.keyspace
    }
}

/// What a transaction has left to be deleted after its commit.
#[derive(Debug, Default)]
pub struct Leftovers {
    all: Vec<Entries>,
    count: usize,
    /// By keyspace and vindex: where rows are gone for this transaction alone.
    places: BTreeMap<(String, String), BTreeSet<Vec<u8>>>,
}

impl Leftovers {
    /// Carries out [`super::StepKind::Leave`].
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

    /// For [`super::StepKind::TakeOver`]: returns `marking` if it has to run, because other sessions still see a row with one of the old
    /// entries' values. Were the lookup committed and the rows not, nothing would lead to that row any more.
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
        // Some may be orphans of other transactions, and are marked too.
        self.all
            .extend((!self.all.contains(old)).then(|| old.clone()));
        Ok(marking)
    }

    /// The transaction has committed: its rows are gone for everybody.
    pub fn commit(&mut self) {
        self.places.clear();
    }

    pub fn into_entries(self) -> Vec<Entries> {
        self.all
    }
}
