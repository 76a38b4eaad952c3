//! A test restore: starts a scratch server on a backup, rolls it forward and checks every table. It repairs nothing,
//! and stops nothing on the live server that it compares with.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep};
use vt_client::{Connection, ConnectionError};
use vt_proto::gtid::GtidSet;
use vt_store::{Moment, Plan, Progress, Store, StoreError, StorePrefix, now_ms};

use crate::{
    archive::PROBE_WAIT_MAX,
    error::{BackupError, Result},
    folder::in_folder,
    restore::{Restored, lap, revive},
    scratch::{Mysqld, Scratch},
    server::{Queries as _, SCAN_TIME_MAX, Server},
    tables::{Column, Digest, NEUTRAL_SESSION, Table},
    unpack::keeping_reserve,
};

/// How much of the archive, from the end of the backup, a test restore applies.
const ROLL_MS: u64 = 3_600_000;
/// How long to wait for a pause in the live server's commits, and then for the archive to reach that point.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Random tables are compared for at most this long, because the snapshot delays the live server's InnoDB purge.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(300);
const ER_QUERY_TIMEOUT: u16 = 3024;
/// This schema is not compared, because agents write some of its rows without binary logging.
const INTERNAL_SCHEMA: &str = "vitrail";
/// A checksum that changes when a table is created, dropped, renamed or rebuilt. A snapshot does not hide such DDL.
const DICTIONARY: &str = "SELECT SUM(CRC32(CONCAT_WS(',', table_id, name, n_cols, space))) FROM information_schema.innodb_tables WHERE name NOT LIKE '%#sql%'";

#[derive(Clone, Debug)]
pub struct Prove {
    pub prefix: StorePrefix,
    pub backup: String,
    pub mysqld: Mysqld,
    /// A temporary folder, which is created and later removed with its contents.
    pub work_dir: PathBuf,
    /// A tablet of the same replica set. Backups of the last hour are compared with it.
    pub live: Option<Server>,
    /// Whether a disk with these free and total bytes is too full for its tablet. The test restore stops before that.
    pub is_short_of_space: fn(u64, u64) -> bool,
}

type Digests = BTreeMap<Table, (Vec<Column>, Digest)>;

pub async fn prove(store: &Store, order: &Prove, progress: &Progress) -> Result<Restored> {
    progress.begin("preparing", 0);
    let (plan, live) = Box::pin(choose(store, order, progress)).await?;
    in_folder(&order.work_dir, |folder| async move {
        let work = Box::pin(async {
            let (mut scratch, mut restored) =
                revive(store, &plan, &order.mysqld, &folder, progress).await?;
            let checked = check(&mut scratch, live, &mut restored, progress).await;
            scratch.explain(checked).await?;
            scratch.kill().await;
            Ok::<_, BackupError>(restored)
        });
        keeping_reserve(&folder, plan.base.bytes_data, order.is_short_of_space, work).await
    })
    .await
}

/// Picks the best restore point that the archive reaches. A gap in the archive does not fail the test restore; the
/// coverage report and `store check` show it.
async fn choose(store: &Store, order: &Prove, progress: &Progress) -> Result<(Plan, Digests)> {
    let alone = store
        .plan(&order.prefix, &Moment::Backup, Some(&order.backup))
        .await?;
    let reach = |moment: Moment| async move {
        match store
            .plan(&order.prefix, &moment, Some(&order.backup))
            .await
        {
            Err(StoreError::Unreachable(_)) => Ok(None),
            other => other.map(Some),
        }
    };
    let until_ms = alone.base.end_ms + ROLL_MS;
    if until_ms < now_ms() {
        return Ok((
            reach(Moment::Time {
                unix_us: until_ms * 1000,
            })
            .await?
            .unwrap_or(alone),
            Digests::new(),
        ));
    }
    if let Some(server) = &order.live {
        match witness(server, progress).await {
            Ok((gtid, digests)) => {
                let mut plan = reach(Moment::Set(gtid.clone())).await?;
                if plan.is_none() {
                    Box::pin(wait_for_archive(store, &order.prefix, &gtid)).await?;
                    plan = reach(Moment::Set(gtid)).await?;
                }
                if let Some(plan) = plan {
                    return Ok((plan, digests));
                }
            }
            Err(error) => {
                tracing::info!(%error, "the test restore is not compared with the live tablet")
            }
        }
    }
    Ok((
        reach(Moment::Latest).await?.unwrap_or(alone),
        Digests::new(),
    ))
}

