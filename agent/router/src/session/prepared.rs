//! COM_STMT_*: prepared statements belong to the session, which assigns their ids, and are prepared on whichever
//! connection runs them.
//!
//! This module forwards parameter values without decoding them. Long data is buffered until the execution that it
//! belongs to.

mod sharded;

use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

use vt_interpreter::Changes;
use vt_sql::{LexOptions, Traits, Unsupported, WAS_MYISAM, classify, with_innodb};
use vt_wire::Capabilities;
use vt_wire::command::Command;
use vt_wire::packet::join_payload;
use vt_wire::prepared::{PARAMETER_COUNT_AVAILABLE, Parameters};
use vt_wire::scanner::Answer;

use self::sharded::Shaped;
use super::limits::{sort_of, start};
use super::memory::kept_of_text;
use super::spans::{trace_execution, trace_preparation};
use super::{Handled, Incoming, Session, Unanswered};
use crate::analysis::is_query;
use crate::analysis::reports::keep_reports;
use crate::analysis::{Analysis, analyse};
use crate::backend::sink::Goal;
use crate::backend::{Failure, PreparedUse, Request};
use crate::definitions::may_outdate;
use crate::error::RouterError;
use crate::execute::has_limits;
use crate::local::LocalReply;
use crate::local::alter::OnlineAlter;
use crate::local::engine::warn_of_engine;
use crate::local::time_zone;
use crate::local::writes::{check_writes, may_end_part, may_need_check};
use crate::observe::metrics::QueryKind;
use crate::overload::work::Sort;
use crate::pool::place::ServerPlace;
use crate::state::{Database, PREPARE_TEXT_OFFSET, Prepared};

/// The most prepared statements per session: MySQL's default limit for a whole server.
const STATEMENTS_MAX: usize = 16_382;
/// The most bytes for one statement's parameter types and attribute names: enough for the maximum with short names.
const TYPES_LENGTH_MAX: usize = 1 << 20;

/// The session's own database and server, saved while it runs a statement that was prepared in another database.
struct Elsewhere {
    database: Option<Database>,
    place: Option<Rc<ServerPlace>>,
}

impl Session {
    pub(super) async fn prepare(&mut self, incoming: &mut Incoming) -> Handled {
        let sequence = incoming.reply_sequence;
        let mut analysis = analyse_as_innodb(incoming, &self.state.common.lex)?;
        self.admit_preparation(incoming, &analysis)?;
        let digest = self.digest(incoming.text());
        if analysis.asks_for_reports(self.state.chooses_reports) {
            incoming.replace_text(&keep_reports(incoming.text(), &self.state.common.lex)?);
        }
        self.allow_replan(true);
        let Shaped { target, whole } = self.prepare_in_shard(incoming, &mut analysis).await?;
        let id = self.state.take_statement_id();
        let mut request = Request::new(std::mem::take(&mut incoming.wire), Answer::Prepare);
        request.is_read_only = true;
        request.target = target;
        request.names.clone_from(&self.context.names);
        request.schemas.clone_from(&analysis.schemas);
        request.prepared = Some(PreparedUse::Prepare(id));
        let statement = Prepared {
            database: self.state.common.database.clone(),
            digest: Some(digest),
            over_shards: whole,
            parent: trace_preparation(&self.worker, &self.state, &mut request),
            ..analysed(&request.wire, self.state.common.lex, analysis)
        };
        self.state.statements.insert(id, statement);
        // Preserve the last statement's diagnostics, because the statement being prepared may ask for them.
        let diagnostics = self.context.diagnostics.take();
        let target = self.transaction.last_target();
        let result = self
            .executor()
            .run(&mut request, QueryKind::prepare, Goal::Client)
            .await;
        self.context.diagnostics = diagnostics;
        self.transaction.set_last_target(target);
        if !matches!(&result, Ok(summary) if summary.error.is_none()) {
            self.client.answered_error = result.as_ref().ok().and_then(|it| it.error);
            self.state.statements.remove(&id);
        }
        if let Err(failure) = result {
            self.answer(Err(failure.into()), sequence).await?;
        }
        if let Some(unsent) = &mut self.unsent {
            *unsent = request.wire;
        }
        Ok(())
    }

