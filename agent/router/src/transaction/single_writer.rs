//! With `transaction_mode = 'single'`, a transaction may write to one replica set only, so that its commit is atomic.

use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;

use super::Transaction;
use crate::backend::Request;
use crate::error::RouterError;
use crate::state::State;

impl Transaction {
    /// Refuses a write at a second replica set.
    pub(super) fn check_writer(
        &mut self,
        own: &State,
        request: &Request,
    ) -> Result<(), RouterError> {
        if !own.is_in_transaction() {
            self.writer = None;
        }
        match (&self.writer, written_by(own, request)) {
            (Some(first), Some(second)) if *first != second => Err(RouterError::SecondWriter {
                first: first.to_string(),
                second: second.to_string(),
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn note_writer(&mut self, own: &State, request: &Request) {
        let commits = request.traits.intersects(Traits::IMPLICIT_COMMIT) && !own.may_have_ended;
        if commits || request.ends_transaction.is_some() {
            self.writer = None;
        } else if self.writer.is_none() {
            self.writer = written_by(own, request);
        }
    }
}

/// The replica set that a request may write to within the open transaction.
fn written_by(own: &State, request: &Request) -> Option<ReplicaSetName> {
    if !request.writes() || request.traits.intersects(Traits::IMPLICIT_COMMIT) {
        return None;
    }
    let here = own.lease.as_ref().map(|it| &it.place.replica_set);
    request
        .target
        .as_ref()
        .map(|it| &*it.replica_set)
        .or(here)
        .cloned()
}
