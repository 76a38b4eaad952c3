//! Archives a primary's binary log continuously: a follower writes sealed segments to a local spool, from which they
//! are uploaded in order. The archiver never acknowledges a transaction, so it never counts as a semi-sync replica.

mod follower;
mod spool;
mod timer;

use std::{convert::Infallible, path::PathBuf, time::Duration};

use tokio::{sync::watch, time::sleep};
use vt_proto::gtid::GtidSet;
use vt_store::{Store, StoreConfig, StorePrefix};

pub(crate) use self::timer::PROBE_WAIT_MAX;
use self::{follower::Follower, spool::Spool};
use crate::{
    error::{BackupError, Result},
    server::Server,
};

/// At this spool size the archiver stops reading, and the backlog stays in the primary's binary logs.
pub const SPOOL_BYTES_MAX: u64 = 4 << 30;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Archive {
    pub cluster_id: String,
    pub prefix: StorePrefix,
    pub epoch: u64,
    /// Earlier epochs, each with the GTIDs that survived its end. Listing only the latest of them is enough.
    pub ended: Vec<(u64, GtidSet)>,
    /// The established primary of `epoch`. The account needs `REPLICATION SLAVE`.
    pub source: Server,
    pub spool_dir: PathBuf,
    pub spool_bytes_max: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    pub connected: bool,
    /// Transactions that the archive no longer needs from any binary log.
    pub archived: GtidSet,
    /// The store has every commit up to this time, except heartbeat writes. Advances while idle too. 0: not known yet.
    pub fresh_ms: u64,
    pub spool_bytes: u64,
    /// Transactions that the primary purged before they were archived. Restoring past them needs a new backup.
    pub gap: GtidSet,
    pub problem: Option<String>,
}

type Status = watch::Sender<ArchiveStatus>;

/// Puts an error into the archiver's status, and logs it once.
fn complain(status: &Status, error: &dyn std::fmt::Display) {
    let text = Some(error.to_string());
    if status.borrow().problem != text {
        tracing::warn!(%error, "archiving of the binary log is stalled");
        status.send_modify(|status| status.problem = text);
    }
}

/// Archives until it is dropped, retrying after errors. Returns only if the primary and the archive have diverged; that
/// is then recorded in the store, and the next call continues.
pub async fn archive(config: &StoreConfig, order: &Archive, status: &Status) -> BackupError {
    loop {
        let Err(error) = Box::pin(go_on_from_the_store(config, order, status)).await;
        status.send_modify(|status| status.connected = false);
        complain(status, &error);
        if matches!(error, BackupError::Diverged(_)) {
            return error;
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn go_on_from_the_store(
    config: &StoreConfig,
    order: &Archive,
    status: &Status,
) -> Result<Infallible> {
    let store = Store::open(config, Some(&order.cluster_id)).await?;
    for (epoch, kept) in &order.ended {
        store.end_epoch(&order.prefix, *epoch, kept).await?;
    }
    let spool = Spool::open(&store, &order.spool_dir, status).await?;
    let end = store.archive_end(&order.prefix).await?;
    status.send_modify(|status| status.archived = end.position.clone().unwrap_or_default());
    let mut follower = Follower::new(&store, order, &spool, status, end);
    tokio::select! {
        failed = Box::pin(follower.run()) => failed,
        failed = Box::pin(spool.upload()) => failed,
    }
}
