//! Keeps XA statements away from a server that is no longer the primary. MySQL accepts XA COMMIT despite
//! `super_read_only`, so a router with stale routing would acknowledge a commit that no other tablet receives.

use vt_sql::Traits;
use vt_wire::command::encode_query;
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use super::Request;
use super::attempt::{Attempt, Exchange, Obstacle};
use super::relay::given_up;
use crate::pool::connection::CONNECT_TIME_MAX;
use crate::state::Xa;

/// Returns a row if the server is read-only. It has a LIMIT because the session's `sql_select_limit` may be 0.
pub const IS_CLOSED: &str = "SELECT 1 FROM DUAL WHERE @@global.read_only LIMIT 1";

impl Exchange<'_, '_> {
    /// Whether to check that the server is writable. Within an XA transaction, the session has already checked.
    pub(super) fn needs_open_server(&self, request: &Request) -> bool {
        request.traits.intersects(Traits::OF_XA)
            && (self.state.pins.xa == Xa::None || !self.state.is_in_transaction())
    }

    /// Checks that the server is writable. The result stays valid: a server with prepared XA transactions has all its
    /// sessions ended before it becomes read-only.
    pub(super) async fn check_open(&mut self) -> Result<(), Attempt> {
        let mut commands = std::mem::take(&mut self.connection.outstanding);
        let query = encode_query(IS_CLOSED.as_bytes(), self.connection.capabilities);
        put_packet(&mut commands, 0, &query);
        let answers = tokio::select! {
            biased;
            answers = self.connection.exchange(&commands, &[Answer::Results]) => answers.ok(),
            () = given_up(self.worker, self.place) => None,
            () = tokio::time::sleep(CONNECT_TIME_MAX) => None,
        };
        match answers.as_deref() {
            Some([answer]) if answer.error.is_none() => match answer.summary.rows {
                0 => Ok(()),
                _ => Err(Attempt::NotRun(Obstacle::ReadOnly)),
            },
            _ => Err(Attempt::NotRun(Obstacle::Broken)),
        }
    }
}
