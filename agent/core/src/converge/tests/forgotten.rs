//! Tests when a tablet starts and stops counting as one that may have lost acknowledged writes.

use vt_proto::report::{DiskProbe, DiskState};

use super::{
    stuck::no_acker,
    table::{
        Expect::{Do, Rest},
        check, check_all,
    },
    *,
};

fn acks(boot_id: &str) -> Action {
    Action::Persist(Record::Acks {
        boot_id: boot_id.into(),
        server_uuid: OWN.into(),
    })
}

fn fails(h: &mut Host) {
    h.observed.disk_probe = Some(DiskProbe {
        state: DiskState::Failed,
        success_age_ms: None,
        detail: String::new(),
    });
}

#[test]
fn after_a_reboot_or_a_new_server_uuid_a_tablet_may_lack_acknowledged_writes() {
    for (boot_id, uuid, amnesiac) in [
        ("boot", Some(OWN), false),
        ("boot", None, false),
        ("later", Some(OWN), true),
        ("boot", Some(OTHER), true),
    ] {
        let host = Host::replica();
        assert_eq!(
            host.persisted.is_amnesiac(boot_id, uuid),
            amnesiac,
            "{boot_id} {uuid:?}"
        );
    }
    let unknown = Persisted::unknown();
    assert!(unknown.is_amnesiac("boot", Some(OWN)));
}

/// A heartbeat does not prove catching up: it may arrive before the first missing transaction.
#[test]
fn a_replica_has_caught_up_once_it_has_all_that_the_source_had_executed() {
    let restarted = |h: &mut Host| h.observed.boot_id = "later".into();
    check_all(vec![
        (
            "the source has not said yet what it has",
            Host::replica,
            |h| {
                h.observed.boot_id = "later".into();
                h.channel().source_executed = None;
            },
            Rest,
        ),
        (
            "the source had more",
            Host::replica,
            |h| {
                h.observed.boot_id = "later".into();
                h.channel().source_executed = Some(set("A:1-10,B:1-6"));
            },
            Rest,
        ),
        ("it has all", Host::replica, restarted, Do(acks("later"))),
        (
            "before it is an acker, for then a failover may need it",
            Host::replica,
            |h| {
                no_acker(h);
                h.persisted = Persisted {
                    promised: h.persisted.promised,
                    generation: h.persisted.generation,
                    ..Persisted::unknown()
                };
            },
            Do(acks("boot")),
        ),
    ]);
}

#[test]
fn becoming_a_writable_primary_clears_the_flag_that_acknowledged_writes_may_be_missing() {
    let mut host = Host::primary();
    host.persisted.replaced = true;
    host.persisted.apply(&Record::Opened {
        incarnation: Incarnation(8),
    });
    assert!(!host.persisted.is_amnesiac("later", Some(OTHER)));
}

#[test]
fn a_new_tablet_lacks_no_acknowledged_writes_if_its_replica_set_never_had_a_primary() {
    let mut host = Host::replica();
    host.down();
    host.persisted = Persisted::unknown();
    host.order(0, Goal::Standby);
    let record = Record::NothingAcknowledged;
    assert_eq!(host.step().action, Some(Action::Persist(record.clone())));
    host.persisted.apply(&record);
    assert!(!host.persisted.is_amnesiac("boot", Some(OWN)));
    assert_eq!(host.step().action, Some(Action::StartMysqld));
}

/// This happens, for example, if the data volume is replaced by an older snapshot.
#[test]
fn a_tablet_reverted_to_older_data_records_that_it_may_lack_acknowledged_writes() {
    let mut host = Host::replica();
    host.memory.look(&host.observed, host.now_ms);
    let executed = host.server().executed.clone();
    host.server().executed = GtidSet::new();
    host.server().received = GtidSet::new();
    host.memory.look(&host.observed, host.now_ms);
    check(
        "its data are older than they were",
        &Do(Action::Persist(Record::InDoubt)),
        &host,
    );
    host.server().received = executed;
    host.memory.look(&host.observed, host.now_ms);
    check("it has all of it again", &Rest, &host);
}

/// After a disk failure, the file system may be repaired and remounted without the unsynced writes.
#[test]
fn a_semi_sync_replica_with_a_failing_disk_records_that_it_may_lack_acknowledged_writes() {
    let doubt = || Do(Action::Persist(Record::InDoubt));
    check_all(vec![
        ("while it replicates", Host::replica, fails, doubt()),
        (
            "after it was told to stop",
            Host::replica,
            |h| {
                h.order(5, Goal::Revoke);
                h.memory.io_stopped = Some((Epoch(5), Incarnation(7)));
                h.channel().io = ThreadState::Off;
                fails(h);
            },
            doubt(),
        ),
        (
            "it is written down once, and stands as long as the disk fails",
            Host::replica,
            |h| {
                fails(h);
                h.persisted.apply(&Record::InDoubt);
            },
            Rest,
        ),
        (
            "it has caught up on a disk that is well",
            Host::replica,
            |h| h.persisted.apply(&Record::InDoubt),
            Do(acks("boot")),
        ),
    ]);
}

/// A volume that is merely unmounted still holds the former primary's lost transactions.
#[test]
fn a_former_primary_stays_recorded_as_one_until_its_data_have_been_checked() {
    let lost = || {
        let mut host = Host::primary();
        let mut goal = replica_goal();
        if let Goal::Replica { history, .. } = &mut goal {
            history.push(finished(4, "A:1-10,B:1-5"));
        }
        host.order(5, goal);
        host.down();
        host
    };
    let mut host = lost();
    host.observed.process = Process::Held {
        why: "missing".into(),
    };
    assert_eq!(host.step(), NextStep::blocked("missing"));
    host.observed.process = Process::Absent;
    let doubt = Record::InDoubt;
    assert_eq!(host.step().action, Some(Action::Persist(doubt.clone())));
    host.persisted.apply(&doubt);
    let make = Action::InitialiseDataDirectory;
    assert_eq!(host.step().action, Some(make), "given up");
    let mut host = lost();
    host.observed.process = Process::Absent;
    host.desired.goal = primary_goal();
    assert_eq!(host.step().action, None, "never as a primary");
    let nobody = converge(&host.observed, &host.persisted, &host.memory, None, 0);
    assert_eq!(nobody, NextStep::rest(), "nor without an order");
}
