//! Compressed connections: packets are carried in frames whose boundaries are independent of packet boundaries.
//!
//! A frame has a seven-byte header: its length, its own sequence id, and the uncompressed length, which is zero if the
//! content is not compressed. After a server flushes its output, its packet sequence ids continue from the frame
//! sequence id. Clients do the same, and some of them require it.

use std::io::{Read, Write};

use crate::packet::HEADER_LENGTH;
use crate::{Capabilities, Malformed};

pub const FRAME_HEADER_LENGTH: usize = 7;
/// The most data that is compressed into one frame. More would only keep the reader waiting.
const PIECE_LENGTH_MAX: usize = 64 << 10;
/// Shorter data is sent uncompressed, as MySQL does.
const PACKED_LENGTH_MIN: usize = 50;
/// The zstd levels that a client may request. Any other level is replaced by the default.
const ZSTD_LEVELS: std::ops::RangeInclusive<u8> = 1..=22;
const ZSTD_LEVEL_DEFAULT: u8 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    Zlib,
    Zstd { level: u8 },
}

impl Algorithm {
    /// The algorithm that both sides agreed on. zlib wins if they agreed on both.
    #[must_use]
    pub fn agreed(capabilities: Capabilities, zstd_level: u8) -> Option<Self> {
        if capabilities.contains(Capabilities::COMPRESS) {
            return Some(Self::Zlib);
        }
        let level = if ZSTD_LEVELS.contains(&zstd_level) {
            zstd_level
        } else {
            ZSTD_LEVEL_DEFAULT
        };
        capabilities
            .contains(Capabilities::ZSTD_COMPRESSION)
            .then_some(Self::Zstd { level })
    }

    fn pack(self, piece: &[u8]) -> std::io::Result<Vec<u8>> {
        match self {
            Self::Zlib => {
                let mut encoder =
                    flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(piece)?;
                encoder.finish()
            }
            Self::Zstd { level } => zstd::bulk::compress(piece, i32::from(level)),
        }
    }

    fn unpack(self, body: &[u8], length: usize, out: &mut Vec<u8>) -> std::io::Result<()> {
        match self {
            Self::Zlib => flate2::read::ZlibDecoder::new(body)
                .take(length as u64 + 1)
                .read_to_end(out)
                .map(drop),
            Self::Zstd { .. } => {
                out.extend_from_slice(&zstd::bulk::decompress(body, length)?);
                Ok(())
            }
        }
    }
}

struct Frame<'a> {
    sequence: u8,
    /// The uncompressed length, or zero if the body is not compressed.
    unpacked_length: usize,
    body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses the frame at the front of `wire`, if it is complete.
    fn whole(wire: &'a [u8]) -> Option<Self> {
        let (header, rest) = wire.split_first_chunk::<FRAME_HEADER_LENGTH>()?;
        let [a, b, c, sequence, d, e, f] = *header;
        let length = u32::from_le_bytes([a, b, c, 0]) as usize;
        Some(Self {
            sequence,
            unpacked_length: u32::from_le_bytes([d, e, f, 0]) as usize,
            body: rest.get(..length)?,
        })
    }
}

/// The uncompressed length of the first frame in `wire`, which may far exceed its size. `None` if it is incomplete.
#[must_use]
pub fn plain_length(wire: &[u8]) -> Option<usize> {
    let frame = Frame::whole(wire)?;
    Some(match frame.unpacked_length {
        0 => frame.body.len(),
        length => length,
    })
}

/// One side of a compressed connection.
#[derive(Debug, Clone)]
pub struct Compression {
    algorithm: Algorithm,
    /// Sequence id of the next frame that is written.
    sequence: u8,
    /// The sequence id after that of the last frame read.
    read: u8,
    numbers: Numbers,
}

impl Compression {
    #[must_use]
    pub fn new(algorithm: Algorithm) -> Self {
        Self {
            algorithm,
            sequence: 0,
            read: 0,
            numbers: Numbers::default(),
        }
    }

