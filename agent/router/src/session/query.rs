//! COM_QUERY: answers the router's own statements, refuses statements after a lost transaction, and forwards the rest.

mod engine;
mod several;
mod xa;

use std::pin::pin;

use vt_proto::atomic_commit::TransactionMode;
use vt_sql::{Kind, Plan, Statement, Traits, Unsupported, WAS_MYISAM, classify, with_innodb};
use vt_wire::scanner::Answer;

use super::local::keyspaces;
use super::moving_tables::check_unparked;
use super::rights::{Asked, asked};
use super::sharded;
use super::{End, Incoming, Session};
use crate::analysis::reports::keep_reports;
use crate::analysis::{Analysis, end_of, is_query};
use crate::backend::{Failure, Request, Savepoint};
use crate::error::RouterError;
use crate::execute::ConsistentSnapshot;
use crate::net::socket::give_back;
use crate::observe::digests::DigestId;
use crate::observe::metrics::QueryKind;
use crate::rights::open_tables_of;
use crate::state::variables;
use crate::state::variables::{Mode, Variable, Variables};
use crate::state::{Database, Role, State};

impl Session {
    /// The text is the last `length` bytes of the payload.
    pub(super) async fn query(
        &mut self,
        incoming: &mut Incoming,
        length: usize,
    ) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        if let Err(error) = self.check_pace() {
            return self.reply_error(&error, sequence).await;
        }
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        let mut analysis = match self.analyse(sql) {
            Ok(analysis) => analysis,
            Err(error) => return Box::pin(self.query_refused(incoming, length, error)).await,
        };
        if self.state.database.is_none()
            && let Some(home) = self.home_of(&analysis, sql)
        {
            return Box::pin(self.query_in(home, incoming, length)).await;
        }
        if let Err(error) = self.admit_query(&analysis, sql) {
            return Box::pin(self.query_refused(incoming, length, error)).await;
        }
        if analysis.first.rest.is_some() && self.runs_one_by_one(&analysis, sql) {
            return Box::pin(self.query_one_by_one(incoming, length)).await;
        }
        if is_rare(&analysis.first.kind)
            && Box::pin(self.answer_rare(sql.to_vec(), sequence)).await?
        {
            return Ok(());
        }
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        if let Err(error) = self.check_variable(&analysis, sql).await {
            return self.reply_error(&error, sequence).await;
        }
        let is_alone = analysis.first.rest.is_none();
        match self.leave_broken(&analysis) {
            Ok(false) => {}
            Ok(true) => return self.reply_ok(sequence).await,
            Err(error) => return self.reply_error(&error, sequence).await,
        }
        if is_alone
            && is_named_statement(&analysis.first.kind)
            && Box::pin(self.named_statement(incoming, length, &analysis)).await?
        {
            return Ok(());
        }
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        if let Some(here) = here(&analysis, sql, &self.state) {
            return Box::pin(self.answer_here(here, analysis.first.span.of(sql), sequence)).await;
        }
        let digest = self.digest(sql);
        if self.transaction.has_unused_snapshot(&self.state)
            && let Err(failure) = Box::pin(self.reopen_snapshot(&analysis)).await
        {
            return self.answer_failure(failure, sequence).await;
        }
        let mut length = length;
        if self.has_limits(analysis.traits) || self.may_restate(analysis.traits) {
            match self.adjust(incoming, length, &mut analysis) {
                Ok(new) => length = new,
                Err(error) => {
                    return Box::pin(self.reply_refusal(incoming, length, &analysis, error)).await;
                }
            }
        }
        pin!(self.send_query(incoming, length, analysis, digest)).await
    }

    /// See [`State::leave_broken`].
    fn leave_broken(&mut self, analysis: &Analysis) -> Result<bool, RouterError> {
        if analysis.first.traits.contains(Traits::XA_OVER) {
            // Its transaction has a name, and the server tells whether there is one of that name still.
            self.state.broken = None;
        }
        let is_alone = analysis.first.rest.is_none();
        self.state.leave_broken(end_of(analysis.plan), is_alone)
    }

    async fn reopen_snapshot(&mut self, analysis: &Analysis) -> Result<(), Failure> {
        match self
            .catalog_for(analysis)
            .filter(|_| analysis.ends_transaction.is_none())
        {
            Some(catalog) => {
                ConsistentSnapshot {
                    executor: &mut self.executor(),
                }
                .reopen_snapshot(&catalog)
                .await
            }
            None => Ok(()),
        }
    }

    fn admit_query(&mut self, analysis: &Analysis, sql: &[u8]) -> Result<(), RouterError> {
        self.check_rights(analysis.needs, &analysis.schemas, sql)?;
        if analysis.traits.contains(Traits::IMPLICIT_COMMIT) {
            self.check_workflows(&analysis.schemas, sql)?;
        }
        if matches!(analysis.first.kind, Kind::Show(_) | Kind::LockTables) {
            // Dumps send these, perhaps to a router that has never heard of the move.
            check_unparked(sql, &self.state.lex)?;
        }
        self.check_shard(&analysis.first.kind)?;
        match analysis.traits.intersects(Traits::OF_XA) {
            true => self.admit_xa(analysis, sql),
            false => Ok(()),
        }
    }

    async fn reply_refusal(
        &mut self,
        incoming: &Incoming,
        length: usize,
        analysis: &Analysis,
        error: RouterError,
    ) -> Result<(), End> {
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        let error = self.executor().explain_refusal(error, analysis, sql).await;
        self.reply_error(&error, incoming.reply_sequence).await
    }

    /// Whether the statement was one that the router answers itself.
    async fn answer_rare(&mut self, sql: Vec<u8>, sequence: u8) -> Result<bool, End> {
        Ok(self.show_log(&sql, sequence).await? || self.answer_command(&sql, sequence).await?)
    }

    /// Answers a statement that is refused as it is written.
    async fn query_refused(
        &mut self,
        incoming: &mut Incoming,
        length: usize,
        error: RouterError,
    ) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        if keyspaces::is_of_database(&error) {
            return self.change_database(sql, error, sequence).await;
        }
        let rewritten = match error {
            RouterError::Unsupported(Unsupported::Engine) => with_innodb(sql, &self.state.lex),
            _ => open_tables_of(self.state.database.as_ref(), sql, &self.state.lex),
        };
        let Some(text) = rewritten else {
            return self.reply_error(&error, sequence).await;
        };
        incoming.replace_text(length, &text);
        Box::pin(self.query(incoming, text.len())).await
    }

    /// Carries one text out as if the keyspace were selected, in a session without a database.
    async fn query_in(
        &mut self,
        name: String,
        incoming: &mut Incoming,
        length: usize,
    ) -> Result<(), End> {
        let role = Role::Primary;
        self.state.database = Some(Database::Keyspace { name, role });
        self.state.forget_places();
        let done = self.query(incoming, length).await;
        self.state.database = None;
        self.state.forget_places();
        done
    }

    /// Sets the limits of a text and restates it. Returns its new length.
    fn adjust(
        &mut self,
        incoming: &mut Incoming,
        length: usize,
        analysis: &mut Analysis,
    ) -> Result<usize, RouterError> {
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        if self.has_limits(analysis.traits) && is_query(&analysis.first.kind) {
            self.context
                .begin_limits(&self.worker, &mut self.state, sql)?;
        }
        let Some(text) = self.restate(sql, analysis)? else {
            return Ok(length);
        };
        incoming.replace_text(length, &text);
        Ok(text.len())
    }

    async fn send_query(
        &mut self,
        incoming: &mut Incoming,
        mut length: usize,
        mut analysis: Analysis,
        digest: DigestId,
    ) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        let (kind, is_alone) = (analysis.kind(), analysis.first.rest.is_none());
        self.allow_replan(is_alone && is_query(&analysis.first.kind));
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        if let Some(detour) = self.detour_of(&analysis, sql) {
            return Box::pin(self.query_by_detour(detour, incoming, length)).await;
        }
        let asks_back = is_alone && analysis.traits.intersects(Traits::ASKS_BACK);
        if asks_back && self.context.diagnostics.is_some() {
            return Box::pin(self.show_diagnostics(&analysis.first.kind, sql, sequence)).await;
        }
        let is_ddl = matches!(analysis.first.kind, Kind::Ddl);
        let was_myisam = is_ddl && sql.starts_with(WAS_MYISAM.as_bytes());
        if is_ddl {
            self.forget_columns(&analysis);
        }
        let (mut target, mut names) = (None, None);
        if let Some(catalog) = self.catalog_for(&analysis) {
            names = catalog.names();
            let text;
            (target, text) = match self.cached_text(&catalog, sql) {
                Some((target, text)) => (Some(target), text),
                None => {
                    let asked = sharded::Asked {
                        sequence,
                        digest: Some(digest),
                        is_binary: false,
                    };
                    // In a box: else each session would have room for all of this.
                    match Box::pin(self.run_sharded(catalog, sql, &analysis, asked)).await? {
                        Some(text) => (text.target, text.sql),
                        None if was_myisam => {
                            Box::pin(self.warn_of_engine()).await;
                            return Ok(());
                        }
                        None => return Ok(()),
                    }
                }
            };
            self.check_for_variables(&text, &mut analysis);
            incoming.replace_text(length, &text);
            length = text.len();
            give_back(text);
        }
        if analysis.asks_for_reports(self.state.chooses_reports) {
            length = match self.with_reports(incoming, length) {
                Ok(length) => length,
                Err(error) => return self.reply_error(&error, sequence).await,
            };
        }
        let target = self.target_before_switch(&analysis).or(target);
        let payload = incoming.payload();
        let sql = &payload[payload.len() - length..];
        let xa = xa::XaStatement::of(&analysis.first, sql, &self.state.lex);
        let wire = std::mem::take(&mut incoming.wire);
        let mut request = self.request_of(wire, analysis, is_alone);
        (request.digest, request.target, request.names) = (Some(digest), target, names);
        request.origins = self.context.origins.take();
        self.trace_query(&mut request, length);
        match is_alone {
            true if was_myisam => Box::pin(self.run_as_innodb(request, sequence, kind)).await,
            true if let Some(xa) = xa => Box::pin(self.run_xa(xa, request, sequence, kind)).await,
            _ => pin!(self.carry_out(request, sequence, kind)).await,
        }
    }

    /// Once the planner has written their values into the text, the statement need not run where the user variables are.
    fn check_for_variables(&self, text: &[u8], analysis: &mut Analysis) {
        if analysis.traits.contains(Traits::READS_USER_VARIABLE)
            && !classify(text, &self.state.lex)
                .traits
                .intersects(Traits::USER_VARIABLES)
        {
            analysis.traits = analysis.traits.without(Traits::READS_USER_VARIABLE);
        }
    }

    /// The length of the text that keeps the server's reports and takes the place of this one.
    fn with_reports(&self, incoming: &mut Incoming, length: usize) -> Result<usize, RouterError> {
        let payload = incoming.payload();
        let text = keep_reports(&payload[payload.len() - length..], &self.state.lex)?;
        incoming.replace_text(length, &text);
        Ok(text.len())
    }

    /// What the executor has to know of a text.
    fn request_of(&self, wire: Vec<u8>, analysis: Analysis, is_alone: bool) -> Request {
        let mut request = Request::new(wire, Answer::Results);
        request.is_read_only = analysis.is_read_only;
        request.may_write = analysis.may_write;
        request.traits = analysis.traits;
        request.untracked = analysis.untracked;
        request.sight = analysis.sight;
        request.ends_transaction = self.state.end_here(analysis.ends_transaction);
        request.only_ends = analysis.ends_transaction.is_some() && is_alone;
        request.savepoint = Savepoint::of(&analysis.first.kind);
        request.uploads = analysis.uploads;
        request.schemas = analysis.schemas;
        request
    }

    async fn answer_here(&mut self, here: Here, text: &[u8], sequence: u8) -> Result<(), End> {
        // A server calls a column as it was typed.
        let title = text
            .rsplit(u8::is_ascii_whitespace)
            .next()
            .unwrap_or_default();
        self.worker.metrics.count_query(QueryKind::local);
        match here {
            Here::Use(name) => {
                let result = self.select_database(&name);
                self.reply_selected(result, sequence).await
            }
            Here::Keyspace(sql) => {
                Box::pin(self.change_database(&sql, keyspaces::REFUSED, sequence)).await
            }
            Here::Set(result) => self.set_variables(result, sequence).await,
            Here::Variable(variable) => self.show_variable(variable, title, sequence).await,
            Here::Keyspaces(text) => self.show_keyspaces(&text, sequence).await,
            Here::Processlist { full } => self.show_processlist(full, sequence).await,
            Here::Queries => self.show_queries(sequence).await,
            Here::Sessions => self.show_sessions(sequence).await,
            Here::Grants => self.show_grants(sequence).await,
            Here::Explain(text) => self.explain(&text, sequence).await,
            Here::Kill(kill) => self.kill_by_text(kill, sequence).await,
            Here::ConnectionId => self.reply_connection_id(title, sequence).await,
            Here::User(asked) => self.reply_user(asked, title, sequence).await,
        }
    }
}

