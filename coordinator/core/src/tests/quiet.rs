//! Tests of large clusters, whose healthy replica sets report only every few seconds.

use std::collections::BTreeSet;

use vt_proto::{report::QUIET_MS, wire::ReportPace};

use super::{
    cells::{cut_off, spread},
    *,
};

/// Two replica sets whose tablets have each announced a pause.
fn quiet() -> Stage {
    let mut stage = spread(2, "abc");
    stage.core = stage.core.clone().with_quiet_from(6);
    stage
        .reports
        .values_mut()
        .for_each(|it| it.quiet_ms = QUIET_MS);
    stage.everybody_reports();
    stage.effects.clear();
    stage
}

fn told(stage: &Stage, wanted: ReportPace) -> BTreeSet<u32> {
    let told = stage.effects.iter().filter_map(|it| match it {
        Effect::SendPace { alias, pace } if *pace == wanted => Some(alias.uid() - 100),
        _ => None,
    });
    told.collect()
}

fn heard(stage: &Stage) -> usize {
    let health = stage.core.health();
    let aliases = stage.reports.values().map(|it| &it.tablet.alias);
    aliases
        .filter(|it| health.is_heard(it) && health.answer(it, stage.now).is_some())
        .count()
}

const ALL: [u32; 6] = [0, 1, 2, 3, 4, 5];

#[test]
fn a_quiet_tablet_is_silent_only_after_its_pause_and_a_small_cluster_allows_none() {
    let mut stage = quiet();
    stage.pass(QUIET_MS + 900, &ALL);
    assert_eq!(heard(&stage), 6);
    stage.pass(400, &ALL);
    assert_eq!(heard(&stage), 0);

    stage.core = stage.core.clone().with_quiet_from(7);
    stage.everybody_reports();
    assert_eq!(told(&stage, ReportPace::Unspecified), ALL.into());
    stage.pass(1_200, &ALL);
    assert_eq!(heard(&stage), 0);
}

#[test]
fn a_primarys_silence_counts_from_the_moment_at_which_its_ackers_miss_it() {
    let mut stage = quiet();
    stage.pass(2_000, &ALL);
    cut_off(&mut stage, &[0]);
    stage.pass(800, &[0, 3, 4, 5]);
    assert_eq!(told(&stage, ReportPace::Watched), [0, 1, 2].into());
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(600, &[0, 3, 4, 5]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
    assert_eq!(heard(&stage), 5, "the other replica set is left in peace");
}

#[test]
fn a_primary_that_answers_when_it_is_watched_stays_and_its_replica_set_becomes_quiet_again() {
    let mut stage = quiet();
    let before = stage.reports.clone();
    cut_off(&mut stage, &[0]);
    stage.pass(3_000, &[]);
    stage.reports = before;
    stage.pass(200, &[]);
    assert_eq!(stage.set(0).phase, Phase::Stable);
    assert!(told(&stage, ReportPace::Quiet).is_superset(&[0, 1, 2].into()));
}

#[test]
fn time_in_which_reports_could_not_be_read_is_no_silence() {
    let mut stage = spread(1, "abc");
    cut_off(&mut stage, &[0]);
    for _ in 0..10 {
        stage.pass(400, &[0]);
        stage.step(Event::Overloaded { deaf_ms: 400 });
    }
    assert_eq!(stage.set(0).phase, Phase::Stable);
    stage.pass(1_400, &[0]);
    assert!(matches!(stage.set(0).phase, Phase::Revoking { .. }));
}
