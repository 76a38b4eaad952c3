//! Counts the rows that a transaction has moved between shards, for those who watch them: see `execute::moves`.

use std::collections::BTreeSet;
use std::rc::Rc;

use vt_proto::ids::ReplicaSetName;
use vt_proto::row_moves::MoveCounter;

use super::branches::run_step;
use super::participants::Participant;
use crate::backend::Worker;
use crate::backend::own_account::WITHOUT_INTERNAL_TABLE;
use crate::error::RouterError;
use crate::state::State;

/// The counters that a transaction must raise, each on its replica set.
#[derive(Default)]
pub struct Moves(BTreeSet<(Rc<ReplicaSetName>, MoveCounter)>);

impl Moves {
    pub fn note(&mut self, set: Rc<ReplicaSetName>, counter: MoveCounter) {
        self.0.insert((set, counter));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Raises the counters, in an order that all sessions share.
    pub(super) async fn count(
        self,
        worker: &Worker,
        own: &mut State,
        others: &mut [Participant],
    ) -> Result<(), RouterError> {
        let session = own.process.id;
        for (set, counter) in self.0 {
            let members = others.iter_mut().filter(|it| !it.is_side_connection);
            let is_there = |it: &&mut State| {
                let place = it.lease.as_ref().map(|it| &it.place);
                it.is_in_transaction()
                    && it.has_written
                    && place.is_some_and(|it| it.replica_set == *set)
            };
            let all = std::iter::once(&mut *own);
            let Some(state) = all.chain(members.map(|it| &mut it.state)).find(is_there) else {
                continue;
            };
            match run_step(worker, state, &counter.raise(session)).await {
                Err(error) if !WITHOUT_INTERNAL_TABLE.contains(&error.code()) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
