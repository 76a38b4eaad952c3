//! Tests of a tablet that is primary, becomes primary or stops being primary.

use super::{
    table::{
        Expect::{Blocked, Do, Rest},
        check, check_all,
    },
    *,
};

fn chosen(h: &mut Host) {
    h.order(5, primary_goal());
    h.memory.rotated = Some((Epoch(5), h.observed.incarnation));
}

fn rotating(h: &mut Host) {
    let (epoch, incarnation) = (h.desired.epoch, h.observed.incarnation);
    let begins = Action::StartWork(Work::RotateBinaryLog { epoch, incarnation });
    h.memory.note(&begins, Ok(()), epoch, incarnation, h.now_ms);
}

#[test]
fn a_new_primary_begins_a_new_binary_log() {
    check_all(vec![
        (
            "replicas do not wait for what an earlier primary wrote",
            Host::replica,
            |h| h.order(5, primary_goal()),
            Do(Action::StartWork(Work::RotateBinaryLog {
                epoch: Epoch(5),
                incarnation: Incarnation(7),
            })),
        ),
        (
            "while it begins, the receiver stops",
            Host::replica,
            |h| {
                h.order(5, primary_goal());
                rotating(h);
            },
            Do(Action::StopIoThread),
        ),
        (
            "the first row waits for it",
            Host::primary,
            |h| {
                h.observed.incarnation = Incarnation(8);
                rotating(h);
            },
            Rest,
        ),
        (
            "it waits for no commit that waits",
            Host::replica,
            |h| {
                h.order(5, primary_goal());
                h.server().source_semi_sync = true;
            },
            Do(Action::StopIoThread),
        ),
        (
            "a mysqld that has just started has a new one",
            Host::replica,
            |h| {
                h.order(5, primary_goal());
                h.server().channel = None;
            },
            Do(Action::EnableSourceSemiSync { acks: 1 }),
        ),
    ]);
}

#[test]
fn a_promotion_first_stops_the_io_thread_and_then_takes_its_remaining_steps_in_order() {
    check_all(vec![
        (
            "revoke first",
            Host::replica,
            chosen,
            Do(Action::StopIoThread),
        ),
        (
            "drain first",
            Host::replica,
            |h| {
                chosen(h);
                h.channel().io = ThreadState::Off;
                h.server().executed = set("A:1-10,B:1-4");
            },
            Blocked("relay log"),
        ),
        (
            "what it lacks it cannot drain",
            Host::replica,
            |h| {
                chosen(h);
                h.channel().io = ThreadState::Off;
                h.server().executed = set("A:1-10,B:1-4");
                h.server().received = set("A:1-10,B:1-4");
            },
            Blocked("lacks transactions"),
        ),
        (
            "drained",
            Host::replica,
            |h| {
                chosen(h);
                h.channel().io = ThreadState::Off;
            },
            Do(Action::EnableSourceSemiSync { acks: 1 }),
        ),
        (
            "semi-sync only now",
            Host::replica,
            |h| {
                chosen(h);
                h.server().channel = None;
            },
            Do(Action::EnableSourceSemiSync { acks: 1 }),
        ),
    ]);
}

#[test]
fn a_writable_primary_is_left_alone_when_healthy_and_not_restarted_by_its_agent_alone() {
    check_all(vec![
        ("open", Host::primary, |_| {}, Rest),
        (
            "exited: the coordinator decides",
            Host::primary,
            |h| h.down(),
            Blocked("coordinator will either restart"),
        ),
        (
            "allowed to start again",
            Host::primary,
            |h| {
                h.down();
                h.order(4, restart(7));
            },
            Do(Action::StartMysqld),
        ),
        (
            "allowed for an earlier life",
            Host::primary,
            |h| {
                h.down();
                h.order(4, restart(6));
            },
            Blocked("coordinator will either restart"),
        ),
        (
            "started again: closed until acknowledged anew",
            Host::primary,
            |h| {
                h.observed.incarnation = Incarnation(8);
                h.memory.term_row = Some((Epoch(4), Incarnation(7)));
            },
            Do(Action::StartWork(Work::TermRow {
                epoch: Epoch(4),
                incarnation: Incarnation(8),
            })),
        ),
        (
            "read-only by a demotion that was taken back",
            Host::primary,
            |h| {
                h.server().super_read_only = true;
                h.server().read_only = true;
                h.order(4, primary_goal());
            },
            Do(Action::OpenForAgent),
        ),
        (
            "semi-sync was switched off",
            Host::primary,
            |h| h.server().source_semi_sync = false,
            Do(Action::EnableSourceSemiSync { acks: 1 }),
        ),
        (
            "a schema is missing",
            Host::primary,
            |h| h.server().schemas = Some(Schemas::default()),
            Do(Action::StartWork(Work::CreateSchema {
                name: "commerce".into(),
            })),
        ),
        (
            "nobody has asked for schemas",
            Host::primary,
            |h| h.server().schemas = None,
            Rest,
        ),
    ]);
}