/// Whether it may be one of the statements that only routers know.
fn is_rare(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Ddl | Kind::Other | Kind::Show(_) | Kind::Vexplain { .. }
    )
}

fn is_named_statement(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::Prepare { .. } | Kind::Execute { .. } | Kind::Deallocate { .. }
    )
}

/// What the router answers itself, with what it needs of the text.
enum Here {
    Use(Vec<u8>),
    Keyspace(Vec<u8>),
    Set(Result<Variables, RouterError>),
    Variable(Variable),
    Keyspaces(Vec<u8>),
    Processlist { full: bool },
    Queries,
    Sessions,
    Grants,
    Explain(Vec<u8>),
    Kill(vt_sql::Kill),
    ConnectionId,
    User(Asked),
}

fn here(analysis: &Analysis, sql: &[u8], state: &State) -> Option<Here> {
    let text = analysis.first.span.of(sql);
    Some(match analysis.plan {
        Plan::Use => Here::Use(named_database(&analysis.first, sql)),
        Plan::ExpectKeyspace => Here::Keyspace(sql.to_vec()),
        Plan::SetOfRouter => Here::Set(set_variables(analysis, sql, state)),
        Plan::ShowKeyspaces => Here::Keyspaces(text.to_vec()),
        Plan::ShowProcesslist { full } => Here::Processlist { full },
        Plan::ShowQueries => Here::Queries,
        Plan::ShowSessions => Here::Sessions,
        Plan::ShowGrants => Here::Grants,
        Plan::Vexplain { from } => Here::Explain(sql[from..analysis.first.span.end].to_vec()),
        Plan::Kill(kill) => Here::Kill(kill),
        _ if analysis.first.rest.is_some() => return None,
        _ if is_connection_id(analysis, sql) => Here::ConnectionId,
        _ if let Some(variable) = variables::asked(text) => Here::Variable(variable),
        _ => Here::User(asked(text)?),
    })
}