    /// Decompresses the first frame in `wire` and appends it to `out`. Returns the frame length, or `None` if partial.
    pub fn decode(&mut self, wire: &[u8], out: &mut Vec<u8>) -> Result<Option<usize>, Malformed> {
        let Some(Frame {
            sequence,
            unpacked_length,
            body,
        }) = Frame::whole(wire)
        else {
            return Ok(None);
        };
        if unpacked_length == 0 {
            out.extend_from_slice(body);
        } else {
            let before = out.len();
            let unpacked = self.algorithm.unpack(body, unpacked_length, out);
            if unpacked.is_err() || out.len() - before != unpacked_length {
                return Err(Malformed("a compressed frame that cannot be decompressed"));
            }
        }
        self.read = sequence.wrapping_add(1);
        Ok(Some(FRAME_HEADER_LENGTH + body.len()))
    }

    /// Starts a response: frame and packet sequence ids continue from the last frame that was read.
    pub fn begin_answer(&mut self) {
        self.sequence = self.read;
        self.numbers.next = self.sequence;
    }

    /// Ends one result of a multi-result response. The next packet takes its sequence id from the frame counter.
    pub fn end_result(&mut self) {
        self.numbers.next = self.sequence;
    }

    /// Renumbers packets and appends them to `out` as frames. The input may be split at any byte.
    pub fn encode_packets(&mut self, packets: &[u8], out: &mut Vec<u8>) {
        let mut packets = packets.to_vec();
        self.numbers.apply(&mut packets);
        self.encode(&packets, out);
    }

    /// Compresses `plain` and appends the frames to `out`.
    pub fn encode(&mut self, plain: &[u8], out: &mut Vec<u8>) {
        for piece in plain.chunks(PIECE_LENGTH_MAX) {
            let packed = if piece.len() >= PACKED_LENGTH_MIN {
                // Compressing into memory should not fail. If it does, the piece is sent uncompressed.
                self.algorithm.pack(piece).ok()
            } else {
                None
            };
            match packed.filter(|packed| packed.len() < piece.len()) {
                Some(packed) => self.put_frame(&packed, piece.len(), out),
                None => self.put_frame(piece, 0, out),
            }
        }
    }

    fn put_frame(&mut self, body: &[u8], unpacked_length: usize, out: &mut Vec<u8>) {
        let [a, b, c, _] = (body.len() as u32).to_le_bytes();
        let [d, e, f, _] = (unpacked_length as u32).to_le_bytes();
        out.extend_from_slice(&[a, b, c, self.sequence, d, e, f]);
        out.extend_from_slice(body);
        self.sequence = self.sequence.wrapping_add(1);
    }
}

/// Rewrites the sequence ids of packets that may arrive split at any byte.
#[derive(Debug, Clone, Default)]
struct Numbers {
    next: u8,
    /// The bytes of the current header seen so far, without its sequence id.
    header: [u8; HEADER_LENGTH - 1],
    header_length: usize,
    /// Bytes of the current packet that are still to come.
    remaining: usize,
}

