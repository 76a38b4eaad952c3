//! Row streams from several servers that respond concurrently. Each stream buffers only a few reads, so a slow client
//! slows the servers down.

use std::collections::VecDeque;
use std::task::Poll;

use tokio::sync::mpsc;
use vt_wire::packet::{HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX};
use vt_wire::response::{EOF_BYTE, ERR_BYTE, ErrPacket, read_column_count};
use vt_wire::{Capabilities, Malformed};

use crate::error::RouterError;

/// How many batches of rows from one server may be queued for the reader.
const BATCHES_MAX: usize = 2;

/// The part of a response received so far, as complete payloads.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rows {
    /// The packets before the rows, delivered together: column count, definitions, and EOF if the client expects it.
    pub head: Vec<Vec<u8>>,
    pub rows: VecDeque<Vec<u8>>,
    pub is_whole: bool,
}

/// The sending end of a stream, which is fed with the server's bytes.
#[derive(Debug)]
pub struct Feed {
    capabilities: Capabilities,
    sender: mpsc::Sender<Rows>,
    /// The bytes of an incomplete packet.
    rest: Vec<u8>,
    /// The first packets of a row of 16 MiB or more.
    payload: Vec<u8>,
    /// How many packets before the rows are still to come. `None` until the response begins.
    left: Option<u64>,
    batch: Rows,
    /// The error that ended the response, if any.
    pub error: Option<RouterError>,
}

impl Feed {
    /// Takes the next bytes of the response. If the reader is gone they are discarded, so the connection stays usable.
    pub async fn take(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        self.rest.extend_from_slice(bytes);
        let mut at = 0;
        while let Some(header) = Header::peek(&self.rest[at..]) {
            let body = at + HEADER_LENGTH;
            let Some(packet) = self.rest.get(body..body + header.length) else {
                break;
            };
            self.payload.extend_from_slice(packet);
            at = body + header.length;
            if header.length < PAYLOAD_LENGTH_MAX {
                let payload = std::mem::take(&mut self.payload);
                self.sort(payload)?;
            }
        }
        self.rest.drain(..at);
        if self.batch.is_whole || !self.batch.rows.is_empty() {
            let _ = self.sender.send(std::mem::take(&mut self.batch)).await;
        }
        Ok(())
    }

    fn sort(&mut self, payload: Vec<u8>) -> Result<(), Malformed> {
        match (self.left, payload.first()) {
            (_, Some(&ERR_BYTE)) => self.error = Some(ErrPacket::parse(&payload)?.into()),
            (None, _) => {
                let (count, has_definitions) = read_column_count(&payload, self.capabilities)?;
                let has_eof = !self.capabilities.contains(Capabilities::DEPRECATE_EOF);
                self.left = Some(count * u64::from(has_definitions) + u64::from(has_eof));
                self.batch.head.push(payload);
            }
            (Some(0), Some(&EOF_BYTE)) if payload.len() < PAYLOAD_LENGTH_MAX => {
                self.batch.is_whole = true
            }
            (Some(0), _) => self.batch.rows.push_back(payload),
            (Some(left), _) => {
                self.left = Some(left - 1);
                self.batch.head.push(payload);
            }
        }
        Ok(())
    }
}

/// The receiving end of all streams.
#[derive(Debug, Default)]
pub struct Streams {
    receivers: Vec<mpsc::Receiver<Rows>>,
    /// For each stream, the rows that have arrived and not been read yet.
    pub all: Vec<Rows>,
}

impl Streams {
    pub fn add(&mut self, capabilities: Capabilities) -> Feed {
        let (sender, receiver) = mpsc::channel(BATCHES_MAX);
        self.receivers.push(receiver);
        self.all.push(Rows::default());
        Feed {
            capabilities,
            sender,
            rest: Vec::new(),
            payload: Vec::new(),
            left: None,
            batch: Rows::default(),
            error: None,
        }
    }

    /// Whether the reader has taken every row of every answer.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.all.iter().all(|it| it.is_whole && it.rows.is_empty())
    }

    /// Waits until an empty stream has more rows or has ended. Fails if one was aborted; its sender has the error.
    pub async fn fill(&mut self) -> Result<(), RouterError> {
        std::future::poll_fn(|context| {
            let mut outcome = Poll::Pending;
            for (receiver, known) in self.receivers.iter_mut().zip(&mut self.all) {
                if known.is_whole || !known.rows.is_empty() {
                    continue;
                }
                if let Poll::Ready(batch) = receiver.poll_recv(context) {
                    let batch = batch.ok_or(RouterError::Interrupted)?;
                    known.head.extend(batch.head);
                    (known.rows, known.is_whole) = (batch.rows, batch.is_whole);
                    outcome = Poll::Ready(Ok(()));
                }
            }
            outcome
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use vt_wire::ServerStatus;
    use vt_wire::result_set::{Column, TextResult};

    use super::*;

    #[tokio::test]
    async fn rows_are_reassembled_however_the_bytes_are_split() {
        for (capabilities, head) in [(Capabilities::NONE, 3), (Capabilities::DEPRECATE_EOF, 2)] {
            // In the third case, the value and its length prefix fill a packet exactly.
            for (length, prefix, piece) in [
                (0, 1, 1),
                (7, 1, 3),
                (PAYLOAD_LENGTH_MAX - 4, 4, 1 << 20),
                (1 << 24, 9, 1 << 20),
            ] {
                let result = TextResult {
                    columns: vec![Column::text(b"name")],
                    rows: vec![vec![Some(vec![b'a'; length])]],
                };
                let mut wire = Vec::new();
                result.put(&mut wire, 1, ServerStatus::AUTOCOMMIT, capabilities);
                let mut streams = Streams::default();
                let mut feed = streams.add(capabilities);
                for bytes in wire.chunks(piece) {
                    feed.take(bytes).await.unwrap();
                }
                let mut lengths = Vec::new();
                while !streams.is_over() {
                    streams.fill().await.unwrap();
                    lengths.extend(streams.all[0].rows.drain(..).map(|it| it.len()));
                }
                assert_eq!(
                    (streams.all[0].head.len(), lengths),
                    (head, vec![prefix + length])
                );
            }
        }
    }
}
