//! Tests under which goals the applier may wait for a client's lock.

use super::*;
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
