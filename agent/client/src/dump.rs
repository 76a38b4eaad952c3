//! Requests a server's binary log. The session never registers as a semi-sync replica, so it acknowledges nothing.

use std::time::Duration;

use vt_proto::gtid::GtidSet;
use vt_wire::{
    binlog::request::{DumpRequest, Intervals},
    command::CommandByte,
};

use crate::connection::{Connection, ConnectionError, QUERY_TIME_MAX};

impl Connection {
    /// Asks for everything but `have`. The first event is a rotation with a checksum. The caller limits the time.
    ///
    /// Server id and uuid are drawn, because a server ends an older dump with the same ones.
    pub async fn dump(
        &mut self,
        have: &GtidSet,
        heartbeat: Duration,
        ends: bool,
    ) -> Result<(), ConnectionError> {
        let period = heartbeat.as_nanos();
        let session = format!(
            "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', \
             @master_heartbeat_period = {period}, @source_heartbeat_period = {period}, @slave_uuid = UUID(), @replica_uuid = UUID()"
        );
        self.query(&session, QUERY_TIME_MAX).await?;
        let request = DumpRequest {
            server_id: rand::random::<u32>() | 1,
            have: intervals(have),
            ends,
        };
        self.command(CommandByte::BINLOG_DUMP_GTID, &request.encode())
            .await
    }
}

/// A set in the terms of the protocol, by way of its text.
fn intervals(set: &GtidSet) -> Vec<Intervals> {
    let mut sources: Vec<Intervals> = Vec::new();
    for group in set.to_string().split(',') {
        let mut parts = group.trim().split(':');
        let uuid = parts.next().unwrap_or_default().replace('-', "");
        let sid = u128::from_str_radix(&uuid, 16)
            .unwrap_or_default()
            .to_be_bytes();
        sources.push(Intervals {
            sid,
            ..Intervals::default()
        });
        for part in parts {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            match (from.parse(), to.parse(), sources.last_mut()) {
                (Ok(from), Ok(to), Some(source)) => source.intervals.push((from, to)),
                _ => sources.push(Intervals {
                    sid,
                    tag: part.into(),
                    intervals: Vec::new(),
                }),
            }
        }
    }
    sources.retain(|source| !source.intervals.is_empty());
    sources
}
