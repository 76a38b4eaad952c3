//! Matches the planner's questions with the caller's answers, by position. The statement is planned
//! again after each answer, so it must ask the same questions in the same order each time.

use std::cell::{Cell, RefCell};

use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::sequence::Sequence;
use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::plan::probe::{Estimate, Probe};
use crate::sharding::plan::query::Query;
use crate::sharding::plan::types::TypeProbe;
use crate::sharding::plan::{Answer, NewIds, Part, Question, Scatter, Step};

use crate::sharding::refusal::Refusal;

pub struct QuestionLog<'a> {
    answers: &'a [Answer],
    /// In their order. None stands for an attempt that returned too few rows.
    asked: RefCell<Vec<Option<Question>>>,
    /// The first that has no answer.
    open: RefCell<Option<Question>>,
    /// This and the next two become the fields of [`crate::sharding::Plan`] with the same names.
    pub new_ids: RefCell<Option<NewIds>>,
    pub has_sequence: Cell<bool>,
    pub reads_clock: Cell<bool>,
    /// Steps that follow those of the write, whichever these are.
    pub last_steps: RefCell<Vec<Step>>,
    /// See [`crate::sharding::Plan::rows_expected`].
    pub rows_expected: Cell<Option<u64>>,
    /// Of the client's own text, which is routed first.
    pub scatter: RefCell<Option<Scatter>>,
}

impl<'a> QuestionLog<'a> {
    pub fn new(answers: &'a [Answer]) -> Self {
        QuestionLog {
            answers,
            asked: RefCell::default(),
            open: RefCell::default(),
            new_ids: RefCell::default(),
            has_sequence: Cell::default(),
            reads_clock: Cell::default(),
            last_steps: RefCell::default(),
            rows_expected: Cell::default(),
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
        let known = asked
            .iter()
            .position(|it| repeats && it.as_ref() == Some(&question));
        let index = known.unwrap_or_else(|| {
            asked.push(Some(question.clone()));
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

    pub fn lock_lookup(&self, statements: Vec<Vec<u8>>) -> Result<(), Refusal> {
        self.ask(Question::LockLookup(statements), true).map(drop)
    }

    /// The rows of a query that answers otherwise each time, as `SELECT UUID()` does.
    pub fn new_rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Rows(query), false)?)
    }

    /// The answer to a query that the planner can do without.
    pub fn attempt(&self, query: Query) -> Result<&'a Answer, Refusal> {
        self.ask(Question::Attempt(query), true)
    }

    /// The same for the latest rows, committed or not.
    pub fn uncommitted(&self, query: Query) -> Result<&'a Answer, Refusal> {
        self.ask(Question::Uncommitted(query), true)
    }

    fn rows_of(&self, answer: &'a Answer) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        match answer {
            Answer::Rows(rows) if rows.len() > ROWS_ASKED_MAX => Err(Refusal::TooManyAnswers),
            Answer::Rows(rows) => Ok(rows),
            _ => Err(Refusal::Confused),
        }
    }

    /// Has all later reads of the statement see one snapshot.
    pub fn snapshot(&self) -> Result<(), Refusal> {
        self.ask(Question::Snapshot, true).map(drop)
    }

    /// None: the rows cannot be used as keys.
    pub fn probe(&self, probe: Probe) -> Result<Option<&'a [Vec<Vec<u8>>]>, Refusal> {
        if probe.fetches.is_empty() {
            return Ok(Some(&[]));
        }
        match self.ask(Question::Probe(probe), true)? {
            Answer::Rows(rows) => Ok(Some(rows)),
            Answer::Nothing => Ok(None),
            _ => Err(Refusal::Confused),
        }
    }

    pub fn estimates(&self, explain: Part) -> Result<&'a [Estimate], Refusal> {
        match self.ask(Question::Estimates(explain), true)? {
            Answer::Estimates(all) => Ok(all),
            _ => Err(Refusal::Confused),
        }
    }

    /// For a plan that is right only if it returns `expected` rows: how many it has returned. None: it has not run yet.
    pub fn rows_returned(&self, expected: u64) -> Option<u64> {
        let mut asked = self.asked.borrow_mut();
        // Whatever was asked for the plan's text is not asked again.
        let rest = self.answers.get(asked.len()..).unwrap_or_default();
        let returned = rest.iter().enumerate().find_map(|(at, it)| match it {
            Answer::Returned(rows) => Some((at, *rows)),
            _ => None,
        });
        match returned {
            Some((at, _)) => asked.extend(std::iter::repeat_n(None, at + 1)),
            None => self.rows_expected.set(Some(expected)),
        }
        returned.map(|it| it.1)
    }

    /// The first of so many numbers.
    pub fn numbers(&self, sequence: Sequence, count: u64) -> Result<u64, Refusal> {
        let question = Question::Numbers { sequence, count };
        match self.ask(question, false)? {
            Answer::Numbers(first) => Ok(*first),
            _ => Err(Refusal::Confused),
        }
    }
}
