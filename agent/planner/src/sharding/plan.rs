//! The planner's output: texts for servers, the steps that order them, and the questions that must
//! be answered first.

pub mod entries;
pub mod merged;
pub mod query;
pub mod shipment;
pub mod types;

use self::entries::Entries;
use self::merged::Merged;
use self::query::Query;
use self::shipment::{NO_ROWS, Shipment};
use self::types::TypeProbe;
use crate::sharding::catalog::column::Column;
use crate::splice::Text;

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
    columns: Vec<Column>,
}

impl Fetch {
    pub(crate) fn new(table: &[u8], columns: &[&Column], part: Part) -> Self {
        Fetch {
            table: String::from_utf8_lossy(table).into_owned(),
            part,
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
    /// Their rows are the client's, merged by a sort key. It replaces a route whose fetches have turned out too large.
    Merged(Merged),
    /// One after the other in one transaction. Their counts add up.
    Each(Vec<Part>),
    /// One after the other in one transaction; none at all where no row is met. An error of one ends them all.
    Steps(Vec<Step>),
    /// This has to be found out first; then the same text is planned again.
    Ask(Question),
}

/// A part of a statement that consists of several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub what: StepKind,
    /// The rows that it changes are those that the client's statement changes.
    pub counts: bool,
    /// Each of them counts as two: it is an UPDATE in the place of ON DUPLICATE KEY UPDATE.
    pub twice: bool,
}

impl Step {
    pub(crate) fn new(what: StepKind, counts: bool) -> Self {
        Step {
            what,
            counts,
            twice: false,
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
    /// These will lead to other places.
    TakeOver(Entries),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// The columns of a table, for the catalog.
    Columns { keyspace: String, table: Vec<u8> },
    /// The keys of a table, for the catalog: [`super::Keys::query`] asks for them.
    Keys { keyspace: String, table: Vec<u8> },
    /// The types of expressions whose values go to another server.
    Types(TypeProbe),
    /// So many numbers of a sequence, without a gap.
    Numbers {
        keyspace: String,
        sequence: Vec<u8>,
        count: u64,
    },
    /// The rows of a query, in the statement's own transaction; [`super::ROWS_ASKED_MAX`] at most.
    Rows(Query),
    /// The same in the transaction of [`StepKind::Lookup`].
    Lookup(Query),
}

/// What was found out, in the order of the questions; columns and keys are in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// As [`TypeProbe::types`] returns them.
    Types(Vec<Option<Column>>),
    /// The first of them.
    Numbers(u64),
    /// Each as [`super::Reading::literals`] writes it.
    Rows(Vec<Vec<Vec<u8>>>),
}

/// A statement's way, with what has to be read before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// For the texts of all parts, be they steps or not; read before the first of them is carried out.
    pub fetches: Vec<Fetch>,
    pub route: Route,
    /// The first number that a sequence gave for the rows of an INSERT: LAST_INSERT_ID() is that.
    pub insert_id: Option<u64>,
    pub scatter: Scatter,
}

/// How widely a statement reads or changes rows, for the router's statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scatter {
    pub shards: usize,
    /// What would keep it from asking all shards.
    pub advice: Option<String>,
}
