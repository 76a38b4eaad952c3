//! SHOW, EXPLAIN and `information_schema` in a sharded keyspace: one shard answers, and its schema name is replaced
//! with the keyspace name.

use std::rc::Rc;

use vt_planner::metadata::{AnsweringShard, NextIds, rewrite};
use vt_planner::sharding::Part;
use vt_sql::{Kind, LexOptions, Traits, cursor::Cursor, ddl::Words};
use vt_vschema::OWN_LOOKUP_SUFFIX;

use super::next_ids::next_ids;
use super::{Executor, ServerStatement};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::backend::renamed::{renamed, with_next_ids, without_lookup_tables};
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
    /// Whether the statement is a SHOW TABLES that may list lookup tables. A WHERE clause would rename its column.
    hides_tables: bool,
    /// For SHOW CREATE TABLE.
    next_ids: NextIds,
}

pub(super) fn reads_metadata(analysis: &Analysis) -> bool {
    analysis
        .schemas
        .iter()
        .any(|it| it.eq_ignore_ascii_case(INFORMATION_SCHEMA))
}

/// Whether the statement is SHOW TABLES, and does not ask for a lookup table by its name.
fn lists_all_tables(sql: &[u8], options: &LexOptions) -> bool {
    let items = Vec::from_iter(Cursor::new(sql, 0, options));
    let (words, suffix) = (Words { sql, items: &items }, OWN_LOOKUP_SUFFIX.as_bytes());
    words.is(0, "SHOW")
        && words.is(words.skip(1, "EXTENDED FULL"), "TABLES")
        && !sql.windows(suffix.len()).any(|it| it == suffix)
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
        Self::with_next_ids(state, catalog, (analysis, sql), shard, &NextIds::new())
    }

    /// Like `of`, for the first shard. If the statement shows the next id of a table, all shards are asked for it.
    pub(super) async fn read(
        executor: &Executor<'_>,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<Self>, Failure> {
        let (state, is_show) = (
            &*executor.state,
            matches!(analysis.first.kind, Kind::Show(_)),
        );
        let ids = match catalog
            .home()
            .filter(|_| is_show || reads_metadata(analysis))
        {
            Some(home) => {
                Box::pin(next_ids(
                    executor.own_account(),
                    &home,
                    analysis,
                    (sql, &state.common.lex),
                ))
                .await?
            }
            None => NextIds::new(),
        };
        Ok(Self::with_next_ids(
            state,
            catalog,
            (analysis, sql),
            0,
            &ids,
        )?)
    }

    fn with_next_ids(
        state: &State,
        catalog: &StatementCatalog,
        (analysis, sql): (&Analysis, &[u8]),
        shard: usize,
        next_ids: &NextIds,
    ) -> Result<Option<Self>, RouterError> {
        let Some(Home {
            keyspace,
            shards,
            names,
            vschema,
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
            next_ids,
            has_lookups: vschema.has_own_lookups(),
        };
        let text = rewrite(sql, &state.common.lex, state.modes(), &place);
        let text = text.map_err(RouterError::OverShards)?;
        let kind = &analysis.first.kind;
        let is_about = matches!(kind, Kind::Show(_) | Kind::Explain { .. })
            && !analysis.traits.contains(Traits::STATUS)
            || reads_metadata(analysis);
        if *text == *sql && !is_about {
            return Ok(None);
        }
        Ok(Some(Self {
            part: Part::new(shard.set, shard.schema.clone(), text.into_owned()),
            follows_last: analysis.traits.intersects(Traits::ASKS_BACK),
            names: Rc::clone(names),
            next_ids: if matches!(kind, Kind::Show(_)) {
                next_ids.clone()
            } else {
                NextIds::new()
            },
            hides_tables: place.has_lookups && lists_all_tables(sql, &state.common.lex),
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
        let (summary, mut answer) = result?;
        if self.hides_tables && summary.error.is_none() {
            answer = without_lookup_tables(&answer, is_binary);
        }
        if !self.next_ids.is_empty() {
            answer = with_next_ids(&answer, &self.next_ids, is_binary);
        }
        Ok(renamed(&answer, &self.names.renames, is_binary).map_err(RouterError::from)?)
    }
}
