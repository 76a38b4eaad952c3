//! What a pass is given, and what it answers.

use vt_sql::syntax::NodeKind;

use crate::sharding::context::Statement;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;

pub struct Pass {
    /// As `VEXPLAIN PLAN` shows it.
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

/// Says which statements a pass sees, and what it gets. What it changes in the tables or rows lasts until the next rewrite.
#[derive(Clone, Copy)]
pub enum PassFunction {
    /// Every statement, before its tables are known.
    Text(fn(&Statement<'_>) -> PassResult),
    /// Every statement, with its tables.
    Tables(OfTables),
    Query(OfTables),
    /// INSERT and REPLACE into a sharded keyspace.
    Insert(fn(&Insert<'_, '_>) -> PassResult),
    /// Those with VALUES or SET.
    Values(fn(&Insert<'_, '_>, &mut InsertRows<'_>) -> PassResult),
    /// Walks an UPDATE or a DELETE.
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
    /// It skips the texts that come from its own rewrite, directly or through further ones.
    Once,
    /// The same for the rewrite of another pass.
    NotAfter(&'static str),
    /// It skips nested statements.
    Outermost,
    /// If it or one of its nested statements is refused, the next pass gets the text.
    Optional,
}

pub type PassResult = Result<PassOutcome, Refusal>;

pub enum PassOutcome {
    /// The next pass gets the same text.
    Unchanged,
    Rewritten(Rewrite),
    Planned(Route),
}

/// Every new text starts at the first pass.
pub enum Rewrite {
    /// It takes the statement's place.
    Text(Vec<u8>),
    /// Each is planned by itself, and the function makes the statement's route of theirs.
    Nested(Vec<Vec<u8>>, Combine),
}

pub type Combine = Box<dyn FnOnce(Vec<Route>) -> Result<Route, Refusal>>;

/// Without a text, the statement is unchanged.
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

/// Nested writes, whose rows count for the client, between steps that are planned already.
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
