//! Computes the routing table from records and health, and decides when to publish it.
//!
//! Only the parts that may have changed are recomputed; the rest is shared with the previous
//! snapshot.

mod arrivals;
pub(crate) mod keyspace;
mod sequences;
mod urgency;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use vt_proto::{
    epoch::Revision,
    ids::{KeyspaceName, ReplicaSetName, UserName},
    query_rule::QueryRule,
    report::MysqldState,
    routing::{
        ReplicaRoute, ReplicaSetRoute, RoutingDelta, RoutingSnapshot, RoutingUpdate,
        RoutingVersion, ServingState,
    },
    topology::{CellPolicy, Phase, ReplicaSet, Tablet},
    wire::{AtomicCommits, BusyTablet, ServerLoad},
};

use self::keyspace::keyspace;
use self::urgency::{Urgency, urgency};
use crate::{
    event::Now,
    health::Health,
    log::{records::RecordKey, set_members::SetMembers, state::State},
};

/// The minimum time between two snapshots whose differences are not urgent for routers.
pub const LAG_INTERVAL_MS: u64 = 200;

/// Each update costs every router a message, and a copy of the list of replica sets. So when many sets change, as after
/// the loss of a cell, updates are a millisecond apart for every so many sets of the cluster.
const SETS_PER_PAUSE_MS: u64 = 10;
/// So many updates may follow each other without that pause, which is enough for one failover.
const BURST: u64 = 6;

/// With more changed tables than this, rebuilding a keyspace's route is cheaper than searching it for each table.
const SEARCHED_TABLES_MAX: usize = 64;

#[derive(Clone, Copy)]
pub struct Sources<'a> {
    pub state: &'a State,
    pub members: &'a SetMembers,
    pub health: &'a Health,
    pub now: Now,
}

/// Computes the current routing snapshot from scratch.
pub fn snapshot(sources: Sources<'_>) -> RoutingSnapshot {
    let state = sources.state;
    let keyspaces = state.keyspaces.keys();
    let replica_sets = state.replica_sets.values();
    RoutingSnapshot {
        cluster_id: state.cluster_id.clone(),
        version: RoutingVersion {
            revision: Revision(state.applied),
            health: 0,
        },
        keyspaces: keyspaces
            .map(|name| Arc::new(keyspace(state, name)))
            .collect(),
        replica_sets: replica_sets
            .map(|set| Arc::new(replica_set(sources, None, &set.value)))
            .collect(),
        users: state
            .users
            .values()
            .map(|user| Arc::new(user.value.clone()))
            .collect(),
        revoked: revoked(state),
        query_rules: query_rules(state),
        cell_policies: cell_policies(state),
    }
}

/// The ids of revoked certificates. Console links are left out, because only coordinators check them.
fn revoked(state: &State) -> Arc<[String]> {
    let certificates = state.revocations.values().filter(|it| !it.value.is_link());
    certificates.map(|it| it.value.id.to_string()).collect()
}

fn query_rules(state: &State) -> Arc<[QueryRule]> {
    let rules = state.query_rules.values();
    rules.map(|it| it.value.clone()).collect()
}

fn cell_policies(state: &State) -> Arc<[CellPolicy]> {
    let policies = state.cell_policies.values();
    policies.map(|it| it.value.clone()).collect()
}

/// Adds the lists that are always sent whole, if they have changed.
fn find_lists(state: &State, last: &RoutingSnapshot, delta: &mut RoutingDelta) {
    delta.revoked = Some(revoked(state)).filter(|it| *it != last.revoked);
    delta.query_rules = Some(query_rules(state)).filter(|it| *it != last.query_rules);
    delta.cell_policies = Some(cell_policies(state)).filter(|it| *it != last.cell_policies);
}

