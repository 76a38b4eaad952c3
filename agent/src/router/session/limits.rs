//! What a statement may not exceed: its time, the shards that it reads, the replica sets that its transaction writes to.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use vt_planner::Traits;
use vt_planner::vitess::Directives;
use vt_proto::ids::ReplicaSetName;

use super::Session;
use super::diagnostics::Diagnostics;
use crate::router::error::RouterError;
use crate::router::executor::Request;
use crate::router::processlist::{Kill, Process};
use crate::router::shards::{Seen, is_open};
use crate::router::state::{Role, Sight};

/// With IGNORE_MAX_MEMORY_ROWS. The bound on their bytes stays.
const ROWS_SHIPPED_LIFTED: usize = 1_000_000;

/// They end with the command.
pub(super) struct Limits {
    directives: Directives,
    /// Interrupts the session wherever it waits, as KILL QUERY does.
    alarm: Option<JoinHandle<()>>,
    process: Arc<Process>,
    /// The replica sets that a query does without.
    left_out: Vec<Rc<ReplicaSetName>>,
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
            left_out: Vec::new(),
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

    /// With SCATTER_ERRORS_AS_WARNINGS: tells the planner which replica sets have no server to answer.
    pub(super) fn leave_out(&mut self, seen: &mut Seen) {
        let Some(limits) = self
            .limits
            .as_mut()
            .filter(|it| it.directives.scatter_errors_as_warnings)
        else {
            return;
        };
        let snapshot = self.worker.topology.load();
        let takes_replicas = self.state.role() != Role::Primary;
        for (number, target) in seen.targets() {
            let set = snapshot.replica_set(&target.replica_set);
            let has_replica = set.is_some_and(|set| set.replicas.iter().any(|it| it.healthy));
            let answers = is_open(&snapshot, &target) || takes_replicas && has_replica;
            if !answers && !seen.left_out.contains(&number) {
                seen.left_out.push(number);
                limits.left_out.push(target.replica_set);
            }
        }
    }

    /// A warning for each replica set that the answer lacks.
    pub(super) fn warn_of_left_out(&self, diagnostics: &mut Diagnostics) {
        for set in self.limits.iter().flat_map(|it| &it.left_out) {
            diagnostics.add("Warning", &RouterError::LeftOut(set.to_string()));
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
