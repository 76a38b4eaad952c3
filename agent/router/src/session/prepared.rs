//! COM_STMT_*: prepared statements belong to the session, which assigns their ids, and are prepared on whichever
//! connection runs them.
//!
//! This module forwards parameter values without decoding them. Long data is buffered until the execution that it
//! belongs to.

mod sharded;

use std::pin::pin;
use std::rc::Rc;

use vt_sql::{LexOptions, Traits, Unsupported, WAS_MYISAM, classify, with_innodb};
use vt_wire::Capabilities;
use vt_wire::command::Command;
use vt_wire::packet::{HEADER_LENGTH, join_payload};
use vt_wire::prepared::{PARAMETER_COUNT_AVAILABLE, Parameters};
use vt_wire::scanner::Answer;

use self::sharded::Shaped;
use super::memory::kept_of_text;
use super::{End, Incoming, Session};
use crate::analysis::is_query;
use crate::analysis::reports::keep_reports;
use crate::analysis::{Analysis, analyse};
use crate::backend::sink::Goal;
use crate::backend::{PreparedUse, Request};
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::pool::place::Place;
use crate::state::{Database, Prepared};

/// Prepared statements of one session: as many as a server allows to all of them by default.
const STATEMENTS_MAX: usize = 16_382;
/// Types of the parameters of one statement, with the names of its attributes: as many as there may be, each with a short name.
const TYPES_LENGTH_MAX: usize = 1 << 20;
/// Length of the command byte in front of the text.
const COMMAND_LENGTH: usize = 1;
/// Where the text begins in the packets of a COM_STMT_PREPARE.
pub(super) const PREPARE_TEXT_OFFSET: usize = HEADER_LENGTH + COMMAND_LENGTH;

/// Where the session is while a statement runs that was prepared in another database.
struct Elsewhere {
    database: Option<Database>,
    place: Option<Rc<Place>>,
}

impl Session {
    pub(super) async fn prepare(&mut self, incoming: &mut Incoming) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        let mut analysis = match analyse_as_innodb(incoming, &self.state.lex) {
            Ok(analysis) => analysis,
            Err(error) => return self.reply_error(&error, sequence).await,
        };
        if let Err(error) = self.admit_preparation(incoming, &analysis) {
            return self.reply_error(&error, sequence).await;
        }
        let text = &incoming.payload()[COMMAND_LENGTH..];
        let digest = self.digest(text);
        if analysis.asks_for_reports(self.state.chooses_reports) {
            let length = text.len();
            match keep_reports(text, &self.state.lex) {
                Ok(text) => incoming.replace_text(length, &text),
                Err(error) => return self.reply_error(&error, sequence).await,
            }
        }
        self.allow_replan(true);
        let Shaped { target, whole } = match self.prepare_in_shard(incoming, &mut analysis).await {
            Ok(shaped) => shaped,
            Err(failure) => return self.answer_failure(failure, sequence).await,
        };
        let id = self.state.take_statement_id();
        let mut request = Request::new(std::mem::take(&mut incoming.wire), Answer::Prepare);
        request.is_read_only = true;
        request.target = target;
        request.names.clone_from(&self.context.names);
        request.schemas.clone_from(&analysis.schemas);
        request.prepared = Some(PreparedUse::Prepare(id));
        let statement = Prepared {
            database: self.state.database.clone(),
            digest: Some(digest),
            over_shards: whole,
            parent: self.trace_preparation(&mut request),
            ..analysed(&request.wire, self.state.lex, analysis)
        };
        self.state.statements.insert(id, statement);
        // It may be about to ask for them.
        let (diagnostics, target) = (
            self.context.diagnostics.take(),
            self.transaction.last_target(),
        );
        let result = self
            .executor()
            .run(&mut request, QueryKind::prepare, Goal::Client)
            .await;
        self.context.diagnostics = diagnostics;
        self.transaction.set_last_target(target);
        if !matches!(&result, Ok(summary) if summary.error.is_none()) {
            self.answered_error = result.as_ref().ok().and_then(|it| it.error);
            self.state.statements.remove(&id);
        }
        if let Err(failure) = result {
            self.answer_failure(failure, sequence).await?;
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
        let sql = &incoming.payload()[COMMAND_LENGTH..];
        self.check_rights(analysis.needs, &analysis.schemas, sql)?;
        if self.state.statements.len() >= STATEMENTS_MAX {
            return Err(RouterError::TooManyStatements(STATEMENTS_MAX));
        }
        self.hold_besides(kept_of_text(incoming.wire.len(), &analysis.schemas))
    }

    pub(super) async fn execute(
        &mut self,
        incoming: &mut Incoming,
        id: u32,
        flags: u8,
    ) -> Result<(), End> {
        let own = self.go_to_database_of(id);
        let result = match self.check_pace() {
            Ok(()) => pin!(self.execute_here(incoming, id, flags)).await,
            Err(error) => self.reply_error(&error, incoming.reply_sequence).await,
        };
        if result.is_ok() && self.state.statements.get(&id).is_some_and(was_myisam) {
            Box::pin(self.warn_of_engine()).await;
        }
        self.come_back(own);
        // Whatever became of it: the client sends them again before the next execution.
        self.forget_long_data(id);
        result
    }

