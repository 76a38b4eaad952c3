//! One client connection: the handshake, then the command loop.
//!
//! A session holds the client's state, dispatches its commands and writes the router's own responses. `execute` plans
//! and runs statements, `transaction` handles transactions, and `stream` serves the binary log.

mod altered;
mod audit;
mod handshake;
mod incoming;
mod information_schema;
mod literal;
mod local;
mod memory;
mod moves;
mod moving_tables;
mod named_statements;
mod prepared;
mod query;
mod recording;
mod replies;
mod rewrite;
mod rights;
mod sharded;
mod spans;
mod status;
mod stream;
mod text_prepare;
mod workflows;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use vt_sql::Traits;
use vt_wire::command::Command;
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::{self, HEADER_LENGTH};
use vt_wire::prepared::replace_statement_id;
use vt_wire::scanner::Answer;

use self::incoming::Incoming;
use super::analysis::{Analysis, analyse_classified};
use super::backend::route::shards;
use super::backend::sink::Goal;
use super::backend::{Failure, Request, Target, Worker, settle};
use super::error::RouterError;
use super::execute::{Context, Executor};
use super::net::memory::Share;
use super::net::socket::{Channel, give_back};
use super::observe::digests::DigestId;
use super::observe::metrics::QueryKind;
use super::observe::processlist::{Kill, Listed};
use super::observe::recorder::{Recorded, Recorder};
use super::state::{Broken, Database, State, TransactionEnd, parse_database};
use super::transaction::{self, Transaction};
use super::users::Needs;
use super::{Phase, Shared};

/// After so many changes of routing, a held statement stays with its last plan.
const REPLANS_MAX: u8 = 3;

/// Why a session ended. Nobody chooses by it; it is for the log.
#[derive(Debug, thiserror::Error)]
pub enum End {
    #[error("the client disconnected")]
    Quit,
    #[error("the client's connection failed: {0}")]
    Client(#[from] io::Error),
    #[error("refused: {0}")]
    Refused(RouterError),
}

/// A client's session.
pub struct Session {
    pub(super) worker: Rc<Worker>,
    pub(super) shared: Arc<Shared>,
    pub(super) client: Channel,
    pub(super) state: State,
    transaction: Transaction,
    context: Context,
    listed: Listed,
    memory: Share,
    /// What it holds of the memory is to be counted when this command is over.
    recounts: bool,
    /// Since when a transaction is open.
    transaction_since: Option<Instant>,
    /// How often the running command was planned again.
    replans: u8,
    /// The open transaction had used shards that are being moved before this command.
    used_moving_shards: bool,
    /// Set when the command is to be planned again, and the client has heard nothing: the packets of its request, if it had one.
    unsent: Option<Vec<u8>>,
    /// The keyspaces that have switched between layouts during the open transaction.
    switched: Vec<String>,
    altered: Vec<altered::Altered>,
    /// The keyspaces that have moved away from the connection that has its variables, temporary tables or locks.
    left_behind: Vec<moves::LeftBehind>,
    /// During the first command after such a switch: where the last statement ran, which FOUND_ROWS() asks about.
    before_switch: Option<Box<Target>>,
    /// The open transaction, while any session has a recorder.
    recorded: Option<Box<Recorded>>,
    recorder: Option<Box<Recorder>>,
    /// None: the router has no audit log.
    trail: Option<Box<audit::Trail>>,
    /// The error that the running command was answered with, for the audit log.
    answered_error: Option<ErrorCode>,
}

impl Session {
    #[must_use]
    pub fn new(
        worker: Rc<Worker>,
        shared: Arc<Shared>,
        client: Channel,
        (peer, proxy): (SocketAddr, Option<SocketAddr>),
        id: u64,
    ) -> Self {
        // Java drivers read the number as signed, and would send KILL a negative one.
        let listed = shared.processlist.enter(id as u32 & (u32::MAX >> 1), peer);
        let memory = shared.memory.share();
        let trail = shared.audit.clone().map(|it| audit::Trail::new(it, proxy));
        Self {
            worker,
            shared,
            client,
            state: State::new(id, Arc::clone(listed.process())),
            transaction: Transaction::default(),
            context: Context::default(),
            listed,
            memory,
            recounts: false,
            transaction_since: None,
            replans: 0,
            used_moving_shards: false,
            unsent: None,
            switched: Vec::new(),
            altered: Vec::new(),
            left_behind: Vec::new(),
            before_switch: None,
            recorded: None,
            recorder: None,
            trail: trail.map(Box::new),
            answered_error: None,
        }
    }

