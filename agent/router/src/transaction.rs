//! A session's transaction, which may span replica sets. Every statement of a session passes through here to find its
//! connection.
//!
//! The first participant is the session's own connection: methods get its [`State`] as `own`. Each further replica set
//! has a participant here, with its own connection and server transaction. These are private to this module, and
//! only [`Transaction::commit`] commits them together.

mod branches;
mod characteristics;
mod commit;
mod crossing;
mod gates;
mod meanwhile;
mod moves;
mod named_locks;
mod notes;
mod opening;
pub mod parallel;
mod participants;
mod pending;
mod savepoints;
mod single_writer;
mod start;
mod sums;
pub mod together;
mod two_phases;
mod view;

use std::pin::pin;

use vt_interpreter::Lookups;
use vt_planner::sharding::{Isolation, Leftovers};
use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;
use vt_wire::scanner::Summary;

pub use self::branches::chosen_mode;
use self::characteristics::Characteristics;
pub use self::commit::Committer;
pub use self::crossing::{may_cross, target_of_diagnostics};
pub use self::gates::{Gate, WHOLE};
use self::moves::Moves;
pub use self::named_locks::concerns_lock;
pub use self::opening::Opening;
use self::participants::Participant;
use self::pending::Effect;
use self::start::{Start, Suspended};
pub use self::sums::Reading;
use self::view::View;
pub use self::view::{is_strict, sets_around};
use super::backend::sink::Sink;
use super::backend::{Failure, Request, Target, Worker, settle, single};
use super::state::variables::Mode;
use super::state::{Broken, State, Visibility};

/// The router's own COMMIT. A plain COMMIT would obey `completion_type`, and might begin another transaction.
pub const COMMIT: &str = "COMMIT AND NO CHAIN NO RELEASE";
pub const ROLLBACK: &str = "ROLLBACK AND NO CHAIN NO RELEASE";

#[derive(Default)]
pub struct Transaction {
    /// The transaction's connections other than the session's own, in the order in which they joined and will commit.
    others: Vec<Participant>,
    /// The index in `others` of the connection that answered last, for SHOW WARNINGS. `None`: the session's own.
    last: Option<usize>,
    /// Where the last statement was sent by its plan.
    last_target: Option<Target>,
    characteristics: Characteristics,
    /// What the running statement does to a pending SET TRANSACTION.
    effect: Effect,
    /// What is pending on the session's own connection may differ from `characteristics`.
    may_own_differ: bool,
    start: Start,
    view: View,
    /// The client's transaction, while a query runs in one of the router's instead.
    suspended: Option<Box<Suspended>>,
    /// The router began the transaction for one statement, without the client's knowledge.
    is_implicit: bool,
    /// The statement is run again if its snapshots differ.
    pub may_repeat: bool,
    /// It is run again if a commit that was excused turns out to concern it.
    pub may_excuse: bool,
    /// The replica set that the transaction has written to, with `transaction_mode = 'single'`.
    writer: Option<ReplicaSetName>,
    /// Counts the XA branches of the session, so that each has its own name.
    branches: u32,
    lookups: Lookups,
    /// Obsolete rows of lookup vindex tables, to be deleted after the commit.
    leftovers: Option<Box<Leftovers>>,
    /// The replica sets in which rows have changed shards, each with the counter to raise at the commit.
    pub moves: Moves,
    /// Holds the locks of GET_LOCK() that the session took while its own connection was at another replica set.
    lock_holder: Option<Box<State>>,
}

impl Transaction {
    /// Runs a request on the participant for its replica set. A new participant joins the transaction first.
    pub async fn run(
        &mut self,
        worker: &Worker,
        own: &mut State,
        sink: &mut Sink<'_>,
        request: &mut Request,
    ) -> Result<Summary, Failure> {
        if savepoints::needs_beginning(own, request) {
            Box::pin(self.begin_for_savepoint(worker, own, request)).await?;
        }
        let is_at_lock_holder = self.place_lock(worker, own, request)?;
        if request.target.is_none() && own.is_in_transaction() && !self.is_unused(own) {
            request.target = crossing::target_elsewhere(self, worker, own, request);
        }
        // An orphaned lookup row changes no result, so writes to lookup tables do not count as a second writer.
        let is_single = own.common.variables.transaction_mode == Some(Mode::Single)
            && self.lookups == Lookups::Outside;
        if is_single {
            self.check_writer(own, request)?;
        }
        let was_unused = self.before_request(own, request);
        if self.is_unused(own) && !is_at_lock_holder {
            Box::pin(self.move_unused(worker, own, request)).await?;
        }
        if request.begun.is_none() {
            pin!(Opening::before(
                self,
                worker,
                own,
                std::slice::from_ref(request)
            ))
            .await?;
        }
        // The rare paths are boxed, so that sessions at one replica set need no memory for them.
        let result = match self.participant_for(own, request) {
            _ if is_at_lock_holder => {
                Box::pin(self.run_at_lock_holder(worker, own, sink, request)).await
            }
            None => {
                if self.has_pending(own) {
                    Box::pin(self.before_request_with_pending(worker, own, request)).await?;
                }
                pin!(single::run(worker, own, sink, request)).await
            }
            Some(index) => Box::pin(self.run_at(index, worker, own, sink, request)).await,
        };
        if !self.others.is_empty() {
            let error = result.as_ref().ok().and_then(|it| it.error);
            Box::pin(self.spread_loss(worker, own, error)).await;
        }
        if is_single {
            self.note_writer(own, request);
        }
        let is_done = result.as_ref().is_ok_and(|it| it.error.is_none());
        if is_done && request.traits.contains(Traits::NEXT_TRANSACTION) {
            Box::pin(self.record_pending(own, request)).await;
        }
        self.note_start(worker, own, request, was_unused, is_done);
        result
    }

