//! Joins the responses to several statements into the single response that a server gives to a multi-statement query:
//! sequence ids are consecutive, and each result but the last has the flag that more results follow.

use crate::packet::{HEADER_LENGTH, Header};
use crate::scanner::{Answer, Event, ResponseScanner};
use crate::{Capabilities, Malformed, PayloadReader, ServerStatus};

/// The offset of the status in an EOF packet, after the first byte and the warning count.
const EOF_STATUS_OFFSET: usize = 3;

#[derive(Debug)]
pub struct Joiner {
    capabilities: Capabilities,
    scanner: ResponseScanner,
    is_last: bool,
    /// Bytes that the scanner has not consumed yet, and must be fed again.
    waiting: Vec<u8>,
    sequence: u8,
    /// The number of bytes of the current packet that are still to come.
    remaining: usize,
}

impl Joiner {
    /// `sequence` is the id of the answer's first packet.
    #[must_use]
    pub fn new(capabilities: Capabilities, sequence: u8) -> Self {
        Self {
            capabilities,
            scanner: ResponseScanner::new(Answer::Results, capabilities),
            is_last: false,
            waiting: Vec::new(),
            sequence,
            remaining: 0,
        }
    }

    /// Call this before the response to each statement.
    pub fn begin(&mut self, is_last: bool) {
        self.scanner = ResponseScanner::new(Answer::Results, self.capabilities);
        self.is_last = is_last;
    }

    /// Whether the latest statement succeeded. An error ends the whole response.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        self.scanner.is_done() && self.scanner.summary().error.is_none()
    }

    /// Takes more of a statement's answer, and returns what the client can get now.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<Vec<u8>, Malformed> {
        self.waiting.extend_from_slice(bytes);
        let mut ready = 0;
        while !self.scanner.is_done() {
            let step = self.scanner.feed(&self.waiting[ready..])?;
            ready += step.consumed;
            let payload = ready - step.event_length + HEADER_LENGTH;
            let status = match step.event {
                None => break,
                Some(_) if !step.done || self.is_last => continue,
                Some(Event::Eof(_)) => payload + EOF_STATUS_OFFSET,
                Some(Event::Ok { .. }) => {
                    let mut reader = PayloadReader::new(&self.waiting[payload + 1..ready]);
                    // Skip the OK packet's affected rows and insert id, to reach its status flags.
                    reader.lenenc()?;
                    reader.lenenc()?;
                    ready - reader.rest().len()
                }
                Some(_) => continue,
            };
            self.waiting[status] |= ServerStatus::MORE_RESULTS.0.to_le_bytes()[0];
        }
        let mut out: Vec<u8> = self.waiting.drain(..ready).collect();
        let mut at = self.remaining;
        while let Some(header) = out.get(at..).and_then(Header::peek) {
            out[at + HEADER_LENGTH - 1] = self.sequence;
            self.sequence = self.sequence.wrapping_add(1);
            at += HEADER_LENGTH + header.length;
        }
        self.remaining = at.saturating_sub(out.len());
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result_set::{Column, TextResult};

    #[test]
    fn two_responses_are_joined_however_their_bytes_are_split() {
        let result = TextResult {
            columns: vec![Column::text(b"a")],
            rows: vec![vec![Some(vec![7; 70_000])], vec![None]],
        };
        let plain = Capabilities::PROTOCOL_41;
        for capabilities in [plain, plain.with(Capabilities::DEPRECATE_EOF)] {
            let mut one = Vec::new();
            let next = result.put(&mut one, 1, ServerStatus::AUTOCOMMIT, capabilities);
            for size in [1, 5, 4_096, one.len()] {
                let (mut joiner, mut joined) = (Joiner::new(capabilities, 1), Vec::new());
                for is_last in [false, true] {
                    joiner.begin(is_last);
                    joined.extend(one.chunks(size).flat_map(|it| joiner.feed(it).unwrap()));
                    assert!(joiner.goes_on());
                }
                let (mut scanner, mut at) =
                    (ResponseScanner::new(Answer::Results, capabilities), 0);
                while !scanner.is_done() {
                    at += scanner.feed(&joined[at..]).unwrap().consumed;
                }
                let summary = scanner.summary();
                assert_eq!((at, summary.results, summary.rows), (joined.len(), 2, 4));
                assert_eq!(scanner.next_sequence(), 2 * next - 1);
            }
        }
    }
}
