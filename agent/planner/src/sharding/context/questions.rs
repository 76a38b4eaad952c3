//! Matches the planner's questions with the caller's answers, by position. The statement is planned
//! again after each answer, so it must ask the same questions in the same order each time.

use std::cell::{Cell, RefCell};

use crate::sharding::catalog::column::Column;
use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::plan::query::Query;
use crate::sharding::plan::types::TypeProbe;
use crate::sharding::plan::{Answer, Question, Scatter};
use crate::sharding::refusal::Refusal;

pub struct QuestionLog<'a> {
    answers: &'a [Answer],
    /// In their order.
    asked: RefCell<Vec<Question>>,
    /// The first that has no answer.
    open: RefCell<Option<Question>>,
    /// See [`crate::sharding::Plan::insert_id`].
    pub insert_id: Cell<Option<u64>>,
    /// Of the client's own text, which is routed first.
    pub scatter: RefCell<Option<Scatter>>,
}

impl<'a> QuestionLog<'a> {
    pub fn new(answers: &'a [Answer]) -> Self {
        QuestionLog {
            answers,
            asked: RefCell::default(),
            open: RefCell::default(),
            insert_id: Cell::default(),
            scatter: RefCell::default(),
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

    /// The types of the expressions that a probe asks about.
    pub fn types(&self, probe: TypeProbe) -> Result<&'a [Option<Column>], Refusal> {
        match self.ask(Question::Types(probe), true)? {
            Answer::Types(types) => Ok(types),
            _ => Err(Refusal::Confused),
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
            _ => Err(Refusal::Confused),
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
            _ => Err(Refusal::Confused),
        }
    }
}
