//! Asks one shard to describe a statement without running it. Prepared statements need this for their parameters and
//! columns. So do queries over a union of shards, whose columns would otherwise have no database, table or key flags,
//! and might appear nullable: frameworks read all of these.

use vt_planner::sharding::{Part, Refusal, Route};
use vt_sql::{Kind, Traits};
use vt_wire::error_code::{LOCK_DEADLOCK, QUERY_INTERRUPTED};
use vt_wire::scanner::Answer;

use super::{Executor, Planned, ServerStatement, variables};
use crate::analysis::{Analysis, is_query};
use crate::backend::head::CATALOG;
use crate::backend::internal::server_error;
use crate::backend::renamed::packets;
use crate::backend::sink::Goal;
use crate::backend::{Failure, PreparedUse, Savepoint};
use crate::catalog::{Origins, StatementCatalog, is_open};
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::state::Sight;

impl Executor<'_> {
    /// The statement as one shard can prepare it. `None`: it names no table of a shard.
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
            let first = self
                .targeted_parts(catalog, analysis, sql)?
                .into_iter()
                .next();
            return Ok(first.map(|it| self.statement_of(it)).transpose()?);
        }
        if analysis.traits.contains(Traits::NEXT_VALUES) {
            return Ok(Some(self.here("SELECT 0 AS nextval")));
        }
        let needs_router = analysis.traits.intersects(Traits::ASKS_BACK)
            || Savepoint::of(&analysis.first.kind).is_some();
        let plain = needs_router.then(|| self.here(sql));
        let assignment =
            variables::as_query(&analysis.first, sql).filter(|_| analysis.sight != Sight::Nothing);
        let sql = assignment.as_deref().unwrap_or(sql);
        if analysis.traits.contains(Traits::STORED_FUNCTION) && catalog.chosen.is_none() {
            Box::pin(self.check_functions(catalog, analysis, sql)).await?;
        }
        if !is_query(&analysis.first.kind) && assignment.is_none() {
            return match self.plan(catalog, analysis, sql).await? {
                Planned::Rows(plan) => match plan.route {
                    Route::Anywhere => Ok(plain),
                    Route::One(part) => Ok(Some(self.statement_of(part)?)),
                    _ => Err(RouterError::NotPreparable.into()),
                },
                Planned::Metadata(query) => Ok(Some(self.metadata_statement(&query)?)),
                Planned::Ddl(ddl) if !ddl.has_rows => Ok(ddl.statements.into_iter().next()),
                Planned::Ddl(_) => Err(RouterError::NotPreparable.into()),
            };
        }
        let plain = match self.ask_about(catalog, analysis, sql)? {
            Some(query) => Some(self.metadata_statement(&query)?),
            None => plain,
        };
        self.complete(catalog);
        match vt_interpreter::describe(self, catalog, sql).await? {
            Route::One(part) => Ok(Some(self.statement_of(part)?)),
            _ => Ok(plain),
        }
    }

    /// Has a server prepare a statement, which is closed again. Returns its answer, unless that is an error.
    pub async fn prepare_only(&mut self, text: &ServerStatement) -> Result<Vec<u8>, Failure> {
        let mut request = self.request_in(text, true)?;
        let id = request.execution().ok_or(Refusal::Confused)?;
        request.wire = self.state.statements[&id].prepare_wire.to_vec();
        (request.answer, request.prepared) = (Answer::Prepare, Some(PreparedUse::Prepare(id)));
        (request.traits, request.is_read_only) = (Traits::NONE, true);
        let mut answer = Vec::new();
        let result = self
            .run(&mut request, QueryKind::prepare, Goal::Kept(&mut answer))
            .await;
        self.state.close_statement(id);
        match result?.error {
            None => Ok(answer),
            Some(code) => Err(server_error(&answer, code).into()),
        }
    }

    /// Plans a client's text, and notes the origins of its columns for the answer.
    pub(super) async fn plan_with_origins(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Planned, Failure> {
        let planned = self.plan(catalog, analysis, sql).await?;
        self.context.origins = self.origins(catalog, analysis, sql, &planned).await?;
        Ok(planned)
    }

    /// None: the servers' own definitions are the best there are.
    async fn origins(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
        planned: &Planned,
    ) -> Result<Option<Origins>, Failure> {
        let parts = match planned {
            Planned::Rows(_) => planned.parts(),
            Planned::Metadata(_) | Planned::Ddl(_) => &[],
        };
        if analysis.first.kind != Kind::Select
            || analysis
                .traits
                .intersects(Traits::ASKS_BACK | Traits::USER_VARIABLES | Traits::PLACEHOLDER)
            || !parts.iter().any(Part::has_derived_tables)
        {
            return Ok(None);
        }
        if let Some(known) = self
            .worker
            .catalog
            .origins(catalog, sql, &self.state.lex, None)
        {
            return Ok(Some(known));
        }
        let Ok(Some(text)) = self.shape(catalog, analysis, sql).await else {
            return self
                .state
                .broken_error()
                .map_or(Ok(None), |it| Err(it.into()));
        };
        if text
            .target
            .as_ref()
            .is_some_and(|it| !is_open(&self.worker.topology.load(), it))
        {
            return Ok(None);
        }
        let answer = match self.prepare_only(&text).await {
            Ok(answer) => answer,
            // The query itself tells what is wrong with it.
            Err(Failure::Answer(RouterError::OfServer { code, .. }))
                if ![LOCK_DEADLOCK, QUERY_INTERRUPTED].contains(&code) =>
            {
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        };
        let definitions = packets(&answer).filter(|(_, it)| it.starts_with(CATALOG));
        let origins: Origins = definitions.map(|(_, it)| it.to_vec()).collect();
        self.worker
            .catalog
            .origins(catalog, sql, &self.state.lex, Some(&origins));
        Ok(Some(origins))
    }
}
