//! Finds which mysqld connections wait for a lock, and which connections block them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use vt_agent_core::locks::conflicts;

use super::admin_conn::{AdminConn, AdminError};

/// Selects waits for row locks, then for metadata locks and `GET_LOCK`. It avoids `data_locks`, because reading that
/// stalls a busy server. It joins on transactions, because the lock on a new row is listed under the waiting thread.
/// The LIMITs are needed because a queue for one row yields a result row for every pair of its sessions.
const QUERY: &str = "(SELECT /*+ MAX_EXECUTION_TIME(400) */ waiter.trx_mysql_thread_id, holder.trx_mysql_thread_id \
    FROM performance_schema.data_lock_waits \
    JOIN information_schema.innodb_trx waiter ON waiter.trx_id = requesting_engine_transaction_id \
    JOIN information_schema.innodb_trx holder ON holder.trx_id = blocking_engine_transaction_id LIMIT 20000) \
    UNION (SELECT waiter.processlist_id, holder.processlist_id FROM performance_schema.metadata_locks pending \
    JOIN performance_schema.metadata_locks other ON other.object_type = pending.object_type \
    AND other.object_schema <=> pending.object_schema AND other.object_name <=> pending.object_name \
    JOIN performance_schema.threads waiter ON waiter.thread_id = pending.owner_thread_id \
    JOIN performance_schema.threads holder ON holder.thread_id = other.owner_thread_id \
    WHERE pending.lock_status = 'PENDING' AND (pending.lock_type, other.lock_type, other.lock_status) IN (?) \
    AND waiter.processlist_id <> holder.processlist_id LIMIT 20000)";

/// Each mode of a metadata lock, with the modes of waiting requests that MySQL serves before it.
const YIELDS_TO: [(&str, &[&str]); 11] = [
    ("INTENTION_EXCLUSIVE", &["SHARED", "EXCLUSIVE"]),
    ("SHARED", &["EXCLUSIVE"]),
    ("SHARED_HIGH_PRIO", &[]),
    ("SHARED_READ", &["SHARED_NO_READ_WRITE", "EXCLUSIVE"]),
    (
        "SHARED_WRITE",
        &["SHARED_NO_WRITE", "SHARED_NO_READ_WRITE", "EXCLUSIVE"],
    ),
    (
        "SHARED_WRITE_LOW_PRIO",
        &[
            "SHARED_READ_ONLY",
            "SHARED_NO_WRITE",
            "SHARED_NO_READ_WRITE",
            "EXCLUSIVE",
        ],
    ),
    ("SHARED_UPGRADABLE", &["EXCLUSIVE"]),
    (
        "SHARED_READ_ONLY",
        &["SHARED_WRITE", "SHARED_NO_READ_WRITE", "EXCLUSIVE"],
    ),
    ("SHARED_NO_WRITE", &["EXCLUSIVE"]),
    ("SHARED_NO_READ_WRITE", &["EXCLUSIVE"]),
    ("EXCLUSIVE", &[]),
];

const PAIRS_MAX: usize = 500;

/// Returns (waiter, blocker) pairs of connection ids. The blocker holds the lock, or is ahead in its queue.
pub async fn find(socket: &Path, password: &str) -> Result<Vec<(u64, u64)>, AdminError> {
    let mut conn = AdminConn::connect(socket, password).await?;
    let query = QUERY.replace('?', &blocking_modes().join(", "));
    Ok(shortened(conn.rows(&query).await?))
}

/// SQL rows that pair a requested lock mode with the mode and status of a lock that blocks it.
fn blocking_modes() -> Vec<String> {
    let mut rows = Vec::new();
    for (wanted, ahead) in YIELDS_TO {
        let held = YIELDS_TO.iter().filter(|it| conflicts(wanted, it.0));
        rows.extend(held.map(|(it, _)| format!("('{wanted}', '{it}', 'GRANTED')")));
        rows.extend(
            ahead
                .iter()
                .map(|it| format!("('{wanted}', '{it}', 'PENDING')")),
        );
    }
    rows
}

/// Drops the (waiter, blocker) pair (A, B) if B waits only for connections that A also waits for. This hides no
/// deadlock, and saves the leading coordinator from following every pair of a long queue on its Raft thread.
fn shortened(mut pairs: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    let mut holders = BTreeMap::<u64, BTreeSet<u64>>::new();
    for (waiter, holder) in &pairs {
        holders.entry(*waiter).or_default().insert(*holder);
    }
    pairs.retain(|(waiter, holder)| {
        holders
            .get(holder)
            .is_none_or(|it| !it.is_subset(&holders[waiter]))
    });
    pairs.truncate(PAIRS_MAX);
    pairs
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_lock_wait_is_kept_if_the_lock_holder_itself_waits_for_a_different_connection() {
        let pairs = vec![(1, 2), (1, 3), (3, 4)];
        assert_eq!(super::shortened(pairs.clone()), pairs);
    }

    #[test]
    fn a_lock_queue_is_reduced_to_one_pair_per_waiter() {
        let queue = (1..100).flat_map(|waiter| (0..waiter).map(move |holder| (waiter, holder)));
        let behind_a_waiter = [(500, 7)];
        let expected = (1..100).map(|waiter| (waiter, 0)).chain(behind_a_waiter);
        let found = super::shortened(queue.chain(behind_a_waiter).collect());
        assert_eq!(found, Vec::from_iter(expected));
    }
}