    async fn execute_here(
        &mut self,
        incoming: &mut Incoming,
        id: u32,
        flags: u8,
    ) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        let Some(statement) = self.state.statements.get_mut(&id) else {
            let error = RouterError::UnknownStatement(id);
            return self.reply_error(&error, sequence).await;
        };
        let text = Rc::clone(&statement.prepare_wire);
        let over_shards = statement.over_shards.clone();
        let as_prepared = &text[PREPARE_TEXT_OFFSET..];
        let sql = over_shards.as_deref().unwrap_or(as_prepared);
        self.state.process.begin("Execute", sql);
        let types_length = statement.types.len();
        if let Err(error) = keep_types(statement, incoming.payload(), self.state.capabilities) {
            return self.reply_error(&error, sequence).await;
        }
        let keeps_other_length = statement.types.len() != types_length;
        let mut request = execution_of(statement, id, flags);
        let (needs, parent) = (statement.needs, statement.parent.take());
        let is_read_anew = statement.lex != self.state.lex;
        // Long data is dropped when an execution ends.
        let is_atomic = statement.is_query && statement.long_data.is_empty();
        self.allow_replan(is_atomic);
        if keeps_other_length && let Err(error) = self.hold_types(id, incoming.wire.len()) {
            return self.reply_error(&error, sequence).await;
        }
        // They may have changed since it was prepared.
        let mut checked = self.check_rights(needs, &request.schemas, sql);
        let is_ddl = request.traits.contains(Traits::IMPLICIT_COMMIT);
        if is_ddl && checked.is_ok() {
            checked = self.check_workflows(&request.schemas, sql);
        }
        if is_read_anew && checked.is_ok() {
            checked = self.check_reading(id);
        }
        let has_limits = self.has_limits(request.traits) && checked.is_ok();
        if has_limits && is_query(&classify(sql, &self.state.lex).kind) {
            checked = self
                .context
                .begin_limits(&self.worker, &mut self.state, sql);
        }
        if let Err(error) = checked {
            return self.reply_error(&error, sequence).await;
        }
        match self.state.leave_broken(request.ends_transaction, true) {
            Ok(false) => {}
            Ok(true) => return self.reply_ok(sequence).await,
            Err(error) => return self.reply_error(&error, sequence).await,
        }
        if is_ddl && Box::pin(self.answer_prepared_ddl(sql, sequence)).await? {
            return Ok(());
        }
        let asks_router =
            self.context.diagnostics.is_some() && request.traits.intersects(Traits::ASKS_BACK);
        if over_shards.is_some() || asks_router || self.suspect(sql, &request.schemas).is_some() {
            let whole =
                over_shards.unwrap_or_else(|| Rc::from(&join_payload(&text)[COMMAND_LENGTH..]));
            request.target = Box::pin(self.execute_over_shards(incoming, id, &whole)).await?;
            if request.target.is_none() {
                return Ok(());
            }
            request.names.clone_from(&self.context.names);
        } else if let Some(lease) = &self.state.lease
            && lease.place.is_sharded
        {
            // It names no table, and the transaction may have begun at any shard.
            request.target = self.state.lease_target();
        }
        request.wire = std::mem::take(&mut incoming.wire);
        request.ends_transaction = self.state.end_here(request.ends_transaction);
        self.trace_execution(&mut request, id, parent);
        pin!(self.carry_out(request, sequence, QueryKind::execute)).await
    }

    /// Where a connection does not know the statement yet, its server reads the text as it reads others now.
    fn check_reading(&self, id: u32) -> Result<(), RouterError> {
        let Some(statement) = self.state.statements.get(&id) else {
            return Ok(());
        };
        let payload = join_payload(&statement.prepare_wire);
        let sql = statement
            .over_shards
            .as_deref()
            .unwrap_or(&payload[COMMAND_LENGTH..]);
        let analysis = analyse(sql, &self.state.lex)?;
        self.check_rights(analysis.needs, &analysis.schemas, sql)
    }

    /// The command has no answer, so what is wrong with it is told by the execution, or ends the session.
    pub(super) fn keep_long_data(&mut self, incoming: &Incoming, id: u32) -> Result<(), End> {
        let limit = self.shared.packet_length_max;
        self.hold_besides(incoming.wire.len())
            .map_err(End::Refused)?;
        let Some(statement) = self.state.statements.get_mut(&id) else {
            return Ok(());
        };
        if statement.long_data.len() + incoming.wire.len() > limit {
            return Err(End::Refused(RouterError::PacketTooLarge(limit)));
        }
        statement.long_data.extend_from_slice(&incoming.wire);
        Ok(())
    }

    pub(super) fn forget_long_data(&mut self, id: u32) {
        if let Some(statement) = self.state.statements.get_mut(&id) {
            self.recounts |= !statement.long_data.is_empty();
            statement.long_data = Vec::new();
        }
    }

    pub(super) fn close_statement(&mut self, id: u32) {
        self.recounts = true;
        self.state.close_statement(id);
    }

    /// Goes to the database where a statement was prepared, as a server does; returns what to come back to.
    fn go_to_database_of(&mut self, id: u32) -> Option<Elsewhere> {
        if !self.state.has_moved {
            return None;
        }
        let database = &self.state.statements.get(&id)?.database;
        if database.is_none() || *database == self.state.database {
            return None;
        }
        let database = database.clone();
        Some(Elsewhere {
            database: std::mem::replace(&mut self.state.database, database),
            place: self.state.place.take(),
        })
    }

    fn come_back(&mut self, own: Option<Elsewhere>) {
        if let Some(Elsewhere { database, place }) = own {
            self.state.database = database;
            self.state.place = place;
        }
    }

    pub(super) async fn reset_statement(
        &mut self,
        incoming: &mut Incoming,
        id: u32,
    ) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        if !self.state.statements.contains_key(&id) {
            return self
                .reply_error(&RouterError::UnknownStatement(id), sequence)
                .await;
        }
        self.forget_long_data(id);
        if !self.state.pins.cursors.contains(&id) {
            return self.reply_ok(sequence).await;
        }
        self.continue_statement(incoming, id, Answer::Single).await
    }

    pub(super) async fn fetch(&mut self, incoming: &mut Incoming, id: u32) -> Result<(), End> {
        if !self.state.statements.contains_key(&id) {
            return self
                .reply_error(&RouterError::UnknownStatement(id), incoming.reply_sequence)
                .await;
        }
        if !self.state.pins.cursors.contains(&id) {
            return self
                .reply_error(&RouterError::NoOpenCursor(id), incoming.reply_sequence)
                .await;
        }
        self.continue_statement(incoming, id, Answer::Rows).await
    }

    async fn continue_statement(
        &mut self,
        incoming: &mut Incoming,
        id: u32,
        answer: Answer,
    ) -> Result<(), End> {
        let mut request = Request::new(std::mem::take(&mut incoming.wire), answer);
        request.prepared = Some(PreparedUse::Continue(id));
        let own = self.go_to_database_of(id);
        let sequence = incoming.reply_sequence;
        let result = self.carry_out(request, sequence, QueryKind::execute).await;
        self.come_back(own);
        result
    }
}

