//! Measures the cost of the leader's housekeeping in a small and a large generated store, and checks that the catalog
//! cache hides no problem.
//!
//! The stores have 1/200 of the pages and segments, and all the streams and backups. `VT_STORE_DIVISOR=1` gives the
//! full size, which needs about 15 GB of disk and 4 GB of memory to generate.

use std::{env, path::Path, process::Command};

use super::*;

/// How many archive streams (sequences of 5,000 binary log segments) a busy replica set fills per day.
const STREAMS_PER_DAY: u64 = 17;
const PACK_BYTES: u64 = 16 << 20;
const PACK_SLOTS: u32 = 1024;
/// The minimum number of times that the leader polls the store between two garbage collections.
const LOOKS: usize = 72;
/// The environment variable that passes the store's folder to the measured process.
const MEASURED: &str = "VT_STORE_MEASURED";
const THIS_TEST: &str =
    "tests::scale::the_leaders_requests_and_memory_stay_bounded_for_a_large_store";

fn divisor() -> u64 {
    env::var("VT_STORE_DIVISOR").map_or(200, |it| it.parse().unwrap())
}

fn stream_length() -> u64 {
    (5000 / divisor()).max(1)
}

fn pack_count(gigabytes: u64) -> u64 {
    (gigabytes * 1_000_000_000 / PACK_BYTES / divisor()).max(1)
}

/// Waits for the next millisecond, because streams are ordered by the time in their names.
fn next_millisecond() {
    let now = now_ms();
    while now_ms() == now {
        std::thread::yield_now();
    }
}

fn write_file(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

/// Writes a stream in which transaction n is committed at second n and has its own segment. Returns the segment names.
fn write_stream(bed: &Testbed, behind: u64, length: u64) -> Vec<String> {
    next_millisecond();
    let position = set(&format!("A:1-{behind}"));
    let mut writer = bed.store.segment_writer(&bed.prefix, 1, &position).unwrap();
    let mut names = Vec::new();
    for number in behind + 1..=behind + length {
        let transaction = Transaction {
            gtid: set(&format!("A:{number}")),
            time_us: number * 1_000_000,
            ..Transaction::default()
        };
        let object = writer.seal(&Segment {
            format: Vec::new(),
            entries: vec![Entry {
                transaction,
                length: 1,
                ends: true,
            }],
            events: vec![0],
        });
        write_file(&bed.path(&object.name), &object.bytes);
        names.push(object.name);
    }
    names
}

/// Generates a store with daily backups. Packs are sparse files, and the newest page map is highly fragmented.
async fn generate(gigabytes: u64, days: u64) -> Testbed {
    let bed = Testbed::new().await;
    let mut packs = Vec::new();
    for number in 0..pack_count(gigabytes) {
        let id = format!("{:013}-{number:016x}", 1);
        let path = bed.path(&bed.prefix.pack_name(&id).unwrap());
        write_file(&path, &[]);
        fs::File::create(path).unwrap().set_len(PACK_BYTES).unwrap();
        packs.push(PackName {
            id,
            bytes: PACK_BYTES,
            slots: PACK_SLOTS,
        });
    }
    let (count, mut end) = (packs.len() as u32, 1);
    for day in 1..=days {
        let runs = if day == days {
            count * (PACK_SLOTS / 2)
        } else {
            count
        };
        let run = |number: u32| Run {
            page: u64::from(number) * 2,
            count: 1,
            pack: rand::random::<u32>() % count,
            slot: rand::random::<u32>() % PACK_SLOTS,
        };
        let file = MappedFile {
            runs: (0..runs).map(run).collect(),
            ..MappedFile::new("d/t.ibd".into(), 0, 16_384, &[])
        };
        let map = Map {
            packs: packs.clone(),
            files: vec![file],
        };
        let manifest = bed.manifest(end, &format!("A:1-{end}"));
        bed.store.finish_backup(&manifest, map).await.unwrap();
        for _ in 0..STREAMS_PER_DAY {
            write_stream(&bed, end, stream_length());
            end += stream_length();
        }
    }
    bed
}

/// Simulates twelve hours of the leader's housekeeping. Returns its number of requests, excluding the first poll's.
async fn lead(folder: &Path) -> u64 {
    let config = StoreConfig {
        url: format!("file://{}/store", folder.display()),
        credentials_file: None,
        key_file: Some(folder.join("key")),
    };
    let store = Store::open(&config, None).await.unwrap();
    let store = store.with_catalog(&Catalog::default());
    let prefix = store.prefixes().await.unwrap().remove(0);
    let first = store.coverage(&prefix).await.unwrap();
    assert!(first.gaps.is_empty() && first.from_ms == Some(1000));
    let before = store.requests();
    for _ in 0..LOOKS {
        assert!(!store.backups(&prefix).await.unwrap().is_empty());
        assert_eq!(store.coverage(&prefix).await.unwrap(), first);
    }
    // Collect garbage as if the first day's binary log had left the recovery window.
    let day = STREAMS_PER_DAY * stream_length();
    let order = Collect {
        now_ms: 0,
        grace_ms: 10,
        log_from_ms: (day + 1) * 1000,
        dry_run: false,
    };
    let marked = store.collect(&prefix, &order).await.unwrap().marked;
    assert!((day - 2..=day).contains(&marked), "{marked} of {day}");
    let checked = store.check(&prefix, false, &Progress::default()).await;
    assert_eq!(checked.unwrap().problems, [""; 0]);
    store.requests() - before
}

fn peak_kib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let mut words = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
    words.nth(1).unwrap().parse().unwrap()
}

