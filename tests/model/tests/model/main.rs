//! Runs one script on the simulator's model of mysqld and on real servers, and compares them after every step. Any
//! difference is an error in the model, and invalidates the simulation results that depend on it.

use std::time::Instant;

use vt_agent_core::Action;
use vt_proto::gtid::GtidSet;
use vt_sim::failover::script::{Models, ScriptStep, account, endpoint};

use self::reals::Reals;

mod line;
mod reals;

const SERVERS: usize = 3;

fn act(server: usize, action: Action) -> ScriptStep {
    ScriptStep::Do(server, action)
}

/// A replica of `source`, from nothing.
fn follow(server: usize, source: usize, acknowledges: bool) -> [ScriptStep; 4] {
    let source = endpoint(source);
    [
        act(server, Action::ConfigureChannel { source }),
        act(
            server,
            Action::SetReplicaSemiSync {
                enabled: acknowledges,
            },
        ),
        act(server, Action::StartIoThread),
        act(server, Action::StartSqlThread),
    ]
}

fn open(server: usize, acks: u32) -> [ScriptStep; 3] {
    [
        act(server, Action::EnableSourceSemiSync { acks }),
        act(server, Action::OpenForAgent),
        act(server, Action::OpenForAll),
    ]
}

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

fn stop(server: usize) -> ScriptStep {
    act(server, Action::StopIoThread)
}

fn start(server: usize) -> ScriptStep {
    act(server, Action::StartIoThread)
}

fn apply(server: usize) -> ScriptStep {
    act(server, Action::StartSqlThread)
}

fn repoint(server: usize, source: usize) -> ScriptStep {
    let source = endpoint(source);
    act(server, Action::RepointChannel { source })
}

fn change(server: usize, source: usize) -> ScriptStep {
    let source = endpoint(source);
    act(server, Action::ConfigureChannel { source })
}

fn acknowledge(server: usize, enabled: bool) -> ScriptStep {
    act(server, Action::SetReplicaSemiSync { enabled })
}

fn semi_sync(server: usize, acks: u32) -> ScriptStep {
    act(server, Action::EnableSourceSemiSync { acks })
}

fn settle(server: usize, open: &[usize]) -> ScriptStep {
    let open = open.iter().map(|it| account(*it)).collect();
    act(server, Action::SettleAccounts { open })
}

/// A is primary and B and C acknowledge; then whatever the failover rests on, each time back to that.
fn script() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    steps.extend([settle(A, &[B, C]), settle(B, &[A, C]), settle(C, &[A, B])]);
    steps.extend(open(A, 1));
    steps.extend(follow(B, A, true));
    steps.extend(follow(C, A, true));
    steps.extend([
        ScriptStep::Write(A),
        ScriptStep::Write(A),
        ScriptStep::Write(A),
    ]);
    steps.extend(moves());
    steps.extend(acknowledgements());
    steps.extend(breaks());
    steps.extend(ends());
    steps
}

/// What becomes of a relay log and of the name of the source when a replica is moved.
fn moves() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // Received and not applied, then a move with the applier running, which keeps it.
    steps.extend([
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        ScriptStep::Write(A),
    ]);
    steps.extend([repoint(B, C), stop(B), apply(B), repoint(B, C), start(B)]);
    // To where it is: the connection is the same, and so is its server.
    steps.extend([stop(B), repoint(B, C), repoint(B, A), start(B)]);
    // With both threads stopped it loses what was not applied.
    steps.extend([ScriptStep::StopApplier(B), ScriptStep::Write(A), stop(B)]);
    steps.extend([repoint(B, C), repoint(B, A), start(B), apply(B)]);
    // A change of everything wants both threads stopped, and loses it too.
    steps.extend([
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        change(B, A),
    ]);
    steps.extend([stop(B), apply(B), change(B, A), ScriptStep::StopApplier(B)]);
    steps.extend([start(B), ScriptStep::Write(A), stop(B), change(B, A)]);
    steps.extend([start(B), apply(B)]);
    steps
}

