//! Tests what the applier may wait for under each goal: a client's lock, but never an acknowledgement.

use super::{
    table::{
        Expect::{Do, Rest},
        check,
    },
    *,
};
use crate::locks::Applier;

#[test]
fn the_applier_has_no_lock_wait_allowance_during_a_failover_or_switchover() {
    let mut candidate = replica_goal();
    if let Goal::Replica { candidacy, .. } = &mut candidate {
        *candidacy = Candidacy::Awaited;
    }
    for (goal, limit_ms) in [
        (None, 5_000),
        (Some(Goal::Standby), 5_000),
        (Some(replica_goal()), 5_000),
        (Some(candidate), 0),
        (Some(Goal::Revoke), 0),
        (Some(Goal::Fence), 0),
        (Some(primary_goal()), 0),
    ] {
        let mut host = Host::replica();
        assert_eq!(Applier::of(host.server(), goal.as_ref()), Applier::Running);
        host.server().received = set("A:1-10,B:1-6");
        let applier = Applier::of(host.server(), goal.as_ref());
        assert_eq!(applier.limit_ms(5_000), limit_ms, "{goal:?}");
    }
    let applier = Applier::of(Host::primary().server(), Some(&primary_goal()));
    assert_eq!(applier, Applier::Absent);
}

/// A former primary that replicates already, but whose agent died before it switched source semi-sync off.
fn former_primary(goal: Goal) -> Host {
    let mut host = Host::replica();
    host.desired.goal = goal;
    host.memory.io_stopped = Some((host.persisted.promised, host.observed.incarnation));
    host.server().source_semi_sync = true;
    host.server().received = set("A:1-10,B:1-6");
    host.channel().io = ThreadState::Off;
    host
}

#[test]
fn source_semi_sync_is_switched_off_if_it_would_block_the_applier() {
    for goal in [Goal::Revoke, Goal::Fence, primary_goal()] {
        for sql in [ThreadState::Off, ThreadState::On] {
            let mut host = former_primary(goal.clone());
            host.observed.fence_marker = (goal == Goal::Fence).then_some(host.desired.epoch);
            host.memory.rotated = Some((host.desired.epoch, host.observed.incarnation));
            host.channel().sql = sql;
            let what = format!("{goal:?}, SQL thread {sql:?}");
            check(&what, &Do(Action::DisableSourceSemiSync), &host);
        }
    }
}

/// Switching it off confirms every waiting commit to its client.
#[test]
fn source_semi_sync_stays_on_in_a_failover_if_a_clients_commit_could_be_waiting() {
    let mut host = former_primary(Goal::Revoke);
    host.server().super_read_only = false;
    check("writable", &Rest, &host);

    let mut host = former_primary(Goal::Revoke);
    host.server().received = set("A:1-10,B:1-5");
    check("nothing to apply", &Rest, &host);
}
