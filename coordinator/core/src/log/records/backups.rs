//! The records of stores, backup policies, backups and restores. They block no other record's deletion: a policy
//! outlives its store, so that the lineage is kept.

use vt_proto::{
    backups::{Backup, BackupPolicy, Restore, Store},
    ids::{ReplicaSetName, StoreName},
    wire,
};

use super::{Concerns, Record};

impl Record for Store {
    type Key = StoreName;
    type Wire = wire::Store;
    const NOUN: &'static str = "store";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl store`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}

impl Record for BackupPolicy {
    type Key = ReplicaSetName;
    type Wire = wire::BackupPolicy;
    const NOUN: &'static str = "backup policy";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl backup schedule`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }
}

/// Implements `Record` for a kind whose key is a replica set's name and an id.
macro_rules! of_a_set {
    ($kind:ident, $noun:literal, $command:literal) => {
        impl Record for $kind {
            type Key = (ReplicaSetName, String);
            type Wire = wire::$kind;
            const NOUN: &'static str = $noun;
            const WRITTEN_BY: Option<&'static str> = Some($command);

            fn concerns(&self) -> Concerns<'_> {
                Concerns::Set(&self.set)
            }
        }
    };
}

of_a_set!(Backup, "backup", "`vtctl backup`");
of_a_set!(Restore, "restore", "`vtctl restore`");