/// A replica set's route. `before` is the previous leader's, used for tablets that have not reported to this one yet.
fn replica_set(
    sources: Sources<'_>,
    before: Option<&ReplicaSetRoute>,
    record: &ReplicaSet,
) -> ReplicaSetRoute {
    let tablet = |alias| sources.state.tablets.get(alias).map(|tablet| &tablet.value);
    let primary = record.primary.as_ref().and_then(tablet);
    let incomplete = arrivals::incomplete(sources, &record.name);
    let replicas = sources
        .members
        .of_set(&record.name)
        .filter(|alias| Some(*alias) != record.primary.as_ref())
        .filter_map(tablet)
        .map(|tablet| replica(sources, before, tablet))
        .map(|it| ReplicaRoute {
            healthy: it.healthy
                && !incomplete.contains(&&it.alias)
                && !record.stranded.contains(&it.alias),
            ..it
        })
        .collect();
    ReplicaSetRoute {
        name: record.name.clone(),
        epoch: record.epoch,
        state: serving(sources.health, record),
        primary: primary.map(|tablet| (tablet.alias.clone(), tablet.mysql.clone())),
        replicas,
        candidate: match &record.phase {
            Phase::Switching {
                candidate,
                holds: false,
            } => Some(candidate.clone()),
            _ => None,
        },
        lineage: lineage(sources.state, record),
        atomic_commits: atomic_commits(sources, None, record),
        busy: busy(sources, record),
    }
}

fn busy(sources: Sources<'_>, record: &ReplicaSet) -> Vec<BusyTablet> {
    let busy = |alias| {
        let load = sources.health.service(alias)?.load;
        (load != ServerLoad::Normal).then(|| BusyTablet {
            alias: alias.to_string(),
            load: load.into(),
        })
    };
    sources
        .members
        .of_set(&record.name)
        .filter_map(busy)
        .collect()
}

/// The set's support for atomic commits. Once `Ready`, it stays so during failures, unless an outdated agent reports.
fn atomic_commits(
    sources: Sources<'_>,
    before: Option<&ReplicaSetRoute>,
    record: &ReplicaSet,
) -> AtomicCommits {
    let of = |alias| Some(sources.health.get(alias)?.report.atomic_commits);
    let mut heard = sources.members.of_set(&record.name).filter_map(of);
    if heard.any(|it| it == AtomicCommits::Unsupported) {
        return AtomicCommits::Unsupported;
    }
    match record.primary.as_ref().and_then(of) {
        Some(AtomicCommits::Ready) => AtomicCommits::Ready,
        _ => before.map_or(AtomicCommits::Unknown, |it| it.atomic_commits),
    }
}

/// The set's backup lineage. After an accepted data loss it rises with the next primary, whatever the backup policy says.
fn lineage(state: &State, record: &ReplicaSet) -> u64 {
    let of_backups = match state.backup_policies.get(&record.name) {
        Some(policy) if policy.value.is_left_by(record.epoch) => record.epoch.0,
        Some(policy) => policy.value.lineage,
        None => 0,
    };
    let of_deletion = record.lossy_epoch.min(record.epoch);
    of_backups.max(record.forced_epoch.max(of_deletion).0)
}

/// A set serves when stable, and serves slowly in a switchover until writes are held, unless its primary's mysqld is
/// known to be down. A primary that has not reported yet counts as serving, so losing coordinators stops no query.
fn serving(health: &Health, record: &ReplicaSet) -> ServingState {
    let known_down = record
        .primary
        .as_ref()
        .and_then(|primary| health.get(primary))
        .is_some_and(|tablet| {
            matches!(
                tablet.report.mysqld,
                MysqldState::Exited { .. } | MysqldState::Held { .. }
            )
        });
    match &record.phase {
        Phase::Stable if !known_down => ServingState::Serving,
        Phase::Switching { holds: false, .. } if !known_down => ServingState::Slowed,
        _ => ServingState::Moving,
    }
}

fn replica(
    sources: Sources<'_>,
    before: Option<&ReplicaSetRoute>,
    tablet: &Tablet,
) -> ReplicaRoute {
    let health = sources.health;
    if health.get(&tablet.alias).is_none()
        && let Some(before) = before
            .and_then(|set| set.replicas.iter().find(|r| r.alias == tablet.alias))
            .filter(|before| before.mysql == tablet.mysql && before.kind == tablet.kind)
    {
        return before.clone();
    }
    let service = health.service(&tablet.alias);
    ReplicaRoute {
        alias: tablet.alias.clone(),
        kind: tablet.kind,
        mysql: tablet.mysql.clone(),
        healthy: service.is_some_and(|service| service.replicates),
        lag_ms: service.and_then(|service| service.lag_ms),
        has_differing_rows: service.is_some_and(|service| service.has_differing_rows),
    }
}

