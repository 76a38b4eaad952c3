//! Forwards a server's response to the client or another sink, one socket read at a time. Rows are not decoded: they
//! are only scanned for the end of the response.

mod upload;

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use vt_proto::ids::ReplicaSetName;
use vt_wire::error_code;
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::prepared::replace_statement_id;
use vt_wire::response::{EOF_BYTE, ErrPacket, OK_BYTE, OkPacket};
use vt_wire::scanner::{Answer, Event, ResponseScanner, Summary};
use vt_wire::session_track;
use vt_wire::{Capabilities, Malformed, ServerStatus};

use super::Worker;
use super::head::Head;
use super::layout::replan_for;
use super::not_run::{NotRun, leaves_outcome_open, not_run, refuses_definer, refuses_writes};
use super::renamed::{column_type, packets};
use super::sink::{Sink, TooLong};
use crate::catalog::Names;
use crate::error::RouterError;
use crate::net::socket::Channel;
use crate::observe::processlist::Process;
use crate::pool::connection::Connection;
use crate::pool::kill::Running;
use crate::pool::place::ServerPlace;
use crate::pool::settings::Settings;
use crate::state::{Role, State};

/// How long a replaced server may take to finish a response that it has begun.
const REPLACED_GRACE: Duration = Duration::from_secs(2);
/// How long a replaced server may take to begin a response. That only covers a response already in transit.
const REPLACED_BEGIN_GRACE: Duration = Duration::from_millis(200);
/// How long a replica is still read after its replication stops. Every replica stops briefly when the primary changes.
const REPLICA_GRACE: Duration = Duration::from_secs(1);

/// How long to wait for an interrupted statement to end when its session is being killed.
const ENDING_GRACE: Duration = Duration::from_secs(1);

const DEFINER_ADVICE: &[u8] =
    b"; vitrail: leave DEFINER out, or load a dump with: vtctl keyspace import NAME FILE";

/// How the forwarding of a response ended.
#[derive(Debug)]
pub enum Relayed {
    /// The complete response went to the client.
    Whole {
        summary: Summary,
        prepared: Option<vt_wire::prepared::PrepareOk>,
    },
    /// The server's error shows that the statement did not run. Nothing went to the client.
    NotRun(NotRun),
    /// A workflow has moved the statement's tables, so it must be planned again. Nothing went to the client.
    Switched(Box<RouterError>),
    /// The server connection was lost. `boundary` is set if the part already sent ends with a complete packet.
    Lost {
        sent_any: bool,
        boundary: Option<u8>,
    },
    /// The client disconnected before the response ended, or does not read it and is being disconnected.
    Abandoned,
    /// The server violated the protocol.
    Protocol {
        reason: &'static str,
        sent_any: bool,
    },
    Client(io::Error),
    /// The response is too long to buffer.
    TooLong,
}

impl Relayed {
    /// Whether the response was read to its end, so that the connection can be used again.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        matches!(
            self,
            Self::Whole { .. } | Self::NotRun(_) | Self::Switched(_)
        )
    }
}

/// Forwards one response.
pub struct Relay<'a, 's> {
    pub worker: &'a Worker,
    pub place: &'a ServerPlace,
    pub connection: &'a mut Connection,
    pub sink: &'a mut Sink<'s>,
    pub state: &'a mut State,
    /// For a PREPARE, the statement id to give the client.
    pub statement_id: Option<u32>,
    /// Whether a prepared statement is executed, which the server may no longer know.
    pub executes: bool,
    /// Whether the client sent LOAD DATA LOCAL.
    pub uploads: bool,
    /// The file for the router's own LOAD DATA LOCAL.
    pub file: Option<&'a [u8]>,
    /// Whether the statement may commit some work before it fails.
    pub may_commit: bool,
    /// Whether a statement that a rule has stopped gets the rule's error even if the server reports success: it changes
    /// nothing, or it is a CALL, which may have done any part of its work anyway.
    pub fails_if_stopped: bool,
    /// Whether the response has several results that are buffered, and count as one.
    pub is_batch: bool,
    /// When the statement's time limit expires.
    pub deadline: Option<Instant>,
    /// Whether the statement was killed for exceeding `deadline`.
    pub is_late: bool,
    /// The schema names to translate for the client in error messages.
    pub names: Option<&'a Names>,
    /// The original definitions of the columns that have not been forwarded yet.
    pub origins: &'a [Vec<u8>],
    pub(super) head: Head,
}

