//! Converts backup records and tasks to and from protobuf. Both forms have the same fields, so a macro only lists them.

use super::{ConvertError, parse, required};
use crate::{
    backups::{
        Backup, BackupPolicy, BackupRules, BackupState, CopyFacts, Origin, Restore, RestoreFacts,
        RestoreKind, RestorePoint, RestoreState, SideCopy, Store,
    },
    epoch::Epoch,
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, StoreName, TabletAlias},
    task::{
        ArchiveReport, BackupSource, Job, JobId, JobKind, JobReport, Reign, SchemaPair,
        TaskProblem, TaskReports, Tasks,
    },
    topology::Endpoint,
    wire,
};

/// A value that travels as a `W`.
trait Field<W>: Sized {
    fn send(self) -> W;
    fn receive(field: &str, value: W) -> Result<Self, ConvertError>;
}

/// `domain type, wire type, to the wire, from the wire`.
macro_rules! field {
    ($domain:ty, $wire:ty, $send:expr, $receive:expr) => {
        impl Field<$wire> for $domain {
            fn send(self) -> $wire {
                $send(self)
            }

            fn receive(field: &str, value: $wire) -> Result<Self, ConvertError> {
                $receive(field, value)
            }
        }
    };
}

macro_rules! plain {
    ($($type:ty),+) => { $(field!($type, $type, |it| it, |_, it| Ok(it));)+ };
}

macro_rules! texts {
    ($($type:ty),+) => {
        $(field!($type, String, |it: Self| it.to_string(), |name, it: String| parse(name, &it));)+
    };
}

plain!(bool, u32, u64, String);
texts!(
    GtidSet,
    KeyspaceName,
    ReplicaSetName,
    StoreName,
    TabletAlias
);
field!(Epoch, u64, |it: Self| it.0, |_, it| Ok(Epoch(it)));
field!(
    Endpoint,
    Option<wire::Endpoint>,
    |it: Self| Some(it.into()),
    required
);

impl<W, D: Field<W>> Field<Option<W>> for Option<D> {
    fn send(self) -> Option<W> {
        self.map(D::send)
    }

    fn receive(field: &str, value: Option<W>) -> Result<Self, ConvertError> {
        value.map(|it| D::receive(field, it)).transpose()
    }
}

impl<W, D: Field<W>> Field<Vec<W>> for Vec<D> {
    fn send(self) -> Vec<W> {
        self.into_iter().map(D::send).collect()
    }

    fn receive(field: &str, value: Vec<W>) -> Result<Self, ConvertError> {
        value.into_iter().map(|it| D::receive(field, it)).collect()
    }
}

macro_rules! enums {
    ($($name:ident: $($variant:ident)+;)+) => {$(
        field!(
            $name,
            i32,
            |it| match it { $(Self::$variant => wire::$name::$variant.into(),)+ },
            |name, it| match wire::$name::try_from(it) {
                $(Ok(wire::$name::$variant) => Ok(Self::$variant),)+
                _ => Err(ConvertError::new(name, "its value is not known")),
            }
        );
    )+};
}

macro_rules! messages {
    ($($name:ident: $($field:ident)+;)+) => {$(
        impl From<$name> for wire::$name {
            fn from(it: $name) -> Self {
                Self { $($field: it.$field.send(),)+ }
            }
        }

        impl TryFrom<wire::$name> for $name {
            type Error = ConvertError;

            fn try_from(it: wire::$name) -> Result<Self, ConvertError> {
                Ok(Self { $($field: Field::receive(stringify!($field), it.$field)?,)+ })
            }
        }

        field!($name, wire::$name, Into::into, |name, it| required(name, Some(it)));
        field!($name, Option<wire::$name>, |it: Self| Some(it.into()), required);
    )+};
}

enums! {
    BackupState: Copying Verifying Stored Verified Damaged Failed Deleting;
    RestoreKind: Keyspace Tablet ReplicaSet;
    RestoreState: Running Installing Done Failed;
    JobKind: Copy Verify Beside Stage Install;
}

messages! {
    Store: name url credentials_file key_file key_id;
    BackupRules: every_ms at_ms archive keep_ms keep_weekly keep_monthly log_ms restore_ms_max;
    Origin: lineage gtid;
    BackupPolicy: set store rules since_ms lineage origin archiver archived archived_ms gap
        collecting_until_ms forks_at;
    CopyFacts: tablet server_version gtid begin_ms end_ms bytes_data bytes_stored;
    RestoreFacts: gtid tables rows took_ms compared;
    Backup: set id lineage state asked_ms changed_ms asked_tablet allow_primary worker attempt
        failed_on copy proof verified_ms pinned error;
    RestorePoint: lineage backup gtid with_log;
    SideCopy: keyspace into tables;
    Restore: set id kind state point side replace workers attempt epoch asked_ms changed_ms facts
        error;
    Tasks: revision store lineage origin reign archives archived jobs;
    Reign: epoch primary mysql start_gtid;
    JobId: kind name attempt;
    SchemaPair: from to;
    Job: id lineage epoch point schemas tables source;
    BackupSource: set store;
    TaskProblem: code message;
    JobReport: id step done total copy restored problem;
    ArchiveReport: epoch archived fresh_ms spool_bytes gap diverged problem;
    TaskReports: revision archive jobs short_of_space;
}
