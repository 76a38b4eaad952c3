//! Checks the snapshots of a statement in the round trip of its first queries. If they differ, those were wasted, and the
//! statement runs again with the check first.

use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;
use vt_proto::commit_marks;
use vt_sql::Traits;

use super::Transaction;
use super::sums::Reading;
use super::view::Wanted;
use crate::backend::own_account::WITHOUT_INTERNAL_TABLE;
use crate::backend::prologue::Awaited;
use crate::backend::streams::Streams;
use crate::backend::{Failure, Request, Target, Worker};
use crate::error::{CommitError, RouterError};

/// A wasted query that takes longer is killed, which costs a new connection.
const WASTE_TIME_MAX: Duration = Duration::from_millis(20);

/// The sums that are on their way.
pub(super) struct Meanwhile(Vec<(Target, Awaited)>);

impl Meanwhile {
    /// Puts the query for the sums before the first request of each replica set. `None` if they must be checked first.
    pub fn attach(
        transaction: &Transaction,
        worker: &Worker,
        wanted: &Wanted,
        requests: &mut [Request],
    ) -> Option<Self> {
        let is_plain =
            |it: &Request| it.is_read_only && !it.traits.intersects(Traits::LOCKING_READ);
        if !(transaction.is_implicit && transaction.may_repeat)
            || !(transaction.view.sets.is_empty() && wanted.spare.is_empty())
            || !requests
                .iter()
                .all(|it| is_plain(it) && it.target.is_some())
            || worker.habits.has_differed_lately()
        {
            return None;
        }
        worker.metrics.snapshot_checks.inc();
        let sets = || wanted.needed.iter().map(|it| &*it.replica_set);
        let mut all = Vec::new();
        for target in &wanted.needed {
            let own = &*target.replica_set;
            let is_there = |it: &&mut Request| it.target.iter().any(|it| *it.replica_set == *own);
            let sql = commit_marks::sums(own, sets().filter(|it| *it != own));
            let first = requests.iter_mut().find(is_there);
            all.extend(first.map(|it| (target.clone(), it.put_after(sql))));
        }
        Some(Self(all))
    }

    /// Returns the streams if their snapshots agree, with the targets of those. `ended` is notified when the queries have.
    pub async fn check(
        self,
        worker: &Worker,
        streams: Streams,
        ended: &Notify,
    ) -> Result<(Streams, Vec<Target>), Failure> {
        let (mut reading, mut targets) = (Reading::default(), Vec::new());
        for (target, awaited) in self.0 {
            match awaited.await.unwrap_or(Err(RouterError::Interrupted)) {
                Ok(rows) => reading.take(&target.replica_set, rows),
                Err(error) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => {
                    reading.is_partial = true
                }
                Err(error) => return Err(error.into()),
            }
            targets.push(target);
        }
        if reading.sums.differences(|_| !reading.is_partial).is_empty() {
            return Ok((streams, targets));
        }
        worker.habits.note_difference();
        worker.metrics.snapshot_retries.inc();
        drop(streams);
        timeout(WASTE_TIME_MAX, ended.notified()).await.ok();
        Err(CommitError::SnapshotConflict.into())
    }
}
