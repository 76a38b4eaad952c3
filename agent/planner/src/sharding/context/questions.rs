//! Asks the planner's questions, and finds their answers. The statement is planned again after each answer.

use std::cell::{Cell, RefCell};

use super::guards::Guards;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::sequence::Sequence;
use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::plan::Part;
use crate::sharding::plan::moves::MovingRows;
use crate::sharding::plan::probe::{Estimate, Explain, Probe};
use crate::sharding::plan::query::Query;
use crate::sharding::plan::types::TypeProbe;
use crate::sharding::plan::{Answer, Answers, NewIds, Question, Scatter, WriteStep};

use crate::sharding::refusal::Refusal;

pub struct QuestionLog<'a> {
    answers: &'a Answers,
    /// For each question in `answers`, how many of its answers this run of the planner has used.
    used: Vec<Cell<usize>>,
    /// How many row counts of earlier attempts ([`Answers::returned`]) this run of the planner has used.
    attempts: Cell<usize>,
    count: Cell<usize>,
    /// The first question that has no answer yet.
    open: RefCell<Option<Question>>,
    /// The names of the passes that acted. Like the next seven fields, it is copied to [`crate::sharding::Plan`].
    pub passes: RefCell<Vec<&'static str>>,
    pub new_ids: RefCell<Option<NewIds>>,
    pub has_sequence: Cell<bool>,
    pub reads_clock: Cell<bool>,
    pub relies_on_locks: Cell<bool>,
    pub relies_on_gaps: Cell<bool>,
    pub is_safe_update: Cell<bool>,
    pub last_row_id: Cell<Option<u64>>,
    /// Whether the write's own statements run with `foreign_key_checks` off.
    pub skips_key_checks: Cell<bool>,
    /// The value of `foreign_key_checks` in a hint of the statement before its rewrites.
    pub key_checks_hint: Cell<Option<bool>>,
    /// Whether the write must be refused if its row meets another; see [`WriteStep::must_insert`].
    pub must_insert: Cell<bool>,
    /// The checks of an INSERT's keys, which run before `last_steps`.
    pub key_steps: RefCell<Vec<WriteStep>>,
    /// Steps to append to the write's plan, whatever that plan is.
    pub last_steps: RefCell<Vec<WriteStep>>,
    /// Set if the plan is only correct when it returns this many rows; see [`crate::sharding::Plan::rows_expected`].
    pub rows_expected: Cell<Option<u64>>,
    /// The scatter statistics of the client's original statement, which is routed first.
    pub scatter: RefCell<Option<Scatter>>,
    pub guards: Guards,
}

impl<'a> QuestionLog<'a> {
    pub fn new(answers: &'a Answers) -> Self {
        QuestionLog {
            answers,
            used: vec![Cell::new(0); answers.question_count()],
            attempts: Cell::default(),
            count: Cell::default(),
            passes: RefCell::default(),
            open: RefCell::default(),
            new_ids: RefCell::default(),
            has_sequence: Cell::default(),
            reads_clock: Cell::default(),
            relies_on_locks: Cell::default(),
            relies_on_gaps: Cell::default(),
            is_safe_update: Cell::default(),
            last_row_id: Cell::default(),
            skips_key_checks: Cell::default(),
            key_checks_hint: Cell::default(),
            must_insert: Cell::default(),
            key_steps: RefCell::default(),
            last_steps: RefCell::default(),
            rows_expected: Cell::default(),
            scatter: RefCell::default(),
            guards: Guards::default(),
        }
    }

    pub fn open(&self) -> Option<Question> {
        self.open.take()
    }

    /// Records a question for information that the catalog lacks, and returns the error that stops planning.
    pub fn learn(&self, question: Question) -> Refusal {
        self.open.borrow_mut().get_or_insert(question);
        Refusal::Unanswered
    }

    /// How many questions this run of the planner has asked, not counting those for table definitions.
    pub fn count(&self) -> usize {
        self.count.get()
    }

    /// Counts as a question: a pass has left the statement's text as it is, but has changed its plan.
    pub fn note_effect(&self) {
        self.count.update(|it| it + 1);
    }

