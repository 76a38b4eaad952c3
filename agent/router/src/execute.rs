//! Runs a session's statements: on a single server, or as a plan over shards through `vt_interpreter`.
//!
//! It writes to the client only the rows that servers send. Every other response is returned to the session as a
//! [`Reply`].

mod attempts;
mod batch;
mod commit;
mod commit_watch;
mod confirm;
mod counts;
mod ddl;
mod describe;
mod found_rows;
mod hints;
mod limits;
mod load_data;
mod locks;
mod merge;
mod metadata;
mod moves;
mod next_ids;
mod plan;
mod planner_thread;
mod record;
mod requests;
mod routines;
mod sequences;
mod servers;
mod snapshot;
mod spelling;
mod sums;
mod syntax;
mod targeted;
mod undo;
mod variables;
mod vexplain;
mod writes;
mod zerofill;

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use vt_interpreter::{Changes, Servers};
use vt_planner::sharding::{Merged, NewIds, Part, PlainReads, Plan, Route, Scatter};
use vt_sql::{Kind, Traits};
use vt_wire::Capabilities;
use vt_wire::error_code::UNKNOWN_COLUMN;
use vt_wire::scanner::Summary;

pub use self::attempts::Attempts;
pub use self::counts::fetch_counts;
use self::ddl::DdlRun;
pub use self::ddl::{run_own_ddl, run_yielding, warning};
pub use self::describe::Describer;
use self::limits::Limits;
pub use self::limits::has_limits;
pub use self::locks::ConsistentSnapshot;
use self::merge::{RowSender, Sent};
use self::moves::Watches;
pub use self::plan::Planned;
pub use self::record::{record, record_digest};
use self::requests::unsharded_target;
pub use self::requests::{COM_STMT_PREPARE, ServerStatement, reach_of};
pub use self::spelling::check_name_charset;
pub use self::vexplain::Explainer;
use super::Shared;
use super::analysis::Analysis;
use super::backend::diagnostics::Diagnostics;
use super::backend::sink::Goal;
use super::backend::{Failure, Request, Target, Worker};
use super::catalog::{Names, Origins, StatementCatalog};
use super::error::RouterError;
use super::net::socket::Channel;
use super::observe::metrics::QueryKind;
use super::state::State;
use super::transaction::Transaction;

const DUPLICATE_ENTRY: u16 = 1062;

/// The parts of a session that running a statement needs.
pub struct Executor<'a> {
    pub worker: &'a Worker,
    pub shared: &'a Shared,
    pub client: &'a mut Channel,
    pub state: &'a mut State,
    pub transaction: &'a mut Transaction,
    pub context: &'a mut Context,
}

/// What is known about the running statement, and about the one before it.
#[derive(Default)]
pub struct Context {
    /// The names of shards' schemas, which the client must not see in answers.
    pub names: Option<Rc<Names>>,
    /// The original column definitions for the statement's result.
    pub origins: Option<Origins>,
    /// Set while an `information_schema` query about another keyspace runs: its target, or why it is refused.
    pub detour: Option<Box<Result<Target, RouterError>>>,
    limits: Option<Box<Limits>>,
    /// Set while VEXPLAIN QUERIES runs.
    steps: Option<Box<vexplain::SentStatements>>,
    /// The client's statement neither writes nor locks rows.
    only_reads: bool,
    /// Set while a client's statement runs that reads some table without locks.
    reads_snapshot: bool,
    /// Set while a client's plain read of tables runs: the keyspaces that it names.
    plain_read: Option<Vec<String>>,
    /// Set if that read is to see whole transactions.
    checked_reads: Option<PlainReads>,
    /// The inserted rows have explicit ids; see [`Request::keeps_insert_id`].
    pub keeps_insert_id: bool,
    /// The statement calls a procedure that may change LAST_INSERT_ID(), which no response tells.
    may_set_insert_id: bool,
    /// The statement's stored functions were checked, and leave no state on a connection.
    has_checked_functions: bool,
    /// Set if they use tables, with whether they may change rows.
    program_writes: Option<bool>,
    /// The attempts left after this one, for a statement that loses a race with another session.
    repeats: u8,
    /// Whether the plan is that of an upsert which assumes that its row is new.
    may_be_overtaken: bool,
    /// Set while a statement runs that is repeated if rows change shards meanwhile.
    watches: Option<Box<Watches>>,
    /// See [`Plan::relies_on_gaps`].
    relies_on_gaps: bool,
    /// The failed attempt is undone, and the router's transaction stays open for the next one.
    keeps_transaction: bool,
    /// The generated ids, for use by the statements that the write's steps run.
    new_ids: Option<Arc<NewIds>>,
    /// The time by which the newest generated ids must be stored, to need no check.
    ids_due: Option<Instant>,
    /// Whether LOCK TABLES has run, so that UNLOCK TABLES must commit.
    has_dump_locks: bool,
    /// The queries that planning has sent, and the rows fetched from one server for another.
    pub scatter: Option<Box<Scatter>>,
    pub rows_shipped: u64,
    /// The last statement's row counts and warnings, if no single server has them.
    pub diagnostics: Option<Box<Diagnostics>>,
}

