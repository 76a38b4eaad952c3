//! Writes to mysqld's disk periodically, from its own thread: reads alone do not reveal a full or stalled disk.
//!
//! The thread may hang with the disk indefinitely. Nothing waits for it: callers check how long ago the write began.
//! There is only one thread, so at most one hangs.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use tokio::sync::watch;
use vt_proto::report::{DiskProbe, DiskState};

use super::elapsed_ms;
use crate::mysqld::{
    Layout,
    probe::{Written, disk_free_bytes, write_block},
};

/// The probe's file. It is hidden, so that it does not prevent initialising data in an empty mount point.
const FILE: &str = ".disk-probe";
/// The interval between test writes.
const PERIOD: Duration = Duration::from_millis(250);
/// A write that takes longer counts as stalled. One block normally takes milliseconds.
const LIMIT: Duration = Duration::from_millis(1_000);
/// With less free space a disk counts as full: root can still write when mysqld cannot, and files grow by many blocks.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// The latest results of the disk probe thread.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// When the write that is under way began.
    begun: Option<Instant>,
    last: Option<Written>,
    last_good: Option<Instant>,
    free_bytes: Option<u64>,
}

impl Progress {
    /// The progress of a probe whose write has been hanging for a long time.
    #[cfg(test)]
    pub(super) fn stalled() -> Self {
        Self {
            begun: Instant::now().checked_sub(LIMIT * 60),
            ..Self::default()
        }
    }

    /// The current state of the disk, or `None` until the first write has finished or is late.
    pub(super) fn probe(&self) -> Option<DiskProbe> {
        let is_late = self.begun.is_some_and(|begun| begun.elapsed() > LIMIT);
        let is_short = self.free_bytes.is_some_and(|free| free < FREE_BYTES_MIN);
        let (state, detail) = match &self.last {
            _ if is_late => (DiskState::Stalled, String::new()),
            None => return None,
            Some(Written::Full) => (DiskState::Full, String::new()),
            Some(Written::Failed(why)) => (DiskState::Failed, why.clone()),
            Some(Written::Good) if is_short => (DiskState::Full, String::new()),
            Some(Written::Good) => (DiskState::Good, String::new()),
        };
        Some(DiskProbe {
            state,
            success_age_ms: self.last_good.map(elapsed_ms),
            detail,
        })
    }

    /// Free space as it was at the last write that returned.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.free_bytes
    }
}

/// Chooses the disk probe's directory. It prefers the agent's, if on the same disk, to keep mysqld's free of our files.
struct ProbeLocation {
    layout: Layout,
    /// Returns the id of the device that a path is on.
    device: fn(&Path) -> Option<u64>,
    /// Whether mysqld's data directory exists and is on a separate disk.
    is_apart: bool,
}

impl ProbeLocation {
    /// Returns the directory to write to. It is rechecked each time, because the data directory may be created later.
    /// Once a separate disk is found it is kept, because a failing disk may not even report its device id.
    fn directory(&mut self) -> &Path {
        let layout = &self.layout;
        // Use mysqld's data directory only once it is initialised, because it must stay empty until then.
        let is_apart = || {
            layout.is_prepared().unwrap_or(false)
                && (self.device)(&layout.mysql_dir) != (self.device)(&layout.data_dir)
        };
        self.is_apart = self.is_apart || is_apart();
        if self.is_apart {
            &layout.mysql_dir
        } else {
            &layout.data_dir
        }
    }
}

/// Starts the probe thread, which ends when all receivers are dropped.
pub(super) fn watch_disk(layout: Layout) -> watch::Receiver<Progress> {
    let (sender, receiver) = watch::channel(Progress::default());
    thread::spawn(move || {
        let mut place = ProbeLocation {
            layout,
            device: |path| fs::metadata(path).map(|found| found.dev()).ok(),
            is_apart: false,
        };
        while !sender.is_closed() {
            sender.send_modify(|progress| progress.begun = Some(Instant::now()));
            let directory = place.directory();
            let written = write_block(&directory.join(FILE));
            let free_bytes = disk_free_bytes(directory).ok();
            sender.send_modify(|progress| {
                progress.begun = None;
                progress.free_bytes = free_bytes;
                if written == Written::Good {
                    progress.last_good = Some(Instant::now());
                }
                progress.last = Some(written);
            });
            thread::sleep(PERIOD);
        }
        let _ = fs::remove_file(place.directory().join(FILE));
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysqld::OWNER_FILE;

    fn progress(begun_ago: Option<Duration>, last: Written, free_bytes: u64) -> Progress {
        Progress {
            begun: begun_ago.and_then(|ago| Instant::now().checked_sub(ago)),
            last: Some(last),
            last_good: None,
            free_bytes: Some(free_bytes),
        }
    }

    #[test]
    fn disk_state_is_derived_from_write_result_duration_and_free_space() {
        assert_eq!(Progress::default().probe(), None);
        let long = Some(LIMIT * 60);
        let now = Some(Duration::ZERO);
        let failed = || Written::Failed("EIO".to_owned());
        for (begun, last, free, state) in [
            (None, Written::Good, 1 << 30, DiskState::Good),
            (now, Written::Good, 1 << 30, DiskState::Good),
            (long, Written::Good, 1 << 30, DiskState::Stalled),
            (None, Written::Good, 4096, DiskState::Full),
            (None, Written::Full, 1 << 30, DiskState::Full),
            (now, failed(), 1 << 30, DiskState::Failed),
            (long, failed(), 1 << 30, DiskState::Stalled),
        ] {
            let found = progress(begun, last.clone(), free).probe().unwrap();
            assert_eq!(found.state, state, "{begun:?} {last:?} {free}");
        }
    }

    #[test]
    fn a_separate_data_disk_is_probed_from_the_moment_it_is_initialised() {
        let data = tempfile::tempdir().unwrap();
        let mysql = data.path().join("mysql");
        let mut place = ProbeLocation {
            layout: Layout::new(data.path(), Some(&mysql)),
            device: |path| Some(u64::from(path.ends_with("mysql"))),
            is_apart: false,
        };
        assert_eq!(place.directory(), data.path());
        fs::create_dir(&mysql).unwrap();
        assert_eq!(place.directory(), data.path(), "it is being made");
        fs::write(mysql.join(OWNER_FILE), "").unwrap();
        assert_eq!(place.directory(), mysql);
        fs::remove_dir_all(&mysql).unwrap();
        assert_eq!(place.directory(), mysql, "it fails");
    }

    #[tokio::test]
    async fn the_probe_thread_reports_a_working_disk_as_good() {
        let directory = tempfile::tempdir().unwrap();
        let mut seen = watch_disk(Layout::new(directory.path(), None));
        let good = seen.wait_for(|progress| progress.last_good.is_some()).await;
        assert_eq!(good.unwrap().probe().unwrap().state, DiskState::Good);
    }
}
