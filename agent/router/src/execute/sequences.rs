//! Reserves ids from sequences, and raises sequences above the ids that clients supply. Each change commits separately,
//! whatever happens to the client's statement. So ids may have gaps, but none is generated twice.

mod automatic;
mod explicit;
mod restored;

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use vt_planner::sharding::{Refusal, Sequence, SequenceKind};

pub(super) use self::automatic::COUNTER_TABLE;
use super::Executor;
use crate::backend::{Failure, Worker};
use crate::catalog::sequences::{Block, Counter, History, LEASE, TIME_TO_STORE, lease_of_many};
use crate::error::RouterError;

/// After waiting this long for another session to reserve ids, a session queries the sequence itself.
const TURN_TIME_MAX: Duration = Duration::from_secs(1);

/// One session's access to sequence tables and AUTO_INCREMENT counters.
pub(super) struct Sequences<'e, 'a> {
    worker: &'a Worker,
    /// Plans the statements on explicit sequences, which run with the user's account.
    executor: &'e mut Executor<'a>,
}

impl<'e, 'a> Sequences<'e, 'a> {
    pub(super) fn new(executor: &'e mut Executor<'a>) -> Self {
        let worker = executor.worker;
        Self { worker, executor }
    }

    /// Reserves `count` consecutive ids from the sequence, and returns the first.
    pub(super) async fn numbers(
        &mut self,
        sequence: &Sequence,
        count: u64,
    ) -> Result<u64, Failure> {
        let (counter, asked) = (self.worker.catalog.sequences.of(sequence), Instant::now());
        counter.count_statement(asked);
        let _waiting = counter.wait_for(count);
        let _turn = timeout(TURN_TIME_MAX, counter.turn.lock()).await;
        let sequence = &self.resolve_sequence(sequence).await?;
        loop {
            let history = History::of(&self.worker.topology.load(), &sequence.keyspace);
            if let Some((first, until)) = counter.give(count, asked, history) {
                self.executor.context.ids_due = Some(until + TIME_TO_STORE);
                return Ok(first);
            }
            self.check_sequence(sequence, &counter, history).await?;
            let (sent, ahead) = (Instant::now(), counter.ahead(count));
            let wanted = counter.waiting().max(count).saturating_add(ahead);
            let of_block = if ahead > 0 { LEASE } else { Duration::ZERO };
            let (first, lease) = match sequence.kind {
                SequenceKind::Automatic => {
                    let lease = of_block.max(lease_of_many(count));
                    (
                        self.counter_row(sequence)?.take(wanted, lease).await?,
                        lease,
                    )
                }
                SequenceKind::Explicit => (self.take_explicit(sequence, wanted).await?, LEASE),
            };
            if History::of(&self.worker.topology.load(), &sequence.keyspace).restores
                != history.restores
            {
                // A restore happened while the UPDATE waited, so the sequence must be raised first.
                continue;
            }
            counter.keep(Block {
                numbers: first + count..first + wanted,
                until: sent + of_block,
                history,
            });
            self.executor.context.ids_due = Some(sent + lease + TIME_TO_STORE);
            return Ok(first);
        }
    }

    /// Raises a sequence that may be below the ids in its table. A restore can cause that. For an AUTO_INCREMENT
    /// counter, so can `vtctl schema apply`.
    async fn check_sequence(
        &mut self,
        sequence: &Sequence,
        counter: &Counter,
        history: History,
    ) -> Result<(), Failure> {
        let revision = self.worker.topology.load().version.revision;
        let checked = counter.checked.get();
        let was_restored =
            history.restores != checked.map_or(0, |it| it.1.restores) && history.restores > 0;
        match sequence.kind {
            SequenceKind::Automatic
                if was_restored || checked.is_none_or(|it| it.0 != revision) =>
            {
                self.counter_row(sequence)?
                    .follow_rows(was_restored)
                    .await?;
            }
            SequenceKind::Automatic => {}
            SequenceKind::Explicit => {
                if counter.cache.get().is_none() {
                    counter.cache.set(Some(
                        self.cache_of(&sequence.keyspace, &sequence.table).await?,
                    ));
                }
                if was_restored {
                    Box::pin(self.raise_restored(sequence)).await?;
                }
            }
        }
        counter.checked.set(Some((revision, history)));
        Ok(())
    }

