//! Tests of coordinators restored from an old topology backup: no tablet gets a desired state below its promised epoch,
//! and no acknowledged write is lost.

use vt_proto::topology::{Coordinator, Standing};

use super::*;
use crate::{
    consensus::{
        peer::Stored,
        recovery::{RestoreError, replayed, restored},
    },
    failover::restored::SETTLE_MS,
    log::command::{Command, RecordValue},
};

/// A wall-clock time long after all events in these tests.
const LATER_MS: u64 = 1_800_000_000_000;

fn me() -> Coordinator {
    Coordinator {
        id: 1,
        address: "a:1".to_owned(),
        directory_id: "new".to_owned(),
        standing: Standing::Voter,
        formats: 1,
    }
}

impl Stage {
    /// Simulates losing the coordinators and restoring them from `copy`. The tablets are unchanged.
    fn begin_again(&mut self, copy: State) {
        let state = restored(copy, me(), "in a test", LATER_MS).unwrap();
        self.index = state.applied;
        self.core = Core::new(state);
        self.effects.clear();
        self.step(Event::LeadershipGained);
    }

    fn epoch(&self) -> Epoch {
        self.set(0).epoch
    }

    /// Lets the tablets follow their desired states until the set is stable again. Those in `gone` do nothing.
    fn heal(&mut self, gone: &[u32]) {
        for _ in 0..20 {
            self.pass(400, gone);
            let everybody: Vec<u32> = self.reports.keys().copied().collect();
            for index in everybody.into_iter().filter(|index| !gone.contains(index)) {
                let Some(desired) = self.core.desired(&alias(index)) else {
                    continue;
                };
                let report = self.report(index);
                if desired.epoch < report.promised {
                    continue;
                }
                match desired.goal {
                    Goal::Revoke => self.revoke(index),
                    Goal::Fence => {
                        self.revoke(index);
                        let report = self.report(index);
                        report.fenced = Some(desired.epoch);
                        report.serving = None;
                    }
                    Goal::Primary { .. } => self.serve(index),
                    Goal::Replica { source, .. } => {
                        let from = u32::from(source.port) - 3300;
                        let gtid = self.report(from).gtid.clone();
                        self.report(index).gtid = gtid;
                        self.report(index).serving = None;
                        self.replicate(index, from);
                    }
                    _ => {}
                }
            }
            if self.set(0).phase == Phase::Stable {
                return;
            }
        }
        panic!("{:?}: {:?}", self.set(0), self.core.blocked(&set_name(0)));
    }
}

/// A cluster and an old backup of its topology. In the backup, tablet 0 is primary of epoch 1; now the epoch is
/// `promised` and tablet 2 is primary.
fn moved_on(promised: u64) -> (Stage, State) {
    let mut stage = Stage::stable(1);
    let copy = stage.core.state().clone();
    for (index, received) in [(0, "A:1-9"), (1, "A:1-9,C:1-4"), (2, "A:1-9,C:1-5")] {
        stage.position(index, received, received);
        let report = stage.report(index);
        report.promised = Epoch(promised);
        report.serving = None;
    }
    stage.report(2).serving = Some(Epoch(promised));
    stage.report(2).replication = None;
    for replica in [0, 1] {
        stage.replicate(replica, 2);
        stage.report(replica).promised = Epoch(promised);
    }
    (stage, copy)
}

#[test]
fn a_restored_topology_continues_with_much_higher_raft_log_indexes_and_revisions() {
    let stage = Stage::stable(1);
    let copy = stage.core.state().clone();
    let first = restored(copy.clone(), me(), "", LATER_MS).unwrap();
    assert!(first.applied > copy.applied + 1_000_000_000);
    assert!(first.applied < 1 << 53, "exact in JSON");
    assert!(
        first
            .records()
            .all(|record| record.revision.0 == first.applied)
    );
    assert!(
        first.next_event > copy.next_event && first.next_schema_change > copy.next_schema_change
    );
    // Restoring the same backup a second later gives a log index above any that the first restore could reach.
    let again = restored(copy, me(), "", LATER_MS + 1_000).unwrap();
    assert!(again.applied >= first.applied + 1_000_000);
    // Restoring a backup of the restored group raises the index again.
    let later = restored(first.clone(), me(), "", LATER_MS).unwrap();
    assert!(later.applied > first.applied);
    let error = restored(first, me(), "", 5).unwrap_err();
    assert!(matches!(error, RestoreError::Clock { .. }), "{error}");
}