    /// Whether the session may prepare this statement, and has room for it.
    fn admit_preparation(
        &mut self,
        incoming: &Incoming,
        analysis: &Analysis,
    ) -> Result<(), RouterError> {
        if let Some(error) = self.state.broken_error() {
            return Err(error);
        }
        if analysis.is_local() {
            return Err(RouterError::NotPreparable);
        }
        self.admission()
            .check_rights(analysis.needs, &analysis.schemas, incoming.text())?;
        if self.state.statements.len() >= STATEMENTS_MAX {
            return Err(RouterError::TooManyStatements(STATEMENTS_MAX));
        }
        let bytes = kept_of_text(incoming.wire.len(), &analysis.schemas);
        self.memory.hold_besides(&self.state, bytes)
    }

    pub(super) async fn execute(&mut self, incoming: &mut Incoming, id: u32, flags: u8) -> Handled {
        let own = self.go_to_database_of(id);
        let mut result = pin!(self.execute_here(incoming, id, flags)).await;
        if result.is_err() {
            result = Box::pin(self.answer(result, incoming.reply_sequence)).await;
        }
        if result.is_ok() && self.state.statements.get(&id).is_some_and(was_myisam) {
            Box::pin(warn_of_engine(&mut self.executor())).await;
        }
        self.come_back(own);
        // Drop the long data whatever the outcome: the client sends it again before the next execution.
        self.forget_long_data(id);
        result
    }

    async fn execute_here(&mut self, incoming: &mut Incoming, id: u32, flags: u8) -> Handled {
        let sort = self
            .state
            .statements
            .get(&id)
            .map_or(Sort::Control, |it| it.sort);
        self.admission().check_pace(sort)?;
        let sequence = incoming.reply_sequence;
        let Some(statement) = self.state.statements.get_mut(&id) else {
            return Err(RouterError::UnknownStatement(id).into());
        };
        let text = Rc::clone(&statement.prepare_wire);
        let over_shards = statement.over_shards.clone();
        let as_prepared = &text[PREPARE_TEXT_OFFSET..];
        let sql = over_shards.as_deref().unwrap_or(as_prepared);
        self.state.process.begin("Execute", sql, Instant::now());
        let types_length = statement.types.len();
        let capabilities = self.state.common.capabilities;
        keep_types(statement, incoming.payload(), capabilities)?;
        let keeps_other_length = statement.types.len() != types_length;
        let mut request = execution_of(statement, id, flags);
        request.schemas.clone_from(&statement.schemas);
        let (needs, parent) = (statement.needs, statement.parent.take());
        let is_read_anew = statement.lex != self.state.common.lex;
        // An execution with long data cannot be planned again, because that data is dropped when it ends.
        let is_atomic = statement.is_query && statement.long_data.is_empty();
        self.allow_replan(is_atomic);
        if keeps_other_length {
            self.memory
                .hold_types(&mut self.state, id, incoming.wire.len())?;
        }
        // The user's rights may have changed since the statement was prepared.
        self.admission()
            .check_rights(needs, &request.schemas, sql)?;
        if request.traits.contains(Traits::IMPLICIT_COMMIT) {
            self.admit_ddl(&mut request, sql)?;
        }
        if is_read_anew {
            self.check_reading(id)?;
        }
        let state = &mut self.state;
        if has_limits(state, request.traits) && is_query(&classify(sql, &state.common.lex).kind) {
            self.context.begin_limits(&self.worker, state, sql)?;
        }
        if self.state.leave_broken(request.ends_transaction, true)? {
            return self.reply(LocalReply::Done, sequence).await;
        }
        pin!(start(self, (request.digest, sort), &request.schemas, sql)).await?;
        let answered = pin!(self.before_execution(&request, sql)).await?;
        if let Some(reply) = answered {
            return self.reply(reply, sequence).await;
        }
        let asks_router =
            self.context.diagnostics.is_some() && request.traits.intersects(Traits::ASKS_BACK);
        if over_shards.is_some()
            || asks_router
            || self.rewriter().suspect(sql, &request.schemas).is_some()
        {
            let whole = over_shards.unwrap_or_else(|| Rc::from(&join_payload(&text)[1..]));
            let aimed = Box::pin(self.execute_over_shards(incoming, id, &whole)).await?;
            let Some(aimed) = aimed else { return Ok(()) };
            (request.target, request.reach) = (Some(aimed.0), aimed.1);
            request.names.clone_from(&self.context.names);
        } else {
            request.target = self.state.sharded_lease_target();
        }
        request.wire = std::mem::take(&mut incoming.wire);
        request.ends_transaction = self.state.end_here(request.ends_transaction);
        trace_execution(&self.worker, &self.state, &mut request, id, parent);
        pin!(self.carry_out(request, sequence, QueryKind::execute)).await
    }

