//! Compares backups with MySQL's own tools, alternating on one server. Run it with `tests/scripts/bench-backup`. It
//! prints figures and asserts no timings.
#![allow(clippy::unwrap_used, reason = "a benchmark")]

#[path = "targets/costs.rs"]
mod costs;
#[path = "../tests/mysqld/testbed.rs"]
mod testbed;

use std::{
    collections::BTreeMap,
    fs,
    io::{BufReader, Read},
    time::{Duration, Instant},
};

use testbed::{Running, Testbed, mysqld};
use tokio::{process::Command, time::sleep};
use vt_store::{Moment, now_ms};

/// Rows per MiB of the benchmark's table, which zstd shrinks to a little more than a third.
const ROWS_PER_MIB: u64 = 1000;
const PAGE: usize = 16 << 10;
const ARCHIVE_TIME: Duration = Duration::from_secs(10);

/// Vitrail's measurements and those of the tool that it is compared with, by benchmark name and target.
#[derive(Default)]
struct Figures(BTreeMap<(&'static str, &'static str), [Vec<f64>; 2]>);

impl Figures {
    fn add(&mut self, line: &'static str, target: &'static str, ours: f64, peer: f64) {
        let [our, their] = self.0.entry((line, target)).or_default();
        our.push(ours);
        their.push(peer);
    }
}

fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, f64) {
    let begun = Instant::now();
    (work.await, begun.elapsed().as_secs_f64())
}

fn shell(bed: &Testbed, line: &str) -> Command {
    let path = format!(
        "{}:{}",
        mysqld().program.with_file_name("").display(),
        std::env::var("PATH").unwrap()
    );
    let mut command = Command::new("bash");
    command
        .args(["-eo", "pipefail", "-c", line])
        .current_dir(bed.path(""))
        .env("PATH", path)
        .env("AS", "--no-defaults -uroot")
        .kill_on_drop(true);
    command
}

/// Runs a shell command and returns how many seconds it took.
async fn run(bed: &Testbed, line: &str) -> f64 {
    let (status, seconds) = timed(shell(bed, line).status()).await;
    assert!(status.unwrap().success(), "{line}");
    seconds
}

fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit(") ")
        .next()
        .unwrap()
        .split(' ')
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<f64>().unwrap() / 100.0)
        .sum()
}

fn peak_mib() -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1)
        .unwrap()
        .parse::<f64>()
        .unwrap()
        / 1024.0
}

async fn clone_local(bed: &Testbed, name: &str) -> f64 {
    timed(bed.live.sql(&format!(
        "CLONE LOCAL DATA DIRECTORY = '{}'",
        bed.path(name).display()
    )))
    .await
    .1
}

async fn flush(bed: &Testbed) {
    bed.live
        .sql("SET GLOBAL innodb_max_dirty_pages_pct = 0")
        .await;
    while !bed
        .live
        .sql("SHOW STATUS LIKE 'Innodb_buffer_pool_pages_dirty'")
        .await
        .ends_with(" 0")
    {
        sleep(Duration::from_millis(100)).await;
    }
    bed.live
        .sql("SET GLOBAL innodb_max_dirty_pages_pct = DEFAULT")
        .await;
}

