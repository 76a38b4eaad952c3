//! The input and result types of a planner pass.

use vt_sql::syntax::NodeKind;

use crate::sharding::context::Statement;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;

pub struct Pass {
    /// The pass's name, as `VEXPLAIN PLAN` shows it.
    pub name: &'static str,
    pub function: PassFunction,
    pub options: &'static [PassOption],
}

pub const fn pass(name: &'static str, function: PassFunction) -> Pass {
    let options = &[];
    Pass {
        name,
        function,
        options,
    }
}

impl Pass {
    pub const fn with(self, options: &'static [PassOption]) -> Self {
        Pass { options, ..self }
    }
}

type OfTables = for<'a> fn(&Statement<'a>, &mut [RoutedTable<'a>]) -> PassResult;

/// A pass's function, by the statements that it runs on. Its changes to tables or rows last until the next rewrite.
#[derive(Clone, Copy)]
pub enum PassFunction {
    /// Every statement, before its tables are known.
    Text(fn(&Statement<'_>) -> PassResult),
    /// Every statement, with its tables.
    Tables(OfTables),
    Query(OfTables),
    /// INSERT and REPLACE into a sharded keyspace.
    Insert(fn(&Insert<'_, '_>) -> PassResult),
    /// INSERT and REPLACE with a VALUES or SET clause.
    Values(fn(&Insert<'_, '_>, &mut InsertRows<'_>) -> PassResult),
    /// UPDATE and DELETE.
    Change(fn(&Statement<'_>, &[RoutedTable<'_>]) -> PassResult),
}

impl PassFunction {
    pub fn applies_to(&self, statement: NodeKind) -> bool {
        match self {
            Self::Text(_) | Self::Tables(_) => true,
            Self::Query(_) => matches!(statement, NodeKind::Query),
            Self::Insert(_) | Self::Values(_) => matches!(statement, NodeKind::Insert { .. }),
            Self::Change(_) => {
                matches!(statement, NodeKind::Update { .. } | NodeKind::Delete { .. })
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PassOption {
    /// The pass skips SQL that results from its own rewrite, directly or through further rewrites.
    Once,
    /// The pass skips SQL that results from a rewrite by the named pass.
    NotAfter(&'static str),
    /// The pass skips nested statements.
    Outermost,
    /// If the pass or one of its nested statements is refused, the next pass gets the unchanged SQL.
    Optional,
}

pub type PassResult = Result<PassOutcome, Refusal>;

pub enum PassOutcome {
    /// The next pass gets the same text.
    Unchanged,
    Rewritten(Rewrite),
    Planned(Route),
}

/// The new SQL that a pass returns. Planning it starts again at the first pass.
pub enum Rewrite {
    /// SQL that replaces the statement.
    Text(Vec<u8>),
    /// Statements that are planned separately, and a function that combines their routes into one.
    Nested(Vec<Vec<u8>>, Combine),
}

pub type Combine = Box<dyn FnOnce(Vec<Route>) -> Result<Route, Refusal>>;

/// A pass's result that replaces the statement by `text`, or leaves it unchanged for `None`.
pub fn rewritten(text: impl Into<Option<Vec<u8>>>) -> PassResult {
    let rewrite = text.into().map(Rewrite::Text);
    Ok(rewrite.map_or(PassOutcome::Unchanged, PassOutcome::Rewritten))
}

pub fn planned(route: Route) -> PassResult {
    Ok(PassOutcome::Planned(route))
}

pub fn nested(
    statement: &Statement<'_>,
    texts: impl IntoIterator<Item = Vec<u8>>,
    combine: impl FnOnce(Vec<Route>) -> Result<Route, Refusal> + 'static,
) -> PassResult {
    let texts = statement.allowance.collect(texts)?;
    Ok(PassOutcome::Rewritten(Rewrite::Nested(
        texts,
        Box::new(combine),
    )))
}

/// Plans the writes `texts` to run between `steps` and `last`. Their affected rows are reported to the client.
pub fn nested_writes(
    statement: &Statement<'_>,
    mut steps: Vec<WriteStep>,
    texts: impl IntoIterator<Item = Vec<u8>>,
    last: Vec<WriteStep>,
) -> PassResult {
    nested(statement, texts, |routes| {
        steps.extend(routes.into_iter().flat_map(counted).chain(last));
        Ok(Route::Steps(steps))
    })
}

/// Converts a route to steps whose affected rows count for the client.
fn counted(route: Route) -> Vec<WriteStep> {
    let parts = match route {
        Route::One(part) => vec![part],
        Route::Each(parts) | Route::Appended(parts) => parts,
        Route::Steps(steps) => return steps,
        Route::Anywhere | Route::Merged(_) | Route::Ask(_) => Vec::new(),
    };
    let parts = parts.into_iter().map(StepKind::Part);
    let parts = parts.map(|part| WriteStep::new(part, true));
    parts.collect()
}
