//! Consistent snapshots across the replica sets of a keyspace, and the forms of LOCK TABLES that dumps need.

use std::collections::BTreeSet;

use vt_interpreter::Changes;
use vt_planner::sharding::Refusal;
use vt_proto::atomic_commit::TransactionMode;
use vt_sql::{Kind, LexOptions, Lexer, TokenKind};

use super::{Executor, ServerStatement};
use crate::backend::{Failure, Target};
use crate::catalog::{StatementCatalog, is_open};
use crate::state::Broken;
use crate::transaction::{Opening, chosen_mode};

pub(super) fn is_lock_or_snapshot(kind: &Kind) -> bool {
    match kind {
        Kind::Begin(begin) => begin.consistent_snapshot,
        _ => matches!(kind, Kind::LockTables | Kind::UnlockTables),
    }
}

/// Opens a transaction whose snapshot covers all replica sets of a keyspace.
pub struct ConsistentSnapshot<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl ConsistentSnapshot<'_, '_> {
    /// Runs START TRANSACTION WITH CONSISTENT SNAPSHOT, LOCK TABLES or UNLOCK TABLES.
    pub(super) async fn lock_or_snapshot(
        &mut self,
        catalog: &StatementCatalog,
        kind: &Kind,
        sql: &[u8],
    ) -> Result<Changes, Failure> {
        let words = Lexer::new(sql, &self.executor.state.common.lex)
            .filter(|it| it.kind == TokenKind::Word);
        let words: Vec<&[u8]> = words.map(|it| it.span.of(sql)).collect();
        let count = |word: &str| {
            words
                .iter()
                .filter(|it| it.eq_ignore_ascii_case(word.as_bytes()))
                .count()
        };
        let is_reading_dump = count("WRITE") == 0 && count("READ") == count("LOCAL");
        let is_off = |name: &[u8]| self.executor.state.has_setting(name, b"OFF");
        let is_loading_dump =
            count("READ") == 0 && is_off(b"unique_checks") && is_off(b"foreign_key_checks");
        if let Some(refusal) =
            Refusal::of_kind(kind).filter(|_| !is_reading_dump && !is_loading_dump)
        {
            return Err(refusal.into());
        }
        let commits = *kind != Kind::UnlockTables
            || std::mem::take(&mut self.executor.context.has_dump_locks);
        if commits {
            self.executor.commit_before(sql).await?;
        }
        self.executor.context.has_dump_locks = *kind == Kind::LockTables;
        match kind {
            Kind::Begin(_) => self.begin_everywhere(catalog, sql).await?,
            // Forward UNLOCK TABLES, because the session may have locked tables of an unsharded keyspace.
            Kind::UnlockTables if self.executor.state.pins.state => {
                drop(self.executor.require(&self.executor.here(sql)).await?)
            }
            Kind::LockTables if is_reading_dump => {
                self.begin_everywhere(
                    catalog,
                    b"START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT",
                )
                .await?;
            }
            _ => {}
        }
        Ok(Changes::default())
    }

    /// Whether atomic commits may span these replica sets, so that their snapshots must be opened together.
    fn must_agree(&self, targets: &[(usize, Target)]) -> bool {
        let snapshot = self.executor.worker.topology.load();
        let schemas = targets.iter().map(|it| &*it.1.schema);
        targets.len() > 1
            && chosen_mode(&snapshot, self.executor.state, schemas) != TransactionMode::Multi
            && targets.iter().all(|it| snapshot.commits_atomically(&it.1.replica_set))
            // Below REPEATABLE READ, MySQL ignores WITH CONSISTENT SNAPSHOT.
            && !self.executor.transaction.is_below_repeatable_read(self.executor.state)
    }

    /// Begins the transaction on all replica sets. Unless their snapshots must match, skips those without a primary.
    async fn begin_everywhere(
        &mut self,
        catalog: &StatementCatalog,
        begin: &[u8],
    ) -> Result<(), Failure> {
        let mut targets = replica_sets(catalog);
        let agree = self.must_agree(&targets);
        targets.retain(|it| agree || is_open(&self.executor.worker.topology.load(), &it.1));
        let mut first = if agree {
            self.executor
                .here(without_snapshot(begin, &self.executor.state.common.lex))
        } else {
            self.executor.here(begin)
        };
        if !self.executor.state.is_bound() {
            first.target = targets.first().map(|it| it.1.clone());
        }
        self.executor.require(&first).await?;
        let targets = Vec::from_iter(targets.into_iter().map(|it| it.1));
        let done = self.join_all(targets, agree).await;
        // The client gets an error and assumes no transaction, so whatever has begun must end with this statement.
        done.inspect_err(|_| {
            self.executor.transaction.set_implicit(true);
        })
    }

    /// Reopens the snapshot before a sharded keyspace's first statement: mysqldump begins its transaction before USE.
    pub async fn reopen_snapshot(&mut self, catalog: &StatementCatalog) -> Result<(), Failure> {
        let targets = replica_sets(catalog);
        if !self.must_agree(&targets) {
            return Ok(());
        }
        let targets = Vec::from_iter(targets.into_iter().map(|it| it.1));
        let replica_set = targets[0].replica_set.to_string();
        let first = targets.first().cloned();
        let (worker, transaction) = (self.executor.worker, &mut *self.executor.transaction);
        let mut done = transaction
            .restart_unused(worker, self.executor.state, first)
            .await;
        if done.is_ok() {
            done = self.join_all(targets, true).await;
        }
        if done.is_err() {
            let (state, broken) = (&mut *self.executor.state, Broken::Replaced { replica_set });
            self.executor.transaction.abort(worker, state, broken);
        }
        done
    }

    async fn join_all(&mut self, targets: Vec<Target>, agree: bool) -> Result<(), Failure> {
        if agree {
            let Executor {
                worker,
                state,
                transaction,
                ..
            } = self.executor;
            return Opening::at_once(transaction, worker, state, targets).await;
        }
        for target in targets {
            let (target, sql) = (Some(target), b"DO 0".to_vec());
            self.executor
                .require(&ServerStatement { target, sql })
                .await?;
        }
        Ok(())
    }
}

/// The target of one shard on each replica set.
fn replica_sets(catalog: &StatementCatalog) -> Vec<(usize, Target)> {
    let (mut targets, mut seen) = (catalog.targets(), BTreeSet::new());
    targets.retain(|it| seen.insert(it.0));
    targets
}

/// The same START TRANSACTION without WITH CONSISTENT SNAPSHOT, so that the first read opens the snapshot.
fn without_snapshot(begin: &[u8], options: &LexOptions) -> &'static str {
    let has = |word: &[u8]| {
        Lexer::new(begin, options).any(|it| it.span.of(begin).eq_ignore_ascii_case(word))
    };
    match () {
        () if has(b"ONLY") => "START TRANSACTION READ ONLY",
        () if has(b"WRITE") => "START TRANSACTION READ WRITE",
        () => "START TRANSACTION",
    }
}
