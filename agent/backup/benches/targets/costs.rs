//! Measures a backup's effect on the disk and on writers, the cost of losing every host, and the time to restore a
//! dropped table.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use tokio::{sync::oneshot, time::sleep};
use vt_backup::Beside;
use vt_store::{Moment, Progress};

use crate::{
    Figures, percentile,
    testbed::{Running, Session, Testbed, mysqld},
    timed,
};

const WRITE_PAUSE: Duration = Duration::from_millis(5);

/// The disk space that a folder and its files use.
fn used_bytes(path: &Path) -> u64 {
    let own = path.metadata().map_or(0, |it| it.blocks() * 512);
    let below = fs::read_dir(path).into_iter().flatten().flatten();
    own + below.map(|it| used_bytes(&it.path())).sum::<u64>()
}

/// Runs `work` while another session writes. Returns when each write began and was acknowledged.
async fn writing<T>(
    bed: &Testbed,
    statement: fn(usize) -> String,
    work: impl Future<Output = T>,
) -> (T, Vec<(Instant, Instant)>) {
    let mut session = Session::open(&bed.live.server).await;
    let (stop, mut stopped) = oneshot::channel();
    let writer = tokio::spawn(async move {
        let mut times = Vec::new();
        while stopped.try_recv().is_err() {
            let begun = Instant::now();
            session.sql(&statement(times.len())).await;
            times.push((begun, Instant::now()));
            sleep(WRITE_PAUSE).await;
        }
        times
    });
    let done = work.await;
    stop.send(()).unwrap();
    (done, writer.await.unwrap())
}

fn p99_ms(times: &[(Instant, Instant)]) -> f64 {
    let each = times
        .iter()
        .map(|(begun, ended)| (*ended - *begun).as_secs_f64() * 1e3);
    percentile(&mut each.collect::<Vec<_>>(), 99)
}

pub async fn writers_and_disk(bed: &Testbed, figures: &mut Figures) {
    let update = |round| format!("UPDATE d.t SET n = n + 1 WHERE id = {}", round % 1000);
    let (order, store, work_dir) = (bed.order("costs"), bed.store.clone(), bed.path("work"));
    // In production a backup runs in its own process, so here it gets a thread that the writer does not share.
    let copying = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime
            .block_on(vt_backup::take(&store, &order, &Progress::default()))
            .unwrap()
    });
    let watching = async {
        let mut peak = 0;
        while !copying.is_finished() {
            peak = peak.max(used_bytes(&work_dir));
            sleep(Duration::from_millis(20)).await;
        }
        (peak, copying.await.unwrap())
    };
    let (((peak, manifest), seconds), with) = writing(bed, update, timed(watching)).await;
    let ((), without) = writing(bed, update, sleep(Duration::from_secs_f64(seconds))).await;
    let mib = |bytes| bytes as f64 / f64::from(1 << 20);
    figures.add(
        "T4 free disk needed, MiB / data",
        "0.003",
        mib(peak),
        mib(manifest.bytes_data),
    );
    figures.add(
        "T5 p99 of writes while their server copies, ms / without",
        "1.5",
        p99_ms(&with),
        p99_ms(&without),
    );
}

/// Simulates losing the host: the archiver stops at the writer's last commit, and its spool is lost.
pub async fn loss_and_dropped_table(bed: &Testbed, figures: &mut Figures) {
    bed.live
        .sql("CREATE TABLE d.orders (id INT PRIMARY KEY)")
        .await;
    let mut archiver = bed.archive(bed.following(&bed.live));
    archiver.catch_up(&bed.live).await;
    let until_the_end = async {
        sleep(Duration::from_millis(rand::random_range(3_000..4_000))).await;
        archiver.stop().await;
    };
    let insert = |id| format!("INSERT INTO d.orders VALUES ({id})");
    let ((), times) = writing(bed, insert, until_the_end).await;
    fs::remove_dir_all(bed.path("spool")).unwrap();
    let restored = bed.restore(Moment::Latest, "costs", "copy").await.unwrap();
    let missing = bed.live.executed().await.subtract(&restored.gtid).count() as usize;
    let (server, kept) = (
        Running::start(&bed.path("copy")).await,
        times.len() - missing,
    );
    // Only the writes after the position that the restore reports are missing.
    let rows = server
        .sql("SELECT COUNT(*), MAX(id) + 1 FROM d.orders")
        .await;
    assert_eq!(rows, format!("{kept} {kept}"));
    drop(server);
    let lost = times[times.len() - 1].1 - times[kept - 1].1;
    figures.add(
        "T9 acknowledged writes lost with all hosts, s / bound",
        "1.0",
        lost.as_secs_f64(),
        2.0,
    );

    let mut archiver = bed.archive(bed.following(&bed.live));
    bed.live.sql("DROP TABLE d.orders").await;
    let (rows, seconds) = timed(async {
        archiver.catch_up(&bed.live).await;
        let progress = Progress::default();
        let found = bed
            .store
            .find_statement(&bed.prefix, "DROP TABLE orders", &[], Duration::MAX)
            .await
            .unwrap()
            .unwrap();
        let before = Moment::Before(found.gtid);
        let order = Beside {
            plan: bed.store.plan(&bed.prefix, &before, None).await.unwrap(),
            mysqld: mysqld(),
            work_dir: bed.path("beside"),
            into: bed.live.server.clone(),
            schemas: vec![("d".into(), "side".into())],
            tables: vec!["orders".into()],
        };
        Box::pin(vt_backup::restore_beside(&bed.store, &order, &progress))
            .await
            .unwrap();
        bed.live.sql("SELECT COUNT(*) FROM side.orders").await
    })
    .await;
    assert_eq!(rows, times.len().to_string());
    archiver.stop().await;
    bed.live.sql("DROP DATABASE side").await;
    figures.add(
        "T10 a dropped table is found and readable, s / bound",
        "1.0",
        seconds,
        180.0,
    );
}
