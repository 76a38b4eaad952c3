//! Tests of replica sets in several cells: where primaries and ackers are, and what happens when a cell is lost, drained
//! or excluded.

use vt_proto::report::{DiskState, WriteCause};

use super::*;
use crate::{
    failover::leaving::LOST_MS,
    findings::{ClusterView, cell_views},
    intent::cells::Request,
};

/// Stable replica sets, each with a tablet in the cell of each letter. Tablets are numbered through all sets.
pub(super) fn spread(sets: u32, cells: &str) -> Stage {
    let mut stage = Stage::empty();
    let size = cells.len() as u32;
    for (index, cell) in (0..sets * size).zip(cells.chars().cycle()) {
        let mut report = fresh_report(index);
        report.tablet.alias = format!("{cell}-{}", 100 + index).parse().unwrap();
        report.tablet.replica_set = set_name(index / size);
        stage.reports.insert(index, report);
    }
    stage.everybody_reports();
    settle(&mut stage, 4 * LOST_MS);
    stage
}

fn index_of(alias: &TabletAlias) -> u32 {
    alias.uid() - 100
}

/// Lets time pass while the agents do as they are told.
pub(super) fn settle(stage: &mut Stage, total_ms: u64) {
    for _ in 0..total_ms / 200 {
        for index in Vec::from_iter(stage.reports.keys().copied()) {
            let tablet = stage.reports[&index].tablet.clone();
            let set = &stage.core.state().replica_sets[&tablet.replica_set].value;
            let Some(primary) = set.primary.as_ref().map(index_of) else {
                continue;
            };
            let generation = Some(stage.core.desired(&tablet.alias).unwrap().generation);
            if primary == index {
                stage.serve(index);
            } else {
                stage.replicate(index, primary);
                stage.report(index).serving = None;
            }
            let report = stage.report(index);
            (report.silent, report.confirmed, report.demoted) =
                (generation, generation, generation);
        }
        stage.pass(200, &[]);
    }
}

pub(super) fn primaries(stage: &Stage) -> String {
    let sets = stage.core.state().replica_sets.values();
    let cells = sets.map(|it| {
        it.value
            .primary
            .as_ref()
            .map_or("-", |it| it.cell().as_str())
    });
    cells.collect()
}

pub(super) fn ackers(stage: &Stage) -> String {
    stage
        .set(0)
        .ackers
        .iter()
        .map(|it| it.cell().as_str())
        .collect()
}

pub(super) fn in_cells(stage: &Stage, cells: &str) -> Vec<u32> {
    let aliases = stage.reports.values().map(|it| &it.tablet.alias);
    aliases
        .filter(|it| cells.contains(it.cell().as_str()))
        .map(index_of)
        .collect()
}

/// The replicas of these tablets lose contact with them.
pub(super) fn cut_off(stage: &mut Stage, tablets: &[u32]) {
    let replications = stage
        .reports
        .values_mut()
        .filter_map(|it| it.replication.as_mut());
    for it in replications.filter(|it| tablets.iter().any(|index| endpoint(*index) == it.source)) {
        (it.io, it.heartbeat_age_ms) = (ThreadState::Connecting, Some(60_000));
    }
}

pub(super) fn change(
    stage: &mut Stage,
    cell: &str,
    request: &Request,
) -> Result<Revision, Refusal> {
    let (core, id) = (&stage.core, format!("cell-{}", stage.index));
    let asked = (&cell.parse().unwrap(), request);
    stage.submit(intent::cells::change(
        core.state(),
        core.members(),
        asked,
        &id,
        stage.now,
    )?)
}

fn drained(is_drained: bool) -> Request {
    Request {
        is_drained: Some(is_drained),
        ..Request::default()
    }
}

pub(super) fn excluded() -> Request {
    Request {
        is_excluded: Some(true),
        ..Request::default()
    }
}

fn prefer(stage: &mut Stage, cell: &str) -> Result<Revision, Refusal> {
    let (core, id) = (&stage.core, format!("prefer-{}", stage.index));
    let asked = (&set_name(0), Some(&cell.parse().unwrap()));
    stage.submit(intent::cells::prefer(
        core.state(),
        core.members(),
        asked,
        &id,
        stage.now,
    )?)
}

/// Kills the primary of the first set. Returns the cell of the next one, after `prepare` has set the positions.
fn fail_over(stage: &mut Stage, prepare: impl Fn(&mut Stage)) -> String {
    let primary = index_of(stage.set(0).primary.as_ref().unwrap());
    prepare(stage);
    stage.exit(primary);
    stage.everybody_reports();
    // The ackers report last, so that every tablet is a candidate when the choice is made.
    let mut others = Vec::from_iter(stage.reports.keys().copied().filter(|it| *it != primary));
    others.sort_by_key(|it| {
        stage
            .set(0)
            .ackers
            .contains(&stage.reports[it].tablet.alias)
    });
    for index in others {
        stage.revoke(index);
        stage.reports(index);
    }
    primaries(stage)
}

