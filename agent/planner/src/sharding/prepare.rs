//! Plans a statement for PREPARE, when its values are unknown: the first shard reports its
//! parameters and result columns.

use vt_sql::{LexOptions, syntax::Modes};

use crate::sharding::catalog::Catalog;
use crate::sharding::context::{Statement, with_context};
use crate::sharding::dml::in_place;
use crate::sharding::pass_loop;
use crate::sharding::passes::pass::{Pass, PassFunction, PassResult, pass, planned};
use crate::sharding::passes::{PLAIN_SYNTAX, REFERENCE_SOURCES};
use crate::sharding::plan::{Answers, Plan, Route};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::target::Target;
use crate::sharding::table::{self, RoutedTable};

const PASSES: &[Pass] = &[
    PLAIN_SYNTAX,
    REFERENCE_SOURCES,
    pass("first_shard", PassFunction::Tables(in_first_shard)),
];

/// Plans a statement for PREPARE only, not for execution: every table is replaced by its table in one shard.
pub fn shape(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
) -> Result<Plan, Refusal> {
    let mut plan = with_context(options, modes, catalog, &Answers::default(), |context| {
        pass_loop::plan(context, PASSES, sql)
    })?;
    // Rows from other servers would not change the statement's parameters or columns.
    plan.fetches.clear();
    Ok(plan)
}

fn in_first_shard(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) -> PassResult {
    if let Some(question) = table::unknown(statement, all) {
        return planned(Route::Ask(question));
    }
    // Views need no expanding, because the first shard has them too.
    for table in &mut *all {
        table.shards = vec![0];
        table.is_copied = false;
    }
    let changed = table::changed(statement, all).next();
    let target = changed.map_or_else(|| Target::of(all), |it| Target::at(&it.keyspace, 0));
    planned(if all.is_empty() {
        Route::Anywhere
    } else {
        Route::One(in_place::part(statement, target, all)?)
    })
}
