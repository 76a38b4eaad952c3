//! Asks the primaries of a keyspace for the sizes of its tables.

use std::collections::{BTreeMap, BTreeSet};

use vt_coordinator_core::{Core, log::state::State};
use vt_proto::{
    ids::KeyspaceName,
    topology::Shard,
    wire::{Inspect, TableSize, TabletSchema, agent_request::What},
};

use super::routers::Routers;
use crate::node::Handle;

#[derive(Default)]
pub struct Sizes {
    /// Each table's size, summed over the shards whose primaries have answered.
    pub tables: BTreeMap<String, TableSize>,
    pub is_complete: bool,
}

/// The table sizes of a keyspace. Takes at most a second.
pub async fn of_keyspace(node: &Handle, routers: &Routers, name: KeyspaceName) -> Sizes {
    let look = move |core: &Core, _: &_| {
        places(
            core.state(),
            core.state().shards_in(&name).map(|it| &it.value),
        )
    };
    of_places(routers, node.read(false, look).await.unwrap_or_default()).await
}

/// The primary and the schema of each shard.
pub(super) fn places<'a>(
    state: &State,
    shards: impl Iterator<Item = &'a Shard>,
) -> Vec<TabletSchema> {
    let place = |shard: &Shard| {
        let set = state.replica_sets.get(&shard.replica_set);
        let primary = set.and_then(|it| it.value.primary.as_ref());
        TabletSchema {
            tablet: primary.map(ToString::to_string).unwrap_or_default(),
            schema: shard.schema_name(),
        }
    };
    shards.map(place).collect()
}

pub(super) async fn of_places(routers: &Routers, table_sizes: Vec<TabletSchema>) -> Sizes {
    let mut missing = BTreeSet::from_iter(table_sizes.iter().map(|it| it.tablet.clone()));
    let wanted = What::Inspect(Inspect {
        table_sizes,
        ..Inspect::default()
    });
    let answers = routers.ask(wanted, |it| missing.contains(it)).await;
    let mut tables = BTreeMap::<String, TableSize>::new();
    for told in answers.answers {
        let found = told.answer.and_then(|it| it.inspection?.table_sizes);
        let found = found.filter(|_| missing.remove(&told.router));
        for size in found.into_iter().flat_map(|it| it.tables) {
            let sum = tables.entry(size.table).or_default();
            (sum.rows, sum.bytes) = (sum.rows + size.rows, sum.bytes + size.bytes);
        }
    }
    // The routers' internal tables are not listed.
    tables.retain(|name, _| !name.starts_with("_vitrail_"));
    Sizes {
        tables,
        is_complete: missing.is_empty(),
    }
}
