//! Where the queries of a sharded keyspace run, and with which text: the client's own, with the tables' names replaced. What lies in
//! several shards of one server is read there as if it were one table, so that the server's answer is right by itself.
//!
//! Pure: whoever asks knows keyspaces, shards and columns.

mod appended;
mod arms;
mod by_key;
mod column;
mod computed;
mod conflict;
mod consistent;
mod copies;
mod dependents;
mod dialogue;
mod given;
mod groups;
mod identity;
mod insert;
mod keys;
mod lookup;
mod merged;
mod moved;
mod narrow;
mod owned;
mod places;
mod query;
mod quirks;
mod read;
mod refusal;
mod rename;
mod rules;
mod selected;
mod sequence;
mod shape;
mod ship;
#[cfg(test)]
mod shop;
mod stars;
mod template;
#[cfg(test)]
mod tests;
mod types;
mod unique;
mod vindex_query;
mod vindex_table;
mod write;
#[cfg(test)]
mod write_tests;

use std::borrow::Cow;
use std::cell::RefCell;

use crate::LexOptions;
use crate::splice::Splices;
use crate::syntax::names::{Columns, Names};
use crate::syntax::{Modes, NodeId, NodeKind, Tree, parse};
use crate::vschema::CompiledKeyspace;

pub use crate::splice::{Hole, Text, quoted};
pub use arms::ROWS_SHIPPED_MAX;
pub use column::{Column, ColumnKind};
pub use consistent::{Entries, Leftovers};
pub use dialogue::ROWS_ASKED_MAX;
use dialogue::{Dialogue, Settled};
pub use merged::{Merged, merged};
pub use query::{Query, Reading, ResultColumn};
pub use refusal::Refusal;
pub use rules::Rules;
pub use shape::shape;
pub use ship::Shipment;
pub use template::{Skeleton, Template};
pub use unique::{Keys, UniqueKey};
pub use vindex_query::{ShardRange, VindexQuery};

/// Where some ids of a keyspace live.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    /// Its schema on the server.
    pub schema: String,
    /// A number for its replica set: shards with the same one share a server.
    pub set: usize,
}

/// Finds the shards that may own ids from the first to the second, which is not one of them; an empty second is no bound.
pub type Owners = dyn Fn(&[u8], &[u8]) -> Vec<usize>;

/// A keyspace as statements name it.
#[derive(Clone, Copy)]
pub struct Keyspace<'a> {
    pub name: &'a str,
    /// None: it is not sharded.
    pub vschema: Option<&'a CompiledKeyspace>,
    pub shards: &'a [Shard],
    pub owners: &'a Owners,
}

/// What is known of keyspaces and tables.
pub trait Catalog {
    /// By the name in the text, or the session's own.
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>>;

    /// The columns of a table, in their order. None: not known yet.
    fn columns(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]>;

    /// What tells the rows of a sharded table apart. None: not known yet.
    fn keys(&self, _keyspace: &str, _table: &[u8]) -> Option<&Keys> {
        None
    }

    /// The first id of a shard and the first behind it; an empty one is no bound.
    fn range(&self, _keyspace: &str, _shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        None
    }

    /// So many rows of one table may be sent to another server.
    fn rows_shipped_max(&self) -> usize {
        ROWS_SHIPPED_MAX
    }

    /// Whether a statement may go to all shards because no condition narrows it.
    fn may_scatter(&self, _keyspace: &str) -> bool {
        true
    }

    /// Whether the session has MySQL's default for `div_precision_increment`.
    fn has_usual_precision(&self) -> bool {
        true
    }

    /// Whether a query of several shards does without those of this replica set.
    fn is_left_out(&self, _set: usize) -> bool {
        false
    }
}

/// One text for one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The replica set, as [`Shard::set`] numbers it.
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
            sql.extend_from_slice(fetched.get(hole.fetch).map_or(ship::NO_ROWS, Vec::as_slice));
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

    /// Takes the rows of the answer.
    pub fn shipment(&self) -> Shipment<'_> {
        Shipment::new(&self.columns)
    }

    /// Whether so many rows may go to another server.
    pub fn check(&self, rows: usize) -> Result<(), Refusal> {
        self.check_against(rows, ROWS_SHIPPED_MAX)
    }

    /// The same where [`Catalog::rows_shipped_max`] is another number.
    pub fn check_against(&self, rows: usize, max: usize) -> Result<(), Refusal> {
        match rows > max {
            true => Err(Refusal::TooManyRows(self.table.clone())),
            false => Ok(()),
        }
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
    fn new(what: StepKind, counts: bool) -> Self {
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
    /// These are to be deleted after the commit: see [`Leftovers`].
    Leave(Entries),
    /// These will lead to other places.
    TakeOver(Entries),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// The columns of a table, for the catalog.
    Columns { keyspace: String, table: Vec<u8> },
    /// The keys of a table, for the catalog: [`Keys::query`] asks for them.
    Keys { keyspace: String, table: Vec<u8> },
    /// So many numbers of a sequence, without a gap.
    Numbers {
        keyspace: String,
        sequence: Vec<u8>,
        count: u64,
    },
    /// The rows of a query, in the statement's own transaction; [`ROWS_ASKED_MAX`] at most.
    Rows(Query),
    /// The same in the transaction of [`StepKind::Lookup`].
    Lookup(Query),
}

/// What was found out, in the order of the questions; columns and keys are in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The first of them.
    Numbers(u64),
    /// Each as [`Reading::literals`] writes it.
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
}

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE.
pub fn route(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
    answers: &[Answer],
) -> Result<Plan, Refusal> {
    converse(options, modes, catalog, answers, |context| {
        context.plan(sql)
    })
}

