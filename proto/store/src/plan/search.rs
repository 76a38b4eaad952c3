//! Finds the statement that a restore stops before. It reads segment indexes, newest first, and only as many as needed.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use vt_proto::gtid::GtidSet;

use super::{
    INDEXES_AT_ONCE,
    pattern::{Pattern, keyspace_of, schemas_of},
    time, unreachable,
};
use crate::{
    error::{Result, StoreError},
    prefix::StorePrefix,
    segment::Transaction,
    store::Store,
};

/// The maximum time between one statement's executions on a replica set's shards, which a router runs one at a time.
const SHARDS_APART_US: u64 = 600_000_000;

/// Collects the per-shard copies of the newest matching statement. A client's statement is logged once for each shard.
#[derive(Default)]
struct Parts<'a> {
    /// The schemas being restored; empty for a whole server.
    schemas: &'a [String],
    /// The shard schemas in which the statement has been found so far. They all belong to one keyspace.
    seen: BTreeSet<String>,
    /// The GTIDs of the matches so far. The archive can hold a transaction twice, if two archivers overlapped.
    gtids: GtidSet,
    earliest: Option<Transaction>,
}

impl Parts<'_> {
    /// Adds a match; call it with the newest first. Returns true once no earlier match can be of the same statement.
    fn take(&mut self, found: Transaction) -> bool {
        let keyspace = self.seen.first().map(|it| keyspace_of(it));
        let ours: BTreeSet<String> = schemas_of(&found)
            .filter(|schema| self.schemas.is_empty() || self.schemas.iter().any(|it| it == schema))
            .filter(|schema| keyspace.is_none_or(|it| it == keyspace_of(schema)))
            .map(str::to_owned)
            .collect();
        // A statement that changes very many schemas is logged without their names.
        let is_any = self.schemas.is_empty() && self.earliest.is_none();
        if (ours.is_empty() && !is_any) || self.gtids.contains(&found.gtid) {
            return false;
        }
        if !self.seen.is_disjoint(&ours) || self.is_too_early(found.time_us) {
            return true;
        }
        self.seen.extend(ours);
        self.gtids = self.gtids.union(&found.gtid);
        self.earliest = Some(found);
        self.seen.len() == self.schemas.len() || !self.seen.iter().any(|it| it.contains('$'))
    }

    fn is_too_early(&self, time_us: u64) -> bool {
        let earliest = self.earliest.as_ref();
        earliest.is_some_and(|it| time_us.saturating_add(SHARDS_APART_US) < it.time_us)
    }
}

impl Store {
    /// Finds the newest statement with the words of `text` that changed one of `schemas` (any, if empty). If it ran on
    /// several shards, returns its first execution. After `limit` the search fails, and reports how far back it got.
    pub async fn find_statement(
        &self,
        prefix: &StorePrefix,
        text: &str,
        schemas: &[String],
        limit: Duration,
    ) -> Result<Option<Transaction>> {
        let Some(pattern) = Pattern::new(text) else {
            return Err(StoreError::Config(
                "specify the text to search for, such as 'DROP TABLE orders'".into(),
            ));
        };
        let (begun, pattern) = (Instant::now(), &pattern);
        let history = self.history(prefix).await?;
        let mut parts = Parts {
            schemas,
            ..Parts::default()
        };
        // Buffer only the matches, because an index may have many thousands of transactions.
        let read = |name: String| async move {
            let (_, mut transactions) = Box::pin(self.index(name)).await?;
            let oldest_us = transactions.first().map(|it| it.time_us);
            transactions.retain(|it| pattern.matches(it));
            transactions.shrink_to_fit();
            Ok::<_, StoreError>((oldest_us, transactions))
        };
        for stretch in history.stretches.into_iter().rev() {
            let names: Vec<String> = (stretch.first..=stretch.last())
                .rev()
                .map(|number| stretch.name(number))
                .collect();
            let mut indexes = stream::iter(names).map(read).buffered(INDEXES_AT_ONCE);
            while let Some((oldest_us, matches)) = indexes.try_next().await? {
                for found in matches.into_iter().rev() {
                    if stretch.after.contains(&found.gtid) && parts.take(found) {
                        return Ok(parts.earliest);
                    }
                }
                let Some(oldest_us) = oldest_us else {
                    continue;
                };
                if parts.is_too_early(oldest_us) {
                    return Ok(parts.earliest);
                }
                if parts.earliest.is_none() && begun.elapsed() >= limit {
                    return unreachable(format!(
                        "no statement since {} contains '{text}', and the search timed out there after {} minutes: check the text, or use --to with a time",
                        time(oldest_us / 1000),
                        limit.as_secs() / 60
                    ));
                }
            }
        }
        Ok(parts.earliest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes matches as (schema, second). Returns the second at which a restore stops, and how many matches it read.
    fn first_part(found: &[(&str, u64)], schemas: &[&str]) -> (Option<u64>, usize) {
        let schemas = Vec::from_iter(schemas.iter().map(|it| it.to_string()));
        let mut parts = Parts {
            schemas: &schemas,
            ..Parts::default()
        };
        let last = found.iter().position(|(schema, second)| {
            let gtid = format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{second}");
            parts.take(Transaction {
                gtid: gtid.parse().unwrap(),
                time_us: second * 1_000_000,
                tables: vec![format!("{schema}.")],
                statement: String::new(),
            })
        });
        (
            parts.earliest.map(|it| it.time_us / 1_000_000),
            last.map_or(found.len(), |it| it + 1),
        )
    }

    #[test]
    fn a_search_finds_where_the_newest_matching_statement_first_ran_on_any_shard() {
        let found = [
            ("other", 6),
            ("shop$80_", 5),
            ("shop$80_", 5),
            ("third", 4),
            ("shop$_80", 3),
            ("shop$80_", 2),
            ("shop$_80", 1),
        ];
        let shards = ["shop$_80", "shop$80_"];
        assert_eq!(first_part(&found, &shards), (Some(3), 5));
        assert_eq!(first_part(&found, &["third"]), (Some(4), 4));
        assert_eq!(first_part(&found, &[]), (Some(6), 1));
        assert_eq!(first_part(&found[1..], &[]), (Some(3), 5));
        assert_eq!(first_part(&found, &["none"]), (None, 7));
        let far_apart = [("shop$80_", 900), ("shop$_80", 1)];
        assert_eq!(first_part(&far_apart, &shards), (Some(900), 2));
    }
}
