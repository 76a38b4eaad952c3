//! Tests that the tablet with the oldest MySQL is primary while versions differ, because replication from a newer
//! version may break.

use vt_proto::ids::KeyspaceName;

use super::*;

const OLD: Option<u32> = Some(80_044);
const NEW: Option<u32> = Some(80_403);

fn switchover(stage: &Stage, to: Option<u32>) -> Result<(), String> {
    let (state, health) = (stage.core.state(), stage.core.health());
    let to = to.map(alias);
    let asked = intent::switchover(state, health, &set_name(0), to.as_ref(), "a", stage.now);
    asked.map(drop).map_err(|refused| refused.to_string())
}

#[test]
fn a_switchover_to_a_newer_mysql_is_allowed_only_if_no_older_replica_is_left() {
    let mut stage = Stage::stable(1);
    for (index, version) in [(0, OLD), (1, NEW), (2, OLD)] {
        stage.report(index).mysql_version = version;
    }
    (0..3).for_each(|index| stage.reports(index));
    let refused = switchover(&stage, Some(1)).unwrap_err();
    assert!(
        refused.contains("newer than that of zone1-102"),
        "{refused}"
    );
    assert_eq!(switchover(&stage, Some(2)), Ok(()));
    assert_eq!(switchover(&stage, None), Ok(()), "the other is chosen");
    // The present primary is the last to be upgraded.
    stage.report(2).mysql_version = NEW;
    stage.reports(2);
    assert_eq!(switchover(&stage, Some(1)), Ok(()));
}

#[test]
fn a_failover_prefers_the_oldest_mysql_version_among_replicas_with_all_transactions() {
    for (versions, expected) in [([NEW, OLD], 2), ([OLD, NEW], 1), ([None, None], 1)] {
        let mut stage = Stage::stable(1);
        for (index, version) in (1..).zip(versions) {
            stage.report(index).mysql_version = version;
            stage.position(index, "A:1-9", "A:1-9");
        }
        stage.exit(0);
        stage.reports(0);
        for index in [1, 2] {
            stage.revoke(index);
            stage.reports(index);
        }
        assert_eq!(stage.set(0).primary, Some(alias(expected)), "{versions:?}");
    }
}

#[test]
fn a_schema_change_waits_for_replicas_that_are_older_than_the_primary() {
    let mut stage = Stage::stable(1);
    let keyspace: KeyspaceName = "shop".parse().unwrap();
    let state = stage.core.state();
    let create = intent::create_keyspace(state, &keyspace, None, "k", stage.now).unwrap();
    stage.submit(create).unwrap();
    for (versions, refused) in [
        ([NEW, OLD, NEW], Some("zone1-101 runs an older MySQL")),
        ([OLD, NEW, NEW], None),
        ([NEW, None, NEW], None),
        ([NEW, NEW, NEW], None),
    ] {
        for (index, version) in (0..).zip(versions) {
            stage.report(index).mysql_version = version;
            stage.reports(index);
        }
        let (state, health) = (stage.core.state(), stage.core.health());
        let statements = vec!["DROP TABLE t".to_owned()];
        let asked = intent::apply_schema(state, health, &keyspace, statements, "s", stage.now);
        let said = asked.err().map(|refused| refused.to_string());
        match refused {
            Some(words) => assert!(said.unwrap().contains(words)),
            None => assert_eq!(said, None, "{versions:?}"),
        }
    }
}
