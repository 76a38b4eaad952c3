//! Consistent snapshots across the replica sets of a keyspace, and the forms of LOCK TABLES that dumps need.

use vt_interpreter::Changes;
use vt_planner::sharding::Refusal;
use vt_planner::{Kind, Lexer, TokenKind};

use super::{Executor, ServerStatement};
use crate::router::backend::Failure;
use crate::router::catalog::{StatementCatalog, is_open};

pub(super) fn is_lock_or_snapshot(kind: &Kind) -> bool {
    match kind {
        Kind::Begin(begin) => begin.consistent_snapshot,
        _ => matches!(kind, Kind::LockTables | Kind::UnlockTables),
    }
}

impl Executor<'_> {
    /// Runs START TRANSACTION WITH CONSISTENT SNAPSHOT, LOCK TABLES or UNLOCK TABLES.
    pub(super) async fn lock_or_snapshot(
        &mut self,
        catalog: &StatementCatalog,
        kind: &Kind,
        sql: &[u8],
    ) -> Result<Changes, Failure> {
        let words = Lexer::new(sql, &self.state.lex).filter(|it| it.kind == TokenKind::Word);
        let words: Vec<&[u8]> = words.map(|it| it.span.of(sql)).collect();
        let count = |word: &str| {
            words
                .iter()
                .filter(|it| it.eq_ignore_ascii_case(word.as_bytes()))
                .count()
        };
        let is_reading_dump = count("WRITE") == 0 && count("READ") == count("LOCAL");
        let is_loading_dump = count("READ") == 0
            && self.state.has_setting(b"unique_checks", b"OFF")
            && self.state.has_setting(b"foreign_key_checks", b"OFF");
        if let Some(refusal) =
            Refusal::of_kind(kind).filter(|_| !is_reading_dump && !is_loading_dump)
        {
            return Err(refusal.into());
        }
        let commits =
            *kind != Kind::UnlockTables || std::mem::take(&mut self.context.has_dump_locks);
        if commits && self.state.is_in_transaction() {
            self.commit_silently().await?;
        }
        self.context.has_dump_locks = *kind == Kind::LockTables;
        match kind {
            Kind::Begin(_) => self.begin_everywhere(catalog, sql).await?,
            // The session may have locked tables of an unsharded keyspace.
            Kind::UnlockTables if self.state.pins.state => {
                drop(self.require(&self.here(sql)).await?)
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

    /// A replica set without a primary joins when it is first used, as in any transaction.
    async fn begin_everywhere(
        &mut self,
        catalog: &StatementCatalog,
        begin: &[u8],
    ) -> Result<(), Failure> {
        let mut targets = catalog.targets();
        targets.retain(|it| is_open(&self.worker.topology.load(), &it.1));
        targets.dedup_by_key(|it| it.0);
        let mut first = self.here(begin);
        if !self.state.is_bound() {
            first.target = targets.first().map(|it| it.1.clone());
        }
        self.require(&first).await?;
        for (_, target) in targets {
            let (target, sql) = (Some(target), b"DO 0".to_vec());
            if let Err(failure) = self.require(&ServerStatement { target, sql }).await {
                // The client hears that it has no transaction, so what has begun ends with this statement.
                self.transaction.set_implicit(true);
                return Err(failure);
            }
        }
        Ok(())
    }
}
