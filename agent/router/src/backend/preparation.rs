//! Prepares a session's statement again, on a connection that does not have it. Like the statement itself, this may
//! wait a long time for locks.
//!
//! It never executes the statement.

use std::io;
use std::pin::pin;

use tokio::time::Instant;
use vt_wire::error_code;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::response::ErrPacket;
use vt_wire::scanner::Answer;

use super::attempt::{Attempt, Exchange, Obstacle, endpoint_text};
use super::relay::{ended, given_up, until};
use crate::error::RouterError;
use crate::pool::connection::{ConnectError, OwnAnswer};
use crate::pool::kill::Running;

impl Exchange<'_, '_> {
    /// Prepares the statement on the server and records it under `number`. Returns the server's statement id.
    pub(super) async fn prepare_anew(
        &mut self,
        number: u64,
        wire: &[u8],
        deadline: Option<Instant>,
    ) -> Result<u32, Attempt> {
        let (answer, is_late) = self.exchange_preparation(wire, deadline).await?;
        let is_interrupted = self.connection.killing.is_some();
        let pool = &self.worker.pool;
        pool.settle_interrupt(self.connection).await;
        if let Some(prepared) = answer.prepared {
            self.add_statement(number, prepared.statement_id);
            if !is_interrupted {
                return Ok(prepared.statement_id);
            }
        }
        let error = match ErrPacket::parse(answer.wire.get(HEADER_LENGTH..).unwrap_or_default()) {
            Ok(error) => {
                // The error may have ended the transaction, as a deadlock does.
                self.state.may_have_ended = true;
                error.into()
            }
            Err(_) => RouterError::Interrupted,
        };
        Err(Attempt::Refused(match error.code() {
            error_code::QUERY_INTERRUPTED if is_late => self.worker.too_long(),
            _ => error,
        }))
    }

    /// Sends the PREPARE, with a statement's time limit. Returns the response, and whether the limit was exceeded.
    async fn exchange_preparation(
        &mut self,
        wire: &[u8],
        deadline: Option<Instant>,
    ) -> Result<(OwnAnswer, bool), Attempt> {
        let mut commands = std::mem::take(&mut self.connection.outstanding);
        commands.extend_from_slice(wire);
        let (worker, place, process) = (self.worker, self.place, &self.state.process);
        let running = Running::on(place.endpoint(), self.connection);
        let mut killing = None;
        let mut is_late = false;
        let answers = {
            let mut exchange = pin!(self.connection.exchange(&commands, &[Answer::Prepare]));
            loop {
                let is_ending = killing.is_some();
                tokio::select! {
                    biased;
                    answers = &mut exchange => break answers,
                    () = given_up(worker, place) => return Err(Attempt::NotRun(Obstacle::Broken)),
                    () = process.interrupted(), if !is_ending => {}
                    () = until(deadline), if !is_ending => is_late = true,
                    () = ended(process), if is_ending => return Err(abandoned()),
                    () = self.sink.closed() => return Err(abandoned()),
                }
                killing = worker.pool.begin_to_interrupt(running.clone());
            }
        };
        self.connection.killing = killing;
        match answers.map(|answers| answers.into_iter().next()) {
            Ok(Some(answer)) => Ok((answer, is_late)),
            Err(ConnectError::Protocol(reason)) => {
                let endpoint = endpoint_text(place);
                let broken = RouterError::BackendProtocol { endpoint, reason };
                Err(Attempt::Refused(broken))
            }
            Ok(None) | Err(_) => Err(Attempt::NotRun(Obstacle::Broken)),
        }
    }
}

/// The outcome when the client has disconnected or its session is being killed.
pub(super) fn abandoned() -> Attempt {
    Attempt::Client(io::ErrorKind::ConnectionReset.into())
}