/// Why the wait for more of a response ended.
enum Woken {
    More,
    /// The connection was lost, or the server was replaced and did not finish in time.
    Lost,
    /// The statement was killed.
    Interrupted,
    TooLong,
    ClientGone,
}

impl Woken {
    fn of_read(result: &io::Result<usize>) -> Self {
        match result {
            Ok(1..) => Self::More,
            _ => Self::Lost,
        }
    }
}

enum Stop {
    Done,
    More,
    /// One result of a multi-result response has ended, and the client's connection must be told of the boundary.
    MoreResults,
    /// The server is waiting for the client's LOAD DATA LOCAL file.
    Upload,
    /// The server failed during or after a commit, which is treated like a lost connection.
    Lost,
    NotRun(NotRun),
    Switched(RouterError),
}

/// What to do with an error from the server.
enum Judgement {
    Pass,
    /// Send the client this payload instead.
    Replace(Vec<u8>),
    /// Do not send the error to the client.
    Stop(Stop),
}

/// The result of one scan of the buffered input.
struct Pass {
    /// Bytes that may go to the client.
    ready: usize,
    stop: Stop,
}

impl Relay<'_, '_> {
    /// Forwards the response to one command.
    pub async fn run(mut self, answer: Answer) -> Relayed {
        let mut scanner = ResponseScanner::new(answer, self.connection.capabilities);
        let mut sent_any = false;
        let mut prepared = None;
        self.sink.begin();
        loop {
            let pass = match self.pass(&mut scanner, !sent_any, &mut prepared) {
                Ok(pass) => pass,
                Err(error) => {
                    return Relayed::Protocol {
                        reason: error.0,
                        sent_any,
                    };
                }
            };
            if pass.ready > 0 {
                if let Err(end) = pin!(self.send_on(pass.ready)).await {
                    return end;
                }
                sent_any = !self.is_batch;
            }
            match pass.stop {
                Stop::Done => {
                    return Relayed::Whole {
                        summary: *scanner.summary(),
                        prepared,
                    };
                }
                Stop::NotRun(reason) => return Relayed::NotRun(reason),
                Stop::Switched(error) => return Relayed::Switched(Box::new(error)),
                Stop::Lost => {
                    return Relayed::Lost {
                        sent_any: false,
                        boundary: None,
                    };
                }
                Stop::Upload => match Box::pin(self.upload(scanner.next_sequence())).await {
                    Ok(sequence) => {
                        scanner.go_on_at(sequence);
                        continue;
                    }
                    Err(end) => return end,
                },
                Stop::MoreResults => {
                    self.sink.end_result();
                    continue;
                }
                Stop::More => {}
            }
            let woken = pin!(self.fill(sent_any)).await;
            match woken {
                Woken::More => continue,
                Woken::Lost => {}
                woken @ (Woken::Interrupted | Woken::TooLong) => {
                    self.is_late = matches!(woken, Woken::TooLong);
                    let running = Running::on(self.place.endpoint(), self.connection);
                    self.connection.killing = self.worker.pool.begin_to_interrupt(running);
                    continue;
                }
                Woken::ClientGone => return Relayed::Abandoned,
            }
            let boundary = scanner.boundary().filter(|_| sent_any);
            return Relayed::Lost { sent_any, boundary };
        }
    }

