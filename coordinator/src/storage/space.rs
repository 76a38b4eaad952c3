//! Measures the free space of the data directory, and decides when to report that it is low.

use std::{fmt, path::Path, time::SystemTime};

use chrono::{DateTime, SecondsFormat, Utc};
use nix::sys::statvfs::statvfs;

/// Below this free space, proposals are refused. The rest is for Raft's own writes, a snapshot and the active segment.
pub const RESERVE_BYTES: u64 = 64 << 20;
/// On a small file system, the reserve is its size divided by this.
const RESERVE_SHARE: u64 = 8;

/// The free and total space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Free {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl Free {
    pub(super) fn of(path: &Path) -> nix::Result<Self> {
        let found = statvfs(path)?;
        Ok(Self {
            free_bytes: found.blocks_available() * found.fragment_size(),
            total_bytes: found.blocks() * found.fragment_size(),
        })
    }

    /// The number of bytes that must stay free.
    pub fn reserve_bytes(self) -> u64 {
        RESERVE_BYTES.min(self.total_bytes / RESERVE_SHARE)
    }
}

/// Whether the disk has space for new data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Space {
    #[default]
    Enough,
    /// Raft keeps running, but new proposals are refused.
    AlmostFull { free_bytes: u64, reserve_bytes: u64 },
    /// A write has been waiting for space since this time.
    Full { since: SystemTime },
}

impl Space {
    /// The next state for this free space. To return to `Enough`, free space must exceed the reserve by a quarter.
    pub fn next(self, free: Free) -> Self {
        let reserve_bytes = free.reserve_bytes();
        let enough = match self {
            Self::Enough => reserve_bytes,
            Self::AlmostFull { .. } | Self::Full { .. } => reserve_bytes + reserve_bytes / 4,
        };
        if free.free_bytes >= enough {
            Self::Enough
        } else {
            Self::AlmostFull {
                free_bytes: free.free_bytes,
                reserve_bytes,
            }
        }
    }

    pub fn is_enough(self) -> bool {
        self == Self::Enough
    }
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enough => write!(f, "disk has space"),
            Self::AlmostFull {
                free_bytes,
                reserve_bytes,
            } => write!(
                f,
                "disk almost full: {} MiB are free and {} MiB must be: free space in the data directory's file system",
                free_bytes >> 20,
                reserve_bytes >> 20
            ),
            Self::Full { since } => {
                let since: DateTime<Utc> = (*since).into();
                let since = since.to_rfc3339_opts(SecondsFormat::Secs, true);
                write!(
                    f,
                    "disk full since {since}: free space in the data directory's file system"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_space_is_reported_before_the_disk_is_full_and_does_not_flap() {
        let total_bytes = 100 << 30;
        let free = |mib: u64| Free {
            free_bytes: mib << 20,
            total_bytes,
        };
        let mut space = Space::Enough;
        for (mib, enough) in [
            (100, true),
            (64, true),
            (63, false),
            (70, false),
            (80, true),
        ] {
            space = space.next(free(mib));
            assert_eq!(space.is_enough(), enough, "{mib} MiB");
        }
        let small = Free {
            free_bytes: 3 << 20,
            total_bytes: 16 << 20,
        };
        assert!(Space::Enough.next(small).is_enough());
        let text = Space::Enough.next(free(7)).to_string();
        assert!(text.contains("7 MiB are free and 64 MiB must be"), "{text}");
        let since = SystemTime::UNIX_EPOCH;
        let text = Space::Full { since }.to_string();
        assert!(
            text.contains("disk full since 1970-01-01T00:00:00Z"),
            "{text}"
        );
    }
}
