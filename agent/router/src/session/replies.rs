//! Writes the router's own responses to the client, mainly errors.

use std::io;
use std::time::Duration;

use tokio::time::timeout;
use vt_wire::error_code;
use vt_wire::packet::{FrameError, HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX, put_packet};
use vt_wire::response::ERR_BYTE;

use super::{End, Session};
use crate::backend::diagnostics::Diagnostics;
use crate::backend::sink::write_within;
use crate::error::{self, RouterError};
use crate::observe::metrics::ErrorClass;

/// A client that sends too much for longer gets its error without being heard to the end.
const SKIP_TIME_MAX: Duration = Duration::from_secs(10);
/// For the goodbye of TLS, and what a write that was given up has left in its buffer.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

impl Session {
    /// `wire` begins with a packet.
    pub(super) async fn write(&mut self, wire: &[u8]) -> io::Result<()> {
        if let Some(&[ERR_BYTE, low, high, ..]) = wire.get(HEADER_LENGTH..) {
            self.answered_error = Some(u16::from_le_bytes([low, high]));
        }
        let limit = self.shared.client_write_time_max;
        write_within(&mut self.client, &self.state.process, limit, wire).await
    }

    /// The client is told by the end of the stream; that it may be gone already is no news.
    pub(super) async fn close(&mut self) {
        let _ = timeout(CLOSE_TIME_MAX, self.client.shutdown()).await;
    }

    pub(super) async fn send(&mut self, payload: &[u8], sequence: u8) -> Result<(), End> {
        let mut wire = Vec::with_capacity(payload.len() + HEADER_LENGTH);
        put_packet(&mut wire, sequence, payload);
        Ok(self.write(&wire).await?)
    }

    pub(super) async fn reply_error(
        &mut self,
        error: &RouterError,
        sequence: u8,
    ) -> Result<(), End> {
        if self.hangs_up_at(error) {
            return Err(End::Refused(error.clone()));
        }
        self.count_error(error);
        self.audit_error(error);
        let mut wire = Vec::new();
        let is_interrupted = error.code() == error_code::QUERY_INTERRUPTED;
        let restated = match self.state.process.expired() {
            _ if is_interrupted && self.state.process.report_deadlock() => {
                Some(RouterError::Deadlock)
            }
            Some((limit_ms, setting)) if is_interrupted => {
                Some(RouterError::StatementTooLong { limit_ms, setting })
            }
            _ => self.renamed(error),
        };
        let error = restated.as_ref().unwrap_or(error);
        error.put(&mut wire, sequence);
        if self.context.names.is_some() {
            self.context
                .keep_diagnostics(Diagnostics::of_warning("Error", error));
        }
        Ok(self.write(&wire).await?)
    }

    /// A server's error with the keyspace's name in place of a shard's.
    fn renamed(&self, error: &RouterError) -> Option<RouterError> {
        let RouterError::OfServer {
            code,
            sql_state,
            message,
        } = error
        else {
            return None;
        };
        let renamed = self
            .context
            .names
            .as_ref()?
            .renames
            .apply(message.as_bytes())?;
        Some(RouterError::OfServer {
            code: *code,
            sql_state: *sql_state,
            message: String::from_utf8_lossy(&renamed).into_owned(),
        })
    }

    /// Tells the client why its session ends.
    pub(super) async fn refuse(&mut self, error: RouterError, sequence: u8) -> End {
        let mut wire = Vec::new();
        error.put(&mut wire, sequence);
        match self.write(&wire).await {
            Ok(()) => End::Refused(error),
            Err(failed) => End::Client(failed),
        }
    }

    /// Refuses a command that cannot be read. A client reads no answer before it has sent everything, so one that is too long is read and
    /// dropped first.
    pub(super) async fn refuse_command(&mut self, error: FrameError) -> End {
        let mut sequence = 1;
        if matches!(error, FrameError::TooLong { .. }) {
            let _ = timeout(SKIP_TIME_MAX, self.skip_command(&mut sequence)).await;
            self.client.begin_answer();
        }
        self.refuse(error.into(), sequence).await
    }

    async fn skip_command(&mut self, sequence: &mut u8) {
        let (mut left, mut is_last) = (0, false);
        loop {
            let here = self.client.input().len().min(left);
            self.client.consume(here);
            left -= here;
            if left == 0 && is_last {
                return;
            }
            match Header::peek(self.client.input()) {
                Some(header) => {
                    (left, is_last) = (
                        HEADER_LENGTH + header.length,
                        header.length < PAYLOAD_LENGTH_MAX,
                    );
                    *sequence = header.sequence.wrapping_add(1);
                }
                None if matches!(self.client.fill().await, Ok(1..)) => {}
                None => return,
            }
        }
    }

    pub(super) fn count_error(&self, error: &RouterError) {
        let (class, metrics) = (class_of(error), &self.worker.metrics);
        metrics.count_error(class);
        // A planned restart of this router tells idle clients to connect again, which is no failed statement.
        if class != ErrorClass::client && error.code() != error_code::SERVER_SHUTDOWN {
            metrics.count_failure(self.state.database_name());
        }
    }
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
        | error::NO_REPLICA
        | error::BACKEND_REFUSED
        | error::MEMORY_EXHAUSTED
        | error_code::TOO_MANY_CONNECTIONS
        | error_code::SERVER_SHUTDOWN => ErrorClass::unavailable,
        _ => ErrorClass::client,
    }
}
