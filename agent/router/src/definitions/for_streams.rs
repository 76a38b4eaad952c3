//! Reads the keys that a stream must know, and that the binary log does not name.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use vt_planner::sharding::{NEUTRAL_SCHEMA, Part};
use vt_proto::atomic_commit::SCHEMA;
use vt_proto::key_history::{KEY_HISTORY, Key};
use vt_proto::workflow::HIDDEN_PREFIX;
use vt_sql::IgnoreCase;

use super::Inspector;
use super::facts::{literal, text};
use crate::backend::Failure;
use crate::backend::own_account::{WITHOUT_INTERNAL_TABLE, number};

/// The agent has usually noted a dropped key within this time.
const NOTED_US: u64 = 5_000_000;

/// How far a stream has come, in times of commits.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reached {
    pub time_us: u64,
    /// The last DDL that it has passed.
    pub ddl_us: u64,
}

/// The keys that tables have, with those that they still had at the time that a stream has reached.
#[derive(Debug, Clone, Default)]
pub struct KeysInForce {
    pub all: Vec<Key>,
    /// When the first of the former keys is surely gone.
    pub until_us: Option<u64>,
}

impl KeysInForce {
    pub fn has_expired(&self, time_us: u64) -> bool {
        self.until_us.is_some_and(|it| it < time_us)
    }

    /// Adds a key of the history, which was dropped between these two times, unless the stream is past that.
    fn add_former(&mut self, key: Key, [seen_us, gone_us]: [u64; 2], reached: Reached) {
        let is_past = gone_us < reached.time_us || reached.ddl_us > seen_us;
        if !is_past && !self.all.contains(&key) {
            self.all.push(key);
            self.until_us = Some(self.until_us.map_or(gone_us, |it| it.min(gone_us)));
        }
    }

    /// The tables from which a cascade can reach this one only by way of another.
    pub fn far_ancestors(&self, table: &str) -> BTreeSet<&str> {
        let parents = |child: &str| {
            Vec::from_iter(
                self.all
                    .iter()
                    .filter(|it| it.cascades() && it.table == child)
                    .map(|it| it.parent.as_str()),
            )
        };
        let (mut open, mut found) = (parents(table), BTreeSet::new());
        while let Some(next) = open.pop() {
            open.extend(parents(next).into_iter().filter(|it| found.insert(*it)));
        }
        found
    }
}

/// `schema_column` of `key_column_usage` must name a shard of the keyspace.
async fn keys_in_force(
    inspector: &Inspector<'_>,
    schema_column: &str,
    reached: Reached,
) -> Result<KeysInForce, Failure> {
    let (shard, name) = (inspector.any_shard(), inspector.keyspace().name);
    let sql = Key::query(&format!(
        "k.{schema_column} = {}",
        literal(shard.schema.as_bytes())
    ));
    let rows = inspector.catalog_at(shard, sql).await?.into_iter();
    let mut keys = KeysInForce {
        all: Key::of_rows(rows.map(|row| Vec::from_iter(row.into_iter().map(text)))),
        until_us: None,
    };
    // A replica set that the shards have left knows the keys of its own time.
    let (worker, mut sets) = (inspector.account.worker, BTreeSet::from([shard.set]));
    let snapshot = worker.topology.load();
    let handovers = snapshot
        .keyspace(name)
        .into_iter()
        .flat_map(|it| &it.handovers);
    let former = handovers.filter(|it| {
        it.time_ms.saturating_mul(1_000) > reached.time_us
            && snapshot.replica_set(&it.from).is_some()
    });
    sets.extend(former.map(|it| worker.catalog.number(&it.from)));
    let sql = format!(
        "SELECT definition, seen_us, gone_us FROM {SCHEMA}.{KEY_HISTORY} WHERE keyspace = {}",
        literal(name.to_lowercase().as_bytes())
    );
    let now_us = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_micros() as u64;
    for set in sets {
        let rows = match inspector
            .account
            .catalog_rows(&Part::new(set, NEUTRAL_SCHEMA.to_owned(), &*sql))
            .await
        {
            Err(Failure::Answer(error)) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => {
                continue;
            }
            rows => rows?,
        };
        for row in rows {
            let (seen_us, gone_us) = (number(row.get(1)).unwrap_or(0), number(row.get(2)));
            let times =
                gone_us.map_or([seen_us.max(now_us - NOTED_US), now_us], |it| [seen_us, it]);
            if let Some(key) = Key::parse(&text(row.into_iter().next().flatten())) {
                keys.add_former(key, times, reached);
            }
        }
    }
    Ok(keys)
}

/// The unique keys whose values can pass from one shard to another, and the cascades between the keyspace's tables.
pub async fn spanning_keys(
    inspector: &Inspector<'_>,
    reached: Reached,
) -> Result<KeysInForce, Failure> {
    let Some(vschema) = inspector.keyspace().vschema else {
        return Ok(KeysInForce::default());
    };
    let vschema = inspector.with_name_case(vschema).await?;
    let mut keys = keys_in_force(inspector, "table_schema", reached).await?;
    keys.all.retain(|key| {
        let has = |name: &String| key.columns.iter().any(|it| it.name.eq_ignore_case(name));
        // A table that the vschema lacks may have been renamed since.
        let spans = vschema.table(key.table.as_bytes()).is_none_or(|it| {
            it.is_spread() && !it.waives(&key.name) && !it.sharding_columns().iter().all(has)
        });
        key.cascades() || key.is_unique() && spans
    });
    Ok(keys)
}

/// The cascades that begin at the keyspace's tables. `None` while a workflow's switch has renamed a parent.
pub async fn cascading_keys(
    inspector: &Inspector<'_>,
    reached: Reached,
) -> Result<Option<KeysInForce>, Failure> {
    let mut keys = keys_in_force(inspector, "referenced_table_schema", reached).await?;
    keys.all
        .retain(|it| it.cascades() && !it.table.starts_with(HIDDEN_PREFIX));
    let is_switching = keys
        .all
        .iter()
        .any(|it| it.parent.starts_with(HIDDEN_PREFIX));
    Ok((!is_switching).then_some(keys))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_key_holds_until_the_stream_passes_its_ddl_or_its_time() {
        for (time_us, ddl_us, holds) in
            [(5, 0, true), (15, 5, true), (15, 12, false), (21, 0, false)]
        {
            let mut keys = KeysInForce::default();
            keys.add_former(Key::default(), [10, 20], Reached { time_us, ddl_us });
            assert_eq!(
                (keys.all.len(), keys.has_expired(21)),
                (usize::from(holds), holds),
                "{time_us} {ddl_us}"
            );
        }
    }
}
