//! Backups in the test cluster: a store, backups that are interrupted by faults, and restores that are compared with
//! the acknowledged writes.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, bail, ensure};
use chrono::{DateTime, SecondsFormat, Utc};
use mysql_async::prelude::Queryable;
use serde::Deserialize;

use super::{FRONT, HOSTS, KEYSPACE, alias, testbed::Testbed};
use crate::cluster::writer::{self, Ledger};

/// The timeout of a backup or restore. It is long, because a restore may replay much of a soak test's binary log.
const WORK_LIMIT: Duration = Duration::from_secs(1_200);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The keyspace that tables are restored into.
const SIDE: &str = "restored";

#[derive(Debug, Deserialize)]
struct Listed {
    state: String,
}

/// A point in time, and the state of the clients' writes at that time.
#[derive(Clone, Debug)]
pub struct Moment {
    time: SystemTime,
    /// The writes acknowledged before this time.
    certain: BTreeSet<u64>,
    /// The writes that were in flight at this time, or were never answered.
    possible: BTreeSet<u64>,
}

impl Moment {
    /// The time at `thousandths`/1000 of the span from the first acknowledged write to the last.
    pub fn of(ledger: &Ledger, thousandths: u32) -> Option<Self> {
        let ends = || ledger.times.values().map(|(_, ended)| *ended);
        let (first, last) = (ends().min()?, ends().max()?);
        let at = first + (last - first) * thousandths / 1_000;
        let (before, time, after) = (Instant::now(), SystemTime::now(), Instant::now());
        // Allow a margin: the two clocks cannot be read simultaneously, and servers truncate times to microseconds.
        let doubt = after - before + Duration::from_millis(1);
        let mut moment = Self {
            time: time - (before - at),
            certain: BTreeSet::new(),
            possible: ledger.unknown.clone(),
        };
        for (id, (began, ended)) in &ledger.times {
            if *ended + doubt < at {
                moment.certain.insert(*id);
            } else if *began <= at + doubt {
                moment.possible.insert(*id);
            }
        }
        Some(moment)
    }

    fn text(&self) -> String {
        DateTime::<Utc>::from(self.time).to_rfc3339_opts(SecondsFormat::Micros, true)
    }

    fn check(&self, rows: &BTreeSet<u64>) -> anyhow::Result<()> {
        let lost: Vec<_> = self.certain.difference(rows).take(5).collect();
        ensure!(lost.is_empty(), "it lacks acknowledged writes, as {lost:?}");
        let later = rows.difference(&self.certain);
        let later: Vec<_> = later
            .filter(|it| !self.possible.contains(it))
            .take(5)
            .collect();
        ensure!(
            later.is_empty(),
            "it has later or refused writes, as {later:?}"
        );
        Ok(())
    }
}

/// Adds an encrypted store on a disk that no fault touches.
pub async fn add_store(bed: &Testbed) -> anyhow::Result<()> {
    let [store, key] =
        ["store", "key"].map(|it| bed.files.directory.join(it).display().to_string());
    fs::create_dir(&store)?;
    bed.vtctl(&["backup", "key", "new", &key]).await?;
    let text = fs::read_to_string(&key)?;
    let digits = &text.trim()[text.trim().len() - 8..];
    let add = [
        "store",
        "add",
        "a",
        &store,
        "--key-file",
        &key,
        "--confirm",
        digits,
    ];
    bed.vtctl(&add).await.map(drop)
}

/// Asks for a first backup, and does not wait for it.
pub async fn begin(bed: &Testbed) -> anyhow::Result<()> {
    add_store(bed).await?;
    let create = ["backup", "create", "--no-wait"];
    bed.vtctl(&create).await.map(drop)
}

/// The host that was most recently chosen as the donor of a backup.
pub async fn donor(bed: &Testbed) -> anyhow::Result<usize> {
    let mut events = bed.events_after(0).await?;
    events.retain(|it| it.kind == "backup.begun");
    let begun = events.iter().max_by_key(|it| it.sequence);
    let message = &begun.context("no backup has begun")?.message;
    let host = (0..HOSTS).find(|host| message.ends_with(&alias(*host)));
    host.with_context(|| format!("no tablet in: {message}"))
}

/// Waits until there is exactly one backup, and that has passed its test restore.
pub async fn verified(bed: &Testbed) -> anyhow::Result<()> {
    let deadline = Instant::now() + WORK_LIMIT;
    let is_busy = |it: &Listed| ["copying", "verifying"].contains(&&*it.state);
    loop {
        match bed.json::<Vec<Listed>>(&["backup", "list"]).await {
            Ok(all) if all.len() == 1 && all[0].state == "verified" => return Ok(()),
            Ok(all) if !all.iter().all(is_busy) => bail!("the backups are {all:?}"),
            other if Instant::now() >= deadline => bail!("the backup does not end: {other:?}"),
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Restores the writers' table to `moment`, checks its rows, and drops it. Returns a summary.
pub async fn restore(bed: &Testbed, moment: &Moment) -> anyhow::Result<String> {
    let (table, time) = (format!("{KEYSPACE}.acknowledged_write"), moment.text());
    let compared = async {
        let words = ["restore", "table", &table, "--as", SIDE, "--to", &time];
        bed.vtctl_within(&words, WORK_LIMIT).await?;
        let router = bed.files.router(FRONT);
        let rows = writer::found(&router, SIDE).await?.into_keys().collect();
        moment.check(&rows)?;
        let drop = "DROP TABLE acknowledged_write";
        router.connect(Some(SIDE)).await?.query_drop(drop).await?;
        bed.vtctl(&["keyspace", "delete", SIDE]).await?;
        anyhow::Ok(rows.len())
    };
    let rows = compared
        .await
        .with_context(|| format!("the restore to {time}"))?;
    Ok(format!(
        "the restore to {time} has {rows} rows; {} were acknowledged by then",
        moment.certain.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_must_have_all_earlier_acknowledged_writes_and_no_later_ones() {
        let start = Instant::now() - Duration::from_secs(1);
        let at = |ms| start + Duration::from_millis(ms);
        let mut ledger = Ledger::default();
        ledger.times = [
            (1, (at(0), at(100))),
            (2, (at(150), at(250))),
            (3, (at(280), at(300))),
        ]
        .into();
        ledger.unknown.insert(4);
        let moment = Moment::of(&ledger, 500).unwrap();
        for (rows, agrees) in [
            (&[1][..], true),
            (&[1, 2, 4], true),
            (&[2], false),
            (&[1, 3], false),
            (&[1, 5], false),
        ] {
            let rows = rows.iter().copied().collect();
            assert_eq!(moment.check(&rows).is_ok(), agrees, "{rows:?}");
        }
    }
}
