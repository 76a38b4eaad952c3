//! The planner's output: SQL for servers, the steps that order it, and the questions that must be answered first.

pub mod answer_key;
mod details;
pub mod encoding;
pub mod entries;
pub mod key_hint;
pub mod key_steps;
pub mod merged;
pub mod moves;
pub mod probe;
pub mod query;
mod question;
pub mod shipment;
pub mod types;

use vt_sql::splice::Text;

use self::entries::Entries;
use self::key_steps::{Cascade, SkippableRow, UniqueCheck};
use self::merged::Merged;
use self::moves::MovingRows;
use self::query::Query;
pub use self::question::{Answer, Answers, Question};
use self::shipment::{NO_ROWS, Shipment};
use crate::sharding::catalog::column::Column;
pub use crate::sharding::catalog::sequence::NewIds;
use crate::sharding::catalog::sequence::Sequence;
use crate::sharding::refusal::Refusal;

/// Ends a derived table. The LIMIT stops MySQL from pushing outer conditions into it, which can change their meaning: a
/// 0 is then no date, and a number cast to text has another collation.
pub(crate) const DERIVED_END: &[u8] = b" LIMIT 18446744073709551615)";

/// One SQL statement for one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The replica set, as [`super::Shard::set`] numbers it.
    pub set: usize,
    /// The default schema for unqualified names.
    pub schema: String,
    pub text: Text,
}

impl Part {
    pub fn new(set: usize, schema: String, sql: impl Into<Vec<u8>>) -> Self {
        let text = Text::from(sql);
        Part { set, schema, text }
    }

    /// Whether a derived table may replace a real one, so that the result's column metadata lacks the original table.
    pub fn has_derived_tables(&self) -> bool {
        let bytes = &self.text.bytes;
        bytes.windows(DERIVED_END.len()).any(|it| it == DERIVED_END)
    }

    /// The final SQL, with the rows fetched from other servers filled in. `fetched` is indexed by fetch.
    pub fn sql(&self, fetched: &[Vec<u8>]) -> Vec<u8> {
        let mut sql = Vec::with_capacity(self.text.bytes.len());
        let mut at = 0;
        for hole in &self.text.holes {
            sql.extend_from_slice(&self.text.bytes[at..hole.at]);
            at = hole.at;
            sql.extend_from_slice(fetched.get(hole.fetch).map_or(NO_ROWS, Vec::as_slice));
        }
        sql.extend_from_slice(&self.text.bytes[at..]);
        sql
    }
}

/// Rows of a table that another server needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    pub table: String,
    pub part: Part,
    /// Whether the rows are join keys for the planner, and are not sent to a server.
    pub is_probe: bool,
    columns: Vec<Column>,
    /// Whether the query selects stored columns as [`encoding::select`] does.
    is_of_stored: bool,
}

impl Fetch {
    pub(crate) fn new(table: &[u8], columns: &[&Column], part: Part) -> Self {
        Fetch {
            table: String::from_utf8_lossy(table).into_owned(),
            part,
            is_probe: false,
            is_of_stored: false,
            columns: columns.iter().copied().cloned().collect(),
        }
    }

    /// A fetch whose query selects stored columns as [`encoding::select`] does.
    pub(crate) fn of_stored(table: &[u8], columns: &[&Column], part: Part) -> Self {
        Fetch {
            is_of_stored: true,
            ..Fetch::new(table, columns, part)
        }
    }

    /// The number of columns that the fetch returns.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// The name of a DATE, DATETIME or TIMESTAMP column of the fetched rows, if there is one.
    pub fn date_column(&self) -> Option<&str> {
        let mut dates = self.columns.iter().filter(|it| it.is_date());
        dates.next().map(|it| it.name.as_str())
    }

    /// An empty `Shipment` that collects this fetch's rows.
    pub fn shipment(&self) -> Shipment<'_> {
        let mut shipment = Shipment::new(&self.columns);
        shipment.is_of_stored = self.is_of_stored;
        shipment
    }
}