    fn admit_ddl(&self, request: &mut Request, sql: &[u8]) -> Result<(), RouterError> {
        request.outdates = may_outdate(&self.worker, sql, &self.state.common.lex);
        self.admission().check_workflows(&request.schemas, sql)
    }

    /// What must be done first for some statements. Returns the answer if that was all.
    async fn before_execution(
        &mut self,
        request: &Request,
        sql: &[u8],
    ) -> Result<Option<LocalReply>, Unanswered> {
        if self.transaction.has_pending(&self.state) {
            Box::pin(self.begin_with_pending(sql, request.traits)).await?;
        }
        pin!(self.refuse_barred(&request.schemas, (sql, request.writes()))).await?;
        if request.traits.contains(Traits::IMPLICIT_COMMIT)
            && let Some(reply) = Box::pin(self.alter_online(sql)).await?
        {
            return Ok(Some(reply));
        }
        if request.may_write
            && (may_need_check(&self.state, sql)
                || time_zone::needs_check(&self.state, !request.schemas.is_empty()))
            || may_end_part(&self.transaction, sql)
        {
            Box::pin(check_writes(&mut self.executor(), sql)).await?;
        }
        Ok(None)
    }

    /// Runs an ALTER TABLE online if that applies. `None` if the statement should go to the servers unchanged.
    async fn alter_online(&mut self, sql: &[u8]) -> Result<Option<LocalReply>, Failure> {
        let executor = &mut self.executor();
        Ok(match (OnlineAlter { executor }).alter_online(sql).await? {
            // The statement was prepared without a result set, so no rows can be sent.
            Some(LocalReply::Rows(_)) => Some(LocalReply::Changed(Changes::default())),
            other => other,
        })
    }

    /// Rechecks a prepared statement's privileges with the current lexer settings, which a new PREPARE would use.
    fn check_reading(&self, id: u32) -> Result<(), RouterError> {
        let Some(statement) = self.state.statements.get(&id) else {
            return Ok(());
        };
        let sql = &statement.text();
        let analysis = analyse(sql, &self.state.common.lex)?;
        self.admission()
            .check_rights(analysis.needs, &analysis.schemas, sql)
    }

    /// Buffers COM_STMT_SEND_LONG_DATA. It has no response, so an error is reported at execution or ends the session.
    pub(super) fn keep_long_data(
        &mut self,
        incoming: &Incoming,
        id: u32,
    ) -> Result<(), RouterError> {
        let limit = self.shared.packet_length_max;
        self.memory.hold_besides(&self.state, incoming.wire.len())?;
        let Some(statement) = self.state.statements.get_mut(&id) else {
            return Ok(());
        };
        if statement.long_data.len() + incoming.wire.len() > limit {
            return Err(RouterError::PacketTooLarge(limit));
        }
        statement.long_data.extend_from_slice(&incoming.wire);
        Ok(())
    }

    pub(super) fn forget_long_data(&mut self, id: u32) {
        if let Some(statement) = self.state.statements.get_mut(&id) {
            self.memory.recounts |= !statement.long_data.is_empty();
            statement.long_data = Vec::new();
        }
    }

    pub(super) fn close_statement(&mut self, id: u32) {
        self.memory.recounts = true;
        self.state.close_statement(id);
    }

    /// Switches to the database in which a statement was prepared, as MySQL does. Returns the state to restore.
    fn go_to_database_of(&mut self, id: u32) -> Option<Elsewhere> {
        if !self.state.has_moved {
            return None;
        }
        let database = &self.state.statements.get(&id)?.database;
        if database.is_none() || *database == self.state.common.database {
            return None;
        }
        let database = database.clone();
        Some(Elsewhere {
            database: std::mem::replace(&mut self.state.common.database, database),
            place: self.state.place.take(),
        })
    }

    fn come_back(&mut self, own: Option<Elsewhere>) {
        if let Some(Elsewhere { database, place }) = own {
            self.state.common.database = database;
            self.state.place = place;
        }
    }

