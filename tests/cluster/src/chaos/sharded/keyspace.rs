//! The sharded keyspace: one table, and one shard on each replica set.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{sleep, timeout};

use super::ledger::Rows;
use crate::chaos::{
    FRONT, Set, alias,
    testbed::{PATIENCE, Testbed},
};

pub const KEYSPACE: &str = "sharded";
const VSCHEMA: &str = r#"{
    "sharded": true,
    "vindexes": {"hash": {"type": "hash"}},
    "tables": {"entry": {"column_vindexes": [{"column": "shard_key", "name": "hash"}]}}
}"#;
const TABLE: &str = "CREATE TABLE entry (shard_key BIGINT, id BIGINT, PRIMARY KEY (shard_key, id))";
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A key whose rows are stored on that replica set: the hash of 1 begins with 0x16, that of 4 with 0xd2.
pub fn shard_key(set: Set) -> u64 {
    match set {
        Set::Main => 1,
        Set::Second => 4,
    }
}

/// The MySQL schema of a replica set's shard.
fn schema(set: Set) -> String {
    match set {
        Set::Main => format!("{KEYSPACE}$_80"),
        Set::Second => format!("{KEYSPACE}$80_"),
    }
}

/// Creates keyspace and table. Both replica sets must serve.
pub async fn create(bed: &Testbed) -> anyhow::Result<()> {
    let mut words = vec!["keyspace", "create", KEYSPACE, "--sharded", "--shards", "2"];
    for set in Set::BOTH {
        words.extend(["--replica-set", set.name()]);
    }
    bed.vtctl_within(&words, PATIENCE).await?;
    let file = bed.files.directory.join("vschema.json");
    fs::write(&file, VSCHEMA)?;
    let file = file.display().to_string();
    let words = ["vschema", "apply", "--keyspace", KEYSPACE, &file];
    bed.vtctl_within(&words, PATIENCE).await?;
    let words = ["schema", "apply", "--keyspace", KEYSPACE, "--sql", TABLE];
    bed.vtctl_within(&words, PATIENCE).await.map(drop)
}

/// Deletes all rows. Retries, because the router may not have heard of a new keyspace yet.
pub async fn clear(bed: &Testbed) -> anyhow::Result<()> {
    let cleared = retry(|| delete_rows(bed)).await;
    cleared.context("empty the sharded table")
}

async fn delete_rows(bed: &Testbed) -> anyhow::Result<()> {
    let mut conn = bed.files.router(FRONT).connect(Some(KEYSPACE)).await?;
    Ok(conn.query_drop("DELETE FROM entry").await?)
}

/// The rows, once reads by key, a scatter and every tablet agree on them. Retries, because replicas may lag.
pub async fn rows(bed: &Testbed) -> anyhow::Result<Rows> {
    let rows = retry(|| read_everywhere(bed)).await;
    rows.context("read the sharded table")
}

async fn read_everywhere(bed: &Testbed) -> anyhow::Result<Rows> {
    let mut router = bed.files.router(FRONT).connect(Some(KEYSPACE)).await?;
    let mut rows = Rows::new();
    let mut by_key = Vec::new();
    for set in Set::BOTH {
        let key = shard_key(set);
        let found = select(&mut router, &format!("entry WHERE shard_key = {key}")).await?;
        for host in set.hosts() {
            let mut tablet = Conn::new(bed.files.admin(host)).await?;
            let stored = select(&mut tablet, &format!("`{}`.entry", schema(set))).await?;
            ensure!(
                stored == found,
                "the {} rows of {} differ from the {} that a read by key {key} finds",
                stored.len(),
                alias(host),
                found.len()
            );
        }
        rows.extend(found.iter().map(|(_, id)| (set, *id)));
        by_key.extend(found);
    }
    by_key.sort_unstable();
    let scattered = select(&mut router, "entry").await?;
    ensure!(
        scattered == by_key,
        "the {} rows of a scatter differ from the {} that reads by key find",
        scattered.len(),
        by_key.len()
    );
    Ok(rows)
}

/// Reads the sharding keys and ids, sorted.
async fn select(conn: &mut Conn, from: &str) -> anyhow::Result<Vec<(u64, u64)>> {
    let query = format!("SELECT shard_key, id FROM {from}");
    let mut rows: Vec<(u64, u64)> = conn.query(query).await?;
    rows.sort_unstable();
    Ok(rows)
}

async fn retry<T, F>(attempt: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let deadline = Instant::now() + PATIENCE;
    loop {
        let result = timeout(PATIENCE, attempt()).await?;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(RETRY_PAUSE).await;
    }
}
