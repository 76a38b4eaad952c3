//! The request that creates a sharded keyspace.

use vt_proto::{
    audit::EventKind,
    epoch::Revision,
    ids::{KeyspaceName, ReplicaSetName, SCHEMA_LENGTH_MAX},
    keyrange::KeyRange,
    topology::{Keyspace, Shard, VschemaTable},
};

use super::{a_home, command, event, list, refuse, whole};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
        vschema::BESIDES,
    },
};

/// The maximum number of shards, each with its own schema. It is more than any cluster has servers.
pub const SHARDS_MAX: u32 = 1_024;

/// Creates a keyspace with `count` shards of equal size, spread evenly over the named replica sets in their order.
pub fn create_sharded_keyspace(
    state: &State,
    name: &KeyspaceName,
    count: u32,
    sets: &[ReplicaSetName],
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    super::check_new_name(state, name)?;
    let Some(ranges) = u16::try_from(count)
        .ok()
        .filter(|_| (1..=SHARDS_MAX).contains(&count))
        .map(KeyRange::split)
    else {
        return refuse(format!(
            "a keyspace must have 1 to {SHARDS_MAX} shards, not {count}"
        ));
    };
    let mut schemas = ranges.iter().map(|range| range.schema_name(name));
    if let Some(schema) = schemas.find(|it| it.len() > SCHEMA_LENGTH_MAX) {
        return refuse(format!(
            "the schema name {schema} is too long for MySQL: choose a shorter keyspace name"
        ));
    }
    let homes = match sets {
        [] => vec![a_home(state, None)?],
        _ => {
            let found = sets.iter().map(|set| a_home(state, Some(set)));
            found.collect::<Result<_, _>>()?
        }
    };
    if homes.len() > ranges.len() {
        return refuse(format!(
            "{count} shards cannot be spread over {} replica sets: ask for more shards",
            homes.len()
        ));
    }
    let key = RecordKey::Keyspace(name.clone());
    let names = list(homes.iter().map(|set| &set.value.name));
    let message = format!("keyspace {name} has {count} shards, on replica set {names}");
    let event = event(now, EventKind::KeyspaceCreated, &key, message);
    let mut changes = vec![Change::put(
        Revision::ZERO,
        RecordValue::Keyspace(Keyspace::new(name.clone())),
    )];
    let total = ranges.len();
    changes.extend(ranges.into_iter().enumerate().map(|(number, range)| {
        let home = homes[number * homes.len() / total];
        let shard = Shard {
            keyspace: name.clone(),
            range,
            replica_set: home.value.name.clone(),
        };
        Change::put(Revision::ZERO, RecordValue::Shard(shard))
    }));
    let besides = VschemaTable {
        keyspace: name.clone(),
        table: BESIDES.to_owned(),
        spec_json: r#"{"sharded":true}"#.to_owned(),
    };
    changes.push(Change::put(
        Revision::ZERO,
        RecordValue::VschemaTable(besides),
    ));
    whole(command(request_id, changes, event))
}
