//! Backups and restores, from the operator's request through the tasks of agents to the records.

mod retired;
mod scenarios;

use vt_proto::{
    backups::{
        Backup, BackupRules, BackupState, CopyFacts, DAY_MS, HOUR_MS, RestoreFacts, RestorePoint,
        RestoreState, Store,
    },
    task::{ArchiveReport, Job, JobKind, JobReport, TaskProblem, TaskReports},
    wire,
};

use super::*;
use crate::{
    backup::{BackupContext, Commit, Finding, StoreScan, retention::expired},
    intent::{
        backups::{BackupChange, LeaderView},
        restores::{Planned, What, Wish},
    },
};

fn store() -> Store {
    Store {
        name: "nfs".parse().unwrap(),
        url: "/backups".to_owned(),
        credentials_file: None,
        key_file: None,
        key_id: None,
    }
}

impl Stage {
    /// A stable set with a daily schedule, whose first backup is being copied.
    fn backed_up() -> Self {
        let mut stage = Self::stable(1);
        stage.now.unix_ms = 20_000 * DAY_MS;
        stage.wish(|leader| leader.add_store(&store())).unwrap();
        stage
            .wish(|leader| leader.set_rules(&[set_name(0)], None, |it| it.every_ms = Some(DAY_MS)))
            .unwrap();
        for index in 0..3 {
            let archive = ArchiveReport {
                epoch: Epoch(1),
                fresh_ms: stage.now.unix_ms,
                ..Default::default()
            };
            stage.report(index).tasks = Some(Box::new(TaskReports {
                archive: Some(archive),
                ..Default::default()
            }));
        }
        stage.later(0);
        stage
    }

    fn proven() -> Self {
        let mut stage = Self::backed_up();
        stage.end_jobs(2, None);
        stage.end_jobs(2, None);
        stage
    }

    fn wish(
        &mut self,
        make: impl Fn(LeaderView<'_>) -> Result<Commit, Refusal>,
    ) -> Result<Revision, Refusal> {
        let commit = make(self.core.leader_view(self.now))?;
        self.submit(commit.into_command(&format!("wish-{}", self.index)))
    }

    /// Advances the wall clock by `ms`, and gives the leader time to decide.
    fn later(&mut self, ms: u64) {
        self.now.unix_ms += ms;
        self.pass(600, &[]);
    }

    fn context(&self) -> BackupContext<'_> {
        self.core.backups(&set_name(0), self.now).unwrap()
    }

    fn states(&self) -> Vec<BackupState> {
        self.context().backups().map(|it| it.state).collect()
    }

    /// A tablet's backup jobs as its agent receives them, after conversion to protobuf and back.
    fn jobs(&self, index: u32) -> Vec<Job> {
        let sent = wire::Desired::from(self.core.desired(&alias(index)).unwrap());
        Desired::try_from(sent).unwrap().tasks.unwrap().jobs
    }

    fn end_jobs(&mut self, index: u32, error: Option<&str>) {
        let end = |job: Job| JobReport {
            copy: Some(CopyFacts {
                end_ms: self.now.unix_ms,
                ..Default::default()
            }),
            restored: Some(RestoreFacts {
                gtid: job.point.map(|it| it.gtid).unwrap_or_default(),
                ..Default::default()
            }),
            problem: error.map(|code| TaskProblem {
                code: code.to_owned(),
                message: "no".to_owned(),
            }),
            ..JobReport::begun(job.id)
        };
        let ended: Vec<_> = self.jobs(index).into_iter().map(end).collect();
        assert!(!ended.is_empty(), "tablet {index} has no job");
        self.report(index).tasks.as_mut().unwrap().jobs = ended;
        self.later(0);
        self.later(3_000);
    }

    fn restore(
        &mut self,
        what: What,
        replace: bool,
        accept_loss: bool,
    ) -> Result<Revision, Refusal> {
        let point = RestorePoint {
            lineage: 0,
            backup: "b".to_owned(),
            gtid: gtids("A:1-5"),
            with_log: true,
        };
        let planned = Planned {
            points: [(set_name(0), point)].into(),
            newest_epoch: Epoch(8),
            vschema: Vec::new(),
        };
        let wish = Wish {
            what,
            replace,
            accept_loss,
        };
        self.wish(|leader| leader.start_restore(&wish, &planned))
    }
}

#[test]
fn a_scheduled_backup_is_taken_verified_and_repeated_and_is_reported_when_overdue() {
    let generation = |stage: &Stage| stage.core.desired(&alias(0)).unwrap().generation;
    let mut stage = Stage::proven();
    assert_eq!(generation(&stage), generation(&Stage::stable(1)));
    stage.later(2 * HOUR_MS);
    assert_eq!(stage.states(), [BackupState::Verified]);
    let id = stage.context().newest_proven().unwrap().id.clone();
    assert!(
        stage
            .wish(|leader| leader.change_backup(&id, BackupChange::Delete { force: false }))
            .is_err()
    );
    stage.later(HOUR_MS);
    assert_eq!(
        stage.states(),
        [BackupState::Verified, BackupState::Copying]
    );
    let read = codec::decode_state(&codec::encode_state(stage.core.state())).unwrap();
    assert!(read.records().eq(stage.core.state().records()));
    stage.later(DAY_MS);
    let alarms = backup::alarms(&stage.context(), &StoreScan::default());
    assert!(
        alarms
            .iter()
            .map(|it| &it.code)
            .eq(["archive.behind", "backup.overdue"])
    );
    assert!(super::findings::ids(&stage).contains("backup-old"));
}

