//! Fills the tables of lookup vindexes. Their entries are derived from the rows in the shards, in the transaction that
//! changes those rows, so they always agree with them.

use std::collections::BTreeSet;

use super::writer::Writer;
use crate::error::{Error, Result};
use crate::frame::session::short_lists;
use crate::plan::{
    flow::{Flow, Lookup, Sharding},
    key::RowKey,
    table::{joined, quoted},
};

/// For each lookup vindex of a copied table, a set of values of the columns that it indexes.
pub type Values = Vec<BTreeSet<RowKey>>;

fn in_all_targets(flow: &Flow, items: &str, rest: &str) -> String {
    let each = flow
        .targets
        .iter()
        .map(|it| format!("(SELECT {items} FROM {it} WHERE {rest})"));
    joined(each, " UNION ALL ")
}

impl Writer<'_> {
    /// The indexed values of the target rows that meet a condition.
    pub async fn lookup_values(&mut self, flow: &Flow, condition: &str) -> Result<Values> {
        let (key, mut all) = (&flow.target_key, Values::new());
        for lookup in &flow.lookups {
            let items = format!("{}, {}", key.select(), lookup.values.select());
            let mut values = BTreeSet::new();
            for row in self
                .session
                .rows(&in_all_targets(flow, &items, condition))
                .await?
            {
                match lookup.values.of_result(&row[key.columns.len()..]) {
                    Some(value) => drop(values.insert(value)),
                    None if lookup.ignores_nulls => {}
                    None => {
                        return Err(Error::Stop(format!(
                            "{}: it has NULL in a column of vindex {}; change the row and resume the workflow, or start again with \
                             the param ignore_nulls",
                            flow.row(&key.of_result(&row).unwrap_or_default()),
                            lookup.vindex
                        )));
                    }
                }
            }
            all.push(values);
        }
        Ok(all)
    }

    /// Deletes the lookup entries for these values, and recreates them from the shards' current rows.
    pub async fn rebuild_lookups(&mut self, flow: &Flow, values: Values) -> Result<()> {
        let Some(sharding) = &flow.sharding else {
            return Ok(());
        };
        for (lookup, values) in flow.lookups.iter().zip(values) {
            for values in short_lists(&Vec::from_iter(values)) {
                match self.rebuild(flow, sharding, lookup, values).await {
                    Err(error @ Error::Server { .. }) if self.is_final(&error) => {
                        return Err(Error::Stop(format!(
                            "vindex {} of table {} cannot be filled: {error}; change the row and resume the workflow",
                            lookup.vindex, flow.table
                        )));
                    }
                    other => other?,
                }
            }
        }
        Ok(())
    }

    async fn rebuild(
        &mut self,
        flow: &Flow,
        sharding: &Sharding,
        lookup: &Lookup,
        values: &[RowKey],
    ) -> Result<()> {
        for table in &lookup.tables {
            self.session
                .run(&format!(
                    "DELETE FROM {table} WHERE {}",
                    lookup.from.is_among(values)
                ))
                .await?;
        }
        let items = lookup.select(sharding);
        let mut rest = lookup.values.is_among(values);
        if !lookup.is_unique {
            // Rows with the same value and keyspace id share one entry.
            let columns = joined(sharding.vindex.columns.iter().map(|it| quoted(it)), ", ");
            rest += &format!(" GROUP BY {}, {columns}", lookup.values.names());
        }
        let mut entries = vec![Vec::new(); lookup.tables.len()];
        for row in self
            .session
            .rows(&in_all_targets(flow, &items, &rest))
            .await?
        {
            let Some((home, entry)) = lookup.entry(sharding, &row) else {
                let value = lookup.values.of_result(&row).unwrap_or_default();
                return Err(Error::Stop(format!(
                    "table {}, row with {}: vindex {} finds no shard for it; change the row and resume the workflow",
                    flow.table,
                    lookup.values.describe(&value),
                    lookup.vindex
                )));
            };
            entries[home].push(format!("({entry})"));
        }
        let columns = format!("{}, {}", lookup.from.names(), quoted(&lookup.to));
        for (table, entries) in lookup.tables.iter().zip(&entries) {
            for entries in short_lists(entries) {
                self.session
                    .run(&format!(
                        "INSERT INTO {table} ({columns}) VALUES {}",
                        entries.join(",")
                    ))
                    .await?;
            }
        }
        Ok(())
    }
}