    pub fn note_pass(&self, name: &'static str) {
        let mut passes = self.passes.borrow_mut();
        if !passes.contains(&name) {
            passes.push(name);
        }
    }

    /// Looks up a question's answer. With `repeats` the first answer is reused; otherwise each call needs a new one.
    fn ask(&self, question: Question, repeats: bool) -> Result<&'a Answer, Refusal> {
        self.count.update(|it| it + 1);
        let found = self.answers.find(&question).and_then(|(index, answers)| {
            let used = &self.used[index];
            let next = if repeats { 0 } else { used.get() };
            used.update(|it| it.max(next + 1));
            answers.get(next)
        });
        found.ok_or_else(|| self.learn(question))
    }

    /// The types of the expressions that a probe asks about.
    pub fn types(&self, probe: TypeProbe) -> Result<&'a [Option<Column>], Refusal> {
        match self.ask(Question::Types(probe), true)? {
            Answer::Types(types) => Ok(types),
            _ => Err(Refusal::Confused),
        }
    }

    /// The rows of a query, each value as a literal. A repeated query reuses the earlier answer.
    pub fn rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Rows(query), true)?)
    }

    /// Like `rows`, for a query of a consistent lookup's table.
    pub fn lookup_rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Lookup(query), true)?)
    }

    pub fn lock_lookup(&self, statements: Vec<Vec<u8>>) -> Result<(), Refusal> {
        self.ask(Question::LockLookup(statements), true).map(drop)
    }

    /// Like `rows`, but never reuses an answer. For queries such as `SELECT UUID()`.
    pub fn new_rows(&self, query: Query) -> Result<&'a [Vec<Vec<u8>>], Refusal> {
        self.rows_of(self.ask(Question::Rows(query), false)?)
    }

    /// The answer to an optional query, for which the planner has a fallback.
    pub fn attempt(&self, query: Query) -> Result<&'a Answer, Refusal> {
        self.ask(Question::Attempt(query), true)
    }

    /// Like `attempt`, but reads the latest rows, committed or not.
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

    pub fn watch_moves(&self, rows: MovingRows) -> Result<(), Refusal> {
        self.ask(Question::WatchMoves(rows), true).map(drop)
    }

    pub fn is_safe(&self, part: Part) -> Result<bool, Refusal> {
        Ok(*self.ask(Question::Trial(part), true)? == Answer::Nothing)
    }

    /// Makes all later reads of the statement use one snapshot.
    pub fn snapshot(&self) -> Result<(), Refusal> {
        self.guards.has_snapshot.set(true);
        self.ask(Question::Snapshot, true).map(drop)
    }

    /// The join keys that a probe returns. `None` if its rows cannot be used as keys.
    pub fn probe(&self, probe: Probe) -> Result<Option<&'a [Vec<Vec<u8>>]>, Refusal> {
        if probe.fetches.is_empty() {
            return Ok(Some(&[]));
        }
        self.guards.has_snapshot.set(true);
        match self.ask(Question::Probe(probe), true)? {
            Answer::Rows(rows) => Ok(Some(rows)),
            Answer::Nothing => Ok(None),
            _ => Err(Refusal::Confused),
        }
    }

    pub fn estimates(&self, explain: Explain) -> Result<&'a [Estimate], Refusal> {
        match self.ask(Question::Estimates(explain), true)? {
            Answer::Estimates(all) => Ok(all),
            _ => Err(Refusal::Confused),
        }
    }

    /// The row count of an earlier run of a plan that is only correct with `expected` rows. `None` if not run yet.
    pub fn rows_returned(&self, expected: u64) -> Option<u64> {
        let returned = self.answers.returned.get(self.attempts.get()).copied();
        match returned {
            Some(_) => self.attempts.update(|it| it + 1),
            None => self.rows_expected.set(Some(expected)),
        }
        returned
    }

    /// Takes `count` consecutive numbers from a sequence, and returns the first.
    pub fn numbers(&self, sequence: Sequence, count: u64) -> Result<u64, Refusal> {
        let question = Question::Numbers { sequence, count };
        match self.ask(question, false)? {
            Answer::Numbers(first) => Ok(*first),
            _ => Err(Refusal::Confused),
        }
    }
}
