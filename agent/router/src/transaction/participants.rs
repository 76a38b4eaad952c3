//! A transaction's participants, which are its connections to replica sets other than the first: which participant
//! gets a statement, how it joins the transaction, and how losing one participant affects the others.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::SystemTime;

use vt_interpreter::Lookups;
use vt_proto::atomic_commit::{CommitId, Xid};
use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;
use vt_wire::ServerStatus;
use vt_wire::error_code::{self, ErrorCode};
use vt_wire::scanner::Summary;

use super::Transaction;
use super::branches::commit_alone;
use super::branches::run_step;
use super::pending::Effect;
use super::savepoints::ON_JOINING;
use super::together::finish;
use crate::backend::own_account::WITHOUT_INTERNAL_TABLE;
use crate::backend::sink::Sink;
use crate::backend::{Failure, PreparedUse, Request, Target, Worker, internal, settle, single};
use crate::error::RouterError;
use crate::state::{Joined, State, Xa};

/// Lookup vindex transactions use READ COMMITTED: with gap locks, two sessions inserting new values would deadlock.
const BEGIN_LOOKUPS: [&[u8]; 2] = [
    b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
    b"START TRANSACTION",
];

const BEGIN_UNCOMMITTED: [&[u8]; 2] = [
    b"SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED",
    b"START TRANSACTION",
];

#[derive(Default)]
pub(super) struct Joining {
    pub statements: Vec<Vec<u8>>,
    joined: Option<Joined>,
    /// The statements begin no transaction. They only pass on a SET TRANSACTION, for one statement under autocommit.
    is_for_one_statement: bool,
}

impl Joining {
    pub fn of(statements: Vec<Vec<u8>>) -> Self {
        Self {
            statements,
            ..Self::default()
        }
    }
}

pub(super) struct Participant {
    pub replica_set: Rc<ReplicaSetName>,
    /// The participant has its own transaction, apart from the client's: for consistent lookups or uncommitted reads.
    pub is_side_connection: bool,
    /// The connection only reads uncommitted rows ([`Lookups::Uncommitted`]), and has nothing to commit.
    pub reads_uncommitted: bool,
    pub state: State,
}

impl Transaction {
    /// The participant that runs a request. `None`: the session's own connection.
    pub(super) fn participant_for(&mut self, own: &State, request: &Request) -> Option<usize> {
        let last = self.last.take();
        let Some(target) = &request.target else {
            return last.filter(|_| request.traits.intersects(Traits::ASKS_BACK));
        };
        if self.uses_side_connection(own) {
            return Some(self.participant_at(own, target));
        }
        let is_it =
            |it: &Participant| it.replica_set == target.replica_set && !it.is_side_connection;
        let known = self.others.iter().position(is_it);
        if known.is_some_and(|index| self.others[index].state.is_in_transaction()) {
            return known;
        }
        let lease = own.lease.as_ref().filter(|_| own.is_bound())?;
        // Stay on the session's own connection in an XA transaction, or to read user variables: both exist only there.
        let is_elsewhere = lease.place.replica_set != *target.replica_set
            && own.pins.xa == Xa::None
            && !(own.pins.state && request.traits.intersects(Traits::READS_USER_VARIABLE));
        is_elsewhere.then(|| self.participant_at(own, target))
    }

    /// Whether lookup vindex statements use a separate connection. Never in an XA transaction: it stays on one server.
    fn uses_side_connection(&self, own: &State) -> bool {
        self.lookups != Lookups::Outside && own.is_in_transaction() && own.pins.xa == Xa::None
    }

    /// The index of the participant for `target`. Adds one if that replica set has none.
    pub(super) fn participant_at(&mut self, own: &State, target: &Target) -> usize {
        let is_side_connection = self.uses_side_connection(own);
        let waiting = self
            .view
            .standby
            .iter()
            .position(|it| it.replica_set == target.replica_set);
        if let Some(at) = waiting.filter(|_| !is_side_connection) {
            let mut participant = self.view.standby.swap_remove(at);
            if let Some(lease) = participant
                .state
                .lease
                .as_mut()
                .filter(|_| self.has_savepoints())
            {
                lease
                    .connection
                    .deferred
                    .statements
                    .extend(ON_JOINING.map(<[u8]>::to_vec));
            }
            self.others.push(participant);
        }
        let reads_uncommitted = is_side_connection && self.lookups == Lookups::Uncommitted;
        let is_it = |it: &Participant| {
            it.replica_set == target.replica_set
                && it.is_side_connection == is_side_connection
                && it.reads_uncommitted == reads_uncommitted
        };
        self.others.iter().position(is_it).unwrap_or_else(|| {
            let mut state = own.fork();
            state.waits_briefly = reads_uncommitted;
            self.others.push(Participant {
                replica_set: Rc::clone(&target.replica_set),
                is_side_connection,
                reads_uncommitted,
                state,
            });
            self.others.len() - 1
        })
    }

