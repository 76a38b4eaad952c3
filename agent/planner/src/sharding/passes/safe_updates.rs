//! `sql_safe_updates` for writes whose rows the router finds with a SELECT, which that mode does not restrict.

use vt_sql::splice::Splices;
use vt_sql::syntax::NodeKind;

use super::effects;
use super::pass::{PassOutcome::Unchanged, PassResult};
use crate::sharding::context::Statement;
use crate::sharding::dml::in_place::InPlace;
use crate::sharding::plan::{StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::target::Target;
use crate::sharding::table::{RoutedTable, changed, stored};

/// Lets one shard judge the statement as it is, but with a condition that no row meets and that no optimizer foresees.
pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let (catalog, tree) = (statement.catalog, statement.tree);
    let Some(first) = changed(statement, all).next() else {
        return Ok(Unchanged);
    };
    if !catalog.has_safe_updates() || catalog.is_inner_query() {
        return Ok(Unchanged);
    }
    let mut is_by_key = InPlace::of(statement, all).is_none();
    for used in changed(statement, all) {
        is_by_key |= used.is_copied || effects::reach_other_shards(statement, used)?;
    }
    let clause = |is_it: fn(NodeKind) -> bool| tree.child(tree.root(), is_it);
    let has_limit = clause(|it| matches!(it, NodeKind::Limit { .. })).is_some();
    let condition = clause(|it| it == NodeKind::Where).and_then(|it| tree.span_of_children(it));
    let condition = match condition {
        _ if !is_by_key => return Ok(Unchanged),
        None if has_limit && matches!(statement.kind(), NodeKind::Update { .. }) => {
            return Ok(Unchanged);
        }
        None => return Err(Refusal::UnsafeUpdate),
        Some(_) if has_limit => return Ok(Unchanged),
        Some(condition) => condition,
    };
    let mut splices = Splices::default();
    splices.insert(condition.start, "RAND() < 0 AND (");
    splices.insert(condition.end, ")");
    let (shard, text) = (
        first.shards.first().copied().unwrap_or(0),
        splices.apply(statement.sql),
    );
    let part = statement.reparse(&text.bytes, |harmless| {
        let all = stored(harmless)?;
        let first = changed(harmless, &all).next().ok_or(Refusal::Confused)?;
        Target::at(&first.keyspace, shard).part(harmless, &all, Some(shard))
    })?;
    let step = WriteStep::new(StepKind::Part(part), false);
    statement.questions.last_steps.borrow_mut().push(step);
    statement.questions.note_effect();
    Ok(Unchanged)
}