#[test]
fn a_large_running_backup_gets_more_time_before_it_is_overdue() {
    let mut stage = Stage::proven();
    for backup in stage.core.state.backups.values_mut() {
        backup.value.copy.as_mut().unwrap().bytes_data = 1_000_000_000_000;
    }
    for (ms, is_overdue) in [(DAY_MS + 10 * HOUR_MS, false), (7 * HOUR_MS, true)] {
        stage.later(ms);
        assert!(stage.context().backups().any(Backup::is_under_way));
        let alarms = backup::alarms(&stage.context(), &StoreScan::default());
        assert_eq!(
            alarms.iter().any(|it| it.code == "backup.overdue"),
            is_overdue
        );
    }
}

#[test]
fn a_backup_is_marked_damaged_for_corrupt_data_but_not_for_lack_of_disk_space() {
    for (code, state) in [
        ("store.damaged", BackupState::Damaged),
        ("restore.room", BackupState::Stored),
    ] {
        let mut stage = Stage::backed_up();
        stage.end_jobs(2, None);
        for index in [2, 1, 2] {
            stage.end_jobs(index, Some(code));
        }
        assert_eq!(stage.states(), [state]);
    }
}

#[test]
fn a_switchover_takes_priority_over_a_running_backup() {
    let mut stage = Stage::backed_up();
    assert_eq!(stage.jobs(2)[0].id.kind, JobKind::Copy);
    let asked = intent::switchover(
        stage.core.state(),
        stage.core.health(),
        &set_name(0),
        Some(&alias(2)),
        "s",
        stage.now,
    );
    stage.submit(asked.unwrap()).unwrap();
    assert_eq!(stage.jobs(2), []);
    stage.pass(100, &[]);
    assert_eq!(stage.context().backups().next().unwrap().worker, None);
}

#[test]
fn archiving_and_then_the_backup_job_move_away_from_a_silent_tablet() {
    let mut stage = Stage::backed_up();
    assert_eq!(stage.context().policy.archiver, Some(alias(2)));
    stage.reports.remove(&2);
    stage.pass(11_000, &[]);
    assert_eq!(stage.context().policy.archiver, Some(alias(1)));
    stage.pass(50_000, &[]);
    stage.later(3_000);
    assert_eq!((stage.jobs(1).len(), stage.jobs(2).len()), (1, 0));
}

#[test]
fn a_gap_in_the_binlog_archive_triggers_one_backup_which_waits_for_garbage_collection() {
    let mut stage = Stage::proven();
    let note = |stage: &mut Stage, finding| {
        let commit = backup::note(&stage.context(), finding)?;
        stage.wish(|_| Ok(commit.clone())).ok()
    };
    note(&mut stage, Finding::CollectionBegins).unwrap();
    stage
        .report(2)
        .tasks
        .as_mut()
        .unwrap()
        .archive
        .as_mut()
        .unwrap()
        .gap = gtids("A:3");
    stage.later(0);
    assert_eq!((stage.states().len(), stage.jobs(2).len()), (2, 0));
    note(&mut stage, Finding::CollectionEnds).unwrap();
    stage.later(0);
    assert_eq!(note(&mut stage, Finding::CollectionBegins), None);
    stage.end_jobs(2, None);
    assert_eq!(
        stage.states(),
        [BackupState::Verified, BackupState::Verifying]
    );
}

#[test]
fn a_diverged_binlog_archive_triggers_one_backup() {
    let mut stage = Stage::proven();
    let tasks = stage.report(2).tasks.as_mut().unwrap();
    tasks.archive.as_mut().unwrap().diverged = true;
    stage.later(0);
    stage.end_jobs(2, None);
    stage.end_jobs(2, None);
    assert_eq!(stage.states(), [BackupState::Verified; 2]);
}

