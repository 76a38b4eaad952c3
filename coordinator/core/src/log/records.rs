//! The kinds of records: one file each under `records/`, and one line each in [`kinds`]. Keys,
//! values, the state's tables and their stored form are generated from that list.
//!
//! To add a kind: define its type in `vt_proto::topology` and its message in `records.proto`
//! (`RecordKey`, `RecordValue`), implement [`Record`] in a file here, and append its line. It must
//! come last, because the list's order is the order of keys and of stored states.

use std::{fmt, str::FromStr};

use vt_proto::{
    backups::{Backup, BackupPolicy, Restore, Store},
    convert::{ConvertError, Field},
    follow::{Follow, WayBack},
    ids::{CellName, KeyspaceName, ReplicaSetName, StoreName, TabletAlias, UserName},
    keyrange::KeyRange,
    query_rule::QueryRule,
    revocation::{Revocation, RevokedId},
    topology::{
        Cell, CellPolicy, Coordinator, Drain, Hold, Keyspace, PreferredCell, ReplicaSet,
        SchemaChange, Shard, Tablet, VschemaTable,
    },
    user::User,
    wire,
    workflow::Workflow,
};

mod backups;
mod cell;
pub(crate) mod coordinator;
mod drain;
mod follow;
mod hold;
mod keyspace;
mod query_rule;
mod replica_set;
mod revocation;
mod schema_change;
mod shard;
mod tablet;
mod user;
mod vschema_table;
mod way_back;
mod workflow;

/// The list of record kinds. A line gives the type, its key fields, its table in the state, its prefix in keys and, if
/// the state assigns its ids, the state's counter.
macro_rules! kinds {
    ($then:ident) => {
        $then! {
            Cell(name: CellName), cells, "cell";
            Keyspace(name: KeyspaceName), keyspaces, "keyspace";
            Shard(keyspace: KeyspaceName, range: KeyRange), shards, "shard";
            ReplicaSet(name: ReplicaSetName), replica_sets, "replica-set";
            Tablet(alias: TabletAlias), tablets, "tablet";
            VschemaTable(keyspace: KeyspaceName, table: String), vschema_tables, "vschema";
            SchemaChange(id: u64), schema_changes, "schema-change", next_schema_change;
            Coordinator(id: u64), coordinators, "coordinator", next_coordinator;
            Drain(alias: TabletAlias), drains, "drain";
            User(name: UserName), users, "user";
            Store(name: StoreName), stores, "store";
            BackupPolicy(set: ReplicaSetName), backup_policies, "backup-policy";
            Backup(set: ReplicaSetName, id: String), backups, "backup";
            Restore(set: ReplicaSetName, id: String), restores, "restore";
            Hold(set: ReplicaSetName), holds, "hold";
            Follow(set: ReplicaSetName), follows, "follow";
            Workflow(id: u64), workflows, "workflow";
            Revocation(id: RevokedId), revocations, "revocation";
            WayBack(set: ReplicaSetName), ways_back, "way-back";
            QueryRule(id: u64), query_rules, "query-rule";
            CellPolicy(cell: CellName), cell_policies, "cell-policy";
            PreferredCell(set: ReplicaSetName), preferred_cells, "preferred-cell";
        }
    };
}
pub(crate) use kinds;

