//! Determines which keyspaces a statement uses, and so whether it must be planned over shards.

use super::{Target, Worker, route};
use crate::catalog;
use crate::catalog::StatementCatalog;
use crate::state::{Database, State};

impl Worker {
    /// The target for a statement that any shard can run: where the session's connection is, if it holds one.
    #[must_use]
    pub fn any_target(&self, state: &State, catalog: &StatementCatalog) -> Option<Target> {
        state.lease_target().or_else(|| {
            let shard = catalog.any_shard(state.database_name(), &self.topology.load())?;
            self.catalog.target(shard).ok()
        })
    }

    /// The metadata for planning a statement on the `named` keyspaces. `None` unless one is sharded or `is_planned`.
    #[must_use]
    pub fn catalog_for(
        &self,
        state: &State,
        named: &[String],
        is_planned: bool,
    ) -> Option<StatementCatalog> {
        // The common case: the statement names no keyspace, and the session is still on an unsharded one.
        if named.is_empty()
            && !is_planned
            && let Some(place) = &state.place
            && !place.is_sharded
            && self.topology.is_current(&place.snapshot)
        {
            return None;
        }
        let snapshot = self.topology.load();
        let own = match state.database() {
            Some(Database::Keyspace { name, .. }) => Some(name.as_str()),
            Some(Database::Shard {
                keyspace, range, ..
            }) => {
                let chosen = route::shards(&snapshot, keyspace, range).unwrap_or_default();
                // If the session has selected one shard, statements that do not name its keyspace are sent unchanged.
                if chosen.len() > 1
                    || !chosen.is_empty() && named.contains(keyspace) && !range.is_full()
                {
                    let mut catalog =
                        self.catalog
                            .for_role(&snapshot, (Some(keyspace), named), state.role());
                    catalog.chosen = Some(chosen);
                    return Some(catalog);
                }
                None
            }
            _ => None,
        };
        let is_sharded = |name: &str| snapshot.keyspace(name).is_some_and(catalog::is_sharded);
        if !is_planned && !own.is_some_and(is_sharded) && !named.iter().any(|name| is_sharded(name))
        {
            return None;
        }
        Some(self.catalog.for_role(&snapshot, (own, named), state.role()))
    }
}
