//! Reads the sums of commit marks, on several connections at once.

use std::cell::RefCell;

use vt_agent_core::snapshots::Sums;
use vt_interpreter::Row;
use vt_proto::commit_marks;
use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;
use vt_wire::result_set::TextResult;

use super::branches::open_snapshot;
use super::together::finish;
use crate::backend::own_account::{WITHOUT_INTERNAL_TABLE, number};
use crate::backend::{Failure, Target, Worker, internal};
use crate::error::RouterError;
use crate::state::{State, Visibility};

/// The sums of some replica sets for each other.
#[derive(Default)]
pub struct Reading {
    pub sums: Sums,
    /// An agent of release 0.4.0 keeps no marks.
    pub is_partial: bool,
}

/// Runs a query of the marks in a session's transaction. `None` if the server has no such table.
pub(super) async fn rows_in_snapshot(
    worker: &Worker,
    (state, target): (&mut State, &Target),
    sql: &str,
) -> Result<Option<Vec<Row>>, Failure> {
    let mut request = internal::plain_request(sql.as_bytes(), state);
    (request.is_read_only, request.keeps_insert_id) = (true, true);
    (request.traits, request.visibility) = (Traits::NONE, Visibility::All);
    request.target = Some(target.clone());
    let answer = match internal::run(worker, state, &mut request).await {
        Err(Failure::Answer(error)) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => {
            return Ok(None);
        }
        answer => answer?,
    };
    let result = TextResult::parse(&answer, state.shared_capabilities());
    Ok(Some(result.map_err(RouterError::from)?.rows))
}

impl Reading {
    /// Reads the sums that `state` sees at `target`, which opens its snapshot there.
    pub async fn add(
        all: &RefCell<Self>,
        worker: &Worker,
        (state, target): (&mut State, &Target),
        sets: &[&ReplicaSetName],
    ) -> Result<(), Failure> {
        let (own, target) = (
            &*target.replica_set,
            state.lease_target().unwrap_or_else(|| target.clone()),
        );
        let sql = commit_marks::sums(own, sets.iter().copied().filter(|it| *it != own));
        match rows_in_snapshot(worker, (state, &target), &sql).await? {
            Some(rows) => all.borrow_mut().take(own, rows),
            None => {
                all.borrow_mut().is_partial = true;
                internal::run_at(worker, state, open_snapshot().as_bytes(), Some(target)).await?;
            }
        }
        Ok(())
    }

    pub(super) fn take(&mut self, own: &ReplicaSetName, rows: Vec<Row>) {
        for row in rows {
            let peer = row
                .first()
                .and_then(|it| std::str::from_utf8(it.as_deref()?).ok()?.parse().ok());
            if let Some((peer, sum)) = peer.zip(number(row.get(1))) {
                self.sums.add(own, peer, sum);
            }
        }
    }

    /// The sums that these sessions see, each at its target.
    pub async fn of(
        worker: &Worker,
        states: &mut [State],
        targets: &[Target],
    ) -> Result<Self, Failure> {
        let (all, failure) = (&RefCell::default(), &RefCell::new(None));
        let sets = &Vec::from_iter(targets.iter().map(|it| &*it.replica_set));
        let reads = states.iter_mut().zip(targets).map(|place| {
            Box::pin(async move {
                if let Err(error) = Self::add(all, worker, place, sets).await {
                    failure.replace(Some(error));
                }
            })
        });
        finish(reads.collect(), false).await;
        failure.take().map_or_else(|| Ok(all.take()), Err)
    }
}
