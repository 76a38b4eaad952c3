//! Tests of deleting a replica set, and of what becomes of its backups.

use super::*;

fn delete(stage: &mut Stage) -> Result<Revision, String> {
    stage
        .wish(|leader| leader.delete_replica_set(&set_name(0)))
        .map_err(|it| it.to_string())
}

#[test]
fn a_replica_set_is_deleted_only_when_it_has_no_shards_and_no_running_agents() {
    let (mut stage, shop) = (Stage::stable(1), "shop".parse().unwrap());
    let created = intent::create_keyspace(stage.core.state(), &shop, None, "create", stage.now);
    stage.submit(created.unwrap()).unwrap();
    assert!(
        delete(&mut stage)
            .unwrap_err()
            .contains("has shards of shop")
    );
    let dropped = intent::delete_keyspace(stage.core.state(), &shop, "drop", stage.now);
    stage.submit(dropped.unwrap()).unwrap();
    assert!(delete(&mut stage).unwrap_err().contains("stop them first"));
    stage.pass(5_000, &[0, 1, 2]);
    delete(&mut stage).unwrap();
    stage.pass(1_000, &[0, 1, 2]);
    assert!(stage.core.state().replica_sets.is_empty() && stage.core.state().tablets.is_empty());
}

#[test]
fn a_deleted_replica_set_keeps_its_backups_and_refuses_its_former_tablets() {
    let mut stage = Stage::proven();
    stage.later(DAY_MS);
    stage.pass(5_000, &[0, 1, 2]);
    delete(&mut stage).unwrap();
    // The agents of the deleted replica set report again.
    stage.later(30 * DAY_MS);
    assert!(
        stage
            .core
            .refused(&alias(0))
            .unwrap()
            .contains("was deleted")
    );
    assert!(stage.core.state().replica_sets.is_empty());
    assert_eq!(stage.states(), [BackupState::Verified, BackupState::Failed]);
    assert_eq!(backup::alarms(&stage.context(), &StoreScan::default()), []);
    let id = stage.context().newest_proven().unwrap().id.clone();
    for (change, is_done) in [
        (BackupChange::Verify, false),
        (BackupChange::Delete { force: true }, true),
    ] {
        assert_eq!(
            stage
                .wish(|leader| leader.change_backup(&id, change))
                .is_ok(),
            is_done
        );
    }
}
