//! SHOW, EXPLAIN and `information_schema` in a sharded keyspace: one shard answers, and its schema name is replaced
//! with the keyspace name.

use std::rc::Rc;

use vt_planner::catalogue::{Place, rewrite};
use vt_planner::sharding::Part;
use vt_sql::{Kind, Traits};

use super::{Executor, ServerStatement};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::backend::renamed::renamed;
use crate::backend::sink::Goal;
use crate::catalog::{Home, Names, StatementCatalog};
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;

const INFORMATION_SCHEMA: &str = "information_schema";

#[derive(Debug)]
pub struct MetadataQuery {
    pub(super) part: Part,
    /// It asks about the statement before it, and so goes where that went.
    pub(super) follows_last: bool,
    names: Rc<Names>,
}

impl Executor<'_> {
    /// Puts a question about the keyspace as the first shard takes it. None: the text asks for nothing of the kind.
    pub(super) fn ask_about(
        &self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<MetadataQuery>, RouterError> {
        self.ask_shard_about(catalog, analysis, sql, 0)
    }

    pub(super) fn ask_shard_about(
        &self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
        shard: usize,
    ) -> Result<Option<MetadataQuery>, RouterError> {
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
        let place = Place {
            keyspace,
            schema: &shard.schema,
            shards: &all,
        };
        let text = rewrite(sql, &self.state.lex, self.state.modes(), &place);
        let text = text.map_err(RouterError::OverShards)?;
        let kind = &analysis.first.kind;
        let is_it = |name: &String| name.eq_ignore_ascii_case(INFORMATION_SCHEMA);
        let is_about = matches!(kind, Kind::Show(_) | Kind::Explain { .. })
            && !analysis.traits.contains(Traits::STATUS)
            || analysis.schemas.iter().any(is_it);
        if *text == *sql && !is_about {
            return Ok(None);
        }
        Ok(Some(MetadataQuery {
            part: Part::new(shard.set, shard.schema.clone(), text.into_owned()),
            follows_last: analysis.traits.intersects(Traits::ASKS_BACK),
            names: Rc::clone(names),
        }))
    }

    pub(super) fn metadata_statement(
        &self,
        query: &MetadataQuery,
    ) -> Result<ServerStatement, RouterError> {
        let mut statement = self.statement_of(query.part.clone())?;
        if query.follows_last {
            statement.target = self.transaction.last_target();
        }
        Ok(statement)
    }

    /// Returns the answer for the client.
    pub(super) async fn run_metadata(
        &mut self,
        query: &MetadataQuery,
        is_binary: bool,
    ) -> Result<Vec<u8>, Failure> {
        let mut request = self.request_in(&self.metadata_statement(query)?, is_binary)?;
        let mut answer = Vec::new();
        let result = self
            .run(&mut request, QueryKind::read, Goal::Kept(&mut answer))
            .await;
        if let Some(id) = request.execution() {
            self.state.close_statement(id);
        }
        result?;
        Ok(renamed(&answer, &query.names.renames, is_binary).map_err(RouterError::from)?)
    }
}
