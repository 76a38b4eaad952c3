//! One client connection: the handshake, then the command loop.
//!
//! A session holds the client's state, dispatches its commands and writes the router's own responses. `admission` checks
//! statements, `rewrite` adapts their SQL, `local` answers those that need no plan, and `execute` runs the others.

mod audit;
mod client;
mod detour;
mod failed_logins;
mod handshake;
mod incoming;
mod kept_answers;
mod limits;
mod memory;
mod postponed;
mod prepared;
mod query;
mod rehearsal;
mod replies;
mod sharded;
mod short_path;
mod spans;
mod stream;
mod switches;
mod waiting;
mod worker;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use vt_sql::Traits;
use vt_wire::Capabilities;
use vt_wire::command::Command;
use vt_wire::handshake::ChangeUser;
use vt_wire::joiner::Joiner;
use vt_wire::packet::{HEADER_LENGTH, PAYLOAD_LENGTH_MAX};
use vt_wire::prepared::replace_statement_id;
use vt_wire::scanner::Answer;

use self::audit::AuditTrail;
use self::client::Client;
pub use self::failed_logins::FailedLogins;
use self::handshake::{Login, in_time};
use self::incoming::Incoming;
use self::memory::MemoryCharge;
use self::replies::{Handled, Unanswered};
pub use self::short_path::KnownStatements;
use self::short_path::{Handover, ShortPath, Statement};
use self::switches::{SwitchFollower, Switches, explained_by_switch};
pub use self::worker::new_worker;
use super::Shared;
use super::account::renew_account;
use super::admission::Admission;
use super::backend::settle::release_diagnostics;
use super::backend::sink::Goal;
use super::backend::{Failure, Request, Worker};
use super::error::RouterError;
use super::execute::{Context, Executor};
use super::local::LocalReply;
use super::local::databases::select_database;
use super::local::processes::Processes;
use super::local::recording::Recording;
use super::local::status::show_status;
use super::net::socket::{Channel, give_back};
use super::net::turn::Turn;
use super::observe::digests::DigestId;
use super::observe::metrics::QueryKind;
use super::observe::processlist::Kill;
use super::rewrite::Rewriter;
use super::state::{State, TransactionEnd};
use super::transaction::{self, Opening, Transaction};
use super::users::Needs;

/// Why a session ended. Used only for the log.
#[derive(Debug, thiserror::Error)]
pub enum End {
    #[error("the client disconnected")]
    Quit,
    #[error("the client's connection failed: {0}")]
    Client(#[from] io::Error),
    #[error("refused: {0}")]
    Refused(RouterError),
}

pub struct Session {
    worker: Rc<Worker>,
    shared: Arc<Shared>,
    client: Client,
    state: State,
    transaction: Transaction,
    context: Context,
    memory: MemoryCharge,
    switches: Switches,
    recording: Recording,
    rehearsal: Option<Box<rehearsal::Rehearsal>>,
    postponed: Option<postponed::Postponed>,
    /// When the open transaction began.
    transaction_since: Option<Instant>,
    /// The request's packets (possibly empty), if the command must be planned again and nothing was sent to the client.
    unsent: Option<Vec<u8>>,
}

impl Session {
    #[must_use]
    pub fn new(
        worker: Rc<Worker>,
        shared: Arc<Shared>,
        channel: Channel,
        (peer, proxy): (SocketAddr, Option<SocketAddr>),
        id: u64,
    ) -> Self {
        // Keep the session id below 2^31: Java drivers read it as signed, and would send KILL a negative id.
        let listed = shared.processlist.enter(id as u32 & (u32::MAX >> 1), peer);
        let trail = shared.audit.clone().map(|it| AuditTrail::new(it, proxy));
        Self {
            state: State::new(id, Arc::clone(listed.process())),
            client: Client {
                channel,
                listed,
                write_time_max: shared.client_write_time_max,
                trail: trail.map(Box::new),
                answered_error: None,
                place: None,
            },
            transaction: Transaction::default(),
            context: Context::default(),
            memory: MemoryCharge::new(shared.memory.share()),
            switches: Switches::default(),
            recording: Recording::default(),
            rehearsal: None,
            postponed: None,
            transaction_since: None,
            unsent: None,
            worker,
            shared,
        }
    }