/// Where and how a statement runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// The statement names no table of a keyspace, so any server can run it.
    Anywhere,
    /// One statement runs on one server, and its result goes to the client.
    One(Part),
    /// The rows of all parts go to the client, in any order.
    Appended(Vec<Part>),
    /// The router merges the parts' rows in order, and applies the LIMIT.
    Merged(Merged),
    /// The parts run in turn in one transaction, and their affected rows are added up.
    Each(Vec<Part>),
    /// The steps run in turn in one transaction, until one fails. There are none if no row matches.
    Steps(Vec<WriteStep>),
    /// The caller must answer this question, and then plan the same statement again.
    Ask(Question),
}

impl Route {
    /// The parts whose results go to the client. A write of several steps has none.
    pub fn parts(&self) -> &[Part] {
        match self {
            Route::One(part) => std::slice::from_ref(part),
            Route::Appended(parts) => parts,
            Route::Merged(order) => &order.parts,
            _ => &[],
        }
    }

    /// Whether a concurrent insert may make the route fail, with [`Refusal::Overtaken`] or a duplicate key error.
    pub fn may_be_overtaken(&self) -> bool {
        matches!(self, Route::Steps(steps) if steps.iter().any(|it| it.inserts_one))
    }

    /// The value of `FOUND_ROWS()` after `read` rows were read.
    pub fn found_rows(&self, read: u64) -> u64 {
        match self {
            Route::Merged(order) => order.found_rows(read),
            _ => read,
        }
    }

    /// The steps of a write. Fails for a route that returns rows or names no server.
    pub fn into_steps(self) -> Result<Vec<WriteStep>, Refusal> {
        let parts = match self {
            Route::Steps(steps) => return Ok(steps),
            Route::One(part) => vec![part],
            Route::Each(parts) => parts,
            Route::Anywhere | Route::Appended(_) | Route::Merged(_) | Route::Ask(_) => {
                return Err(Refusal::Confused);
            }
        };
        let step = |part| WriteStep::new(StepKind::Part(part), true);
        Ok(parts.into_iter().map(step).collect())
    }

    /// All parts of the route, including those in steps.
    pub fn parts_mut(&mut self) -> Vec<&mut Part> {
        match self {
            Route::Anywhere | Route::Ask(_) => Vec::new(),
            Route::One(part) => vec![part],
            Route::Appended(parts) | Route::Each(parts) => parts.iter_mut().collect(),
            Route::Merged(order) => order.parts.iter_mut().collect(),
            Route::Steps(steps) => steps
                .iter_mut()
                .flat_map(|step| match &mut step.what {
                    StepKind::Part(part) => std::slice::from_mut(part),
                    StepKind::Copies(parts) => parts,
                    _ => &mut [],
                })
                .collect(),
        }
    }
}

/// One step of a write that needs several statements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteStep {
    pub what: StepKind,
    /// Whether the rows that this step changes count as the client's affected rows.
    pub counts: bool,
    /// Whether each changed row counts twice, because this UPDATE replaces ON DUPLICATE KEY UPDATE.
    pub twice: bool,
    /// Whether the step inserts one row, and was planned assuming that no row conflicts with it. See
    /// [`Refusal::Overtaken`].
    pub inserts_one: bool,
    /// Whether the step is an INSERT that only validates its row and fires its triggers, and then meets a duplicate.
    pub meets_duplicate: bool,
    /// Whether the step is an INSERT IGNORE of one row, and the later steps are left out if MySQL skips that row.
    pub may_be_skipped: bool,
    /// Whether the step inserts one row that may conflict in a key whose values only the server knows. The planner
    /// could not follow what MySQL then does to the other row, so the statement is refused.
    pub must_insert: bool,
    /// For the UPDATE that replaces an upsert: the id of its row, which MySQL reports if the row changes.
    pub insert_id: Option<u64>,
    /// For a write to a lookup table: the owner's unique key, as `table.key`, which error 1062 is to name.
    pub key_name: Option<String>,
}