    /// Notes that a request is about to run. Returns whether no transaction has used a keyspace yet, for `note_start`.
    pub fn before_request(&mut self, own: &State, request: &Request) -> bool {
        if !own.is_in_transaction() {
            self.characteristics.follow_session(&own.common.settings);
        }
        self.last_target.clone_from(&request.target);
        !own.is_in_transaction() || self.is_unused(own)
    }

    /// Whether [`Self::run`] has nothing to do for a common statement on the session's own connection, apart from
    /// `before_request` and `note_start`.
    #[inline]
    #[must_use]
    pub fn is_plain(&self, own: &State) -> bool {
        !self.is_distributed()
            && self.lock_holder.is_none()
            && own.pins.locks.is_empty()
            && own.common.variables.transaction_mode != Some(Mode::Single)
            && !self.is_unused(own)
            && !self.has_pending(own)
    }

    /// False if the session's own connection can end the transaction, or set a savepoint, by itself.
    #[must_use]
    pub fn is_distributed(&self) -> bool {
        !self.others.is_empty() || self.leftovers.is_some() || !self.moves.is_empty()
    }

    /// Whether any participant has an open transaction. Without autocommit, the session's own connection may have none.
    #[must_use]
    pub fn has_open_part(&self, own: &State) -> bool {
        own.is_in_transaction() || self.others.iter().any(|it| it.state.is_in_transaction())
    }

    #[must_use]
    pub fn last_target(&self) -> Option<Target> {
        self.last_target.clone()
    }

    pub fn set_last_target(&mut self, target: Option<Target>) {
        self.last_target = target;
    }

    /// Whether the open or next transaction is sure to be at REPEATABLE READ.
    #[must_use]
    pub fn has_default_isolation(&self, own: &State) -> bool {
        let level = self
            .characteristics
            .session_level(&own.common.settings, own.is_in_transaction());
        level == b"REPEATABLE-READ" && !self.characteristics.is_chosen()
    }

    /// Whether a plain START TRANSACTION may begin a read-only transaction, because the session has asked for that.
    #[must_use]
    pub fn may_begin_read_only(&self, own: &State) -> bool {
        let settings = &own.common.settings;
        self.characteristics
            .allow_writes(settings, Some(false))
            .is_some()
    }

    /// Whether the client's isolation level is below REPEATABLE READ.
    #[must_use]
    pub fn is_below_repeatable_read(&self, own: &State) -> bool {
        self.isolation(own) == Isolation::ReadCommitted
    }

    /// Whether the client's isolation level is READ UNCOMMITTED.
    #[must_use]
    pub fn allows_dirty_reads(&self, own: &State) -> bool {
        (self.characteristics).allows_dirty_reads(&own.common.settings, own.is_in_transaction())
    }

    /// The level of the client's next statement. With autocommit, MySQL locks no plain read at SERIALIZABLE.
    #[must_use]
    pub fn isolation(&self, own: &State) -> Isolation {
        let is_open = own.is_in_transaction();
        let is_alone = self.is_implicit || own.is_autocommit() && !is_open;
        match self
            .characteristics
            .isolation(&own.common.settings, is_open)
        {
            Isolation::Serializable if is_alone => Isolation::RepeatableRead,
            level => level,
        }
    }

    /// Whether statements now run on the separate connections that read uncommitted rows ([`Lookups::Uncommitted`]).
    #[must_use]
    pub fn reads_uncommitted(&self) -> bool {
        self.lookups == Lookups::Uncommitted
    }

