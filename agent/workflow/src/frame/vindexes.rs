//! Finds the rows of a sharded copy that a query would miss: they are in the wrong shard, or lack an entry in a lookup.

use std::collections::BTreeMap;

use vt_sql::base_table::NOT_A_VIEW;

use super::{
    compare::Range,
    session::{Session, short_lists},
};
use crate::error::Result;
use crate::plan::{
    flow::{Flow, Lookup},
    key::{Encoding, KeyColumn, RowKey},
    table::{Name, joined},
};

/// Entries of a lookup table, each with the key of a row that needs it.
type Entries = BTreeMap<RowKey, RowKey>;

impl Session {
    pub(super) async fn unreachable_rows(
        &mut self,
        flow: &Flow,
        range: &Range,
    ) -> Result<Vec<RowKey>> {
        let (key, mut found) = (&flow.target_key, Vec::new());
        let Some(sharding) = &flow.sharding else {
            return Ok(found);
        };
        let items = format!("{}, {}", key.select(), sharding.select());
        for (shard, tables) in flow.targets.chunks(1).enumerate() {
            for row in self.rows(&range.query(&items, tables, key)).await? {
                if sharding
                    .place(&row[key.columns.len()..])
                    .is_none_or(|it| it.1 != shard)
                {
                    found.extend(key.of_result(&row));
                }
            }
        }
        for lookup in &flow.lookups {
            let items = joined([key.select(), lookup.select(sharding)], ", ");
            let mut needed = vec![Entries::new(); lookup.tables.len()];
            for row in self.rows(&range.query(&items, &flow.targets, key)).await? {
                if let Some((home, entry)) = lookup.entry(sharding, &row[key.columns.len()..]) {
                    needed[home].insert(entry, key.of_result(&row).unwrap_or_default());
                }
            }
            for (table, entries) in lookup.tables.iter().zip(needed) {
                found.extend(self.missing_entries(lookup, table, entries).await?);
            }
        }
        Ok(found)
    }

    async fn missing_entries(
        &mut self,
        lookup: &Lookup,
        table: &Name,
        mut needed: Entries,
    ) -> Result<Vec<RowKey>> {
        let mut key = lookup.from.clone();
        key.columns.push(KeyColumn {
            name: lookup.to.clone(),
            position: key.columns.len(),
            encoding: Encoding::String {
                charset: "binary".to_owned(),
                length: 0,
            },
            is_nullable: false,
        });
        let query = |it: &[RowKey]| {
            format!(
                "SELECT {} FROM {table} {NOT_A_VIEW} WHERE {}",
                key.select(),
                key.is_among(it)
            )
        };
        for entries in short_lists(&Vec::from_iter(needed.keys().cloned())) {
            for row in self.rows(&query(entries)).await? {
                needed.remove(&key.of_result(&row).unwrap_or_default());
            }
        }
        // Look up each remaining entry alone: the stored one may be spelled differently but equal under its collation.
        let mut missing = Vec::new();
        for (entry, owner) in needed {
            if self.rows(&query(&[entry])).await?.is_empty() {
                missing.push(owner);
            }
        }
        Ok(missing)
    }
}
