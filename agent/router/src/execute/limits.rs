//! Per-statement limits: execution time, and the shards and rows that a statement reads.

use std::rc::Rc;

use vt_planner::vitess::Directives;
use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;

use super::Context;
use crate::Shared;
use crate::backend::Worker;
use crate::backend::diagnostics::Diagnostics;
use crate::catalog::{StatementCatalog, is_open};
use crate::error::RouterError;
use crate::state::{Role, State, Timer};

/// The limits of the current command.
pub(super) struct Limits {
    directives: Directives,
    /// The replica sets that the query skips.
    left_out: Vec<Rc<ReplicaSetName>>,
}

impl Context {
    /// Reads a query's directives and starts its timer, once for all parts. A client cannot raise the router's limit.
    pub fn begin_limits(
        &mut self,
        worker: &Worker,
        state: &mut State,
        sql: &[u8],
    ) -> Result<(), RouterError> {
        if self.limits.is_some() {
            return Ok(());
        }
        let mut directives = Directives::find(sql, &state.common.lex);
        if let Some(wrong) = directives.wrong.pop() {
            return Err(RouterError::WrongDirective(wrong));
        }
        let of_text = directives
            .query_timeout_ms
            .map(|it| (it, "QUERY_TIMEOUT_MS"));
        let of_session = state
            .common
            .variables
            .query_timeout_ms
            .map(|it| (it, "query_timeout"));
        let of_router = worker
            .statement_time_max
            .map(|it| (it.as_millis() as u64, "statement_time_max_s"));
        let own = of_text.or(of_session).filter(|it| it.0 > 0);
        let limit = own.into_iter().chain(of_router).min();
        state.timer = limit.map(|it| Box::new(Timer::start(&state.process, it)));
        self.limits = Some(Box::new(Limits {
            directives,
            left_out: Vec::new(),
        }));
        Ok(())
    }

    /// Tells the planner whether the statement may use all shards, and how many bytes it may move between servers.
    pub(super) fn limit_plan(
        &self,
        worker: &Worker,
        shared: &Shared,
        state: &State,
        catalog: &mut StatementCatalog,
    ) {
        let directives = self.limits.as_ref().map(|it| &it.directives);
        catalog.may_scatter = !state.common.variables.no_scatter(&worker.reads)
            || directives.is_some_and(|it| it.allow_scatter);
        // Fetched rows are sent inside one statement, so no directive can lift the packet size limit.
        let (usual, packet) = (shared.shipped_bytes_max, shared.packet_length_max);
        catalog.shipped_bytes_max = if directives.is_some_and(|it| it.ignore_max_memory_rows) {
            usual.max(packet)
        } else {
            usual
        };
    }

    /// With SCATTER_ERRORS_AS_WARNINGS: tells the planner which replica sets have no server to answer.
    pub(super) fn leave_out(
        &mut self,
        worker: &Worker,
        state: &State,
        catalog: &mut StatementCatalog,
    ) {
        let limits = self.limits.as_mut();
        let Some(limits) = limits.filter(|it| it.directives.scatter_errors_as_warnings) else {
            return;
        };
        let snapshot = worker.topology.load();
        let takes_replicas = state.role() != Role::Primary;
        for (number, target) in catalog.targets() {
            let set = snapshot.replica_set(&target.replica_set);
            let has_replica =
                set.is_some_and(|set| set.replicas.iter().any(|it| it.serves_reads()));
            let answers = is_open(&snapshot, &target) || takes_replicas && has_replica;
            if !answers && !catalog.left_out.contains(&number) {
                catalog.left_out.push(number);
                limits.left_out.push(target.replica_set);
            }
        }
    }

    /// Adds a warning for each replica set whose rows are missing from the result.
    pub(super) fn warn_of_left_out(&self, diagnostics: &mut Diagnostics) {
        for set in self.limits.iter().flat_map(|it| &it.left_out) {
            diagnostics.add("Warning", &RouterError::LeftOut(set.to_string()));
        }
    }
}

/// Whether the query has its own limits, from a `/*vt+ .. */` directive or the session's query timeout.
pub fn has_limits(state: &State, traits: Traits) -> bool {
    traits.intersects(Traits::DIRECTIVES) || state.common.variables.query_timeout_ms.is_some()
}
