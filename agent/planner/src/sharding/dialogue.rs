//! What is asked while a statement is planned. The same text is planned again with every answer, so that the n-th question has to be the
//! same each time, and the n-th answer belongs to it.

use std::cell::{Cell, RefCell};

use super::{Answer, Query, Question, Refusal};

/// So many rows may answer one question: they are held by the router.
pub const ROWS_ASKED_MAX: usize = 100_000;

/// What other steps see to, so that a text of the planner's own need not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Settled {
    /// The rows lie in the right shards when their keys have changed.
    pub places: bool,
    /// The tables of lookup vindexes.
    pub lookups: bool,
    /// Expressions are computed as often as they should be.
    pub values: bool,
    /// No other row is in the way of those that are inserted, unless in their own shard.
    pub conflicts: bool,
}

impl Settled {
    pub fn with(self, other: Settled) -> Self {
        Settled {
            places: self.places || other.places,
            lookups: self.lookups || other.lookups,
            values: self.values || other.values,
            conflicts: self.conflicts || other.conflicts,
        }
    }
}

pub struct Dialogue<'a> {
    answers: &'a [Answer],
    /// In their order.
    asked: RefCell<Vec<Question>>,
    /// The first that has no answer.
    open: RefCell<Option<Question>>,
    /// See [`super::Plan::insert_id`].
    pub insert_id: Cell<Option<u64>>,
}

impl<'a> Dialogue<'a> {
    pub fn new(answers: &'a [Answer]) -> Self {
        Dialogue {
            answers,
            asked: RefCell::default(),
            open: RefCell::default(),
            insert_id: Cell::default(),
        }
    }

    pub fn open(&self) -> Option<Question> {
        self.open.take()
    }

    /// Asks for what the catalog lacks.
    pub fn learn(&self, question: Question) -> Refusal {
        self.open.borrow_mut().get_or_insert(question);
        Refusal::Unanswered
    }

    fn ask(&self, question: Question, repeats: bool) -> Result<&'a Answer, Refusal> {
        let mut asked = self.asked.borrow_mut();
        let known = asked.iter().position(|it| repeats && *it == question);
        let index = known.unwrap_or_else(|| {
            asked.push(question.clone());
            asked.len() - 1
        });
        match self.answers.get(index) {
            Some(answer) => Ok(answer),
            None => Err(self.learn(question)),
        }
    }

    /// The rows of a query, each value as a literal. What was asked before is not asked again.
    pub fn rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Rows(query), true)?)
    }

    /// The same of the table of a consistent lookup.
    pub fn lookup_rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Lookup(query), true)?)
    }

    /// The same of a query that answers otherwise each time, as `SELECT UUID()` does.
    pub fn new_rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Rows(query), false)?)
    }

    fn rows_of(&self, answer: &'a Answer) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        match answer {
            Answer::Rows(rows) if rows.len() > ROWS_ASKED_MAX => Err(Refusal::TooManyAnswers),
            Answer::Rows(rows) => Ok(rows),
            Answer::Numbers(_) => Err(Refusal::Confused),
        }
    }

    /// The first of so many numbers.
    pub fn numbers(&self, keyspace: &str, sequence: &[u8], count: u64) -> Result<u64, Refusal> {
        let question = Question::Numbers {
            keyspace: keyspace.to_owned(),
            sequence: sequence.to_vec(),
            count,
        };
        match self.ask(question, false)? {
            Answer::Numbers(first) => Ok(*first),
            Answer::Rows(_) => Err(Refusal::Confused),
        }
    }
}