    /// The statements with which participant `index` joins the transaction, which began on the replica set `first`.
    pub(super) fn joining(
        &mut self,
        worker: &Worker,
        own: &State,
        (id, first): (CommitId, Option<&ReplicaSetName>),
        (index, target): (usize, Option<&Target>),
    ) -> Joining {
        if self.effect == Effect::Uses && self.has_pending(own) {
            self.may_own_differ = true;
            return Joining {
                statements: self.before_beginning(own),
                joined: None,
                is_for_one_statement: true,
            };
        }
        let participant = &self.others[index];
        // Without autocommit, any statement begins the transaction.
        let is_part = !participant.is_side_connection
            && !participant.state.is_in_transaction()
            && (own.is_in_transaction() || !own.is_autocommit());
        let both = first.zip(target).filter(|_| is_part);
        let joined =
            both.and_then(|(first, target)| self.role_at(worker, own, (id, first), target));
        let mut statements = match joined.as_ref().and_then(|it| it.xid.as_ref()) {
            Some(xid) => [
                self.before_beginning(own),
                self.start.statements_of_branch(xid),
            ]
            .concat(),
            None => self.plain_joining(own),
        };
        if !statements.is_empty() && self.has_savepoints() && !self.reads_uncommitted() {
            statements.extend(ON_JOINING.map(<[u8]>::to_vec));
        }
        Joining {
            statements,
            joined,
            is_for_one_statement: false,
        }
    }

    fn plain_joining(&self, own: &State) -> Vec<Vec<u8>> {
        match own.is_in_transaction() {
            false if own.is_autocommit() || !self.characteristics.is_chosen() => Vec::new(),
            false => self.beginning(own),
            true if !self.uses_side_connection(own) => self.beginning(own),
            true if self.lookups == Lookups::Uncommitted => {
                BEGIN_UNCOMMITTED.map(<[u8]>::to_vec).into()
            }
            true => {
                let access = self
                    .characteristics
                    .allow_writes(&own.common.settings, is_read_only(own));
                access
                    .into_iter()
                    .chain(BEGIN_LOOKUPS.map(<[u8]>::to_vec))
                    .collect()
            }
        }
    }

    fn before_beginning(&self, own: &State) -> Vec<Vec<u8>> {
        self.characteristics
            .statements(&own.common.settings, is_read_only(own))
    }

    /// The statements that begin a transaction as the client has begun its own.
    pub(super) fn beginning(&self, own: &State) -> Vec<Vec<u8>> {
        let begin: &[u8] = if own.status.contains(ServerStatus::IN_TRANSACTION_READONLY) {
            b"START TRANSACTION READ ONLY"
        } else {
            b"START TRANSACTION"
        };
        [self.before_beginning(own), self.start.statements(begin)].concat()
    }

    pub(super) async fn run_at(
        &mut self,
        index: usize,
        worker: &Worker,
        own: &mut State,
        sink: &mut Sink<'_>,
        request: &mut Request,
    ) -> Result<Summary, Failure> {
        // Commit the XA branch first: DDL implicitly commits an ordinary transaction, but MySQL refuses it in XA.
        let commits = request.traits.contains(Traits::IMPLICIT_COMMIT);
        let state = &mut self.others[index].state;
        if commits && state.is_in_transaction() && state.xid().is_some() {
            commit_alone(worker, state).await?;
        }
        let first = own
            .lease
            .as_ref()
            .filter(|_| !commits)
            .map(|it| &it.place.replica_set);
        let joining = if state.is_in_transaction() {
            Joining::default()
        } else {
            self.joining(
                worker,
                own,
                (self.commit_id(), first),
                (index, request.target.as_ref()),
            )
        };
        let state = &mut self.others[index].state;
        lend(own, state, request);
        let result = match join(worker, state, request.target.as_ref(), &joining).await {
            Ok(()) => single::run(worker, state, sink, request).await,
            Err(failure) => Err(failure),
        };
        own.statements.append(&mut state.statements);
        self.last = Some(index);
        // Count the statement for the session's own connection too, to mark that connection's ROW_COUNT() as stale.
        own.answered += 1;
        result
    }