fn restart(incarnation: u64) -> Goal {
    let mut goal = primary_goal();
    if let Goal::Primary { restart_after, .. } = &mut goal {
        *restart_after = Some(Incarnation(incarnation));
    }
    goal
}

#[test]
fn a_demotion_lets_transactions_finish_and_then_makes_the_server_read_only() {
    check_all(vec![
        (
            "transactions may end",
            Host::primary,
            |h| {
                h.server().app_transactions = 2;
                h.order(4, Goal::Demote { grace_ms: 100 });
            },
            Rest,
        ),
        (
            "none is open",
            Host::primary,
            |h| h.order(4, Goal::Demote { grace_ms: 100 }),
            Do(Action::CloseForDemotion),
        ),
        (
            "the grace is over",
            Host::primary,
            |h| {
                h.server().app_transactions = 2;
                h.order(4, Goal::Demote { grace_ms: 100 });
                h.now_ms += 100;
            },
            Do(Action::CloseForDemotion),
        ),
        (
            "closed",
            Host::primary,
            |h| {
                h.server().super_read_only = true;
                h.order(4, Goal::Demote { grace_ms: 100 });
            },
            Rest,
        ),
    ]);
}

#[test]
fn a_demotion_waits_briefly_for_user_locks_and_never_kills_ddl() {
    for (user_locks, ddl_age_s, waited_ms, expect) in [
        (1, None, 999, Rest),
        (1, None, 1_000, Do(Action::CloseForDemotion)),
        (0, Some(0), 999, Rest),
        (0, Some(1), 1_000, Blocked("ALTER TABLE")),
        (1, Some(2), 0, Blocked("ALTER TABLE")),
    ] {
        let mut host = Host::primary();
        host.server().holders = crate::Holders {
            user_locks,
            ddl_age_s,
        };
        host.order(4, Goal::Demote { grace_ms: 100 });
        host.now_ms += waited_ms;
        check(
            &format!("{ddl_age_s:?} after {waited_ms} ms"),
            &expect,
            &host,
        );
    }
}

#[test]
fn schema_changes_run_once() {
    let task = SchemaTask {
        id: 3,
        schema: "commerce".into(),
        statements: vec!["CREATE TABLE t (id INT PRIMARY KEY)".into()],
    };
    for (state, runs) in [
        (None, true),
        (Some(SchemaChangeState::Started), false),
        (Some(SchemaChangeState::Done), false),
        (
            Some(SchemaChangeState::Failed { error: "no".into() }),
            false,
        ),
    ] {
        let mut host = Host::primary();
        let mut goal = primary_goal();
        if let Goal::Primary { schema_tasks, .. } = &mut goal {
            schema_tasks.push(task.clone());
        }
        host.order(4, goal);
        let schemas = host.server().schemas.as_mut().unwrap();
        let recorded = state.clone();
        let recorded = recorded.map(|state| ((3, "commerce".to_owned()), state));
        schemas.changes.extend(recorded);
        let expect = if runs {
            Do(Action::StartWork(Work::SchemaChange(task.clone())))
        } else {
            Rest
        };
        check(&format!("{state:?}"), &expect, &host);
    }
}

#[test]
fn the_desired_states_version_is_persisted_before_a_demotion_and_otherwise_when_idle() {
    let promise = |epoch| {
        Do(Action::Persist(Record::Promise {
            epoch: Epoch(epoch),
            generation: Generation(21),
        }))
    };
    let newer = |goal: Goal| {
        let mut host = Host::primary();
        host.desired.generation = Generation(21);
        host.desired.goal = goal;
        host.memory.follow(&host.desired, host.now_ms);
        host
    };
    let demoting = newer(Goal::Demote { grace_ms: 100 });
    check("before a demotion", &promise(4), &demoting);
    assert_eq!(demoting.claims().demoted, None);
    let mut open = newer(primary_goal());
    check("not while somebody waits", &Rest, &open);
    open.now_ms += 500;
    check("in time", &promise(4), &open);
}