/// The replica set that is checked again, and whose agents are updated, when a record changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concerns<'a> {
    NoSet,
    Set(&'a ReplicaSetName),
    /// The set to which this tablet belongs.
    SetOf(&'a TabletAlias),
}

/// The properties and rules of one kind of record.
pub trait Record: Clone + Into<Self::Wire> + TryFrom<Self::Wire, Error = ConvertError> {
    /// The record's key in its table: the fields of its line in [`kinds`].
    type Key;
    /// The protobuf message for the record.
    type Wire;
    /// The name of this kind in messages, such as `replica set`.
    const NOUN: &'static str;
    /// Whether other records can block the deletion of this kind. Only then does a deletion search for them.
    const IS_HELD: bool = false;
    /// The advice in the error for a reference to a record of this kind that does not exist.
    const WHEN_MISSING: &'static str = "create it first";

    /// The `vtctl` command that writes this kind. None if operators may write the record directly.
    const WRITTEN_BY: Option<&'static str> = None;

    /// The replica set that a change of this record affects.
    fn concerns(&self) -> Concerns<'_>;

    /// Checks that the new value is valid, and that the record may change to it from the old one.
    fn validate(_old: Option<&Self>, _new: &Self) -> Result<(), String> {
        Ok(())
    }

    /// The records that must exist when this one is written, in a group of this format.
    fn needs(&self, _created: bool, _format: u32) -> Vec<RecordKey> {
        Vec::new()
    }

    /// The records that cannot be deleted while this one exists, in a group of this format.
    fn holds(&self, _format: u32) -> Vec<RecordKey> {
        Vec::new()
    }

    /// The error message for deleting the record `name` while the record `by` refers to it.
    fn held(name: &str, by: &RecordKey) -> String {
        format!(
            "{} {name} still has {by}: delete that in the same step",
            Self::NOUN
        )
    }
}

macro_rules! define_records {
    ($($kind:ident($($part:ident: $type:ty),+), $table:ident, $word:literal $(, $counter:ident)?;)+) => {
        /// The kind of a record, without its key or value.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RecordKind {
            $($kind,)+
        }

        impl RecordKind {
            /// All kinds, in the order of their keys.
            pub const ALL: &'static [RecordKind] = &[$(RecordKind::$kind,)+];

            /// The prefix of this kind's keys, such as `replica-set`.
            pub fn word(self) -> &'static str {
                match self {
                    $(RecordKind::$kind => $word,)+
                }
            }

            /// The name of this kind in messages, such as `replica set`.
            pub fn noun(self) -> &'static str {
                match self {
                    $(RecordKind::$kind => <$kind as Record>::NOUN,)+
                }
            }

            /// The command that writes such records; None where operators write the records themselves.
            pub fn written_by(self) -> Option<&'static str> {
                match self {
                    $(RecordKind::$kind => <$kind as Record>::WRITTEN_BY,)+
                }
            }

            pub(crate) fn is_held(self) -> bool {
                match self {
                    $(RecordKind::$kind => <$kind as Record>::IS_HELD,)+
                }
            }

            pub(crate) fn when_missing(self) -> &'static str {
                match self {
                    $(RecordKind::$kind => <$kind as Record>::WHEN_MISSING,)+
                }
            }
        }

        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RecordKey {
            $($kind($($type),+),)+
        }

        impl RecordKey {
            pub fn kind(&self) -> RecordKind {
                match self {
                    $(RecordKey::$kind(..) => RecordKind::$kind,)+
                }
            }

            /// The record's name within its kind, such as `shop/-80`.
            pub fn name(&self) -> String {
                match self {
                    $(RecordKey::$kind($($part),+) => [$($part.to_string()),+].join("/"),)+
                }
            }

            /// Converts the key to its protobuf form.
            pub fn to_wire(&self) -> wire::RecordKey {
                use wire::record_key::Key;
                let key = match self {
                    $(RecordKey::$kind($($part),+) => Key::$kind(($($part.clone()),+).into_wire()),)+
                };
                wire::RecordKey { key: Some(key) }
            }

            /// Converts a key from its protobuf form.
            #[expect(unused_parens, reason = "a key of one field is not a tuple")]
            pub fn from_wire(key: Option<wire::RecordKey>) -> Result<Self, ConvertError> {
                use wire::record_key::Key;
                let key = key.and_then(|key| key.key);
                Ok(match key.ok_or_else(|| ConvertError::missing("key"))? {
                    $(Key::$kind(key) => {
                        let ($($part),+): ($($type),+) = Field::from_wire(concat!("key.", $word), key)?;
                        RecordKey::$kind($($part),+)
                    })+
                })
            }

            /// The error message for deleting this record while the record `by` refers to it.
            pub(crate) fn held(&self, by: &RecordKey) -> String {
                match self {
                    $(RecordKey::$kind(..) => <$kind as Record>::held(&self.name(), by),)+
                }
            }
        }

        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(clippy::large_enum_variant, reason = "values only pass through: a state keeps each kind in its own table")]
        pub enum RecordValue {
            $($kind($kind),)+
        }

        impl RecordValue {
            /// The key under which this record is stored.
            pub fn key(&self) -> RecordKey {
                match self {
                    $(RecordValue::$kind(value) => RecordKey::$kind($(value.$part.clone()),+),)+
                }
            }

            /// Converts the value to its protobuf form.
            pub fn into_wire(self) -> wire::RecordValue {
                use wire::record_value::Value;
                let value = match self {
                    $(RecordValue::$kind(value) => Value::$kind(value.into()),)+
                };
                wire::RecordValue { value: Some(value) }
            }

            /// Converts a value from its protobuf form.
            pub fn from_wire(value: wire::RecordValue) -> Result<Self, ConvertError> {
                use wire::record_value::Value;
                let value = value.value.ok_or_else(|| ConvertError::missing("value"))?;
                let value = match value {
                    $(Value::$kind(value) => value.try_into().map(RecordValue::$kind),)+
                };
                value.map_err(|error| error.within("value"))
            }

            /// Checks that this value is valid, and that the record may change to it from `old`.
            pub fn validate(&self, old: Option<&RecordValue>) -> Result<(), String> {
                match self {
                    $(RecordValue::$kind(new) => {
                        let old = match old {
                            Some(RecordValue::$kind(old)) => Some(old),
                            _ => None,
                        };
                        <$kind as Record>::validate(old, new)
                    })+
                }
            }

            /// The records that must exist when this one is written.
            pub fn needs(&self, created: bool, format: u32) -> Vec<RecordKey> {
                match self {
                    $(RecordValue::$kind(value) => value.needs(created, format),)+
                }
            }

            /// The records that cannot be deleted while this one exists.
            pub fn holds(&self, format: u32) -> Vec<RecordKey> {
                match self {
                    $(RecordValue::$kind(value) => value.holds(format),)+
                }
            }
        }
    };
}
kinds!(define_records);

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind().word(), self.name())
    }
}

impl fmt::Display for RecordKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// The error for a word that is not the name of a record kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{given}' is not a kind of record; the kinds are: {}", words())]
pub struct KindError {
    pub given: String,
}

fn words() -> String {
    let words: Vec<&str> = RecordKind::ALL.iter().map(|kind| kind.word()).collect();
    words.join(", ")
}

impl FromStr for RecordKind {
    type Err = KindError;

    fn from_str(text: &str) -> Result<Self, KindError> {
        let mut all = RecordKind::ALL.iter();
        let found = all.find(|kind| kind.word() == text);
        found.copied().ok_or_else(|| KindError {
            given: text.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests;
