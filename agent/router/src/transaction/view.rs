//! A transaction's view: the replica sets whose snapshots it may read, because they have the same atomic commits. This module
//! knows which those are and which must be added; `opening` adds them. `docs/internals/snapshots.md` explains both.

use std::rc::Rc;

use vt_agent_core::notes::Touches;
use vt_interpreter::Lookups;
use vt_planner::sharding::Isolation;
use vt_proto::atomic_commit::TransactionMode;
use vt_proto::key_history::keyspace_of;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::Traits;

use super::notes::Reads;
use super::participants::Participant;
use super::{Transaction, chosen_mode};
use crate::backend::route::find_set;
use crate::backend::{Request, Target, Worker, settle};
use crate::catalog::is_open;
use crate::overload::Class;
use crate::state::variables::Mode;
use crate::state::{Database, State, Xa};

#[derive(Default)]
pub(super) struct View {
    /// Empty until the first plain read.
    pub sets: Vec<Target>,
    /// Participants that have only opened their snapshot. They become part of the transaction when a statement needs them,
    /// so until then their loss harms nothing.
    pub standby: Vec<Participant>,
    /// How many of `sets` the first read needed, and the others that later reads did.
    first: usize,
    later: Vec<Target>,
    pub class: Option<Class>,
    /// Where a stored program has run before the first plain read. It may have opened a snapshot there.
    of_program: Option<Target>,
    /// The spares that are to be opened after the running statement.
    pub due: Vec<Target>,
    pub reads: Reads,
    /// Those of its first read and of the session. Empty unless it has opened several snapshots then.
    pub keyspaces: Touches,
}

/// The snapshots that must be opened and checked before a read.
pub(super) struct Wanted {
    pub needed: Vec<Target>,
    /// Those that later reads may need.
    pub spare: Vec<Target>,
}

pub(super) fn has_set(all: &[Target], target: &Target) -> bool {
    all.iter().any(|it| it.replica_set == target.replica_set)
}

/// Whether the session's reads of these keyspaces are to show whole transactions.
pub fn is_strict<'a>(
    snapshot: &RoutingSnapshot,
    own: &'a State,
    schemas: impl IntoIterator<Item = &'a str>,
) -> bool {
    let variables = &own.common.variables;
    !variables.tears_reads
        && (variables.transaction_mode == Some(Mode::Single)
            || chosen_mode(snapshot, own, schemas) != TransactionMode::Multi)
}

/// One target on each replica set that serves these schemas' keyspaces or the session's, and can commit atomically.
pub fn sets_around<'a>(
    worker: &Worker,
    own: &'a State,
    schemas: impl Iterator<Item = &'a str>,
) -> Vec<Target> {
    let (snapshot, mut all) = (worker.topology.load(), Vec::new());
    let keyspaces = schemas
        .chain([own.database_name()])
        .filter_map(|it| snapshot.keyspace(keyspace_of(it)));
    for shard in keyspaces.flat_map(|it| &it.shards) {
        if !all
            .iter()
            .any(|it: &Target| *it.replica_set == shard.replica_set)
            && snapshot.commits_atomically(&shard.replica_set)
        {
            all.extend(
                worker
                    .catalog
                    .home(worker.catalog.number(&shard.replica_set), &shard.schema),
            );
        }
    }
    all.retain(|it| is_open(&snapshot, it));
    all
}

fn target_of(worker: &Worker, own: &State, request: &Request) -> Option<Target> {
    let held = || own.lease_target().filter(|_| own.is_in_transaction());
    request.target.clone().or_else(held).or_else(|| {
        let snapshot = worker.topology.load();
        let (set, schema) = find_set(&snapshot, own, request).ok()?;
        Some(Target {
            replica_set: Rc::new(set.name.clone()),
            schema: schema?.into(),
        })
    })
}

impl View {
    /// Returns the replica sets of these requests that are not part of the view yet.
    #[inline]
    fn note_reads(&mut self, worker: &Worker, own: &State, requests: &[Request]) -> Vec<Target> {
        if self.sets.is_empty() && self.of_program.is_none() {
            self.reads.begin();
        }
        let mut needed = Vec::new();
        for request in requests {
            let Some(target) = target_of(worker, own, request) else {
                continue;
            };
            self.reads.add(&target, &request.reach);
            if !self.sets.is_empty()
                && !has_set(&self.sets[..self.first.min(self.sets.len())], &target)
                && !has_set(&self.later, &target)
            {
                self.later.push(target.clone());
            }
            if !has_set(&self.sets, &target) && !has_set(&needed, &target) {
                needed.push(target);
            }
        }
        needed
    }
}

impl Transaction {
    /// Whether a request can run without a check of snapshots. If so, its replica set is part of the view from now on.
    #[inline]
    pub fn may_read_at_once(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &Request,
    ) -> bool {
        !may_read_view(own, request)
            || !request.traits.intersects(Traits::LOCKING_READ)
                && self
                    .wanted_for(worker, own, std::slice::from_ref(request))
                    .is_none()
    }

