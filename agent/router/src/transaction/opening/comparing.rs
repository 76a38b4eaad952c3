//! Compares the snapshots that are being opened: by their sums, then by the notes of the commits in which they differ, and if
//! need be behind the gate.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use vt_agent_core::notes::{Note, Touch, Touches, Unshared};
use vt_agent_core::snapshots::Pair;
use vt_proto::commit_marks;
use vt_proto::ids::ReplicaSetName;

use super::{Need, Opening};
use crate::backend::Failure;
use crate::backend::closings::Extent;
use crate::error::CommitError;
use crate::transaction::gates::{Gate, WHOLE};
use crate::transaction::notes::MARGINS;
use crate::transaction::sums::rows_in_snapshot;
use crate::transaction::together::finish;

type Differences = BTreeMap<Pair, u64>;

impl Opening<'_> {
    /// An excused commit that a later read shows costs a statement a repetition, but a transaction its life. So a transaction's
    /// first read excuses only commits of other keyspaces, and only if its kind is known not to read those.
    pub(super) fn expect_reads(&mut self) {
        let has = |need| self.seats.iter().any(|it| it.need == need);
        let (transaction, own) = (&mut *self.transaction, &*self.own);
        let (is_statement, view) = (transaction.is_implicit, &mut transaction.view);
        let is_first = has(Need::Spare) || !is_statement && !has(Need::InView);
        if is_first {
            let session = Touch::of_keyspace(own.database_name());
            view.keyspaces = view.reads.widened(1).chain([session]).collect();
        }
        let is_allowed = if is_statement {
            transaction.may_excuse
        } else {
            !is_first || self.worker.habits.keeps_to_keyspaces(view.class)
        };
        self.expected = is_allowed.then(|| match (is_first, is_statement) {
            (true, _) => view.keyspaces.clone(),
            (false, true) => view.reads.widened(2).collect(),
            (false, false) => Touches::default(),
        });
    }

    /// Opens the snapshots. Empty if they have the same commits, or differ only in some that are excused now.
    pub(super) async fn differences(&mut self, reads_notes: bool) -> Result<Differences, Failure> {
        let reading = self.on_each(true).await?;
        let need = |name: &_| {
            let mut seats = self.seats.iter();
            seats
                .find(|it| *it.target.replica_set == *name)
                .map(|it| it.need)
        };
        let mut differences = reading
            .sums
            .differences(|it| need(it).is_some() && !reading.is_partial);
        differences.retain(|(one, other), _| [one, other].map(need) != [Some(Need::InView); 2]);
        if !differences.is_empty() {
            self.worker.habits.note_difference();
            if reads_notes && self.excuse(&differences).await? {
                self.worker.metrics.snapshot_excuses.inc();
                differences.clear();
            }
        }
        Ok(differences)
    }

    async fn excuse(&mut self, differences: &Differences) -> Result<bool, Failure> {
        let Some(expected) = self.expected.clone().filter(|it| !it.covers(Touch::ALL)) else {
            return Ok(false);
        };
        for margin in MARGINS {
            let (notes, none) = (self.notes(differences, margin).await?, BTreeMap::new());
            let found = differences.iter().map(|(pair, marks)| {
                let both = [&pair.0, &pair.1].map(|it| notes.get(it).unwrap_or(&none));
                Some((pair, Unshared::find(pair, *marks, both)?))
            });
            if let Some(commits) = found.collect() {
                let (reads, snapshot) = (
                    &mut self.transaction.view.reads,
                    self.worker.topology.load(),
                );
                return Ok(reads.excuse(commits, &expected, &snapshot.cluster_id));
            }
        }
        Ok(false)
    }

    /// The recent notes in the snapshots that differ, by their marks.
    async fn notes(
        &mut self,
        differences: &Differences,
        margin: Duration,
    ) -> Result<BTreeMap<ReplicaSetName, BTreeMap<u64, Note>>, Failure> {
        let (worker, since) = (self.worker, self.transaction.view.reads.notes_since(margin));
        let (all, failure) = (&RefCell::new(BTreeMap::new()), &RefCell::new(None));
        let others = self.transaction.others.iter_mut();
        let others = others
            .filter(|it| !it.is_side_connection)
            .map(|it| &mut it.state);
        let states = others
            .chain([&mut *self.own])
            .filter(|it| it.is_in_transaction());
        let reads = states.filter_map(|state| {
            let target = state.lease_target()?;
            let set = (*target.replica_set).clone();
            differences.keys().find(|it| it.0 == set || it.1 == set)?;
            Some(Box::pin(async move {
                let sql = commit_marks::notes(&set, since);
                match rows_in_snapshot(worker, (state, &target), &sql).await {
                    Ok(rows) => {
                        let notes = rows.into_iter().flatten().filter_map(|row| {
                            let [mark, note] = <[_; 2]>::try_from(row).ok()?;
                            Some((
                                u64::from_be_bytes(mark?.try_into().ok()?),
                                Note::from_bytes(&note?),
                            ))
                        });
                        all.borrow_mut().insert(set, notes.collect());
                    }
                    Err(error) => drop(failure.replace(Some(error))),
                }
            }))
        });
        finish(reads.collect(), false).await;
        failure.take().map_or_else(|| Ok(all.take()), Err)
    }

    /// Stops the commits of the reader's keyspaces, and all if that is not enough. `needs_proof`: equal sums do not suffice.
    pub(super) async fn behind_gate(&mut self, needs_proof: bool) -> Result<(), Failure> {
        let expected = self.expected.as_ref().map(|it| {
            let done = self.transaction.view.reads.widened(1);
            Touches::from_iter(done.chain(it.iter()))
        });
        let rows = expected.and_then(|it| it.gate_rows());
        let mut extent = Extent {
            sets: Vec::from_iter(self.seats.iter().map(|it| (*it.target.replica_set).clone())),
            rows: rows.unwrap_or_else(|| WHOLE.to_vec()),
        };
        let is_done = if let Some(guest) = self.worker.closings.join(&extent).await {
            self.differences(true).await?.is_empty() && (!needs_proof || guest.leave().await)
        } else if extent.rows == WHOLE {
            return self.close(extent).await;
        } else {
            match self.close(extent.clone()).await {
                Err(Failure::Answer(error)) if error == CommitError::SnapshotConflict.into() => {
                    false
                }
                done => return done,
            }
        };
        if is_done {
            return Ok(());
        }
        if self.reader(0, Instant::now()).can_reopen {
            self.reopen(Duration::ZERO).await?;
        }
        extent.rows = WHOLE.to_vec();
        self.close(extent).await
    }

    async fn close(&mut self, extent: Extent) -> Result<(), Failure> {
        let (worker, rows) = (self.worker, extent.rows.clone());
        let targets = Vec::from_iter(self.seats.iter().map(|it| it.target.clone()));
        let (mut gate, host) = (
            Gate::new(worker, self.own, targets),
            worker.closings.host(extent),
        );
        let opened = async {
            gate.close(worker, &rows).await?;
            host.admit();
            let differences = self.differences(true).await?;
            let lasting = if differences.is_empty() || rows != WHOLE {
                BTreeMap::new()
            } else {
                gate.lasting_differences(worker).await?
            };
            let have_left = host.see_off().await;
            gate.open(worker).await?;
            if have_left {
                host.confirm();
            }
            // Otherwise a stored program has opened a snapshot earlier.
            let mut all = differences.iter();
            let agrees = all.all(|(pair, marks)| lasting.get(pair) == Some(marks));
            agrees
                .then_some(())
                .ok_or(CommitError::SnapshotConflict.into())
        };
        let opened = opened.await;
        gate.release(worker);
        opened
    }
}