/// Analyses a COM_STMT_PREPARE. A table that asks for MyISAM gets InnoDB, as in a query.
fn analyse_as_innodb(incoming: &mut Incoming, lex: &LexOptions) -> Result<Analysis, RouterError> {
    let sql = &incoming.payload()[COMMAND_LENGTH..];
    let refusal = match analyse(sql, lex) {
        Err(error @ RouterError::Unsupported(Unsupported::Engine)) => error,
        other => return other,
    };
    let (length, text) = (sql.len(), with_innodb(sql, lex).ok_or(refusal)?);
    incoming.replace_text(length, &text);
    analyse(&text, lex)
}

fn was_myisam(statement: &Prepared) -> bool {
    // Every execution asks, and nearly none is DDL.
    if !statement
        .traits
        .intersects(Traits::IMPLICIT_COMMIT | Traits::TEMPORARY_TABLE)
    {
        return false;
    }
    let sent = &statement.prepare_wire[PREPARE_TEXT_OFFSET..];
    let sql = statement.over_shards.as_deref().unwrap_or(sent);
    sql.starts_with(WAS_MYISAM.as_bytes())
}

/// What the executor has to know of an execution, without its packets.
fn execution_of(statement: &Prepared, id: u32, flags: u8) -> Request {
    let mut request = Request::new(Vec::new(), Answer::Results);
    request.is_read_only = statement.is_read_only && flags & !PARAMETER_COUNT_AVAILABLE == 0;
    request.traits = statement.traits;
    request.untracked = statement.untracked;
    request.sight = statement.sight;
    request.may_write = statement.may_write;
    request.schemas.clone_from(&statement.schemas);
    request.ends_transaction = statement.ends_transaction;
    request.only_ends = statement.ends_transaction.is_some();
    request.digest = statement.digest;
    request.prepared = Some(PreparedUse::Execute(id));
    request
}

/// A statement of which is known what its text says.
fn analysed(prepare_wire: &[u8], lex: LexOptions, analysis: Analysis) -> Prepared {
    Prepared {
        is_query: is_query(&analysis.first.kind),
        is_read_only: analysis.is_read_only,
        needs: analysis.needs,
        traits: analysis.traits,
        untracked: analysis.untracked,
        sight: analysis.sight,
        may_write: analysis.may_write,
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