async fn first_copy(bed: &Testbed, figures: &mut Figures) {
    let writer = bed.live.repeat(10, |round| {
        format!("UPDATE d.t SET n = n + 1 WHERE id = {}", round % 1000)
    });
    let ours = timed(async { bed.take(bed.order("first")).await.unwrap() })
        .await
        .1;
    let peer = clone_local(bed, "copy").await
        + run(
            bed,
            "tar -c copy | zstd -q -1 -T2 -o copy.zst; sync copy.zst",
        )
        .await;
    figures.add(
        "T1 first backup, s / CLONE LOCAL, tar, zstd",
        "1.0",
        ours,
        peer,
    );
    let dump = run(bed, "mysqldump $AS -S live.sock --single-transaction --set-gtid-purged=OFF d | zstd -q -1 -o copy.sql; sync copy.sql").await;
    figures.add("T2 first backup, s / mysqldump, zstd", "0.2", ours, dump);
    writer.stop().await;
    run(bed, "rm -r copy").await;
    let (restored, whole) = timed(bed.restore(Moment::Backup, "first", "copy-ours")).await;
    let (restored, whole) = (
        restored.unwrap(),
        whole + timed(Running::start(&bed.path("copy-ours"))).await.1,
    );
    let peer = run(bed, "zstd -dc copy.zst | tar -x").await
        + timed(Running::start(&bed.path("copy"))).await.1;
    figures.add(
        "T6 until mysqld answers, s / zstd, tar, start",
        "1.2",
        (restored.fetch_ms + restored.start_ms) as f64 / 1e3,
        peer,
    );
    figures.add(
        "T6 with clean stop, sync and second start, s / the same",
        "-",
        whole,
        peer,
    );
    run(bed, "rm -r copy*").await;
    second_copy(bed, ours, figures).await;
}

async fn second_copy(bed: &Testbed, first: f64, figures: &mut Figures) {
    flush(bed).await;
    bed.take(bed.order("quiet")).await.unwrap();
    clone_local(bed, "copy-before").await;
    // Changes one row in every hundredth page.
    bed.live
        .sql("UPDATE d.t SET n = n + 1 WHERE id % 1600 = 0")
        .await;
    flush(bed).await;
    let (second, seconds) = timed(bed.take(bed.order("second"))).await;
    clone_local(bed, "copy").await;
    let mut changed = Vec::new();
    for name in ["d/t.ibd", "ibdata1", "mysql.ibd", "undo_001", "undo_002"] {
        let [mut old, mut new] = ["copy-before", "copy"]
            .map(|folder| BufReader::new(fs::File::open(bed.path(folder).join(name)).unwrap()));
        let (mut before, mut after) = (vec![0; PAGE], vec![0; PAGE]);
        while new.read_exact(&mut after).is_ok() {
            if old.read_exact(&mut before).is_err() || before != after {
                changed.extend_from_slice(&after);
            }
        }
    }
    fs::write(bed.path("copy-changed"), changed).unwrap();
    run(bed, "zstd -q -1 copy-changed").await;
    let peer = bed.path("copy-changed.zst").metadata().unwrap().len();
    figures.add(
        "T3 second backup, KiB / changed pages in zstd",
        "1.2",
        second.unwrap().bytes_stored as f64 / 1024.0,
        peer as f64 / 1024.0,
    );
    figures.add("T3 second backup, s / first", "0.6", seconds, first);
}