impl Numbers {
    fn apply(&mut self, bytes: &mut [u8]) {
        let mut position = 0;
        while position < bytes.len() {
            if self.remaining > 0 {
                let here = self.remaining.min(bytes.len() - position);
                position += here;
                self.remaining -= here;
            } else if self.header_length < self.header.len() {
                self.header[self.header_length] = bytes[position];
                self.header_length += 1;
                position += 1;
            } else {
                bytes[position] = self.next;
                self.next = self.next.wrapping_add(1);
                position += 1;
                let [a, b, c] = self.header;
                self.remaining = u32::from_le_bytes([a, b, c, 0]) as usize;
                self.header_length = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ALGORITHMS: [Algorithm; 2] = [Algorithm::Zlib, Algorithm::Zstd { level: 3 }];

    fn unpacked(algorithm: Algorithm, mut wire: &[u8]) -> Vec<u8> {
        let mut reader = Compression::new(algorithm);
        let mut out = Vec::new();
        while let Some(length) = reader.decode(wire, &mut out).unwrap() {
            wire = &wire[length..];
        }
        assert_eq!(wire, b"");
        out
    }

    #[test]
    fn the_compression_algorithm_is_chosen_from_the_negotiated_capabilities() {
        let cases = [
            (Capabilities::NONE, 3, None),
            (Capabilities::COMPRESS, 0, Some(Algorithm::Zlib)),
            (
                Capabilities::ZSTD_COMPRESSION,
                7,
                Some(Algorithm::Zstd { level: 7 }),
            ),
            (
                Capabilities::ZSTD_COMPRESSION,
                0,
                Some(Algorithm::Zstd { level: 3 }),
            ),
            (
                Capabilities::COMPRESS | Capabilities::ZSTD_COMPRESSION,
                7,
                Some(Algorithm::Zlib),
            ),
        ];
        for (capabilities, level, expected) in cases {
            assert_eq!(Algorithm::agreed(capabilities, level), expected);
        }
    }

    #[test]
    fn short_data_is_sent_uncompressed_and_long_data_compressed() {
        for algorithm in ALGORITHMS {
            let mut writer = Compression::new(algorithm);
            let mut wire = Vec::new();
            writer.encode(b"\x01\0\0\0\x0e", &mut wire);
            assert_eq!(wire, b"\x05\0\0\0\0\0\0\x01\0\0\0\x0e");
            assert_eq!(plain_length(&wire), Some(5));
            assert_eq!(plain_length(&wire[..wire.len() - 1]), None);
            wire.clear();
            let long = vec![b'x'; 3 * PIECE_LENGTH_MAX + 1];
            writer.encode(&long, &mut wire);
            assert_eq!(plain_length(&wire), Some(PIECE_LENGTH_MAX));
            assert!(wire.len() < 3_000, "{}", wire.len());
            assert_eq!(wire[3], 1, "frames count on");
            assert_eq!(unpacked(algorithm, &wire), long);
        }
    }

    #[test]
    fn a_responses_sequence_ids_continue_from_the_requests() {
        let mut server = Compression::new(Algorithm::Zlib);
        let mut out = Vec::new();
        server
            .decode(b"\x05\0\0\x07\0\0\0\x01\0\0\0\x0e", &mut out)
            .unwrap();
        server.begin_answer();
        let mut wire = Vec::new();
        // Two packets of a result, split into three pieces, with arbitrary sequence ids.
        for piece in [&b"\x01\0"[..], b"\0\x09a\x02\0\0\x0a", b"bc"] {
            server.encode_packets(piece, &mut wire);
        }
        // Receive the client's next command in mid-response: a client may send it before the response has ended.
        server
            .decode(b"\x05\0\0\0\0\0\0\x01\0\0\0\x0e", &mut out)
            .unwrap();
        server.end_result();
        server.encode_packets(b"\x01\0\0\x0bd", &mut wire);
        let frames = [wire[3], wire[3 + 9], wire[3 + 9 + 14], wire[3 + 9 + 14 + 9]];
        assert_eq!(frames, [8, 9, 10, 11]);
        let plain = unpacked(Algorithm::Zlib, &wire);
        assert_eq!(plain, b"\x01\0\0\x08a\x02\0\0\x09bc\x01\0\0\x0bd");
    }

    #[test]
    fn a_frame_with_a_wrong_uncompressed_length_is_refused() {
        for algorithm in ALGORITHMS {
            let mut wire = Vec::new();
            Compression::new(algorithm).encode(&[b'x'; 1000], &mut wire);
            for told in [999u32, 1001] {
                let mut lie = wire.clone();
                lie[4..7].copy_from_slice(&told.to_le_bytes()[..3]);
                let read = Compression::new(algorithm).decode(&lie, &mut Vec::new());
                assert!(read.is_err(), "{algorithm:?} {told}");
            }
        }
    }

    /// Pseudo-random bytes that compress well with an even seed, and hardly at all with an odd one.
    fn noise(seed: u64, length: usize) -> Vec<u8> {
        let mask = if seed.is_multiple_of(2) { 3 } else { 255 };
        let mut state = seed;
        std::iter::repeat_with(|| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 56) as u8 & mask
        })
        .take(length)
        .collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn compressed_data_round_trips(zlib: bool, pieces in proptest::collection::vec((any::<u64>(), 0usize..200_000), 0..3)) {
            let algorithm = ALGORITHMS[usize::from(zlib)];
            let pieces: Vec<Vec<u8>> = pieces.into_iter().map(|(seed, length)| noise(seed, length)).collect();
            let mut writer = Compression::new(algorithm);
            let mut wire = Vec::new();
            for piece in &pieces {
                writer.encode(piece, &mut wire);
            }
            prop_assert_eq!(unpacked(algorithm, &wire), pieces.concat());
        }
    }
}
