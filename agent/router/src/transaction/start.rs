//! Records how the open transaction was started, so that it can be started the same way on another replica set.
//!
//! A session without a database starts its transaction on any replica set: mysqldump selects its database only
//! afterwards. The transaction is empty until it uses a keyspace, so it moves to the replica set of the first statement
//! that needs one.

use vt_proto::atomic_commit::Xid;
use vt_proto::ids::ReplicaSetName;
use vt_sql::{Kind, Traits, classify};

use super::Transaction;
use vt_wire::ServerStatus;

use super::branches::{literal, open_snapshot};
use super::characteristics::Characteristics;
use crate::backend::route::{find_set, needs_keyspace};
use crate::backend::{Failure, Request, Target, Worker, internal, settle};
use crate::state::{Broken, State, Xa};

/// A transaction with more savepoints is not moved.
const SAVEPOINTS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Start {
    /// The transaction began WITH CONSISTENT SNAPSHOT.
    pub(super) has_snapshot: bool,
    /// Participants join without a snapshot for now, because the router is about to open all snapshots together.
    opens_later: bool,
    /// Whether the client has set a savepoint.
    pub(super) has_savepoints: bool,
    /// The name and SQL of each savepoint that was set before the transaction used a table, oldest first.
    savepoints: Vec<(Vec<u8>, Vec<u8>)>,
    /// The value of `State::answered` when the transaction was last known to have used no keyspace.
    unused_at: Option<u64>,
    /// The value of `State::answered` right after BEGIN, or after the savepoints that directly followed it.
    begun_at: Option<u64>,
}

impl Start {
    /// The statements that start the transaction at one more server; `begin` is START TRANSACTION with its access mode.
    pub(super) fn statements(&self, begin: &[u8]) -> Vec<Vec<u8>> {
        let snapshot: &[u8] = match (
            self.has_snapshot && !self.opens_later,
            begin.ends_with(b"ONLY"),
        ) {
            (false, _) => b"",
            (true, false) => b" WITH CONSISTENT SNAPSHOT",
            (true, true) => b", WITH CONSISTENT SNAPSHOT",
        };
        vec![[begin, snapshot].concat()]
    }

    /// The statements that start an XA branch of the transaction. XA START opens no snapshot, so a read does.
    pub(super) fn statements_of_branch(&self, xid: &Xid) -> Vec<Vec<u8>> {
        let mut all = vec![format!("XA START {}", literal(xid)).into_bytes()];
        all.extend((self.has_snapshot && !self.opens_later).then(|| open_snapshot().into_bytes()));
        all
    }

    /// Whether a ROLLBACK TO this savepoint goes back to before the first use of a table. MySQL then gives up all locks
    /// and the snapshot.
    pub(super) fn is_before_all(&self, name: &[u8]) -> bool {
        let mut early = self.savepoints.iter();
        !self.has_snapshot && early.any(|it| it.0.eq_ignore_ascii_case(name))
    }

    /// Records that the router has opened consistent snapshots for a transaction that it began without them.
    pub(super) fn note_snapshot(&mut self) {
        (self.has_snapshot, self.opens_later) = (true, false);
    }

    /// Records a successful statement. False if it may have done something that cannot be replayed on another server.
    fn follow(&mut self, kind: &Kind, sql: &[u8], is_early: bool) -> bool {
        let name = match kind {
            Kind::Begin(begin) => {
                *self = Self::default();
                self.has_snapshot = begin.consistent_snapshot;
                return true;
            }
            Kind::Savepoint { name }
            | Kind::RollbackToSavepoint { name }
            | Kind::ReleaseSavepoint { name } => name.name_of(sql).to_ascii_lowercase(),
            other => {
                return matches!(
                    other,
                    Kind::Set(_) | Kind::SetTransaction { .. } | Kind::UnlockTables
                );
            }
        };
        let at = self.savepoints.iter().position(|it| it.0 == name);
        match (kind, at) {
            (Kind::Savepoint { .. }, _) => {
                self.savepoints.retain(|it| it.0 != name);
                self.savepoints
                    .extend(is_early.then(|| (name, sql.to_vec())));
            }
            (Kind::RollbackToSavepoint { .. }, Some(at)) => self.savepoints.truncate(at + 1),
            (_, Some(at)) => self.savepoints.truncate(at),
            (_, None) => {}
        }
        if self.savepoints.len() > SAVEPOINTS_MAX {
            self.savepoints.clear();
            return false;
        }
        true
    }
}

