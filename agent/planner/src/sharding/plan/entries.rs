//! Rows of a consistent lookup table that plan steps refer to, and the list of those to delete
//! after the client's transaction commits.

use std::collections::{BTreeMap, BTreeSet};

use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::refusal::{Refusal, construct};
use crate::splice::qualified;

/// A row of a vindex's table, as literals: the values, then what stands for the id.
pub type Entry = Vec<Vec<u8>>;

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

    /// Carries out [`super::StepKind::TakeOver`]. Were the lookup committed and the rows not, nothing would lead to the old row any more.
    pub fn check(&self, taken: &Entries) -> Result<(), Refusal> {
        let name = (taken.keyspace.clone(), taken.vindex.clone());
        match self.places.get(&name) {
            Some(places) if !places.is_disjoint(&taken.places) => construct(format!(
                "a value of vindex {} that passes to a row with another sharding key within one transaction, over several replica sets; \
                 delete the old row, commit, and insert the new one",
                taken.vindex
            )),
            _ => Ok(()),
        }
    }

    /// The transaction has committed: its rows are gone for everybody.
    pub fn commit(&mut self) {
        self.places.clear();
    }

    pub fn into_entries(self) -> Vec<Entries> {
        self.all
    }
}
