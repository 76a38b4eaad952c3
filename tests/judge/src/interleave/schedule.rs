//! A schedule: the statements of two or three sessions, in the order in which they are sent.

use std::fmt;

use super::tables::Table;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Level {
    pub fn name(self) -> &'static str {
        match self {
            Level::ReadUncommitted => "READ-UNCOMMITTED",
            Level::ReadCommitted => "READ-COMMITTED",
            Level::RepeatableRead => "REPEATABLE-READ",
            Level::Serializable => "SERIALIZABLE",
        }
    }
}

#[derive(Clone, Copy)]
pub struct Session {
    pub level: Level,
    pub is_autocommit: bool,
    pub has_safe_updates: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// BEGIN or SAVEPOINT, which no other session can notice.
    Private,
    /// It opens a snapshot, or ends a transaction or a part of it.
    Border,
    Read,
    Write,
}

#[derive(Clone)]
pub struct Step {
    pub session: usize,
    pub kind: Kind,
    pub sql: String,
    /// Whether it may read rows without locking them.
    pub has_plain_read: bool,
    pub scans: Vec<Scan>,
}

/// A statement's search of one table.
#[derive(Clone)]
pub struct Scan {
    pub table: &'static Table,
    /// The part of its condition that reads no other table.
    pub condition: String,
    /// The place in the statement where that condition can be extended.
    pub end: usize,
}

impl Scan {
    /// What makes it pass over the row with this key.
    pub fn without(&self, key: u32) -> String {
        format!(" AND {}.{} + 0 <> {key}", self.table.name, self.table.key())
    }

    /// The same for the rows with this key that are yet to get their ids. Such a table has several rows with one key.
    pub fn without_later(&self, key: u32, last_id: i64) -> String {
        format!(
            " AND ({0}.k + 0 <> {key} OR {0}.id + 0 <= {last_id})",
            self.table.name
        )
    }
}

impl Step {
    /// A step that reads no rows.
    pub fn new(session: usize, kind: Kind, sql: String) -> Self {
        Step {
            has_plain_read: false,
            scans: Vec::new(),
            session,
            kind,
            sql,
        }
    }
}

#[derive(Clone)]
pub struct Schedule {
    pub tables: &'static [Table],
    pub sessions: Vec<Session>,
    /// The last step of each session ends its transaction.
    pub steps: Vec<Step>,
}

impl Schedule {
    /// Whether the step may see the changes that a waiting statement has made so far. No order of rows is promised for
    /// those.
    pub fn reads_dirty(&self, step: &Step) -> bool {
        step.has_plain_read && self.sessions[step.session].level == Level::ReadUncommitted
    }

    pub fn lacks_gaps(&self, step: &Step) -> bool {
        self.sessions[step.session].level <= Level::ReadCommitted
    }

    /// The schedules with one session or one step less.
    pub fn smaller(&self) -> Vec<Schedule> {
        let without = |is_dropped: &dyn Fn(usize, &Step) -> bool| {
            let steps = self.steps.iter().enumerate();
            let kept = steps.filter(|(at, step)| !is_dropped(*at, step));
            Schedule {
                steps: kept.map(|it| it.1.clone()).collect(),
                ..self.clone()
            }
        };
        let is_last = |at: usize| {
            let mut later = self.steps[at + 1..].iter();
            later.all(|it| it.session != self.steps[at].session)
        };
        let sessions = (0..self.sessions.len()).map(|it| without(&|_, step| step.session == it));
        let steps = (0..self.steps.len()).filter(|it| !is_last(*it));
        let all = sessions.chain(steps.map(|it| without(&|at, _| at == it)));
        all.filter(|it| it.steps.len() < self.steps.len()).collect()
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (level, autocommit) = (self.level.name(), u8::from(self.is_autocommit));
        write!(
            f,
            "SET SESSION transaction_isolation = '{level}', autocommit = {autocommit}, sql_safe_updates = {}",
            u8::from(self.has_safe_updates)
        )
    }
}