/// Decides when routing updates are published, and gives them their versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publisher {
    /// The snapshot that routers have: published by this member or, on a follower, relayed from the leader.
    last: Option<Arc<RoutingSnapshot>>,
    /// Since when this member has been publishing. None on a follower.
    since_ms: Option<u64>,
    /// The next update recomputes everything, and is published even if nothing has changed.
    all: bool,
    /// If true, tablets that have not reported yet keep the routing state that the previous leader published.
    trusting: bool,
    sets: BTreeSet<ReplicaSetName>,
    /// The replica sets with unpublished changes that are not urgent.
    waiting: BTreeSet<ReplicaSetName>,
    keyspaces: BTreeSet<KeyspaceName>,
    /// Tables whose vschema has changed: other keyspaces may use them as sequences.
    tables: BTreeSet<String>,
    users: BTreeSet<UserName>,
    has_new_lists: bool,
    published_ms: u64,
    /// When the pauses for all updates so far would be over.
    paid_up_ms: u64,
}

impl Publisher {
    /// The snapshot that was last published or relayed.
    pub fn last(&self) -> Option<&Arc<RoutingSnapshot>> {
        self.last.as_ref()
    }

    /// On a follower, stores the snapshot that the leader has published, unless a newer one is known.
    pub fn relayed(&mut self, snapshot: Arc<RoutingSnapshot>) {
        let known = |last: &Arc<RoutingSnapshot>| snapshot.version <= last.version;
        if self.since_ms.is_none() && !self.last.as_ref().is_some_and(known) {
            self.last = Some(snapshot);
        }
    }

    /// Starts publishing. A log entry of this leader's term is applied, so new routing versions exceed all old ones.
    pub fn start(&mut self, now: Now) {
        *self = Self {
            last: self.last.take(),
            since_ms: Some(now.monotonic_ms),
            all: true,
            trusting: true,
            ..Self::default()
        };
    }

    pub fn is_started(&self) -> bool {
        self.since_ms.is_some()
    }

    /// Stops publishing. The last snapshot is kept as the base for the next leader's updates.
    pub fn stop(&mut self) {
        *self = Self {
            last: self.last.take(),
            ..Self::default()
        };
    }

    /// Notes that this replica set's route may have changed.
    pub fn set_changed(&mut self, set: &ReplicaSetName) {
        if self.is_started() && !self.sets.contains(set) {
            self.sets.insert(set.clone());
        }
    }

    pub fn keyspace_changed(&mut self, keyspace: &KeyspaceName) {
        if self.is_started() {
            self.keyspaces.insert(keyspace.clone());
        }
    }

    /// Notes that a record has changed. Its effects on replica sets are reported through [`Self::set_changed`].
    pub fn record_changed(&mut self, key: &RecordKey) {
        match key {
            _ if !self.is_started() => {}
            RecordKey::Keyspace(keyspace) | RecordKey::Shard(keyspace, _) => {
                self.keyspaces.insert(keyspace.clone());
            }
            RecordKey::VschemaTable(keyspace, table) => {
                self.keyspaces.insert(keyspace.clone());
                self.tables.insert(table.clone());
            }
            RecordKey::User(user) => drop(self.users.insert(user.clone())),
            RecordKey::Revocation(_) | RecordKey::QueryRule(_) | RecordKey::CellPolicy(_) => {
                self.has_new_lists = true
            }
            RecordKey::Cell(_)
            | RecordKey::ReplicaSet(_)
            | RecordKey::Tablet(_)
            | RecordKey::SchemaChange(_)
            | RecordKey::Coordinator(_)
            | RecordKey::Hold(_)
            | RecordKey::PreferredCell(_)
            | RecordKey::Follow(_)
            | RecordKey::WayBack(_)
            | RecordKey::Workflow(_)
            | RecordKey::Drain(_)
            | RecordKey::Store(_)
            | RecordKey::BackupPolicy(_)
            | RecordKey::Backup(..)
            | RecordKey::Restore(..) => {}
        }
    }

