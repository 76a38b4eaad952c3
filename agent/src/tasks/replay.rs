//! Reads the archive for a router's client, in a child process that uses the backup store of this host's tablet.

use std::{path::PathBuf, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tokio::{net::UnixStream, process::Child, sync::watch, time::timeout};
use vt_proto::{gtid::GtidSet, wire};
use vt_router::archive::{self, ReplayError};
use vt_wire::binlog::EventHeader;

use super::{child, frames};
use crate::uplink::desired::Arrival;

/// The timeout for the next part of the archive from the child, which retries an unreachable store for two minutes.
const PART_TIME_MAX: Duration = Duration::from_secs(180);

fn passing(error: impl ToString) -> ReplayError {
    ReplayError {
        text: error.to_string(),
        lasts: false,
    }
}

/// What is needed to start a child process that reads the archive.
#[derive(Clone)]
pub struct Archives {
    pub config_path: PathBuf,
    pub orders: watch::Receiver<Option<Arrival>>,
}

/// A stream of archived events from a child process, which ends when this is dropped.
struct Replay {
    _child: Child,
    line: UnixStream,
    input: BytesMut,
}

impl Archives {
    async fn start_child(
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
    async fn next_event(&mut self) -> Result<Option<Bytes>, ReplayError> {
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

impl archive::Archives for Archives {
    fn open<'a>(
        &'a self,
        replica_set: &'a str,
        have: &'a GtidSet,
        wanted: &'a GtidSet,
    ) -> BoxFuture<'a, Result<Box<dyn archive::Replay>, ReplayError>> {
        Box::pin(async move {
            let replay = self.start_child(replica_set, have, wanted).await?;
            Ok(Box::new(replay) as Box<dyn archive::Replay>)
        })
    }
}

impl archive::Replay for Replay {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, ReplayError>> {
        Box::pin(self.next_event())
    }
}
