//! One client from its first byte to its last: handshake, then command after command.
//!
//! It never talks to a server itself; the executor does. State of the session is data in `state`.

pub mod analysis;
pub mod bound;
pub mod catalogue;
mod chosen;
pub mod commit;
mod diagnostics;
pub mod dynamic;
pub mod explain;
pub mod gather;
pub mod handshake;
mod information_schema;
pub mod keyspaces;
pub mod legs;
pub mod limits;
pub mod local;
mod locks;
mod lookups;
pub mod memory;
pub mod merge;
pub mod origins;
pub mod prepared;
pub mod processes;
pub mod query;
mod questions;
pub mod replies;
pub mod reports;
pub mod restate;
pub mod rights;
pub mod sequences;
pub mod sharded;
pub mod spans;
mod start;
pub mod status;
pub mod stream;
pub mod sums;
pub mod together;
pub mod vitess;
pub mod vschema;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::watch;
use vt_planner::Traits;
use vt_wire::command::Command;
use vt_wire::packet::{self, HEADER_LENGTH, join_payload, put_packet};
use vt_wire::scanner::{Answer, Summary};

use super::Shared;
use super::digests::{DigestId, Outcome};
use super::error::RouterError;
use super::executor::route::shards;
use super::executor::sink::Goal;
use super::executor::{Failure, Request, Target, Worker, settle, single};
use super::memory::Share;
use super::metrics::{ErrorClass, QueryKind};
use super::processlist::{Kill, Listed};
use super::socket::{Channel, give_back, lend_buffer};
use super::state::{Broken, Database, Sight, State, TransactionEnd, parse_database};
use super::statement_log::Line;
use super::users::Needs;

use self::legs::Legs;
use self::rights::renew_account;

/// A router on its way out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Serving,
    /// Sessions end as soon as nothing of theirs is open.
    Draining,
    /// Sessions end now.
    Stopped,
}

/// Why a session ended. Nobody chooses by it; it is for the log.
#[derive(Debug, thiserror::Error)]
pub enum End {
    #[error("the client left")]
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
    pub(super) phase: watch::Receiver<Phase>,
    legs: Legs,
    start: start::Start,
    /// Has the locks of GET_LOCK() that the session took while its own connection was at another replica set.
    lock_holder: Option<Box<State>>,
    /// While a query of `information_schema` about another keyspace runs: where it goes, or why it is refused.
    detour: Option<Box<Result<Target, RouterError>>>,
    /// Of the command that runs, if it has any.
    limits: Option<Box<limits::Limits>>,
    /// Of the last statement, if no single server knows them.
    diagnostics: Option<Box<diagnostics::Diagnostics>>,
    listed: Listed,
    memory: Share,
    /// What it holds of the memory is to be counted when this command is over.
    recounts: bool,
    /// Since when a transaction is open.
    transaction_since: Option<Instant>,
}

/// A command as it came, in a buffer of its own.
pub(super) struct Incoming {
    pub wire: Vec<u8>,
    /// The payload, if it did not come in one packet.
    joined: Option<Vec<u8>>,
    /// The sequence id of the answer's first packet.
    pub reply_sequence: u8,
}

impl Incoming {
    pub fn payload(&self) -> &[u8] {
        self.joined
            .as_deref()
            .unwrap_or(&self.wire[HEADER_LENGTH..])
    }

    /// Puts another text in the place of the payload's last `length` bytes.
    fn replace_text(&mut self, length: usize, text: &[u8]) {
        let old = self.payload();
        let mut payload = lend_buffer();
        payload.extend_from_slice(&old[..old.len() - length]);
        payload.extend_from_slice(text);
        self.wire.clear();
        put_packet(&mut self.wire, 0, &payload);
        self.joined = None;
        match payload.len() < packet::PAYLOAD_LENGTH_MAX {
            true => give_back(payload),
            false => self.joined = Some(payload),
        }
    }
}

impl Session {
    #[must_use]
    pub fn new(
        worker: Rc<Worker>,
        shared: Arc<Shared>,
        client: Channel,
        peer: SocketAddr,
        id: u64,
    ) -> Self {
        let phase = shared.phase.subscribe();
        // Java drivers read the number as signed, and would send KILL a negative one.
        let listed = shared.processlist.enter(id as u32 & (u32::MAX >> 1), peer);
        let memory = shared.memory.share();
        Self {
            worker,
            shared,
            client,
            state: State::new(id, Arc::clone(listed.process())),
            phase,
            legs: Legs::default(),
            start: start::Start::default(),
            lock_holder: None,
            detour: None,
            limits: None,
            diagnostics: None,
            listed,
            memory,
            recounts: false,
            transaction_since: None,
        }
    }

    /// Serves the client until one of both has enough.
    pub async fn serve(mut self) -> End {
        let end = match self.shake_hands().await {
            Ok(()) => self.serve_commands().await,
            Err(end) => end,
        };
        if let End::Refused(error) = &end {
            self.count_error(error);
        }
        self.release_all();
        self.release_lock_holder();
        let own = self.state.own_statements();
        self.worker.pool.forget_session(self.state.id, &own);
        self.close().await;
        end
    }