/// The variables of the session as they are after the statement.
fn set_variables(analysis: &Analysis, sql: &[u8], state: &State) -> Result<Variables, RouterError> {
    let mut variables = state.variables;
    if let vt_sql::Kind::Set(assignments) = &analysis.first.kind {
        variables.set(assignments, sql)?;
    }
    // These two promise something of the whole transaction.
    let promise = |it: &Variables| {
        it.transaction_mode
            .filter(|it| *it != Mode::Several(TransactionMode::Multi))
    };
    if promise(&variables) != promise(&state.variables) && state.is_in_transaction() {
        return Err(RouterError::ModeInTransaction);
    }
    Ok(variables)
}

fn named_database(statement: &Statement, sql: &[u8]) -> Vec<u8> {
    match &statement.kind {
        // `USE shop:-80` is one name, and a statement behind a forgotten `;` must not vanish.
        vt_sql::Kind::Use { database: name } if name.end < statement.span.end => {
            sql[name.start..statement.span.end].to_vec()
        }
        vt_sql::Kind::Use { database: name } => name.name_of(sql).into_owned(),
        _ => Vec::new(),
    }
}

/// The number of the server's connection would mean nothing to the client.
fn is_connection_id(analysis: &Analysis, sql: &[u8]) -> bool {
    analysis.traits.contains(vt_sql::Traits::CONNECTION_ID)
        && analysis
            .first
            .span
            .of(sql)
            .split(|byte| byte.is_ascii_whitespace())
            .filter(|word| !word.is_empty())
            .map(<[u8]>::to_ascii_lowercase)
            .eq([b"select".to_vec(), b"connection_id()".to_vec()])
}