#[test]
fn a_restored_group_contains_only_the_restoring_coordinator() {
    let mut copy = Stage::stable(1).core.state().clone();
    for id in 1..=3 {
        let old = Coordinator {
            id,
            address: format!("old-{id}:1"),
            directory_id: "old".to_owned(),
            ..me()
        };
        copy.put(Revision(1), RecordValue::Coordinator(old));
    }
    let state = restored(copy, me(), "", LATER_MS).unwrap();
    assert_eq!(state.coordinators.len(), 1);
    assert_eq!(state.coordinators[&1].value, me());
    assert_eq!(state.next_coordinator, 4, "ids are never used again");
}

#[test]
fn after_a_restore_no_desired_state_is_sent_until_the_epoch_exceeds_those_the_tablets_saw() {
    let (mut stage, copy) = moved_on(7);
    stage.begin_again(copy);
    stage.everybody_reports();
    assert_eq!(stage.core.desired(&alias(0)), None);
    stage.pass(SETTLE_MS - 400, &[]);
    assert_eq!(stage.epoch(), Epoch(1));
    stage.pass(800, &[]);
    assert_eq!(stage.epoch(), Epoch(8));
    assert_eq!(
        stage.goal(2),
        Goal::Fence,
        "who serves is fenced, not who the copy says"
    );
    assert_eq!(stage.goal(0), Goal::Revoke);
    assert!(stage.kinds().contains(&"failover.raise".to_owned()));
}

#[test]
fn writes_acknowledged_after_the_topology_backup_are_kept() {
    // With and without failovers since the backup; with all tablets and with one lost.
    for promised in [1, 2, 7] {
        for gone in [&[][..], &[0], &[1]] {
            let (mut stage, copy) = moved_on(promised);
            stage.begin_again(copy);
            stage.heal(gone);
            let set = stage.set(0);
            assert!(set.epoch > Epoch(promised), "{promised} {gone:?}");
            // C:4 is on the primary and on tablet 1, so it was acknowledged. C:5 is only on the primary.
            let acknowledged = gtids("A:1-9,C:1-4");
            assert!(
                set.start_gtid.contains(&acknowledged),
                "{promised} {gone:?}"
            );
            assert!(set.ackers.len() <= 2);
        }
    }
}

#[test]
fn after_a_topology_restore_a_replica_set_is_blocked_until_enough_tablets_report() {
    let (mut stage, copy) = moved_on(7);
    stage.begin_again(copy);
    stage.pass(10_000, &[1, 2]);
    assert_eq!(stage.epoch(), Epoch(1));
    let blocked = stage.core.blocked(&set_name(0)).unwrap();
    assert!(
        blocked.contains("1 tablets answer, but 2 are needed"),
        "{blocked}"
    );
}

/// The replica set was created after the topology backup.
#[test]
fn a_replica_set_missing_from_the_topology_backup_keeps_its_primary() {
    let (mut stage, mut copy) = moved_on(7);
    copy.replica_sets.clear();
    copy.tablets.clear();
    stage.begin_again(copy);
    // The primary's last report is older than the transactions that the replicas have received.
    stage.position(2, "A:1-9,C:1-3", "A:1-9,C:1-3");
    stage.pass(1_000, &[2]);
    assert_eq!(stage.set(0).phase, Phase::Forming);
    stage.everybody_reports();
    assert_eq!(stage.set(0).primary, Some(alias(2)));
    assert_eq!(stage.epoch(), Epoch(8));
}

#[test]
fn after_a_restore_a_lost_tablet_is_deleted_only_with_accept_loss() {
    let (mut stage, copy) = moved_on(7);
    stage.begin_again(copy);
    stage.pass(1_200, &[1, 2]);
    for (accept_loss, gone) in [(false, 1), (true, 1)] {
        let (state, health) = (stage.core.state(), stage.core.health());
        let id = format!("{accept_loss}");
        let now = stage.now;
        let command = intent::delete_tablet(state, health, &alias(gone), accept_loss, &id, now);
        assert_eq!(command.is_ok(), accept_loss, "{command:?}");
        command.into_iter().for_each(|command| {
            stage.submit(command).unwrap();
        });
    }
    // A write that tablet 1 and another tablet acknowledged is still on that other tablet.
    stage.pass(SETTLE_MS + 400, &[1, 2]);
    assert_eq!(stage.epoch(), Epoch(1));
    stage.reports.remove(&1);
    stage.heal(&[1]);
    assert!(stage.set(0).start_gtid.contains(&gtids("A:1-9,C:1-4")));
    assert_eq!(stage.set(0).given_up, 0);
}

