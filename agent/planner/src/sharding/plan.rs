//! The planner's output: SQL for servers, the steps that order it, and the questions that must be answered first.

mod details;
pub mod entries;
pub mod merged;
pub mod probe;
pub mod query;
mod question;
pub mod shipment;
pub mod types;

use vt_sql::splice::Text;

use self::entries::Entries;
use self::merged::Merged;
pub use self::question::{Answer, Answers, Question};
use self::shipment::{NO_ROWS, Shipment};
use crate::sharding::catalog::column::Column;
pub use crate::sharding::catalog::sequence::NewIds;
use crate::sharding::catalog::sequence::Sequence;
use crate::sharding::refusal::Refusal;

/// Ends a derived table. Without the limit MySQL would ask the statement's conditions inside once more, in words of its own: there a 0
/// is no date, and a number that was cast to a text has another collation.
pub(crate) const DERIVED_END: &[u8] = b" LIMIT 18446744073709551615)";

/// One text for one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The replica set, as [`super::Shard::set`] numbers it.
    pub set: usize,
    /// The schema in which names without one are meant.
    pub schema: String,
    pub text: Text,
}

impl Part {
    pub fn new(set: usize, schema: String, sql: impl Into<Vec<u8>>) -> Self {
        let text = Text::from(sql);
        Part { set, schema, text }
    }

    /// Whether a derived table may stand for a real one, so that a server describes the result's columns without their origins.
    pub fn has_derived_tables(&self) -> bool {
        let bytes = &self.text.bytes;
        bytes.windows(DERIVED_END.len()).any(|it| it == DERIVED_END)
    }

    /// The text with the rows that were fetched, by the numbers of the fetches; see [`Shipment::into_sql`].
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
    /// The rows are join keys for the planner, and go to no server.
    pub is_probe: bool,
    columns: Vec<Column>,
}

impl Fetch {
    pub(crate) fn new(table: &[u8], columns: &[&Column], part: Part) -> Self {
        Fetch {
            table: String::from_utf8_lossy(table).into_owned(),
            part,
            is_probe: false,
            columns: columns.iter().copied().cloned().collect(),
        }
    }

    /// How many columns its answer has.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// The name of a DATE, DATETIME or TIMESTAMP column, if it has one.
    pub fn date_column(&self) -> Option<&str> {
        let mut dates = self.columns.iter().filter(|it| shipment::is_date(it));
        dates.next().map(|it| it.name.as_str())
    }

    /// Takes the rows of the answer.
    pub fn shipment(&self) -> Shipment<'_> {
        Shipment::new(&self.columns)
    }
}

/// What to do with a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// It names no table of a keyspace: every server gives the same answer.
    Anywhere,
    /// Its answer is the client's.
    One(Part),
    /// Their rows are the client's, in whatever order.
    Appended(Vec<Part>),
    /// Their rows are the client's, in an order and up to a limit that the router applies.
    Merged(Merged),
    /// One after the other in one transaction. Their counts add up.
    Each(Vec<Part>),
    /// One after the other in one transaction; none at all where no row is met. An error of one ends them all.
    Steps(Vec<WriteStep>),
    /// This has to be found out first; then the same text is planned again.
    Ask(Question),
}

impl Route {
    /// The parts whose answers are the client's. A write of several steps has none.
    pub fn parts(&self) -> &[Part] {
        match self {
            Route::One(part) => std::slice::from_ref(part),
            Route::Appended(parts) => parts,
            Route::Merged(order) => &order.parts,
            _ => &[],
        }
    }

    /// Whether it may fail with [`Refusal::Overtaken`], or with a duplicate key for the same reason.
    pub fn may_be_overtaken(&self) -> bool {
        matches!(self, Route::Steps(steps) if steps.iter().any(|it| it.inserts_one))
    }

    /// The value of `FOUND_ROWS()` after so many rows were read.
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

    /// All texts that are ready for a server.
    pub fn parts_mut(&mut self) -> Vec<&mut Part> {
        match self {
            Route::Anywhere | Route::Ask(_) => Vec::new(),
            Route::One(part) => vec![part],
            Route::Appended(parts) | Route::Each(parts) => parts.iter_mut().collect(),
            Route::Merged(order) => order.parts.iter_mut().collect(),
            Route::Steps(steps) => steps
                .iter_mut()
                .filter_map(|step| match &mut step.what {
                    StepKind::Part(part) => Some(part),
                    _ => None,
                })
                .collect(),
        }
    }
}

/// A part of a statement that consists of several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteStep {
    pub what: StepKind,
    /// The rows that it changes are those that the client's statement changes.
    pub counts: bool,
    /// Each of them counts as two: it is an UPDATE in the place of ON DUPLICATE KEY UPDATE.
    pub twice: bool,
    /// It inserts one row, and its plan is right only if no other row is in the way. See [`Refusal::Overtaken`].
    pub inserts_one: bool,
}

impl WriteStep {
    pub fn new(what: StepKind, counts: bool) -> Self {
        WriteStep {
            what,
            counts,
            twice: false,
            inserts_one: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepKind {
    Part(Part),
    /// A statement as a client might send it, to be planned in its turn, when those before it are done. It may name keyspaces that the
    /// client's text does not.
    Statement(Vec<u8>),
    /// The same for the table of a consistent lookup, in a transaction that commits ahead of the client's.
    Lookup(Vec<u8>),
    /// These are to be deleted after the commit: see [`super::Leftovers`].
    Leave(Entries),
    /// The values of these entries lead to other rows now. `marking` is a [`StepKind::Lookup`] for the case that they have passed there
    /// within the transaction.
    TakeOver {
        old: Entries,
        marking: Option<Vec<u8>>,
    },
    /// The steps before have stored ids in this table that the planner does not know. The sequence has to pass them.
    RaiseSequence {
        sequence: Sequence,
        keyspace: String,
        table: Vec<u8>,
    },
}

/// A statement's way, with what has to be read before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// For the texts of all parts, be they steps or not; read before the first of them is carried out.
    pub fetches: Vec<Fetch>,
    pub route: Route,
    pub new_ids: Option<NewIds>,
    /// It is an INSERT whose rows all come with their ids, so a server generates none.
    pub has_sequence: bool,
    /// It is a write that may store the current time.
    pub reads_clock: bool,
    pub scatter: Scatter,
    /// The query joins only the first rows of a table, and its answer is right only if it has so many rows. Otherwise it is
    /// planned again, with its number of rows in [`Answers::returned`].
    pub rows_expected: Option<u64>,
    /// With `rows_expected`: the answers that have led to this plan.
    pub answers: Answers,
    /// The passes that rewrote or planned it, or queried a server for it. Each is named once.
    pub passes: Vec<&'static str>,
}

impl Plan {
    /// The only part of a plan with [`Plan::rows_expected`], and that number.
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

    /// One that needs nothing but its route.
    pub fn of(route: Route) -> Self {
        Plan {
            fetches: Vec::new(),
            route,
            new_ids: None,
            has_sequence: false,
            reads_clock: false,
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
    /// What would keep it from asking all shards.
    pub advice: Option<String>,
}
