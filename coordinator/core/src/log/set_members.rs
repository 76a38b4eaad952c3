//! An index from each replica set to its tablets and shards, so that decisions need not scan the
//! state. It can be rebuilt from the state at any time.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    topology::Shard,
};

use crate::log::{
    command::RecordKey,
    state::{State, Versioned},
};

type ShardKey = (KeyspaceName, KeyRange);

/// The tablets and shards of each replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetMembers {
    tablets: Index<TabletAlias>,
    shards: Index<ShardKey>,
}

/// Sorted keys grouped by replica set, with the reverse mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Index<K> {
    by_set: BTreeMap<ReplicaSetName, BTreeSet<K>>,
    set_of: BTreeMap<K, ReplicaSetName>,
}

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self {
            by_set: BTreeMap::new(),
            set_of: BTreeMap::new(),
        }
    }
}

impl<K: Ord + Clone> Index<K> {
    fn of_set(&self, set: &ReplicaSetName) -> impl Iterator<Item = &K> {
        self.by_set.get(set).into_iter().flatten()
    }

    /// Moves the key to this replica set or, for None, removes it.
    fn put(&mut self, key: &K, set: Option<&ReplicaSetName>) {
        if let Some(old) = self.set_of.remove(key)
            && let Some(keys) = self.by_set.get_mut(&old)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.by_set.remove(&old);
            }
        }
        if let Some(set) = set {
            let keys = self.by_set.entry(set.clone()).or_default();
            keys.insert(key.clone());
            self.set_of.insert(key.clone(), set.clone());
        }
    }
}

impl SetMembers {
    pub fn of(state: &State) -> Self {
        let mut members = Self::default();
        for (alias, tablet) in &state.tablets {
            members.tablets.put(alias, Some(&tablet.value.replica_set));
        }
        for (key, shard) in &state.shards {
            members.shards.put(key, Some(&shard.value.replica_set));
        }
        members
    }

    /// The tablets of one replica set, in order of their aliases.
    pub fn of_set<'a>(&'a self, set: &ReplicaSetName) -> impl Iterator<Item = &'a TabletAlias> {
        self.tablets.of_set(set)
    }

    /// The shards that a replica set holds.
    pub fn shards_of<'a>(
        &'a self,
        state: &'a State,
        set: &ReplicaSetName,
    ) -> impl Iterator<Item = &'a Versioned<Shard>> {
        let keys = self.shards.of_set(set);
        keys.filter_map(|key| state.shards.get(key))
    }

    /// Updates the index for one changed record. Only tablets and shards affect it.
    pub fn refresh(&mut self, state: &State, key: &RecordKey) {
        match key {
            RecordKey::Tablet(alias) => {
                let tablet = state.tablets.get(alias);
                let set = tablet.map(|tablet| &tablet.value.replica_set);
                self.tablets.put(alias, set);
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
