//! The replicated state: typed records with revisions, the audit log, and the outcomes of recent
//! requests. All maps are ordered, so that iteration is deterministic.

use std::collections::BTreeMap;

use vt_proto::{
    backups::{Backup, BackupPolicy, Restore, Store},
    epoch::Revision,
    follow::{Follow, WayBack},
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    query_rule::QueryRule,
    revocation::Revocation,
    topology::{
        Cell, CellPolicy, Coordinator, Drain, Hold, Keyspace, PreferredCell, ReplicaSet,
        SchemaChange, Shard, Tablet, VschemaTable,
    },
    user::User,
    wire,
    workflow::Workflow,
};

use crate::log::{
    audit::Audit,
    format,
    records::{Concerns, Record, RecordKey, RecordKind, RecordValue, kinds},
    requests::Requests,
};

/// The maximum number of audit events that are kept; older ones are dropped.
pub const EVENTS_MAX: usize = 10_000;

/// A record and the revision that last changed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned<T> {
    pub revision: Revision,
    pub value: T,
}

impl Versioned<RecordValue> {
    /// Converts the record to its protobuf form for tools, without secrets.
    pub fn into_public_wire(self) -> wire::Record {
        let value = self.value.without_secrets();
        Versioned { value, ..self }.into_wire()
    }

    /// Converts the record to its protobuf form for members and storage, with secrets.
    pub fn into_wire(self) -> wire::Record {
        wire::Record {
            key: Some(self.value.key().to_wire()),
            revision: self.revision.0,
            value: Some(self.value.into_wire()),
        }
    }
}

/// Makes `copy` equal to `source`. If they have the same keys, only the values that differ are cloned.
pub(crate) fn follow_map<K: Ord + Clone, V: Clone>(
    copy: &mut BTreeMap<K, V>,
    source: &BTreeMap<K, V>,
    is_same: impl Fn(&V, &V) -> bool,
) {
    if !copy.keys().eq(source.keys()) {
        return copy.clone_from(source);
    }
    for (old, new) in copy.values_mut().zip(source.values()) {
        if !is_same(old, new) {
            old.clone_from(new);
        }
    }
}

