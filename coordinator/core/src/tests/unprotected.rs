//! Tests of semi-sync being switched off on an open primary.

use super::*;

fn told(stage: &Stage) -> Vec<Vec<(String, String)>> {
    let events = stage.core.state().events.iter();
    let events = events.filter(|(_, event)| event.kind == "primary.unprotected");
    events.map(|(_, event)| event.evidence.clone()).collect()
}

/// A stable set whose primary reports that it is writable, with semi-sync on.
fn open() -> Stage {
    let mut stage = Stage::stable(1);
    let report = stage.report(0);
    report.super_read_only = Some(false);
    report.semi_sync_source = Some(true);
    stage.position(0, "A:1-5", "A:1-5");
    stage.pass(1_000, &[]);
    stage
}

/// Switches semi-sync off on the primary. As on a real server, its mysqld is first unresponsive for a while.
fn switch_off(stage: &mut Stage) {
    let report = stage.report(0);
    let before = report.clone();
    report.mysqld = MysqldState::Unresponsive { since_ms: 300 };
    report.serving = None;
    report.super_read_only = None;
    report.semi_sync_source = None;
    report.gtid = None;
    stage.reports(0);
    let report = stage.report(0);
    *report = before;
    report.serving = None;
    report.semi_sync_source = Some(false);
    stage.position(0, "A:1-9", "A:1-9");
}

#[test]
fn each_period_without_semi_sync_is_audited_once_with_its_start_position() {
    let mut stage = open();
    for times in 1..=2 {
        switch_off(&mut stage);
        stage.reports(0);
        let report = stage.report(0);
        report.semi_sync_source = Some(true);
        report.serving = Some(Epoch(1));
        stage.pass(1_000, &[]);
        assert_eq!(told(&stage).len(), times);
    }
    let evidence = &told(&stage)[0];
    let of = |name: &str| {
        let mut said = evidence.iter();
        said.find(|(it, _)| it == name).unwrap().1.clone()
    };
    assert_eq!(of("executed_with_semi_sync"), gtids("A:1-5").to_string());
    assert_eq!(of("executed_when_noticed"), gtids("A:1-9").to_string());
    assert_eq!(of("tablet"), alias(0).to_string());
}

#[test]
fn disabled_semi_sync_is_audited_even_if_it_is_never_enabled_again() {
    let mut stage = open();
    switch_off(&mut stage);
    stage.reports(0);
    stage.pass(2_000, &[]);
    assert_eq!(told(&stage).len(), 1);
}

#[test]
fn disabled_semi_sync_is_audited_once_even_with_an_oversized_gtid_set() {
    let mut stage = open();
    switch_off(&mut stage);
    let many: Vec<String> = (0..500)
        .map(|server| format!("{server:08x}-0000-0000-0000-000000000001:1"))
        .collect();
    let many = many.join(",");
    stage.position(0, &many, &many);
    stage.pass(2_000, &[]);
    assert_eq!(told(&stage).len(), 1);
}

#[test]
fn semi_sync_off_is_not_audited_on_a_read_only_restarted_or_replica_server() {
    for what in 0..4 {
        let mut stage = open();
        switch_off(&mut stage);
        let report = stage.report(0);
        match what {
            0 => report.super_read_only = Some(true),
            1 => report.incarnation = Incarnation(2),
            2 => report.semi_sync_source = Some(true),
            // A replica normally has the source side of semi-sync off.
            _ => {
                let replica = stage.report(1);
                replica.semi_sync_source = Some(false);
                stage.reports(1);
                stage.report(0).super_read_only = Some(true);
            }
        }
        stage.reports(0);
        assert_eq!(told(&stage).len(), 0, "{what}");
    }
}