    /// Sends the first `ready` bytes of the input to the client.
    async fn send_on(&mut self, mut ready: usize) -> Result<(), Relayed> {
        let server = &mut self.connection.channel;
        if let Some(names) = self.names {
            ready = self.head.rename(
                server,
                ready,
                names,
                &mut self.origins,
                self.connection.capabilities,
            );
        }
        let limit = self.worker.client_write_time_max;
        tokio::select! {
            biased;
            result = self.sink.take(ready, server) => match result {
                Ok(result) => result.map_err(Relayed::Client),
                Err(TooLong) => Err(Relayed::TooLong),
            },
            // Without this, a client that does not read could keep a killed session alive forever.
            () = self.state.process.ended() => Err(Relayed::Abandoned),
            // The `async` block creates the timer only if the write has to wait.
            () = async { sleep(limit).await } => {
                tracing::info!(
                    user = %self.state.user,
                    peer = %self.state.process.peer,
                    limit_s = limit.as_secs(),
                    "disconnecting a client that has stopped reading its result"
                );
                Err(Relayed::Abandoned)
            }
        }
    }

    /// Scans all input that has arrived so far.
    fn pass(
        &mut self,
        scanner: &mut ResponseScanner,
        is_first: bool,
        prepared: &mut Option<vt_wire::prepared::PrepareOk>,
    ) -> Result<Pass, Malformed> {
        let mut ready = 0;
        loop {
            let step = scanner.feed(&self.connection.channel.input()[ready..])?;
            let (consumed, length, done) = (step.consumed, step.event_length, step.done);
            let start = ready + consumed - length;
            let mut changed = None;
            let has_event = step.event.is_some();
            let ends_result = matches!(step.event, Some(Event::Ok { .. } | Event::Eof(_)));
            match step.event {
                Some(Event::Err(error)) => {
                    match self.judge(&error, self.is_batch || is_first && start == 0) {
                        Judgement::Pass => {}
                        Judgement::Replace(payload) => changed = Some(payload),
                        Judgement::Stop(stop) => {
                            self.connection.channel.consume(ready + consumed);
                            return Ok(Pass { ready: 0, stop });
                        }
                    }
                }
                Some(Event::Ok { ok, ends_rows })
                    if ok.status.contains(ServerStatus::SESSION_STATE_CHANGED) =>
                {
                    let server = (&self.place.replica_set, &mut self.connection.settings);
                    changed = take_session_state(self.state, server, &ok, ends_rows);
                }
                Some(Event::Prepared(statement)) => *prepared = Some(statement),
                // No packet of the router's own upload counts as sent to the client.
                Some(Event::LocalInfile) if self.file.is_some() && start == 0 => {
                    self.connection.channel.consume(consumed);
                    let stop = Stop::Upload;
                    return Ok(Pass { ready: 0, stop });
                }
                Some(Event::LocalInfile) => {
                    self.check_upload()?;
                    let (ready, stop) = (ready + consumed, Stop::Upload);
                    return Ok(Pass { ready, stop });
                }
                _ => {}
            }
            if let Some(prepared) = prepared.filter(|it| !has_event && it.has_definitions) {
                self.note_types(prepared.parameters, ready..ready + consumed);
            }
            if done && ends_result && self.connection.killing.is_some() {
                changed = self.error_for_stopped_query().or(changed);
            }
            ready += consumed;
            if let Some(payload) = changed {
                ready = replace_packet(&mut self.connection.channel, start, length, &payload);
            }
            if let (Some(id), Some(_), true) =
                (self.statement_id, &prepared, has_event && start == 0)
            {
                let payload = &mut self.connection.channel.input_mut()[HEADER_LENGTH..];
                replace_statement_id(payload, id)?;
            }
            let stop = match has_event {
                _ if done => Some(Stop::Done),
                true if ends_result && self.sink.numbers_packets() => Some(Stop::MoreResults),
                true => None,
                false => Some(Stop::More),
            };
            if let Some(stop) = stop {
                return Ok(Pass { ready, stop });
            }
        }
    }

    /// Keeps the types of a new statement's parameters, whose definitions come first in this part of the input.
    fn note_types(&mut self, count: u16, part: Range<usize>) {
        let statement = self
            .statement_id
            .and_then(|id| self.state.statements.get_mut(&id));
        if let Some(types) = statement.map(|it| &mut it.derived_types) {
            let definitions = packets(&self.connection.channel.input()[part]);
            let missing = usize::from(count).saturating_sub(types.len());
            types.extend(definitions.take(missing).filter_map(|it| column_type(it.1)));
        }
    }