    /// After a statement, rolls back on all servers if one lost its transaction. `error` is the statement's error.
    pub(super) async fn spread_loss(
        &mut self,
        worker: &Worker,
        own: &mut State,
        error: Option<ErrorCode>,
    ) {
        if let Some(broken) = self.others.iter_mut().find_map(|it| it.state.broken.take()) {
            settle::release(worker, own);
            own.end_transaction(broken);
        }
        if own.broken.is_some() {
            self.release_others(worker);
        } else if error == Some(error_code::LOCK_DEADLOCK) {
            self.roll_back_victim(worker, own).await;
        }
    }

    /// Commits a receipt on each READ UNCOMMITTED connection whose replica set has no write of this transaction. No
    /// replica acknowledges that for a primary that was replaced.
    pub async fn confirm_primaries(
        &mut self,
        worker: &Worker,
        own: &State,
    ) -> Result<(), RouterError> {
        let members = self.others.iter().filter(|it| !it.is_side_connection);
        let writers = members
            .map(|it| &it.state)
            .chain([own])
            .filter(|it| it.has_written);
        let written = Vec::from_iter(
            writers.filter_map(|it| Some(it.lease.as_ref()?.place.replica_set.clone())),
        );
        let unproven = self
            .others
            .iter_mut()
            .filter(|it| it.reads_uncommitted && !written.contains(&it.replica_set));
        let failure = RefCell::new(None);
        let steps = unproven.map(|participant| {
            let (state, failure) = (&mut participant.state, &failure);
            let set = &participant.replica_set;
            let decider = ReplicaSetName::clone(set);
            Box::pin(async move {
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                let id = CommitId::new(now.as_millis() as u64, rand::random());
                let receipt = Xid {
                    id,
                    number: 0,
                    decider,
                }
                .insert_receipt();
                let confirmed = match run_step(worker, state, &receipt).await {
                    // An agent of an earlier release may not have made the table yet.
                    Err(error) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => return,
                    Err(error) => Err(error),
                    Ok(_) => run_step(worker, state, "COMMIT AND NO CHAIN NO RELEASE").await,
                };
                if let Err(error) = confirmed {
                    // The client's own transaction is unharmed, whatever has become of the receipt.
                    state.broken = None;
                    *failure.borrow_mut() = Some(RouterError::KeyUnconfirmed {
                        replica_set: set.to_string(),
                        cause: error.code(),
                    });
                }
            })
        });
        finish(steps.collect(), false).await;
        failure.into_inner().map_or(Ok(()), Err)
    }

    /// Releases the READ UNCOMMITTED connections early, so that a long transaction does not hold extra connections.
    pub fn release_uncommitted(&mut self, worker: &Worker) {
        self.last = None;
        self.others.retain_mut(|participant| {
            if participant.reads_uncommitted {
                settle::release_after_reads(worker, &mut participant.state);
            }
            !participant.reads_uncommitted
        });
    }

    pub(super) fn release_idle(&mut self, worker: &Worker) {
        let last = self.last.take();
        for (index, mut participant) in std::mem::take(&mut self.others).into_iter().enumerate() {
            if last == Some(index) {
                self.last = Some(self.others.len());
            } else if !participant.state.is_in_transaction() {
                settle::release(worker, &mut participant.state);
                continue;
            }
            self.others.push(participant);
        }
    }
}

/// Whether the open transaction is read-only. `None` if no transaction is open.
fn is_read_only(own: &State) -> Option<bool> {
    let is_read_only = own.status.contains(ServerStatus::IN_TRANSACTION_READONLY);
    own.is_in_transaction().then_some(is_read_only)
}

/// Gives another connection the session's settings and the request's prepared statement, which the caller moves back.
pub(super) fn lend(own: &mut State, other: &mut State, request: &Request) {
    other.follow(own);
    let id = request.prepared.map(PreparedUse::id);
    let statement = id.and_then(|id| own.statements.remove_entry(&id));
    other.statements.extend(statement);
}

/// Begins the transaction, with the `joining` statements, at `target` unless one is open there.
pub(super) async fn join(
    worker: &Worker,
    state: &mut State,
    target: Option<&Target>,
    joining: &Joining,
) -> Result<(), Failure> {
    if state.is_in_transaction() {
        return Ok(());
    }
    (state.has_written, state.has_locked) = (false, false);
    state.joined = joining.joined.clone().map(Box::new);
    for sql in &joining.statements {
        let mut begin = internal::beginning(sql, state, target)?;
        begin.may_wait = !joining.is_for_one_statement;
        internal::run(worker, state, &mut begin).await?;
    }
    Ok(())
}
