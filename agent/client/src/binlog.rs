//! Reads a server's binary log. The session never registers as a semi-sync replica, so it acknowledges nothing.
//!
//! Every reader of a server's log gets its events here. `vt_wire::binlog` says what they mean.

use std::time::Duration;

use bytes::Bytes;
use vt_proto::gtid::GtidSet;
use vt_wire::{
    binlog::request::{DumpRequest, Intervals},
    command::CommandByte,
    response::{EOF_BYTE, ERR_BYTE, OK_BYTE},
};

use crate::connection::{Connection, ConnectionError, QUERY_TIME_MAX, within};

/// A connection on which the server streams binary log events.
pub struct BinlogStream(Connection);

impl BinlogStream {
    /// Requests all transactions not in `have`. The first event is a rotate event with a checksum. The caller sets the
    /// timeout.
    ///
    /// The server id and uuid are random, because a server kills an older dump that has the same ones.
    pub async fn request(
        mut server: Connection,
        have: &GtidSet,
        heartbeat: Duration,
        ends: bool,
    ) -> Result<Self, ConnectionError> {
        let period = heartbeat.as_nanos();
        let session = format!(
            "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', \
             @master_heartbeat_period = {period}, @source_heartbeat_period = {period}, @slave_uuid = UUID(), @replica_uuid = UUID()"
        );
        server.query(&session, QUERY_TIME_MAX).await?;
        let request = DumpRequest {
            server_id: rand::random::<u32>() | 1,
            have: intervals(have),
            ends,
        };
        let request = request.encode();
        server
            .command(CommandByte::BINLOG_DUMP_GTID, &request)
            .await?;
        Ok(Self(server))
    }

    /// Returns the next binary log event or heartbeat, or `None` if the server has ended the stream without an error.
    ///
    /// Nothing is lost if the wait times out or is dropped, so it can be repeated.
    pub async fn next_event(
        &mut self,
        silence_max: Duration,
    ) -> Result<Option<Bytes>, ConnectionError> {
        event_in(&within(silence_max, self.0.payload()).await?)
    }

    /// Whether all bytes read from the socket have been consumed.
    pub fn is_drained(&self) -> bool {
        self.0.is_drained()
    }
}

fn event_in(payload: &Bytes) -> Result<Option<Bytes>, ConnectionError> {
    match payload.first() {
        Some(&OK_BYTE) => Ok(Some(payload.slice(1..))),
        Some(&EOF_BYTE) => Ok(None),
        Some(&ERR_BYTE) => Err(ConnectionError::refused(payload)),
        _ => Err(ConnectionError::Protocol(
            "a packet of the binary log stream is not an event",
        )),
    }
}

/// Converts a GTID set to the protocol's intervals, by parsing its text form.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_eof_packet_ends_the_stream_without_an_error() {
        let event = |bytes: &'static [u8]| event_in(&Bytes::from_static(bytes));
        assert_eq!(event(&[OK_BYTE, 7]).unwrap().unwrap(), [7][..]);
        assert!(event(&[EOF_BYTE, 0, 0, 0, 0]).unwrap().is_none());
        assert!(event(&[]).is_err() && event(&[1, 7]).is_err());
    }
}