    /// Serves the client until one of both has enough.
    pub async fn serve(mut self) -> End {
        let end = match Box::pin(self.shake_hands()).await {
            Ok(()) => self.serve_commands().await,
            Err(end) => end,
        };
        if let End::Refused(error) = &end {
            self.count_error(error);
        }
        self.transaction.close(&self.worker, &mut self.state);
        let own = self.state.own_statements();
        self.worker.pool.forget_session(self.state.id, &own);
        Box::pin(self.close()).await;
        end
    }

    async fn serve_commands(&mut self) -> End {
        loop {
            let mut incoming = match pin!(self.next_command()).await {
                Ok(incoming) => incoming,
                Err(end) => return end,
            };
            let result = pin!(self.run_command(&mut incoming)).await;
            incoming.finish();
            if let Err(end) = result {
                return end;
            }
        }
    }

    /// Runs a command, and again if it has to be planned anew.
    async fn run_command(&mut self, incoming: &mut Incoming) -> Result<(), End> {
        self.replans = 0;
        if self.shared.recorders.is_active() {
            self.record_command(incoming);
        }
        if self.trail.is_some() {
            self.audit_command(incoming);
        }
        let result = loop {
            let result = pin!(self.dispatch(incoming)).await;
            match (result, self.unsent.take()) {
                (Ok(()), Some(unsent)) => incoming.restore(unsent),
                (result, _) => break result,
            }
            self.replans += 1;
        };
        if self.state.process.take_reported_deadlock() {
            Box::pin(
                self.transaction
                    .roll_back_victim(&self.worker, &mut self.state),
            )
            .await;
        }
        if self.trail.is_some() {
            self.audit_end(&result);
        }
        self.end_command();
        result
    }

    /// Waits for a whole command. A router that drains ends sessions that have nothing open.
    async fn next_command(&mut self) -> Result<Incoming, End> {
        loop {
            let deadline = self.transaction_deadline();
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                self.end_transaction();
                continue;
            }
            match packet::whole(self.client.input(), self.shared.packet_length_max) {
                Ok(Some(whole)) => {
                    if whole.first_sequence != 0 {
                        return Err(self
                            .refuse(
                                RouterError::PacketsOutOfOrder,
                                whole.last_sequence.wrapping_add(1),
                            )
                            .await);
                    }
                    let wire = self.client.take(whole.wire_length);
                    self.client.begin_answer();
                    if self.listed.process().order() == Some(Kill::Connection) {
                        let sequence = whole.last_sequence.wrapping_add(1);
                        return Err(Box::pin(self.refuse(RouterError::Killed, sequence)).await);
                    }
                    return Ok(Incoming::new(wire, whole.last_sequence.wrapping_add(1)));
                }
                Ok(None) => {}
                Err(error) => return Err(Box::pin(self.refuse_command(error)).await),
            }
            let phase = *self.shared.phase.borrow();
            let may_end = phase == Phase::Stopped
                || (phase == Phase::Draining && !self.state.is_in_transaction());
            if may_end && self.client.input().is_empty() {
                return Err(self.refuse(RouterError::Draining, 0).await);
            }
            let process = self.listed.process();
            let is_killed = || process.order() == Some(Kill::Connection);
            tokio::select! {
                biased;
                read = self.client.fill() => {
                    if let Err(error) = self.hold_command(&read) {
                        self.client.begin_answer();
                        return Err(self.refuse(error, 1).await);
                    }
                    if read? == 0 {
                        return Err(End::Quit);
                    }
                }
                () = process.until(|| is_killed() || *self.shared.phase.borrow() != phase) => if is_killed() {
                    return Err(self.refuse(RouterError::Killed, 0).await);
                },
                () = until(deadline), if deadline.is_some() => {}
            }
        }
    }

