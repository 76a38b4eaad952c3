//! Stores, policies, backups and restores. They hold no other record: a policy outlives its store, so that the lineage is not forgotten.

use vt_proto::{
    backups::{Backup, BackupPolicy, Restore, Store},
    convert::{ConvertError, parse},
    ids::{ReplicaSetName, StoreName},
    wire,
};

use super::{Concerns, Record};
use crate::format;

impl Record for Store {
    type Key = StoreName;
    type Wire = wire::Store;
    type WireKey = String;
    const NOUN: &'static str = "store";
    const FORMAT: u32 = format::BACKUPS;
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl store`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn key_to_wire(key: Self::Key) -> Self::WireKey {
        key.to_string()
    }

    fn key_from_wire(key: Self::WireKey) -> Result<Self::Key, ConvertError> {
        parse("key.store", &key)
    }
}

impl Record for BackupPolicy {
    type Key = ReplicaSetName;
    type Wire = wire::BackupPolicy;
    type WireKey = String;
    const NOUN: &'static str = "backup policy";
    const FORMAT: u32 = format::BACKUPS;
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl backup schedule`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }

    fn key_to_wire(key: Self::Key) -> Self::WireKey {
        key.to_string()
    }

    fn key_from_wire(key: Self::WireKey) -> Result<Self::Key, ConvertError> {
        parse("key.backup_policy", &key)
    }
}

impl Record for Backup {
    type Key = (ReplicaSetName, String);
    type Wire = wire::Backup;
    type WireKey = wire::SetKey;
    const NOUN: &'static str = "backup";
    const FORMAT: u32 = format::BACKUPS;
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl backup`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }

    fn key_to_wire(key: Self::Key) -> Self::WireKey {
        set_key(key)
    }

    fn key_from_wire(key: Self::WireKey) -> Result<Self::Key, ConvertError> {
        Ok((parse("key.replica_set", &key.replica_set)?, key.id))
    }
}

impl Record for Restore {
    type Key = (ReplicaSetName, String);
    type Wire = wire::Restore;
    type WireKey = wire::SetKey;
    const NOUN: &'static str = "restore";
    const FORMAT: u32 = format::BACKUPS;
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl restore`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }

    fn key_to_wire(key: Self::Key) -> Self::WireKey {
        set_key(key)
    }

    fn key_from_wire(key: Self::WireKey) -> Result<Self::Key, ConvertError> {
        Ok((parse("key.replica_set", &key.replica_set)?, key.id))
    }
}

fn set_key((set, id): (ReplicaSetName, String)) -> wire::SetKey {
    wire::SetKey {
        replica_set: set.to_string(),
        id,
    }
}