    /// The routing update to publish now, if the changes call for one.
    pub fn next(&mut self, sources: Sources<'_>) -> Option<RoutingUpdate> {
        let now_ms = sources.now.monotonic_ms;
        let since_ms = self.since_ms?;
        if self.all {
            return Some(self.first(sources));
        }
        if self.trusting && now_ms.saturating_sub(since_ms) > sources.health.arrival_ms() {
            // Tablets that have not reported by now count as not responding.
            self.trusting = false;
            self.sets.extend(sources.state.replica_sets.keys().cloned());
        }
        let waited_ms = now_ms.saturating_sub(self.published_ms);
        let may_go = waited_ms >= LAG_INTERVAL_MS;
        let none_due = self.waiting.is_empty() || !may_go;
        let none_changed =
            self.sets.is_empty() && self.keyspaces.is_empty() && self.users.is_empty();
        let pause_ms = sources.state.replica_sets.len() as u64 / SETS_PER_PAUSE_MS;
        let is_early = self.paid_up_ms > now_ms + BURST * pause_ms;
        if none_changed && none_due && !self.has_new_lists || is_early {
            return None;
        }
        let last = self.last.clone().unwrap_or_default();
        let mut delta = RoutingDelta::default();
        self.find_keyspaces(sources, &last, &mut delta);
        self.find_users(sources, &last, &mut delta);
        if std::mem::take(&mut self.has_new_lists) {
            find_lists(sources.state, &last, &mut delta);
        }
        for name in std::mem::take(&mut self.sets) {
            let urgency = self.find_set(sources, &last, &name, Urgency::Now, &mut delta);
            // A set whose replicas lack moved rows is checked again next time, as no event says when they catch up.
            if !arrivals::incomplete(sources, &name).is_empty() {
                self.sets.insert(name.clone());
            }
            if urgency == Urgency::Soon {
                self.waiting.insert(name);
            }
        }
        if delta.is_empty() && !may_go {
            return None;
        }
        for name in std::mem::take(&mut self.waiting) {
            let listed = delta.replica_sets.iter().any(|set| set.name == name);
            if !listed {
                self.find_set(sources, &last, &name, Urgency::Soon, &mut delta);
            }
        }
        if delta.is_empty() {
            return None;
        }
        delta
            .replica_sets
            .sort_by(|one, other| one.name.cmp(&other.name));
        self.paid_up_ms = self.paid_up_ms.max(now_ms) + pause_ms;
        Some(self.publish(sources, last, delta))
    }

    /// Adds a replica set to the delta if its change is at least as urgent as `least`. Returns the change's urgency.
    fn find_set(
        &self,
        sources: Sources<'_>,
        last: &RoutingSnapshot,
        name: &ReplicaSetName,
        least: Urgency,
        delta: &mut RoutingDelta,
    ) -> Urgency {
        let old = last.replica_set(name);
        let trusted = old.filter(|_| self.trusting);
        let record = sources.state.replica_sets.get(name);
        let new = record.map(|record| ReplicaSetRoute {
            atomic_commits: atomic_commits(sources, old, &record.value),
            ..replica_set(sources, trusted, &record.value)
        });
        let urgency = urgency(old, new.as_ref());
        if urgency >= least && urgency > Urgency::None {
            match new {
                Some(route) => delta.replica_sets.push(Arc::new(route)),
                None => delta.removed_replica_sets.push(name.clone()),
            }
        }
        urgency
    }