impl WriteStep {
    pub fn new(what: StepKind, counts: bool) -> Self {
        WriteStep {
            what,
            counts,
            twice: false,
            inserts_one: false,
            meets_duplicate: false,
            may_be_skipped: false,
            must_insert: false,
            insert_id: None,
            key_name: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepKind {
    Part(Part),
    /// A statement to plan like a client's, after the earlier steps. It may name keyspaces that the client's does not.
    Statement(Vec<u8>),
    /// Like `Statement`, but a row that breaks a key is undone and skipped.
    Skippable(Box<SkippableRow>),
    /// A statement on a consistent lookup's table, planned late and run in a transaction that commits first.
    Lookup(Vec<u8>),
    /// Lookup entries to delete after the commit: see [`super::Leftovers`].
    Leave(Entries),
    /// The values of the `old` lookup entries now belong to other rows. If they changed rows within this transaction,
    /// the UPDATE `marking` runs in the lookup's transaction and points them to any shard.
    TakeOver {
        old: Entries,
        marking: Option<Vec<u8>>,
    },
    /// Raise the sequence above the ids that earlier steps stored in this table, which the planner does not know.
    RaiseSequence {
        sequence: Sequence,
        keyspace: String,
        table: Vec<u8>,
    },
    /// The transaction has moved rows between shards, which it must make known when it commits.
    Moved(MovingRows),
    /// The same write in each copy of a reference table, where no lock keeps their rows alike. It fails with
    /// [`Refusal::CopiesDiffer`] unless all find as many rows as the first, whose rows count.
    Copies(Vec<Part>),
    Unique(Box<UniqueCheck>),
    Cascade(Cascade),
    /// Fail with this error if the query returns a row.
    Forbid(Box<(Query, Refusal)>),
    /// Run this query only for its locks.
    Lock(Box<Query>),
    Fail(Refusal),
    /// Report this error as a warning, as MySQL does for a row that IGNORE skips.
    Warn(Refusal),
}

/// A statement's route, with the rows that must be fetched before it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The fetches for all parts and steps. They are read before the first part runs.
    pub fetches: Vec<Fetch>,
    pub route: Route,
    pub new_ids: Option<NewIds>,
    /// Whether this is an INSERT in which every row already has its id, so that MySQL generates none.
    pub has_sequence: bool,
    /// Whether this is a write that may store the current time.
    pub reads_clock: bool,
    /// Whether a foreign key relies on rows that the write only locks. Their servers must then confirm the commit too.
    pub relies_on_locks: bool,
    /// Whether only its locks on gaps keep rows from moving to a replica set that the statement has searched already.
    pub relies_on_gaps: bool,
    /// Whether the write has met `sql_safe_updates` as a whole, so that its steps must not be held to that.
    pub is_safe_update: bool,
    /// The AUTO_INCREMENT value of the last row of an INSERT into several shards. MySQL reports it if it generates none.
    pub last_row_id: Option<u64>,
    pub scatter: Scatter,
    /// Set if the query joins only a table's first rows, or relies on a lookup, and so is correct only if it returns this many
    /// rows. Otherwise it is planned again, with the actual count in [`Answers::returned`].
    pub rows_expected: Option<u64>,
    /// If `rows_expected` is set: the answers to the planner's questions, kept for planning the query again.
    pub answers: Answers,
    /// The passes that rewrote or planned the statement, or queried a server for it. Each is named once.
    pub passes: Vec<&'static str>,
}

impl Plan {
    /// If the plan is only correct with a certain row count, returns its single statement and that count.
    pub fn uncertain(&self) -> Result<Option<(&Part, u64)>, Refusal> {
        let Some(expected) = self.rows_expected else {
            return Ok(None);
        };
        match (&self.route, self.route.parts()) {
            (Route::Merged(order), _) if order.page.is_some() || order.has_sort_key() => {
                Err(Refusal::Confused)
            }
            (_, [part]) => Ok(Some((part, expected))),
            _ => Err(Refusal::Confused),
        }
    }

    /// A plan that consists only of a route.
    pub fn of(route: Route) -> Self {
        Plan {
            fetches: Vec::new(),
            route,
            new_ids: None,
            has_sequence: false,
            reads_clock: false,
            relies_on_locks: false,
            relies_on_gaps: false,
            is_safe_update: false,
            last_row_id: None,
            scatter: Scatter::default(),
            rows_expected: None,
            answers: Answers::default(),
            passes: Vec::new(),
        }
    }
}

/// How widely a statement reads or changes rows, for the router's statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scatter {
    pub shards: usize,
    /// Advice on how the statement could avoid querying all shards.
    pub advice: Option<String>,
    /// Whether a condition has chosen the shards of a table, or a table is not in all shards.
    pub is_narrowed: bool,
}
