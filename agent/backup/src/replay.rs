//! Turns archived transactions into the binary log events that a replication source would send.

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use vt_proto::gtid::GtidSet;
use vt_store::{Leg, Segment, Store, StoreError};
use vt_wire::{
    Malformed,
    binlog::{
        EventHeader,
        stream::{Begin, rotation},
    },
};

use crate::{error::Result, retries::patiently};

/// The `server_id` of the simulated replication source.
pub(crate) const SERVER_ID: u32 = u32::MAX - 2;
const SEGMENTS_AT_ONCE: usize = 8;

/// Passes the `wanted` transactions of a replica set's newest lineage to `send`, in commit order, as whole events. If
/// the archive has a gap, it fails before anything is sent.
pub async fn replay<F: Future<Output = std::io::Result<()>>>(
    store: &Store,
    set: &str,
    (have, wanted): (&GtidSet, &GtidSet),
    mut send: impl FnMut(Vec<u8>) -> F,
) -> Result<()> {
    let mut player = Player::new(have.clone());
    for leg in &store.legs(set, have, wanted).await? {
        let mut segments = player.begin(store, leg);
        while let Some(segment) = segments.try_next().await? {
            let mut events = Vec::with_capacity(segment.events.len());
            player.play(&segment, &leg.take, &mut |it| events.extend_from_slice(it))?;
            send(events)
                .await
                .map_err(vt_client::ConnectionError::from)?;
        }
    }
    if player.sent.contains(wanted) {
        Ok(())
    } else {
        Err(Malformed("archive segments lack transactions that their headers list").into())
    }
}

pub(crate) struct Player {
    /// The last format description that was sent.
    format: Vec<u8>,
    files: u32,
    /// The logical clock value (`sequence_number`) of the last transaction.
    sequence: u64,
    is_inside: bool,
    /// The GTIDs that the reader started with, plus the transactions that were sent completely.
    pub sent: GtidSet,
}

impl Player {
    pub fn new(have: GtidSet) -> Self {
        Self {
            format: Vec::new(),
            files: 0,
            sequence: 0,
            is_inside: false,
            sent: have,
        }
    }

    /// Starts the next leg (a run of archive segments) of the restore plan, and returns a stream of its segments.
    pub fn begin<'a>(
        &mut self,
        store: &'a Store,
        leg: &Leg,
    ) -> impl Stream<Item = std::result::Result<Segment, StoreError>> + Unpin + use<'a> {
        // The next segments may come from another server, whose logical clock is unrelated to the previous one.
        self.sequence = u64::MAX;
        let fetch = move |name: String| patiently(move || store.segment(name.clone()));
        stream::iter(leg.segments())
            .map(fetch)
            .buffered(SEGMENTS_AT_ONCE)
    }

    pub fn play(
        &mut self,
        segment: &Segment,
        take: &GtidSet,
        put: &mut impl FnMut(&[u8]),
    ) -> std::result::Result<(), Malformed> {
        let (mut rest, mut whole) = (&segment.events[..], GtidSet::new());
        for entry in &segment.entries {
            let mut events = rest.split_off(..entry.length).ok_or(Malformed(
                "an archive segment is shorter than its index says",
            ))?;
            if !take.contains(&entry.transaction.gtid) {
                continue;
            }
            if !self.is_inside {
                let sequence = Begin::parse(events)?.sequence;
                if sequence <= self.sequence || segment.format != self.format {
                    self.begin_file(&segment.format, put);
                }
                self.sequence = sequence;
            }
            while !events.is_empty() {
                let length = EventHeader::parse(events)?.length as usize;
                let event = events.split_off(..length);
                put(event.ok_or(Malformed("an archived event is truncated"))?);
            }
            self.is_inside = !entry.ends;
            if entry.ends {
                whole = whole.union(&entry.transaction.gtid);
            }
        }
        self.sent = self.sent.union(&whole);
        Ok(())
    }

    /// Starts a new binary log file, so that the replica's workers finish their work and reset the logical clock.
    fn begin_file(&mut self, format: &[u8], put: &mut impl FnMut(&[u8])) {
        self.files += 1;
        let name = format!("archive.{:09}", self.files);
        put(&rotation(SERVER_ID, &name, &self.format));
        put(format);
        self.format = format.to_vec();
    }
}
