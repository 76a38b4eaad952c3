//! Makes a statement below REPEATABLE READ find the rows that change shards while it locks them.
//!
//! It reads the table's counters of moves before its search and again after it, and is undone and repeated if they differ.
//! So that it ends however many rows move, its last attempt keeps the counters locked, which holds up those commits.
//! At the higher levels, locks on gaps stop such rows, as long as no connection of the statement is lost.

use vt_planner::sharding::{MovingRows, NEUTRAL_SCHEMA, Refusal};
use vt_proto::row_moves::MoveCounter;
use vt_sql::Traits;

use super::commit_watch::CommitWatch;
use super::{Context, Executor};
use crate::backend::own_account::{WITHOUT_INTERNAL_TABLE, number, rows_of};
use crate::backend::{Failure, Target, Worker, internal, settle};
use crate::error::RouterError;
use crate::state::State;
use crate::transaction::sets_around;
use crate::transaction::together::finish;

/// The tables that the running statement searches in several shards.
#[derive(Default)]
pub(super) struct Watches {
    all: Vec<Watch>,
    commits: Option<CommitWatch>,
    /// Whether counters stay locked until the statement ends.
    pub holds_counters: bool,
}

/// One table's counters on one replica set.
struct Watch {
    table: String,
    counter: MoveCounter,
    target: Target,
    /// A session of the router's own account. Its locks end with each read, unless it has begun a transaction.
    state: State,
    moves: Result<u64, RouterError>,
}

impl Watch {
    async fn read(&mut self, worker: &Worker, begins: bool) -> Result<u64, Failure> {
        let (state, target) = (&mut self.state, Some(self.target.clone()));
        if begins {
            internal::run_at(worker, state, b"START TRANSACTION", target.clone()).await?;
        }
        let mut request = internal::request(self.counter.read().as_bytes(), state)?;
        (request.target, request.keeps_insert_id) = (target, true);
        request.traits = Traits::LOCKING_READ;
        match internal::run(worker, state, &mut request).await {
            Err(Failure::Answer(error)) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => Ok(0),
            answer => Ok(number(rows_of(&answer?)?.iter().flatten().next()).unwrap_or(0)),
        }
    }
}

/// Reads the counters, and stores their values. `begins`: they stay locked.
async fn read(worker: &Worker, watches: &mut [Watch], begins: bool) {
    let reads = watches.iter_mut().map(|watch| {
        Box::pin(async move {
            let moves = watch.read(worker, begins).await;
            watch.moves = moves.map_err(internal::error_of);
            if !watch.state.is_in_transaction() {
                settle::release(worker, &mut watch.state);
            }
        })
    });
    // Locks that stay are taken in the order in which commits take them.
    finish(reads.collect(), begins).await;
}

impl Watches {
    /// Whether the statement may yet have to be undone, because it has missed a row.
    pub fn may_fail(&self) -> bool {
        !self.all.is_empty() || self.commits.is_some()
    }

    pub fn end(&mut self, worker: &Worker) {
        if let Some(commits) = self.commits.take() {
            commits.end(worker);
        }
        for mut watch in self.all.drain(..) {
            settle::release_after_reads(worker.side(), &mut watch.state);
        }
    }
}

impl Context {
    pub(super) fn is_watching(&self) -> bool {
        self.watches.as_ref().is_some_and(|it| it.may_fail())
    }
}

/// Watches the tables of the running statement.
pub(super) struct Watcher<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl Watcher<'_, '_> {
    pub(super) async fn watch(&mut self, rows: &MovingRows) -> Result<(), Failure> {
        let wait = self.executor.state.setting(b"innodb_lock_wait_timeout");
        let mut settings = vec![("transaction_isolation", &b"REPEATABLE-READ"[..])];
        settings.extend(wait.map(|it| ("innodb_lock_wait_timeout", &it[..])));
        let (counter, mut new) = (MoveCounter::of(&rows.keyspace, &rows.table), Vec::new());
        let Some(watches) = &self.executor.context.watches else {
            return Ok(());
        };
        for shard in &rows.shards {
            let target = self
                .executor
                .worker
                .catalog
                .home(shard.set, NEUTRAL_SCHEMA)?;
            let is_it = |it: &Watch| it.counter == counter && it.target == target;
            if !watches.all.iter().any(is_it) {
                new.push(Watch {
                    table: String::from_utf8_lossy(&rows.table).into_owned(),
                    state: self.executor.own_account().session_with(&settings),
                    moves: Ok(0),
                    counter,
                    target,
                });
            }
        }
        new.sort_by(|one, other| one.target.replica_set.cmp(&other.target.replica_set));
        read(
            self.executor.worker.side(),
            &mut new,
            watches.holds_counters,
        )
        .await;
        let failure = new.iter().find_map(|it| it.moves.clone().err());
        self.executor
            .context
            .watches
            .get_or_insert_default()
            .all
            .extend(new);
        failure.map_or(Ok(()), |it| Err(it.into()))
    }

    /// Watches the atomic commits between the replica sets of a plain read.
    pub(super) async fn watch_commits(&mut self) -> Result<(), Failure> {
        let Executor {
            worker,
            state,
            context,
            ..
        } = self.executor;
        let named = context.plain_read.iter().flatten().map(String::as_str);
        let targets = sets_around(worker, state, named);
        if targets.len() < 2
            || context
                .watches
                .as_ref()
                .is_some_and(|it| it.commits.is_some())
        {
            return Ok(());
        }
        let watch = context
            .watches
            .get_or_insert_default()
            .commits
            .insert(CommitWatch::new(targets));
        watch.begin(worker, state, context.repeats == 0).await
    }

    /// Fails if rows may have moved unseen since the statement began to look for them. It ends the watch.
    pub(super) async fn check_moves(&mut self) -> Result<(), Failure> {
        let Executor {
            worker,
            state,
            transaction,
            context,
            ..
        } = self.executor;
        if std::mem::take(&mut context.relies_on_gaps) {
            Box::pin(transaction.confirm_locks(worker, state)).await?;
        }
        let Some(watches) = self
            .executor
            .context
            .watches
            .as_mut()
            .filter(|it| it.may_fail())
        else {
            return Ok(());
        };
        if let Some(commits) = &mut watches.commits {
            Box::pin(commits.check(self.executor.worker, self.executor.state)).await?;
        }
        let before = Vec::from_iter(watches.all.iter().map(|it| it.moves.clone().ok()));
        Box::pin(read(self.executor.worker.side(), &mut watches.all, false)).await;
        let checked = watches
            .all
            .iter()
            .zip(before)
            .try_for_each(|(watch, before)| {
                if Some(watch.moves.clone()?) == before {
                    return Ok(());
                }
                Err(Refusal::RowsMoved(watch.table.clone()).into())
            });
        watches.end(self.executor.worker);
        checked
    }
}