/// The acknowledged write that the coordinator asks for must be made anew for each desired state.
#[test]
fn a_test_write_confirms_the_primary_only_for_the_desired_state_that_requested_it() {
    let mut goal = primary_goal();
    if let Goal::Primary { confirm, .. } = &mut goal {
        *confirm = true;
    }
    let mut host = Host::primary();
    host.order(4, goal);
    let asked = host.desired.generation;
    host.memory.confirmed = Some(Generation(asked.0 - 1));
    let work = Work::Confirm {
        epoch: Epoch(4),
        incarnation: Incarnation(7),
        generation: asked,
    };
    let writes = Do(Action::StartWork(work.clone()));
    check("before", &writes, &host);
    // The row is written even during a long schema change, and only once.
    let schema = Work::CreateSchema { name: "a".into() };
    host.memory.work = Some(schema.clone());
    check("beside other work", &writes, &host);
    let Do(action) = &writes else { unreachable!() };
    let incarnation = host.observed.incarnation;
    host.memory
        .note(action, Ok(()), Epoch(4), incarnation, host.now_ms);
    check("under way", &Rest, &host);
    assert_eq!(host.memory.work, Some(schema));
    host.memory.work = None;
    assert_eq!(host.claims().confirmed, None);
    host.memory
        .work_ended(&work, Err("no".to_owned()), host.now_ms);
    assert_eq!(host.claims().confirmed, None);
    check("a moment after a failure", &Rest, &host);
    host.memory.confirm_failed_ms = None;
    check("again", &writes, &host);
    host.memory.work_ended(&work, Ok(()), host.now_ms);
    check("after", &Rest, &host);
    assert_eq!(host.claims().confirmed, Some(asked));
    host.order(4, primary_goal());
    assert_eq!(host.claims().confirmed, None, "nobody asks any more");
}

/// An acker that is told to stop acknowledging persists the order before it reports having stopped.
#[test]
fn a_replica_reports_that_acks_stopped_only_after_persisting_that_and_stopping_its_io_thread() {
    let mut host = Host::replica();
    host.desired.generation = Generation(21);
    host.desired.goal = Goal::Revoke;
    host.memory.follow(&host.desired, host.now_ms);
    let promise = Record::Promise {
        epoch: Epoch(4),
        generation: Generation(21),
    };
    check("first", &Do(Action::Persist(promise.clone())), &host);
    host.channel().io = ThreadState::Off;
    host.memory.io_stopped = Some((Epoch(4), host.observed.incarnation));
    assert_eq!(
        host.claims().silent,
        None,
        "an agent that starts anew would go on"
    );
    host.persisted.apply(&promise);
    assert_eq!(host.claims().silent, Some(Generation(21)));
    host.channel().io = ThreadState::Connecting;
    assert_eq!(host.claims().silent, None);
    host.channel().io = ThreadState::Off;
    host.memory.io_stopped = None;
    check("whatever it shows", &Do(Action::StopIoThread), &host);
    assert_eq!(host.claims().silent, None);
    host.down();
    assert_eq!(host.claims().silent, Some(Generation(21)), "nothing runs");
}

fn started_after(h: &mut Host, ended: u64) {
    let mut goal = primary_goal();
    if let Goal::Primary { restart_after, .. } = &mut goal {
        *restart_after = Some(Incarnation(ended));
    }
    h.order(4, goal);
}

/// Makes the host a restarted primary on which only the agent can write, and whose ackers may be gone for good.
fn reopening(h: &mut Host) {
    started_after(h, 6);
    h.persisted.primaryship.as_mut().unwrap().opened = Some(Incarnation(6));
    h.server().read_only = true;
}

#[test]
fn commits_waiting_for_acknowledgements_do_not_block_a_replicas_clone() {
    check_all(vec![
        (
            "it is to start anew, for somebody needs a copy that waits for its commits",
            Host::primary,
            |h| started_after(h, 7),
            Do(Action::KillMysqld),
        ),
        (
            "started in place, it writes nothing before its ackers are there",
            Host::primary,
            reopening,
            Blocked("semi-sync replicas: 0 connected"),
        ),
        (
            "they are",
            Host::primary,
            |h| {
                reopening(h);
                h.server().ackers = 1;
            },
            Do(Action::StartWork(Work::TermRow {
                epoch: Epoch(4),
                incarnation: Incarnation(7),
            })),
        ),
    ]);
}
