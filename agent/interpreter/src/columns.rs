//! Reads a table's columns into the catalog. A query of `information_schema` costs as much as dozens of point selects,
//! mostly before its first row, so tables whose columns have expired are read together.

use std::collections::BTreeMap;

use vt_planner::sharding::{Column, Shard};

use crate::servers::Servers;

pub async fn read<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    keyspace: &str,
    table: &[u8],
) -> Result<(), S::Error> {
    servers.resolve_table(scope, (keyspace, table)).await?;
    let shard = servers.any_shard(scope, keyspace)?;
    let mut tables = servers.expired_tables(scope, (keyspace, table));
    if !tables.is_empty() {
        tables.push(table.to_vec());
        let found = read_together(servers, &shard, &tables).await?;
        let is_read = found.contains_key(table);
        for (name, columns) in found {
            // The server may spell the name otherwise than the vschema. Its columns must not be kept as those of a
            // table without an entry.
            servers.resolve_table(scope, (keyspace, &name)).await?;
            servers.add_columns(scope, (keyspace, &name), columns);
        }
        if is_read {
            return Ok(());
        }
    }
    let query = Column::query(&shard.schema, table);
    let rows = servers.query_catalog(&shard, query).await?;
    let columns = rows.into_iter().filter_map(Column::of_row).collect();
    servers.add_columns(scope, (keyspace, table), columns);
    Ok(())
}

/// Leaves out views, and tables that are gone or that the user may not see.
async fn read_together<S: Servers>(
    servers: &mut S,
    shard: &Shard,
    tables: &[Vec<u8>],
) -> Result<BTreeMap<Vec<u8>, Vec<Column>>, S::Error> {
    let [stored, columns] = Column::queries(&shard.schema, tables);
    let stored = servers.query_catalog(shard, stored).await?.concat();
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for mut row in servers.query_catalog(shard, columns).await? {
        if let Some(Some(table)) = row.pop().filter(|it| stored.contains(it)) {
            found.entry(table).or_default().extend(Column::of_row(row));
        }
    }
    Ok(found)
}
