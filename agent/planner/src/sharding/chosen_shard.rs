//! Checks an UPDATE or DELETE that a session sends to a shard by its name, where the router does nothing else for it.

use vt_sql::{LexOptions, syntax::Modes};

use crate::sharding::catalog::Catalog;
use crate::sharding::context::{Statement, with_context};
use crate::sharding::pass_loop;
use crate::sharding::passes::effects;
use crate::sharding::passes::pass::{Pass, PassFunction, PassResult, pass, planned};
use crate::sharding::passes::{CATALOG, PLAIN_SYNTAX, VIEWS};
use crate::sharding::plan::{Answers, Plan, Route};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::{RoutedTable, changed};

const PASSES: &[Pass] = &[
    PLAIN_SYNTAX,
    CATALOG,
    VIEWS,
    pass("chosen_shard", PassFunction::Change(stays_in_shard)),
];

/// Refuses the statement if it would hide a row, break a key, or make copies differ. It asks only for definitions.
pub fn check_in_shard(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    catalog: &dyn Catalog,
    answers: &Answers,
) -> Result<Plan, Refusal> {
    with_context(options, modes, catalog, answers, |context| {
        pass_loop::plan(context, PASSES, sql)
    })
}

fn stays_in_shard(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    for used in changed(statement, all) {
        if used.is_copied || effects::reach_other_shards(statement, used)? {
            return construct(format!(
                "this write to {} in a shard that is chosen by its name, because its vindexes, keys or copies in other shards would not \
                 follow; select the keyspace without the shard, or SET vitrail_targeted_writes = 1",
                String::from_utf8_lossy(&used.name)
            ));
        }
    }
    planned(Route::Anywhere)
}
