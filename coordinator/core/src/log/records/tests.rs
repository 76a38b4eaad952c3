//! Tests of the text form of record kinds and keys.

use super::*;

#[test]
fn topology_record_keys_are_displayed_as_kind_and_name() {
    let keyspace = || "shop".parse().unwrap();
    let cases = [
        (RecordKey::Cell("zone1".parse().unwrap()), "cell/zone1"),
        (RecordKey::Keyspace(keyspace()), "keyspace/shop"),
        (
            RecordKey::Shard(keyspace(), "-80".parse().unwrap()),
            "shard/shop/-80",
        ),
        (
            RecordKey::ReplicaSet("rs-1".parse().unwrap()),
            "replica-set/rs-1",
        ),
        (
            RecordKey::Tablet("zone1-100".parse().unwrap()),
            "tablet/zone1-100",
        ),
        (
            RecordKey::VschemaTable(keyspace(), "orders".to_owned()),
            "vschema/shop/orders",
        ),
        (RecordKey::SchemaChange(7), "schema-change/7"),
        (RecordKey::Coordinator(3), "coordinator/3"),
        (
            RecordKey::Drain("zone1-100".parse().unwrap()),
            "drain/zone1-100",
        ),
        (RecordKey::User("o'hara".parse().unwrap()), "user/o'hara"),
        (RecordKey::Store("nfs".parse().unwrap()), "store/nfs"),
        (
            RecordKey::BackupPolicy("a".parse().unwrap()),
            "backup-policy/a",
        ),
        (
            RecordKey::Backup("a".parse().unwrap(), "b".to_owned()),
            "backup/a/b",
        ),
        (
            RecordKey::Restore("a".parse().unwrap(), "b".to_owned()),
            "restore/a/b",
        ),
        (RecordKey::Hold("a".parse().unwrap()), "hold/a"),
        (RecordKey::Follow("a".parse().unwrap()), "follow/a"),
        (RecordKey::Workflow(4), "workflow/4"),
        (
            RecordKey::Revocation("0F".repeat(16).parse().unwrap()),
            "revocation/0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f",
        ),
        (RecordKey::WayBack("a".parse().unwrap()), "way-back/a"),
        (RecordKey::QueryRule(5), "query-rule/5"),
        (RecordKey::CellPolicy("a".parse().unwrap()), "cell-policy/a"),
        (
            RecordKey::PreferredCell("a".parse().unwrap()),
            "preferred-cell/a",
        ),
    ];
    assert_eq!(cases.len(), RecordKind::ALL.len(), "every kind");
    for ((key, shown), kind) in cases.into_iter().zip(RecordKind::ALL) {
        assert_eq!(key.to_string(), shown);
        assert_eq!(key.kind(), *kind);
        assert_eq!(kind.word().parse(), Ok(*kind));
        assert_eq!(RecordKey::from_wire(Some(key.to_wire())), Ok(key));
    }
    let error = "table".parse::<RecordKind>().unwrap_err().to_string();
    assert!(error.contains("replica-set, tablet, vschema"), "{error}");
}
