//! Runs one script on the simulator's model of mysqld and on real servers, and compares them after every step. Any
//! difference is an error in the model, and invalidates the simulation results that depend on it.

use std::time::Instant;

use vt_agent_core::Action;
use vt_proto::gtid::GtidSet;
use vt_sim::failover::script::{Models, ScriptStep, account, endpoint};

use self::reals::Reals;

mod proxy;
mod reals;

const SERVERS: usize = 3;

fn act(server: usize, action: Action) -> ScriptStep {
    ScriptStep::Do(server, action)
}

/// The steps that set up `server` as a new replica of `source`.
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

/// The whole test script: makes A primary with semi-sync replicas B and C, then tests what failover relies on.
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

/// Tests what happens to the relay log and the reported source when a replica changes its source.
fn moves() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // Changing the source while the applier runs keeps received but unapplied transactions.
    steps.extend([
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        ScriptStep::Write(A),
    ]);
    steps.extend([repoint(B, C), stop(B), apply(B), repoint(B, C), start(B)]);
    // Repointing to the current source changes neither the connection nor the reported source server.
    steps.extend([stop(B), repoint(B, C), repoint(B, A), start(B)]);
    // With both threads stopped, changing the source discards the unapplied relay log.
    steps.extend([ScriptStep::StopApplier(B), ScriptStep::Write(A), stop(B)]);
    steps.extend([repoint(B, C), repoint(B, A), start(B), apply(B)]);
    // Reconfiguring the whole channel requires both threads to be stopped, and also discards the relay log.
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

/// Tests semi-sync: which replicas acknowledge a write, and which operations wait for that.
fn acknowledgements() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // With no semi-sync replica, a commit blocks uncommitted, and setting read-only blocks. One replica frees both.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A)]);
    steps.extend([act(A, Action::CloseServer), start(C), start(B)]);
    // A write received before semi-sync is enabled stays unacknowledged until a later write is acknowledged.
    steps.extend([stop(C), stop(B), acknowledge(B, false), start(B)]);
    steps.extend([
        ScriptStep::Write(A),
        stop(B),
        acknowledge(B, true),
        start(B),
    ]);
    steps.push(ScriptStep::Write(A));
    // The replica's semi-sync setting takes effect only when its I/O thread starts.
    steps.extend([
        acknowledge(B, false),
        ScriptStep::Write(A),
        acknowledge(B, true),
    ]);
    // A commit that needs two acks waits for the second acker. Changing the count also affects waiting commits.
    steps.extend([semi_sync(A, 2), ScriptStep::Write(A), start(C)]);
    steps.extend([stop(C), ScriptStep::Write(A), semi_sync(A, 1), stop(B)]);
    steps.extend([ScriptStep::Write(A), semi_sync(A, 2), start(B), start(C)]);
    steps.push(semi_sync(A, 1));
    // With source semi-sync enabled before the relay log is applied, the applier itself waits for ackers.
    steps.extend([ScriptStep::StopApplier(C), ScriptStep::Write(A), stop(C)]);
    steps.extend([semi_sync(C, 1), apply(C)]);
    steps.extend([act(C, Action::DisableSourceSemiSync), start(C)]);
    // A replica's account is locked out, then admitted again.
    let accounts = vec![account(B)];
    steps.extend([act(A, Action::LockOut { accounts }), stop(C)]);
    steps.extend([ScriptStep::Write(A), settle(A, &[B, C]), start(C)]);
    // Application sessions are disconnected, but replicas stay connected.
    steps.extend([act(A, Action::CutSessions), ScriptStep::Write(A)]);
    steps.push(act(A, Action::RestoreSessions));
    // Disabling semi-sync releases the waiting commits.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A)]);
    steps.extend([act(A, Action::DisableSourceSemiSync), semi_sync(A, 1)]);
    steps.extend([start(B), start(C), ScriptStep::Write(A)]);
    steps
}

/// Tests frozen servers, broken connections and crashes.
fn breaks() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // The source freezes, then resumes.
    steps.extend([
        ScriptStep::Freeze(A),
        ScriptStep::Thaw(A),
        ScriptStep::Write(A),
    ]);
    // A transaction cut off in mid-transfer does not count as received, even after the source restarts.
    steps.extend([stop(C), ScriptStep::WriteHalf(A, B), ScriptStep::Kill(A)]);
    steps.push(ScriptStep::Start(A));
    steps.extend(open(A, 1));
    steps.extend([ScriptStep::Mend(A, B), ScriptStep::Write(A), start(C)]);
    // The source is killed with unreplicated transactions. Its restart commits them, and replicas then get them.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A), ScriptStep::Kill(A)]);
    steps.extend([
        ScriptStep::Start(A),
        start(B),
        ScriptStep::Write(A),
        start(C),
    ]);
    steps.extend(open(A, 1));
    // A killed replica keeps its unapplied relay log, and remembers which source it had connected to.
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

/// Tests power loss, binary log truncation, CLONE and resetting replication.
fn ends() -> Vec<ScriptStep> {
    let mut steps = Vec::new();
    // A power loss discards the unapplied relay log that was not yet on disk.
    steps.extend([
        ScriptStep::StopApplier(B),
        ScriptStep::Write(A),
        ScriptStep::Write(A),
    ]);
    steps.extend([ScriptStep::LosePower(B), ScriptStep::Start(B), apply(B)]);
    steps.extend([acknowledge(B, true), start(B), ScriptStep::Write(A)]);
    // Unreplicated transactions are truncated from the binary log before the next start.
    steps.extend([stop(B), stop(C), ScriptStep::Write(A), ScriptStep::Kill(A)]);
    steps.extend([ScriptStep::CutTail(A, B), ScriptStep::Start(A)]);
    steps.extend(open(A, 1));
    steps.extend([start(B), start(C), ScriptStep::Write(A)]);
    // A clone has the donor's replication channel, but none of its relay log.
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
    // The replication channel is reset.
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
async fn the_model_matches_real_mysqld_after_every_step() {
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
            // A source takes a second to notice a stopped replica, so compare states only after the next steps.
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