/// Waits for `wanted` to be archived, which is slow on an idle primary. Polls only the archive's end position.
async fn wait_for_archive(store: &Store, prefix: &StorePrefix, wanted: &GtidSet) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < WAIT_MAX + PROBE_WAIT_MAX {
        sleep(archive_pause(begun.elapsed())).await;
        let end = store.archive_end(prefix).await?;
        if end.position.is_some_and(|it| it.contains(wanted)) {
            break;
        }
    }
    Ok(())
}

/// The pause between polls of the archive. It grows: archiving takes up to 1 s when busy, but a minute when idle.
fn archive_pause(waited: Duration) -> Duration {
    (waited / 2).clamp(Duration::from_millis(500), Duration::from_secs(8))
}

/// Begins a snapshot whose GTID set is known, because nothing was committed while it was taken.
async fn snapshot(live: &mut Connection) -> Result<GtidSet> {
    let begun = Instant::now();
    while begun.elapsed() < WAIT_MAX {
        let before = live.executed().await?;
        live.run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            .await?;
        if live.executed_at_most().await? == before {
            return Ok(before);
        }
        sleep(Duration::from_millis(2)).await;
    }
    Err(BackupError::Copy(
        "cannot take a snapshot of the live tablet at a known GTID set, because commits never paused".into(),
    ))
}

async fn witness(server: &Server, progress: &Progress) -> Result<(GtidSet, Digests)> {
    let live = &mut server.connect().await?;
    live.run(NEUTRAL_SESSION).await?;
    live.run(&format!(
        "SET SESSION lock_wait_timeout = 5, max_execution_time = {}",
        SNAPSHOT_TIME_MAX.as_millis()
    ))
    .await?;
    let dictionary = live.column(DICTIONARY).await?;
    let mut tables = Table::all(live).await?;
    tables.retain(|table| table.schema != INTERNAL_SCHEMA);
    tables.shuffle(&mut rand::rng());
    progress.begin("reading the live tablet", tables.len() as u64);
    let (gtid, begun, mut digests) = (snapshot(live).await?, Instant::now(), Digests::new());
    live.run("SAVEPOINT unlocked").await?;
    while begun.elapsed() < SNAPSHOT_TIME_MAX
        && let Some(table) = tables.pop()
    {
        let columns = table.columns(live).await?;
        match table.digest(live, &columns).await {
            Err(BackupError::Server(ConnectionError::Refused {
                code: ER_QUERY_TIMEOUT,
                ..
            })) => break,
            digest => digests.insert(table, (columns, digest?)),
        };
        // Releases the table's metadata lock, so that DDL need not wait until the other tables are compared.
        live.run("ROLLBACK TO unlocked").await?;
        progress.advance(1);
    }
    live.run("ROLLBACK").await?;
    if live.column(DICTIONARY).await? != dictionary {
        return Err(BackupError::Copy(
            "the live tablet's tables were altered while they were being read".into(),
        ));
    }
    Ok((gtid, digests))
}

async fn check(
    scratch: &mut Scratch,
    mut live: Digests,
    restored: &mut Restored,
    progress: &Progress,
) -> Result<()> {
    let (server, mut clock) = (&mut scratch.connection, Instant::now());
    server.run(NEUTRAL_SESSION).await?;
    let tables = Table::all(server).await?;
    restored.tables = tables.len() as u64;
    progress.begin("checking tables", restored.tables);
    for table in tables {
        let lines = server
            .texts::<4>(&format!("CHECK TABLE {table}"), SCAN_TIME_MAX)
            .await?;
        let lines: Vec<_> = lines.into_iter().map(|[.., text]| text).collect();
        if lines.last().is_none_or(|verdict| verdict != "OK") {
            return Err(table.finding(lines.join("; ")));
        }
        let columns = table.columns(server).await?;
        let digest = table.digest(server, &columns).await?;
        if let Some((_, theirs)) = live.remove(&table).filter(|(theirs, _)| *theirs == columns) {
            if theirs != digest {
                return Err(table.finding(format!(
                    "the restored copy has {digest} but the live tablet has {theirs}, both at {}",
                    restored.gtid
                )));
            }
            restored.compared = true;
        }
        restored.rows += digest.rows;
        progress.advance(1);
    }
    if let Some((table, _)) = live.pop_first() {
        return Err(
            table.finding("it exists on the live tablet, but not in the restored copy".into())
        );
    }
    restored.check_ms = lap(&mut clock);
    scratch.require_clean_log().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_an_idle_archive_reads_the_store_at_most_16_times() {
        let (mut waited, mut reads) = (Duration::ZERO, 0);
        while waited < WAIT_MAX + PROBE_WAIT_MAX {
            waited += archive_pause(waited);
            reads += 1;
        }
        assert!(reads <= 16, "{reads}");
        assert!(archive_pause(Duration::ZERO) < Duration::from_secs(1));
    }
}
