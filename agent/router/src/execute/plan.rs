//! Dispatches a statement in a sharded keyspace by its kind. The interpreter plans those that read or change rows.

use vt_interpreter::prepare;
use vt_planner::sharding::{IdSpacing, Part, PlainReads, Plan, Refusal, Route, with_shared_locks};
use vt_sql::{Kind, LexOptions, Lexer, Show, Statement, TokenKind, Traits, classify};
use vt_wire::error_code::SYNTAX_ERROR;

use super::confirm::confirm_definitions;
use super::ddl::{Ddl, DdlPlanner};
use super::metadata::{MetadataQuery, reads_metadata};
use super::spelling::check_name_charset;
use super::targeted::plan_targeted;
use super::{Executor, variables};
use crate::analysis::{Analysis, analyse, is_query};
use crate::backend::{Failure, Target};
use crate::catalog::StatementCatalog;
use crate::error::RouterError;
use crate::state::{Visibility, Xa};
use crate::transaction::concerns_lock;
use crate::users::Needs;

/// The most bytes of a client's word that an error message quotes.
const WORD_LENGTH_MAX: usize = 32;

#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost most statements an allocation"
)]
pub enum Planned {
    /// A statement that reads or changes rows, or names no table.
    Rows(Plan),
    /// A query about the keyspace's metadata, not its rows.
    Metadata(MetadataQuery),
    /// DDL, which each shard runs on its own tables.
    Ddl(Box<Ddl>),
}

impl Planned {
    pub(super) fn of(route: Route) -> Self {
        Self::Rows(Plan::of(route))
    }

    /// The per-server statements whose responses go to the client. A multi-step write has none.
    #[must_use]
    pub fn parts(&self) -> &[Part] {
        match self {
            Self::Rows(plan) => plan.route.parts(),
            Self::Metadata(query) => std::slice::from_ref(&query.part),
            Self::Ddl(_) => &[],
        }
    }
}

/// Whether a statement of this kind changes no table, and means the same on every server.
pub(super) fn is_of_session(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Empty
            | Kind::Begin(_)
            | Kind::Commit(_)
            | Kind::Rollback(_)
            | Kind::Savepoint { .. }
            | Kind::RollbackToSavepoint { .. }
            | Kind::ReleaseSavepoint { .. }
            | Kind::Set(_)
            | Kind::SetTransaction { .. }
            | Kind::Show(_)
            | Kind::Do
            | Kind::GetDiagnostics
            | Kind::UnlockTables
    )
}

/// Whether the statement is of the session, and reads no table through a subquery, as SET and DO can.
fn needs_no_table(analysis: &Analysis) -> bool {
    match &analysis.first.kind {
        Kind::Set(_) => analysis.visibility == Visibility::Nothing,
        Kind::Do => analysis.needs == Needs::NONE,
        kind => is_of_session(kind),
    }
}

/// Refuses a query after which only some of its replica sets would have the new LAST_INSERT_ID().
fn check_insert_id(statement: &Statement, plan: &Plan) -> Result<(), RouterError> {
    let is_query = statement.kind == Kind::Select;
    let parts = plan.route.parts();
    if is_query
        && statement.traits.contains(Traits::SETS_LAST_INSERT_ID)
        && parts.iter().any(|it| it.set != parts[0].set)
    {
        return Err(RouterError::construct(
            "LAST_INSERT_ID(value) in a query of several replica sets; select the value, and set it in a statement of its own",
        ));
    }
    Ok(())
}

/// The first word of a statement, to name it in a refusal.
pub(super) fn first_word(sql: &[u8], lex: &LexOptions) -> String {
    let word = Lexer::new(sql, lex).find(|it| it.kind == TokenKind::Word);
    let word = word.map_or(sql, |it| it.span.of(sql));
    String::from_utf8_lossy(&word[..word.len().min(WORD_LENGTH_MAX)]).to_ascii_uppercase()
}

/// The error text for a statement that is unsupported over shards, with an alternative.
fn unsupported(kind: &Kind, word: &str) -> String {
    let of_kind = Refusal::of_kind(kind).filter(|_| *kind != Kind::LockTables);
    if let Some(Refusal::Construct(what)) = of_kind.or_else(|| Refusal::of_subquery_in(kind)) {
        return what;
    }
    let on_one_shard = "choose a shard with USE `keyspace:-80`, and send it there";
    let what = match kind {
        Kind::LoadData { .. }
        | Kind::LockTables
        | Kind::Prepare { .. }
        | Kind::Execute { .. }
        | Kind::Deallocate { .. } => {
            "LOAD DATA, LOCK TABLES, PREPARE and EXECUTE as prepared statements; send them as text"
        }
        Kind::Other => {
            return format!(
                "an unrecognised statement that begins with {word}; check its syntax, or {on_one_shard}"
            );
        }
        _ => {
            return format!(
                "this {word} statement, which would reach only one shard; {on_one_shard}"
            );
        }
    };
    what.to_owned()
}

