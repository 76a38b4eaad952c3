//! Passes a statement in a sharded keyspace to the executor, and sends the result to the client.

use std::time::Instant;

use super::{Session, Unanswered};
use crate::analysis::Analysis;
use crate::backend::Target;
use crate::catalog::Reach;
use crate::catalog::StatementCatalog;
use crate::execute::reach_of;
use crate::execute::{Attempts, Reply, ServerStatement, record_digest};
use crate::local::LocalReply;
use crate::net::socket::{give_back, lend_buffer};
use crate::observe::digests::{Cost, DigestId, DigestSample};

/// The details of the client's request that are needed to answer it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplyForm {
    pub sequence: u8,
    pub digest: Option<DigestId>,
    /// Whether it executes a prepared statement, and so expects binary rows.
    pub is_binary: bool,
}

impl Session {
    /// The keyspaces of a statement, if one of them is sharded.
    pub(super) fn catalog_for(&self, analysis: &Analysis) -> Option<StatementCatalog> {
        self.worker
            .catalog_for(&self.state, &analysis.schemas, analysis.is_planned)
    }

    /// The target and SQL for one shard from a cached plan. Return the buffer with `give_back`.
    pub(super) fn cached_text(
        &mut self,
        catalog: &StatementCatalog,
        sql: &[u8],
    ) -> Option<((Target, Reach), Vec<u8>)> {
        if crate::backend::settle::has_unread_insert_id(&self.state) {
            return None;
        }
        let mut text = lend_buffer();
        let Some(target) = self
            .worker
            .catalog
            .known_text(catalog, sql, &self.state, &mut text)
        else {
            give_back(text);
            return None;
        };
        self.worker.metrics.own.plans_reused.add(1);
        // With several shards, MySQL generates no ids (a sequence does), so LAST_INSERT_ID() must not change.
        self.context.keeps_insert_id = catalog.home().is_some_and(|it| it.shards.len() > 1);
        Some((target, text))
    }

    /// Adds what a statement reaches that was just planned for one server. If that has left a cached plan, it knows more.
    pub(super) fn with_reach(
        &mut self,
        planned: ServerStatement,
        (sql, analysis): (&[u8], &Analysis),
    ) -> (Option<Target>, Reach, Vec<u8>) {
        let is_open = self.state.is_in_transaction() || !self.state.is_autocommit();
        let catalog = is_open.then(|| self.catalog_for(analysis)).flatten();
        let mut text = Vec::new();
        let known = catalog.and_then(|it| {
            self.worker
                .catalog
                .known_text(&it, sql, &self.state, &mut text)
        });
        let reach = match known {
            Some((_, reach)) if text == planned.sql => reach,
            _ => reach_of(&self.executor(), &planned.sql, analysis.may_write),
        };
        (planned.target, reach, planned.sql)
    }

    /// Runs a sharded statement and replies to the client. If one server suffices, returns the SQL for it instead.
    pub(super) async fn run_sharded(
        &mut self,
        catalog: StatementCatalog,
        sql: &[u8],
        analysis: &Analysis,
        form: ReplyForm,
    ) -> Result<Option<ServerStatement>, Unanswered> {
        let (started, sequence) = (Instant::now(), form.sequence);
        let executor = &mut self.executor();
        let reply = Attempts { executor }
            .run(catalog, (sql, analysis), form.is_binary, sequence)
            .await;
        if let Some(digest) = form.digest {
            let scatter = self.context.scatter.take().unwrap_or_default();
            let cost = Cost {
                shards: scatter.shards as u64,
                rows_shipped: std::mem::take(&mut self.context.rows_shipped),
                advice: scatter.advice.as_deref(),
            };
            self.worker.digests.record_cost(digest, cost);
        }
        let handled = match reply {
            Ok(Reply::Forward(statement)) => return Ok(Some(statement)),
            Ok(Reply::Packets(answer)) => self.reply(LocalReply::Packets(answer), sequence).await,
            Ok(Reply::Changed(changes, sequence)) => {
                self.reply(LocalReply::Changed(changes), sequence).await
            }
            Ok(Reply::EndOfRows(diagnostics, sequence)) => {
                let warnings = diagnostics.warnings;
                self.context.keep_diagnostics(diagnostics);
                let ended = self.end_rows(warnings, sequence).await;
                self.executor().close_snapshot().await;
                ended
            }
            Err(failure) => self.answer(Err(failure.into()), sequence).await,
        };
        if let Some(digest) = form.digest.filter(|_| self.unsent.is_none()) {
            self.count_whole(digest, started);
        }
        handled.map(|()| None)
    }

    /// Records a statement that was split into several in the query statistics, under the digest of the client's SQL.
    fn count_whole(&self, digest: DigestId, started: Instant) {
        let kept = self.context.diagnostics.as_deref();
        let outcome = DigestSample {
            elapsed: started.elapsed(),
            is_error: kept.is_some_and(|it| it.is_error),
            rows: kept.map_or(0, |it| it.sent_rows),
            affected_rows: kept.and_then(|it| it.affected_rows).unwrap_or(0),
        };
        record_digest(&self.worker, &self.state, digest, outcome);
    }

    /// Drops cached columns after DDL, so this session sees its change. Sharded plans also cache unsharded tables.
    pub(super) fn forget_columns(&self, analysis: &Analysis) {
        if analysis.first.kind != vt_sql::Kind::Ddl {
            return;
        }
        let named = analysis.schemas.iter().map(String::as_str);
        for keyspace in named.chain([self.state.database_name()]) {
            self.worker.catalog.forget(keyspace);
        }
    }
}