/// The backup names tablet 0 as primary, but tablets 0 and 1 are lost. Tested before and after the epoch is raised.
#[test]
fn after_a_restore_the_recorded_primary_can_be_deleted() {
    for is_raised in [false, true] {
        let (mut stage, copy) = moved_on(7);
        stage.begin_again(copy);
        if is_raised {
            stage.report(2).serving = None;
            stage.pass(SETTLE_MS + 400, &[]);
            assert_eq!((stage.epoch(), stage.goal(0)), (Epoch(8), Goal::Fence));
        }
        stage.pass(5_000, &[0, 1]);
        for gone in [0, 1] {
            let (state, health) = (stage.core.state(), stage.core.health());
            let id = format!("{gone}");
            let command = intent::delete_tablet(state, health, &alias(gone), true, &id, stage.now);
            stage.submit(command.unwrap()).unwrap();
            stage.reports.remove(&gone);
        }
        // A new tablet replaces the two deleted ones, and the set continues with the data of the remaining tablet.
        let mut fresh = fresh_report(3);
        fresh.tablet.replica_set = set_name(0);
        stage.reports.insert(3, fresh);
        stage.heal(&[]);
        let set = stage.set(0);
        assert_eq!(set.primary, Some(alias(2)), "{is_raised}");
        assert!(set.start_gtid.contains(&gtids("A:1-9,C:1-5")));
    }
}

/// An rdonly tablet never acknowledged, so deleting it does not change how many tablets must answer.
#[test]
fn deleting_an_rdonly_tablet_after_a_restore_counts_as_no_loss() {
    let (mut stage, mut copy) = moved_on(7);
    let mut tablet = fresh_report(3).tablet;
    tablet.replica_set = set_name(0);
    tablet.kind = TabletKind::Rdonly;
    copy.put(Revision(1), RecordValue::Tablet(tablet));
    stage.begin_again(copy);
    let (state, health) = (stage.core.state(), stage.core.health());
    let command = intent::delete_tablet(state, health, &alias(3), true, "x", stage.now);
    stage.submit(command.unwrap()).unwrap();
    assert_eq!(stage.set(0).given_up, 0);
    stage.heal(&[1]);
}

/// The backup lacks the later epochs, so its history is no guide to the tablets' current replication sources.
#[test]
fn a_restore_clears_the_history_of_epochs() {
    let mut copy = Stage::stable(1).core.state().clone();
    let set = copy.replica_sets.get_mut(&set_name(0)).unwrap();
    set.value.history = vec![vt_proto::topology::FinishedEpoch {
        epoch: Epoch(0),
        primary: alias(1),
        kept: GtidSet::new(),
    }];
    let state = restored(copy, me(), "", LATER_MS).unwrap();
    assert_eq!(state.replica_sets[&set_name(0)].value.history, []);
}

#[test]
fn a_tablet_that_reports_a_higher_epoch_late_makes_the_coordinator_raise_the_epoch_again() {
    let (mut stage, copy) = moved_on(1);
    stage.begin_again(copy);
    stage.report(1).promised = Epoch(9);
    stage.heal(&[1]);
    assert_eq!(stage.epoch(), Epoch(2));
    stage.heal(&[]);
    assert!(stage.epoch() > Epoch(9) || stage.set(0).phase == Phase::Stable);
    stage.pass(2_000, &[]);
    stage.heal(&[]);
    assert_eq!(stage.epoch(), Epoch(10));
}

#[test]
fn the_log_of_a_surviving_coordinator_is_replayed_to_the_end() {
    let state = State::first("test".to_owned(), 1, vec![me()]);
    let mut stored = Stored::bootstrap(vec![1], 1, crate::log::codec::encode_state(&state));
    let put = |id: u64| Coordinator {
        id,
        address: format!("b{id}:1"),
        ..me()
    };
    for (index, id) in [(2, 2), (4, 3)] {
        let value = RecordValue::Coordinator(put(id));
        let change = Change::put(Revision::ZERO, value);
        let command = Command::new(format!("r{index}"), vec![change], Vec::new());
        let entry = |index, data| vt_proto::wire::RaftEntry {
            index,
            term: 1,
            data,
            ..Default::default()
        };
        stored
            .entries
            .push(entry(index, crate::log::codec::encode_command(&command)));
        stored.entries.push(entry(index + 1, Vec::new()));
    }
    let replayed = replayed(&stored).unwrap();
    assert_eq!(replayed.applied, 5);
    assert_eq!(replayed.coordinators.len(), 3);
}
