//! Passes a statement in a sharded keyspace to the executor, and sends the result to the client.

use std::time::Instant;

use vt_interpreter::Changes;
use vt_wire::response::{OK_BYTE, OkPacket, put_rows_end};

use super::{End, Session};
use crate::analysis::Analysis;
use crate::backend::Target;
use crate::backend::diagnostics::Diagnostics;
use crate::catalog::StatementCatalog;
use crate::execute::{Reply, ServerStatement, record_digest};
use crate::net::socket::{give_back, lend_buffer};
use crate::observe::digests::{Cost, DigestId, Outcome};

/// How the client asked.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub sequence: u8,
    pub digest: Option<DigestId>,
    /// By a prepared statement.
    pub is_binary: bool,
}

impl Session {
    /// The keyspaces of a statement, if one of them is sharded.
    pub(super) fn catalog_for(&self, analysis: &Analysis) -> Option<StatementCatalog> {
        self.worker
            .catalog_for(&self.state, &analysis.schemas, analysis.is_planned)
    }

    /// The text for one shard by a cached plan, in a buffer that is to be given back.
    pub(super) fn cached_text(
        &mut self,
        catalog: &StatementCatalog,
        sql: &[u8],
    ) -> Option<(Target, Vec<u8>)> {
        let mut text = lend_buffer();
        let read_so = (&self.state.lex, self.state.modes());
        let Some(target) = self
            .worker
            .catalog
            .known_text(catalog, sql, read_so, &mut text)
        else {
            give_back(text);
            return None;
        };
        self.worker.metrics.plans_reused.inc();
        // With several shards, a table with a vindex has a sequence for its AUTO_INCREMENT column.
        self.context.keeps_insert_id = catalog.home().is_some_and(|it| it.shards.len() > 1);
        Some((target, text))
    }

    /// Runs and answers a statement that needs several servers. One that a single server answers is returned instead.
    pub(super) async fn run_sharded(
        &mut self,
        catalog: StatementCatalog,
        sql: &[u8],
        analysis: &Analysis,
        asked: Asked,
    ) -> Result<Option<ServerStatement>, End> {
        let (started, sequence) = (Instant::now(), asked.sequence);
        let reply = self
            .executor()
            .run_sharded(catalog, (sql, analysis), asked.is_binary, sequence)
            .await;
        if let Some(digest) = asked.digest {
            let scatter = self.context.scatter.take().unwrap_or_default();
            let cost = Cost {
                shards: scatter.shards as u64,
                rows_shipped: std::mem::take(&mut self.context.rows_shipped),
                advice: scatter.advice.as_deref(),
            };
            self.worker.digests.record_cost(digest, cost);
        }
        let answered = match reply {
            Ok(Reply::Forward(statement)) => return Ok(Some(statement)),
            Ok(Reply::Packets(answer)) => self.write(&answer).await.map_err(End::from),
            Ok(Reply::Changed(changes, sequence)) => self.reply_changes(changes, sequence).await,
            Ok(Reply::EndOfRows(diagnostics, sequence)) => {
                self.end_rows(diagnostics, sequence).await
            }
            Err(failure) => self.answer_failure(failure, sequence).await,
        };
        if let Some(digest) = asked.digest.filter(|_| self.unsent.is_none()) {
            self.count_whole(digest, started);
        }
        answered.map(|()| None)
    }

    async fn end_rows(&mut self, diagnostics: Diagnostics, sequence: u8) -> Result<(), End> {
        let (state, mut end) = (&self.state, Vec::new());
        put_rows_end(
            &mut end,
            state.status,
            diagnostics.warnings,
            state.capabilities,
        );
        self.context.keep_diagnostics(diagnostics);
        self.send(&end, sequence).await
    }

    pub(super) async fn reply_changes(
        &mut self,
        changes: Changes,
        sequence: u8,
    ) -> Result<(), End> {
        let warnings = changes.warnings;
        let info = changes.updated.map(|(matched, changed)| {
            format!("Rows matched: {matched}  Changed: {changed}  Warnings: {warnings}")
        });
        let mut payload = Vec::new();
        let ok = OkPacket {
            affected_rows: changes.affected_rows,
            last_insert_id: changes.last_insert_id,
            warnings,
            status: self.state.status,
            info: info.as_deref().unwrap_or_default().as_bytes(),
            ..OkPacket::default()
        };
        ok.put(&mut payload, OK_BYTE, self.state.capabilities);
        self.context.keep_diagnostics(Diagnostics {
            affected_rows: Some(changes.affected_rows),
            warnings,
            conditions: changes.conditions,
            ..Diagnostics::default()
        });
        self.send(&payload, sequence).await
    }

    /// Counts a statement that ran as several under the client's text.
    fn count_whole(&self, digest: DigestId, started: Instant) {
        let kept = self.context.diagnostics.as_deref();
        let outcome = Outcome {
            elapsed: started.elapsed(),
            is_error: kept.is_some_and(|it| it.is_error),
            rows: kept.map_or(0, |it| it.sent_rows),
            affected_rows: kept.and_then(|it| it.affected_rows).unwrap_or(0),
        };
        record_digest(&self.worker, &self.state, digest, outcome);
    }

    /// Plans over shards know the columns of unsharded keyspaces, too. The session that changes a table must find it changed.
    pub(super) fn forget_columns(&self, analysis: &Analysis) {
        let named = analysis.schemas.iter().map(String::as_str);
        for keyspace in named.chain([self.state.database_name()]) {
            self.worker.catalog.forget(keyspace);
        }
    }
}
