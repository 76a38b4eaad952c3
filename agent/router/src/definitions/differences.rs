//! Finds the tables whose definitions differ between shards, as they do if a schema change has reached only some, and
//! the reference tables whose rows differ.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vt_planner::sharding::Shard;
use vt_proto::wire::TableProblem;
use vt_vschema::{CompiledKeyspace, TableKind};

use super::Inspector;
use super::facts::literal;
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;

/// What is compared, and a query for the table and the description of each such item in the schema `?`. The names of keys
/// are left out, because MySQL chooses them by each table's history. So is what depends on a server's release or time zone.
const PARTS: [(&str, &str); 7] = [
    (
        COLUMNS,
        "table_name, JSON_ARRAY(ordinal_position, LOWER(column_name), column_type, is_nullable, extra, collation_name, generation_expression, \
         IF(data_type = 'timestamp' AND LEFT(column_default, 1) IN ('1', '2'), UNIX_TIMESTAMP(column_default), HEX(REPLACE(column_default, 'utf8mb3', 'utf8')))) \
         FROM information_schema.columns WHERE table_schema = ?",
    ),
    (
        "indexes",
        "table_name, SUM(CRC32(REPLACE(JSON_ARRAY(index_name = 'PRIMARY', non_unique, seq_in_index, LOWER(column_name), expression, sub_part, collation, \
         index_type, is_visible), 'utf8mb3', 'utf8'))) FROM information_schema.statistics WHERE table_schema = ? GROUP BY table_name, index_name",
    ),
    (
        "foreign keys",
        "table_name, JSON_ARRAY(ordinal_position, LOWER(column_name), referenced_table_name, LOWER(referenced_column_name)) \
         FROM information_schema.key_column_usage WHERE table_schema = ? AND referenced_table_name IS NOT NULL UNION ALL \
         SELECT table_name, JSON_ARRAY(update_rule, delete_rule) FROM information_schema.referential_constraints WHERE constraint_schema = ?",
    ),
    (
        "constraints",
        "table_name, JSON_ARRAY(constraint_type, enforced) FROM information_schema.table_constraints WHERE table_schema = ?",
    ),
    (
        "triggers",
        "event_object_table, JSON_ARRAY(trigger_name, action_timing, event_manipulation) FROM information_schema.triggers WHERE event_object_schema = ?",
    ),
    (
        "partitions",
        "table_name, JSON_ARRAY(partition_name, partition_method, partition_expression, partition_description) \
         FROM information_schema.partitions WHERE table_schema = ?",
    ),
    (
        "options",
        "table_name, JSON_ARRAY(engine, table_collation) FROM information_schema.tables WHERE table_schema = ?",
    ),
];
const COLUMNS: &str = "columns";
/// Longer than a commit usually takes to reach all copies of a reference table.
const SECOND_LOOK_AFTER: Duration = Duration::from_millis(300);

/// A checksum for each table and each index of [`PARTS`] that it has.
type Checksums = BTreeMap<(Vec<u8>, usize), Vec<u8>>;

fn query(shard: &Shard) -> String {
    let schema = literal(shard.schema.as_bytes());
    let part = |(index, (_, items)): (usize, (&str, &str))| {
        let items = items.replace('?', &schema);
        format!(
            "SELECT CAST(name AS BINARY), {index}, SUM(CRC32(REPLACE(item, 'utf8mb3', 'utf8'))) FROM (SELECT {items}) AS items (name, item) GROUP BY 1"
        )
    };
    Vec::from_iter(PARTS.into_iter().enumerate().map(part)).join(" UNION ALL ")
}

