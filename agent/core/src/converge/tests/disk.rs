//! Tests of fencing while mysqld's disk or the agent's disk accepts no writes.

use vt_proto::report::{DiskProbe, DiskState, WriteCause, WriteFailure, WriteProbe};

use super::{
    table::{
        Expect::{Blocked, Do, Rest},
        check_all,
    },
    *,
};

/// A primary that a newer epoch tells to fence itself, and that has not persisted this yet.
fn to_be_fenced() -> Host {
    let mut host = Host::primary();
    host.order(5, Goal::Fence);
    host.persisted.promised = Epoch(4);
    host.persisted.generation = Generation(20);
    host
}

fn disk(state: DiskState) -> Option<DiskProbe> {
    Some(DiskProbe {
        state,
        success_age_ms: None,
        detail: String::new(),
    })
}

fn promise() -> Action {
    Action::Persist(Record::Promise {
        epoch: Epoch(5),
        generation: Generation(21),
    })
}

#[test]
fn fencing_kills_mysqld_first_if_the_disk_is_not_writable() {
    check_all(vec![
        (
            "a healthy disk is written to first",
            to_be_fenced,
            |h| h.observed.disk_probe = disk(DiskState::Good),
            Do(promise()),
        ),
        (
            "with a stalled disk mysqld is killed first",
            to_be_fenced,
            |h| h.observed.disk_probe = disk(DiskState::Stalled),
            Do(Action::KillMysqld),
        ),
        (
            "with a full disk mysqld is killed first",
            to_be_fenced,
            |h| h.observed.disk_probe = disk(DiskState::Full),
            Do(Action::KillMysqld),
        ),
        (
            "where the promise cannot be written",
            to_be_fenced,
            |h| {
                let (epoch, generation) = (Epoch(5), Generation(21));
                h.failed(Action::Persist(Record::Promise { epoch, generation }), 1);
            },
            Do(Action::KillMysqld),
        ),
        (
            "where the marker cannot be written",
            to_be_fenced,
            |h| {
                h.persisted.promised = Epoch(5);
                h.failed(Action::WriteFenceMarker { epoch: Epoch(5) }, 1);
            },
            Do(Action::KillMysqld),
        ),
    ]);
}

#[test]
fn a_replica_that_hangs_for_long_is_killed() {
    check_all(vec![
        (
            "a replica that does not come back by itself",
            Host::replica,
            |h| {
                h.observed.server = None;
                h.observed.unresponsive_ms = Some(60_000);
            },
            Do(Action::KillMysqld),
        ),
        (
            "not one that its disk holds up",
            Host::replica,
            |h| {
                h.observed.server = None;
                h.observed.unresponsive_ms = Some(60_000);
                h.observed.disk_probe = disk(DiskState::Stalled);
            },
            Blocked("does not respond"),
        ),
    ]);
}

#[test]
fn fencing_kills_a_hanging_mysqld_and_is_recorded_on_disk_once_mysqld_is_down() {
    check_all(vec![
        (
            "what is down is written down",
            to_be_fenced,
            |h| {
                h.down();
                h.observed.disk_probe = disk(DiskState::Full);
            },
            Do(promise()),
        ),
        (
            "and marked",
            to_be_fenced,
            |h| {
                h.down();
                h.persisted.promised = Epoch(5);
                h.observed.disk_probe = disk(DiskState::Full);
            },
            Do(Action::WriteFenceMarker { epoch: Epoch(5) }),
        ),
        (
            "a commit that hangs would hold the read-only switch",
            to_be_fenced,
            |h| {
                h.persisted.promised = Epoch(5);
                h.observed.fence_marker = Some(Epoch(5));
                h.observed.write_probe = Some(WriteProbe {
                    success_age_ms: None,
                    failure: Some(WriteFailure {
                        since_ms: 1_500,
                        cause: WriteCause::Unknown,
                        detail: String::new(),
                    }),
                });
            },
            Do(Action::KillMysqld),
        ),
        (
            "a replica that is down waits for its disk",
            Host::replica,
            |h| {
                h.down();
                h.observed.disk_probe = disk(DiskState::Full);
            },
            Blocked("free up space"),
        ),
        (
            "nobody is killed for a bad disk alone",
            Host::primary,
            |h| h.observed.disk_probe = disk(DiskState::Full),
            Rest,
        ),
    ]);
}

#[test]
fn mysqld_is_restarted_after_crash_recovery_has_undone_a_rename() {
    for mut host in [Host::primary(), Host::replica()] {
        host.observed.server = None;
        assert_eq!(host.step().action, None);
        host.observed.has_undone_rename = true;
        assert_eq!(host.step().action, Some(Action::KillMysqld));
    }
}
