//! What a statement may not exceed: its time, the shards that it reads, the replica sets that its transaction writes to.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use vt_planner::Traits;
use vt_planner::vitess::Directives;
use vt_proto::ids::ReplicaSetName;

use super::Session;
use crate::router::error::RouterError;
use crate::router::executor::Request;
use crate::router::processlist::{Kill, Process};
use crate::router::shards::Seen;
use crate::router::state::Sight;

/// With IGNORE_MAX_MEMORY_ROWS. The bound on their bytes stays.
const ROWS_SHIPPED_LIFTED: usize = 1_000_000;

/// They end with the command.
pub(super) struct Limits {
    directives: Directives,
    /// Interrupts the session wherever it waits, as KILL QUERY does.
    alarm: Option<JoinHandle<()>>,
    process: Arc<Process>,
}

impl Drop for Limits {
    fn drop(&mut self) {
        if let Some(alarm) = &self.alarm {
            alarm.abort();
            self.process.set_expired(None);
        }
    }
}

impl Session {
    pub(super) fn has_limits(&self, traits: Traits) -> bool {
        traits.intersects(Traits::DIRECTIVES) || self.state.variables.query_timeout_ms.is_some()
    }

    /// Reads the directives of a query and starts its clock, once for all its parts. No client can raise the router's own limit.
    pub(super) fn begin_limits(&mut self, sql: &[u8]) -> Result<(), RouterError> {
        if self.limits.is_some() {
            return Ok(());
        }
        let mut directives = Directives::find(sql, &self.state.lex);
        if let Some(wrong) = directives.wrong.pop() {
            return Err(RouterError::WrongDirective(wrong));
        }
        let of_text = directives
            .query_timeout_ms
            .map(|it| (it, "QUERY_TIMEOUT_MS"));
        let of_session = self
            .state
            .variables
            .query_timeout_ms
            .map(|it| (it, "query_timeout"));
        let of_router = self
            .worker
            .statement_time_max
            .map(|it| (it.as_millis() as u64, "statement_time_max_s"));
        let own = of_text.or(of_session).filter(|it| it.0 > 0);
        let alarm = own.into_iter().chain(of_router).min().map(|limit| {
            let process = Arc::clone(&self.state.process);
            tokio::task::spawn_local(async move {
                tokio::time::sleep(Duration::from_millis(limit.0)).await;
                process.set_expired(Some(limit));
                process.kill(Kill::Query);
            })
        });
        let process = Arc::clone(&self.state.process);
        self.limits = Some(Box::new(Limits {
            directives,
            alarm,
            process,
        }));
        Ok(())
    }

    /// Before each part of a statement: a short part would be over before KILL reaches its server.
    pub(super) fn check_interrupt(&self) -> Result<(), RouterError> {
        match self.state.process.order() {
            Some(_) => Err(RouterError::Interrupted),
            None => Ok(()),
        }
    }

    /// What commits or undoes a statement must not be hit by the interrupt that was meant for the statement.
    pub(super) fn stop_interrupts(&self) {
        if let Some(alarm) = self.limits.as_ref().and_then(|it| it.alarm.as_ref()) {
            alarm.abort();
        }
        self.state.process.go_on();
    }

    /// Tells the planner how far the statement may go.
    pub(super) fn limit_plan(&self, seen: &mut Seen) {
        let directives = self.limits.as_ref().map(|it| &it.directives);
        seen.may_scatter = !self.state.variables.no_scatter(&self.worker.reads)
            || directives.is_some_and(|it| it.allow_scatter);
        if directives.is_some_and(|it| it.ignore_max_memory_rows) {
            seen.rows_shipped_max = ROWS_SHIPPED_LIFTED;
        }
    }

    /// With `transaction_mode = 'single'`: refuses a write at a second replica set.
    pub(super) fn check_writer(&mut self, request: &Request) -> Result<(), RouterError> {
        if !self.state.is_in_transaction() {
            self.legs.writer = None;
        }
        match (&self.legs.writer, self.written_by(request)) {
            (Some(first), Some(second)) if *first != second => Err(RouterError::SecondWriter {
                first: first.to_string(),
                second: second.to_string(),
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn note_writer(&mut self, request: &Request) {
        let commits =
            request.traits.intersects(Traits::IMPLICIT_COMMIT) && !self.state.may_have_ended;
        if commits || request.ends_transaction.is_some() {
            self.legs.writer = None;
        } else if self.legs.writer.is_none() {
            self.legs.writer = self.written_by(request);
        }
    }

    /// Where a request may write within the open transaction.
    fn written_by(&self, request: &Request) -> Option<ReplicaSetName> {
        let hidden = Traits::PROCEDURE | Traits::STORED_FUNCTION | Traits::TEXT_PREPARE;
        let writes =
            request.sight == Sight::WithTemporaryTables || request.traits.intersects(hidden);
        if !writes || request.traits.intersects(Traits::IMPLICIT_COMMIT) {
            return None;
        }
        let here = self.state.lease.as_ref().map(|it| &it.place.replica_set);
        request
            .target
            .as_ref()
            .map(|it| &*it.replica_set)
            .or(here)
            .cloned()
    }
}