/// Runs the housekeeping in a separate process, and returns its request count and peak memory in KiB.
fn measure(bed: &Testbed) -> (u64, u64) {
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", "--ignored", THIS_TEST])
        .env(MEASURED, bed.folder.path())
        .env("MALLOC_ARENA_MAX", "1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}");
    let figures = fs::read(bed.folder.path().join("figures")).unwrap();
    serde_json::from_slice(&figures).unwrap()
}

#[test]
#[ignore = "make long SUITE=servers"]
fn the_leaders_requests_and_memory_stay_bounded_for_a_large_store() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(2)
        .enable_all()
        .build()
        .unwrap();
    if let Some(folder) = env::var_os(MEASURED).map(PathBuf::from) {
        let requests = runtime.block_on(Box::pin(lead(&folder)));
        let figures = serde_json::to_vec(&(requests, peak_kib())).unwrap();
        fs::write(folder.join("figures"), figures).unwrap();
        return;
    }
    let [small, large] = [(100, 7), (1000, 35)].map(|(gigabytes, days)| {
        let (requests, kib) = measure(&runtime.block_on(Box::pin(generate(gigabytes, days))));
        println!("{gigabytes} GB, {days} days: {requests} requests, {kib} KiB");
        (requests, kib)
    });
    assert!(large.0 <= small.0 * 6 / 5, "{small:?} {large:?}");
    // The leader's memory may grow with the number of packs and archive streams, but not of pages or segments.
    let allowed_kib = 6 * 1024 + pack_count(1000) / 2;
    assert!(large.1 <= small.1 + allowed_kib, "{small:?} {large:?}");
}

#[tokio::test]
async fn the_catalog_cache_notices_losses_late_uploads_and_garbage_collection() {
    let bed = Testbed::new().await;
    for second in [1, 25, 31] {
        bed.back_up(second, &format!("A:1-{second}"), &[]).await;
    }
    let streams: Vec<_> = (0..12)
        .map(|it| write_stream(&bed, 1 + 3 * it, 3))
        .collect();
    let leader = bed.store.clone().with_catalog(&Catalog::default());
    let whole = leader.coverage(&bed.prefix).await.unwrap();
    let lost = bed.path(&streams[7][2]);
    let saved = fs::read(&lost).unwrap();
    fs::remove_file(&lost).unwrap();
    // A lost segment is noticed within three polls: each poll lists three of the nine older archive streams.
    for _ in 0..2 {
        leader.coverage(&bed.prefix).await.unwrap();
    }
    assert_eq!(
        leader.coverage(&bed.prefix).await.unwrap().gaps,
        set("A:25")
    );
    fs::write(&lost, saved).unwrap();
    assert_eq!(leader.coverage(&bed.prefix).await.unwrap(), whole);
    for now_ms in [0, 10] {
        let order = Collect {
            now_ms,
            grace_ms: 10,
            log_from_ms: 25_000,
            dry_run: false,
        };
        leader.collect(&bed.prefix, &order).await.unwrap();
    }
    write_stream(&bed, 37, 3);
    let exact = bed.store.history(&bed.prefix).await.unwrap().coverage();
    assert_eq!(
        (exact.from_ms, exact.until_ms),
        (Some(25_000), Some(40_000))
    );
    assert_eq!(leader.coverage(&bed.prefix).await.unwrap(), exact);
}

#[tokio::test]
async fn the_catalog_cache_stops_reporting_a_repaired_problem() {
    let bed = Testbed::new().await;
    bed.back_up(1, "A:1", &[]).await;
    let streams: Vec<_> = (0..12)
        .map(|it| write_stream(&bed, 1 + 3 * it, 3))
        .collect();
    let (leader, progress) = (
        bed.store.clone().with_catalog(&Catalog::default()),
        Progress::default(),
    );
    leader.coverage(&bed.prefix).await.unwrap();
    // Damage the oldest segment: that leaves no gap, and the cache is not due to list its stream again at the check.
    let first = &streams[0][0];
    bed.damage(first, |bytes| bytes.push(0));
    leader.forget_stream_of(&bed.prefix, first);
    leader.coverage(&bed.prefix).await.unwrap();
    bed.damage(first, |bytes| bytes.truncate(bytes.len() - 1));
    let checked = leader.check(&bed.prefix, false, &progress).await.unwrap();
    assert_eq!(checked.problems, [""; 0]);
}

#[tokio::test]
async fn reading_a_segment_index_takes_one_request_unless_the_index_is_long() {
    let bed = Testbed::new().await;
    let position = set("");
    let mut writer = bed.store.segment_writer(&bed.prefix, 1, &position).unwrap();
    for (number, words, requests) in [(1, 10, 1), (2, 10_000, 2)] {
        let word = |_| format!("{:x} ", rand::random::<u64>());
        let transaction = Transaction {
            gtid: set(&format!("A:{number}")),
            statement: (0..words).map(word).collect(),
            ..Transaction::default()
        };
        let events = pages(1..20);
        let object = writer.seal(&Segment {
            format: Vec::new(),
            entries: vec![Entry {
                transaction: transaction.clone(),
                length: events.len(),
                ends: true,
            }],
            events,
        });
        bed.store.put(&object).await.unwrap();
        let before = bed.store.requests();
        let (_, read) = bed.store.index(object.name).await.unwrap();
        assert!(read == [transaction]);
        assert_eq!(bed.store.requests() - before, requests);
    }
}
