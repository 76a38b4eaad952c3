//! One attempt to run a command on one connection: sends it, forwards the response, and returns the outcome.
//!
//! It never waits for another server and never retries.

use std::io;
use std::pin::pin;
use std::rc::Rc;

use tokio::time::Instant;
use vt_sql::Traits;
use vt_wire::Capabilities;
use vt_wire::command::Command;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::prepared::{Parameters, replace_statement_id};
use vt_wire::scanner::{Answer, Summary};

use super::deferred::defer;
use super::head::Head;
use super::not_run::NotRun;
use super::relay::{Relay, Relayed, given_up};
use super::sink::{KEPT_LENGTH_MAX, Sink};
use super::{PreparedUse, Request, Worker};
use crate::error::RouterError;
use crate::pool::connection::Connection;
use crate::pool::place::ServerPlace;
use crate::pool::prepared::{Content, InUse};
use crate::state::{Prepared, State};

#[derive(Debug)]
pub enum Attempt {
    Answered(Summary),
    /// The server certainly did not run the command.
    NotRun(Obstacle),
    /// The command was sent completely, but the response was lost or incomplete.
    Lost {
        sent_any: bool,
        boundary: Option<u8>,
    },
    Refused(RouterError),
    Client(io::Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The connection broke before everything was sent.
    Broken,
    ReadOnly,
    /// The server no longer knows the prepared statement.
    UnknownStatement,
}

/// How much of a request was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    Unsent,
    /// Only this many bytes.
    SentOnly(usize),
    Sent,
    /// The connection broke before everything was sent.
    Broken,
}

pub struct Exchange<'a, 's> {
    pub worker: &'a Worker,
    pub place: &'a Rc<ServerPlace>,
    pub connection: &'a mut Connection,
    pub sink: &'a mut Sink<'s>,
    pub state: &'a mut State,
}

impl<'a, 's> Exchange<'a, 's> {
    /// `started` and `progress` say when the short path began the attempt, and how far it has come.
    pub async fn run(
        &mut self,
        request: &mut Request,
        started: Option<Instant>,
        progress: Progress,
    ) -> Attempt {
        if let Some(summary) = defer(self.state, self.connection, request) {
            return Attempt::Answered(summary);
        }
        let start = || started.unwrap_or_else(Instant::now);
        let deadline = self.worker.statement_time_max.map(|time| start() + time);
        let mut prelude = Vec::new();
        let sent = match progress {
            // A server that closes an idle connection sends an error first, which must not be taken for the answer.
            Progress::Unsent if self.connection.channel.is_disturbed() => {
                return Attempt::NotRun(Obstacle::Broken);
            }
            Progress::Unsent => {
                prelude = match pin!(self.prepare_prelude(request, deadline)).await {
                    Ok(prelude) => prelude,
                    Err(attempt) => return attempt,
                };
                if request.is_batch
                    || request.prologue.is_some()
                    || !self.connection.deferred.statements.is_empty()
                {
                    return Box::pin(self.run_with_neighbours(request, &prelude, deadline)).await;
                }
                Some(0)
            }
            Progress::SentOnly(length) => Some(length),
            Progress::Sent => None,
            Progress::Broken => return Attempt::NotRun(Obstacle::Broken),
        };
        self.connection.is_busy = true;
        if let Some(sent) = sent
            && pin!(self.send(&prelude, &request.wire[sent..]))
                .await
                .is_err()
        {
            return Attempt::NotRun(Obstacle::Broken);
        }
        let relayed = pin!(self.relay(request, deadline)).await;
        pin!(self.finish(relayed, request, !prelude.is_empty())).await
    }

