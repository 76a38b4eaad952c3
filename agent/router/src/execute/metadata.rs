//! SHOW, EXPLAIN and `information_schema` in a sharded keyspace: one shard answers, and its schema name is replaced
//! with the keyspace name.

use std::rc::Rc;

use vt_planner::metadata::{AnsweringShard, rewrite};
use vt_planner::sharding::Part;
use vt_sql::{Kind, Traits};

use super::{Executor, ServerStatement};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::backend::renamed::renamed;
use crate::catalog::{Home, Names, StatementCatalog};
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::state::State;

const INFORMATION_SCHEMA: &str = "information_schema";

#[derive(Debug)]
pub struct MetadataQuery {
    pub(super) part: Part,
    /// Whether the query asks about the previous statement, and so must run on the same server.
    pub(super) follows_last: bool,
    names: Rc<Names>,
}

impl MetadataQuery {
    /// Rewrites a SHOW, EXPLAIN or `information_schema` query for this shard. `None` for any other statement.
    pub(super) fn of(
        state: &State,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
        shard: usize,
    ) -> Result<Option<Self>, RouterError> {
        let Some(Home {
            keyspace,
            shards,
            names,
            ..
        }) = catalog.home()
        else {
            return Ok(None);
        };
        let shard = shards.get(shard).ok_or(RouterError::NoKeyspace)?;
        let all: Vec<&str> = names.all.iter().map(String::as_str).collect();
        let place = AnsweringShard {
            keyspace,
            schema: &shard.schema,
            shards: &all,
        };
        let text = rewrite(sql, &state.common.lex, state.modes(), &place);
        let text = text.map_err(RouterError::OverShards)?;
        let kind = &analysis.first.kind;
        let is_it = |name: &String| name.eq_ignore_ascii_case(INFORMATION_SCHEMA);
        let is_about = matches!(kind, Kind::Show(_) | Kind::Explain { .. })
            && !analysis.traits.contains(Traits::STATUS)
            || analysis.schemas.iter().any(is_it);
        if *text == *sql && !is_about {
            return Ok(None);
        }
        Ok(Some(Self {
            part: Part::new(shard.set, shard.schema.clone(), text.into_owned()),
            follows_last: analysis.traits.intersects(Traits::ASKS_BACK),
            names: Rc::clone(names),
        }))
    }

    pub(super) fn statement(
        &self,
        executor: &Executor<'_>,
    ) -> Result<ServerStatement, RouterError> {
        let mut statement = executor.statement_of(self.part.clone())?;
        if self.follows_last {
            statement.target = executor.transaction.last_target();
        }
        Ok(statement)
    }

    /// Runs a metadata query, and returns the response for the client.
    pub(super) async fn run(
        &self,
        executor: &mut Executor<'_>,
        is_binary: bool,
    ) -> Result<Vec<u8>, Failure> {
        let mut request = executor.request_in(&self.statement(executor)?, is_binary)?;
        let result = executor.run_kept(&mut request, QueryKind::read).await;
        if let Some(id) = request.execution() {
            executor.state.close_statement(id);
        }
        Ok(renamed(&result?.1, &self.names.renames, is_binary).map_err(RouterError::from)?)
    }
}
