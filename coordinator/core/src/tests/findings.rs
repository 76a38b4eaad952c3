//! Tests of the findings that each fault produces, of the check before a host is stopped, and of paused failovers.

use vt_proto::{
    audit::FindingId,
    report::{DiskProbe, DiskState, LockHolder, LockQueue, WriteCause, WriteFailure, WriteProbe},
    wire::{HostFacts, HostPart, ProcessFacts},
};

use super::*;
use crate::{
    consensus::member::{MemberStatus, NodeStatus, Part},
    findings::{ClusterView, Finding, Host, Hosts, findings, objections_to_stop},
};

/// The status of three coordinators, the last of which was heard from `last_ms` ago.
pub(super) fn group(stage: &Stage, last_ms: u64) -> NodeStatus {
    let member = |(id, ms)| MemberStatus {
        id,
        address: format!("c{id}:1"),
        part: Part::Voter,
        last_heard_ms: Some(ms),
        ..MemberStatus::default()
    };
    NodeStatus {
        id: 1,
        members: [(1, 0), (2, 0), (3, last_ms)].map(member).into(),
        now: stage.now,
        ..NodeStatus::default()
    }
}

fn found(stage: &Stage, status: &NodeStatus, certificate_ms: Option<u64>) -> String {
    found_with(stage, status, certificate_ms, &Hosts::new())
}

/// The ids of all findings, assuming healthy coordinators and hosts.
pub(super) fn ids(stage: &Stage) -> String {
    found(stage, &group(stage, 0), None)
}

fn found_with(
    stage: &Stage,
    status: &NodeStatus,
    certificate_ms: Option<u64>,
    hosts: &Hosts,
) -> String {
    let all = findings(
        ClusterView {
            core: &stage.core,
            status,
        },
        &|_| Default::default(),
        certificate_ms,
        hosts,
    );
    Vec::from_iter(all.iter().map(|it| it.id.word())).join(" ")
}

fn hold(stage: &mut Stage, duration_ms: u64) {
    let command = intent::set_hold(
        stage.core.state(),
        &set_name(0),
        (duration_ms, "new switches"),
        &format!("hold-{duration_ms}"),
        stage.now,
    );
    stage.submit(command.unwrap()).unwrap();
}

fn disk(stage: &mut Stage, state: DiskState) {
    stage.report(2).disk_probe = Some(DiskProbe {
        state,
        success_age_ms: None,
        detail: String::new(),
    });
}

fn commits_wait(stage: &mut Stage) {
    let failure = Some(WriteFailure {
        since_ms: 9_000,
        cause: WriteCause::Acknowledgements,
        detail: String::new(),
    });
    stage.report(0).write_probe = Some(WriteProbe {
        success_age_ms: None,
        failure,
    });
}

#[test]
fn each_replica_set_fault_is_reported_as_the_expected_problems() {
    type Fault = fn(&mut Stage);
    let cases: [(Fault, &str); 13] = [
        (|_| {}, ""),
        (|it| it.exit(0), "no-primary mysqld-down"),
        (commits_wait, "writes-wait"),
        (
            |it| disk(it, DiskState::Full),
            "disk-full one-loss-stops-writes",
        ),
        (
            |it| disk(it, DiskState::Stalled),
            "disk-failing one-loss-stops-writes",
        ),
        (
            |it| it.report(1).disk_free_bytes = Some(1 << 30),
            "disk-soon-full",
        ),
        (
            |it| it.replication(1).sql = ThreadState::Off,
            "replication-stopped",
        ),
        (|it| it.replication(1).lag_ms = Some(48_000), "lag"),
        (|it| it.replication(1).lag_ms = Some(2_000), ""),
        (
            |it| it.report(1).blocked = Some("a copy".to_owned()),
            "blocked",
        ),
        (
            |it| it.report(0).not_copied = vec!["a.b (MyISAM)".to_owned()],
            "tables-not-copied",
        ),
        (
            |it| (0..2).for_each(|n| it.report(n).mysql_version = Some(80_400 + n)),
            "version-mixed",
        ),
        (|it| hold(it, 1_000), "held"),
    ];
    for (fault, expected) in cases {
        let mut stage = Stage::stable(1);
        fault(&mut stage);
        stage.everybody_reports();
        assert_eq!(found(&stage, &group(&stage, 0), None), expected);
    }
    let stage = Stage::stable(1);
    assert_eq!(
        found(&stage, &group(&stage, 9_000), Some(5)),
        "coordinator-missing certificate-soon"
    );
}