/// What is left for the session to do after [`Attempts::run`].
pub enum Reply {
    /// Nothing has run yet: forward this statement to one server, as in an unsharded keyspace.
    Forward(ServerStatement),
    /// The complete response, to send as it is.
    Packets(Vec<u8>),
    /// Send an OK packet with these counts and this sequence id.
    Changed(Changes, u8),
    /// The rows have been sent. End them with a packet that has this sequence id, and only then call
    /// [`Executor::close_snapshot`], so that the client need not wait for that.
    EndOfRows(Diagnostics, u8),
}

impl Context {
    pub fn end_command(&mut self) {
        self.names = None;
        self.origins = None;
        self.limits = None;
        (self.keeps_insert_id, self.has_checked_functions) = (false, false);
        (self.may_set_insert_id, self.program_writes) = (false, None);
        (self.scatter, self.rows_shipped) = (None, 0);
    }

    /// Clears the stored function trait for checked functions, since it would pin the session to its connection.
    fn spare_connection(&self, request: &mut Request) {
        if self.has_checked_functions {
            request.traits = request.traits.without(Traits::STORED_FUNCTION);
        }
        if let Some(writes) = self.program_writes {
            request.runs_program = true;
            request.may_write |= writes;
        }
    }

    /// Stores diagnostics for the next statement, with shard schema names replaced by the keyspace name.
    pub fn keep_diagnostics(&mut self, mut diagnostics: Diagnostics) {
        if let Some(names) = &self.names {
            for field in diagnostics.conditions.iter_mut().flatten().flatten() {
                if let Some(renamed) = names.renames.apply(field) {
                    *field = renamed;
                }
            }
        }
        self.diagnostics = Some(Box::new(diagnostics));
    }
}