    fn find_keyspaces(
        &mut self,
        sources: Sources<'_>,
        last: &RoutingSnapshot,
        delta: &mut RoutingDelta,
    ) {
        let tables = std::mem::take(&mut self.tables);
        if !tables.is_empty() {
            let may_use = |text: &String| {
                let is_named = || tables.iter().any(|it| text.contains(it.as_str()));
                text.contains("sequence") && (tables.len() > SEARCHED_TABLES_MAX || is_named())
            };
            for route in &last.keyspaces {
                if route.vschema.as_ref().is_some_and(may_use) {
                    self.keyspaces.insert(route.name.clone());
                }
            }
        }
        for name in std::mem::take(&mut self.keyspaces) {
            let old = last.keyspace(name.as_str());
            if sources.state.keyspaces.contains_key(&name) {
                let new = keyspace(sources.state, &name);
                if old != Some(&new) {
                    delta.keyspaces.push(Arc::new(new));
                }
            } else if old.is_some() {
                delta.removed_keyspaces.push(name);
            }
        }
    }

    fn find_users(
        &mut self,
        sources: Sources<'_>,
        last: &RoutingSnapshot,
        delta: &mut RoutingDelta,
    ) {
        for name in std::mem::take(&mut self.users) {
            let old = last.user(name.as_str());
            match sources.state.users.get(&name) {
                Some(new) if old.is_none_or(|old| **old != new.value) => {
                    delta.users.push(Arc::new(new.value.clone()));
                }
                None if old.is_some() => delta.removed_users.push(name),
                _ => {}
            }
        }
    }

    /// A leader's first update. It is published even if nothing differs, because this member may have missed the
    /// previous leader's last update.
    fn first(&mut self, sources: Sources<'_>) -> RoutingUpdate {
        self.all = false;
        self.sets.clear();
        self.keyspaces.clear();
        let state = sources.state;
        let last = self.last.clone().unwrap_or_else(|| {
            Arc::new(RoutingSnapshot {
                cluster_id: state.cluster_id.clone(),
                ..RoutingSnapshot::default()
            })
        });
        let mut delta = RoutingDelta::default();
        self.keyspaces.extend(state.keyspaces.keys().cloned());
        self.keyspaces
            .extend(last.keyspaces.iter().map(|route| route.name.clone()));
        self.find_keyspaces(sources, &last, &mut delta);
        self.users.clear();
        self.users.extend(state.users.keys().cloned());
        self.users
            .extend(last.users.iter().map(|user| user.name.clone()));
        self.find_users(sources, &last, &mut delta);
        find_lists(state, &last, &mut delta);
        let known = last.replica_sets.iter().map(|route| (&route.name, ()));
        let names: BTreeMap<_, _> = state
            .replica_sets
            .keys()
            .map(|name| (name, ()))
            .chain(known)
            .collect();
        for name in names.keys() {
            self.find_set(sources, &last, name, Urgency::Soon, &mut delta);
        }
        self.publish(sources, last, delta)
    }

    fn publish(
        &mut self,
        sources: Sources<'_>,
        last: Arc<RoutingSnapshot>,
        mut delta: RoutingDelta,
    ) -> RoutingUpdate {
        delta.cluster_id.clone_from(&last.cluster_id);
        delta.from = last.version;
        delta.to = next_version(last.version, Revision(sources.state.applied));
        let snapshot = Arc::new(applied(&last, &delta));
        let is_first = self.last.is_none();
        self.published_ms = sources.now.monotonic_ms;
        self.last = Some(snapshot.clone());
        RoutingUpdate {
            snapshot,
            delta: (!is_first).then(|| Arc::new(delta)),
        }
    }
}

/// Applies a routing delta to the last snapshot. It cannot panic, because the delta was computed from that snapshot.
fn applied(last: &RoutingSnapshot, delta: &RoutingDelta) -> RoutingSnapshot {
    match last.apply(delta) {
        Ok(snapshot) => snapshot,
        Err(error) => {
            panic!("the routing update does not apply to the last published snapshot: {error}")
        }
    }
}

fn next_version(last: RoutingVersion, applied: Revision) -> RoutingVersion {
    if applied > last.revision {
        return RoutingVersion {
            revision: applied,
            health: 0,
        };
    }
    RoutingVersion {
        revision: last.revision,
        health: last.health + 1,
    }
}
