//! Tests of a standby region: the planned move to it, the forced one, and the return of the old region.

use vt_proto::topology::Reason;

use super::{
    cells::{ackers, change, cut_off, excluded, primaries, settle, spread},
    *,
};
use crate::{
    failover::{
        leaving::LOST_MS,
        phase::switching::APPROACH_MS,
        switchover::{DISTANT_SWITCHOVER_MS, SWITCHOVER_MS},
    },
    intent::{backups::LeaderView, cells::Request, regions},
    log::records::RecordValue,
};

const EAST: [u32; 2] = [0, 1];

fn ask(
    stage: &mut Stage,
    intent: impl FnOnce(&LeaderView<'_>, &str) -> Result<Command, Refusal>,
) -> Result<(), String> {
    let command = intent(
        &stage.core.leader_view(stage.now),
        &format!("region-{}", stage.index),
    );
    command
        .and_then(|it| stage.submit(it))
        .map(drop)
        .map_err(|it| it.to_string())
}

/// One replica set, with the cells a and b in the east, and the standbys x and y in the west.
fn two_regions() -> Stage {
    let mut stage = spread(1, "abxy");
    for (cell, region) in [("a", "east"), ("b", "east"), ("x", "west"), ("y", "west")] {
        let region = Some(region.to_owned());
        change(
            &mut stage,
            cell,
            &Request {
                region,
                ..Request::default()
            },
        )
        .unwrap();
    }
    ask(&mut stage, |view, id| {
        regions::move_to(view, ("east", false), id)
    })
    .unwrap();
    settle(&mut stage, 4 * LOST_MS);
    assert_eq!(
        (primaries(&stage), ackers(&stage)),
        ("a".into(), "b".into())
    );
    stage
}

#[test]
fn a_planned_move_ends_with_the_primary_and_its_ackers_in_the_new_region() {
    let mut stage = two_regions();
    ask(&mut stage, |view, id| {
        regions::move_to(view, ("west", false), id)
    })
    .unwrap();
    settle(&mut stage, 4 * LOST_MS);
    assert_eq!(
        (primaries(&stage), ackers(&stage)),
        ("x".into(), "y".into())
    );
    assert_eq!(stage.set(0).forced_epoch, Epoch::ZERO);
}

#[test]
fn a_switchover_to_another_region_has_more_time_before_it_is_cancelled() {
    let mut stage = two_regions();
    ask(&mut stage, |view, id| {
        regions::move_to(view, ("west", false), id)
    })
    .unwrap();
    let is_switching = |stage: &Stage| matches!(stage.set(0).phase, Phase::Switching { .. });
    for _ in 0..4 * LOST_MS / 200 {
        if !is_switching(&stage) {
            settle(&mut stage, 200);
        }
    }
    // From here on the primary does not report that it is read-only.
    stage.pass(APPROACH_MS + SWITCHOVER_MS + 600, &[]);
    assert!(is_switching(&stage), "{:?}", stage.set(0).phase);
    stage.pass(DISTANT_SWITCHOVER_MS - SWITCHOVER_MS, &[]);
    let mut told = stage.core.state().events.iter();
    assert!(told.any(|(_, it)| {
        it.message
            .contains("did not become read-only within 5000 ms")
    }));
}

#[test]
fn a_move_is_refused_for_an_unknown_region_for_too_few_standbys_and_by_force_while_the_old_one_answers()
 {
    let mut stage = two_regions();
    stage.pass(2_000, &[3]);
    for (asked, expected) in [
        (("north", false), "the regions are: east, west"),
        (("west", false), "has 1 running, promotable tablets"),
        (("west", true), "a-100 answers"),
    ] {
        let refusal = ask(&mut stage, |view, id| regions::move_to(view, asked, id)).unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn a_planned_move_is_refused_if_it_would_stop_halfway() {
    let to = |stage: &mut Stage, region| {
        ask(stage, |view, id| {
            regions::move_to(view, (region, false), id)
        })
    };
    let mut stage = two_regions();
    stage.replication(3).lag_ms = Some(1_001);
    stage.everybody_reports();
    let refusal = to(&mut stage, "west").unwrap_err();
    assert!(refusal.contains("do not replicate: y-103;"), "{refusal}");

    // Once it has begun, the command can be repeated to wait for it, and the way back is open.
    stage.replication(3).lag_ms = Some(1_000);
    stage.everybody_reports();
    to(&mut stage, "west").unwrap();
    stage.replication(3).lag_ms = Some(60_000);
    stage.replication(1).lag_ms = Some(60_000);
    stage.everybody_reports();
    to(&mut stage, "west").unwrap();
    to(&mut stage, "east").unwrap();

    let mut stage = two_regions();
    stage.pass(2_000, &EAST);
    let refusal = to(&mut stage, "west").unwrap_err();
    assert!(refusal.contains("use `vtctl region failover`"), "{refusal}");
}

/// The second standby has one transaction more, and stops later.
fn forced() -> Stage {
    let mut stage = two_regions();
    for (index, gtids) in [(0, "A:1-9"), (2, "A:1-6"), (3, "A:1-7")] {
        stage.position(index, gtids, gtids);
    }
    stage.everybody_reports();
    cut_off(&mut stage, &EAST);
    stage.pass(60_000, &EAST);
    assert_eq!(primaries(&stage), "a", "no standby is promoted by itself");
    let preview = regions::preview(&stage.core.leader_view(stage.now), "west").unwrap();
    let loss = &preview.replica_sets[0];
    assert_eq!(
        (&*loss.standby, &loss.known_lost_gtids),
        ("y-103", &gtids("A:8-9").to_string())
    );
    ask(&mut stage, |view, id| {
        regions::move_to(view, ("west", true), id)
    })
    .unwrap();
    stage.pass(4_000, &EAST);
    stage.revoke(2);
    stage.pass(1_000, &EAST);
    assert_eq!(primaries(&stage), "-", "it waits for the other standby");
    stage.revoke(3);
    stage.pass(400, &EAST);
    stage.serve(3);
    stage.pass(400, &EAST);
    stage
}

#[test]
fn a_forced_move_promotes_the_most_advanced_standby_far_above_the_old_epoch() {
    let stage = forced();
    let set = stage.set(0);
    assert_eq!(
        (primaries(&stage), ackers(&stage)),
        ("y".into(), "x".into())
    );
    assert_eq!(
        (&set.phase, &set.start_gtid),
        (&Phase::Stable, &gtids("A:1-7"))
    );
    assert_eq!(crate::failover::forced::kept(set), Some(&gtids("A:1-7")));
    assert!(set.epoch > Epoch(1_000) && set.locked_out == set.stranded);
    assert!(
        stage.scratch_routes().replica_sets[0].lineage > 0,
        "routers check their sequences"
    );
}

#[test]
fn the_old_regions_tablets_stay_fenced_until_they_are_released() {
    let mut stage = forced();
    let old = stage.report(0).tablet.alias.clone();
    let goal = |stage: &Stage| stage.core.desired(&old).unwrap().goal;
    stage.pass(400, &[]);
    assert_eq!(goal(&stage), Goal::Fence);
    let included = Request {
        is_excluded: Some(false),
        ..excluded()
    };
    assert!(change(&mut stage, "a", &included).is_err());
    assert!(ask(&mut stage, |view, id| regions::release(view, (&old, 0), id)).is_err());
    assert!(regions::saving(&stage.core.leader_view(stage.now), &old).is_err());

    let epoch = stage.set(0).epoch;
    let report = stage.report(0);
    (report.promised, report.fenced, report.serving) = (epoch, Some(epoch), None);
    ask(&mut stage, |view, id| regions::rejoin(view, "east", id)).unwrap();
    stage.pass(400, &[]);
    assert_eq!(goal(&stage), Goal::Fence);
    let saving = regions::saving(&stage.core.leader_view(stage.now), &old).unwrap();
    assert_eq!(saving.expected, gtids("A:8-9"));
    ask(&mut stage, |view, id| regions::release(view, (&old, 2), id)).unwrap();
    assert_eq!(
        (goal(&stage), stage.set(0).stranded.len()),
        (Goal::Revoke, 1)
    );
}

#[test]
fn standbys_that_lack_even_the_start_of_the_epoch_take_over_but_empty_ones_do_not() {
    let mut stage = two_regions();
    let mut set = stage.core.state().replica_sets[&set_name(0)].clone();
    set.value.start_gtid = gtids("A:1-9");
    let change = Change::put(set.revision, RecordValue::ReplicaSet(set.value));
    stage
        .submit(Command::new("start".to_owned(), vec![change], Vec::new()))
        .unwrap();
    cut_off(&mut stage, &EAST);
    let force = |stage: &mut Stage, gtids| {
        stage.position(2, gtids, gtids);
        stage.position(3, gtids, gtids);
        stage.pass(4_000, &EAST);
        ask(stage, |view, id| regions::move_to(view, ("west", true), id))
    };
    assert!(
        force(&mut stage, "")
            .unwrap_err()
            .contains("copy of the data")
    );
    force(&mut stage, "A:1-5").unwrap();
    stage.pass(4_000, &EAST);
    stage.revoke(2);
    stage.revoke(3);
    stage.pass(400, &EAST);
    assert_eq!(
        (primaries(&stage), &stage.set(0).start_gtid),
        ("y".into(), &gtids("A:1-5"))
    );
}

#[test]
fn a_replica_set_whose_old_primary_is_back_before_it_could_move_is_not_forced() {
    let mut stage = two_regions();
    stage.position(2, "A:1-5", "A:1-5");
    cut_off(&mut stage, &EAST);
    stage.pass(4_000, &EAST);
    let view = stage.core.leader_view(stage.now);
    let command = regions::move_to(&view, ("west", true), "force").unwrap();
    stage.everybody_reports();
    stage.submit(command).unwrap();
    stage.pass(2_000, &[]);
    assert_eq!(stage.set(0).forced_epoch, Epoch::ZERO);
}

#[test]
fn a_forced_move_is_refused_while_only_the_old_regions_agents_are_silent() {
    let mut stage = two_regions();
    stage.position(2, "A:1-5", "A:1-5");
    stage.pass(4_000, &EAST);
    let refusal = ask(&mut stage, |view, id| {
        regions::move_to(view, ("west", true), id)
    });
    assert!(refusal.unwrap_err().contains("x-102 still replicates"));
}

#[test]
fn a_forced_move_names_the_standbys_if_none_answers() {
    let mut stage = two_regions();
    stage.pass(4_000, &[0, 1, 2, 3]);
    let refusal = ask(&mut stage, |view, id| {
        regions::move_to(view, ("west", true), id)
    });
    let refusal = refusal.unwrap_err();
    assert!(refusal.contains("x-102, y-103 do not answer"), "{refusal}");
}

/// Deleting the old region's tablets would give up the writes that only they have.
#[test]
fn a_blocked_failover_advises_the_forced_move_only_while_just_standbys_answer() {
    let mut stage = two_regions();
    let mut set = stage.core.state().replica_sets[&set_name(0)].clone();
    set.value.phase = Phase::Revoking {
        previous: set.value.primary.take().unwrap(),
        reason: Reason::Restored,
    };
    set.value.epoch = set.value.epoch.next();
    let change = Change::put(set.revision, RecordValue::ReplicaSet(set.value));
    stage
        .submit(Command::new("recover".to_owned(), vec![change], Vec::new()))
        .unwrap();
    for (silent, advises_move) in [
        (&[0, 1][..], true),
        (&[0, 1, 2, 3], false),
        (&[0, 3], false),
    ] {
        stage.pass(4_000, silent);
        let why = stage.core.blocked(&set_name(0)).unwrap();
        let advice = ["region failover --to west", "tablet delete"].map(|it| why.contains(it));
        assert_eq!(advice, [advises_move, !advises_move], "{why}");
    }
}

#[test]
fn the_preview_says_when_the_new_primary_would_have_no_acker() {
    let mut stage = two_regions();
    stage.position(2, "A:1-5", "A:1-5");
    cut_off(&mut stage, &EAST);
    for (silent, expected) in [(&[0, 1][..], false), (&[0, 1, 3], true)] {
        stage.pass(4_000, silent);
        let preview = regions::preview(&stage.core.leader_view(stage.now), "west").unwrap();
        assert_eq!(preview.replica_sets[0].lacks_ackers, expected);
    }
}

#[test]
fn a_new_leader_knows_the_regions_from_the_records_when_the_primary_has_died_before_its_first_report()
 {
    let mut stage = two_regions();
    stage.step(Event::LeadershipLost);
    stage.step(Event::LeadershipGained);
    cut_off(&mut stage, &[0]);
    stage.position(2, "A:1-5", "A:1-5");
    stage.pass(20_000, &[0]);
    for index in [2, 3, 1] {
        stage.revoke(index);
        stage.reports(index);
    }
    stage.pass(4_000, &[0]);
    assert!(
        !primaries(&stage).contains(['x', 'y']),
        "{:?}",
        stage.set(0)
    );
    assert!(stage.set(0).ackers.iter().all(|it| it.uid() < 102));
}