#[test]
fn new_replica_sets_take_the_cell_with_the_fewest_primaries() {
    assert_eq!(primaries(&spread(6, "abc")), "abcabc");
}

#[test]
fn the_loss_of_one_cell_delays_no_failover_but_silence_in_most_cells_does() {
    for (lost, after) in [("a", "-bc-bc"), ("ab", "abcabc")] {
        let mut stage = spread(6, "abc");
        let silent = in_cells(&stage, lost);
        cut_off(&mut stage, &silent);
        stage.pass(SILENCE_MS + 200, &silent);
        assert_eq!(primaries(&stage), after, "{lost}");
    }
    let mut stage = spread(6, "abc");
    let silent = in_cells(&stage, "ab");
    stage.pass(4_000, &silent);
    assert!(
        stage
            .core
            .blocked(&set_name(0))
            .unwrap()
            .contains("own network")
    );
}

#[test]
fn the_failovers_of_a_large_cell_begin_over_several_ticks() {
    let mut stage = spread(30, "ab");
    let failing_over = |stage: &Stage| primaries(stage).matches('-').count();
    stage.pass(200, &[]);
    let all = stage.core.state().replica_sets.values();
    for primary in Vec::from_iter(all.filter_map(|it| it.value.primary.as_ref().map(index_of))) {
        stage.exit(primary);
        stage.reports(primary);
    }
    assert_eq!(failing_over(&stage), 24);
    stage.pass(200, &[]);
    assert_eq!(failing_over(&stage), 30);
}

#[test]
fn ackers_settle_outside_the_primarys_cell_and_in_different_cells() {
    for (cells, expected) in [
        ("aabc", "bc"),
        ("aabbc", "bc"),
        ("aabb", "bb"),
        ("aab", "ab"),
        ("aaaa", "aa"),
    ] {
        let mut stage = spread(1, cells);
        assert_eq!(
            (primaries(&stage), ackers(&stage)),
            ("a".to_owned(), expected.to_owned()),
            "{cells}"
        );
        let events = stage.kinds().len();
        settle(&mut stage, 3 * LOST_MS);
        assert_eq!(
            stage.kinds().len(),
            events,
            "{cells}: the ackers go on changing"
        );
    }
}

#[test]
fn a_neighbour_of_the_primary_acknowledges_as_soon_as_commits_wait_for_a_lost_cell() {
    let mut stage = spread(1, "aabb");
    let silent = in_cells(&stage, "b");
    stage.pass(1_400, &silent);
    assert_eq!(ackers(&stage), "bb", "only their agents may be down");
    writes::say(
        &mut stage,
        0,
        (Some(WriteCause::Acknowledgements), DiskState::Good),
    );
    stage.pass(200, &silent);
    assert_eq!(ackers(&stage), "abb");
}

#[test]
fn a_replica_acknowledges_once_it_has_received_what_the_primary_had_a_moment_ago() {
    let mut stage = spread(1, "aaaa");
    stage.replication(2).io = ThreadState::Connecting;
    stage.replication(3).lag_ms = Some(60_000);
    stage.report(2).silent = Some(Generation(u64::MAX));
    stage.report(0).confirmed = Some(Generation(u64::MAX));
    stage.position(0, "A:1-100", "A:1-100");
    stage.position(3, "A:1", "A:1-99");
    stage.pass(LOST_MS + 400, &[]);
    assert_eq!(stage.set(0).ackers.len(), 1);
    stage.position(0, "A:1-200", "A:1-200");
    stage.position(3, "A:1", "A:1-100");
    stage.everybody_reports();
    assert_eq!(stage.set(0).ackers.len(), 2);
}

#[test]
fn a_drained_cell_gives_up_its_primaries_and_its_ackers() {
    let mut stage = spread(6, "abc");
    change(&mut stage, "a", &drained(true)).unwrap();
    settle(&mut stage, 2_000);
    assert_eq!(primaries(&stage), "bbccbc");
    assert!(
        stage
            .scratch_routes()
            .cell_policy(&"a".parse().unwrap())
            .unwrap()
            .is_drained
    );
    let refusal = change(&mut stage, "b", &drained(true)).unwrap_err();
    assert!(refusal.to_string().contains("cell undrain a"), "{refusal}");
    change(&mut stage, "a", &drained(true)).unwrap();
    change(&mut stage, "a", &drained(false)).unwrap();
    assert!(stage.core.state().cell_policies.is_empty());

    let mut stage = spread(1, "aabc");
    change(&mut stage, "b", &drained(true)).unwrap();
    settle(&mut stage, 2 * LOST_MS);
    assert_eq!(ackers(&stage), "ac");
}

