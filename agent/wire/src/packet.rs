//! Frames: the four-byte header, continuation at 16 MiB, sequence ids.
//!
//! It never looks into a payload.

use thiserror::Error;

/// Length of a packet header: three bytes of length, one of sequence id.
pub const HEADER_LENGTH: usize = 4;
/// Longest payload of one packet; a payload of this length is continued by the next packet.
pub const PAYLOAD_LENGTH_MAX: usize = 0xFF_FFFF;

/// Why a peer's packet framing was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FrameError {
    #[error("payload of more than {limit_bytes} bytes")]
    TooLong { limit_bytes: usize },
    #[error("packets out of order: expected sequence id {expected}, got {got}")]
    OutOfOrder { expected: u8, got: u8 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub length: usize,
    pub sequence: u8,
}

impl Header {
    /// Reads a header from the front of `bytes`; `None` when fewer than four are there.
    #[must_use]
    pub fn peek(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, sequence] = *bytes.first_chunk::<HEADER_LENGTH>()?;
        let length = u32::from_le_bytes([a, b, c, 0]) as usize;
        Some(Self { length, sequence })
    }

    /// Returns `None` if the length does not fit. A truncated length would make the peer parse the rest as packets.
    #[must_use]
    pub fn to_bytes(self) -> Option<[u8; HEADER_LENGTH]> {
        let length = u32::try_from(self.length).ok()?;
        match length.to_le_bytes() {
            [a, b, c, 0] => Some([a, b, c, self.sequence]),
            _ => None,
        }
    }
}

/// Extent of one whole logical payload at the front of a buffer, continuation packets included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Whole {
    /// The total length of the payload's packets, including their headers.
    pub wire_length: usize,
    /// Bytes of the payload alone.
    pub payload_length: usize,
    pub first_sequence: u8,
    pub last_sequence: u8,
}

impl Whole {
    /// Whether this is a single packet, so that its payload is contiguous after the header.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.wire_length == self.payload_length + HEADER_LENGTH
    }
}

/// Finds the logical payload at the front of `buffer`, or `Ok(None)` if it is incomplete. The limit is checked against
/// the announced lengths, so an oversized payload is refused before it is received.
pub fn whole(buffer: &[u8], limit_bytes: usize) -> Result<Option<Whole>, FrameError> {
    let Some(first) = Header::peek(buffer) else {
        return Ok(None);
    };
    let mut end = 0;
    let mut payload_length = 0;
    let mut expected = first.sequence;
    loop {
        let Some(header) = buffer.get(end..).and_then(Header::peek) else {
            return Ok(None);
        };
        if header.sequence != expected {
            return Err(FrameError::OutOfOrder {
                expected,
                got: header.sequence,
            });
        }
        payload_length += header.length;
        if payload_length > limit_bytes {
            return Err(FrameError::TooLong { limit_bytes });
        }
        end += HEADER_LENGTH + header.length;
        if header.length < PAYLOAD_LENGTH_MAX {
            if buffer.len() < end {
                return Ok(None);
            }
            return Ok(Some(Whole {
                wire_length: end,
                payload_length,
                first_sequence: first.sequence,
                last_sequence: expected,
            }));
        }
        expected = expected.wrapping_add(1);
    }
}

/// How many more bytes are needed to complete the first packet in `buffer`, or its header if that is incomplete.
#[must_use]
pub fn missing(buffer: &[u8]) -> usize {
    let wanted = Header::peek(buffer).map_or(HEADER_LENGTH, |header| HEADER_LENGTH + header.length);
    wanted.saturating_sub(buffer.len())
}

/// Copies the payload out of `wire`, which holds exactly the packets of one logical payload.
#[must_use]
pub fn join_payload(wire: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(wire.len());
    let mut rest = wire;
    while let Some(header) = Header::peek(rest) {
        let end = (HEADER_LENGTH + header.length).min(rest.len());
        payload.extend_from_slice(&rest[HEADER_LENGTH..end]);
        rest = &rest[end..];
    }
    payload
}

/// Inserts `bytes` at this offset of the single packet in `wire`. Returns false, unchanged, if it would no longer fit.
pub fn insert(wire: &mut Vec<u8>, at: usize, bytes: &[u8]) -> bool {
    let length = (wire.len() + bytes.len()).saturating_sub(HEADER_LENGTH);
    let header = Header::peek(wire).filter(|_| length < PAYLOAD_LENGTH_MAX);
    let Some(header) = header.and_then(|header| Header { length, ..header }.to_bytes()) else {
        return false;
    };
    wire.splice(at..at, bytes.iter().copied());
    wire[..HEADER_LENGTH].copy_from_slice(&header);
    true
}