macro_rules! define_state {
    ($($kind:ident($($part:ident: $type:ty),+), $table:ident, $word:literal $(, $counter:ident)?;)+) => {
        /// Everything that the coordinators replicate, at one log index: a table for every kind of record, and the next
        /// id for every numbered kind. Those ids only grow.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct State {
            pub cluster_id: String,
            /// The log index that was applied last.
            pub applied: u64,
            /// The format version that all members support: see [`crate::log::format`].
            pub format: u32,
            /// The sequence number of the next audit event; grows for ever.
            pub next_event: u64,
            $($(pub $counter: u64,)?)+
            $(pub $table: BTreeMap<<$kind as Record>::Key, Versioned<$kind>>,)+
            /// The audit log, with at most [`EVENTS_MAX`] events.
            pub events: Audit,
            /// The outcomes of recent requests, at most [`format::requests_max`].
            pub requests: Requests,
        }

        impl State {
            /// The state before the first command. Sequence numbers and ids start at 1, so that 0 can mean "from the start".
            pub fn new(cluster_id: String) -> Self {
                Self {
                    cluster_id,
                    format: format::FIRST,
                    next_event: 1,
                    $($($counter: 1,)?)+
                    ..Self::default()
                }
            }

            /// Makes this a copy of a later state, but for the outcomes of requests.
            pub(crate) fn follow(&mut self, source: &Self) {
                if (self.applied, &self.cluster_id) == (source.applied, &source.cluster_id) {
                    return;
                }
                self.cluster_id.clone_from(&source.cluster_id);
                (self.applied, self.format, self.next_event) = (source.applied, source.format, source.next_event);
                $($(self.$counter = source.$counter;)?)+
                $(follow_map(&mut self.$table, &source.$table, |one, other| one.revision == other.revision);)+
                self.events.follow(&source.events);
            }

            /// The revision of a record; zero if it does not exist.
            pub fn revision_of(&self, key: &RecordKey) -> Revision {
                match key {
                    $(RecordKey::$kind($($part),+) => {
                        let record = self.$table.get(&($($part.clone()),+));
                        record.map_or(Revision::ZERO, |record| record.revision)
                    })+
                }
            }

            pub fn value_of(&self, key: &RecordKey) -> Option<RecordValue> {
                match key {
                    $(RecordKey::$kind($($part),+) => {
                        let record = self.$table.get(&($($part.clone()),+))?;
                        Some(RecordValue::$kind(record.value.clone()))
                    })+
                }
            }

            /// The replica set whose desired states depend on a record as it is now.
            pub fn set_concerned(&self, key: &RecordKey) -> Option<&ReplicaSetName> {
                let concerns = match key {
                    $(RecordKey::$kind($($part),+) => {
                        self.$table.get(&($($part.clone()),+))?.value.concerns()
                    })+
                };
                match concerns {
                    Concerns::NoSet => None,
                    Concerns::Set(set) => Some(set),
                    Concerns::SetOf(alias) => Some(&self.tablets.get(alias)?.value.replica_set),
                }
            }

            /// Copies of the records of one kind, in order of their keys.
            pub fn records_of(
                &self,
                kind: RecordKind,
            ) -> Box<dyn Iterator<Item = Versioned<RecordValue>> + '_> {
                match kind {
                    $(RecordKind::$kind => Box::new(self.$table.values().map(|record| Versioned {
                        revision: record.revision,
                        value: RecordValue::$kind(record.value.clone()),
                    })),)+
                }
            }

            /// Copies of all records, in order of their keys.
            pub fn records(&self) -> impl Iterator<Item = Versioned<RecordValue>> + '_ {
                RecordKind::ALL.iter().flat_map(|kind| self.records_of(*kind))
            }

            /// Calls `visit`, in key order, with each record's key and the keys whose deletion it blocks, if any.
            pub(crate) fn each_hold(&self, mut visit: impl FnMut(RecordKey, Vec<RecordKey>)) {
                $(for record in self.$table.values() {
                    let holds = record.value.holds(self.format);
                    if !holds.is_empty() {
                        visit(RecordKey::$kind($(record.value.$part.clone()),+), holds);
                    }
                })+
            }

            /// The id of a record and the next id to be handed out, for kinds that are numbered.
            pub(crate) fn numbering(&self, key: &RecordKey) -> Option<(u64, u64)> {
                match key {
                    $($(RecordKey::$kind(id) => Some((*id, self.$counter)),)?)+
                    _ => None,
                }
            }

            /// Creates or replaces a record. Nothing is checked here: see [`crate::log::apply`].
            pub(crate) fn put(&mut self, revision: Revision, value: RecordValue) {
                match value {
                    $(RecordValue::$kind(value) => {
                        $(self.$counter = self.$counter.max(value.id.saturating_add(1));)?
                        let key = ($(value.$part.clone()),+);
                        self.$table.insert(key, Versioned { revision, value });
                    })+
                }
            }

            /// Deletes a record if it is there. Nothing is checked here: see [`crate::log::apply`].
            pub(crate) fn remove(&mut self, key: &RecordKey) {
                match key {
                    $(RecordKey::$kind($($part),+) => {
                        drop(self.$table.remove(&($($part.clone()),+)));
                    })+
                }
            }
        }
    };
}
kinds!(define_state);

impl State {
    /// The initial state of a new group of these coordinators, at `index`.
    pub fn first(cluster_id: String, index: u64, coordinators: Vec<Coordinator>) -> Self {
        let mut state = Self::new(cluster_id);
        state.applied = index;
        for coordinator in coordinators {
            state.next_coordinator = state.next_coordinator.max(coordinator.id + 1);
            state.put(Revision(index), RecordValue::Coordinator(coordinator));
        }
        state.raise_format();
        state
    }

    /// The replica set's pause of failovers, unless it has expired.
    pub fn hold(&self, set: &ReplicaSetName, unix_ms: u64) -> Option<&Hold> {
        Some(&self.holds.get(set)?.value).filter(|hold| unix_ms < hold.until_unix_ms)
    }

    /// Raises the group's format to the highest one that all members support, according to their records.
    pub(crate) fn raise_format(&mut self) {
        let understood = self.coordinators.values().map(|it| it.value.formats);
        self.format = self.format.max(understood.min().unwrap_or(0));
    }

    /// The tablets of a replica set, in order of their aliases.
    pub fn tablets_of<'a>(
        &'a self,
        set: &'a ReplicaSetName,
    ) -> impl Iterator<Item = &'a Versioned<Tablet>> {
        self.tablets
            .values()
            .filter(move |tablet| tablet.value.replica_set == *set)
    }

    /// The shards that a replica set holds.
    pub fn shards_of<'a>(
        &'a self,
        set: &'a ReplicaSetName,
    ) -> impl Iterator<Item = &'a Versioned<Shard>> {
        self.shards
            .values()
            .filter(move |shard| shard.value.replica_set == *set)
    }

    /// The shards of a keyspace, in order of their ranges.
    pub fn shards_in<'a>(
        &'a self,
        keyspace: &'a KeyspaceName,
    ) -> impl Iterator<Item = &'a Versioned<Shard>> {
        self.shards
            .range((keyspace.clone(), KeyRange::full())..)
            .map(|(_, shard)| shard)
            .take_while(move |shard| shard.value.keyspace == *keyspace)
    }
}
