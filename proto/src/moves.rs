//! The part of a workflow's record that describes a move of shards to another replica set. See `workflows.proto`.

pub use crate::routing::Handover;
pub use crate::wire::{CloneStage, MoveMethod as Method};
use crate::{
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
};

pub const PARKED_PREFIX: &str = "_vitrail_parked_";

/// The name under which a table is hidden in the copy that is not in use while tables are being moved.
pub fn parked_name(table: &[u8]) -> String {
    format!("{PARKED_PREFIX}{:08x}", crc32fast::hash(table))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub ranges: Vec<KeyRange>,
    pub from: ReplicaSetName,
    pub to: ReplicaSetName,
    pub method: Method,
    pub clone_stage: CloneStage,
    pub clone_gtids: GtidSet,
    /// The target keyspace, if the workflow moves `tables` rather than shards.
    pub to_keyspace: Option<KeyspaceName>,
    pub tables: Vec<String>,
}

impl Move {
    /// The replica set that currently serves the moved shards, followed by the one that does not.
    pub fn sides(&self, switched: bool) -> (&ReplicaSetName, &ReplicaSetName) {
        if switched {
            (&self.to, &self.from)
        } else {
            (&self.from, &self.to)
        }
    }

    pub fn is_of_shards(&self) -> bool {
        self.to_keyspace.is_none()
    }

    /// The schemas of the moved shards on the source replica set, `from`.
    pub fn schemas(&self, keyspace: &KeyspaceName) -> Vec<String> {
        Vec::from_iter(self.ranges.iter().map(|it| it.schema_name(keyspace)))
    }

    /// Describes the move for operators.
    pub fn text(&self) -> String {
        if let Some(keyspace) = &self.to_keyspace {
            return format!("move {} to keyspace {keyspace}", self.tables.join(", "));
        }
        let shards = match &self.ranges[..] {
            [only] if only.is_full() => "the keyspace".to_owned(),
            [only] => format!("shard {only}"),
            all => format!("{} shards", all.len()),
        };
        let method = match self.method {
            Method::Clone => "a clone",
            Method::Copy | Method::Automatic => "a copy of the rows",
        };
        format!(
            "move {shards} from {} to {}, by {method}",
            self.from, self.to
        )
    }
}
