//! Between two commands: waits for the next one, and ends the session or its transaction if it is time.

use std::io;
use std::rc::Rc;
use std::time::Instant;

use vt_wire::packet;

use super::{End, Incoming, Session};
use crate::Phase;
use crate::backend::relay::until;
use crate::error::RouterError;
use crate::observe::processlist::Kill;
use crate::state::Broken;

/// MySQL's ER_CLIENT_INTERACTION_TIMEOUT.
const CLIENT_INTERACTION_TIMEOUT: u16 = 4031;

impl Session {
    /// Waits for a complete command. A draining router ends sessions that have nothing open. `None`: the transaction
    /// has expired, and the short path may wait again.
    pub(super) async fn next_command(&mut self) -> Result<Option<Incoming>, End> {
        loop {
            let deadline = self.transaction_deadline();
            let work = Rc::clone(&self.state.work);
            if work.overdue().is_some() || deadline.is_some_and(|it| Instant::now() >= it) {
                self.end_transaction();
                return Ok(None);
            }
            match packet::whole(self.client.channel.input(), self.shared.packet_length_max) {
                Ok(Some(whole)) => {
                    let sequence = whole.last_sequence.wrapping_add(1);
                    if whole.first_sequence != 0 {
                        let error = RouterError::PacketsOutOfOrder;
                        return Err(self.client.refuse(error, sequence).await);
                    }
                    let wire = self.client.channel.take(whole.wire_length);
                    self.client.channel.begin_answer();
                    if self.state.process.order() == Some(Kill::Connection) {
                        return Err(self.client.refuse(RouterError::Killed, sequence).await);
                    }
                    return Ok(Some(Incoming::new(wire, sequence)));
                }
                Ok(None) => {}
                Err(error) => return Err(Box::pin(self.client.refuse_command(error)).await),
            }
            let phase = *self.shared.phase.borrow();
            let may_end = phase == Phase::Stopped
                || (phase == Phase::Draining
                    && !self.state.is_in_transaction()
                    && self.postponed.is_none());
            if may_end && self.client.channel.input().is_empty() {
                return Err(self.client.refuse(RouterError::Draining, 0).await);
            }
            let process = &self.state.process;
            let is_killed = || process.order() == Some(Kill::Connection);
            tokio::select! {
                biased;
                read = self.client.channel.fill() => self.check_read(read).await?,
                () = process.until(|| is_killed() || work.overdue().is_some() || *self.shared.phase.borrow() != phase) => if is_killed() {
                    return Err(self.client.refuse(RouterError::Killed, 0).await);
                },
                () = until(deadline.map(Into::into)), if deadline.is_some() => {}
            }
        }
    }

    /// Charges what was read from the client to the memory budget. Fails if that ends the session, or the client has.
    pub(super) async fn check_read(&mut self, read: io::Result<usize>) -> Result<(), End> {
        let length = self.client.channel.input().len();
        if let Err(error) = self.memory.hold_command(&self.state, length, &read) {
            self.client.channel.begin_answer();
            return Err(self.client.refuse(error, 1).await);
        }
        match read? {
            0 => Err(End::Quit),
            _ => Ok(()),
        }
    }

    /// Disconnects the client as MySQL does after `wait_timeout`. No server can, because sessions share connections.
    pub(super) async fn end_idle(&mut self) -> End {
        let text =
            "The client was disconnected because it was idle for longer than its wait_timeout";
        let error = RouterError::of_server(CLIENT_INTERACTION_TIMEOUT, b"HY000", text);
        self.client.channel.begin_answer();
        self.client.refuse(error, 0).await
    }

    pub(super) fn transaction_deadline(&self) -> Option<Instant> {
        Some(self.transaction_since? + self.shared.transaction_time_max?)
    }

    /// Rolls back an expired transaction by resetting its connection. The client's next command gets the error.
    fn end_transaction(&mut self) {
        let limit = self.shared.transaction_time_max.unwrap_or_default();
        let overdue = self.state.work.overdue();
        let limit_ms = overdue.map_or(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX), |it| {
            it.1
        });
        tracing::info!(
            user = %self.state.user,
            connection = self.state.process.id,
            limit_ms,
            "rolling back a transaction that was open for too long"
        );
        self.transaction_since = None;
        let lease = self.state.lease.as_ref();
        let unsure = lease.filter(|_| self.state.may_have_ended);
        let broken = match (unsure, overdue) {
            (Some(lease), _) => Broken::Unknown {
                replica_set: lease.place.replica_set.to_string(),
            },
            (None, Some((rule, _))) => Broken::Idle { rule, limit_ms },
            (None, None) => Broken::TooLong { limit_ms },
        };
        self.state.work.end();
        self.transaction
            .abort(&self.worker, &mut self.state, broken);
        self.state.process.hold(self.state.kept_for(), None);
    }
}