    /// Forwards the response to the request.
    pub(super) fn relay<'r>(
        &'r mut self,
        request: &'r Request,
        deadline: Option<Instant>,
    ) -> impl Future<Output = Relayed> + use<'r, 'a, 's> {
        let relay = Relay {
            is_batch: request.is_batch,
            may_commit: self.may_commit(request),
            fails_if_stopped: request.is_read_only
                || request.traits.contains(vt_sql::Traits::PROCEDURE),
            worker: self.worker,
            place: self.place,
            connection: &mut *self.connection,
            sink: &mut *self.sink,
            state: &mut *self.state,
            statement_id: prepared_id(request),
            executes: request.execution().is_some(),
            uploads: request.uploads,
            file: request.file.as_deref(),
            deadline,
            origins: request.origins.as_deref().unwrap_or_default(),
            is_late: false,
            head: Head::of(request.answer),
            names: request.names.as_deref(),
        };
        relay.run(if request.wants_cursor() {
            Answer::Cursor
        } else {
            request.answer
        })
    }

    pub(super) async fn finish(
        &mut self,
        relayed: Relayed,
        request: &Request,
        has_long_data: bool,
    ) -> Attempt {
        if relayed.is_complete() {
            self.connection.is_busy = false;
            let pool = &self.worker.pool;
            pin!(pool.settle_interrupt(self.connection)).await;
        }
        self.outcome(relayed, request, has_long_data)
    }

    fn outcome(&mut self, relayed: Relayed, request: &Request, has_long_data: bool) -> Attempt {
        match relayed {
            Relayed::Whole { summary, prepared } => {
                if let (Some(id), Some(prepared)) = (prepared_id(request), prepared) {
                    self.keep_prepared(id, prepared);
                }
                if summary.error.is_some() {
                    self.connection.statements.doubt_types();
                    if has_long_data {
                        self.close_spoilt(request);
                    }
                }
                Attempt::Answered(summary)
            }
            Relayed::NotRun(reason) => self.not_run(reason, request),
            Relayed::Switched(error) => {
                self.connection.statements.doubt_types();
                Attempt::Refused(*error)
            }
            Relayed::Lost { sent_any, boundary } => Attempt::Lost { sent_any, boundary },
            Relayed::Protocol {
                reason,
                sent_any: false,
            } => Attempt::Refused(RouterError::BackendProtocol {
                endpoint: endpoint_text(self.place),
                reason,
            }),
            Relayed::Protocol {
                reason,
                sent_any: true,
            } => Attempt::Client(io::Error::other(reason)),
            Relayed::Abandoned => Attempt::Client(io::ErrorKind::ConnectionReset.into()),
            Relayed::Client(error) => Attempt::Client(error),
            Relayed::TooLong => Attempt::Refused(RouterError::AnswerTooLong(KEPT_LENGTH_MAX)),
        }
    }

    /// Whether the request may have committed the transaction even if it then fails, as DDL does.
    fn may_commit(&self, request: &Request) -> bool {
        let commits =
            self.state.is_in_transaction() && request.traits.intersects(Traits::IMPLICIT_COMMIT);
        commits || request.traits.intersects(Traits::MAY_COMMIT)
    }

    /// Closes the prepared statement: after rejecting its long data, MySQL would keep refusing it, for any session.
    fn close_spoilt(&mut self, request: &Request) {
        let statements = &self.state.statements;
        let statement = request.execution().and_then(|id| statements.get(&id));
        if let Some(content) = statement.and_then(|it| it.content.as_ref()) {
            self.connection.close_statement(content.number);
        }
    }

    pub(super) async fn send(&mut self, prelude: &[u8], wire: &[u8]) -> io::Result<()> {
        (self.state.process).use_connection(
            self.state.slot(),
            &self.place.bucket.server,
            self.connection.number,
        );
        let outstanding = std::mem::take(&mut self.connection.outstanding);
        let channel = &mut self.connection.channel;
        let write = async {
            if outstanding.is_empty() && prelude.is_empty() {
                return channel.write(wire).await;
            }
            channel.write(&[&outstanding, prelude, wire].concat()).await
        };
        tokio::select! {
            biased;
            result = write => result,
            () = given_up(self.worker, self.place) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Checks that the server may receive the statement and has it prepared, writes the server's statement id into the
    /// command, and returns the long data packets to send first.
    async fn prepare_prelude(
        &mut self,
        request: &mut Request,
        deadline: Option<Instant>,
    ) -> Result<Vec<u8>, Attempt> {
        if self.needs_open_server(request) {
            Box::pin(self.check_open()).await?;
        }
        let Some(id) = request.execution() else {
            return Ok(Vec::new());
        };
        let in_use = self.ensure_prepared(id, deadline).await?;
        let prelude = address_statement(self.state, self.connection, request, in_use);
        prelude.map_err(|error| Attempt::Refused(error.into()))
    }

    /// Returns the server's id for a statement, and prepares it first if this connection does not have it.
    async fn ensure_prepared(
        &mut self,
        id: u32,
        deadline: Option<Instant>,
    ) -> Result<InUse, Attempt> {
        let Some(statement) = self.state.statements.get(&id) else {
            return Err(Attempt::Refused(RouterError::UnknownStatement(id)));
        };
        if let Some(content) = &statement.content
            && !self.is_under_cursor(content.number, id)
            && let Some(in_use) = self
                .connection
                .statements
                .use_of(content.number, &statement.types)
        {
            return Ok(in_use);
        }
        let wire = Rc::clone(&statement.prepare_wire);
        let types = statement.types.clone();
        let number = self.name_content(id);
        if let Some(in_use) = self.connection.statements.use_of(number, &types) {
            return Ok(in_use);
        }
        let id = Box::pin(self.prepare_anew(number, &wire, deadline)).await?;
        Ok(InUse {
            number,
            id,
            knows_types: false,
        })
    }

    /// Whether another prepared statement of the session shares server statement `number` and has a cursor open on it.
    fn is_under_cursor(&self, number: u64, id: u32) -> bool {
        // Fast path: there is almost never a cursor.
        !self.state.pins.cursors.is_empty()
            && self.state.under_cursors(Some(id)).any(|it| it == number)
    }

    /// Returns the number that identifies the statement's content (SQL, schema and settings). It gets a new number if
    /// the session's settings or the connection's schema have changed.
    fn name_content(&mut self, id: u32) -> u64 {
        let mut contents = self.worker.pool.contents.borrow_mut();
        let settings = &self.state.common.settings;
        let schema = &self.connection.schema;
        let Some(statement) = self.state.statements.get(&id) else {
            let named = contents.name_apart(Rc::clone(settings), schema.clone());
            return named.number;
        };
        let mut named = match &statement.content {
            Some(named) if named.settings == *settings && named.schema == *schema => named.clone(),
            _ => contents.name(Content {
                prepare_wire: Rc::clone(&statement.prepare_wire),
                schema: schema.clone(),
                settings: Rc::clone(settings),
                collation: self.state.common.collation,
            }),
        };
        if self.is_under_cursor(named.number, id) {
            named = contents.name_apart(named.settings, named.schema);
        }
        let number = named.number;
        if let Some(statement) = self.state.statements.get_mut(&id) {
            statement.content = Some(named);
        }
        number
    }

    pub(super) fn add_statement(&mut self, number: u64, on_server: u32) {
        let kept: Vec<u64> = self.state.under_cursors(None).collect();
        self.connection.add_statement(number, on_server, &kept);
    }

    fn keep_prepared(&mut self, id: u32, prepared: vt_wire::prepared::PrepareOk) {
        let number = self.name_content(id);
        self.add_statement(number, prepared.statement_id);
        if let Some(statement) = self.state.statements.get_mut(&id) {
            statement.parameters = prepared.parameters;
        }
    }

    fn not_run(&mut self, reason: NotRun, request: &Request) -> Attempt {
        match reason {
            NotRun::UnknownStatement => {
                let statements = &self.state.statements;
                let statement = request.execution().and_then(|id| statements.get(&id));
                if let Some(content) = statement.and_then(|it| it.content.as_ref()) {
                    self.connection.statements.forget(content.number);
                }
                Attempt::NotRun(Obstacle::UnknownStatement)
            }
            NotRun::ReadOnly => Attempt::NotRun(Obstacle::ReadOnly),
        }
    }
}

/// For a PREPARE, the statement id to give the client.
fn prepared_id(request: &Request) -> Option<u32> {
    match request.prepared {
        Some(PreparedUse::Prepare(id)) => Some(id),
        _ => None,
    }
}

/// Writes the server's statement id into the command, and the parameter types if the server lacks them. Returns the
/// long data packets to send first.
pub(super) fn address_statement(
    state: &State,
    connection: &mut Connection,
    request: &mut Request,
    in_use: InUse,
) -> Result<Vec<u8>, vt_wire::Malformed> {
    replace_statement_id(&mut request.wire[HEADER_LENGTH..], in_use.id)?;
    let mut prelude = Vec::new();
    if let Some(PreparedUse::Execute(id)) = request.prepared
        && let Some(statement) = state.statements.get(&id)
    {
        if !statement.long_data.is_empty() {
            prelude.clone_from(&statement.long_data);
            replace_ids(&mut prelude, in_use.id)?;
        }
        if !in_use.knows_types {
            insert_types(&mut request.wire, statement, state.common.capabilities)?;
            connection.statements.bind(in_use.number, &statement.types);
        }
    }
    Ok(prelude)
}

#[must_use]
pub fn endpoint_text(place: &ServerPlace) -> String {
    format!("{}:{}", place.endpoint().host, place.endpoint().port)
}

/// Writes the prepared statement id `id` into each command packet of `wire`.
fn replace_ids(wire: &mut [u8], id: u32) -> Result<(), vt_wire::Malformed> {
    let mut rest = wire;
    let mut continued = false;
    while let Some(header) = vt_wire::packet::Header::peek(rest) {
        let end = (HEADER_LENGTH + header.length).min(rest.len());
        let (packet, tail) = rest.split_at_mut(end);
        if !continued {
            replace_statement_id(&mut packet[HEADER_LENGTH..], id)?;
        }
        continued = header.length == vt_wire::packet::PAYLOAD_LENGTH_MAX;
        rest = tail;
    }
    Ok(())
}

/// Adds the parameter types to an EXECUTE that omits them, for a server that has not received them before.
fn insert_types(
    wire: &mut Vec<u8>,
    statement: &Prepared,
    capabilities: Capabilities,
) -> Result<(), vt_wire::Malformed> {
    let payload = vt_wire::packet::join_payload(wire);
    let Command::StmtExecute {
        flags, parameters, ..
    } = Command::parse(&payload, capabilities)?
    else {
        return Ok(());
    };
    let parsed = Parameters::parse(parameters, statement.parameters, flags, capabilities)?;
    let Some(parsed) = parsed.filter(|parsed| parsed.types.is_none()) else {
        return Ok(());
    };
    if parsed.count != statement.typed {
        return Err(vt_wire::Malformed(
            "COM_STMT_EXECUTE without parameter types",
        ));
    }
    let fixed = &payload[..payload.len() - parameters.len()];
    let with_types = [fixed, &parsed.with_types(&statement.types)].concat();
    wire.clear();
    vt_wire::packet::put_packet(wire, 0, &with_types);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use vt_sql::LexOptions;
    use vt_wire::packet::put_packet;

    #[test]
    fn parameter_types_are_inserted_into_an_execute_only_once() {
        let statement = Prepared {
            parameters: 1,
            types: vec![8, 0],
            typed: 1,
            ..Prepared::new(&[], LexOptions::default())
        };
        let fixed = b"\x17\x01\0\0\0\0\x01\0\0\0";
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, &[&fixed[..], &[0], &[0], b"value"].concat());
        insert_types(&mut wire, &statement, Capabilities::NONE).unwrap();
        let with_types = wire.clone();
        assert_eq!(
            &wire[HEADER_LENGTH..],
            [&fixed[..], &[0], &[1], &[8, 0], b"value"].concat()
        );
        insert_types(&mut wire, &statement, Capabilities::NONE).unwrap();
        assert_eq!(wire, with_types);

        // An EXECUTE that declares two values must be refused, because only one parameter type is known.
        let more = [&b"\x17\x01\0\0\0\x08\x01\0\0\0"[..], &[2, 0, 0], b"values"].concat();
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, &more);
        assert!(insert_types(&mut wire, &statement, Capabilities::QUERY_ATTRIBUTES).is_err());
    }

    #[test]
    fn the_statement_id_is_replaced_in_every_long_data_packet() {
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, b"\x18\x01\0\0\0\0\0ab");
        put_packet(&mut wire, 0, b"\x18\x01\0\0\0\x01\0cd");
        replace_ids(&mut wire, 7).unwrap();
        assert_eq!((wire[5], wire[5 + 13]), (7, 7));
    }
}