    /// Raises the sequence above `id`. With a sequence table, other routers may briefly use lower, reserved ids.
    pub(super) async fn raise_above(
        &mut self,
        sequence: &Sequence,
        id: u64,
    ) -> Result<(), Failure> {
        let (counter, asked) = (self.worker.catalog.sequences.of(sequence), Instant::now());
        counter.count_statement(asked);
        let turn = timeout(TURN_TIME_MAX, counter.turn.lock()).await;
        if counter.is_past(id, asked) {
            return Ok(());
        }
        let sequence = &match self.resolve_sequence(sequence).await {
            // Skip a missing sequence: no router takes ids from it, and rows may be loaded before it exists.
            Err(Failure::Answer(RouterError::OverShards(Refusal::Construct(_)))) => {
                counter.note_raised(0, id.saturating_add(1), asked);
                return Ok(());
            }
            found => found?,
        };
        // Raise it further than needed, or a client that inserts ascending ids would cause a commit for each id.
        let next = id.saturating_add(1).saturating_add(counter.ahead(1));
        let sent = Instant::now();
        let before = match sequence.kind {
            SequenceKind::Automatic => self.counter_row(sequence)?.raise(next).await?,
            SequenceKind::Explicit => Some(self.raise_explicit(sequence, next).await?),
        };
        match before {
            Some(before) => counter.note_raised(before, next, sent + LEASE),
            None => {
                drop(turn);
                sleep(LEASE).await;
            }
        }
        Ok(())
    }

    /// Waits until each INSERT that has got one of these ids has stored it, or is late and will search for it.
    pub(super) async fn await_generated(
        &mut self,
        sequence: &Sequence,
        ids: RangeInclusive<u64>,
    ) -> Result<(), Failure> {
        let (counter, last) = (self.worker.catalog.sequences.of(sequence), *ids.end());
        if counter.is_past(last, Instant::now()) && !counter.may_be_unstored(&ids) {
            return Ok(());
        }
        let (next, wait) = match sequence.kind {
            SequenceKind::Automatic => {
                let mut seen = self.counter_row(sequence)?.next_and_wait().await?;
                counter.note_seen(seen.0);
                if seen.0 <= last {
                    self.raise_above(sequence, last).await?;
                    seen = self.counter_row(sequence)?.next_and_wait().await?;
                }
                seen
            }
            SequenceKind::Explicit => {
                self.raise_above(sequence, last).await?;
                (counter.passed(), LEASE + TIME_TO_STORE)
            }
        };
        if counter.may_be_unstored(&ids) {
            if !wait.is_zero() {
                sleep(wait).await;
            }
            counter.note_settled(next);
        }
        Ok(())
    }

    /// Raises the sequence above every id that the table has had.
    pub(super) async fn raise_above_rows(
        &mut self,
        sequence: &Sequence,
        (keyspace, table): (&str, &[u8]),
    ) -> Result<(), Failure> {
        let own = counter_of(keyspace, table);
        let next = self.counter_row(&own)?.next_in_shards(true).await?;
        if next > 1 {
            self.raise_above(sequence, next - 1).await?;
        }
        Ok(())
    }

    /// Raises a table's id counter after another table was renamed to its name, since those rows may have higher ids.
    pub(super) async fn follow_renamed(&self, sequence: &Sequence) -> Result<(), Failure> {
        self.counter_row(sequence)?.follow_rows(true).await?;
        self.worker.catalog.sequences.of(sequence).forget();
        Ok(())
    }

    /// Updates the id counter after ALTER TABLE .. AUTO_INCREMENT. It is lowered only if it is idle and far ahead,
    /// because ids just above the stored ones may belong to statements that are still running.
    pub(super) async fn follow_altered(&mut self, sequence: &Sequence) -> Result<(), Failure> {
        let row = self.counter_row(sequence)?;
        let stored = row.next_in_shards(true).await?;
        let far = stored.saturating_mul(2).saturating_add(100);
        match row.raise(stored.max(2)).await? {
            Some(next) if next > far => self.reset_counter(sequence).await,
            _ => self.raise_above(sequence, stored.max(2) - 1).await,
        }
    }

    /// Resets a table's counter to the shards' own counters, after the table was emptied or created.
    pub(super) async fn reset_counter(&mut self, sequence: &Sequence) -> Result<(), Failure> {
        let table = self.counter_row(sequence)?;
        if table.delete().await? {
            self.worker.catalog.sequences.of(sequence).forget();
            sleep(LEASE).await;
            // Raise the counter above ids that other routers may have stored meanwhile, using the old cached counter.
            table.follow_rows(true).await?;
        }
        Ok(())
    }
}

/// The counter of a table that has no explicit sequence.
pub(super) fn counter_of(keyspace: &str, table: &[u8]) -> Sequence {
    Sequence {
        keyspace: keyspace.to_owned(),
        table: table.to_vec(),
        kind: SequenceKind::Automatic,
    }
}
