//! Loads the rows of a dump, each exactly once, in several sessions.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::Context as _;
use indicatif::{HumanBytes, HumanDuration};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};

use super::{
    Import, Link,
    batches::{Batch, Tables},
};
use crate::{
    dump::{Rows, Severity, quoted},
    failure::{Failure, Kind},
    progress::Progress,
};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The import's progress, in bytes of rows.
#[derive(Default)]
struct Done {
    loaded: AtomicU64,
    /// Bytes that an earlier run had already loaded.
    found: AtomicU64,
}

/// Loads the rows of some tables through one session.
struct Loader {
    link: Link,
    /// The row count of each table when this run of the import started.
    found: Arc<BTreeMap<String, u64>>,
    /// The tables that keep the definition which they had before the import.
    kept: Vec<String>,
    may_write: watch::Receiver<bool>,
    done: Arc<Done>,
    /// The first warning for each table.
    warnings: BTreeMap<String, String>,
}

impl Import<'_> {
    pub(super) async fn load_rows(&mut self) -> anyhow::Result<()> {
        let mut progress = Progress::quietly();
        let mut found = BTreeMap::new();
        for table in self
            .survey
            .contents
            .keys()
            .filter(|_| self.present.is_resumed)
        {
            progress.count("counting the existing rows");
            found.insert(table.clone(), settled_count(&mut self.link, table).await?);
        }
        let may_write = watch::Sender::new(self.replicas.late().await.is_none());
        let done = Arc::<Done>::default();
        let mut loaders = self.start(&Arc::new(found), &may_write, &done);
        let total = self.survey.contents.values().map(|it| it.bytes).sum();
        let (began, mut ticks) = (Instant::now(), tokio::time::interval(LOOK_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                ended = loaders.join_next() => {
                    let Some(warnings) = ended else { break };
                    for (table, warning) in warnings?? {
                        self.survey.remark(Severity::Different, format!("table {table}: {warning}"));
                    }
                }
                _ = ticks.tick() => {
                    let late = self.replicas.late().await;
                    may_write.send_replace(late.is_none());
                    progress.count(&done.text(total, began.elapsed(), late));
                }
            }
        }
        for (table, contents) in &self.survey.contents {
            progress.count("counting the rows");
            let count = self
                .link
                .number(&format!("SELECT COUNT(*) FROM {}", quoted(table)))
                .await?;
            if count != contents.rows {
                return Err(miscounted(table, count, contents.rows));
            }
        }
        Ok(())
    }

    fn start(
        &self,
        found: &Arc<BTreeMap<String, u64>>,
        may_write: &watch::Sender<bool>,
        done: &Arc<Done>,
    ) -> JoinSet<anyhow::Result<BTreeMap<String, String>>> {
        let (tables, mut loaders) = (Arc::new(Tables::of(self.survey)), JoinSet::new());
        for _ in 0..self.threads.min(self.survey.contents.len()) {
            let (sender, batches) = mpsc::channel(1);
            let (dump, tables) = (Arc::clone(&self.dump), Arc::clone(&tables));
            std::thread::spawn(move || {
                let read = tables.read(&dump, &mut |batch| sender.blocking_send(Ok(batch)).is_ok());
                read.or_else(|error| sender.blocking_send(Err(error)).map_err(drop))
            });
            let loader = Loader {
                link: self.link.in_keyspace(&self.dump.keyspace),
                found: Arc::clone(found),
                kept: self
                    .survey
                    .contents
                    .keys()
                    .filter(|it| self.present.has_kept(it))
                    .cloned()
                    .collect(),
                may_write: may_write.subscribe(),
                done: Arc::clone(done),
                warnings: BTreeMap::new(),
            };
            loaders.spawn(loader.run(batches));
        }
        loaders
    }
}

impl Done {
    fn text(&self, total: u64, elapsed: Duration, late: Option<String>) -> String {
        let loaded = self.loaded.load(Relaxed);
        let done = total.min(loaded + self.found.load(Relaxed));
        let rate = loaded / elapsed.as_secs().max(1);
        let outlook = match (late, (total - done).checked_div(rate)) {
            (Some(alias), _) => format!(", waiting for {alias} to catch up"),
            (None, Some(seconds)) => {
                format!(", {} left", HumanDuration(Duration::from_secs(seconds)))
            }
            (None, None) => String::new(),
        };
        format!(
            "{} of {}, {}/s{outlook}",
            HumanBytes(done),
            HumanBytes(total),
            HumanBytes(rate)
        )
    }
}

impl Loader {
    async fn run(
        mut self,
        mut batches: mpsc::Receiver<anyhow::Result<Batch>>,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut read = BTreeMap::<String, u64>::new();
        while let Some(batch) = batches.recv().await {
            let Batch { rows, place } = batch?;
            let before = read.entry(rows.table.clone()).or_default();
            let found = self.found.get(&rows.table).copied().unwrap_or(0);
            let counter = if is_there(&rows, *before, found.max(*before))? {
                &self.done.found
            } else {
                self.may_write.wait_for(|may| *may).await.map(drop)?;
                self.load(&rows, *before)
                    .await
                    .with_context(|| format!("{place}: rows of table {}", rows.table))?;
                &self.done.loaded
            };
            counter.fetch_add(rows.values.len() as u64, Relaxed);
            *before += rows.count;
        }
        Ok(self.warnings)
    }

    async fn load(&mut self, rows: &Rows, before: u64) -> anyhow::Result<()> {
        let mut since = None;
        while let Err(error) = self.commit(rows).await {
            self.link.outwait(error, &mut since).await?;
            if is_there(
                rows,
                before,
                settled_count(&mut self.link, &rows.table).await?,
            )? {
                break;
            }
        }
        Ok(())
    }

    /// Inserts rows in an explicit transaction. With autocommit, the INSERT of a lost session could commit after the
    /// rows were counted.
    async fn commit(&mut self, rows: &Rows) -> anyhow::Result<()> {
        let (link, settings) = (&mut self.link, &rows.settings);
        link.send(settings, b"BEGIN").await?;
        link.send(settings, &rows.insert()).await?;
        let is_kept = self.kept.contains(&rows.table);
        if let Some(first) = link.check_values(settings, &rows.table, is_kept).await? {
            self.warnings.entry(rows.table.clone()).or_insert(first);
        }
        link.send(settings, b"COMMIT").await.map(drop)
    }
}

/// Counts a table's rows with a locking read, which waits for any commit that is still in progress.
async fn settled_count(link: &mut Link, table: &str) -> anyhow::Result<u64> {
    link.number(&format!("SELECT COUNT(*) FROM {} FOR SHARE", quoted(table)))
        .await
}

/// Whether a table with `count` rows already contains this batch, which follows `before` rows in the dump.
fn is_there(rows: &Rows, before: u64, count: u64) -> anyhow::Result<bool> {
    match count {
        _ if count == before => Ok(false),
        _ if count >= before + rows.count => Ok(true),
        _ => Err(miscounted(&rows.table, count, before)),
    }
}

fn miscounted(table: &str, count: u64, expected: u64) -> anyhow::Error {
    let message = format!(
        "table {table} has {count} rows instead of {expected}: another client wrote to it, or a commit reached only some of its replica sets"
    );
    Failure::new(Kind::Failed, message)
        .next(format!(
            "DROP TABLE {}, and run the same command again",
            quoted(table)
        ))
        .into()
}
