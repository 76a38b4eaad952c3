//! Indexes, such as that from each replica set to its tablets and shards, so that decisions need not scan the state.
//! They can be rebuilt from the state at any time.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    ids::{CellName, KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    topology::{Phase, Shard},
};

use crate::log::{
    command::RecordKey,
    state::{State, Versioned},
};

type ShardKey = (KeyspaceName, KeyRange);

/// The tablets and shards of each replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetMembers {
    tablets: Index<ReplicaSetName, TabletAlias>,
    shards: Index<ReplicaSetName, ShardKey>,
    server_ids: Index<u32, TabletAlias>,
    /// By the cell of their primary or, in a switchover, of its candidate.
    primaries: Index<CellName, ReplicaSetName>,
}

/// Sorted keys in groups, with the reverse mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Index<G, K> {
    by_group: BTreeMap<G, BTreeSet<K>>,
    group_of: BTreeMap<K, G>,
}

impl<G, K> Default for Index<G, K> {
    fn default() -> Self {
        Self {
            by_group: BTreeMap::new(),
            group_of: BTreeMap::new(),
        }
    }
}

impl<G: Ord + Clone, K: Ord + Clone> Index<G, K> {
    fn of(&self, group: &G) -> std::collections::btree_set::Iter<'_, K> {
        self.by_group
            .get(group)
            .map(BTreeSet::iter)
            .unwrap_or_default()
    }

    /// Moves the key to this group or, for None, removes it.
    fn put(&mut self, key: &K, group: Option<&G>) {
        if let Some(old) = self.group_of.remove(key)
            && let Some(keys) = self.by_group.get_mut(&old)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.by_group.remove(&old);
            }
        }
        if let Some(group) = group {
            let keys = self.by_group.entry(group.clone()).or_default();
            keys.insert(key.clone());
            self.group_of.insert(key.clone(), group.clone());
        }
    }
}

impl SetMembers {
    pub fn of(state: &State) -> Self {
        let mut members = Self::default();
        let tablets = state.tablets.keys().cloned().map(RecordKey::Tablet);
        let sets = state
            .replica_sets
            .keys()
            .cloned()
            .map(RecordKey::ReplicaSet);
        let shards = state.shards.keys().cloned();
        let shards = shards.map(|(keyspace, range)| RecordKey::Shard(keyspace, range));
        for key in tablets.chain(sets).chain(shards) {
            members.refresh(state, &key);
        }
        members
    }

    pub fn with_server_id(&self, id: u32) -> Option<&TabletAlias> {
        self.server_ids.of(&id).next()
    }

    /// How many other replica sets than `besides` have their primary in the cell, or are about to.
    pub fn primaries_in(&self, cell: &CellName, besides: &ReplicaSetName) -> usize {
        let is_there = self.primaries.group_of.get(besides) == Some(cell);
        self.primaries.of(cell).len() - usize::from(is_there)
    }

    /// How many of those replica sets sort before `set`.
    pub fn primaries_before(&self, cell: &CellName, set: &ReplicaSetName) -> usize {
        self.primaries.of(cell).take_while(|it| *it < set).count()
    }

    /// The tablets of one replica set, in order of their aliases.
    pub fn of_set<'a>(&'a self, set: &ReplicaSetName) -> impl Iterator<Item = &'a TabletAlias> {
        self.tablets.of(set)
    }

    /// The shards that a replica set holds.
    pub fn shards_of<'a>(
        &'a self,
        state: &'a State,
        set: &ReplicaSetName,
    ) -> impl Iterator<Item = &'a Versioned<Shard>> {
        let keys = self.shards.of(set);
        keys.filter_map(|key| state.shards.get(key))
    }

    /// Updates the index for one changed record.
    pub fn refresh(&mut self, state: &State, key: &RecordKey) {
        match key {
            RecordKey::Tablet(alias) => {
                let tablet = state.tablets.get(alias);
                let set = tablet.map(|tablet| &tablet.value.replica_set);
                self.tablets.put(alias, set);
                let server_id = tablet.map(|_| alias.server_id());
                self.server_ids.put(alias, server_id.as_ref());
            }
            RecordKey::ReplicaSet(name) => {
                let set = state.replica_sets.get(name).map(|it| &it.value);
                let primary = set.and_then(|set| match &set.phase {
                    Phase::Switching { candidate, .. } => Some(candidate),
                    _ => set.primary.as_ref(),
                });
                self.primaries.put(name, primary.map(TabletAlias::cell));
            }
            RecordKey::Shard(keyspace, range) => {
                let key = (keyspace.clone(), range.clone());
                let shard = state.shards.get(&key);
                self.shards
                    .put(&key, shard.map(|shard| &shard.value.replica_set));
            }
            _ => {}
        }
    }
}
