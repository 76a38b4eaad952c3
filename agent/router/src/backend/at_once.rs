//! The steps of a request for the short path: each does what `single::run` would, but only if that
//! needs no waiting and nothing is unusual. Otherwise the request goes to `single::run`, which continues it.

use std::io;
use std::rc::Rc;
use std::task::Context;

use vt_wire::ServerStatus;
use vt_wire::scanner::{Answer, Event, ResponseScanner, Summary};

use super::acquire::{is_held_back, is_outdated, wanted};
use super::attempt::{Progress, address_statement};
use super::head::Head;
use super::reads::awaited;
use super::relay::{replace_packet, take_session_state};
use super::route::{Resolution, resolve};
use super::{Request, Worker};
use crate::net::socket::{Channel, Written};
use crate::pool::align::adopt;
use crate::state::{Lease, State};

/// The connection for a request, if the session holds it or the pool has it ready.
pub fn acquire(worker: &Worker, state: &mut State, request: &Request) -> Option<Lease> {
    let Resolution::Ready(place) = resolve(worker, state, request, false) else {
        return None;
    };
    let is_current = worker
        .topology
        .used()
        .is_current(place.replica_set.as_str());
    if place.is_slowed || !is_current || awaited(state, request, &place).is_some() {
        return None;
    }
    if let Some(lease) = &state.lease {
        let ends_there = request.only_ends && state.is_in_transaction() && lease.place.is_primary();
        let fits = (Rc::ptr_eq(&place, &lease.place) || ends_there)
            && !is_outdated(state, lease, &place, request)
            && !super::acquire::lacks_insert_id(worker, state, lease, request)
            && !is_held_back(state);
        if let Some(usage) = lease.place.bucket.limit.usage.as_ref().filter(|_| fits) {
            state.work.admit(&usage.ended);
        }
        return state.lease.take_if(|_| fits);
    }
    if state.is_pinned() {
        return None;
    }
    let wanted = wanted(state, &place);
    let connection = worker
        .pool
        .lend_at_once(&place, (state.id, &state.work), |it| adopt(it, &wanted))?;
    Some(Lease { connection, place })
}

/// Sends the request, as far as the connection takes it.
pub fn send(
    state: &State,
    lease: &mut Lease,
    request: &mut Request,
    context: &mut Context<'_>,
) -> Progress {
    let connection = &mut *lease.connection;
    let has_earlier =
        !(connection.outstanding.is_empty() && connection.deferred.statements.is_empty());
    if has_earlier || connection.channel.is_disturbed() {
        return Progress::Unsent;
    }
    if let Some(id) = request.execution() {
        let statement = state.statements.get(&id);
        let is_addressed = statement.is_some_and(|statement| {
            let content = statement.content.as_ref();
            let known = &mut connection.statements;
            let in_use = content.and_then(|it| known.use_of(it.number, &statement.types));
            in_use.is_some_and(|it| address_statement(state, connection, request, it).is_ok())
        });
        if !is_addressed {
            return Progress::Unsent;
        }
    }
    let server = &lease.place.bucket.server;
    state
        .process
        .use_connection(None, server, connection.number);
    connection.is_busy = true;
    match connection.channel.write_at_once(&request.wire, context) {
        Ok(Written::All) => Progress::Sent,
        Ok(Written::Only(length)) => Progress::SentOnly(length),
        Err(_) => Progress::Broken,
    }
}

/// Forwards the response if the connection's input is exactly one result without an error. Returns its summary, and
/// what the client's socket has not taken yet. With `None`, nothing has changed.
pub fn relay(
    state: &mut State,
    (lease, request): (&mut Lease, &Request),
    client: &mut Channel,
    context: &mut Context<'_>,
) -> Option<(Summary, io::Result<Option<Vec<u8>>>)> {
    let connection = &mut *lease.connection;
    let (server, capabilities) = (&mut connection.channel, connection.capabilities);
    let mut scanner = ResponseScanner::new(Answer::Results, capabilities);
    let mut length = server.input().len();
    let step = scanner.feed(server.input()).ok()?;
    if !step.done || step.consumed != length {
        return None;
    }
    let last = step.event_length;
    match step.event? {
        Event::Ok { ok, ends_rows } if ok.status.contains(ServerStatus::SESSION_STATE_CHANGED) => {
            let (set, settings) = (&lease.place.replica_set, &mut connection.settings);
            if let Some(payload) = take_session_state(state, (set, settings), &ok, ends_rows) {
                length = replace_packet(server, length - last, last, &payload);
            }
        }
        Event::Ok { .. } | Event::Eof(_) => {}
        _ => return None,
    }
    if let Some(names) = &request.names {
        length = Head::Count.rename(server, length, names, &mut &[][..], capabilities);
    }
    let rest = client
        .write_at_once(server.input(), context)
        .map(|written| match written {
            Written::All => None,
            Written::Only(sent) => Some(server.input()[sent..].to_vec()),
        });
    server.consume(length);
    connection.is_busy = false;
    Some((*scanner.summary(), rest))
}
