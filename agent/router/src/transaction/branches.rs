//! Decides whether a further participant joins as an XA branch. MySQL needs XA START before the first statement.

use std::time::SystemTime;

use vt_proto::atomic_commit::{CommitId, GATE, SCHEMA, TransactionMode, Xid};
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::value::hex;
use vt_wire::ServerStatus;
use vt_wire::result_set::TextResult;

use super::{COMMIT, ROLLBACK, Transaction};
use crate::backend::{Request, Target, Worker, internal};
use crate::error::RouterError;
use crate::state::variables::Mode;
use crate::state::{Joined, Role, State, TransactionEnd};

/// The session's transaction mode, or else that of these keyspaces, or else two phases.
pub fn chosen_mode<'a>(
    snapshot: &RoutingSnapshot,
    own: &'a State,
    schemas: impl IntoIterator<Item = &'a str>,
) -> TransactionMode {
    match own.common.variables.transaction_mode {
        Some(Mode::Several(mode)) => return mode,
        Some(Mode::Single) => return TransactionMode::Multi,
        None => {}
    }
    // Reduce each shard's schema name, `KEYSPACE$FROM_TO`, to its keyspace name.
    let names = schemas.into_iter().filter_map(|it| it.split('$').next());
    let keyspaces = names
        .chain([own.database_name()])
        .filter_map(|it| snapshot.keyspace(it));
    let chosen = keyspaces.filter_map(|it| it.transaction_mode).max();
    chosen.unwrap_or(TransactionMode::TwoPhases)
}

/// An XID as SQL with hex literals, because the server would convert quoted names to `character_set_connection`.
pub(super) fn literal(xid: &Xid) -> String {
    let quoted = xid.to_string();
    let parts = quoted.split(',').map(|part| {
        if part.starts_with('\'') {
            format!("X'{}'", hex(part.trim_matches('\'').as_bytes()))
        } else {
            part.to_owned()
        }
    });
    Vec::from_iter(parts).join(",")
}

/// A query that opens a transaction's snapshot. It selects a row that does not exist, so it never waits for a lock.
#[must_use]
pub fn open_snapshot() -> String {
    format!("SELECT 1 FROM {SCHEMA}.{GATE} WHERE id = 0 LIMIT 1")
}

impl Transaction {
    /// Whether the commit may need two phases, or be refused because they are not possible.
    #[must_use]
    pub fn may_be_atomic(&self) -> bool {
        let mut open = self.others.iter().filter(|it| it.state.is_in_transaction());
        open.any(|it| it.state.joined.is_some())
    }

    /// The commit id of the open branches, or else a new one. An id is never used for a second commit.
    pub(super) fn commit_id(&self) -> CommitId {
        let all = self.others.iter().chain(&self.view.standby);
        let open = all.filter(|it| it.state.is_in_transaction());
        let known = open.filter_map(|it| it.state.xid()).next();
        known.map_or_else(
            || {
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                CommitId::new(now.as_millis() as u64, rand::random())
            },
            |it| it.id,
        )
    }

    /// Decides whether the connection to `target` joins as an XA branch. `decider` stores the commit decision.
    pub(super) fn role_at(
        &mut self,
        worker: &Worker,
        own: &State,
        (id, decider): (CommitId, &ReplicaSetName),
        target: &Target,
    ) -> Option<Joined> {
        let place = own.lease.as_ref().map(|it| &it.place);
        let only_reads = own.status.contains(ServerStatus::IN_TRANSACTION_READONLY)
            || matches!(own.role(), Role::Replica | Role::Rdonly)
            || own.is_in_transaction() && place.is_some_and(|it| !it.is_primary());
        if only_reads {
            return None;
        }
        let snapshot = worker.topology.load();
        let first = place.and_then(|it| it.schema.as_deref());
        let mode = chosen_mode(&snapshot, own, first.into_iter().chain([&*target.schema]));
        let is_branch = mode != TransactionMode::Multi
            && snapshot.commits_atomically(decider)
            && snapshot.commits_atomically(&target.replica_set);
        self.branches = self.branches.wrapping_add(1);
        let joined = Joined {
            xid: is_branch.then(|| Xid {
                id,
                number: self.branches,
                decider: decider.clone(),
            }),
            must_be_atomic: mode == TransactionMode::TwoPhases,
            is_ended: false,
        };
        (is_branch || joined.must_be_atomic).then_some(joined)
    }
}

/// A request that runs on the connection that `state` holds, even during a switchover. The router knows the statement's
/// effect, so its SQL does not update the session's state.
pub(super) fn step(sql: &str, state: &State) -> Result<Request, RouterError> {
    let mut request = internal::plain_request(sql.as_bytes(), state);
    if state.lease.is_none() {
        return Err(RouterError::TransactionLost {
            replica_set: super::first_name(state),
        });
    }
    request.target = state.lease_target();
    (request.only_ends, request.keeps_insert_id) = (true, true);
    Ok(request)
}

pub(super) async fn run_step(
    worker: &Worker,
    state: &mut State,
    sql: &str,
) -> Result<Vec<u8>, RouterError> {
    let mut request = step(sql, state)?;
    internal::run(worker, state, &mut request)
        .await
        .map_err(internal::error_of)
}

pub(super) async fn rows_of_step(
    worker: &Worker,
    state: &mut State,
    sql: &str,
) -> Result<TextResult, RouterError> {
    let answer = run_step(worker, state, sql).await?;
    Ok(TextResult::parse(&answer, state.shared_capabilities())?)
}

/// Sends XA END to a branch, unless it was sent already.
pub(super) async fn end(worker: &Worker, state: &mut State) -> Result<(), RouterError> {
    let open = state.joined.as_deref_mut().filter(|it| !it.is_ended);
    let Some(Joined {
        xid: Some(xid),
        is_ended,
        ..
    }) = open
    else {
        return Ok(());
    };
    *is_ended = true;
    let sql = format!("XA END {}", literal(xid));
    run_step(worker, state, &sql).await.map(drop)
}

/// Commits one connection's transaction in one phase, with COMMIT or, for an XA branch, XA COMMIT ONE PHASE.
pub(super) async fn commit_alone(worker: &Worker, state: &mut State) -> Result<(), RouterError> {
    let sql = state
        .xid()
        .map(|it| format!("XA COMMIT {} ONE PHASE", literal(it)));
    let sql = sql.as_deref().unwrap_or(COMMIT);
    end_alone(worker, state, sql, TransactionEnd::Commit).await
}

/// Rolls back one connection's transaction, which is not prepared.
pub(super) async fn roll_back_alone(worker: &Worker, state: &mut State) -> Result<(), RouterError> {
    let sql = state.xid().map(|it| format!("XA ROLLBACK {}", literal(it)));
    let sql = sql.as_deref().unwrap_or(ROLLBACK);
    end_alone(worker, state, sql, TransactionEnd::Rollback).await
}

async fn end_alone(
    worker: &Worker,
    state: &mut State,
    sql: &str,
    how: TransactionEnd,
) -> Result<(), RouterError> {
    end(worker, state).await?;
    let mut request = step(sql, state)?;
    request.ends_transaction = Some(how);
    let done = internal::run(worker, state, &mut request).await;
    done.map(drop).map_err(internal::error_of)
}
