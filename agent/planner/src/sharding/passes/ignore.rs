//! UPDATE IGNORE and DELETE IGNORE of rows for which the router has more to do than one shard's statement. A row that
//! MySQL skips must leave no lookup entry, cascade or changed copy, so each row is changed alone and undone if it fails.

use super::effects;
use super::pass::{PassOutcome::Unchanged, PassResult, planned};
use crate::sharding::context::Statement;
use crate::sharding::dml::joined_rows::rows_of_each;
use crate::sharding::plan::key_steps::SkippableRow;
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::table::{RoutedTable, changed};

pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    if !statement.ignores()
        || statement.catalog.is_inner_query() && SkippableRow::is_lenient(statement.sql)
    {
        return Ok(Unchanged);
    }
    let mut is_needed = false;
    for used in changed(statement, all) {
        is_needed |= effects::reach_other_shards(statement, used)?;
    }
    if !is_needed {
        return Ok(Unchanged);
    }
    let mut steps = Vec::new();
    for (mut change, rows) in rows_of_each(statement, all)? {
        let mut texts = |ignores| {
            change.ignores = ignores;
            statement.allowance.collect(change.each_by_key(&rows))
        };
        let pairs = texts(false)?.into_iter().zip(texts(true)?);
        let is_update = !change.is_delete();
        steps.extend(pairs.map(|(strict, lenient)| {
            let row = SkippableRow::new(strict, is_update.then_some(&lenient));
            WriteStep::new(StepKind::Skippable(Box::new(row)), true)
        }));
    }
    planned(Route::Steps(steps))
}