    /// Others see what the session holds now that a command is over.
    fn end_command(&mut self) {
        self.state.timer = None;
        self.state.may_replan = false;
        self.before_switch = None;
        self.context.end_command();
        self.transaction.end_command(&self.worker, &self.state);
        self.transaction_since = match self.state.is_in_transaction() {
            true => self.transaction_since.or_else(|| Some(Instant::now())),
            false => None,
        };
        let kept_for = self.state.kept_for();
        self.listed.process().end(kept_for, self.transaction_since);
        self.hold_kept();
        if self.recorded.is_some() {
            self.end_recorded();
        }
    }

    fn transaction_deadline(&self) -> Option<Instant> {
        Some(self.transaction_since? + self.shared.transaction_time_max?)
    }

    /// It was open for too long: the reset of its connection rolls it back. The client hears of it when it sends something.
    fn end_transaction(&mut self) {
        let limit = self.shared.transaction_time_max.unwrap_or_default();
        tracing::info!(
            user = %self.state.user,
            connection = self.connection_id(),
            limit_ms = limit.as_millis(),
            "rolling back a transaction that was open for too long"
        );
        self.transaction_since = None;
        let lease = self.state.lease.as_ref();
        let unsure = lease.filter(|_| self.state.may_have_ended);
        let broken = match unsure {
            Some(lease) => Broken::Unknown {
                replica_set: lease.place.replica_set.to_string(),
            },
            None => Broken::TooLong {
                limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            },
        };
        self.transaction
            .abort(&self.worker, &mut self.state, broken);
        self.listed.process().hold(self.state.kept_for(), None);
    }

    /// Adapts the session to new routing and to moves. False: the command has been refused.
    async fn follow_news(&mut self, command: &Command<'_>, sequence: u8) -> Result<bool, End> {
        if !self.follow_routing(command, sequence).await? {
            return Ok(false);
        }
        self.leave_old_set(command);
        Ok(true)
    }

    async fn dispatch(&mut self, incoming: &mut Incoming) -> Result<(), End> {
        let command = match Command::parse(incoming.payload(), self.state.capabilities) {
            Ok(command) => command,
            Err(error) => return Err(self.refuse(error.into(), incoming.reply_sequence).await),
        };
        let sequence = incoming.reply_sequence;
        if (self.has_routing_news() || !self.left_behind.is_empty())
            && !Box::pin(self.follow_news(&command, sequence)).await?
        {
            return Ok(());
        }
        self.listed.process().begin(command.title(), command.text());
        match command {
            Command::Quit => Err(End::Quit),
            Command::Query(sql) => {
                let length = sql.len();
                pin!(self.query(incoming, length)).await
            }
            Command::InitDb(name) => {
                let name = name.to_vec();
                let result = self.select_database(&name);
                self.reply_selected(result, sequence).await
            }
            Command::Ping => self.reply_ok(sequence).await,
            Command::Statistics => Box::pin(self.reply_statistics(sequence)).await,
            Command::ProcessKill(id) => {
                Box::pin(self.kill(Kill::Connection, id.into(), sequence)).await
            }
            Command::SetOption(option) => Box::pin(self.set_option(option, sequence)).await,
            Command::ResetConnection => {
                self.reset();
                self.reply_ok(sequence).await
            }
            Command::ChangeUser(arguments) => {
                let arguments = arguments.to_vec();
                Box::pin(self.change_user(&arguments, sequence)).await
            }
            Command::FieldList(_) => Box::pin(self.list_fields(incoming)).await,
            Command::StmtPrepare(_) => Box::pin(self.prepare(incoming)).await,
            Command::StmtExecute {
                statement_id: id,
                flags,
                ..
            } => match self.detour_of_execution(incoming.payload(), id) {
                None => pin!(self.execute(incoming, id, flags)).await,
                Some(detour) => Box::pin(self.execute_by_detour(detour, incoming, id, flags)).await,
            },
            Command::StmtSendLongData { statement_id, .. } => {
                self.keep_long_data(incoming, statement_id)
            }
            Command::StmtClose { statement_id } => {
                self.close_statement(statement_id);
                Ok(())
            }
            Command::StmtReset { statement_id } => {
                Box::pin(self.reset_statement(incoming, statement_id)).await
            }
            Command::StmtFetch { statement_id, .. } => {
                Box::pin(self.fetch(incoming, statement_id)).await
            }
            Command::Other(other) => Box::pin(self.other_command(other, incoming)).await,
        }
    }

