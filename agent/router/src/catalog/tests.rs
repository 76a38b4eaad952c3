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
        layouts: Vec::new(),
        last_switch: None,
        online_ddl: false,
        is_changing_columns: false,
        transaction_mode: None,
    })
}

#[test]
fn a_plan_from_before_a_move_selects_a_schema_that_its_replica_set_has() {
    let (cache, snapshot) = (CatalogCache::default(), RoutingSnapshot::default());
    cache.learn(&snapshot, &shop(["new", "old"]), false);
    cache.learn(&snapshot, &shop(["new", "new"]), false);
    for (set, expected) in [("old", "shop$80_"), ("new", "shop$_80")] {
        let number = cache.number(&set.parse().unwrap());
        assert_eq!(&*cache.home(number, "shop$80_").unwrap().schema, expected);
    }
}

#[test]
fn tables_that_two_sessions_read_at_the_same_time_are_both_cached() {
    let cache = CatalogCache::default();
    let snapshot = RoutingSnapshot {
        keyspaces: vec![shop(["a", "a"])],
        ..RoutingSnapshot::default()
    };
    let begin = || cache.for_statement(&snapshot, Some("shop"), &[]);
    for (mut catalog, table) in [(begin(), b"one"), (begin(), b"two")] {
        cache.learn_columns(&mut catalog, "shop", table, Vec::new());
    }
    let cached = begin().own.unwrap();
    assert_eq!(Vec::from_iter(cached.tables.keys()), [b"one", b"two"]);
}

#[test]
fn expired_tables_are_read_ahead_once_several_others_were_needed() {
    let cache = CatalogCache::default();
    let mut snapshot = RoutingSnapshot {
        keyspaces: vec![shop(["a", "a"])],
        ..RoutingSnapshot::default()
    };
    let learn = |snapshot: &RoutingSnapshot, tables: &[u8]| {
        let mut catalog = cache.for_statement(snapshot, Some("shop"), &[]);
        for table in tables.chunks(1) {
            cache.learn_columns(&mut catalog, "shop", table, Vec::new());
        }
        cache.expired_tables(("shop", b"i"), Role::Primary).concat()
    };
    assert_eq!(learn(&snapshot, b"abcdefghijk"), b"");
    snapshot.version.revision = Revision(2);
    assert_eq!(learn(&snapshot, b"abd"), b"");
    assert_eq!(learn(&snapshot, b"j"), b"kcef");
}