    /// What replaces the end of a query's rows if a rule or an overload has stopped it. MySQL lets some functions, such
    /// as SLEEP(), return early instead of failing, and the client must not take that for the result.
    fn error_for_stopped_query(&self) -> Option<Vec<u8>> {
        let is_shown = !matches!(self.sink, Sink::Kept(_));
        let is_stopped = self.fails_if_stopped && is_shown && self.state.work.was_stopped();
        Some(
            self.state
                .process
                .stop_reason()
                .filter(|_| is_stopped)?
                .payload(),
        )
    }

    /// Decides what to do with a server's error. `is_all`: the error is the first packet of the response.
    fn judge(&self, error: &ErrPacket<'_>, is_all: bool) -> Judgement {
        let is_open = leaves_outcome_open(error.code)
            || (self.may_commit
                && self.place.is_primary()
                && refuses_writes(error.code, error.message));
        // A KILL that arrives just before the commit makes a hook fail, and the statement is rolled back.
        let is_interrupted = error.code == error_code::QUERY_INTERRUPTED
            || error.code == error_code::RUN_HOOK_ERROR && self.connection.killing.is_some();
        match not_run(error, self.must_write(), self.executes) {
            _ if is_open && is_all => Judgement::Stop(Stop::Lost),
            _ if is_open => Judgement::Replace(self.outcome_unknown()),
            Some(reason) if is_all => Judgement::Stop(Stop::NotRun(reason)),
            None if is_all
                && let Some(error) = replan_for(
                    self.worker,
                    self.state,
                    (error.code, error.message),
                    !self.place.is_primary(),
                ) =>
            {
                Judgement::Stop(Stop::Switched(error))
            }
            None if is_interrupted
                && matches!(self.sink, Sink::Client(_))
                && self.state.process.report_deadlock() =>
            {
                Judgement::Replace(RouterError::Deadlock.payload())
            }
            None if is_all && self.is_late && is_interrupted => {
                Judgement::Replace(self.worker.too_long().payload())
            }
            None if is_interrupted && let Some(reason) = self.state.process.stop_reason() => {
                Judgement::Replace(reason.payload())
            }
            _ => self
                .renamed(error)
                .map_or(Judgement::Pass, Judgement::Replace),
        }
    }

    /// The error with the shard's schema replaced by the keyspace name, or with advice about DEFINER appended.
    fn renamed(&self, error: &ErrPacket<'_>) -> Option<Vec<u8>> {
        let message = if refuses_definer(error) {
            [error.message, DEFINER_ADVICE].concat()
        } else {
            self.names?.renames.apply(error.message)?
        };
        let mut payload = Vec::new();
        ErrPacket {
            message: &message,
            ..*error
        }
        .put(&mut payload);
        Some(payload)
    }

    /// Whether a read-only error should cause a retry: on a primary, or on a replica chosen by read/write splitting.
    fn must_write(&self) -> bool {
        self.place.is_primary() || self.state.role() == Role::Split
    }

    /// The "outcome unknown" payload, which replaces an error that occurred during a commit or possibly after one.
    fn outcome_unknown(&self) -> Vec<u8> {
        let replica_set = self.place.replica_set.to_string();
        RouterError::OutcomeUnknown { replica_set }.payload()
    }

    /// Reads more of the response, unless a replaced server takes too long or the response is no longer wanted.
    async fn fill(&mut self, sent_any: bool) -> Woken {
        // Fast path: nearly every response arrives before any other event, and needs no routing subscription or timer.
        if self.deadline.is_none() && self.connection.killing.is_none() {
            let (process, topology) = (&self.state.process, &self.worker.topology);
            let has_news =
                || process.order().is_some() || !topology.is_current(&self.place.snapshot);
            tokio::select! {
                biased;
                result = self.connection.channel.fill() => return Woken::of_read(&result),
                () = process.until(has_news) => {}
                () = self.sink.closed() => return Woken::ClientGone,
            }
        }
        Box::pin(self.fill_watching(sent_any)).await
    }