    /// Serves the client until it or the router ends the session.
    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an async fn would hold the session twice"
    )]
    pub fn serve(mut self, known: Rc<KnownStatements>, turn: Turn) -> impl Future<Output = End> {
        async move {
            let end = match Box::pin(self.login().shake_hands(turn)).await {
                Ok(()) => self.serve_commands(known).await,
                Err(end) => end,
            };
            if let End::Refused(error) = &end {
                self.count_error(error);
            }
            self.release_connections();
            Box::pin(self.client.close()).await;
            end
        }
    }

    /// Refuses a client before the handshake.
    pub async fn turn_away(mut self, error: RouterError) -> End {
        self.count_error(&error);
        self.login().turn_away(error).await
    }

    async fn serve_commands(&mut self, known: Rc<KnownStatements>) -> End {
        let mut short_path = ShortPath::new(known);
        loop {
            short_path.resume(&self.state);
            let handover = if self.state.is_rehearsal {
                Handover::Waiting
            } else {
                poll_fn(|context| short_path.poll(self, context)).await
            };
            // Boxed, or every idle session would carry the memory for this future.
            if let Err(end) = Box::pin(self.take_over(handover)).await {
                return end;
            }
        }
    }

    /// The full path: serves one command, from the point to which the short path has brought it.
    async fn take_over(&mut self, handover: Handover) -> Result<(), End> {
        let (mut incoming, admitted) = match handover {
            Handover::Ended(end) => return Err(end),
            Handover::Idle => return Err(self.end_idle().await),
            Handover::Unwritten(rest) => return Ok(self.client.write_rest(&rest).await?),
            Handover::Statement(statement) => {
                let Statement {
                    incoming,
                    request,
                    kind,
                } = *statement;
                (incoming, Some((request, kind)))
            }
            Handover::Read(read) => return self.check_read(read).await,
            Handover::Waiting => match pin!(self.next_command()).await? {
                Some(incoming) => (incoming, None),
                None => return Ok(()),
            },
        };
        let result = pin!(self.run_command(&mut incoming, admitted)).await;
        incoming.finish();
        result
    }

    fn begin_command(&mut self, incoming: &Incoming) {
        self.switches.replans = 0;
        self.client.answered_error = None;
        // Do not record the single statements of a multi-statement query: the whole query is already recorded.
        if self.shared.recorders.is_active() && self.client.channel.joiner.is_none() {
            self.recording.add_command(&self.state, incoming.payload());
        }
        if let Some(trail) = &mut self.client.trail {
            trail.begin_command(&self.state, incoming.payload());
        }
    }

    /// Runs a command, and again if it has to be planned anew. `admitted` is its request, if the short path has built it.
    async fn run_command(
        &mut self,
        incoming: &mut Incoming,
        mut admitted: Option<(Request, QueryKind)>,
    ) -> Result<(), End> {
        if admitted.is_none() {
            self.begin_command(incoming);
        }
        let result = loop {
            let mut handled = match admitted.take() {
                Some((request, kind)) => {
                    pin!(self.carry_out(request, incoming.reply_sequence, kind)).await
                }
                None => pin!(self.dispatch(incoming)).await,
            };
            if handled.is_err() {
                handled = Box::pin(self.answer(handled, incoming.reply_sequence)).await;
            }
            match (handled, self.unsent.take()) {
                (Err(Unanswered::Ended(end)), _) => break Err(end),
                (_, Some(unsent)) => incoming.restore(unsent),
                (_, None) => break Ok(()),
            }
            self.switches.replans += 1;
        };
        if self.state.process.take_reported_deadlock() {
            let (worker, state) = (&self.worker, &mut self.state);
            worker.metrics.deadlocks.inc();
            Box::pin(self.transaction.roll_back_victim(worker, state)).await;
        }
        if self.transaction.has_due_snapshots() && result.is_ok() {
            Box::pin(Opening::catch_up(
                &mut self.transaction,
                &self.worker,
                &mut self.state,
            ))
            .await;
        }
        if self.transaction.affects_pending() {
            let (state, error) = (&mut self.state, self.client.answered_error);
            Box::pin(
                self.transaction
                    .end_with_pending(&self.worker, state, error),
            )
            .await;
        }
        self.end_command(&result, Instant::now());
        result
    }

    /// Cleans up after a command, and publishes what the session now holds to the process list.
    fn end_command(&mut self, result: &Result<(), End>, now: Instant) {
        if let Some(trail) = &mut self.client.trail {
            trail.end_command(&self.state, result, self.client.answered_error);
        }
        self.state.timer = None;
        self.state.common.may_replan = false;
        self.switches.before_switch = None;
        self.context.end_command();
        self.transaction.end_command(&self.worker, &mut self.state);
        let work = &self.state.work;
        if result.is_err() {
            work.cut_short();
        }
        if work.end_statement(self.state.is_in_transaction()) {
            release_diagnostics(&self.worker, &mut self.state);
        }
        self.transaction_since = if self.state.is_in_transaction() {
            self.transaction_since.or(Some(now))
        } else {
            None
        };
        let kept_for = self.state.kept_for();
        self.state
            .process
            .end(kept_for, self.transaction_since, now);
        self.memory.hold_kept(&self.state);
        self.recording
            .end_command(&self.shared, &self.state, self.client.answered_error);
    }

    /// Adapts the session to new routing, and to changes of its user.
    async fn follow_news(&mut self, command: &Command<'_>, sequence: u8) -> Handled {
        let (worker, channel) = (&self.worker, &self.client.channel);
        let mut follower = SwitchFollower {
            worker,
            state: &mut self.state,
            transaction: &mut self.transaction,
            known: &mut self.switches,
            command,
        };
        let waited = follower.wait().await;
        let before = follower.routing();
        if let Err(error) = renew_account(worker, &self.shared, channel, follower.state) {
            return self.end_with(error, sequence).await;
        }
        let followed = follower.follow(before, waited).await;
        if let (Err(_), Command::StmtExecute { statement_id, .. }) = (&followed, command) {
            self.forget_long_data(*statement_id);
        }
        Ok(followed?)
    }

    async fn begin_postponed(&mut self, command: &Command<'_>, sequence: u8) -> Handled {
        let begun = postponed::begin(self, command).await;
        if let (Err(_), Command::StmtExecute { statement_id, .. }) = (&begun, command) {
            self.forget_long_data(*statement_id);
        }
        // It may have waited for seconds.
        if begun.is_ok() && self.switches.has_news(&self.worker, &self.state) {
            return self.follow_news(command, sequence).await;
        }
        begun
    }

    async fn end_with(&mut self, error: RouterError, sequence: u8) -> Handled {
        Err(Unanswered::Ended(self.client.refuse(error, sequence).await))
    }

    async fn dispatch(&mut self, incoming: &mut Incoming) -> Handled {
        let sequence = incoming.reply_sequence;
        let command = match Command::parse(incoming.payload(), self.state.common.capabilities) {
            Ok(command) => command,
            Err(error) => return self.end_with(error.into(), sequence).await,
        };
        if self.state.is_rehearsal {
            self.rehearse(&command)?;
        }
        if self.switches.has_news(&self.worker, &self.state) {
            Box::pin(self.follow_news(&command, sequence)).await?;
        }
        let process = &self.state.process;
        process.begin(command.title(), command.text(), Instant::now());
        if self.postponed.is_some() {
            Box::pin(self.begin_postponed(&command, sequence)).await?;
        }
        match command {
            Command::Quit => Err(Unanswered::Ended(End::Quit)),
            Command::Query(sql) => {
                incoming.text_start = (incoming.payload().len() - sql.len()) as u32;
                pin!(self.query(incoming)).await
            }
            Command::InitDb(name) => {
                select_database(&self.worker, &mut self.state, name)?;
                self.reply(LocalReply::Selected, sequence).await
            }
            Command::Ping => self.reply(LocalReply::Done, sequence).await,
            Command::Statistics => {
                let text = self.worker.metrics.summary();
                Ok(self.client.send(text.as_bytes(), sequence).await?)
            }
            Command::ProcessKill(id) => {
                let (shared, state) = (&*self.shared, &self.state);
                let killed = Processes { shared, state }.kill(Kill::Connection, id.into());
                self.reply(Box::pin(killed).await?, sequence).await
            }
            Command::SetOption(option) => self.set_option(option, sequence).await,
            Command::ResetConnection => {
                self.reset();
                self.reply(LocalReply::Done, sequence).await
            }
            Command::ChangeUser(arguments) => Box::pin(self.change_user(arguments, sequence)).await,
            Command::FieldList(_) => Box::pin(self.list_fields(incoming)).await,
            Command::StmtPrepare(_) => Box::pin(self.prepare(incoming)).await,
            Command::StmtExecute {
                statement_id: id,
                flags,
                ..
            } => match self.rewriter().detour_of_execution(incoming.payload(), id) {
                None => pin!(self.execute(incoming, id, flags)).await,
                Some(detour) => Box::pin(self.execute_by_detour(detour, incoming, id, flags)).await,
            },
            Command::StmtSendLongData { statement_id, .. } => {
                let kept = self.keep_long_data(incoming, statement_id);
                kept.map_err(|error| Unanswered::Ended(End::Refused(error)))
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

    async fn change_user(&mut self, arguments: &[u8], sequence: u8) -> Handled {
        let change = match ChangeUser::parse(arguments) {
            Ok(change) => change,
            Err(error) => return self.end_with(error.into(), sequence).await,
        };
        self.reset();
        let done = in_time(self.login().change_user(change, sequence)).await;
        done.map_err(Unanswered::Ended)
    }

    /// COM_SET_OPTION: turns multi-statement queries on (0) or off (1).
    async fn set_option(&mut self, option: u16, sequence: u8) -> Handled {
        let capabilities = self.state.common.capabilities;
        self.state.common.capabilities = match option {
            0 => capabilities.with(Capabilities::MULTI_STATEMENTS),
            1 => capabilities.without(Capabilities::MULTI_STATEMENTS),
            _ => return Err(RouterError::CommandRefused("this option of COM_SET_OPTION").into()),
        };
        self.state.forget_places();
        self.end_rows(0, sequence).await
    }

    async fn list_fields(&mut self, incoming: &mut Incoming) -> Handled {
        let sequence = incoming.reply_sequence;
        self.admission()
            .check_rights(Needs::READ, &[], b"SHOW COLUMNS FROM t")?;
        let mut request = Request::new(std::mem::take(&mut incoming.wire), Answer::Rows);
        request.is_read_only = true;
        self.carry_out(request, sequence, QueryKind::read).await
    }

    /// Runs a request whose answer goes to the client.
    async fn carry_out(&mut self, mut request: Request, sequence: u8, kind: QueryKind) -> Handled {
        if self.is_numbered_otherwise(&request, sequence) {
            return Box::pin(self.carry_out_renumbered(request, sequence, kind)).await;
        }
        if request.traits.contains(Traits::STATUS) {
            let reply = Box::pin(show_status(&mut self.executor(), &mut request, kind)).await?;
            return self.reply(reply, sequence).await;
        }
        if request.outdates {
            return Box::pin(self.run_announced(request, kind)).await;
        }
        let rolls_back = request.ends_transaction == Some(TransactionEnd::Rollback);
        if request.ends_transaction.is_some() {
            // Restart the transaction's timer, because the same query may also begin a new transaction.
            self.transaction_since = None;
        }
        if self.transaction.is_distributed()
            && (request.savepoint.is_some() || transaction::may_end(&request))
        {
            return Box::pin(self.run_at_all_participants(request, sequence)).await;
        }
        let result = pin!(self.executor().run(&mut request, kind, Goal::Client)).await;
        let result =
            result.map_err(|failure| explained_by_switch(&self.worker, &self.state, failure));
        if let Err(Failure::Answer(RouterError::RoutingChanged(_))) = result {
            if let Some(id) = request.execution() {
                // Restore the client's statement id, which an earlier attempt replaced with a server's.
                let _ = replace_statement_id(&mut request.wire[HEADER_LENGTH..], id);
            }
            self.unsent = Some(request.wire);
            return Ok(());
        }
        give_back(request.wire);
        match result {
            Ok(summary) => {
                self.client.answered_error = summary.error;
                Ok(())
            }
            // The transaction is already gone, which is what the client's ROLLBACK asked for.
            Err(Failure::Answer(RouterError::TransactionLost { .. })) if rolls_back => {
                self.reply(LocalReply::Done, sequence).await
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Whether the server's response would not start at `sequence`: a rewritten statement of about 16 MiB or more may
    /// need more or fewer packets than the client's.
    fn is_numbered_otherwise(&self, request: &Request, sequence: u8) -> bool {
        let packets = request.wire.len() / (HEADER_LENGTH + PAYLOAD_LENGTH_MAX) + 1;
        let channel = &self.client.channel;
        packets != usize::from(sequence)
            && request.answer == Answer::Results
            && !(request.uploads || channel.numbers_packets() || channel.joiner.is_some())
    }

    async fn carry_out_renumbered(
        &mut self,
        request: Request,
        sequence: u8,
        kind: QueryKind,
    ) -> Handled {
        let mut joiner = Joiner::new(self.state.common.capabilities, sequence);
        joiner.begin(true);
        self.client.channel.joiner = Some(Box::new(joiner));
        let handled = self.carry_out(request, sequence, kind).await;
        let handled = self.answer(handled, sequence).await;
        self.client.channel.joiner = None;
        handled
    }

    /// Allows replanning only for queries and DML, which fail atomically and so can be restarted.
    fn allow_replan(&mut self, is_atomic: bool) {
        self.state.common.may_replan = is_atomic && self.switches.has_replans_left(&self.worker);
    }

    fn executor(&mut self) -> Executor<'_> {
        Executor {
            worker: &self.worker,
            shared: &self.shared,
            client: &mut self.client.channel,
            state: &mut self.state,
            transaction: &mut self.transaction,
            context: &mut self.context,
        }
    }

    fn admission(&self) -> Admission<'_> {
        Admission::new(&self.worker, &self.state)
    }

    fn rewriter(&self) -> Rewriter<'_> {
        Rewriter {
            worker: &self.worker,
            state: &self.state,
            diagnostics: self.context.diagnostics.as_deref(),
        }
    }

    fn login(&mut self) -> Login<'_> {
        Login {
            worker: &self.worker,
            shared: &self.shared,
            client: &mut self.client,
            state: &mut self.state,
        }
    }

    /// The digest under which a statement of this session is counted.
    fn digest(&self, sql: &[u8]) -> DigestId {
        let (state, worker, options) = (&self.state, &self.worker, &self.state.common.lex);
        let mut skeleton = worker.catalog.skeleton.borrow_mut();
        let write_key = |key: &mut Vec<u8>| {
            let statements = &worker.statements;
            statements.append_key(&mut skeleton, sql, options, key);
        };
        let digests = &worker.digests;
        digests.find_by_key(&state.user, state.database_name(), options, write_key)
    }

    fn release_connections(&mut self) {
        self.transaction.close(&self.worker, &mut self.state);
        self.state.work.end();
        self.postponed = None;
        let own = self.state.own_statements();
        self.worker.pool.forget_session(self.state.id, &own);
    }

    /// Resets the session to its state after a handshake.
    fn reset(&mut self) {
        self.release_connections();
        self.state.reset();
        self.context.diagnostics = None;
        self.memory.recounts = true;
    }
}
