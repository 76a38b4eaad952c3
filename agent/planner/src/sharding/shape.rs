//! The form of a statement whose values are not known yet: the first shard tells how many it takes, and which columns it answers with.

use super::places;
use super::read::Target;
use super::{Catalog, Plan, Refusal, Route, Statement, converse, restated, write};
use crate::LexOptions;
use crate::syntax::Modes;

/// Plans a statement to be prepared and not to be run: every table is its part in one shard.
pub fn shape(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
) -> Result<Plan, Refusal> {
    let mut plan = converse(options, modes, catalog, &[], |context| {
        let mut text = sql.to_vec();
        while let Some(next) = context.with(&text, restated)? {
            text = next;
        }
        context.with(&text, in_first_shard)
    })?;
    // Rows of other servers would change nothing of it.
    plan.fetches.clear();
    Ok(plan)
}

fn in_first_shard(statement: &Statement<'_>) -> Result<Route, Refusal> {
    if let Some(question) = places::unknown(statement) {
        return Ok(Route::Ask(question));
    }
    let mut all = places::stored(statement)?;
    for table in &mut all {
        table.shards = vec![0];
        table.is_copied = false;
    }
    let changed = all.iter().find(|it| statement.names.table(it.id).changes);
    let target = changed.map_or_else(|| Target::of(&all), |it| Target::at(&it.keyspace, 0));
    Ok(match all.is_empty() {
        true => Route::Anywhere,
        false => Route::One(write::part(statement, target, &all)?),
    })
}
