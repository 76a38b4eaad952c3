//! Tests of a group restored from an old copy: no tablet gets a desired state below its promised epoch, and no
//! acknowledged write is lost.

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

/// Long after everything that happens here.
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
    /// The coordinators are lost and begin again from `copy`; the tablets are as they are.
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

    /// The tablets do what they are told, until the set is stable again; whoever is `gone` does nothing.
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

/// Tablet 0 was primary of epoch 1 when the copy was made; since then epochs went up to `promised` and 2 is primary.
fn moved_on(promised: u64) -> (Stage, State) {
    let mut stage = Stage::stable_in(format::NEWEST);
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
fn everything_that_only_grows_goes_on_above() {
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
    // The same copy once more, a second later: above the first group however much it wrote.
    let again = restored(copy, me(), "", LATER_MS + 1_000).unwrap();
    assert!(again.applied >= first.applied + 1_000_000);
    // And a copy of the group that was restored.
    let later = restored(first.clone(), me(), "", LATER_MS).unwrap();
    assert!(later.applied > first.applied);
    let error = restored(first, me(), "", 5).unwrap_err();
    assert!(matches!(error, RestoreError::Clock { .. }), "{error}");
}

#[test]
fn only_the_one_that_begins_is_in_the_group() {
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
fn nobody_gets_orders_before_the_epoch_is_above_every_promise() {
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
fn what_was_acknowledged_after_the_copy_is_kept() {
    // With and without failovers since the copy, with everybody there and with one tablet lost.
    for promised in [1, 2, 7] {
        for gone in [&[][..], &[0], &[1]] {
            let (mut stage, copy) = moved_on(promised);
            stage.begin_again(copy);
            stage.heal(gone);
            let set = stage.set(0);
            assert!(set.epoch > Epoch(promised), "{promised} {gone:?}");
            // The primary and tablet 1 have 4, so it was acknowledged; 5 is on the primary alone.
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
fn too_few_answers_wait_for_more() {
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

/// It was made after the copy, and its primary goes on.
#[test]
fn a_set_that_the_copy_does_not_know_keeps_its_primary() {
    let (mut stage, mut copy) = moved_on(7);
    copy.replica_sets.clear();
    copy.tablets.clear();
    stage.begin_again(copy);
    // What it has said last is older than what the others have received.
    stage.position(2, "A:1-9,C:1-3", "A:1-9,C:1-3");
    stage.pass(1_000, &[2]);
    assert_eq!(stage.set(0).phase, Phase::Forming);
    stage.everybody_reports();
    assert_eq!(stage.set(0).primary, Some(alias(2)));
    assert_eq!(stage.epoch(), Epoch(8));
}

#[test]
fn retired_tablets_can_be_given_up() {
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
    // What tablet 1 and another have acknowledged is with that other one too.
    stage.pass(SETTLE_MS + 400, &[1, 2]);
    assert_eq!(stage.epoch(), Epoch(1));
    stage.reports.remove(&1);
    stage.heal(&[1]);
    assert!(stage.set(0).start_gtid.contains(&gtids("A:1-9,C:1-4")));
    assert_eq!(stage.set(0).given_up, 0);
}

/// The copy names tablet 0 as primary, and its host is gone with that of tablet 1. Once before the epoch is raised and once after that.
#[test]
fn the_recorded_primary_can_be_given_up() {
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
        // Another takes their place, and what the last one has goes on.
        let mut fresh = fresh_report(3);
        fresh.tablet.replica_set = set_name(0);
        stage.reports.insert(3, fresh);
        stage.heal(&[]);
        let set = stage.set(0);
        assert_eq!(set.primary, Some(alias(2)), "{is_raised}");
        assert!(set.start_gtid.contains(&gtids("A:1-9,C:1-5")));
    }
}

/// It never acknowledged, so that nobody else is asked in its place.
#[test]
fn a_read_only_tablet_is_given_up_without_consequence() {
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

/// The copy knows of no epoch after it, so that nobody can say who followed whom since.
#[test]
fn the_history_begins_anew() {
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
fn a_promise_that_is_heard_late_raises_the_epoch_again() {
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
fn what_a_survivor_stored_is_replayed_to_the_end() {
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
