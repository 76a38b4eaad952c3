//! The questions that the planner asks before it can finish a plan, and the caller's answers to them.

use super::Part;
use super::moves::MovingRows;
use super::probe::{Estimate, Explain, Probe};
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
    /// A table's view definition, triggers and stray rows ([`crate::sharding::Details`]), for the catalog.
    Details { keyspace: String, table: Vec<u8> },
    /// Raise the sequence above an id that the client has chosen, and record that in the catalog.
    RaiseSequence { sequence: Sequence, id: u64 },
    /// The types of expressions whose values go to another server.
    Types(TypeProbe),
    /// Take `count` consecutive numbers from a sequence.
    Numbers { sequence: Sequence, count: u64 },
    /// The rows of a query, in the statement's own transaction; [`crate::sharding::ROWS_ASKED_MAX`] at most.
    Rows(Query),
    /// The rows of a query, read in the separate transaction for consistent lookup tables.
    Lookup(Query),
    /// Statements for the lookup transaction that lock a value of a lookup table, and together change nothing.
    LockLookup(Vec<Vec<u8>>),
    /// The statement is about to lock rows in several shards, and is only right if no such row moves until it ends.
    WatchMoves(MovingRows),
    /// Run a write that changes no row. It is [`Answer::Unusable`] if `sql_safe_updates` forbids it.
    Trial(Part),
    /// Make all further reads of the statement use one snapshot on each replica set.
    Snapshot,
    /// Read a table's join keys. This implies [`Question::Snapshot`].
    Probe(Probe),
    /// Run an EXPLAIN to get row estimates.
    Estimates(Explain),
    /// The rows of an optional query: the planner has another plan if the result is too large or the query fails.
    Attempt(Query),
    /// Like `Attempt`, on a separate READ UNCOMMITTED connection. It sees the latest rows, even the client's changes,
    /// without locking them or starting the client's snapshot. It begins the client's transaction, for later locks.
    Uncommitted(Query),
}

/// The answer to a question of the planner. Table columns and keys are stored in the catalog instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The expressions' types, as [`TypeProbe::types`] returns them.
    Types(Vec<Option<Column>>),
    /// The first of the numbers taken from the sequence.
    Numbers(u64),
    /// The rows of a query, with each value as an SQL literal.
    Rows(Vec<Vec<Vec<u8>>>),
    Estimates(Vec<Estimate>),
    /// No data: a snapshot or lock was taken, or a query for join keys gave too many or had no exact literals.
    Nothing,
    /// An attempted query has more rows than [`Query::rows_max`] or too many bytes, or needs too many rows from other replica sets.
    TooLarge,
    /// An attempted query was refused, or raised warnings, which a write in strict mode would turn into errors.
    Unusable,
}

impl Question {
    /// The table name or the first SQL text that the question is about.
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
            Question::Types(TypeProbe { part, .. })
            | Question::Estimates(Explain { part, .. })
            | Question::Trial(part) => &part.text.bytes,
            Question::LockLookup(statements) => statements.first().map_or(&[], Vec::as_slice),
            Question::Probe(probe) => probe.fetches.first().map_or(&[], |it| &it.part.text.bytes),
            Question::WatchMoves(rows) => &rows.table,
            Question::Snapshot => &[],
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// Questions with their answers, sorted by table or SQL. `SELECT UUID()` gets a new answer each time it is asked.
    entries: Vec<(Question, Vec<Answer>)>,
    /// The actual row count of each earlier plan that returned fewer rows than it needed to be correct.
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

    /// The question's index in `entries`, and its answers.
    pub(crate) fn find(&self, question: &Question) -> Option<(usize, &[Answer])> {
        let index = self.search(question).ok()?;
        Some((index, &self.entries[index].1))
    }

    /// Finds the question's index, or returns `Err` with the index at which to insert it.
    fn search(&self, question: &Question) -> Result<usize, usize> {
        let subject = question.subject();
        let start = self.entries.partition_point(|it| it.0.subject() < subject);
        let rest = self.entries[start..].iter().map(|it| &it.0);
        let mut alike = rest.take_while(|it| it.subject() == subject);
        let found = alike.position(|it| it == question);
        found.map(|it| start + it).ok_or(start)
    }
}
