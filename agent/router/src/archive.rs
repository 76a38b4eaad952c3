//! What the router needs of the binary log archive. The agent provides it, because only it knows the backup store.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use vt_proto::gtid::GtidSet;

/// An error while reading from the archive.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct ReplayError {
    pub text: String,
    /// Whether the error is permanent, so that a retry would fail too.
    pub lasts: bool,
}

/// The archives of all replica sets.
pub trait Archives: Send + Sync {
    /// Reads the transactions in `wanted` for a client that has those in `have`.
    fn open<'a>(
        &'a self,
        replica_set: &'a str,
        have: &'a GtidSet,
        wanted: &'a GtidSet,
    ) -> BoxFuture<'a, Result<Box<dyn Replay>, ReplayError>>;
}

/// Events that are being read from an archive.
pub trait Replay: Send {
    /// The next event; `None` after the last. Once a call was cancelled, the replay cannot be used any more.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, ReplayError>>;
}
