//! Finds the transactions that have used a table, and for which an ALTER TABLE would therefore have to wait.

use std::collections::{BTreeMap, BTreeSet};

use vt_interpreter::Row;

use super::facts::{Inspector, literal};
use crate::backend::Failure;

const HOLDERS_MAX: usize = 10_000;

impl Inspector<'_> {
    /// The table, and its parents and children by foreign keys, which an ALTER TABLE locks too.
    pub async fn locked_with(&self, table: &str) -> Result<Vec<String>, Failure> {
        let mut tables = vec![table.to_owned()];
        for shard in self.keyspace().shards.iter().take(1) {
            let [schema, name] = [&shard.schema[..], table].map(|it| literal(it.as_bytes()));
            let sql = format!(
                "SELECT DISTINCT IF(table_name = {name}, referenced_table_name, table_name) \
                 FROM information_schema.referential_constraints WHERE constraint_schema = {schema} \
                 AND unique_constraint_schema = {schema} AND {name} IN (table_name, referenced_table_name) LIMIT {HOLDERS_MAX}"
            );
            let names = self
                .catalog_at(shard, sql)
                .await?
                .into_iter()
                .flatten()
                .flatten();
            tables.extend(names.map(|it| String::from_utf8_lossy(&it).into_owned()));
        }
        Ok(tables)
    }

    /// One row for each metadata lock of a transaction: its connection's id, and what tells it from a later lock.
    ///
    /// It leaves out `LOCK TABLES`, behind which tools queue DDL on purpose, and sessions that wait in `GET_LOCK()`:
    /// only MySQL can see whether that is a deadlock with the ALTER's session.
    pub async fn holders_of(&self, tables: &[String]) -> Result<BTreeSet<Row>, Failure> {
        let mut by_set = BTreeMap::new();
        for shard in self.keyspace().shards {
            let (_, names) = by_set.entry(shard.set).or_insert((shard, Vec::new()));
            for table in tables {
                let name = format!("{}.{table}", shard.schema);
                let [lower, exact] = [name.to_lowercase(), name].map(|it| literal(it.as_bytes()));
                names.push(format!("IF(@@lower_case_table_names, {lower}, {exact})"));
            }
        }
        let mut holders = BTreeSet::new();
        for (shard, names) in by_set.into_values() {
            let sql = format!(
                "SELECT processlist_id, owner_event_id, l.object_instance_begin FROM performance_schema.metadata_locks l \
                 JOIN performance_schema.threads ON thread_id = owner_thread_id WHERE object_type = 'TABLE' \
                 AND lock_status = 'GRANTED' AND lock_type IN ('SHARED_READ', 'SHARED_WRITE') \
                 AND NOT processlist_state <=> 'User lock' \
                 AND CAST(CONCAT(object_schema, '.', object_name) AS BINARY) IN ({}) LIMIT {HOLDERS_MAX}",
                names.join(", ")
            );
            holders.extend(self.catalog_at(shard, sql).await?);
        }
        Ok(holders)
    }
}