/// The findings about tablet 1 when an idle reader has blocked statements or the applier there for `waited_ms`.
fn behind_a_reader(waited_ms: u64, statements: u32) -> Vec<Finding> {
    let mut stage = Stage::stable(1);
    let stops_applier = statements == 0;
    stage.replication(1).lag_ms = stops_applier.then_some(waited_ms);
    stage.report(1).lock_queue = Some(Box::new(LockQueue {
        object: "table shop.orders".to_owned(),
        waited_ms,
        statements,
        stops_applier,
        holder: Some(LockHolder {
            connection: 42,
            user: "reports".to_owned(),
            is_client: true,
            idle_ms: Some(30_000),
        }),
    }));
    stage.everybody_reports();
    let sight = ClusterView {
        core: &stage.core,
        status: &group(&stage, 0),
    };
    findings(sight, &|_| Default::default(), None, &Hosts::new())
}

#[test]
fn a_long_wait_for_a_lock_names_the_blocker() {
    assert!(behind_a_reader(9_000, 2).is_empty());
    let found = behind_a_reader(20_000, 2);
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(
        found[0].sentence,
        "2 statements wait for a lock at zone1-101: on table shop.orders, for 20.0 s; \
         connection 42 of user reports holds it and has been idle for 30.0 s"
    );
    let found = behind_a_reader(20_000, 0);
    let ids = Vec::from_iter(found.iter().map(|it| it.id));
    assert_eq!(ids, [FindingId::LockWait, FindingId::Lag]);
    for finding in found {
        assert!(
            finding.next_step.contains("session of reports"),
            "{finding:?}"
        );
    }
}

#[test]
fn each_host_fault_is_reported_as_the_expected_problem() {
    type Fault = fn(&mut HostFacts);
    let cases: [(Fault, &str); 17] = [
        (|_| {}, ""),
        // The difference is within the time that the leader waited for the host's answer, so it is no clock skew.
        (|it| it.unix_ms = 22_000, ""),
        (|it| it.unix_ms = 24_000, "clock-off"),
        (|it| it.unix_ms = 7_000, "clock-off"),
        (|it| it.certificate_ms = Some(5), "certificate-soon"),
        (
            |it| it.memory_available_bytes = Some(1 << 20),
            "memory-short",
        ),
        (|it| it.processes[0].open_files = Some(900), "files-short"),
        (
            |it| it.table_cache_overflow = Some(Default::default()),
            "table-cache-short",
        ),
        (|it| it.processes[0].is_replaced = true, "program-replaced"),
        (|it| it.swap_bytes = 1, "host-setting"),
        (|it| (it.swap_bytes, it.swappiness) = (1, Some(1)), ""),
        (|it| it.hidden_units = vec!["a".to_owned()], "host-setting"),
        (
            |it| it.processes[0].apparmor = "/usr/sbin/mysqld (enforce)".to_owned(),
            "host-setting",
        ),
        (
            |it| it.processes[0].apparmor = "docker-default (enforce)".to_owned(),
            "",
        ),
        (|it| it.version = "0.0.1".to_owned(), "version-mixed"),
        (|it| it.unresolved_names.push("db2".to_owned()), "dns"),
        (|it| it.account_problem.push('!'), "account-refused"),
    ];
    let stage = Stage::stable(1);
    let of = |facts| {
        let between_unix_ms = (10_000, 21_000);
        let hosts = [(
            alias(1).to_string(),
            Host {
                facts,
                between_unix_ms,
            },
        )];
        found_with(&stage, &group(&stage, 0), None, &hosts.into())
    };
    for (fault, expected) in cases {
        let mut facts = HostFacts {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            unix_ms: 10_000,
            processes: vec![ProcessFacts {
                name: "mysqld".to_owned(),
                open_files_max: Some(1_000),
                ..ProcessFacts::default()
            }],
            memory_bytes: Some(1 << 30),
            swappiness: Some(60),
            ..HostFacts::default()
        };
        fault(&mut facts);
        assert_eq!(of(Some(facts)), expected);
    }
    assert_eq!(of(None), "version-mixed");
}

