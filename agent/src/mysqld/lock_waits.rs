//! Finds which mysqld connections wait for a lock, and which connections block them.

use std::{collections::BTreeSet, path::Path};

use super::admin_conn::{AdminConn, AdminError};

/// Locks of rows, then those of tables' definitions and of `GET_LOCK`. It leaves `data_locks` alone, because reading that stalls a busy
/// server. It goes by transactions, because the lock on a new row is listed under the thread that waits for it.
/// Those who queue for one row make a pair with each other, hence the limits.
const QUERY: &str = "(SELECT /*+ MAX_EXECUTION_TIME(400) */ waiter.trx_mysql_thread_id, holder.trx_mysql_thread_id \
    FROM performance_schema.data_lock_waits \
    JOIN information_schema.innodb_trx waiter ON waiter.trx_id = requesting_engine_transaction_id \
    JOIN information_schema.innodb_trx holder ON holder.trx_id = blocking_engine_transaction_id LIMIT 20000) \
    UNION (SELECT waiter.processlist_id, holder.processlist_id FROM performance_schema.metadata_locks pending \
    JOIN performance_schema.metadata_locks granted ON granted.object_type = pending.object_type \
    AND granted.object_schema <=> pending.object_schema AND granted.object_name <=> pending.object_name \
    JOIN performance_schema.threads waiter ON waiter.thread_id = pending.owner_thread_id \
    JOIN performance_schema.threads holder ON holder.thread_id = granted.owner_thread_id \
    WHERE pending.lock_status = 'PENDING' AND granted.lock_status = 'GRANTED' \
    AND waiter.processlist_id <> holder.processlist_id LIMIT 20000)";

const PAIRS_MAX: usize = 500;

/// Pairs of a connection that waits, and one that holds the lock or is before it in the queue.
pub async fn find(socket: &Path, password: &str) -> Result<Vec<(u64, u64)>, AdminError> {
    let mut conn = AdminConn::connect(socket, password).await?;
    Ok(shortened(conn.rows(QUERY).await?))
}

/// Who waits for the head of a queue needs no pair with each one in between. The leader would follow them all, on the thread of raft.
fn shortened(mut pairs: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    let waiting = BTreeSet::from_iter(pairs.iter().map(|(waiter, _)| *waiter));
    let at_heads = pairs.iter().filter(|(_, holder)| !waiting.contains(holder));
    let knowing = BTreeSet::from_iter(at_heads.map(|(waiter, _)| *waiter));
    pairs.retain(|(waiter, holder)| !knowing.contains(waiter) || !waiting.contains(holder));
    pairs.truncate(PAIRS_MAX);
    pairs
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_queue_keeps_one_pair_for_each_who_waits() {
        let queue = (1..100).flat_map(|waiter| (0..waiter).map(move |holder| (waiter, holder)));
        let behind_a_waiter = [(500, 7)];
        let expected = (1..100).map(|waiter| (waiter, 0)).chain(behind_a_waiter);
        let found = super::shortened(queue.chain(behind_a_waiter).collect());
        assert_eq!(found, Vec::from_iter(expected));
    }
}
