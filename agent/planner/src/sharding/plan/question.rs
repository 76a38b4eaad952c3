//! What the planner has to know before it can finish a plan, and what the caller has found out.

use super::Part;
use super::probe::{Estimate, Probe};
use super::query::Query;
use super::types::TypeProbe;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::sequence::Sequence;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// The columns of a table, for the catalog.
    Columns { keyspace: String, table: Vec<u8> },
    /// The keys of a table, for the catalog: [`crate::sharding::Keys::query`] asks for them.
    Keys { keyspace: String, table: Vec<u8> },
    /// The [`crate::sharding::Details`] of a table, for the catalog.
    Details { keyspace: String, table: Vec<u8> },
    /// Raise the sequence above an id that the client has chosen, and record that in the catalog.
    RaiseSequence { sequence: Sequence, id: u64 },
    /// The types of expressions whose values go to another server.
    Types(TypeProbe),
    /// Take `count` consecutive numbers from a sequence.
    Numbers { sequence: Sequence, count: u64 },
    /// The rows of a query, in the statement's own transaction; [`crate::sharding::ROWS_ASKED_MAX`] at most.
    Rows(Query),
    /// The same in the transaction of [`super::StepKind::Lookup`].
    Lookup(Query),
    /// Statements for the lookup transaction that lock a value of a lookup table, and together change nothing.
    LockLookup(Vec<Vec<u8>>),
    /// Make all further reads of the statement use one snapshot on each replica set.
    Snapshot,
    /// Read a table's join keys. This implies [`Question::Snapshot`].
    Probe(Probe),
    /// Run an EXPLAIN to get row estimates.
    Estimates(Part),
    /// The same as [`Question::Rows`], where the planner has another plan if the query is too large or refused.
    Attempt(Query),
    /// Like `Attempt`, on a separate READ UNCOMMITTED connection. It sees the latest rows, even the client's changes,
    /// without locking them or starting the client's snapshot. It begins the client's transaction, for later locks.
    Uncommitted(Query),
}

/// What was found out; columns and keys are in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The expressions' types, as [`TypeProbe::types`] returns them.
    Types(Vec<Option<Column>>),
    /// The first of the numbers taken from the sequence.
    Numbers(u64),
    /// Each as [`crate::sharding::Reading::literals`] writes it.
    Rows(Vec<Vec<Vec<u8>>>),
    Estimates(Vec<Estimate>),
    /// The answer to [`Question::Snapshot`] and [`Question::LockLookup`], and to a probe whose rows are too large or have no exact literals.
    Nothing,
    /// An attempted query has more rows than [`Query::rows_max`] or too many bytes, or needs too many rows from other replica sets.
    TooLarge,
    /// An attempted query was refused, or raised warnings, which a write in strict mode would turn into errors.
    Unusable,
}

impl Question {
    /// The table or the first SQL text that it is about.
    pub(crate) fn subject(&self) -> &[u8] {
        match self {
            Question::Columns { table, .. }
            | Question::Keys { table, .. }
            | Question::Details { table, .. } => table,
            Question::Numbers { sequence, .. } | Question::RaiseSequence { sequence, .. } => {
                &sequence.table
            }
            Question::Rows(query)
            | Question::Attempt(query)
            | Question::Uncommitted(query)
            | Question::Lookup(query) => &query.sql,
            Question::Types(TypeProbe { part, .. }) | Question::Estimates(part) => &part.text.bytes,
            Question::LockLookup(statements) => statements.first().map_or(&[], Vec::as_slice),
            Question::Probe(probe) => probe.fetches.first().map_or(&[], |it| &it.part.text.bytes),
            Question::Snapshot => &[],
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// Sorted by subject. A question such as `SELECT UUID()` has an answer for each time that it was asked.
    entries: Vec<(Question, Vec<Answer>)>,
    /// The number of rows of each plan that has returned fewer than its [`super::Plan::rows_expected`].
    pub returned: Vec<u64>,
}

impl Answers {
    pub fn add(&mut self, question: Question, answer: Answer) {
        match self.search(&question) {
            Ok(index) => self.entries[index].1.push(answer),
            Err(index) => self.entries.insert(index, (question, vec![answer])),
        }
    }

    pub(crate) fn question_count(&self) -> usize {
        self.entries.len()
    }

    /// The question's number among all, and its answers.
    pub(crate) fn find(&self, question: &Question) -> Option<(usize, &[Answer])> {
        let index = self.search(question).ok()?;
        Some((index, &self.entries[index].1))
    }

    /// The error is the index at which the question belongs.
    fn search(&self, question: &Question) -> Result<usize, usize> {
        let subject = question.subject();
        let start = self.entries.partition_point(|it| it.0.subject() < subject);
        let rest = self.entries[start..].iter().map(|it| &it.0);
        let mut alike = rest.take_while(|it| it.subject() == subject);
        let found = alike.position(|it| it == question);
        found.map(|it| start + it).ok_or(start)
    }
}
