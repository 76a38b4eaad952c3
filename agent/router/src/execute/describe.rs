//! Asks one shard to describe a statement without running it. Prepared statements need this for their parameters and
//! columns. So do queries over a union of shards, whose columns would otherwise have no database, table or key flags,
//! and might appear nullable: frameworks read all of these.

use vt_planner::sharding::{Part, Route};
use vt_sql::{Kind, Traits};
use vt_wire::error_code::{LOCK_DEADLOCK, QUERY_INTERRUPTED};

use super::metadata::MetadataQuery;
use super::targeted::targeted_parts;
use super::{Executor, Planned, ServerStatement, variables};
use crate::analysis::{Analysis, is_query};
use crate::backend::head::CATALOG;
use crate::backend::renamed::packets;
use crate::backend::{Failure, Savepoint};
use crate::catalog::{Origins, StatementCatalog, is_open};
use crate::error::RouterError;
use crate::state::Visibility;

/// Finds the parameters and columns of a statement.
pub struct Describer<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl Describer<'_, '_> {
    /// Rewrites the statement so that one shard can prepare it. `None` if it names no table in a shard.
    pub async fn shape(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<ServerStatement>, Failure> {
        if analysis.first.rest.is_some() {
            return Err(RouterError::NotPreparable.into());
        }
        if catalog.chosen.is_some() && is_query(&analysis.first.kind) {
            let first = targeted_parts(catalog, analysis, sql)?.into_iter().next();
            return Ok(first.map(|it| self.executor.statement_of(it)).transpose()?);
        }
        if analysis.traits.contains(Traits::NEXT_VALUES) {
            return Ok(Some(self.executor.here("SELECT 0 AS nextval")));
        }
        let needs_router = analysis.traits.intersects(Traits::ASKS_BACK)
            || Savepoint::of(&analysis.first.kind).is_some();
        let plain = needs_router.then(|| self.executor.here(sql));
        let assignment = variables::as_query(&analysis.first, sql)
            .filter(|_| analysis.visibility != Visibility::Nothing);
        let sql = assignment.as_deref().unwrap_or(sql);
        let mut routines = super::routines::RoutinePlanner {
            executor: self.executor,
        };
        if analysis.traits.contains(Traits::STORED_FUNCTION)
            && catalog.chosen.is_none()
            && let Some(part) = Box::pin(routines.plan_routines(catalog, analysis, sql)).await?
        {
            return Ok(Some(self.executor.statement_of(part)?));
        }
        if !is_query(&analysis.first.kind) && assignment.is_none() {
            return match self.executor.plan(catalog, analysis, sql).await? {
                Planned::Rows(plan) => match plan.route {
                    Route::Anywhere => Ok(plain),
                    Route::One(part) => Ok(Some(self.executor.statement_of(part)?)),
                    _ => Err(RouterError::NotPreparable.into()),
                },
                Planned::Metadata(query) => Ok(Some(query.statement(self.executor)?)),
                Planned::Ddl(ddl) if !ddl.has_rows => Ok(ddl.statements.into_iter().next()),
                Planned::Ddl(_) => Err(RouterError::NotPreparable.into()),
            };
        }
        let plain = match MetadataQuery::of(self.executor.state, catalog, analysis, sql, 0)? {
            Some(query) => Some(query.statement(self.executor)?),
            None => plain,
        };
        self.executor.complete(catalog);
        match vt_interpreter::describe(self.executor, catalog, sql).await? {
            Route::One(part) => Ok(Some(self.executor.statement_of(part)?)),
            _ => Ok(plain),
        }
    }

    /// Plans a client's SQL, and records the original column definitions to use in its result.
    pub(super) async fn plan_with_origins(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Planned, Failure> {
        let planned = self.executor.plan(catalog, analysis, sql).await?;
        let parts = match planned {
            Planned::Rows(_) => planned.parts(),
            Planned::Metadata(_) | Planned::Ddl(_) => &[],
        };
        self.executor.context.origins = self.origins(catalog, analysis, sql, parts).await?;
        Ok(planned)
    }

    /// The original column definitions for a query. `None` if those that the servers send cannot be improved.
    pub(super) async fn origins(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
        parts: &[Part],
    ) -> Result<Option<Origins>, Failure> {
        if analysis.first.kind != Kind::Select
            || analysis
                .traits
                .intersects(Traits::ASKS_BACK | Traits::PLACEHOLDER)
            || !parts.iter().any(Part::has_derived_tables)
        {
            return Ok(None);
        }
        let (worker, options) = (self.executor.worker, self.executor.state.common.lex);
        if let Some(known) = worker.catalog.origins(catalog, sql, &options, None) {
            return Ok(Some(known));
        }
        let Ok(Some(text)) = self.shape(catalog, analysis, sql).await else {
            let broken = self.executor.state.broken_error();
            return broken.map_or(Ok(None), |it| Err(it.into()));
        };
        let is_closed = |it| !is_open(&worker.topology.load(), it);
        if text.target.as_ref().is_some_and(is_closed) {
            return Ok(None);
        }
        let answer = match self.executor.prepare_only(&text).await {
            Ok(answer) => answer,
            // Ignore the error: running the query itself will report it.
            Err(Failure::Answer(RouterError::OfServer { code, .. }))
                if ![LOCK_DEADLOCK, QUERY_INTERRUPTED].contains(&code) =>
            {
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        };
        let definitions = packets(&answer).filter(|(_, it)| it.starts_with(CATALOG));
        let origins: Origins = definitions.map(|(_, it)| it.to_vec()).collect();
        worker
            .catalog
            .origins(catalog, sql, &options, Some(&origins));
        Ok(Some(origins))
    }
}
