//! COMMIT, ROLLBACK and savepoints of a transaction that spans replica sets, and the deletion of lookup rows that
//! follows a commit.

use vt_interpreter::plan_orphan_deletion;
use vt_planner::sharding::{Entries, Refusal};

use super::Executor;
use super::record::record;
use super::syntax::{ERRORS_AFTER_PARSING, is_usual};
use crate::backend::internal::without_error;
use crate::backend::{Failure, Request, Savepoint};
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::state::TransactionEnd;
use crate::transaction::{COMMIT, Committer};

impl Executor<'_> {
    /// Runs a client's statement that may end the transaction. Returns its answer, once all participants are done.
    pub async fn end_transaction(&mut self, request: &mut Request) -> Result<Vec<u8>, Failure> {
        let started = self.admit(request, QueryKind::transaction)?;
        let (worker, mut answer) = (self.worker, Vec::new());
        if let Some(TransactionEnd::Rollback | TransactionEnd::RollbackAndChain) =
            request.ends_transaction
        {
            let result = self
                .transaction
                .roll_back(worker, self.state, request, &mut answer)
                .await;
            record(
                self.worker,
                self.state,
                request,
                result.as_ref(),
                started.elapsed(),
            );
            return result.map(|_| answer);
        }
        if self.transaction.has_open_part(self.state)
            && let Some(sql) = request.sql(self.state.common.capabilities)
            && let Err(failure) = self.check_syntax(sql).await
        {
            if request.ends_transaction.is_some() {
                // If the transaction was lost meanwhile, the client's COMMIT ends it.
                self.state.broken = None;
            }
            record(
                self.worker,
                self.state,
                request,
                Err(&failure),
                started.elapsed(),
            );
            return Err(failure);
        }
        let by_client = (&mut *request, Committer::Client);
        let result = self
            .transaction
            .commit(worker, self.state, by_client, &mut answer)
            .await;
        record(
            self.worker,
            self.state,
            request,
            result.as_ref().map(|it| &it.0),
            started.elapsed(),
        );
        let (summary, is_committed) = result?;
        // Delete unused lookup rows, unless there are errors or warnings, which further statements would overwrite.
        if is_committed && summary.error.is_none() && summary.warnings == 0 {
            self.delete_leftovers().await;
        }
        Ok(answer)
    }

    /// Commits without sending a response to the client.
    pub async fn commit_silently(&mut self) -> Result<(), Failure> {
        let mut request = self.request_for(&self.here(COMMIT))?;
        let started = self.admit(&mut request, QueryKind::write)?;
        let (by_router, mut answer) = ((&mut request, Committer::Router), Vec::new());
        let result = self
            .transaction
            .commit(self.worker, self.state, by_router, &mut answer)
            .await;
        record(
            self.worker,
            self.state,
            &mut request,
            result.as_ref().map(|it| &it.0),
            started.elapsed(),
        );
        without_error((result?.0, answer)).map(drop)
    }

    /// Commits the open transaction, if there is one, as a server does before it runs `sql`.
    pub async fn commit_before(&mut self, sql: &[u8]) -> Result<(), Failure> {
        if !self.transaction.has_open_part(self.state) {
            return Ok(());
        }
        self.check_syntax(sql).await?;
        self.commit_silently().await
    }

    /// Fails with the server's error if it cannot parse the first statement of `sql`.
    pub async fn check_syntax(&mut self, sql: &[u8]) -> Result<(), Failure> {
        if is_usual(sql, &self.state.common.lex) {
            return Ok(());
        }
        let end = vt_sql::classify(sql, &self.state.common.lex)
            .rest
            .unwrap_or(sql.len());
        let statement = self.here(&sql[..end]);
        match Box::pin(self.prepare_only(&statement)).await {
            Err(Failure::Answer(RouterError::OfServer { code, .. }))
                if ERRORS_AFTER_PARSING.contains(&code) =>
            {
                Ok(())
            }
            prepared => prepared.map(drop),
        }
    }

    /// Runs a client's savepoint statement on every replica set of the transaction, and returns its response.
    pub async fn savepoint(
        &mut self,
        request: &mut Request,
        what: Savepoint,
    ) -> Result<Vec<u8>, Failure> {
        let sql = request
            .sql(self.state.common.capabilities)
            .unwrap_or_default()
            .to_vec();
        if what == Savepoint::Mark {
            (self.transaction.before_savepoint(self.worker, self.state)).await?;
        }
        request.target = self.state.lease_target();
        let (summary, answer) = self.run_kept(request, QueryKind::transaction).await?;
        if summary.error.is_none() {
            self.transaction
                .spread_savepoint(self.worker, self.state, &sql, what)
                .await?;
        }
        Ok(answer)
    }

    /// Deletes the lookup rows of deleted rows. Failures are not reported, because a leftover lookup row is harmless.
    pub(super) async fn delete_leftovers(&mut self) {
        let Some(leftovers) = self.transaction.take_leftovers(self.state) else {
            return;
        };
        for entries in leftovers.into_entries() {
            self.transaction.set_implicit(true);
            let done = Box::pin(self.delete_orphans(&entries)).await;
            self.end_implicit(done.is_err()).await;
            if let Err(Failure::Answer(error)) = done {
                let (vindex, code) = (&entries.vindex, error.code());
                tracing::debug!(
                    vindex,
                    code,
                    "orphaned rows of a lookup could not be deleted"
                );
            }
        }
    }

    async fn delete_orphans(&mut self, entries: &Entries) -> Result<(), Failure> {
        let named = [entries.keyspace().to_owned()];
        let catalog = self.worker.catalog_for(self.state, &named, true);
        let mut catalog = catalog.ok_or(Refusal::Confused)?;
        self.begin_at(self.transaction.last_target().as_ref())
            .await?;
        self.complete(&mut catalog);
        let route = plan_orphan_deletion(self, &mut catalog, entries).await?;
        self.run_and_commit(&route.into_steps()?, None)
            .await
            .map(drop)
    }
}
