//! The connection to a client: writes with a time limit, refusals that end the session, and its audit trail.

use std::io;
use std::time::Duration;

use tokio::time::timeout;
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::{FrameError, HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX, put_packet};
use vt_wire::response::{ERR_BYTE, OK_BYTE, OkPacket};

use super::End;
use super::audit::AuditTrail;
use crate::backend::sink::write_within;
use crate::error::RouterError;
use crate::net::socket::Channel;
use crate::observe::processlist::Listed;
use crate::state::State;
use crate::users::clients::ClientPlace;

/// How long to keep discarding an oversized command before the error is sent anyway.
const SKIP_TIME_MAX: Duration = Duration::from_secs(10);
/// The time limit for the TLS shutdown, and for flushing data left by an aborted write.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

pub(super) struct Client {
    pub channel: Channel,
    pub listed: Listed,
    pub write_time_max: Duration,
    /// The session's audit state. `None` if the router has no audit log.
    pub trail: Option<Box<AuditTrail>>,
    /// The error that the running command was answered with, for the audit log.
    pub answered_error: Option<ErrorCode>,
    /// `None` until it has logged in.
    pub place: Option<ClientPlace>,
}

impl Client {
    /// Sends an OK packet with the session's status flags.
    pub(super) async fn send_ok(
        &mut self,
        state: &State,
        mut ok: OkPacket<'_>,
        sequence: u8,
    ) -> io::Result<()> {
        let mut payload = Vec::new();
        ok.status = state.status;
        ok.put(&mut payload, OK_BYTE, state.common.capabilities);
        self.send(&payload, sequence).await
    }

    /// Writes to the client. `wire` must start at a packet boundary.
    pub(super) async fn write(&mut self, wire: &[u8]) -> io::Result<()> {
        if let Some(&[ERR_BYTE, low, high, ..]) = wire.get(HEADER_LENGTH..) {
            self.answered_error = Some(u16::from_le_bytes([low, high]));
        }
        self.write_rest(wire).await
    }

    /// Like `write`, for bytes that may start anywhere in a packet.
    pub(super) async fn write_rest(&mut self, wire: &[u8]) -> io::Result<()> {
        let process = self.listed.process();
        write_within(&mut self.channel, process, self.write_time_max, wire).await
    }

    /// Closes the client's connection. Errors are ignored, because the client may already be gone.
    pub(super) async fn close(&mut self) {
        let _ = timeout(CLOSE_TIME_MAX, self.channel.shutdown()).await;
    }

    pub(super) async fn send(&mut self, payload: &[u8], sequence: u8) -> io::Result<()> {
        let mut wire = Vec::with_capacity(payload.len() + HEADER_LENGTH);
        put_packet(&mut wire, sequence, payload);
        self.write(&wire).await
    }

    /// Tells the client why its session ends.
    pub(super) async fn refuse(&mut self, error: RouterError, sequence: u8) -> End {
        match self.send(&error.payload(), sequence).await {
            Ok(()) => End::Refused(error),
            Err(failed) => End::Client(failed),
        }
    }

    /// Refuses a command that cannot be read. An oversized one is first read and discarded, because a client reads no
    /// response until it has sent everything.
    pub(super) async fn refuse_command(&mut self, error: FrameError) -> End {
        let mut sequence = 1;
        if matches!(error, FrameError::TooLong { .. }) {
            let _ = timeout(SKIP_TIME_MAX, self.skip_command(&mut sequence)).await;
            self.channel.begin_answer();
        }
        self.refuse(error.into(), sequence).await
    }

    async fn skip_command(&mut self, sequence: &mut u8) {
        let (mut left, mut is_last) = (0, false);
        loop {
            let here = self.channel.input().len().min(left);
            self.channel.consume(here);
            left -= here;
            if left == 0 && is_last {
                return;
            }
            match Header::peek(self.channel.input()) {
                Some(header) => {
                    (left, is_last) = (
                        HEADER_LENGTH + header.length,
                        header.length < PAYLOAD_LENGTH_MAX,
                    );
                    *sequence = header.sequence.wrapping_add(1);
                }
                None if matches!(self.channel.fill().await, Ok(1..)) => {}
                None => return,
            }
        }
    }
}