/// The statements that begin an empty transaction once more, and their server.
pub struct Restart {
    statements: Vec<Vec<u8>>,
    target: Option<Target>,
}

/// A READ COMMITTED transaction that has locked nothing, and so loses nothing if it ends and begins again.
pub(super) struct Suspended {
    restart: Restart,
    characteristics: Characteristics,
    status: ServerStatus,
}

impl Transaction {
    /// Ends the client's transaction until [`Self::resume`], if it has no snapshot and holds nothing. False if it does.
    pub async fn suspend(&mut self, worker: &Worker, own: &mut State) -> bool {
        let holds = |it: &State| it.has_written || it.has_locked;
        if self.start.has_savepoints
            || own.pins.has_table_locks
            || own.pins.xa != Xa::None
            || holds(own)
            || self.others.iter().any(|it| holds(&it.state))
        {
            return false;
        }
        // Without autocommit the query begins the transaction, which uses up a SET TRANSACTION.
        let statements = self.beginning(own);
        let suspended = Suspended {
            restart: Restart {
                statements,
                target: own.lease_target(),
            },
            characteristics: self.characteristics.clone(),
            status: own.status.with(ServerStatus::IN_TRANSACTION),
        };
        self.roll_back_others(worker, Some(own)).await;
        self.suspended = Some(Box::new(suspended));
        true
    }

    pub async fn resume(&mut self, worker: &Worker, own: &mut State) {
        let Some(suspended) = self.suspended.take() else {
            return;
        };
        self.characteristics = suspended.characteristics;
        if self
            .begin_again(worker, own, &suspended.restart)
            .await
            .is_err()
        {
            let replica_set = super::first_name(own);
            self.abort(worker, own, Broken::Replaced { replica_set });
        }
    }

    /// The status that the client is to see, who knows nothing of the router's own transactions.
    #[must_use]
    pub fn status_for_client(&self, own: &State) -> ServerStatus {
        match &self.suspended {
            Some(suspended) => suspended.status,
            None if self.is_implicit => own
                .status
                .without(ServerStatus::IN_TRANSACTION.with(ServerStatus::IN_TRANSACTION_READONLY)),
            None => own.status,
        }
    }

    /// The statements that bring a transaction that has used no keyspace to where it is.
    fn beginning_again(&self, own: &State) -> Vec<Vec<u8>> {
        let savepoints = self.start.savepoints.iter().map(|it| it.1.clone());
        self.beginning(own).into_iter().chain(savepoints).collect()
    }

    /// Whether a transaction is open that has used no keyspace yet.
    pub(super) fn is_unused(&self, own: &State) -> bool {
        self.start.unused_at == Some(own.answered)
            && own.is_in_transaction()
            && self.others.is_empty()
    }

    /// Whether the transaction began WITH CONSISTENT SNAPSHOT without a keyspace, and has used none yet.
    #[must_use]
    pub fn has_unused_snapshot(&self, own: &State) -> bool {
        self.start.has_snapshot && self.is_unused(own)
    }

    /// Restarts a transaction that has used no keyspace, without a snapshot; at `target` unless the session is pinned.
    pub async fn restart_unused(
        &mut self,
        worker: &Worker,
        own: &mut State,
        target: Option<Target>,
    ) -> Result<(), Failure> {
        self.start.opens_later = true;
        let beginning = self.beginning_again(own);
        self.roll_back_first(worker, own).await;
        let target = if own.is_bound() {
            own.lease_target()
        } else {
            target
        };
        for sql in &beginning {
            internal::run_at(worker, own, sql, target.clone()).await?;
        }
        Ok(())
    }

