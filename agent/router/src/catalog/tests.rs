//! Tests the cache of keyspaces across changes of routing.

use vt_proto::routing::ShardRoute;

use super::*;

/// The keyspace `shop`, with its two shards on these replica sets.
fn shop(sets: [&str; 2]) -> Arc<KeyspaceRoute> {
    let shards = [("-80", "shop$_80"), ("80-", "shop$80_")]
        .into_iter()
        .zip(sets);
    let shards = shards.map(|((range, schema), set)| ShardRoute {
        range: range.parse().unwrap(),
        schema: schema.to_owned(),
        replica_set: set.parse().unwrap(),
    });
    Arc::new(KeyspaceRoute {
        name: "shop".parse().unwrap(),
        shards: shards.collect(),
        vschema: None,
        routing_rules: None,
        workflows: Vec::new(),
        handovers: Vec::new(),
        last_switch: None,
        online_ddl: false,
        transaction_mode: None,
    })
}

#[test]
fn a_plan_from_before_a_move_selects_a_schema_that_its_replica_set_has() {
    let (cache, snapshot) = (CatalogCache::default(), RoutingSnapshot::default());
    cache.learn(&snapshot, &shop(["new", "old"]), Revision(1));
    cache.learn(&snapshot, &shop(["new", "new"]), Revision(2));
    for (set, expected) in [("old", "shop$80_"), ("new", "shop$_80")] {
        let number = cache.number(&set.parse().unwrap());
        assert_eq!(&*cache.home(number, "shop$80_").unwrap().schema, expected);
    }
}
