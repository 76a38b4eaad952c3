//! Tests of backups and restores that overlap with a failover, a clone, a change of leader or each other.

use vt_proto::backups::SideCopy;

use super::*;

impl Stage {
    fn worker(&self) -> Option<TabletAlias> {
        self.context().backups().last()?.worker.clone()
    }

    fn may_collect(&self) -> bool {
        backup::note(&self.context(), Finding::CollectionBegins).is_some()
    }
}

#[test]
fn a_backup_donor_with_the_most_writes_is_promoted_and_stops_its_backup() {
    let mut stage = Stage::backed_up();
    assert_eq!(stage.worker(), Some(alias(2)));
    stage.position(1, "A:1-9", "A:1-9");
    stage.position(2, "A:1-12", "A:1-12");
    stage.exit(0);
    stage.pass(400, &[]);
    stage.revoke(1);
    stage.revoke(2);
    stage.pass(400, &[]);
    assert_eq!(stage.set(0).primary, Some(alias(2)));
    assert_eq!(stage.jobs(2), []);
    stage.later(0);
    assert_eq!(
        (stage.worker(), stage.states()),
        (None, vec![BackupState::Copying])
    );
}

#[test]
fn a_backup_moves_off_the_primary_when_a_tablet_needs_a_clone() {
    let mut stage = Stage::proven();
    stage
        .wish(|leader| leader.create_backup("", Some(&alias(0)), true))
        .unwrap();
    stage.later(0);
    assert_eq!(stage.worker(), Some(alias(0)));
    stage.report(1).awaits_copy = true;
    stage.later(0);
    assert_eq!((stage.jobs(0).len(), stage.worker()), (0, Some(alias(2))));
}

#[test]
fn a_damaged_page_moves_the_backup_to_another_tablet() {
    let mut stage = Stage::backed_up();
    stage.end_jobs(2, Some("backup.page_damaged"));
    assert_eq!(stage.worker(), Some(alias(1)));
}

#[test]
fn a_new_leader_continues_the_running_backup() {
    let mut stage = Stage::backed_up();
    let job = stage.jobs(2);
    for _ in 0..2 {
        stage.step(Event::LeadershipLost);
        stage.step(Event::LeadershipGained);
        stage.later(1_000);
        assert_eq!(stage.jobs(2), job);
    }
    stage.end_jobs(2, None);
    assert_eq!(stage.states(), [BackupState::Verifying]);
}

#[test]
fn a_restore_whose_host_dies_begins_again_elsewhere() {
    let mut stage = Stage::proven();
    let (state, name) = (stage.core.state(), "shop".parse().unwrap());
    let create = intent::create_keyspace(state, &name, None, "k", stage.now);
    stage.submit(create.unwrap()).unwrap();
    let side = SideCopy {
        keyspace: "shop".parse().unwrap(),
        into: "rescue".parse().unwrap(),
        tables: Vec::new(),
    };
    stage.restore(What::Side(side), false, false).unwrap();
    stage.later(0);
    assert_eq!(stage.jobs(1)[0].id.kind, JobKind::Beside);
    stage.reports.remove(&1);
    stage.pass(61_000, &[]);
    assert_eq!(stage.jobs(2)[0].id.attempt, 2);
}

#[test]
fn a_tablet_restore_is_refused_for_the_primary_and_for_a_required_semi_sync_replica() {
    let mut stage = Stage::proven();
    stage.report(2).amnesiac = true;
    stage.everybody_reports();
    for (index, hint) in [(0, "is the primary"), (1, "need the acknowledgements")] {
        let refused = stage.restore(What::Tablet(alias(index)), true, false);
        assert!(refused.unwrap_err().to_string().contains(hint), "{hint}");
    }
}

#[test]
fn no_garbage_collection_during_a_backup_a_verification_or_a_restore() {
    let mut stage = Stage::backed_up();
    for _copy_and_proof in 0..2 {
        assert!(!stage.may_collect());
        stage.end_jobs(2, None);
    }
    assert!(stage.may_collect());
    stage.restore(What::Tablet(alias(1)), true, false).unwrap();
    assert!(!stage.may_collect());
}

/// Covers 29 March and 25 October 2026, when daylight saving time begins and ends in Europe.
#[test]
fn a_daily_backup_is_due_once_a_day_all_year() {
    let rules = BackupRules {
        every_ms: Some(DAY_MS),
        at_ms: 3 * HOUR_MS / 2,
        ..Default::default()
    };
    let mut due = 20_454 * DAY_MS + rules.at_ms;
    for _ in 0..365 {
        for late_ms in [0, HOUR_MS, DAY_MS - 1] {
            assert_eq!(backup::next_ms(&rules, due + late_ms), Some(due + DAY_MS));
        }
        due += DAY_MS;
    }
}