impl Executor<'_> {
    /// Runs a request on one server, and records it in the metrics.
    pub async fn run(
        &mut self,
        request: &mut Request,
        kind: QueryKind,
        goal: Goal<'_>,
    ) -> Result<Summary, Failure> {
        let started = self.admit(request, kind)?;
        let mut sink = goal.sink(self.client);
        let result = pin!(
            self.transaction
                .run(self.worker, self.state, &mut sink, request)
        )
        .await;
        record(
            self.worker,
            self.state,
            request,
            result.as_ref(),
            started.elapsed(),
        );
        result
    }

    /// Counts a request and applies the statement's context to it. Returns its start time.
    fn admit(&mut self, request: &mut Request, kind: QueryKind) -> Result<Instant, RouterError> {
        self.worker.metrics.count_query(kind);
        if let Some(target) = self.context.detour.as_deref() {
            // With a target, the query can run even while a transaction is open on another replica set.
            request.target.get_or_insert(target.clone()?);
            request.is_detour = true;
        }
        request.keeps_insert_id = self.context.keeps_insert_id;
        if self.context.may_set_insert_id {
            request.traits |= Traits::LAST_INSERT_ID | Traits::SETS_LAST_INSERT_ID;
        }
        self.context.spare_connection(request);
        self.context.diagnostics = None;
        Ok(request
            .begun
            .as_ref()
            .map_or_else(Instant::now, |it| it.started))
    }

    async fn reply_to_write(
        &mut self,
        plan: Plan,
        analysis: &Analysis,
        sequence: u8,
    ) -> Result<Reply, Failure> {
        let mut changes = self.run_write(plan).await?;
        if analysis.first.kind == Kind::Update {
            // Add the rows that moved to another shard: they were deleted and inserted, so no server counted them.
            let (matched, changed) = changes.updated.unwrap_or_default();
            let in_place = if self.state.has_capability(Capabilities::FOUND_ROWS) {
                matched
            } else {
                changed
            };
            let moved = changes.affected_rows.saturating_sub(in_place);
            changes.updated = Some((matched + moved, changed + moved));
            if !analysis.traits.contains(Traits::SETS_LAST_INSERT_ID) {
                changes.last_insert_id = 0;
            }
        }
        Ok(Reply::Changed(changes, sequence))
    }

    async fn plan_and_run(
        &mut self,
        catalog: &mut StatementCatalog,
        (sql, analysis): (&[u8], &Analysis),
        is_binary: bool,
        sequence: u8,
    ) -> Result<Reply, Failure> {
        if catalog.chosen.is_none() && analysis.first.rest.is_none() {
            let kind = &analysis.first.kind;
            if matches!(kind, Kind::LoadData { .. }) {
                return Box::pin(load_data::load_data(self, catalog, sql, sequence)).await;
            } else if locks::is_lock_or_snapshot(kind) {
                let mut snapshot = ConsistentSnapshot { executor: self };
                let changes = Box::pin(snapshot.lock_or_snapshot(catalog, kind, sql)).await?;
                return Ok(Reply::Changed(changes, sequence));
            }
        }
        let mut describer = Describer { executor: self };
        let planned = match describer.plan_with_origins(catalog, analysis, sql).await {
            Ok(planned) => planned,
            // The table is not a sequence, so `SELECT next value FROM t` is ordinary SQL: forward it unchanged.
            Err(Failure::Answer(error))
                if error.code() == UNKNOWN_COLUMN
                    && analysis.traits.contains(Traits::NEXT_VALUES) =>
            {
                let target = unsharded_target(self.worker, &analysis.schemas);
                let sql = sql.to_vec();
                return Ok(Reply::Forward(ServerStatement { target, sql }));
            }
            Err(Failure::Answer(error @ RouterError::OverShards(_))) => {
                return Err(self.explain_refusal(error, analysis, sql).await.into());
            }
            Err(failure) => return Err(failure),
        };
        match planned {
            Planned::Rows(plan) => {
                self.run_plan(plan, catalog, (sql, analysis), is_binary, sequence)
                    .await
            }
            Planned::Metadata(query) => query.run(self, is_binary).await.map(Reply::Packets),
            Planned::Ddl(ref ddl) => {
                let executor = self;
                Box::pin(DdlRun { executor, ddl }.run(sequence)).await
            }
        }
    }

    async fn run_plan(
        &mut self,
        mut plan: Plan,
        catalog: &mut StatementCatalog,
        (sql, analysis): (&[u8], &Analysis),
        is_binary: bool,
        sequence: u8,
    ) -> Result<Reply, Failure> {
        // A row that moves to another shard is inserted there with its id.
        let inserts_nothing = matches!(analysis.first.kind, Kind::Update | Kind::Delete);
        self.context.keeps_insert_id = plan.has_sequence || inserts_nothing;
        self.context.scatter = Some(Box::new(std::mem::take(&mut plan.scatter)));
        if let (Kind::Set(_), Route::One(_) | Route::Each(_), None) =
            (&analysis.first.kind, &plan.route, &catalog.chosen)
        {
            // A SET with a subquery runs as SELECT ... INTO, which reports one affected row; SET must report none.
            let mut changes = match &plan.route {
                Route::One(part) => {
                    Box::pin(self.write(Some(part), part.text.bytes.clone())).await?
                }
                _ => Box::pin(self.run_write(plan)).await?,
            };
            changes.affected_rows = 0;
            return Ok(Reply::Changed(changes, sequence));
        }
        let mut sender = RowSender {
            executor: self,
            is_binary,
            sequence,
        };
        if plan.rows_expected.is_some()
            && let Some(reply) =
                Box::pin(sender.try_first_rows((catalog, sql, analysis), &mut plan)).await?
        {
            return Box::pin(self.count_offset(reply, &plan.route, sql)).await;
        }
        let origins = sender.executor.context.origins.as_ref();
        let is_padded = zerofill::Widths::of(origins, is_binary).is_some();
        // Without a LIMIT, each server applies `sql_select_limit` only to its own rows, so limit the total here.
        let rows_max = |parts: &[Part]| {
            if parts.len() > 1 && catalog.chosen.is_none() {
                sender.executor.state.select_limit()
            } else {
                u64::MAX
            }
        };
        let (parts, order): (&[Part], Option<&Merged>) = match plan.route {
            Route::Anywhere => {
                let (target, sql) = (self.any_target(catalog, analysis), sql.to_vec());
                return Ok(Reply::Forward(ServerStatement { target, sql }));
            }
            Route::One(ref part) if is_padded => (std::slice::from_ref(part), None),
            Route::One(part) => return Ok(Reply::Forward(self.statement_of(part)?)),
            Route::Appended(ref parts) => (parts, None),
            Route::Merged(ref order) => (&order.parts, Some(order)),
            _ => return self.reply_to_write(plan, analysis, sequence).await,
        };
        let rows_max = rows_max(parts);
        // Neither kind of plan is made again, so this recurses at most twice.
        match sender.send_rows((parts, order), rows_max).await? {
            Sent::Rows(reply) => return Box::pin(self.count_offset(reply, &plan.route, sql)).await,
            Sent::NeedsWholePages => self
                .worker
                .catalog
                .avoid_short_pages(catalog, sql, self.state),
            Sent::NeedsOneServer => catalog.is_inner_query = true,
        }
        Box::pin(self.plan_and_run(catalog, (sql, analysis), is_binary, sequence)).await
    }
}