    /// Whether nothing but savepoints had followed BEGIN when `State::answered` had this value.
    fn has_only_begun(&self, answered: u64) -> bool {
        self.start.begun_at == Some(answered) && self.others.is_empty()
    }

    /// How to bring the session back to where it is now, after a rollback. `None` if a rollback would lose anything.
    pub fn restart(&self, own: &State) -> Option<Restart> {
        let statements = if self.has_open_part(own) {
            let is_empty = self.has_only_begun(own.answered)
                && !(self.start.has_snapshot || self.start.has_savepoints);
            is_empty.then(|| self.beginning(own))?
        } else {
            (!self.characteristics.is_chosen()).then(Vec::new)?
        };
        let target = own.lease_target().filter(|_| !statements.is_empty());
        Some(Restart { statements, target })
    }

    /// Call after the rollback. START TRANSACTION would commit whatever is still open.
    pub async fn begin_again(
        &mut self,
        worker: &Worker,
        own: &mut State,
        restart: &Restart,
    ) -> Result<(), Failure> {
        for sql in &restart.statements {
            internal::run_at(worker, own, sql, restart.target.clone()).await?;
            self.start.begun_at = Some(own.answered);
        }
        Ok(())
    }

    /// Whether queries may read a snapshot that an earlier statement of the client has started.
    #[must_use]
    pub fn may_have_snapshot(&self, own: &State) -> bool {
        let is_new = self.has_only_begun(own.answered) && !self.start.has_snapshot;
        own.is_in_transaction()
            && !(self.is_implicit || is_new || self.is_below_repeatable_read(own))
    }

    /// Whether the open transaction could not see the rows that have arrived at this replica set since it began.
    #[must_use]
    pub fn may_miss_rows_at(&self, own: &State, set: &ReplicaSetName) -> bool {
        let is_own_there = own
            .lease
            .as_ref()
            .is_some_and(|it| it.place.replica_set == *set);
        let others = self.others.iter().chain(&self.view.standby);
        let mut others = others.filter(|it| it.state.is_in_transaction());
        self.start.has_snapshot
            || is_own_there && self.may_have_snapshot(own)
            || others.any(|it| *it.replica_set == *set)
    }

    /// Records after each request how the transaction began. `was_unused`: no keyspace had been used in it before.
    pub fn note_start(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &Request,
        was_unused: bool,
        is_done: bool,
    ) {
        self.tend_view(worker, own);
        if !own.is_in_transaction() {
            if self.start.has_snapshot
                || self.start.unused_at.is_some()
                || self.start.has_savepoints
            {
                self.start = Start::default();
            }
            return;
        }
        let may_begin = request.traits.intersects(Traits::IMPLICIT_COMMIT);
        let is_clients_savepoint = request.savepoint.is_some() && !request.may_wait;
        let is_early = is_clients_savepoint && self.has_only_begun(own.answered.wrapping_sub(1));
        if is_early {
            self.start.begun_at = Some(own.answered);
        }
        let keeps_savepoint = is_early || is_clients_savepoint && !self.start.savepoints.is_empty();
        let (mut is_unused, mut is_harmless) = (was_unused, request.is_read_only);
        if is_done
            && (may_begin || keeps_savepoint || was_unused && !is_harmless)
            && let Some(sql) = request.short_sql(own.common.capabilities)
        {
            let statement = classify(sql, &own.common.lex);
            if statement.rest.is_none() {
                is_harmless |= self
                    .start
                    .follow(&statement.kind, sql, was_unused || is_early);
                if matches!(statement.kind, Kind::Begin(_)) {
                    (is_unused, self.start.begun_at) = (true, Some(own.answered));
                }
            }
        }
        is_unused = is_unused
            && is_harmless
            && (request.is_detour || !needs_keyspace(&worker.topology.load(), own, request));
        self.start.unused_at = is_unused.then_some(own.answered);
        self.start.has_savepoints |= request.savepoint.is_some();
    }

