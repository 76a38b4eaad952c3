//! Archive segments: binary log events with an index of their transactions. The events are not parsed here.
//!
//! A *stream* is the sequence of segments that one archiver wrote without interruption, numbered from 1.

use std::mem;

use serde::{Deserialize, Serialize};
use vt_proto::gtid::GtidSet;

use crate::{
    error::Result,
    gtid_text,
    objects::{Object, blocking},
    prefix::StorePrefix,
    progress::now_ms,
    sealed::{Cipher, Opened, compress, encode, head_end},
    store::Store,
};

/// The most segments in one stream (folder). It is low, because a new archiver lists the newest streams in full.
const STREAM_SEGMENTS_MAX: u64 = 5000;
/// The size of the first read of a segment. The head and index of most segments fit, so one request is enough.
const INDEX_END_USUAL: usize = 32 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The transaction's GTID, as a set with exactly one element.
    #[serde(with = "gtid_text")]
    pub gtid: GtidSet,
    /// The commit time on the primary that originally executed the transaction.
    pub time_us: u64,
    /// The tables whose rows the transaction changed, as `schema.table`. For a statement, the changed schemas, as
    /// `schema.`.
    pub tables: Vec<String>,
    /// The SQL text. Empty unless the transaction was logged as a statement, as DDL is.
    pub statement: String,
}

impl Transaction {
    /// The maximum number of tables that an index lists for one transaction.
    pub const TABLES_MAX: usize = 64;
}

/// The events of one transaction in one segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub transaction: Transaction,
    pub length: usize,
    /// False if the transaction continues in the next segment.
    pub ends: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    /// All transactions that began before this segment.
    #[serde(with = "gtid_text")]
    pub before: GtidSet,
    /// All transactions that are complete by the end of this segment.
    #[serde(with = "gtid_text")]
    pub after: GtidSet,
    /// The latest commit time in the stream so far. It never decreases, even if a clock does, so binary search works.
    pub until_us: u64,
    index_length: usize,
    body_length: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Segment {
    /// The format description event that applies to the segment's events.
    pub format: Vec<u8>,
    pub entries: Vec<Entry>,
    #[serde(skip)]
    pub events: Vec<u8>,
}

pub(crate) fn segment_name(stream: &str, number: u64) -> String {
    format!("{stream}/{number:010}")
}

/// Numbers binary log segments and encodes them as objects for the store. It does no I/O.
#[derive(Clone)]
pub struct SegmentWriter {
    cipher: Cipher,
    /// The name prefix of this writer's streams, up to and including the epoch.
    prefix: String,
    stream: String,
    number: u64,
    begun: GtidSet,
    ended: GtidSet,
    until_us: u64,
}

impl SegmentWriter {
    /// The writer's starting GTID set, plus every complete transaction in the segments that it has encoded since.
    pub fn position(&self) -> &GtidSet {
        &self.ended
    }

    pub fn seal(&mut self, segment: &Segment) -> Object {
        if self.number == 0 || (self.number >= STREAM_SEGMENTS_MAX && self.begun == self.ended) {
            self.stream = format!(
                "{}-{:013}-{:08x}",
                self.prefix,
                now_ms(),
                rand::random::<u32>()
            );
            self.number = 0;
        }
        self.number += 1;
        let (mut ended, mut open) = (GtidSet::new(), GtidSet::new());
        for Entry {
            transaction, ends, ..
        } in &segment.entries
        {
            if *ends {
                ended = ended.union(&transaction.gtid);
                self.until_us = self.until_us.max(transaction.time_us);
            } else {
                open.clone_from(&transaction.gtid);
            }
        }
        self.ended = self.ended.union(&ended);
        let before = mem::replace(&mut self.begun, self.ended.union(&open));
        let seal = self.cipher.seal(&segment_name(&self.stream, self.number));
        let mut body = Vec::new();
        seal.put(1, &encode(segment), &mut body);
        let index_length = body.len();
        seal.put(2, &compress(&segment.events), &mut body);
        let head = Head {
            before,
            after: self.ended.clone(),
            until_us: self.until_us,
            index_length,
            body_length: body.len() as u64,
        };
        Object {
            bytes: seal.finish(&encode(&head), &body).into(),
            name: seal.name,
        }
    }
}

