//! Scans the lost transactions that are saved in the agent's directory: right after the agent saves some, and every
//! second to notice those that an operator removes. The scan itself removes none.
//!
//! The periodic scan has its own thread, because the disk may hang; until it returns, the last result is reported.

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use serde::Deserialize;
use tokio::sync::watch;
use vt_proto::{
    epoch::Epoch,
    report::{Lost, LostTransactions},
};

use super::rewind::{METADATA_FILE, READABLE_FILE};

/// The interval between scans. They only have to notice files that an operator removes.
const PERIOD: Duration = Duration::from_secs(1);
/// The most sets of lost transactions in one report. Reports are frequent, and the newest sets matter most.
const LOST_MAX: usize = 16;
/// The size limit of a metadata file, which normally has a few hundred bytes.
const METADATA_BYTES_MAX: u64 = 16 << 10;

/// The fields that are read from a metadata file.
#[derive(Deserialize)]
struct Metadata {
    epoch: u64,
    gtids: String,
    transactions: u64,
    length_bytes: u64,
    cut_at_utc: String,
}

/// Holds the result of the latest scan.
pub struct LostScanner {
    directory: PathBuf,
    latest: watch::Sender<Lost>,
    /// Held during a scan, so that a slow scan cannot overwrite the result of a later one.
    scanning: Mutex<()>,
}

impl LostScanner {
    /// A scanner that scans only when asked.
    pub fn new(directory: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            directory,
            latest: watch::Sender::default(),
            scanning: Mutex::default(),
        })
    }

    /// A scanner with a thread that scans periodically, until the scanner is dropped.
    pub fn start(directory: PathBuf) -> Arc<Self> {
        let scanner = Self::new(directory);
        let weak = Arc::downgrade(&scanner);
        thread::spawn(move || {
            while weak.upgrade().map(|scanner| scanner.scan()).is_some() {
                thread::sleep(PERIOD);
            }
        });
        scanner
    }

    /// Returns the result of the latest scan, without waiting for the disk.
    pub fn latest(&self) -> Lost {
        self.latest.borrow().clone()
    }

    /// Call this after saving lost transactions. A tablet can rejoin sooner than the next periodic scan, and must not
    /// look healthy while `vtctl lost list` still shows nothing.
    pub async fn scan_now(self: &Arc<Self>) {
        let scanner = self.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || scanner.scan()).await {
            tracing::warn!(%error, "the scan of lost transactions failed");
        }
    }

    fn scan(&self) {
        let _scanning = self.scanning.lock().unwrap_or_else(PoisonError::into_inner);
        self.latest.send_replace(list(&self.directory));
    }
}

/// Lists the newest sets of saved transactions, oldest first, and counts the remaining ones.
pub fn list(directory: &Path) -> Lost {
    let Ok(entries) = fs::read_dir(directory) else {
        return Lost::default();
    };
    let directories = entries.flatten().map(|entry| entry.path());
    let mut kept: Vec<LostTransactions> = directories
        .filter(|path| path.is_dir())
        .map(|path| describe(&path))
        .collect();
    kept.sort_by(|one, other| {
        let key = |lost: &LostTransactions| (lost.epoch, lost.cut_at.clone());
        key(one)
            .cmp(&key(other))
            .then_with(|| one.directory.cmp(&other.directory))
    });
    let left_out = kept.len().saturating_sub(LOST_MAX);
    kept.drain(..left_out);
    Lost {
        kept,
        left_out: u32::try_from(left_out).unwrap_or(u32::MAX),
    }
}

/// Describes one directory of lost transactions. If its metadata is unreadable, only its name is used.
fn describe(directory: &Path) -> LostTransactions {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let epoch = name.split('-').next().and_then(|epoch| epoch.parse().ok());
    let mut lost = LostTransactions {
        epoch: Epoch(epoch.unwrap_or_default()),
        gtids: Default::default(),
        transactions: 0,
        bytes: 0,
        cut_at: String::new(),
        directory: directory.display().to_string(),
        readable: directory.join(READABLE_FILE).is_file(),
    };
    if let Some(metadata) = metadata(&directory.join(METADATA_FILE))
        && let Ok(gtids) = metadata.gtids.parse()
    {
        lost.epoch = Epoch(metadata.epoch);
        lost.gtids = gtids;
        lost.transactions = metadata.transactions;
        lost.bytes = metadata.length_bytes;
        lost.cut_at = metadata.cut_at_utc;
    }
    lost
}

fn metadata(path: &Path) -> Option<Metadata> {
    let mut text = String::new();
    let file = fs::File::open(path).ok()?;
    file.take(METADATA_BYTES_MAX)
        .read_to_string(&mut text)
        .ok()?;
    serde_json::from_str(&text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn transactions_discarded_by_a_failover_are_listed_without_waiting_for_the_periodic_scan()
    {
        let directory = tempfile::tempdir().unwrap();
        let scanner = LostScanner::new(directory.path().to_owned());
        fs::create_dir(directory.path().join("1-uuid")).unwrap();
        assert_eq!(scanner.latest(), Lost::default());
        scanner.scan_now().await;
        assert_eq!(scanner.latest().kept.len(), 1);
    }

    #[test]
    fn only_the_newest_directories_of_discarded_transactions_are_listed_oldest_first() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(list(directory.path()), Lost::default());
        assert_eq!(list(&directory.path().join("none")), Lost::default());
        for epoch in 1..=18 {
            let kept = directory.path().join(format!("{epoch}-uuid"));
            fs::create_dir(&kept).unwrap();
            let gtids = "aaaaaaaa-1111-2222-3333-444444444444:5-7";
            let metadata = format!(
                r#"{{"epoch": {epoch}, "gtids": "{gtids}", "transactions": 3, "length_bytes": 99,
                    "cut_at_utc": "2026-01-01T00:00:00Z", "binlog_file": "binlog.000001"}}"#
            );
            // The last directory has no metadata, as if the host had crashed before writing it.
            if epoch < 18 {
                fs::write(kept.join(METADATA_FILE), metadata).unwrap();
                fs::write(kept.join(READABLE_FILE), "").unwrap();
            }
        }
        let lost = list(directory.path());
        assert_eq!((lost.kept.len(), lost.left_out), (LOST_MAX, 2));
        let [.., described, bare] = lost.kept.as_slice() else {
            panic!("{lost:?}");
        };
        assert_eq!((described.epoch, described.transactions), (Epoch(17), 3));
        assert_eq!((described.bytes, described.gtids.count()), (99, 3));
        assert!(described.readable && described.directory.ends_with("17-uuid"));
        assert_eq!((bare.epoch, bare.transactions), (Epoch(18), 0));
        assert!(!bare.readable && bare.cut_at.is_empty());
    }
}