/// Appends `payload` as packets beginning at `sequence`; returns the sequence id that follows.
pub fn put_packet(out: &mut Vec<u8>, mut sequence: u8, payload: &[u8]) -> u8 {
    let mut rest = payload;
    loop {
        let (head, tail) = rest.split_at(rest.len().min(PAYLOAD_LENGTH_MAX));
        let [a, b, c, _] = (head.len() as u32).to_le_bytes();
        out.extend_from_slice(&[a, b, c, sequence]);
        out.extend_from_slice(head);
        sequence = sequence.wrapping_add(1);
        if head.len() < PAYLOAD_LENGTH_MAX {
            return sequence;
        }
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(length: usize, packets: usize) {
        let payload: Vec<u8> = (0..length).map(|index| index as u8).collect();
        let mut wire = Vec::new();
        let next = put_packet(&mut wire, 254, &payload);
        assert_eq!(next, 254u8.wrapping_add(packets as u8));
        let found = whole(&wire, usize::MAX).unwrap().unwrap();
        assert_eq!(found.wire_length, wire.len());
        assert_eq!(found.payload_length, length);
        assert_eq!(found.is_single(), packets == 1);
        assert_eq!(join_payload(&wire), payload);
        assert_eq!(whole(&wire[..wire.len() - 1], usize::MAX), Ok(None));
    }

    #[test]
    fn a_payload_is_split_into_packets_at_the_16_mib_boundary() {
        for (length, packets) in [
            (0, 1),
            (1, 1),
            (PAYLOAD_LENGTH_MAX - 1, 1),
            (PAYLOAD_LENGTH_MAX, 2),
            (PAYLOAD_LENGTH_MAX + 1, 2),
            (2 * PAYLOAD_LENGTH_MAX, 3),
        ] {
            round_trip(length, packets);
        }
    }

    #[test]
    fn an_oversized_packet_is_refused_from_its_header_alone() {
        let header = Header {
            length: 1000,
            sequence: 0,
        };
        let header = header.to_bytes().unwrap();
        assert_eq!(
            whole(&header, 999),
            Err(FrameError::TooLong { limit_bytes: 999 })
        );
        assert_eq!(whole(&header, 1000), Ok(None));
    }

    #[test]
    fn inserting_bytes_into_a_packet_succeeds_only_if_the_result_fits_in_one_packet() {
        for (length, more, fits) in [
            (0, 3, true),
            (PAYLOAD_LENGTH_MAX - 4, 3, true),
            (PAYLOAD_LENGTH_MAX - 3, 3, false),
            (PAYLOAD_LENGTH_MAX - 1, 3, false),
            (10, PAYLOAD_LENGTH_MAX, false),
        ] {
            let mut wire = Vec::new();
            put_packet(&mut wire, 7, &vec![b'a'; length]);
            let before = wire.clone();
            let is_in = insert(&mut wire, HEADER_LENGTH + length / 2, &vec![b'b'; more]);
            assert_eq!(is_in, fits, "{length} {more}");
            assert!(is_in || wire == before);
            let found = whole(&wire, usize::MAX).unwrap().unwrap();
            let expected = length + if fits { more } else { 0 };
            assert_eq!((found.payload_length, found.first_sequence), (expected, 7));
            assert!(found.is_single() && found.wire_length == wire.len());
        }
        for length in [PAYLOAD_LENGTH_MAX + 1, 1 << 24, 1 << 32, usize::MAX] {
            let sequence = 0;
            assert_eq!(Header { length, sequence }.to_bytes(), None);
        }
    }

    #[test]
    fn the_number_of_bytes_missing_from_an_incomplete_packet_is_computed() {
        for (buffer, expected) in [
            (&b""[..], 4),
            (b"\x02", 3),
            (b"\x02\0\0\0", 2),
            (b"\x02\0\0\0ab", 0),
            (b"\x02\0\0\0abc", 0),
        ] {
            assert_eq!(missing(buffer), expected, "{buffer:?}");
        }
    }

    #[test]
    fn a_continuation_packet_with_a_wrong_sequence_id_is_refused() {
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, &vec![7; PAYLOAD_LENGTH_MAX]);
        let last = wire.len() - 1;
        wire[last] = 5;
        assert_eq!(
            whole(&wire, usize::MAX),
            Err(FrameError::OutOfOrder {
                expected: 1,
                got: 5
            })
        );
    }
}
