//! Checks that a table's rows are in the shards where a new vschema entry expects them.

use vt_planner::ddl::{Proof, TableFacts};
use vt_planner::sharding::Shard;
use vt_sql::splice::{qualified, quoted_name};
use vt_vschema::{CompiledTable, TableVindex, vindex::KeyspaceId};

use super::Inspector;
use crate::backend::Failure;
use crate::backend::own_account::{if_table_exists, number};

/// How many rows per shard are sampled. If the hash function has changed, nearly all are in the wrong shard.
pub(super) const SAMPLE_ROWS: usize = 1_000;
const PAGE_ROWS: usize = 200_000;

impl Inspector<'_> {
    pub(super) async fn holds(
        &self,
        proof: &Proof<'_>,
        facts: &TableFacts,
        entry: &CompiledTable,
    ) -> Result<bool, Failure> {
        match proof {
            Proof::InShard(id) => Ok(facts.filled_shards == self.owners(id)),
            Proof::Placed(vindex) => {
                self.are_placed(facts, vindex, entry.primary() == Some(vindex), true)
                    .await
            }
            Proof::Copied => self.are_copied(facts).await,
            Proof::LookedUp(vindex) => self.are_looked_up(facts, vindex, entry).await,
        }
    }

    fn owners(&self, id: &KeyspaceId) -> Vec<usize> {
        (self.keyspace().owners)(id, &id.next())
    }

    /// Whether the rows are in the right shards: all of them if `reads_all`, and otherwise a sample.
    pub(super) async fn are_placed(
        &self,
        facts: &TableFacts,
        vindex: &TableVindex,
        is_primary: bool,
        reads_all: bool,
    ) -> Result<bool, Failure> {
        for index in &facts.filled_shards {
            let shard = &self.keyspace().shards[*index];
            let (mut offset, mut count) = (0, SAMPLE_ROWS);
            loop {
                let order = &format!("LIMIT {offset}, {count}");
                let rows = self
                    .rows_at(
                        shard,
                        Proof::sample_query(vindex, facts, &shard.schema, order),
                    )
                    .await?;
                // Queries never find a row by NULL, so rows with NULL are skipped for a secondary vindex.
                let mut keyed = rows
                    .iter()
                    .filter(|it| is_primary || it.iter().all(Option::is_some));
                if !keyed.all(|row| {
                    Proof::place(vindex, facts, row).is_some_and(|id| self.owners(&id) == [*index])
                }) {
                    return Ok(false);
                }
                if rows.len() < count || !reads_all {
                    break;
                }
                // The pages overlap, so that a row that is deleted meanwhile hides no other.
                (offset, count) = (offset + count - SAMPLE_ROWS, PAGE_ROWS);
            }
        }
        Ok(true)
    }

    async fn are_copied(&self, facts: &TableFacts) -> Result<bool, Failure> {
        let sums = self.row_checksums(&facts.name).await?;
        Ok(sums.iter().all(|it| *it == sums[0]))
    }

    /// One for each shard.
    pub(super) async fn row_checksums(&self, table: &[u8]) -> Result<Vec<Option<u64>>, Failure> {
        let mut sums = Vec::new();
        for shard in self.keyspace().shards {
            let sql = [b"CHECKSUM TABLE ", &qualified(&shard.schema, table)[..]].concat();
            sums.push(
                self.rows_at(shard, sql)
                    .await?
                    .first()
                    .and_then(|it| number(it.get(1))),
            );
        }
        Ok(sums)
    }

    /// Whether a lookup table is complete: exactly this table's values if it owns the lookup, else at least as many.
    async fn are_looked_up(
        &self,
        facts: &TableFacts,
        vindex: &TableVindex,
        entry: &CompiledTable,
    ) -> Result<bool, Failure> {
        let Some(lookup) = vindex.vindex.lookup() else {
            return Ok(false);
        };
        let home = Inspector::new(
            self.account,
            lookup.keyspace().unwrap_or(self.keyspace().name),
        )?;
        let to = std::slice::from_ref(&lookup.to);
        let found = home
            .count(
                home.keyspace().shards,
                lookup.table_name().as_bytes(),
                &lookup.from,
                to,
            )
            .await;
        let Some(found) = if_table_exists(found)?.filter(|it| it.0 > 0) else {
            // An empty lookup is correct if all rows have NULL in its columns, which is quicker to check than a count.
            return self.has_no_values(facts, vindex).await;
        };
        let primary = entry
            .primary()
            .filter(|_| vindex.is_owned)
            .map(|it| &it.columns[..]);
        let wanted = self
            .count(
                self.keyspace().shards,
                &facts.name,
                &vindex.columns,
                primary.unwrap_or_default(),
            )
            .await?;
        Ok(if vindex.is_owned && !lookup.is_of_loose_text {
            found == wanted
        } else {
            found.0 >= wanted.0
        })
    }

    async fn has_no_values(
        &self,
        facts: &TableFacts,
        vindex: &TableVindex,
    ) -> Result<bool, Failure> {
        let column = quoted_name(&vindex.columns[0]);
        Ok(!self
            .has_row(facts, &format!("{column} IS NOT NULL"))
            .await?)
    }

    pub(super) async fn has_row(
        &self,
        facts: &TableFacts,
        condition: &str,
    ) -> Result<bool, Failure> {
        let shards = facts
            .filled_shards
            .iter()
            .map(|it| &self.keyspace().shards[*it]);
        self.is_in_any(shards, &facts.name, condition).await
    }

    pub(super) async fn is_in_any(
        &self,
        shards: impl IntoIterator<Item = &Shard>,
        table: &[u8],
        condition: &str,
    ) -> Result<bool, Failure> {
        for shard in shards {
            let sql = [
                b"SELECT 1 FROM ",
                &qualified(&shard.schema, table)[..],
                b" WHERE ",
                condition.as_bytes(),
                b" LIMIT 1",
            ];
            if !self.rows_at(shard, sql.concat()).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The row count and checksum of `table` from [`Proof::count_query`], summed over these shards.
    async fn count(
        &self,
        shards: &[Shard],
        table: &[u8],
        columns: &[String],
        others: &[String],
    ) -> Result<(u64, u64), Failure> {
        let (mut count, mut checksum) = (0, 0_u64);
        for shard in shards {
            let sql = Proof::count_query(&qualified(&shard.schema, table), columns, others);
            for row in self.rows_at(shard, sql).await? {
                count += number(row.first()).unwrap_or(0);
                checksum = checksum.wrapping_add(number(row.get(1)).unwrap_or(0));
            }
        }
        Ok((count, checksum))
    }
}