/// Who acknowledges what, and who waits for it.
fn acknowledgements() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // Nobody acknowledges: the commit waits, nobody sees it, and whoever wants to close waits too; one acker releases it.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A)]);
    steps.extend([act(A, Action::CloseServer), start(C), start(B)]);
    // Received before it acknowledges: it never says so, until something later is acknowledged.
    steps.extend([stop(C), stop(B), acknowledge(B, false), start(B)]);
    steps.extend([
        ScriptStep::Write(A),
        stop(B),
        acknowledge(B, true),
        start(B),
    ]);
    steps.push(ScriptStep::Write(A));
    // The setting takes effect when the thread starts.
    steps.extend([
        acknowledge(B, false),
        ScriptStep::Write(A),
        acknowledge(B, true),
    ]);
    // Two acknowledgements, one acker, then the second; fewer and more count also for what waits already.
    steps.extend([semi_sync(A, 2), ScriptStep::Write(A), start(C)]);
    steps.extend([stop(C), ScriptStep::Write(A), semi_sync(A, 1), stop(B)]);
    steps.extend([ScriptStep::Write(A), semi_sync(A, 2), start(B), start(C)]);
    steps.push(semi_sync(A, 1));
    // Semi-sync on before the drain: the applier waits for ackers of its own.
    steps.extend([ScriptStep::StopApplier(C), ScriptStep::Write(A), stop(C)]);
    steps.extend([semi_sync(C, 1), apply(C)]);
    steps.extend([act(C, Action::DisableSourceSemiSync), start(C)]);
    // Locked out, and let in again.
    let accounts = vec![account(B)];
    steps.extend([act(A, Action::LockOut { accounts }), stop(C)]);
    steps.extend([ScriptStep::Write(A), settle(A, &[B, C]), start(C)]);
    // Applications are cut off, replicas are not.
    steps.extend([act(A, Action::CutSessions), ScriptStep::Write(A)]);
    steps.push(act(A, Action::RestoreSessions));
    // Switched off, semi-sync lets what waits go.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A)]);
    steps.extend([act(A, Action::DisableSourceSemiSync), semi_sync(A, 1)]);
    steps.extend([start(B), start(C), ScriptStep::Write(A)]);
    steps
}

/// What hangs, breaks and dies.
fn breaks() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // A source that hangs, and wakes.
    steps.extend([
        ScriptStep::Freeze(A),
        ScriptStep::Thaw(A),
        ScriptStep::Write(A),
    ]);
    // A connection that ends in the middle of a transaction, which is not received: not by a source that comes again either.
    steps.extend([stop(C), ScriptStep::WriteHalf(A, B), ScriptStep::Kill(A)]);
    steps.push(ScriptStep::Start(A));
    steps.extend(open(A, 1));
    steps.extend([ScriptStep::Mend(A, B), ScriptStep::Write(A), start(C)]);
    // A kill with a tail that nobody has: the next start commits it, and whoever comes gets it.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A), ScriptStep::Kill(A)]);
    steps.extend([
        ScriptStep::Start(A),
        start(B),
        ScriptStep::Write(A),
        start(C),
    ]);
    steps.extend(open(A, 1));
    // A replica that is killed with a backlog keeps it, and knows whom it has reached.
    steps.extend([
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        ScriptStep::Kill(B),
    ]);
    steps.extend([
        ScriptStep::Start(B),
        apply(B),
        acknowledge(B, true),
        start(B),
    ]);
    steps.push(ScriptStep::Write(A));
    steps
}

/// What is lost with a host, cut, copied and forgotten.
fn ends() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // Without power it loses a backlog that was not on disk.
    steps.extend([
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        ScriptStep::Write(A),
    ]);
    steps.extend([ScriptStep::LosePower(B), ScriptStep::Start(B), apply(B)]);
    steps.extend([acknowledge(B, true), start(B), ScriptStep::Write(A)]);
    // A tail that nobody has, and that is cut before the next start.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A), ScriptStep::Kill(A)]);
    steps.extend([ScriptStep::CutTail(A, B), ScriptStep::Start(A)]);
    steps.extend(open(A, 1));
    steps.extend([start(B), start(C), ScriptStep::Write(A)]);
    // A copy has the donor's channel and none of its relay log.
    let copy = |donor| {
        let action = Action::Clone {
            donor: endpoint(donor),
            may_lose: GtidSet::new(),
            followed: None,
        };
        act(C, action)
    };
    steps.extend([
        stop(C),
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        apply(B),
    ]);
    steps.extend([copy(B), apply(C), act(C, Action::ResetReplication)]);
    steps.extend(follow(C, A, true));
    steps.push(ScriptStep::Write(A));
    // A channel that is forgotten.
    steps.extend([ScriptStep::StopApplier(B), ScriptStep::Write(A)]);
    steps.extend([
        act(B, Action::ResetReplication),
        act(A, Action::CloseServer),
        ScriptStep::Write(A),
    ]);
    steps
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=servers"]
async fn the_model_looks_like_mysqld_after_every_step() {
    let mut models = Models::new(SERVERS);
    let mut reals = Reals::new(SERVERS).await;
    let mut differences = Vec::new();
    let began = Instant::now();
    let script = script();
    for (number, step) in script.iter().enumerate() {
        let expected = models.step(step);
        let refused = reals.take(step).await;
        let stops = |step: &ScriptStep| matches!(step, ScriptStep::Do(_, Action::StopIoThread));
        let follows = |next: &ScriptStep| stops(next) || matches!(next, ScriptStep::Do(B | C, _));
        if stops(step) && script.get(number + 1).is_some_and(follows) {
            // A source takes a second to notice: what replicas do after that is looked at together with it.
            assert_eq!(refused, expected.refused, "step {number} {step:?}");
            continue;
        }
        let seen = reals.settle(refused, &expected).await;
        println!("{:>6} ms  {number} {step:?}", began.elapsed().as_millis());
        if seen != expected {
            let line = format!("step {number} {step:?}\n  model  {expected:?}\n  mysqld {seen:?}");
            println!("{line}");
            differences.push(line);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
