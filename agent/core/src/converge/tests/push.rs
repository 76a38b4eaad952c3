//! When commits wait for an acker that received them but never acknowledged them, the agent writes one more row, and
//! only one.

use super::{
    table::{
        Expect::{self, Blocked, Do, Rest},
        check,
    },
    *,
};

fn push(acker: u64) -> Expect {
    Do(Action::StartWork(Work::Push {
        epoch: Epoch(4),
        incarnation: Incarnation(7),
        acker,
    }))
}

/// Expects one `Work::Push`, and records it in memory as the supervisor would.
fn pushed(host: &mut Host, acker: u64) {
    check("a push", &push(acker), host);
    let Some(action) = host.step().action else {
        panic!("nothing is done");
    };
    let (promised, life) = (host.persisted.promised, host.observed.incarnation);
    host.memory
        .note(&action, Ok(()), promised, life, host.now_ms);
    check("once", &Rest, host);
}

fn pass(host: &mut Host, ms: u64) {
    host.now_ms += ms;
    host.memory.look(&host.observed, host.now_ms);
}

/// A primary with waiting commits, and an acker on connection 30.
fn stuck() -> Host {
    let mut host = Host::primary();
    host.server().wait_sessions = 2;
    host.server().newest_acker = Some(30);
    pass(&mut host, 0);
    host
}

#[test]
fn one_dummy_row_is_written_per_semi_sync_connection_to_release_waiting_commits() {
    let mut host = stuck();
    pass(&mut host, 900);
    check("an acknowledgement takes its time", &Rest, &host);
    host.server().newest_acker = None;
    pass(&mut host, 60_000);
    check("nobody acknowledges", &Rest, &host);
    host.server().newest_acker = Some(30);
    pushed(&mut host, 30);
    pass(&mut host, 600_000);
    check("it had its row", &Rest, &host);
    host.server().newest_acker = Some(29);
    check("that was sent over an older connection too", &Rest, &host);

    // Each new connection gets its own row, after a delay that doubles while no commit is released.
    for (acker, pause_ms) in [(31, 1_000), (32, 2_000), (33, 4_000)] {
        host.memory.waiting.as_mut().unwrap().pushed_ms = host.now_ms;
        host.server().newest_acker = Some(acker);
        pass(&mut host, pause_ms - 100);
        check("pause", &Rest, &host);
        pass(&mut host, 100);
        pushed(&mut host, acker);
    }
    host.memory.waiting.as_mut().unwrap().pushes = 40;
    host.server().newest_acker = Some(34);
    pass(&mut host, 60_000);
    pushed(&mut host, 34);
}

#[test]
fn no_dummy_row_is_written_while_commits_are_being_acknowledged() {
    let mut host = stuck();
    for number in 6..20 {
        host.server().executed = set(&format!("A:1-10,B:1-{number}"));
        pass(&mut host, 900);
        check("acknowledged one after the other", &Rest, &host);
    }
    host.server().wait_sessions = 0;
    pass(&mut host, 5_000);
    check("nothing waits", &Rest, &host);
    host.server().wait_sessions = 1;
    pass(&mut host, 900);
    check("not for long", &Rest, &host);
}

#[test]
fn the_dummy_row_that_releases_waiting_commits_is_rewritten_after_a_failure_or_restart() {
    let mut host = stuck();
    pass(&mut host, 1_000);
    pushed(&mut host, 30);
    let work = |acker| Work::Push {
        epoch: Epoch(4),
        incarnation: Incarnation(7),
        acker,
    };
    let waiting = Work::CreateSchema {
        name: "commerce".into(),
    };
    host.memory.work = Some(waiting);
    let no = || Err("no".to_owned());
    host.memory.work_ended(&work(29), no(), host.now_ms);
    pass(&mut host, 1_000);
    check("an older one", &Rest, &host);
    host.memory.work_ended(&work(30), no(), host.now_ms);
    assert!(host.memory.work.is_some(), "what may be waiting goes on");
    pushed(&mut host, 30);
    host.observed.incarnation = Incarnation(8);
    if let Some(primaryship) = &mut host.persisted.primaryship {
        primaryship.opened = Some(Incarnation(8));
    }
    host.server().newest_acker = Some(9);
    pass(&mut host, 2_000);
    let expected = Work::Push {
        epoch: Epoch(4),
        incarnation: Incarnation(8),
        acker: 9,
    };
    check("another life", &Do(Action::StartWork(expected)), &host);
}

/// Applications cannot write before the epoch's first write is acknowledged, so only the agent can write the later row
/// whose acknowledgement releases it.
#[test]
fn a_dummy_row_is_written_if_a_new_primarys_first_write_is_not_acknowledged() {
    let mut host = stuck();
    host.server().read_only = true;
    if let Some(primaryship) = &mut host.persisted.primaryship {
        primaryship.opened = None;
    }
    host.memory.work = Some(Work::TermRow {
        epoch: Epoch(4),
        incarnation: Incarnation(7),
    });
    check(
        "in time",
        &Blocked("waiting for semi-sync acknowledgements"),
        &host,
    );
    pass(&mut host, 1_000);
    check("late", &push(30), &host);
    let expected = Work::Push {
        epoch: Epoch(4),
        incarnation: Incarnation(7),
        acker: 30,
    };
    let action = Action::StartWork(expected.clone());
    host.memory
        .note(&action, Ok(()), Epoch(4), Incarnation(7), host.now_ms);
    host.memory.work_ended(&expected, Ok(()), host.now_ms);
    assert_eq!(host.claims().serving, None, "only its own row opens it");
    check(
        "then",
        &Blocked("waiting for semi-sync acknowledgements"),
        &host,
    );
}
