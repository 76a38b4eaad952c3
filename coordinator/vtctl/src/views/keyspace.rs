//! A keyspace with the replica set of each shard, and its vschema.

use std::collections::BTreeMap;

use serde::Serialize;
use vt_proto::wire;

use crate::output::table;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Keyspace {
    pub name: String,
    pub revision: u64,
    pub shards: Vec<Shard>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub transaction_mode: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shard {
    pub range: String,
    pub replica_set: String,
}

impl From<wire::KeyspaceView> for Keyspace {
    fn from(view: wire::KeyspaceView) -> Self {
        let shard = |it: wire::Shard| Shard {
            range: it.range,
            replica_set: it.replica_set,
        };
        let keyspace = view.keyspace.unwrap_or_default();
        Self {
            name: keyspace.name,
            transaction_mode: keyspace.transaction_mode,
            revision: view.revision,
            shards: view.shards.into_iter().map(shard).collect(),
        }
    }
}

/// Formats keyspaces as a table, with one line for each shard.
pub fn summary(keyspaces: &[Keyspace]) -> String {
    let row = |keyspace: &Keyspace, shard: &Shard| {
        [
            keyspace.name.clone(),
            shard.range.clone(),
            shard.replica_set.clone(),
            keyspace.revision.to_string(),
        ]
    };
    let rows = keyspaces.iter().flat_map(|keyspace| {
        keyspace
            .shards
            .iter()
            .map(move |shard| row(keyspace, shard))
    });
    table(["KEYSPACE", "SHARD", "REPLICA SET", "REVISION"], rows)
}

/// A keyspace's vschema in the format that `vschema apply` reads, so that it can be shown, edited and applied again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Vschema {
    /// The vschema's top-level fields other than its tables.
    #[serde(flatten)]
    pub besides: serde_json::Map<String, serde_json::Value>,
    pub tables: BTreeMap<String, serde_json::Value>,
}

impl From<wire::Vschema> for Vschema {
    fn from(vschema: wire::Vschema) -> Self {
        let table = |view: wire::VschemaTableView| {
            let table = view.table.unwrap_or_default();
            // The stored specification should be JSON. If it is not, show it as a string.
            let spec = serde_json::from_str(&table.spec_json).unwrap_or(table.spec_json.into());
            (table.table, spec)
        };
        let mut tables: BTreeMap<_, _> = vschema.tables.into_iter().map(table).collect();
        let besides = match tables.remove(vt_proto::topology::VschemaTable::BESIDES) {
            Some(serde_json::Value::Object(besides)) => besides,
            _ => serde_json::Map::new(),
        };
        Self { besides, tables }
    }
}

impl Vschema {
    /// Formats the keyspace-wide settings, followed by one line for each table.
    pub fn text(&self) -> String {
        let besides = self.besides.iter();
        let besides: String = besides
            .map(|(name, value)| format!("{name}: {value}\n"))
            .collect();
        besides
            + &table(
                ["TABLE", "SPECIFICATION"],
                self.tables
                    .iter()
                    .map(|(name, spec)| [name.clone(), spec.to_string()]),
            )
    }
}