    pub(super) async fn reset_statement(&mut self, incoming: &mut Incoming, id: u32) -> Handled {
        let sequence = incoming.reply_sequence;
        if !self.state.statements.contains_key(&id) {
            return Err(RouterError::UnknownStatement(id).into());
        }
        self.forget_long_data(id);
        if !self.state.pins.cursors.contains(&id) {
            return self.reply(LocalReply::Done, sequence).await;
        }
        self.continue_statement(incoming, id, Answer::Single).await
    }

    pub(super) async fn fetch(&mut self, incoming: &mut Incoming, id: u32) -> Handled {
        if !self.state.statements.contains_key(&id) {
            return Err(RouterError::UnknownStatement(id).into());
        }
        if !self.state.pins.cursors.contains(&id) {
            return Err(RouterError::NoOpenCursor(id).into());
        }
        self.continue_statement(incoming, id, Answer::Rows).await
    }

    async fn continue_statement(
        &mut self,
        incoming: &mut Incoming,
        id: u32,
        answer: Answer,
    ) -> Handled {
        let mut request = Request::new(std::mem::take(&mut incoming.wire), answer);
        request.prepared = Some(PreparedUse::Continue(id));
        let own = self.go_to_database_of(id);
        let sequence = incoming.reply_sequence;
        let result = self.carry_out(request, sequence, QueryKind::execute).await;
        let result = self.answer(result, sequence).await;
        self.come_back(own);
        result
    }
}

/// Analyses a COM_STMT_PREPARE. A table that asks for MyISAM gets InnoDB, as in a query.
fn analyse_as_innodb(incoming: &mut Incoming, lex: &LexOptions) -> Result<Analysis, RouterError> {
    let sql = incoming.text();
    let refusal = match analyse(sql, lex) {
        Err(error @ RouterError::Unsupported(Unsupported::Engine)) => error,
        other => return other,
    };
    let text = with_innodb(sql, lex).ok_or(refusal)?;
    incoming.replace_text(&text);
    analyse(&text, lex)
}

fn was_myisam(statement: &Prepared) -> bool {
    // Fast path: this runs for every execution, and hardly any is DDL.
    let of_ddl = Traits::IMPLICIT_COMMIT | Traits::TEMPORARY_TABLE;
    statement.traits.intersects(of_ddl) && statement.raw_text().starts_with(WAS_MYISAM.as_bytes())
}

/// Builds the request for an execution, without its packets.
#[inline]
pub(super) fn execution_of(statement: &Prepared, id: u32, flags: u8) -> Request {
    let mut request = Request::new(Vec::new(), Answer::Results);
    request.is_read_only = statement.is_read_only && flags & !PARAMETER_COUNT_AVAILABLE == 0;
    request.traits = statement.traits;
    request.untracked = statement.untracked;
    request.visibility = statement.visibility;
    request.may_write = statement.may_write;
    request.reads_snapshot = statement.reads_snapshot;
    request.ends_transaction = statement.ends_transaction;
    request.only_ends = statement.ends_transaction.is_some();
    request.digest = statement.digest;
    request.prepared = Some(PreparedUse::Execute(id));
    request
}

/// Builds a prepared statement from the analysis of its SQL.
fn analysed(prepare_wire: &[u8], lex: LexOptions, analysis: Analysis) -> Prepared {
    Prepared {
        is_query: is_query(&analysis.first.kind),
        sort: sort_of(&analysis),
        is_read_only: analysis.is_read_only,
        needs: analysis.needs,
        traits: analysis.traits,
        untracked: analysis.untracked,
        visibility: analysis.visibility,
        may_write: analysis.may_write,
        reads_snapshot: analysis.reads_snapshot,
        schemas: analysis.schemas,
        ends_transaction: analysis.ends_transaction,
        ..Prepared::new(prepare_wire, lex)
    }
}

/// Remembers the types of the parameters when the execution carries them.
fn keep_types(
    statement: &mut Prepared,
    payload: &[u8],
    capabilities: Capabilities,
) -> Result<(), RouterError> {
    let Command::StmtExecute {
        flags, parameters, ..
    } = Command::parse(payload, capabilities)?
    else {
        return Ok(());
    };
    let parsed = Parameters::parse(parameters, statement.parameters, flags, capabilities)?;
    if let Some(Parameters {
        count,
        types: Some(types),
        ..
    }) = parsed
        && types != statement.types
    {
        if types.len() > TYPES_LENGTH_MAX {
            return Err(RouterError::TypesTooLong(TYPES_LENGTH_MAX));
        }
        statement.types = types.to_vec();
        statement.typed = count;
    }
    Ok(())
}