#[test]
fn of_two_drains_that_were_checked_at_the_same_time_only_one_is_recorded() {
    let mut stage = spread(1, "abc");
    let [one, other] = ["b", "c"].map(|cell| {
        let (core, asked) = (&stage.core, (&cell.parse().unwrap(), &drained(true)));
        intent::cells::change(core.state(), core.members(), asked, cell, stage.now).unwrap()
    });
    stage.submit(one).unwrap();
    assert!(matches!(stage.submit(other), Err(Refusal::Conflict { .. })));
}

#[test]
fn an_excluded_cell_has_no_ackers_and_gets_no_primary_however_advanced_it_is() {
    let mut stage = spread(1, "aabc");
    change(&mut stage, "c", &excluded()).unwrap();
    settle(&mut stage, 2 * LOST_MS);
    assert_eq!(ackers(&stage), "ab");
    for refusal in [
        change(&mut stage, "a", &excluded()),
        prefer(&mut stage, "c"),
        prefer(&mut stage, "d"),
    ] {
        refusal.unwrap_err();
    }
    let only_c_has_applied = |stage: &mut Stage| {
        for (index, executed) in [(1, "A:1-4"), (2, "A:1-4"), (3, "A:1-5")] {
            stage.position(index, executed, "A:1-5");
        }
    };
    assert_eq!(fail_over(&mut stage, only_c_has_applied), "-");
    stage.position(1, "A:1-5", "A:1-5");
    stage.reports(1);
    assert_eq!(
        (primaries(&stage), ackers(&stage)),
        ("a".to_owned(), "b".to_owned())
    );
}

#[test]
fn a_failover_waits_for_a_short_backlog_in_the_preferred_cell() {
    let mut stage = spread(1, "abcd");
    prefer(&mut stage, "d").unwrap();
    settle(&mut stage, 2 * LOST_MS);
    assert_eq!(
        (primaries(&stage), ackers(&stage)),
        ("a".to_owned(), "bd".to_owned())
    );
    let d_is_behind = |stage: &mut Stage| {
        for (index, executed) in [(1, "A:1-5"), (2, "A:1-5"), (3, "A:1-4")] {
            stage.position(index, executed, "A:1-5");
        }
    };
    assert_eq!(fail_over(&mut stage, d_is_behind), "-");
    stage.position(3, "A:1-5", "A:1-5");
    stage.reports(3);
    assert_eq!(primaries(&stage), "d");
}

#[test]
fn a_cell_that_cannot_be_lost_is_named_beforehand() {
    for (cells, expected) in [
        ("abc", ""),
        ("aabc", ""),
        ("aabb", ""),
        ("aab", "a: rs-0 could not fail over, and might lose writes"),
        ("abb", "b: writes to rs-0 would wait for acknowledgements"),
    ] {
        let stage = spread(1, cells);
        let (core, status) = (&stage.core, &findings::group(&stage, 0));
        let views = cell_views(ClusterView { core, status });
        let needed = views.iter().filter(|it| !it.if_lost.is_empty());
        let said =
            String::from_iter(needed.map(|it| format!("{}: {}", it.name, it.if_lost.concat())));
        assert_eq!(said, expected, "{cells}");
        assert_eq!(
            findings::ids(&stage).contains("cell-cannot-be-lost"),
            !expected.is_empty()
        );
    }
    assert!(!findings::ids(&spread(1, "aaa")).contains("cell"));
}

#[test]
fn a_mirror_shows_what_the_core_does_while_a_cell_is_lost() {
    let (mut stage, mut mirror) = (spread(4, "abc"), crate::Mirror::default());
    let silent = in_cells(&stage, "a");
    cut_off(&mut stage, &silent);
    for _ in 0..12 {
        mirror.follow(&stage.core);
        let status = &findings::group(&stage, 0);
        let shown = |core: &Core| {
            let (sight, state) = (ClusterView { core, status }, core.state());
            let found = crate::findings::findings(
                sight,
                &|_| Default::default(),
                None,
                &Default::default(),
            );
            (
                found,
                Vec::from_iter(state.records()),
                state.events.clone(),
                core.members().clone(),
            )
        };
        assert_eq!(shown(mirror.core()), shown(&stage.core));
        stage.pass(1_000, &silent);
    }
    assert!(primaries(&stage).contains('-'));
}