    /// Moves a transaction that has not used any keyspace yet to the replica set that the request needs.
    pub(super) async fn move_unused(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &Request,
    ) -> Result<(), Failure> {
        if !must_move(worker, own, request) {
            return Ok(());
        }
        // Get the statements that begin the client's own transaction, even if this request is a vindex lookup.
        let beginning = self.beginning_again(own);
        let mut moved = own.fork();
        for sql in &beginning {
            if let Err(failure) = run_beside(worker, &mut moved, sql, request).await {
                settle::release(worker, &mut moved);
                return Err(failure);
            }
        }
        settle::release(worker, own);
        own.lease = moved.lease.take();
        if let Some(lease) = &mut own.lease {
            lease.connection.answered = 0;
        }
        own.pins.diagnostics = false;
        own.may_have_ended = false;
        Ok(())
    }
}

/// Whether a still empty transaction must move to another server for this request. Session state or cursors prevent it.
fn must_move(worker: &Worker, state: &State, request: &Request) -> bool {
    let snapshot = worker.topology.load();
    let kept_for = state.kept_for();
    let ends_here = request.only_ends && request.target.is_none();
    if kept_for.state || kept_for.cursor || ends_here {
        return false;
    }
    match (&state.lease, find_set(&snapshot, state, request)) {
        (Some(lease), Ok((set, _))) => set.name != lease.place.replica_set,
        _ => false,
    }
}

/// Runs an internal statement on the server that `request` will go to.
async fn run_beside(
    worker: &Worker,
    state: &mut State,
    sql: &[u8],
    request: &Request,
) -> Result<(), Failure> {
    let mut beside = internal::request(sql, state)?;
    beside.target.clone_from(&request.target);
    beside.schemas.clone_from(&request.schemas);
    internal::run(worker, state, &mut beside).await.map(drop)
}

#[cfg(test)]
mod tests {
    use vt_sql::LexOptions;

    use super::*;

    fn follow(start: &mut Start, sql: &str) -> bool {
        let statement = classify(sql.as_bytes(), &LexOptions::default());
        start.follow(&statement.kind, sql.as_bytes(), true)
    }

    #[test]
    fn a_transaction_extended_to_another_server_repeats_its_snapshot_option_and_savepoints() {
        let mut start = Start::default();
        for sql in [
            "START TRANSACTION /*!40100 WITH CONSISTENT SNAPSHOT */",
            "UNLOCK TABLES",
            "SAVEPOINT a",
            "SAVEPOINT b",
            "SAVEPOINT `A`",
            "SAVEPOINT c",
            "ROLLBACK TO SAVEPOINT a",
            "SAVEPOINT d",
            "RELEASE SAVEPOINT d",
        ] {
            assert!(follow(&mut start, sql), "{sql}");
        }
        assert_eq!(
            start.statements(b"START TRANSACTION READ ONLY").join(&b';'),
            b"START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT"
        );
        let kept = Vec::from_iter(start.savepoints.iter().map(|it| &it.1[..]));
        assert_eq!(kept.join(&b';'), b"SAVEPOINT b;SAVEPOINT `A`");
        assert!(!follow(&mut start, "DELETE FROM t"));
        assert!(follow(&mut start, "BEGIN"));
        let plain = start.statements(b"START TRANSACTION");
        assert_eq!(plain.join(&b';'), b"START TRANSACTION");
    }

    #[test]
    fn the_number_of_remembered_savepoints_is_limited() {
        let mut start = Start::default();
        let kept = (0..=SAVEPOINTS_MAX).map(|it| follow(&mut start, &format!("SAVEPOINT s{it}")));
        assert_eq!(kept.filter(|it| *it).count(), SAVEPOINTS_MAX);
        assert!(start.savepoints.is_empty());
    }
}