/// Plans with the answers so far; a question that stays open is the plan.
fn converse(
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
    answers: &[Answer],
    plan: impl FnOnce(Context<'_>) -> Result<Route, Refusal>,
) -> Result<Plan, Refusal> {
    let dialogue = Dialogue::new(answers);
    let fetches = RefCell::default();
    let context = Context {
        options,
        modes,
        catalog,
        dialogue: &dialogue,
        fetches: &fetches,
        settled: Settled::default(),
    };
    let found = plan(context);
    if let Some(question) = dialogue.open() {
        return Ok(Plan {
            fetches: Vec::new(),
            route: Route::Ask(question),
            insert_id: None,
        });
    }
    Ok(Plan {
        route: found?,
        fetches: fetches.into_inner(),
        insert_id: dialogue.insert_id.get(),
    })
}

/// Looks at a text without asking anything. None: it cannot be read, or something is not known.
fn inspect<T>(
    sql: &[u8],
    (options, modes): (&LexOptions, Modes),
    catalog: &dyn Catalog,
    look: impl FnOnce(&Statement<'_>) -> Option<T>,
) -> Option<T> {
    let mut found = None;
    let plan = converse(options, modes, catalog, &[], |context| {
        found = context.with(sql, |statement| Ok(look(statement)))?;
        Ok(Route::Anywhere)
    });
    found.filter(|_| plan.is_ok_and(|it| it.route == Route::Anywhere))
}

/// What a text has in common with those that the planner makes of it.
#[derive(Clone, Copy)]
struct Context<'a> {
    options: &'a LexOptions,
    modes: Modes,
    catalog: &'a dyn Catalog,
    dialogue: &'a Dialogue<'a>,
    fetches: &'a RefCell<Vec<Fetch>>,
    settled: Settled,
}

impl Context<'_> {
    /// Parses a text and finds its names.
    fn with<T>(
        self,
        sql: &[u8],
        then: impl FnOnce(&Statement<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let tree = parse(sql, self.options, self.modes)?;
        then(&Statement {
            sql,
            options: self.options,
            modes: self.modes,
            tree: &tree,
            names: &Names::of(&tree, sql, &Known(self.catalog)),
            catalog: self.catalog,
            dialogue: self.dialogue,
            fetches: self.fetches,
            settled: self.settled,
        })
    }

    fn plan(self, sql: &[u8]) -> Result<Route, Refusal> {
        self.with(sql, |statement| {
            if let Some(next) = sequence::next(statement) {
                return next;
            }
            if let Some(text) = restated(statement)? {
                return statement.again(&text, Settled::default());
            }
            if let Some(answer) = vindex_table::route(statement) {
                return answer;
            }
            if let Some(question) = places::unknown(statement) {
                return Err(self.dialogue.learn(question));
            }
            write::check_targets(statement)?;
            match statement.tree.kind(statement.tree.root()) {
                NodeKind::Insert { .. } => insert::route(statement),
                NodeKind::Update { .. } | NodeKind::Delete { .. } => write::route(statement),
                _ => read::route(statement),
            }
        })
    }
}

/// The text that is planned in the place of this one, if there is another.
fn restated(statement: &Statement<'_>) -> Result<Option<Vec<u8>>, Refusal> {
    // No server knows `USE VINDEX (a)`, and every vindex that can narrow the shards does.
    let tree = statement.tree;
    let mut splices = Splices::default();
    for node in tree.descendants(tree.root()) {
        if tree.kind(node) == NodeKind::VindexHints {
            splices.replace(tree.span(node), Vec::new());
        }
    }
    match splices.is_empty() {
        true => copies::with_sources(statement),
        false => Ok(Some(splices.apply(statement.sql).bytes)),
    }
}

/// A parsed text with everything that is known of it.
struct Statement<'a> {
    sql: &'a [u8],
    options: &'a LexOptions,
    modes: Modes,
    tree: &'a Tree,
    names: &'a Names,
    catalog: &'a dyn Catalog,
    dialogue: &'a Dialogue<'a>,
    /// What its texts need from other servers.
    fetches: &'a RefCell<Vec<Fetch>>,
    settled: Settled,
}

impl Statement<'_> {
    /// Plans what this text was made into, `settled` being seen to besides what was before.
    fn again(&self, sql: &[u8], settled: Settled) -> Result<Route, Refusal> {
        let context = Context {
            options: self.options,
            modes: self.modes,
            catalog: self.catalog,
            dialogue: self.dialogue,
            fetches: self.fetches,
            settled: self.settled.with(settled),
        };
        context.plan(sql)
    }

    /// The name of a column, without its table. None: the node is something else.
    fn column_name(&self, node: NodeId) -> Option<Cow<'_, [u8]>> {
        let node =
            Some(self.tree.bare(node)).filter(|it| self.tree.kind(*it) == NodeKind::Column)?;
        Some(
            self.tree
                .span(self.tree.children(node).last()?)
                .name_of(self.sql),
        )
    }

    /// The text of a node.
    fn text(&self, node: NodeId) -> &[u8] {
        self.tree.span(node).of(self.sql)
    }
}

/// The catalog as the parser's names ask for it.
struct Known<'a>(&'a dyn Catalog);

impl Columns for Known<'_> {
    fn has(&self, schema: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool> {
        let (keyspace, _) = places::home(self.0, schema)?;
        let columns = self.0.columns(keyspace.name, table)?;
        let is_same = |it: &Column| it.name.as_bytes().eq_ignore_ascii_case(column);
        Some(columns.iter().any(is_same))
    }
}