#[test]
fn retention_counts_only_verified_backups() {
    // Columns: daily backups from Thursday 1 January (Verified, Stored, Pinned), days to keep backups, days to keep the
    // log, weekly backups to keep, and the result, in which `-` marks an expired backup.
    for (days, keep, log, keep_weekly, left) in [
        ("VVVVVV", 0, 0, 0, "----VV"),
        ("VVVVVV", 2, 0, 0, "---VVV"),
        ("VVSSSS", 0, 0, 0, "VVSSSS"),
        ("SSVSSS", 0, 0, 0, "SSVSSS"),
        ("PVSVVV", 0, 0, 0, "P---VV"),
        ("VVSVVV", 0, 3, 0, "-V-VVV"),
        ("VVVVVVVV", 0, 0, 2, "---V--VV"),
    ] {
        let backup = |(day, mark)| Backup {
            state: BackupState::Stored,
            verified_ms: (mark != 'S').then_some(0),
            pinned: mark == 'P',
            ..Backup::asked(set_name(0), format!("{day}"), 0, day * DAY_MS)
        };
        let all: Vec<Backup> = (0u64..).zip(days.chars()).map(backup).collect();
        let rules = BackupRules {
            keep_ms: keep * DAY_MS,
            log_ms: log * DAY_MS,
            keep_weekly,
            ..Default::default()
        };
        let gone = expired(&rules, &all.iter().collect::<Vec<_>>());
        let marks = all
            .iter()
            .zip(days.chars())
            .map(|(it, mark)| if gone.contains(&it) { '-' } else { mark });
        assert_eq!(marks.collect::<String>(), left);
    }
}

#[test]
fn a_failed_restore_leaves_the_replica_set_unchanged() {
    let mut stage = Stage::proven();
    let before = stage.set(0).clone();
    assert!(stage.restore(What::Tablet(alias(0)), true, false).is_err());
    stage
        .restore(What::ReplicaSet(set_name(0)), true, false)
        .unwrap();
    stage.end_jobs(0, None);
    stage.end_jobs(1, Some("restore.room"));
    assert_eq!(
        stage.context().restores().next().unwrap().state,
        RestoreState::Failed
    );
    assert_eq!((stage.set(0), stage.jobs(0)), (&before, Vec::new()));
}

/// Only the archive has GTIDs A:10-12. Truncating it to the GTID set that the failover kept would lose them.
#[test]
fn transactions_discarded_by_a_failover_with_accept_loss_stay_in_the_binlog_archive() {
    for kept in ["A:1-9", ""] {
        let mut stage = Stage::proven();
        stage.position(1, kept, kept);
        stage.position(2, "A:1-12", "A:1-12");
        stage.everybody_reports();
        deletions::lose_source(&mut stage, 1);
        stage.pass(4_000, &[0, 2]);
        deletions::delete(&mut stage, 2, true).unwrap();
        let old = stage.reports.remove(&2).unwrap();
        stage.pass(200, &[0]);
        stage.revoke(1);
        stage.pass(400, &[0]);
        stage.serve(1);
        let mut reigns = 0;
        for _ in 0..20 {
            let tasks = stage.core.desired(&alias(1)).unwrap().tasks.unwrap();
            if let Some(reign) = tasks.reign {
                assert_eq!((reign.epoch, tasks.lineage), (Epoch(2), 2));
                let origin = tasks.origin.unwrap();
                assert_eq!((origin.lineage, origin.gtid), (0, gtids(kept)));
                reigns += 1;
            }
            stage.reports(1);
            stage.pass(50, &[0]);
        }
        assert!(reigns > 0, "{:?}", stage.set(0));
        let context = stage.context();
        let backups = context.backups().map(|it| (it.lineage, it.state));
        assert!(backups.eq([(0, BackupState::Verified), (2, BackupState::Copying)]));
        // The deleted tablet is refused, so that a clone of the new primary does not overwrite its data.
        stage.reports.insert(2, old);
        stage.reports(2);
        assert!(stage.core.refused(&alias(2)).is_some());
    }
}

#[test]
fn a_restored_replica_set_starts_from_the_restored_data_and_refuses_unrestored_tablets() {
    let mut stage = Stage::proven();
    (0..3).for_each(|index| stage.position(index, "A:1-9", "A:1-9"));
    let old = stage.reports.remove(&2).unwrap();
    stage.pass(2_000, &[]);
    for (replace, accept_loss, hint) in [(true, false, "--accept-loss"), (false, true, "--replace")]
    {
        let refused = stage
            .restore(What::ReplicaSet(set_name(0)), replace, accept_loss)
            .unwrap_err();
        assert!(refused.to_string().contains(hint), "{refused}");
    }
    stage
        .restore(What::ReplicaSet(set_name(0)), true, true)
        .unwrap();
    stage.end_jobs(0, None);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.end_jobs(1, None);
    for index in [1, 0] {
        stage.pass(11_000, &[]);
        assert_eq!(
            (&stage.set(0).phase, stage.context().policy.lineage),
            (&Phase::Forming, 9)
        );
        let told = stage.core.publisher.last().unwrap();
        assert_eq!(told.replica_sets[0].lineage, 9);
        stage.report(index).serving = None;
        stage.position(index, "A:1-5", "A:1-5");
        stage.end_jobs(index, None);
    }
    assert_eq!(
        (stage.set(0).epoch, &stage.set(0).start_gtid),
        (Epoch(10), &gtids("A:1-5"))
    );
    stage.reports.insert(2, old);
    stage.reports(2);
    assert!(
        stage
            .core
            .refused(&alias(2))
            .unwrap()
            .contains("was restored")
    );
}
