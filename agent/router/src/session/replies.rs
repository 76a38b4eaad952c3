//! Writes the router's own responses to the client: its results, and the errors of all commands.

use std::io;

use vt_wire::error_code;
use vt_wire::reader::put_lenenc_bytes;
use vt_wire::response::{OkPacket, put_rows_end};

use super::switches::explained_by_switch;
use super::{End, Session};
use crate::backend::Failure;
use crate::backend::diagnostics::Diagnostics;
use crate::catalog::Names;
use crate::error::{self, RouterError};
use crate::local::LocalReply;
use crate::observe::metrics::ErrorClass;
use crate::state::State;

/// The session tracker's type code for a change of schema.
const TRACK_SCHEMA: u8 = 1;

/// The outcome of a command. `Ok` means that the client has been answered, or that the command has no response.
pub(super) type Handled = Result<(), Unanswered>;

/// Why a command has no answer yet. [`Session::answer`] sends it.
pub(super) enum Unanswered {
    Refused(RouterError),
    /// The command failed while running. If a workflow's switch caused the failure, the command is planned again.
    Failed(Failure),
    Ended(End),
}

impl From<RouterError> for Unanswered {
    fn from(error: RouterError) -> Self {
        Self::Refused(error)
    }
}

impl From<Failure> for Unanswered {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<io::Error> for Unanswered {
    fn from(error: io::Error) -> Self {
        Self::Ended(error.into())
    }
}

impl Session {
    pub(super) async fn reply(&mut self, reply: LocalReply, sequence: u8) -> Handled {
        let (state, mut ok, mut bytes) = (&self.state, OkPacket::default(), Vec::new());
        let capabilities = state.common.capabilities;
        match reply {
            LocalReply::Packets(wire) => return Ok(self.client.write(&wire).await?),
            LocalReply::Rows(result) => {
                result.put(&mut bytes, sequence, state.status, capabilities);
                return Ok(self.client.write(&bytes).await?);
            }
            LocalReply::Done => {}
            LocalReply::Selected => {
                let mut item = Vec::new();
                put_lenenc_bytes(&mut item, state.database_name().as_bytes());
                bytes.push(TRACK_SCHEMA);
                put_lenenc_bytes(&mut bytes, &item);
                ok.session_state = &bytes;
            }
            LocalReply::Counted {
                affected_rows,
                warnings,
            } => (ok.affected_rows, ok.warnings) = (affected_rows, warnings),
            LocalReply::Changed(changes) => {
                let warnings = changes.warnings;
                if let Some((matched, changed)) = changes.updated {
                    let info = format!(
                        "Rows matched: {matched}  Changed: {changed}  Warnings: {warnings}"
                    );
                    bytes = info.into_bytes();
                }
                (ok.affected_rows, ok.warnings) = (changes.affected_rows, warnings);
                (ok.last_insert_id, ok.info) = (changes.last_insert_id, &bytes);
                self.context.keep_diagnostics(Diagnostics {
                    affected_rows: Some(changes.affected_rows),
                    warnings,
                    conditions: changes.conditions,
                    ..Diagnostics::default()
                });
            }
        }
        Ok(self.client.send_ok(state, ok, sequence).await?)
    }

    pub(super) async fn end_rows(&mut self, warnings: u16, sequence: u8) -> Handled {
        let (state, mut end) = (&self.state, Vec::new());
        let status = self.transaction.status_for_client(state);
        put_rows_end(&mut end, status, warnings, state.common.capabilities);
        Ok(self.client.send(&end, sequence).await?)
    }

    /// Sends a command's error, or lets the command be planned again; only [`Unanswered::Ended`] is returned as an
    /// error. A caller that changed the session's database for one statement must call this before restoring it.
    pub(super) async fn answer(&mut self, handled: Handled, sequence: u8) -> Handled {
        let failure = match handled {
            Err(Unanswered::Refused(error)) => return self.reply_error(&error, sequence).await,
            Err(Unanswered::Failed(failure)) => failure,
            done => return done,
        };
        match explained_by_switch(&self.worker, &self.state, failure) {
            Failure::Answer(RouterError::RoutingChanged(_)) => self.unsent = Some(Vec::new()),
            Failure::AnswerAfterPart(RouterError::RoutingChanged(_), next) if next == sequence => {
                self.unsent = Some(Vec::new())
            }
            Failure::Answer(error) => self.reply_error(&error, sequence).await?,
            Failure::AnswerAfterPart(error, next) => self.reply_error(&error, next).await?,
            Failure::Client(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn reply_error(&mut self, error: &RouterError, sequence: u8) -> Handled {
        if hangs_up_at(&self.state, error) {
            return Err(Unanswered::Ended(End::Refused(error.clone())));
        }
        self.count_error(error);
        if let Some(trail) = &mut self.client.trail {
            trail.note_error(error);
        }
        let is_interrupted = error.code() == error_code::QUERY_INTERRUPTED;
        let restated = match self.state.process.stop_reason() {
            _ if is_interrupted && self.state.process.report_deadlock() => {
                Some(RouterError::Deadlock)
            }
            Some(reason) if is_interrupted => Some(reason),
            _ => renamed(self.context.names.as_deref(), error),
        };
        let error = restated.as_ref().unwrap_or(error);

        // This error is about the diagnostics themselves, and is reported only once.
        if self.context.names.is_some() || !matches!(error, RouterError::DiagnosticsLost) {
            self.context
                .keep_diagnostics(Diagnostics::of_warning("Error", error));
        }
        Ok(self.client.send(&error.payload(), sequence).await?)
    }

    pub(super) fn count_error(&self, error: &RouterError) {
        let (class, metrics) = (class_of(error), &self.worker.metrics);
        metrics.count_error(class);
        // A planned restart of this router tells idle clients to reconnect, which does not count as a failed statement.
        let is_ours = class != ErrorClass::client || error.code() == error::QUERY_RULE;
        if is_ours && error.code() != error_code::SERVER_SHUTDOWN {
            metrics.count_failure(self.state.database_name());
        }
    }
}

/// Whether to disconnect instead of sending the error: a replica retries then, but stops at an error during setup.
fn hangs_up_at(state: &State, error: &RouterError) -> bool {
    let passes = [
        error::SESSION_STATE_LOST,
        error::NO_PRIMARY,
        error::HOLD_FULL,
        error::OUTCOME_UNKNOWN,
    ];
    passes.contains(&error.code()) && state.known_user().is_some_and(|it| it.is_streamer())
}

/// A server's error with the keyspace's name in place of a shard's.
fn renamed(names: Option<&Names>, error: &RouterError) -> Option<RouterError> {
    let (names, mut error) = (names?, error.clone());
    let RouterError::OfServer { message, .. } = &mut error else {
        return None;
    };
    *message = String::from_utf8_lossy(&names.renames.apply(message.as_bytes())?).into_owned();
    Some(error)
}

/// Whose fault an error is, for the metrics.
fn class_of(error: &RouterError) -> ErrorClass {
    match error.code() {
        error::OUTCOME_UNKNOWN
        | error::TRANSACTION_LOST
        | error::SESSION_STATE_LOST
        | error::PARTLY_COMMITTED => ErrorClass::lost,
        error::NO_PRIMARY
        | error::HOLD_FULL
        | error::POOL_EXHAUSTED
        | error::OVERLOADED
        | error::NO_REPLICA
        | error::BACKEND_REFUSED
        | error::MEMORY_EXHAUSTED
        | error_code::TOO_MANY_CONNECTIONS
        | error_code::SERVER_SHUTDOWN => ErrorClass::unavailable,
        _ => ErrorClass::client,
    }
}