    async fn fill_watching(&mut self, sent_any: bool) -> Woken {
        let grace = if sent_any {
            REPLACED_GRACE
        } else {
            REPLACED_BEGIN_GRACE
        };
        let is_ending = self.connection.killing.is_some();
        tokio::select! {
            biased;
            result = self.connection.channel.fill() => Woken::of_read(&result),
            () = replaced(self.worker, self.place, grace) => Woken::Lost,
            () = self.state.process.interrupted(), if !is_ending => Woken::Interrupted,
            () = until(self.deadline), if !is_ending => Woken::TooLong,
            () = ended(&self.state.process), if is_ending => Woken::ClientGone,
            () = self.sink.closed() => Woken::ClientGone,
        }
    }
}

/// Sleeps until `deadline`, or forever if it is `None`.
pub async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Returns if the session was killed and its statement has not ended after a grace period. That happens when it waits
/// for semi-sync acknowledgements, which cannot be interrupted.
pub async fn ended(process: &Process) {
    process.ended().await;
    sleep(ENDING_GRACE).await;
}

/// Returns once the server at `place` has been without its role (primary or replica) for all of `grace`.
async fn replaced(worker: &Worker, place: &ServerPlace, grace: Duration) {
    let grace = if place.is_primary() {
        grace
    } else {
        grace.max(REPLICA_GRACE)
    };
    let mut changes = worker.topology.subscribe();
    loop {
        becomes(true, worker, place, &mut changes).await;
        let returns = becomes(false, worker, place, &mut changes);
        if timeout(grace, returns).await.is_err() {
            return;
        }
    }
}

/// Waits until [`ServerPlace::is_replaced`] equals `replaced`. Waits forever if topology updates have stopped.
async fn becomes(
    replaced: bool,
    worker: &Worker,
    place: &ServerPlace,
    changes: &mut watch::Receiver<u64>,
) {
    while place.is_replaced(&worker.topology.load()) != replaced {
        if changes.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Returns when the server at `place` has been replaced, so waiting for it to accept or answer is pointless.
pub async fn given_up(worker: &Worker, place: &ServerPlace) {
    replaced(worker, place, REPLACED_BEGIN_GRACE).await;
}

/// Replaces the payload of the packet at `start`. Returns the offset after the new packet.
pub(super) fn replace_packet(
    server: &mut Channel,
    start: usize,
    length: usize,
    payload: &[u8],
) -> usize {
    let sequence = server.input()[start + HEADER_LENGTH - 1];
    let mut packet = Vec::with_capacity(payload.len() + HEADER_LENGTH);
    put_packet(&mut packet, sequence, payload);
    server.replace(start, length, &packet);
    start + packet.len()
}

/// Records the changes of session state that an OK packet reports, also in the `settings` of its connection. Returns
/// the payload for the client, if that differs.
pub(super) fn take_session_state(
    state: &mut State,
    (set, settings): (&ReplicaSetName, &mut Rc<Settings>),
    ok: &OkPacket<'_>,
    ends_rows: bool,
) -> Option<Vec<u8>> {
    if state.record(ok.session_state, set) {
        *settings = Rc::clone(&state.common.settings);
    }
    told(ok, ends_rows, state)
}

/// The OK packet for the client, if it must change: without the session tracking data that the client does not support
/// or did not ask for.
fn told(ok: &OkPacket<'_>, ends_rows: bool, state: &State) -> Option<Vec<u8>> {
    let client = state.common.capabilities;
    let kept = if client.contains(Capabilities::SESSION_TRACK) {
        session_track::wanted(ok.session_state, |change| state.wants(change))?
    } else {
        Vec::new()
    };
    let ok = OkPacket {
        session_state: &kept,
        ..*ok
    };
    let mut payload = Vec::new();
    ok.put(
        &mut payload,
        if ends_rows { EOF_BYTE } else { OK_BYTE },
        client,
    );
    Some(payload)
}