/// For each table that differs between two named shards, the first difference.
fn compare(
    (one_name, one): (&str, &Checksums),
    (other_name, other): (&str, &Checksums),
) -> BTreeMap<Vec<u8>, String> {
    let mut found = BTreeMap::new();
    for key in BTreeSet::from_iter(one.keys().chain(other.keys())) {
        let message = match (PARTS[key.1].0, one.get(key), other.get(key)) {
            (_, ours, theirs) if ours == theirs => continue,
            (COLUMNS, Some(_), None) => format!("shard {one_name} has it, but not {other_name}"),
            (COLUMNS, None, Some(_)) => format!("shard {other_name} has it, but not {one_name}"),
            (part, ..) => format!("its {part} differ between shards {one_name} and {other_name}"),
        };
        found.entry(key.0.clone()).or_insert(message);
    }
    found
}

impl Inspector<'_> {
    /// Compares only the tables of the vschema, because a table may be created in one shard on purpose.
    pub(super) async fn differing_tables(
        &self,
        vschema: &CompiledKeyspace,
    ) -> Result<Vec<TableProblem>, Failure> {
        let mut found = self.compare_shards().await?;
        found.retain(|table, _| vschema.table(table).is_some());
        if !found.is_empty() {
            // A quick schema change may have been on its way from shard to shard.
            let again = self.compare_shards().await?;
            found.retain(|table, message| again.get(table) == Some(message));
        }
        for (table, entry) in vschema.tables() {
            let is_copied =
                matches!(entry.kind, TableKind::Reference { .. }) && entry.pinned.is_none();
            if is_copied && self.has_several_shards() && !found.contains_key(table) {
                let message = if_table_exists(self.compare_copies(table).await)?.flatten();
                found.extend(message.map(|it| (table.to_vec(), it)));
            }
        }
        let problem = |(table, message): (Vec<u8>, String)| TableProblem {
            table: String::from_utf8_lossy(&table).into_owned(),
            message,
            differs_between_shards: true,
            ..TableProblem::default()
        };
        Ok(found.into_iter().map(problem).collect())
    }

    async fn compare_shards(&self) -> Result<BTreeMap<Vec<u8>, String>, Failure> {
        let mut found = BTreeMap::new();
        if let [first, others @ ..] = self.keyspace().shards
            && !others.is_empty()
        {
            let (name, expected) = (self.range_of(first), self.checksums(first).await?);
            for shard in others.iter().rev() {
                let checksums = self.checksums(shard).await?;
                found.extend(compare(
                    (&name, &expected),
                    (&self.range_of(shard), &checksums),
                ));
            }
        }
        Ok(found)
    }

    /// A table that is being written is not judged.
    async fn compare_copies(&self, table: &[u8]) -> Result<Option<String>, Failure> {
        let (shards, sums) = (self.keyspace().shards, self.row_checksums(table).await?);
        let Some(other) = sums.iter().position(|it| *it != sums[0]) else {
            return Ok(None);
        };
        tokio::time::sleep(SECOND_LOOK_AFTER).await;
        let [one, other] = [0, other].map(|it| self.range_of(&shards[it]));
        let is_at_rest = self.row_checksums(table).await? == sums;
        Ok(is_at_rest
            .then(|| format!("this reference table has other rows in shard {other} than in {one}; `vtctl vschema check-references` lists and repairs them")))
    }

    fn range_of(&self, shard: &Shard) -> String {
        let snapshot = self.account.worker.topology.load();
        let keyspace = snapshot.keyspace(self.keyspace().name);
        let route = keyspace.and_then(|it| it.shards.iter().find(|it| it.schema == shard.schema));
        route.map_or_else(|| shard.schema.clone(), |it| it.range.to_string())
    }

    async fn checksums(&self, shard: &Shard) -> Result<Checksums, Failure> {
        let rows = self.catalog_at(shard, query(shard)).await?;
        let entry = |row: Vec<Option<Vec<u8>>>| {
            let [table, part, checksum] = <[_; 3]>::try_from(row).ok()?;
            let part = String::from_utf8(part?).ok()?.parse().ok()?;
            Some(((table?, part), checksum?))
        };
        Ok(rows.into_iter().filter_map(entry).collect())
    }
}
