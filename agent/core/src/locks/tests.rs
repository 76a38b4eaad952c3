//! Tests which connections are killed, using locks as real servers list them.

use super::*;

const APPLIER: u64 = 1;
/// The id of a session that does not belong to an application, but to the host's root user or a backup.
const OPERATOR: u64 = 2;

/// Builds a lock. Session ids from 10 up are clients; those from 20 up are running a statement.
fn lock(id: u64, mode: &str, is_granted: bool) -> Lock {
    Lock {
        object: if mode == ROW { ROW } else { "table d.t" }.to_owned(),
        mode: mode.to_owned(),
        is_granted,
        event: 7,
        session: Session {
            id,
            user: "app".to_owned(),
            is_applier: id == APPLIER,
            is_client: id >= 10,
            idle_ms: (10..20).contains(&id).then_some(30_000),
        },
    }
}

fn holds(id: u64, mode: &str) -> Lock {
    lock(id, mode, true)
}

fn wants(id: u64, mode: &str) -> Lock {
    lock(id, mode, false)
}

/// The locks of an ALTER that waits for an idle reader, and of a SELECT that waits for the ALTER.
fn alter(by: u64) -> Vec<Lock> {
    vec![
        holds(by, "SHARED_UPGRADABLE"),
        wants(by, "EXCLUSIVE"),
        holds(10, "SHARED_READ"),
        wants(20, "SHARED_READ"),
    ]
}

fn ids(kills: Vec<Kill>) -> Vec<u64> {
    kills.iter().map(|kill| kill.session.id).collect()
}

#[test]
fn a_client_that_blocks_the_applier_is_killed_at_the_time_limit() {
    let (mut watch, locks) = (LockWatch::default(), alter(APPLIER));
    assert!(watch.look(&locks, 5_000, 1_000).is_empty());
    assert!(watch.look(&locks, 5_000, 5_999).is_empty());
    assert_eq!(ids(watch.look(&locks, 5_000, 6_000)), [10]);
}

#[test]
fn the_time_limit_restarts_for_each_lock_wait_of_the_applier() {
    let (mut watch, mut locks) = (LockWatch::default(), alter(APPLIER));
    watch.look(&locks, 5_000, 0);
    locks[1].event += 1;
    assert!(watch.look(&locks, 5_000, 5_000).is_empty());
    watch.look(&[], 5_000, 6_000);
    assert!(watch.look(&locks, 5_000, 10_000).is_empty());
}

#[test]
fn only_clients_whose_locks_conflict_with_the_applier_are_killed() {
    let elsewhere = Lock {
        object: "table d.other".to_owned(),
        ..holds(11, "SHARED_READ")
    };
    let lock_tables = vec![
        wants(APPLIER, "SHARED_WRITE"),
        holds(10, "SHARED_READ_ONLY"),
        holds(11, "SHARED_READ"),
    ];
    let drop = || wants(APPLIER, "EXCLUSIVE");
    for (locks, ended) in [
        (alter(APPLIER), vec![10]),
        (alter(21), vec![]),
        (lock_tables, vec![10]),
        (vec![wants(APPLIER, ROW), holds(10, ROW)], vec![10]),
        (vec![drop(), holds(OPERATOR, "SHARED_READ")], vec![]),
        (vec![drop(), elsewhere], vec![]),
    ] {
        let kills = LockWatch::default().look(&locks, 0, 0);
        assert_eq!(ids(kills), ended, "{locks:?}");
    }
}

#[test]
fn a_running_statement_is_killed_before_its_connection() {
    let mut watch = LockWatch::default();
    let locks = [
        wants(APPLIER, "EXCLUSIVE"),
        holds(10, "SHARED_READ"),
        holds(20, "SHARED_READ"),
    ];
    for expected in [[false, true], [false, false]] {
        let kills = watch.look(&locks, 0, 0);
        let statements_only = Vec::from_iter(kills.iter().map(|kill| kill.is_statement_only));
        assert_eq!(statements_only, expected);
    }
}

#[test]
fn a_row_lock_holder_is_killed_before_innodbs_lock_wait_timeout() {
    let (mut watch, locks) = (LockWatch::default(), [wants(APPLIER, ROW), holds(10, ROW)]);
    watch.look(&locks, 3_600_000, 0);
    assert_eq!(ids(watch.look(&locks, 3_600_000, 45_000)), [10]);
}

fn queue_after(locks: &[Lock], waited_ms: u64) -> Option<LockQueue> {
    let mut watch = LockWatch::default();
    watch.look(locks, u64::MAX, 0);
    watch.look(locks, u64::MAX, waited_ms);
    watch.queue(locks, waited_ms)
}

#[test]
fn a_lock_queue_blames_the_idle_reader_and_not_the_waiting_alter() {
    assert_eq!(queue_after(&alter(21), 0), None);
    let expected = LockQueue {
        object: "table d.t".to_owned(),
        waited_ms: 20_000,
        statements: 2,
        stops_applier: false,
        holder: Some(LockHolder {
            connection: 10,
            user: "app".to_owned(),
            is_client: true,
            idle_ms: Some(30_000),
        }),
    };
    assert_eq!(queue_after(&alter(21), 20_000), Some(expected));
    let on_replica = queue_after(&alter(APPLIER), 20_000).unwrap();
    assert_eq!((on_replica.statements, on_replica.stops_applier), (1, true));
}

#[test]
fn the_root_blocker_is_found_through_a_holder_that_waits_for_another_table() {
    let other = |lock: Lock| Lock {
        object: "table d.other".to_owned(),
        ..lock
    };
    let mut locks = vec![
        wants(20, "SHARED_READ"),
        holds(21, "EXCLUSIVE"),
        other(wants(21, "EXCLUSIVE")),
        other(holds(10, "SHARED_READ")),
    ];
    assert_eq!(head(&locks, "table d.t").map(|it| it.id), Some(10));
    // If no session holds the blocking lock, as with a prepared XA transaction, there is nothing to kill.
    locks.pop();
    assert_eq!(head(&locks, "table d.t"), None);
}
