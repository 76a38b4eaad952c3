//! The disk of one host: ext4 in a file, mounted in this process's mount namespace. It can be filled, frozen, and made
//! to lose unsynced data as in a power failure.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::Context;
use nix::sys::statvfs::statvfs;

use super::shell::run_with;

/// The file that is written to fill the disk.
const FILLER: &str = "filler";
/// A script that discards unsynced data: EXT4_IOC_SHUTDOWN with the flag that also skips flushing the journal.
const FORGET: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";

/// A killed process holds its files open until the kernel has ended all its threads. On a busy machine, that can be
/// long after it has left the process list.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(20);
const RELEASE_PAUSE: Duration = Duration::from_millis(20);

/// A filesystem and where it is mounted.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mounted: PathBuf,
    frozen: bool,
    /// The filesystem returns errors until it is mounted again.
    broken: bool,
}

impl Disk {
    /// Creates and mounts a filesystem of `size` bytes.
    pub fn make(image: PathBuf, mounted: PathBuf, size: u64) -> anyhow::Result<Self> {
        let disk = Self {
            image,
            mounted,
            frozen: false,
            broken: false,
        };
        File::create(&disk.image)?.set_len(size)?;
        fs::create_dir_all(&disk.mounted)?;
        // Reserve no blocks for root, so that a full disk is full for every user.
        let options = ["-q", "-m", "0", "-E", "lazy_itable_init=0,nodiscard"];
        run_with(
            "mkfs.ext4",
            options
                .map(AsRef::as_ref)
                .iter()
                .chain([&disk.image.as_os_str()]),
        )?;
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> anyhow::Result<()> {
        let arguments = ["-o".as_ref(), "loop".as_ref(), self.image.as_os_str()];
        run_with("mount", arguments.iter().chain([&self.mounted.as_os_str()]))
            .context("mount a filesystem in a file: are loop devices there?")
    }

    pub fn data_dir(&self) -> PathBuf {
        self.mounted.join("data")
    }

    /// Uses up all free space on the disk.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut filler = File::options()
            .create(true)
            .append(true)
            .open(self.mounted.join(FILLER))?;
        let free = statvfs(&self.mounted)?;
        let bytes = free.blocks_available() * free.fragment_size();
        // Ignore the result: the writes below use up any space that fallocate leaves or other processes free.
        drop(run_with(
            "fallocate",
            [
                "--length".as_ref(),
                bytes.to_string().as_ref(),
                self.mounted.join(FILLER).as_os_str(),
            ],
        ));
        for size in [64 * 1024, 4096, 512] {
            write_until_full(&mut filler, size)?;
        }
        Ok(())
    }

    /// Frees the space that `fill` used.
    pub fn free(&self) -> anyhow::Result<()> {
        match fs::remove_file(self.mounted.join(FILLER)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Freezes the filesystem, so that all writes hang.
    pub fn freeze(&mut self) -> anyhow::Result<()> {
        if self.frozen {
            return Ok(());
        }
        run_with("fsfreeze", ["--freeze".as_ref(), self.mounted.as_os_str()])?;
        self.frozen = true;
        Ok(())
    }

    /// Unfreezes the filesystem, so that hanging writes continue.
    pub fn thaw(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.frozen) {
            run_with(
                "fsfreeze",
                ["--unfreeze".as_ref(), self.mounted.as_os_str()],
            )?;
        }
        Ok(())
    }

    /// Whether the filesystem returns errors until [`Disk::mount_again`].
    pub fn is_broken(&self) -> bool {
        self.broken
    }

    /// Makes the filesystem read-only, as if it had detected corruption, so that all writes fail.
    pub fn turn_read_only(&mut self) -> anyhow::Result<()> {
        self.broken = true;
        let arguments = ["-o".as_ref(), "remount,abort".as_ref()];
        run_with("mount", arguments.iter().chain([&self.mounted.as_os_str()]))
    }

    /// Discards unsynced data. All I/O then fails until [`Disk::mount_again`].
    pub fn forget(&mut self) -> anyhow::Result<()> {
        self.broken = true;
        let arguments = ["-c".as_ref(), FORGET.as_ref(), self.mounted.as_os_str()];
        run_with("python3", arguments)
    }

    /// Unmounts the disk lazily, once no process uses it.
    pub fn unmount(&mut self) -> anyhow::Result<()> {
        self.thaw()?;
        run_with("umount", ["--lazy".as_ref(), self.mounted.as_os_str()])
    }

    /// Remounts the disk with its synced data. Its users must have been killed; this waits briefly for them to exit.
    pub fn mount_again(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + RELEASE_TIME_MAX;
        while let Err(error) = run_with("umount", [&self.mounted]) {
            if Instant::now() >= deadline {
                return Err(error);
            }
            thread::sleep(RELEASE_PAUSE);
        }
        self.mount()?;
        self.broken = false;
        Ok(())
    }
}

fn write_until_full(file: &mut File, size: usize) -> io::Result<()> {
    let block = vec![0x5a; size];
    loop {
        match file.write(&block) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "make long SUITE=clusters"]
    fn remounting_waits_until_the_last_open_file_is_closed() {
        assert!(
            nix::unistd::geteuid().is_root(),
            "this test needs root to mount a filesystem"
        );
        let folder = tempfile::tempdir().unwrap();
        let (image, place) = (folder.path().join("image"), folder.path().join("place"));
        let mut disk = Disk::make(image, place, 8 << 20).unwrap();
        let used = File::create(disk.mounted.join("used")).unwrap();
        let leaving = thread::spawn(move || {
            thread::sleep(10 * RELEASE_PAUSE);
            drop(used);
        });
        disk.mount_again().unwrap();
        leaving.join().unwrap();
        disk.unmount().unwrap();
    }
}