    async fn serve_commands(&mut self) -> End {
        loop {
            let mut incoming = match self.next_command().await {
                Ok(incoming) => incoming,
                Err(end) => return end,
            };
            let result = self.dispatch(&mut incoming).await;
            self.end_command();
            give_back(incoming.wire);
            if let Err(end) = result {
                return end;
            }
        }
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
                    let joined = (!whole.is_single()).then(|| join_payload(&wire));
                    let reply_sequence = whole.last_sequence.wrapping_add(1);
                    return Ok(Incoming {
                        wire,
                        joined,
                        reply_sequence,
                    });
                }
                Ok(None) => {}
                Err(error) => return Err(Box::pin(self.refuse_command(error)).await),
            }
            let phase = *self.phase.borrow();
            let may_end = phase == Phase::Stopped
                || (phase == Phase::Draining && !self.state.is_in_transaction());
            if may_end && self.client.input().is_empty() {
                return Err(self.refuse(RouterError::Draining, 0).await);
            }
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
                _ = self.phase.changed() => {}
                () = until(deadline) => {}
                () = self.listed.process().ended() => return Err(self.refuse(RouterError::Killed, 0).await),
            }
        }
    }

    /// Others see what the session holds now that a command is over.
    fn end_command(&mut self) {
        self.limits = None;
        self.tidy_legs();
        self.transaction_since = match self.state.is_in_transaction() {
            true => self.transaction_since.or_else(|| Some(Instant::now())),
            false => None,
        };
        let kept_for = self.state.kept_for();
        self.listed.process().end(kept_for, self.transaction_since);
        self.hold_kept();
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
            "a transaction was open for too long and is rolled back"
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
        self.release_all();
        self.state.end_transaction(broken);
        self.listed.process().hold(self.state.kept_for(), None);
    }

    async fn dispatch(&mut self, incoming: &mut Incoming) -> Result<(), End> {
        let command = match Command::parse(incoming.payload(), self.state.capabilities) {
            Ok(command) => command,
            Err(error) => return Err(self.refuse(error.into(), incoming.reply_sequence).await),
        };
        let sequence = incoming.reply_sequence;
        if let Err(error) = renew_account(&self.worker, &self.shared, &self.client, &mut self.state)
        {
            return Err(self.refuse(error, sequence).await);
        }
        self.listed.process().begin(command.title(), command.text());
        match command {
            Command::Quit => Err(End::Quit),
            Command::Query(sql) => {
                let length = sql.len();
                self.query(incoming, length).await
            }
            Command::InitDb(name) => {
                let name = name.to_vec();
                let result = self.select_database(&name);
                self.reply_selected(result, sequence).await
            }
            Command::Ping => self.reply_ok(sequence).await,
            Command::Statistics => self.reply_statistics(sequence).await,
            Command::ProcessKill(id) => self.kill(Kill::Connection, id.into(), sequence).await,
            Command::SetOption(option) => self.set_option(option, sequence).await,
            Command::ResetConnection => {
                self.reset();
                self.reply_ok(sequence).await
            }
            Command::ChangeUser(arguments) => {
                let arguments = arguments.to_vec();
                self.change_user(&arguments, sequence).await
            }
            Command::FieldList(_) => {
                if let Err(error) = self.check_rights(Needs::READ, &[], b"") {
                    return self.reply_error(&error, sequence).await;
                }
                let mut request = Request::new(std::mem::take(&mut incoming.wire), Answer::Rows);
                request.is_read_only = true;
                self.carry_out(request, sequence, QueryKind::read).await
            }
            Command::StmtPrepare(_) => self.prepare(incoming).await,
            Command::StmtExecute {
                statement_id: id,
                flags,
                ..
            } => match self.detour_of_execution(incoming.payload(), id) {
                None => self.execute(incoming, id, flags).await,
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
                self.reset_statement(incoming, statement_id).await
            }
            Command::StmtFetch { statement_id, .. } => self.fetch(incoming, statement_id).await,
            Command::Other(other) => Box::pin(self.other_command(other, incoming)).await,
        }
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
        if !self.legs.is_empty() || self.legs.leftovers.is_some() {
            if let Some(what) = request.savepoint {
                return Box::pin(self.savepoint_on_legs(request, what, sequence)).await;
            }
            let sets_autocommit =
                request.sight == Sight::Nothing && request.traits.intersects(Traits::MAY_COMMIT);
            let commits = sets_autocommit || request.traits.intersects(Traits::IMPLICIT_COMMIT);
            if commits || request.ends_transaction.is_some() {
                return Box::pin(self.end_on_legs(request, sequence)).await;
            }
        }
        let result = self.run(&mut request, kind, Goal::Client).await;
        give_back(request.wire);
        match result {
            Ok(_) => Ok(()),
            // What was to be rolled back is gone: that is what the client asked for.
            Err(Failure::Answer(RouterError::TransactionLost { .. })) if rolls_back => {
                self.reply_ok(sequence).await
            }
            Err(failure) => self.answer_failure(failure, sequence).await,
        }
    }

    /// Under what a text of this session is counted.
    pub(super) fn digest(&self, sql: &[u8]) -> DigestId {
        let state = &self.state;
        let digests = &self.worker.digests;
        digests.find(&state.user, state.database_name(), sql, &state.lex)
    }

    /// Carries a command out and counts it.
    pub(super) async fn run(
        &mut self,
        request: &mut Request,
        kind: QueryKind,
        goal: Goal<'_>,
    ) -> Result<Summary, Failure> {
        let started = Instant::now();
        self.worker.metrics.count_query(kind);
        self.aim_detour(request)?;
        let is_at_lock_holder = self.place_lock(request)?;
        // What is committed ahead changes no answer without the rows.
        let is_single = self.state.variables.is_single && !self.legs.is_ahead;
        if is_single {
            self.check_writer(request)?;
        }
        let is_unused = self.has_unused_transaction();
        let was_unused = is_unused || !self.state.is_in_transaction();
        if is_unused && !is_at_lock_holder {
            Box::pin(self.move_transaction(request)).await?;
        }
        self.diagnostics = None;
        self.legs.aimed.clone_from(&request.target);
        let result = match self.leg_for(request) {
            _ if is_at_lock_holder => Box::pin(self.run_at_lock_holder(request, goal)).await,
            None => {
                let mut sink = goal.sink(&mut self.client);
                single::run(&self.worker, &mut self.state, &mut sink, request).await
            }
            // In a box: sessions at one replica set have no room for it.
            Some(leg) => Box::pin(self.run_on_leg(leg, request, goal)).await,
        };
        if !self.legs.is_empty() {
            Box::pin(self.after_one(&result)).await;
        }
        if is_single {
            self.note_writer(request);
        }
        let is_done = result.as_ref().is_ok_and(|it| it.error.is_none());
        self.note_start(request, was_unused, is_done);
        let elapsed = started.elapsed();
        self.worker.metrics.latency.observe(elapsed.as_secs_f64());
        if let Some(digest) = request.digest {
            let summary = result.as_ref().ok();
            let outcome = Outcome {
                elapsed,
                is_error: summary.is_none_or(|summary| summary.error.is_some()),
                rows: summary.map_or(0, |summary| summary.rows),
                affected_rows: summary.map_or(0, |summary| summary.affected_rows),
            };
            self.worker.digests.record(digest, outcome);
            self.log_if_wanted(digest, outcome);
        }
        if let Some(span) = request.span.take() {
            self.end_span(span, request, &result, elapsed);
        }
        if let Ok(Summary { error: Some(_), .. }) = &result {
            self.worker.metrics.count_error(ErrorClass::server);
        }
        result
    }

    /// With the text as the digests know it: literals are nobody's business in a log.
    fn log_if_wanted(&self, digest: DigestId, outcome: Outcome) {
        let log = &self.worker.statement_log;
        let Some(line) = log.admit(outcome.elapsed, Instant::now()) else {
            return;
        };
        let Some(name) = self.worker.digests.name(digest) else {
            return;
        };
        let (left_out, what) = match line {
            Line::Slow { left_out } => (left_out, "slow statement"),
            Line::Sample { left_out } => (left_out, "sampled statement"),
        };
        tracing::info!(
            took_us = outcome.elapsed.as_micros(),
            user = %self.state.user,
            database = %self.state.database_name(),
            connection = self.connection_id(),
            rows = outcome.rows,
            affected_rows = outcome.affected_rows,
            is_error = outcome.is_error,
            left_out,
            statement = %String::from_utf8_lossy(&name.text),
            "{what}"
        );
    }

    pub(super) async fn answer_failure(
        &mut self,
        failure: Failure,
        sequence: u8,
    ) -> Result<(), End> {
        match failure {
            Failure::Answer(error) => self.reply_error(&error, sequence).await,
            Failure::AnswerAfterPart(error, sequence) => self.reply_error(&error, sequence).await,
            Failure::Client(error) => Err(End::Client(error)),
        }
    }

    /// Makes `name` the session's database, if it is one.
    pub(super) fn select_database(&mut self, name: &[u8]) -> Result<(), RouterError> {
        let unknown = || RouterError::UnknownDatabase(String::from_utf8_lossy(name).into_owned());
        let database = parse_database(name).ok_or_else(unknown)?;
        self.check_entry(&database)?;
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

    /// Takes the session's connections away from it, and with them what is open there.
    fn release_all(&mut self) {
        self.release_legs();
        self.start = start::Start::default();
        settle::release(&self.worker, &mut self.state);
    }

    /// As after a fresh handshake.
    pub(super) fn reset(&mut self) {
        self.release_all();
        self.release_lock_holder();
        let own = self.state.own_statements();
        self.worker.pool.forget_session(self.state.id, &own);
        self.state.reset();
        self.diagnostics = None;
        self.recounts = true;
    }
}

impl Session {
    /// Refuses a client before the handshake.
    pub async fn turn_away(mut self, error: RouterError) -> End {
        self.count_error(&error);
        self.refuse(error, 0).await
    }
}

/// Ends then; never without a deadline.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
