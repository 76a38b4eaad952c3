//! UPDATE IGNORE and DELETE IGNORE of rows for which the router has more to do than one shard's statement. A row that
//! MySQL skips must leave no lookup entry, cascade or changed copy, so each row is changed alone and undone if it fails.

use super::pass::{PassOutcome::Unchanged, PassResult, planned};
use super::{lookup_writes, update_delete::sets_key};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::Change;
use crate::sharding::keys::duties::{Duties, Event};
use crate::sharding::keys::related::KeyedTable;
use crate::sharding::plan::key_steps::SkippableRow;
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::{RoutedTable, changed};

pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    if !statement.ignores()
        || statement.catalog.is_inner_query() && SkippableRow::is_lenient(statement.sql)
    {
        return Ok(Unchanged);
    }
    let mut is_needed = false;
    for used in changed(statement, all) {
        is_needed |= has_more_to_do(statement, used)?;
    }
    if !is_needed {
        return Ok(Unchanged);
    }
    let mut steps = Vec::new();
    for used in changed(statement, all) {
        let mut change = Change::of(statement, all, used, &|_| false)?;
        let rows = change.rows(&[])?;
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

fn has_more_to_do(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Result<bool, Refusal> {
    let Some(table) = KeyedTable::of(statement, used) else {
        return Ok(lookup_writes::is_affected(statement, used));
    };
    // Each copy has other children, so they would skip different rows.
    let may_differ = used.is_copied && !table.keys()?.referencing.is_empty();
    Ok(may_differ
        || lookup_writes::is_affected(statement, used)
        || sets_key(statement, used)?
        || !Duties::of(&table, &Event::of(statement, used))?.is_empty())
}