    async fn list_fields(&mut self, incoming: &mut Incoming) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        if let Err(error) = self.check_rights(Needs::READ, &[], b"SHOW COLUMNS FROM t") {
            return self.reply_error(&error, sequence).await;
        }
        let mut request = Request::new(std::mem::take(&mut incoming.wire), Answer::Rows);
        request.is_read_only = true;
        self.carry_out(request, sequence, QueryKind::read).await
    }

    /// Carries a command out, answers its failure, and counts.
    pub(super) async fn carry_out(
        &mut self,
        mut request: Request,
        sequence: u8,
        kind: QueryKind,
    ) -> Result<(), End> {
        if request.traits.contains(Traits::STATUS) {
            return Box::pin(self.show_status(request, sequence, kind)).await;
        }
        let rolls_back = request.ends_transaction == Some(TransactionEnd::Rollback);
        if request.ends_transaction.is_some() {
            // Another may begin by the same text.
            self.transaction_since = None;
        }
        if self.transaction.is_distributed()
            && (request.savepoint.is_some() || transaction::may_end(&request))
        {
            return Box::pin(self.run_at_all_participants(request, sequence)).await;
        }
        let result = pin!(self.executor().run(&mut request, kind, Goal::Client)).await;
        let result = result.map_err(|failure| self.explained_by_switch(failure));
        if let Err(Failure::Answer(RouterError::RoutingChanged(_))) = result {
            if let Some(id) = request.execution() {
                // An earlier attempt has put a server's id there.
                let _ = replace_statement_id(&mut request.wire[HEADER_LENGTH..], id);
            }
            self.unsent = Some(request.wire);
            return Ok(());
        }
        give_back(request.wire);
        match result {
            Ok(summary) => {
                self.answered_error = summary.error;
                Ok(())
            }
            // What was to be rolled back is gone: that is what the client asked for.
            Err(Failure::Answer(RouterError::TransactionLost { .. })) if rolls_back => {
                self.reply_ok(sequence).await
            }
            Err(failure) => self.answer_failure(failure, sequence).await,
        }
    }

    /// A savepoint, or the end of a transaction that spans replica sets. The client hears of it when all are done.
    async fn run_at_all_participants(
        &mut self,
        mut request: Request,
        sequence: u8,
    ) -> Result<(), End> {
        let rolls_back = matches!(
            request.ends_transaction,
            Some(TransactionEnd::Rollback | TransactionEnd::RollbackAndChain)
        );
        let result = match request.savepoint {
            Some(what) => self.executor().savepoint(&mut request, what).await,
            None => self.executor().end_transaction(&mut request).await,
        };
        match result {
            Ok(answer) => Ok(self.write(&answer).await?),
            Err(Failure::Answer(RouterError::TransactionLost { .. })) if rolls_back => {
                self.reply_ok(sequence).await
            }
            Err(failure) => self.answer_failure(failure, sequence).await,
        }
    }

    /// Only a query or a write of rows fails as a whole, and so can be started again.
    fn allow_replan(&mut self, is_atomic: bool) {
        self.state.may_replan =
            is_atomic && (self.replans < REPLANS_MAX || self.awaits_reopening());
    }

    fn executor(&mut self) -> Executor<'_> {
        Executor {
            worker: &self.worker,
            shared: &self.shared,
            client: &mut self.client,
            state: &mut self.state,
            transaction: &mut self.transaction,
            context: &mut self.context,
        }
    }

    /// Under what a text of this session is counted.
    pub(super) fn digest(&self, sql: &[u8]) -> DigestId {
        let (state, worker) = (&self.state, &self.worker);
        let mut skeleton = worker.catalog.skeleton.borrow_mut();
        let write_key = |key: &mut Vec<u8>| {
            let statements = &worker.statements;
            statements.append_key(&mut skeleton, sql, &state.lex, key);
        };
        let digests = &worker.digests;
        digests.find_by_key(&state.user, state.database_name(), &state.lex, write_key)
    }

    fn analyse(&self, sql: &[u8]) -> Result<Analysis, RouterError> {
        let (worker, options) = (&self.worker, &self.state.lex);
        let mut skeleton = worker.catalog.skeleton.borrow_mut();
        let first = worker.statements.classify(&mut skeleton, sql, options);
        analyse_classified(first, sql, options)
    }

    pub(super) async fn answer_failure(
        &mut self,
        failure: Failure,
        sequence: u8,
    ) -> Result<(), End> {
        let failure = self.explained_by_switch(failure);
        let is_unanswered = match &failure {
            Failure::Answer(RouterError::RoutingChanged(_)) => true,
            Failure::AnswerAfterPart(RouterError::RoutingChanged(_), next) => *next == sequence,
            _ => false,
        };
        match failure {
            _ if is_unanswered => {
                self.unsent = Some(Vec::new());
                Ok(())
            }
            Failure::Answer(error) => self.reply_error(&error, sequence).await,
            Failure::AnswerAfterPart(error, sequence) => self.reply_error(&error, sequence).await,
            Failure::Client(error) => Err(End::Client(error)),
        }
    }

    /// Makes `name` the session's database, if it is one.
    pub(super) fn select_database(&mut self, name: &[u8]) -> Result<(), RouterError> {
        let unknown = || RouterError::UnknownDatabase(String::from_utf8_lossy(name).into_owned());
        let whole = name.strip_suffix(b"@keyspace");
        let database = parse_database(whole.unwrap_or(name)).ok_or_else(unknown)?;
        self.check_entry(&database)?;
        self.state.reads_keyspace_log |= whole.is_some();
        if let Database::Keyspace { name, .. } = &database
            && self.worker.topology.load().keyspace(name).is_none()
        {
            return Err(unknown());
        }
        if let Database::Shard {
            keyspace, range, ..
        } = &database
        {
            shards(&self.worker.topology.load(), keyspace, range)?;
        }
        if self.state.pins.diagnostics && !self.state.is_bound() {
            // As on a server, nothing of the statement before can be asked for any more.
            settle::release(&self.worker, &mut self.state);
        }
        self.state.pins.diagnostics = false;
        self.state.has_moved = !self.state.statements.is_empty();
        self.state.database = Some(database);
        let shown = String::from_utf8_lossy(name).into_owned();
        self.listed.process().set_database(Some(shown));
        self.state.forget_places();
        Ok(())
    }

    /// As after a fresh handshake.
    pub(super) fn reset(&mut self) {
        self.transaction.close(&self.worker, &mut self.state);
        let own = self.state.own_statements();
        self.worker.pool.forget_session(self.state.id, &own);
        self.state.reset();
        self.context.diagnostics = None;
        self.recounts = true;
    }
}

/// Ends then; never without a deadline.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
