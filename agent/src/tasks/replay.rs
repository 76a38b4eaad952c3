//! Reads the archive for a router's client, in a child process that uses the backup store of this host's tablet.

use std::{path::PathBuf, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::{net::UnixStream, process::Child, sync::watch, time::timeout};
use vt_proto::{gtid::GtidSet, wire};
use vt_wire::binlog::EventHeader;

use super::{child, frames};
use crate::uplink::desired::Arrival;

/// The child tries a store that is away again for two minutes.
const PART_TIME_MAX: Duration = Duration::from_secs(180);

/// Why the archive gives no more.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct ReplayError {
    pub text: String,
    /// Another attempt would meet the same.
    pub lasts: bool,
}

fn passing(error: impl ToString) -> ReplayError {
    ReplayError {
        text: error.to_string(),
        lasts: false,
    }
}

/// The way to the store.
#[derive(Clone)]
pub struct Archives {
    pub config_path: PathBuf,
    pub orders: watch::Receiver<Option<Arrival>>,
}

/// Events on their way. The child ends when this is dropped.
pub struct Replay {
    _child: Child,
    line: UnixStream,
    input: BytesMut,
}

impl Archives {
    pub async fn open(
        &self,
        replica_set: &str,
        have: &GtidSet,
        wanted: &GtidSet,
    ) -> Result<Replay, ReplayError> {
        let order = self.orders.borrow().clone();
        let order = order.ok_or_else(|| {
            passing("no coordinator has sent the location of the backup store yet")
        })?;
        let tasks = order.desired.tasks.ok_or_else(|| ReplayError {
            text: "the tablet of this router's host has no backup store".to_owned(),
            lasts: true,
        })?;
        let order = wire::TaskOrder {
            cluster_id: order.cluster_id,
            tasks: Some((*tasks).into()),
            bytes_per_second: 0,
            replay: Some(wire::Replay {
                replica_set: replica_set.to_owned(),
                have: have.to_string(),
                wanted: wanted.to_string(),
            }),
        };
        let (child, mut line) = child::spawn(&self.config_path, false).map_err(passing)?;
        let sent = timeout(PART_TIME_MAX, frames::send(&mut line, &order)).await;
        sent.map_err(passing)?.map_err(passing)?;
        Ok(Replay {
            _child: child,
            line,
            input: BytesMut::new(),
        })
    }
}

impl Replay {
    /// The next event; None behind the last. After a wait that was given up, the replay is of no more use.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ReplayError> {
        loop {
            if let Ok(header) = EventHeader::parse(&self.input)
                && self.input.len() >= header.length as usize
            {
                return Ok(Some(self.input.split_to(header.length as usize).freeze()));
            }
            let part = timeout(PART_TIME_MAX, frames::receive(&mut self.line)).await;
            let part: wire::ReplayPart = part.map_err(passing)?.map_err(passing)?;
            if !part.problem.is_empty() {
                return Err(ReplayError {
                    text: part.problem,
                    lasts: part.lasts,
                });
            }
            if part.events.is_empty() {
                return Ok(None);
            }
            self.input.extend_from_slice(&part.events);
        }
    }
}