impl Executor<'_> {
    /// Plans a statement of any kind. That may ask servers for columns, keys and rows.
    pub async fn plan(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Planned, Failure> {
        if catalog.chosen.is_some() {
            return Ok(plan_targeted(self.ddl_planner(), catalog, analysis, sql)?);
        }
        let statement = &analysis.first;
        let refuse = |what: &str| Err(Refusal::Construct(what.to_owned()).into());
        if !is_of_session(&statement.kind) || matches!(statement.kind, Kind::Set(_) | Kind::Do) {
            check_name_charset(self.state, sql)?;
        }
        if !needs_no_table(analysis) {
            confirm_definitions(self.own_account(), catalog).await;
        }
        let is_ddl = matches!(statement.kind, Kind::Ddl | Kind::Maintenance);
        if is_ddl || statement.kind == Kind::Show(Show::TableLike) {
            Box::pin(self.resolve_names(catalog, &statement.kind, sql)).await?;
        }
        let mut routines = super::routines::RoutinePlanner { executor: self };
        if routines.calls_routine(catalog, analysis, sql).await?
            && statement.rest.is_none()
            && let Some(part) = Box::pin(routines.plan_routines(catalog, analysis, sql)).await?
        {
            return Ok(Planned::of(Route::One(part)));
        }
        if is_ddl && statement.rest.is_none() {
            let ddl = self.ddl_planner().define(catalog, analysis.traits, sql)?;
            return Ok(Planned::Ddl(Box::new(ddl)));
        }
        if statement.rest.is_none()
            && let Some(status) = self.ddl_planner().table_status(catalog, analysis, sql)?
        {
            return Ok(Planned::Ddl(Box::new(status)));
        }
        if let Some(query) = variables::as_query(statement, sql)
            .filter(|_| statement.rest.is_none() && reads_metadata(analysis))
        {
            let analysis = analyse(&query, &self.state.common.lex)?;
            return Box::pin(self.plan(catalog, &analysis, &query)).await;
        }
        if statement.rest.is_none()
            && let Some(named) = MetadataQuery::read(self, catalog, analysis, sql).await?
        {
            return self.plan_metadata(catalog, statement, named).await;
        }
        if statement.rest.is_some() {
            return refuse(
                "several statements in one query, unless the client has enabled multi-statements; send them one by one",
            );
        }
        if needs_no_table(analysis) {
            return Ok(Planned::of(Route::Anywhere));
        }
        if let Some(query) = variables::as_query(statement, sql) {
            let dialect = (&self.state.common.lex, self.state.modes());
            let query = with_shared_locks(&query, dialect, catalog).unwrap_or(query);
            let statement = classify(&query, &self.state.common.lex);
            let plan = self.plan_rows(catalog, &statement, &query).await?;
            return Ok(Planned::Rows(plan));
        }
        if !is_query(&statement.kind) {
            let word = first_word(sql, &self.state.common.lex);
            return refuse(&unsupported(&statement.kind, &word));
        }
        let plan = self.plan_rows(catalog, statement, sql).await?;
        Ok(Planned::Rows(plan))
    }

    /// The keyspaces of a statement, if one of them is sharded.
    pub fn catalog_for(&self, analysis: &Analysis) -> Option<StatementCatalog> {
        self.worker
            .catalog_for(self.state, &analysis.schemas, analysis.is_planned)
    }

    pub(super) fn ddl_planner(&self) -> DdlPlanner<'_> {
        let (worker, state) = (self.worker, &*self.state);
        DdlPlanner { worker, state }
    }

    async fn plan_rows(
        &mut self,
        catalog: &mut StatementCatalog,
        statement: &Statement,
        sql: &[u8],
    ) -> Result<Plan, Failure> {
        let (writes, is_read_only) = (statement.kind != Kind::Select, statement.is_read_only());
        self.context.begin_limits(self.worker, self.state, sql)?;
        if self.worker.topology.has_rules() && !catalog.is_inner_query {
            Box::pin(self.check_rule_spellings(catalog, sql)).await?;
        }
        self.context
            .limit_plan(self.worker, self.shared, self.state, catalog);
        if is_read_only {
            self.context.leave_out(self.worker, self.state, catalog);
        }
        if statement.traits.intersects(Traits::USER_VARIABLES) {
            Box::pin(self.bind_variables(catalog, statement.traits)).await?;
        }
        self.complete(catalog);
        catalog.may_claim_rows = self.state.pins.xa == Xa::None;
        catalog.repeats_upserts = self.context.repeats > 0;
        catalog.outer_new_ids.clone_from(&self.context.new_ids);
        let is_plain = is_read_only
            && !catalog.is_inner_query
            && !statement
                .traits
                .intersects(Traits::USER_VARIABLES | Traits::STORED_FUNCTION);
        let mut plan = if is_plain {
            self.plan_query(catalog, sql).await?
        } else {
            self.worker.metrics.plans_made.inc();
            let locks = writes || statement.traits.intersects(Traits::LOCKING_READ);
            prepare(self, catalog, sql, locks).await?
        };
        self.state.relies_on_locks |= plan.relies_on_locks;
        self.context.relies_on_gaps |= plan.relies_on_gaps;
        self.context.may_be_overtaken |= plan.route.may_be_overtaken();
        if let (Some(new), Route::Steps(_)) = (&plan.new_ids, &plan.route) {
            self.context.new_ids = Some(new.clone().into());
        }

        variables::check_assignments(catalog, statement.traits, &mut plan)?;
        check_insert_id(statement, &plan)?;
        // The router must answer itself if it has a transaction or a watch to end, or a generated id to report.
        let is_unfinished =
            self.transaction.is_implicit() || self.context.is_watching() || plan.relies_on_gaps;
        // SELECT ... INTO answers as a write does.
        let writes = writes || statement.traits.contains(Traits::INTO_VARIABLE);
        let needs_router = writes && is_unfinished || plan.new_ids.is_some();
        plan.route = match plan.route {
            // The router has to add its own warning to the response.
            Route::One(part) if !catalog.left_out.is_empty() => Route::Appended(vec![part]),
            // The router has to end its snapshot transaction after the rows.
            Route::One(part) if !writes && is_unfinished => Route::Appended(vec![part]),
            Route::One(part) if needs_router => Route::Each(vec![part]),
            // Do not cache the plan, because its stored functions are checked on every run.
            route if self.context.has_checked_functions => route,
            Route::One(part) if plan.fetches.is_empty() && plan.rows_expected.is_none() => {
                let dialect = (&self.state.common.lex, self.state.modes());
                self.worker.catalog.keep(catalog, sql, dialect, &part);
                Route::One(part)
            }
            route => route,
        };
        Ok(plan)
    }

    /// Plans a client's query that has no side effects, or takes the plan of a similar one.
    async fn plan_query(
        &mut self,
        catalog: &mut StatementCatalog,
        sql: &[u8],
    ) -> Result<Plan, Failure> {
        let cache = &self.worker.catalog;
        cache.choose_page_length(catalog, sql, self.state);
        if let Some(plan) = cache.scatter_plan(catalog, sql, self.state) {
            return Ok(plan);
        }
        self.worker.metrics.plans_made.inc();
        let plan = prepare(self, catalog, sql, false).await?;
        cache.keep_scatter_plan(catalog, sql, self.state, &plan);
        Ok(plan)
    }

    /// Tells the planner where the session's variables are. Pins a session to a connection before its first assignment.
    async fn bind_variables(
        &mut self,
        catalog: &mut StatementCatalog,
        traits: Traits,
    ) -> Result<(), Failure> {
        if traits.contains(Traits::ASSIGNS_USER_VARIABLE) && !self.state.pins.state {
            let mut statement = self.here("SET @vitrail = NULL");
            if !self.state.is_bound() {
                let shard =
                    catalog.any_shard(self.state.database_name(), &self.worker.topology.load());
                statement.target = shard.map(|it| self.worker.catalog.target(it)).transpose()?;
            }
            self.require(&statement).await?;
        }
        let lease = self.state.lease.as_ref().filter(|_| self.state.pins.state);
        catalog.variables_set = lease.map(|it| self.worker.catalog.number(&it.place.replica_set));
        Ok(())
    }

    /// Plans an `information_schema` query, which may also read tables of the keyspace.
    async fn plan_metadata(
        &mut self,
        catalog: &mut StatementCatalog,
        statement: &Statement,
        mut query: MetadataQuery,
    ) -> Result<Planned, Failure> {
        if is_query(&statement.kind) {
            let writes = statement.kind != Kind::Select;
            self.context
                .limit_plan(self.worker, self.shared, self.state, catalog);
            self.complete(catalog);
            catalog.is_inner_query = true;
            match prepare(self, catalog, &query.part.text.bytes, writes)
                .await?
                .route
            {
                Route::Anywhere => {}
                Route::One(part) => (query.part, query.follows_last) = (part, false),
                _ => {
                    let what = "a write to several shards that reads information_schema; run the SELECT first, and write its values as literals";
                    return Err(Refusal::Construct(what.to_owned()).into());
                }
            }
        }
        Ok(Planned::Metadata(query))
    }

    /// Plans a statement that the router has generated, as if a client had sent it.
    pub(super) async fn plan_inner(&mut self, sql: &[u8]) -> Result<Plan, Failure> {
        let analysis = analyse(sql, &self.state.common.lex)?;
        let Some(mut catalog) = self.catalog_for(&analysis) else {
            return Ok(Plan::of(Route::Anywhere));
        };
        catalog.is_inner_query = true;
        match self.plan(&mut catalog, &analysis, sql).await? {
            Planned::Rows(plan) => Ok(plan),
            Planned::Metadata(query) => Ok(Plan::of(Route::One(query.part))),
            Planned::Ddl(_) => Err(Refusal::Confused.into()),
        }
    }

    /// Adds session settings, a memory budget and indirectly used keyspaces to the planner's catalog.
    pub fn complete(&self, catalog: &mut StatementCatalog) {
        self.worker
            .catalog
            .add_sources(catalog, &self.worker.topology.load());
        let increment = self.state.setting(b"div_precision_increment");
        catalog
            .memory
            .get_or_insert_with(|| self.shared.memory.share().into());
        catalog.has_snapshot = self.has_snapshot();
        catalog.has_older_snapshot = self.transaction.may_have_snapshot(self.state);
        catalog.plain_reads = self
            .context
            .checked_reads
            .filter(|_| !catalog.is_explained)
            .unwrap_or(PlainReads::Unchecked);
        catalog.isolation = self.transaction.isolation(self.state);
        catalog.has_safe_updates = self.state.has_setting(b"sql_safe_updates", b"ON");
        catalog.skips_key_checks = !self.state.checks_foreign_keys();
        catalog.has_usual_precision = increment.is_none_or(|it| it == b"4");
        catalog.collation = self.state.collation();
        catalog.has_wide_charset = self.state.has_wide_charset();
        let spacing = |name: &[u8]| self.state.number_setting(name).unwrap_or(1);
        catalog.id_spacing = IdSpacing {
            increment: spacing(b"auto_increment_increment"),
            offset: spacing(b"auto_increment_offset"),
        };
        let zone = self.state.setting(b"time_zone");
        catalog.has_fixed_offset = zone.map(|it| matches!(&it[..], [b'+' | b'-', ..] | b"UTC"));
        let mode = self.state.setting(b"sql_mode");
        catalog.is_strict = mode.is_none_or(|it| it.windows(7).any(|it| it == b"STRICT_"));
        catalog
            .temporary_tables
            .clone_from(&self.state.pins.temporary_tables);
        let user = self.state.known_user();
        catalog.table_user = user.filter(|it| it.has_table_grants()).cloned();
    }

    /// The target for a statement without tables.
    pub(super) fn any_target(
        &self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
    ) -> Option<Target> {
        match analysis.traits.intersects(Traits::ASKS_BACK) {
            true => self.transaction.last_target(),
            // Without a target the statement goes to the first shard, where all sessions hold their GET_LOCK() locks.
            false if catalog.chosen.is_some() || concerns_lock(analysis.traits) => None,
            false => self.worker.any_target(self.state, catalog),
        }
    }

    /// If neither the router nor MySQL can parse a query, replaces the router's error with MySQL's syntax error.
    pub async fn explain_refusal(
        &mut self,
        error: RouterError,
        analysis: &Analysis,
        sql: &[u8],
    ) -> RouterError {
        let is_unread = match &error {
            RouterError::OverShards(Refusal::Syntax(_)) => is_query(&analysis.first.kind),
            RouterError::OverShards(_) => analysis.first.kind == Kind::Other,
            _ => false,
        };
        if !is_unread || analysis.first.rest.is_some() {
            return error;
        }
        if analysis.first.kind == Kind::Other {
            return match self.prepare_only(&self.here(sql)).await {
                Err(Failure::Answer(said)) if said.code() == SYNTAX_ERROR => said,
                _ => error,
            };
        }
        match self
            .result_of(&self.here([b"EXPLAIN ", sql].concat()))
            .await
        {
            Err(Failure::Answer(said)) if said.code() == SYNTAX_ERROR => said,
            _ => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_unsupported_statement_names_it_and_suggests_an_alternative() {
        let lex = LexOptions::default();
        for (sql, expected) in [
            ("/* why */ signal sqlstate '45000'", "this SIGNAL statement"),
            ("selec 1", "begins with SELEC; check its syntax"),
        ] {
            let sql = sql.as_bytes();
            let text = unsupported(&classify(sql, &lex).kind, &first_word(sql, &lex));
            assert!(text.contains(expected), "{text}");
            assert!(text.contains("USE `keyspace:-80`"), "{text}");
        }
        assert_eq!(first_word(&[b'x'; 100], &lex).len(), WORD_LENGTH_MAX);
    }
}
