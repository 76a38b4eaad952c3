//! Has each server open the parents of a new table. CREATE TABLE does not, and InnoDB skips cascades while it first opens one.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use vt_planner::ddl::{Changes, Verb};
use vt_sql::splice::qualified;

use super::Inspector;

/// A server that does not answer opens its tables when it starts.
pub(super) async fn open_parents(inspector: &Inspector<'_>, changes: &Changes) {
    let parents = BTreeSet::from_iter(changes.foreign_keys().into_iter().map(|it| it.parent));
    if changes.verb != Verb::CreateTable || parents.is_empty() {
        return;
    }
    let worker = inspector.account.worker;
    let snapshot = worker.topology.load();
    let shards = snapshot
        .keyspace(inspector.keyspace().name)
        .map_or(&[][..], |it| &it.shards);
    let sets = BTreeSet::from_iter(shards.iter().map(|it| &it.replica_set));
    let mut visits = Vec::new();
    for set in sets.into_iter().filter_map(|it| snapshot.replica_set(it)) {
        let own = shards.iter().filter(|it| it.replica_set == set.name);
        let tables = own.flat_map(|shard| {
            parents
                .iter()
                .map(|it| qualified(&shard.schema, it.as_bytes()))
        });
        // Unlike a query, this runs no function of a view.
        let statements = Vec::from_iter(
            tables.map(|it| format!("SHOW CREATE TABLE {}", String::from_utf8_lossy(&it))),
        );
        let servers = set
            .primary
            .iter()
            .map(|it| &it.1)
            .chain(set.replicas.iter().map(|it| &it.mysql));
        visits.extend(servers.map(|it| worker.pool.try_each(it, statements.clone())));
    }
    join_all(visits).await;
}
