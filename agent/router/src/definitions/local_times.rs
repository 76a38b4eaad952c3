//! Finds the tables that store a value which they compute from the local time of a TIMESTAMP. Routers let no such table be
//! made, but a migration, a restore or an earlier release can bring one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use vt_planner::sharding::Shard;
use vt_proto::key_history::keyspace_of;
use vt_sql::ddl::Divergence;
use vt_sql::splice::qualified;

use super::Inspector;
use super::facts::{literal, text};
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;

/// How soon a router notices that such a table was mended.
const FOUND_TIME_MAX: Duration = Duration::from_secs(2);

/// Such a table of any keyspace that shares a server with this one.
pub async fn table_with_local_times(inspector: &Inspector<'_>) -> Result<Option<String>, Failure> {
    let (known, mut done) = (
        &inspector.account.worker.catalog.local_times,
        BTreeSet::new(),
    );
    for shard in inspector
        .keyspace()
        .shards
        .iter()
        .filter(|it| done.insert(it.set))
    {
        let found = known.found.borrow().get(&shard.set).cloned();
        if let Some((table, _)) = found.filter(|it| it.1.elapsed() < FOUND_TIME_MAX) {
            return Ok(Some(table));
        }
        if let Some(table) = search_server_of(inspector, shard).await? {
            known
                .found
                .borrow_mut()
                .insert(shard.set, (table.clone(), Instant::now()));
            return Ok(Some(table));
        }
    }
    Ok(None)
}

async fn search_server_of(
    inspector: &Inspector<'_>,
    shard: &Shard,
) -> Result<Option<String>, Failure> {
    let worker = inspector.account.worker;
    let (snapshot, set) = (worker.topology.load(), worker.catalog.set(shard.set));
    // The shards of a keyspace have the same tables.
    let first = snapshot.keyspaces.iter().filter_map(|it| {
        it.shards
            .iter()
            .find(|it| Some(&it.replica_set) == set.as_deref())
    });
    let mut schemas = Vec::from_iter(first.map(|it| (shard.set, it.schema.clone())));
    schemas.retain(|it| !worker.catalog.local_times.clean.borrow().contains(it));
    if schemas.is_empty() {
        return Ok(None);
    }
    let names = Vec::from_iter(schemas.iter().map(|it| literal(it.1.as_bytes()))).join(", ");
    let sql = format!(
        "SELECT table_schema, table_name FROM information_schema.columns WHERE table_schema IN ({names}) GROUP BY 1, 2 \
         HAVING SUM(data_type = 'timestamp') > 0 AND (SUM(generation_expression <> '') > 0 OR (table_schema, table_name) IN \
         (SELECT table_schema, table_name FROM information_schema.statistics WHERE table_schema IN ({names}) AND expression IS NOT NULL))"
    );
    for row in inspector
        .catalog_at(shard, sql)
        .await?
        .into_iter()
        .flat_map(<[_; 2]>::try_from)
    {
        let [schema, table] = row.map(text);
        let sql = [
            &b"SHOW CREATE TABLE "[..],
            &qualified(&schema, table.as_bytes()),
        ]
        .concat();
        let shown = if_table_exists(inspector.catalog_at(shard, sql).await)?;
        let definition = shown.into_iter().flatten().flatten().nth(1).flatten();
        if definition.is_some_and(|it| Divergence::stores_local_times(&it)) {
            return Ok(Some(format!("{}.{table}", keyspace_of(&schema))));
        }
    }
    worker
        .catalog
        .local_times
        .clean
        .borrow_mut()
        .extend(schemas);
    Ok(None)
}