    #[must_use]
    pub fn is_implicit(&self) -> bool {
        self.is_implicit
    }

    /// Sets the new value, and returns the previous one so that the caller can restore it.
    pub fn set_implicit(&mut self, is_implicit: bool) -> bool {
        std::mem::replace(&mut self.is_implicit, is_implicit)
    }

    /// Sets the new value, and returns the previous one so that the caller can restore it.
    pub fn set_lookups(&mut self, lookups: Lookups) -> Lookups {
        std::mem::replace(&mut self.lookups, lookups)
    }

    pub fn leftovers(&mut self) -> &mut Leftovers {
        self.leftovers.get_or_insert_default()
    }

    /// Takes the obsolete lookup vindex rows that can be deleted after a commit.
    pub fn take_leftovers(&mut self, own: &State) -> Option<Box<Leftovers>> {
        if own.is_in_transaction() {
            // The committing statement began a new transaction, so the lookup rows are deleted after that one commits.
            self.leftovers.as_mut()?.commit();
            return None;
        }
        self.leftovers.take()
    }

    /// Between two commands: releases each participant that has no transaction and no warnings that the client may ask for.
    pub fn end_command(&mut self, worker: &Worker, own: &mut State) {
        self.tend_view(worker, own);
        if !own.is_in_transaction() && !own.pins.next_transaction {
            self.characteristics.forget_choice();
            self.may_own_differ = false;
            self.leftovers = None;
            self.moves = Moves::default();
        }
        if !self.others.is_empty() {
            self.release_idle(worker);
        }
    }

    /// Rolls back all participants but the first, by releasing their connections.
    pub fn release_others(&mut self, worker: &Worker) {
        for mut participant in self.others.drain(..) {
            settle::release(worker, &mut participant.state);
        }
        self.last = None;
        self.leftovers = None;
        self.moves = Moves::default();
    }

    /// Like `release_others`, but their locks are free when it returns. With `own`, that rolls back meanwhile.
    pub async fn roll_back_others(&mut self, worker: &Worker, own: Option<&mut State>) {
        let others = self.others.iter_mut().map(|it| &mut it.state);
        let open = own.into_iter().chain(others);
        let rollbacks = open.filter(|it| it.is_in_transaction()).map(|state| {
            Box::pin(async move {
                if branches::roll_back_alone(worker, state).await.is_err() {
                    settle::release(worker, state);
                }
            })
        });
        together::finish(rollbacks.collect(), false).await;
        self.release_others(worker);
    }

    /// Rolls back everywhere. The client gets the error for `reason` until it ends the transaction itself.
    pub fn abort(&mut self, worker: &Worker, own: &mut State, reason: Broken) {
        self.release_all(worker, own);
        own.end_transaction(reason);
    }

    /// Rolls back on all servers. As after a deadlock, only the running command gets an error; later ones run.
    pub fn roll_back_with_error(&mut self, worker: &Worker, own: &mut State) {
        self.abort(worker, own, Broken::TooLong { limit_ms: 0 });
        own.broken = None;
    }

    /// Rolls back everywhere, as MySQL does for the victim of a deadlock.
    pub async fn roll_back_victim(&mut self, worker: &Worker, own: &mut State) {
        own.stop_interrupts();
        self.roll_back_others(worker, None).await;
        if own.lease.is_some() && (own.is_in_transaction() || !own.is_autocommit()) {
            self.roll_back_first(worker, own).await;
        }
        self.end_view(worker, own);
    }

    /// Releases all connections of a session that ends or is reset, and with them its locks.
    pub fn close(&mut self, worker: &Worker, own: &mut State) {
        self.release_all(worker, own);
        if let Some(mut holder) = self.lock_holder.take() {
            settle::release(worker, &mut holder);
        }
    }

    fn release_all(&mut self, worker: &Worker, own: &mut State) {
        self.release_others(worker);
        self.start = Start::default();
        self.end_view(worker, own);
        settle::release(worker, own);
    }
}

/// Whether a request commits or rolls back, or may do so: SET autocommit commits only when it switches autocommit on.
#[must_use]
pub fn may_end(request: &Request) -> bool {
    let sets_autocommit =
        request.visibility == Visibility::Nothing && request.traits.intersects(Traits::MAY_COMMIT);
    sets_autocommit
        || request.traits.intersects(Traits::IMPLICIT_COMMIT)
        || request.ends_transaction.is_some()
}

/// The name of the replica set of the session's own connection, for error messages.
fn first_name(own: &State) -> String {
    let lease = own.lease.as_ref();
    lease.map_or_else(
        || "the first replica set".to_owned(),
        |it| it.place.replica_set.to_string(),
    )
}
