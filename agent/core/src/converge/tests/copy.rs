//! Tests of a replica whose data must be replaced by a copy.

use super::{
    stuck::no_acker,
    table::{
        Expect::{Blocked, Do, Rest},
        check, check_all,
    },
    *,
};

fn begins(reason: &str) -> Record {
    Record::CloneBegins {
        reason: reason.to_owned(),
    }
}

fn written_here() -> String {
    format!(
        "it has errant transactions, written here only: {}",
        set("A:11")
    )
}

fn refused(h: &mut Host) {
    h.channel().io = ThreadState::Off;
    h.channel().io_error = Some((13_114, "purged".into()));
    h.memory.io_fatal_since_ms = Some(h.now_ms - 10_000);
}

/// An acker may hold the only copy of a write. Also, commits would wait for it, and the clone would wait for them.
#[test]
fn a_semi_sync_replica_is_not_overwritten_by_a_clone() {
    check_all(vec![
        (
            "refused for good",
            Host::replica,
            refused,
            Do(Action::StartIoThread),
        ),
        (
            "written here",
            Host::replica,
            |h| h.server().executed = set("A:1-11,B:1-5"),
            Rest,
        ),
        (
            "what it was is not known any more, and nobody else acknowledges",
            Host::replica,
            |h| {
                h.persisted.apply(&Record::CloneNeeded {
                    reason: "its tail could not be cut".to_owned(),
                });
            },
            Blocked(
                "its tail could not be cut; its data will be replaced by a copy once another tablet",
            ),
        ),
    ]);
}

/// Failovers already ignore this acker, so a clone loses nothing. With two tablets, no other could acknowledge.
#[test]
fn a_semi_sync_replica_that_has_lost_its_data_is_rebuilt_by_a_clone() {
    let mut host = Host::replica();
    refused(&mut host);
    host.now_ms += 60_000;
    let copied = begins("the replication source refuses this tablet: purged (error 13114)");
    check("nobody took its place", &Do(Action::Persist(copied)), &host);
    host.server().received = set("A:1-100,B:1-5");
    check("it applies first", &Do(Action::StartIoThread), &host);
    check_all(vec![(
        "refused for good, with data that were made anew",
        Host::replica,
        |h| {
            h.persisted.replaced = true;
            refused(h);
        },
        Do(Action::Persist(begins(
            "the replication source refuses this tablet: purged (error 13114)",
        ))),
    )]);
}

#[test]
fn a_clone_is_recorded_on_disk_before_any_data_are_replaced() {
    check_all(vec![
        (
            "refused for good",
            Host::replica,
            |h| {
                no_acker(h);
                refused(h);
            },
            Do(Action::Persist(begins(
                "the replication source refuses this tablet: purged (error 13114)",
            ))),
        ),
        (
            "written here",
            Host::replica,
            |h| {
                no_acker(h);
                h.server().executed = set("A:1-11,B:1-5");
                h.channel().io = ThreadState::Off;
            },
            Do(Action::Persist(begins(&written_here()))),
        ),
        (
            "a copy that broke off took the old data along, and what was wrong with them",
            Host::replica,
            |h| {
                h.persisted.apply(&begins(&written_here()));
                h.server().executed = set("A:1-3");
                h.channel().io = ThreadState::Off;
            },
            Do(Action::Clone {
                donor: endpoint(2),
                may_lose: GtidSet::new(),
                followed: Some(OTHER.into()),
            }),
        ),
        (
            "written here, and the copy has begun",
            Host::replica,
            |h| {
                h.persisted.apply(&begins(&written_here()));
                h.server().executed = set("A:1-11,B:1-5");
                h.channel().io = ThreadState::Off;
            },
            Do(Action::Clone {
                donor: endpoint(2),
                may_lose: set("A:11"),
                followed: Some(OTHER.into()),
            }),
        ),
    ]);
}

/// Each clone attempt also toggles read-only, and that success clears the usual record of the last failure.
#[test]
fn a_failed_clone_is_not_retried_immediately() {
    let mut host = Host::replica();
    host.persisted.apply(&begins("some"));
    host.channel().io = ThreadState::Off;
    let clone = host.step().action.unwrap();
    assert!(matches!(clone, Action::Clone { .. }));
    let (promised, incarnation) = (host.persisted.promised, host.observed.incarnation);
    let busy = Err("too many concurrent clone operations".to_owned());
    let outcomes = [(clone.clone(), busy), (Action::CloseServer, Ok(()))];
    for (action, outcome) in outcomes {
        host.memory
            .note(&action, outcome, promised, incarnation, host.now_ms);
    }
    host.now_ms += 4_900;
    check("a moment later", &Blocked("too many concurrent"), &host);
    host.now_ms += 200;
    check("after its pause", &Do(clone), &host);
}
