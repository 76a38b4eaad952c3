//! Sessions that target shards through the database name, such as `shop:-80` or `shop[40-c0]`. Each targeted shard gets
//! the statement as it is: no vindex is read or written, and the results are concatenated.

use vt_planner::sharding::{Part, Route};
use vt_planner::vitess::in_shard;
use vt_sql::Kind;

use super::Planned;
use super::ddl::DdlPlanner;
use super::plan::{first_word, is_of_session};
use crate::analysis::Analysis;
use crate::catalog::StatementCatalog;
use crate::error::RouterError;
use crate::users::Needs;

fn refuse<T>(what: &str) -> Result<T, RouterError> {
    Err(RouterError::construct(what))
}

/// The statement for each targeted shard.
pub(super) fn targeted_parts(
    catalog: &StatementCatalog,
    analysis: &Analysis,
    sql: &[u8],
) -> Result<Vec<Part>, RouterError> {
    let home = catalog.home().ok_or(RouterError::NoKeyspace)?;
    if analysis.first.rest.is_some() {
        return refuse(
            "a multi-statement query in a session that targets shards; send the statements one by one",
        );
    }
    let is_other = |name: &String| name != home.keyspace && catalog.has(name);
    if analysis.schemas.iter().any(is_other) {
        return refuse(
            "tables of another keyspace in a session that targets shards; USE the keyspace without a shard",
        );
    }
    let parts = home.shards.iter().map(|shard| {
        let sql = in_shard(sql, &analysis.first, home.keyspace, &shard.schema);
        Part::new(shard.set, shard.schema.clone(), sql)
    });
    Ok(parts.collect())
}

pub(super) fn plan_targeted(
    planner: DdlPlanner<'_>,
    catalog: &StatementCatalog,
    analysis: &Analysis,
    sql: &[u8],
) -> Result<Planned, RouterError> {
    let kind = &analysis.first.kind;
    let mut parts = targeted_parts(catalog, analysis, sql)?;
    if analysis.needs == Needs::NONE
        && analysis.schemas.is_empty()
        && (is_of_session(kind) || *kind == Kind::Select)
    {
        return Ok(Planned::of(Route::Anywhere));
    }
    Ok(match kind {
        _ if parts.len() == 1 => Planned::of(Route::One(parts.remove(0))),
        Kind::Show(_) | Kind::Explain { .. } => Planned::of(Route::One(parts.remove(0))),
        Kind::Select => Planned::of(Route::Appended(parts)),
        Kind::Update | Kind::Delete => Planned::of(Route::Each(parts)),
        Kind::Ddl | Kind::Maintenance => {
            Planned::Ddl(Box::new(planner.define(catalog, analysis.traits, sql)?))
        }
        _ => {
            return refuse(&format!(
                "{} in a session that targets several shards; USE one shard, or the keyspace",
                first_word(sql, &planner.state.common.lex)
            ));
        }
    })
}