#[test]
fn a_silent_agent_is_not_reported_as_a_dead_primary_and_a_new_leader_raises_no_alarm() {
    for (silent, is_severe) in [(&[0][..], false), (&[0, 1, 2], true)] {
        let mut stage = Stage::stable(1);
        stage.pass(4_000, silent);
        let all = found(&stage, &group(&stage, 0), None);
        assert!(
            all.contains("tablet-silent") && all.contains("no-primary") == is_severe,
            "{all}"
        );
    }
    let mut stage = Stage::stable(1);
    stage.step(Event::LeadershipGained);
    assert_eq!(found(&stage, &group(&stage, 0), None), "");
}

#[test]
fn stopping_a_host_is_allowed_only_if_the_cluster_stays_available_without_it() {
    let mut stage = Stage::stable(1);
    let may = |stage: &Stage, last_ms| {
        let sight = ClusterView {
            core: &stage.core,
            status: &group(stage, last_ms),
        };
        assert_eq!(objections_to_stop(sight, "elsewhere", HostPart::All), None);
        let hosts = ["h", "zone1-100", "zone1-101", "zone1-102", "c1", "c3"].into_iter();
        Vec::from_iter(
            hosts.filter(|host| objections_to_stop(sight, host, HostPart::All) == Some(Vec::new())),
        )
    };
    assert_eq!(may(&stage, 0), ["zone1-101", "zone1-102", "c1", "c3"]);
    stage.pass(4_000, &[2]);
    assert_eq!(may(&stage, 9_000), ["zone1-102", "c3"]);
}

/// The tablets on which `part` may be stopped.
fn may_stop(stage: &Stage, part: HostPart) -> Vec<u32> {
    let sight = ClusterView {
        core: &stage.core,
        status: &group(stage, 0),
    };
    let may =
        |it: &u32| objections_to_stop(sight, &alias(*it).to_string(), part) == Some(Vec::new());
    (0..3).filter(may).collect()
}

#[test]
fn an_agent_may_restart_unless_another_tablet_is_down() {
    let mut stage = Stage::stable(1);
    assert_eq!(may_stop(&stage, HostPart::Agent), [0, 1, 2]);
    stage.pass(4_000, &[2]);
    assert_eq!(may_stop(&stage, HostPart::Agent), [2]);
}

#[test]
fn while_a_tablet_is_drained_no_other_in_its_replica_set_may_stop_or_start_a_one_at_a_time_drain() {
    let mut stage = Stage::stable(1);
    let drain = |stage: &Stage, index| {
        intent::check_exclusive_drain(stage.core.state(), &[alias(index)])?;
        intent::set_drained(
            stage.core.state(),
            &[alias(index)],
            true,
            "drain",
            stage.now,
        )
    };
    assert_eq!(may_stop(&stage, HostPart::Mysqld), [1, 2]);
    let command = drain(&stage, 1).unwrap();
    stage.submit(command).unwrap();
    assert_eq!(may_stop(&stage, HostPart::Mysqld), [1]);
    assert_eq!(may_stop(&stage, HostPart::Unspecified), [1, 2]);
    assert_eq!([1, 2].map(|it| drain(&stage, it).is_ok()), [false, false]);
}

#[test]
fn the_primary_restarts_in_place_while_failovers_are_paused() {
    let mut stage = Stage::stable(1);
    hold(&mut stage, 60_000);
    stage.exit(0);
    stage.everybody_reports();
    assert_eq!(
        (stage.set(0).epoch, stage.set(0).restart_after),
        (Epoch(1), Some(Incarnation(1)))
    );
}

#[test]
fn a_lost_primary_is_replaced_when_the_failover_pause_ends() {
    let ends: [fn(&mut Stage); 2] = [|it| hold(it, 0), |it| it.now.unix_ms += 60_000];
    for end in ends {
        let mut stage = Stage::stable(1);
        hold(&mut stage, 60_000);
        for replica in [1, 2] {
            stage.replication(replica).heartbeat_age_ms = Some(5_000);
        }
        stage.pass(5_000, &[0]);
        assert!(
            stage
                .core
                .blocked(&set_name(0))
                .unwrap()
                .contains("on hold")
        );
        end(&mut stage);
        stage.pass(400, &[0]);
        assert_eq!(stage.set(0).epoch, Epoch(2));
    }
}