/// Decodes a segment's head and index, and also its events if `whole` is set.
fn open(cipher: &Cipher, object: &Object, whole: bool) -> Result<(Head, Segment)> {
    let Opened { seal, head, body } = cipher.open(&object.name, &object.bytes)?;
    let head: Head = seal.decode(&head)?;
    let (index, events) = object.bytes[body..]
        .split_at_checked(head.index_length)
        .ok_or_else(|| seal.damaged())?;
    let mut segment: Segment = seal.decode(&seal.open(1, index)?)?;
    if whole {
        segment.events = seal.expand(&seal.open(2, events)?)?;
        if segment
            .entries
            .iter()
            .try_fold(segment.events.len(), |rest, entry| {
                rest.checked_sub(entry.length)
            })
            != Some(0)
        {
            return Err(seal.damaged());
        }
    }
    Ok((head, segment))
}

impl Store {
    /// Creates a writer for a new stream that starts after `position`.
    pub fn segment_writer(
        &self,
        prefix: &StorePrefix,
        epoch: u64,
        position: &GtidSet,
    ) -> Result<SegmentWriter> {
        Ok(SegmentWriter {
            cipher: self.cipher.clone(),
            prefix: prefix.name(&format!("log/{epoch:020}"))?,
            stream: String::new(),
            number: 0,
            begun: position.clone(),
            ended: position.clone(),
            until_us: 0,
        })
    }

    /// The archive's position after a segment that is about to be uploaded. Fails unless the segment is intact and
    /// sealed for this store.
    pub fn position_after(&self, object: &Object) -> Result<GtidSet> {
        let Opened { seal, head, body } = self.cipher.open(&object.name, &object.bytes)?;
        let head: Head = seal.decode(&head)?;
        let (index, events) = object.bytes[body..]
            .split_at_checked(head.index_length)
            .ok_or_else(|| seal.damaged())?;
        seal.open(1, index)
            .and(seal.open(2, events))
            .map(|_| head.after)
    }

    /// Reads the head of a segment that was listed with `size` bytes. A truncated segment is reported as damaged.
    pub(crate) async fn whole_head(&self, name: String, size: u64) -> Result<Head> {
        let Opened { seal, head, body } = Box::pin(self.head(&name)).await?;
        let head: Head = seal.decode(&head)?;
        (size.checked_sub(head.body_length) == Some(body as u64))
            .then_some(head)
            .ok_or_else(|| seal.damaged())
    }

    pub async fn segment(&self, name: String) -> Result<Segment> {
        let (bytes, cipher) = (self.objects.get(&name).await?, self.cipher.clone());
        Ok(
            blocking(move || open(&cipher, &Object { name, bytes }, true))
                .await?
                .1,
        )
    }

    /// Reads a segment's head and the transactions that end in it. At most a few KiB of its events are fetched.
    pub(crate) async fn index(&self, name: String) -> Result<(Head, Vec<Transaction>)> {
        let mut bytes = self.objects.get_start(&name, INDEX_END_USUAL).await?;
        if let Some(end) = head_end(&bytes).filter(|end| *end > bytes.len()) {
            bytes = self.objects.get_start(&name, end).await?;
        }
        let end = {
            let Opened { seal, head, body } = self.cipher.open(&name, &bytes)?;
            body.saturating_add(seal.decode::<Head>(&head)?.index_length)
        };
        if end > bytes.len() {
            bytes = self.objects.get_start(&name, end).await?;
        }
        let cipher = self.cipher.clone();
        let (head, segment) =
            blocking(move || open(&cipher, &Object { name, bytes }, false)).await?;
        let whole = segment.entries.into_iter().filter(|entry| entry.ends);
        Ok((head, whole.map(|entry| entry.transaction).collect()))
    }
}
