//! Maps the schema names of shards to the keyspace names that clients see.

use std::collections::BTreeMap;

use vt_planner::metadata::Renames;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};

use super::is_sharded;

/// The names of the shards' schemas.
#[derive(Debug, Default)]
pub struct Names {
    pub all: Vec<String>,
    /// The keyspace name for each schema name.
    pub keyspaces: BTreeMap<Vec<u8>, String>,
    pub renames: Renames,
}

impl Names {
    pub(super) fn of(snapshot: &RoutingSnapshot, route: &KeyspaceRoute) -> Self {
        let sharded = snapshot.keyspaces.iter().filter(|it| is_sharded(it));
        let schemas = sharded
            .clone()
            .flat_map(|it| it.shards.iter().map(|shard| shard.schema.clone()));
        let keyspaces = sharded.flat_map(|it| {
            it.shards
                .iter()
                .map(|shard| (shard.schema.clone().into_bytes(), it.name.to_string()))
        });
        let own = route.shards.iter().map(|shard| shard.schema.as_str());
        Self {
            all: schemas.collect(),
            keyspaces: keyspaces.collect(),
            renames: Renames::new(route.name.as_str(), own),
        }
    }
}