    pub(super) fn wanted_for(
        &mut self,
        worker: &Worker,
        own: &mut State,
        requests: &[Request],
    ) -> Option<Wanted> {
        self.tend_view(worker, own);
        if !requests.iter().any(|it| may_read_view(own, it))
            || self.lookups != Lookups::Outside
            || own.pins.xa != Xa::None
            || self.isolation(own) != Isolation::RepeatableRead
        {
            return None;
        }
        let view = &mut self.view;
        let mut needed = view.note_reads(worker, own, requests);
        let mut spare = Vec::new();
        if needed.is_empty() {
            let is_torn =
                view.reads.has_excused() && view.reads.is_torn(&worker.topology.load().cluster_id);
            return is_torn.then_some(Wanted { needed, spare });
        }
        if view.sets.is_empty() {
            // A program may only write, so it opens no other snapshot unless there is one to agree with.
            let earlier = view.of_program.clone().filter(|it| !has_set(&needed, it));
            if earlier.is_none() && !requests.iter().any(|it| it.reads_snapshot) {
                (view.of_program, own.has_view) = (needed.pop(), true);
                return None;
            }
            needed.extend(earlier);
            (view.class, view.first) = (own.work.class(), needed.len());
            spare = spare_sets(worker, own, (view.class, requests), &needed);
        }
        // A locking read of one replica set opens its snapshot only after it has waited for its locks, so the others follow it.
        if view.sets.is_empty()
            && needed.len() == 1
            && requests
                .iter()
                .any(|it| it.traits.intersects(Traits::LOCKING_READ))
        {
            let is_checked = is_strict(&worker.topology.load(), own, [&*needed[0].schema]);
            view.due = Vec::from_iter(spare.drain(..).filter(|_| is_checked));
        }
        let is_alone = view.sets.len() + needed.len() + spare.len() == 1;
        if !is_alone {
            let (snapshot, schemas) = (worker.topology.load(), needed.iter().map(|it| &*it.schema));
            let all = view.sets.iter().chain(&needed).chain(&spare);
            if all
                .filter(|it| snapshot.commits_atomically(&it.replica_set))
                .count()
                > 1
                && is_strict(&snapshot, own, schemas)
            {
                return Some(Wanted { needed, spare });
            }
        }
        view.sets.extend(needed);
        own.has_view = true;
        None
    }

    #[inline]
    #[must_use]
    pub fn has_due_snapshots(&self) -> bool {
        !self.view.due.is_empty()
    }

    /// Ends the view of a transaction that is over, and gives up the snapshots that were lost before they were needed.
    #[inline]
    pub(super) fn tend_view(&mut self, worker: &Worker, own: &mut State) {
        if self.view.sets.is_empty() && self.view.of_program.is_none() {
            return;
        }
        // Without autocommit, the session's own connection may have no part.
        if !(own.has_view && own.is_in_transaction())
            && !self.others.iter().any(|it| it.state.is_in_transaction())
        {
            return self.end_view(worker, own);
        }
        let is_lost = |it: &mut Participant| {
            let lease = it.state.lease.as_mut();
            lease.is_none_or(|it| {
                it.connection.channel.is_disturbed()
                    || it.place.is_primary() && it.place.is_replaced(&worker.topology.load())
            })
        };
        for mut lost in self.view.standby.extract_if(.., is_lost) {
            self.view
                .sets
                .retain(|it| it.replica_set != lost.replica_set);
            settle::release(worker, &mut lost.state);
        }
    }

    pub(super) fn end_view(&mut self, worker: &Worker, own: &mut State) {
        let view = &mut self.view;
        for mut participant in view.standby.drain(..) {
            settle::release(worker, &mut participant.state);
        }
        if let Some(class) = view.class.take() {
            let was_checked = view.keyspaces.iter().next().is_some();
            let has_left = || !view.reads.widened(1).all(|it| view.keyspaces.covers(it));
            worker
                .habits
                .note(class, &view.later, was_checked.then(has_left));
        }
        view.keyspaces.clear();
        view.sets.clear();
        view.later.clear();
        view.due.clear();
        (view.first, view.of_program, own.has_view) = (0, None, false);
        if std::mem::take(&mut own.common.prefers_primaries) {
            own.forget_places();
        }
    }
}

#[inline]
fn may_read_view(own: &State, request: &Request) -> bool {
    let runs_program = request
        .traits
        .intersects(Traits::PROCEDURE | Traits::STORED_FUNCTION);
    (request.reads_snapshot || request.runs_program || runs_program)
        && (own.is_in_transaction() || !own.is_autocommit())
}

/// The replica sets whose snapshots are opened with the first, because they could not be had later.
fn spare_sets(
    worker: &Worker,
    own: &State,
    (class, requests): (Option<Class>, &[Request]),
    needed: &[Target],
) -> Vec<Target> {
    let is_chosen = matches!(own.database(), Some(Database::Shard { .. }));
    let Some(known) = worker
        .habits
        .sets_unless_trusted(class)
        .filter(|_| !is_chosen)
    else {
        return Vec::new();
    };
    let named = requests
        .iter()
        .flat_map(|it| &it.schemas)
        .map(String::as_str);
    let schemas = named.chain(needed.iter().chain(&known).map(|it| &*it.schema));
    let mut all = sets_around(worker, own, schemas);
    all.retain(|it| !has_set(needed, it));
    all
}