/// Measures archiving and roll-forward. A stored procedure writes, so that this process only archives.
async fn archive_and_roll(bed: &Testbed, figures: &mut Figures) {
    let logs = bed.live.sql("FLUSH BINARY LOGS; SHOW BINARY LOGS").await;
    let log = logs.rsplit(' ').nth(2).unwrap();
    let mut archiver = bed.archive(bed.following(&bed.live));
    let before = archiver.catch_up(&bed.live).await;
    let peer = shell(
        bed,
        &format!(
            "exec mysqlbinlog $AS -S live.sock -R --raw --stop-never --result-file=copy- {log}"
        ),
    )
    .spawn()
    .unwrap();
    sleep(Duration::from_millis(500)).await;
    let used = || [std::process::id(), peer.id().unwrap()].map(cpu_seconds);
    let (start, mut lags) = (used(), Vec::new());
    let call = format!("CALL d.steady({})", ARCHIVE_TIME.as_millis());
    let mut writing = Box::pin(timed(bed.live.sql(&call)));
    let seconds = loop {
        tokio::select! {
            (_, seconds) = &mut writing => break seconds,
            () = sleep(Duration::from_millis(70)) => lags.push(now_ms().saturating_sub(archiver.status.borrow().fresh_ms) as f64 / 1e3),
        }
    };
    let count = archiver.catch_up(&bed.live).await.subtract(&before).count();
    let [ours, theirs] = [0, 1].map(|index| (used()[index] - start[index]) * 100.0 / seconds);
    archiver.stop().await;
    figures.add(
        "T8 archiver, % of a core / mysqlbinlog --raw",
        "1.5",
        ours,
        theirs,
    );
    figures.add(
        "T8 lag p50, s / bound",
        "1.0",
        percentile(&mut lags, 50),
        1.0,
    );
    figures.add(
        "T8 lag p99, s / bound",
        "1.0",
        percentile(&mut lags, 99),
        3.0,
    );
    figures.add(
        "T8 transactions a second / wanted",
        "-",
        count as f64 / seconds,
        1000.0,
    );
    let restored = bed
        .restore(Moment::Latest, "second", "copy-ours")
        .await
        .unwrap();
    // Like the scratch server, this server does not flush to disk at each commit.
    let other = Running::start(&bed.path("copy")).await;
    let peer = run(
        bed,
        &format!("mysqlbinlog --no-defaults live/{log} | mysql $AS -S copy.sock"),
    )
    .await;
    assert_eq!(other.executed().await, restored.gtid);
    figures.add(
        "T7 roll forward, s / mysqlbinlog | mysql",
        "0.33",
        restored.roll_ms as f64 / 1e3,
        peer,
    );
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let numbers: Vec<u64> = std::env::args()
        .filter_map(|argument| argument.parse().ok())
        .collect();
    let [mib @ (1..), rounds @ (1..)] = numbers[..] else {
        eprintln!("usage: tests/scripts/bench-backup [MIB [ROUNDS]]");
        std::process::exit(2);
    };
    eprintln!("making {mib} MiB of rows");
    let (mut bed, mut figures) = (Testbed::new().await, Figures::default());
    bed.live.sql(&format!("CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY, n INT, filler VARBINARY(1000)); CREATE PROCEDURE d.steady(count INT) BEGIN
        DECLARE i INT DEFAULT 0;\nDECLARE begun DATETIME(6) DEFAULT SYSDATE(6);\nWHILE i < count DO
        UPDATE d.t SET n = n + 1 WHERE id = i * 7919 % {};\nSET i = i + 1;
        DO SLEEP(GREATEST(0, i / 1e3 - TIMESTAMPDIFF(MICROSECOND, begun, SYSDATE(6)) / 1e6));\nEND WHILE;\nEND", mib * ROWS_PER_MIB)).await;
    for part in 0..mib {
        bed.live.sql(&format!("SET sql_log_bin = 0; INSERT INTO d.t WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < {ROWS_PER_MIB}) \
            SELECT {part} * {ROWS_PER_MIB} + i, 0, RPAD(HEX(RANDOM_BYTES(340)), 920, 'filler') FROM n")).await;
    }
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        bed.prefix.lineage = round;
        flush(&bed).await;
        Box::pin(first_copy(&bed, &mut figures)).await;
        Box::pin(archive_and_roll(&bed, &mut figures)).await;
        run(&bed, "rm -r copy* store/sets").await;
        Box::pin(costs::writers_and_disk(&bed, &mut figures)).await;
        Box::pin(costs::loss_and_dropped_table(&bed, &mut figures)).await;
        run(&bed, "rm -r copy* store/sets").await;
    }
    figures.add(
        "T11 peak memory of all of it, MiB / bound",
        "1.0",
        peak_mib(),
        300.0,
    );
    println!(
        "{:<58}{:>9}{:>9}{:>7}{:>9}",
        "medians", "ours", "peer", "ratio", "at most"
    );
    for ((line, target), values) in figures.0 {
        let [ours, peer] = values.map(|mut values| percentile(&mut values, 50));
        println!(
            "{line:<58}{ours:>9.2}{peer:>9.2}{:>7.3}{target:>9}",
            ours / peer
        );
    }
}
