//! A lock file, so that only one `vtctl local` command changes a cluster at a time. The kernel releases it when the process exits.

use std::fs::{File, TryLockError};

use anyhow::Context as _;

use super::cluster::Cluster;
use crate::failure::{Failure, Kind};

/// Locks a cluster whose directory exists. The lock is held until the returned file is dropped.
pub fn take(cluster: &Cluster) -> anyhow::Result<File> {
    let path = cluster.dir.join("lock");
    let open = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = open.with_context(|| format!("cannot open {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let message = format!(
                "another vtctl is starting or stopping the cluster in {}",
                cluster.dir.display()
            );
            Err(Failure::new(Kind::Refused, message)
                .next("wait until it has finished")
                .into())
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", path.display()))
        }
    }
}
