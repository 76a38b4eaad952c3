//! Checks compressed connections: a frame is rejected or decompresses to its declared length, and compressed data
//! decompresses to the original.

use vt_wire::Capabilities;
use vt_wire::compression::{Algorithm, Compression, FRAME_HEADER_LENGTH};
use vt_wire::packet::HEADER_LENGTH;

use crate::choices::{Choices, Cuts};
/// Inputs are repeated up to this length, so that some of them take several frames.
const PLAIN_LENGTH_MAX: usize = 150_000;

/// Decodes arbitrary bytes as frames. Also compresses them as packets, and then damages some of the frames.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let capabilities = choices.of(&[Capabilities::COMPRESS, Capabilities::ZSTD_COMPRESSION]);
    let level = choices.of(&[3, 1, 9]);
    let Some(algorithm) = Algorithm::agreed(capabilities, level) else {
        panic!("no algorithm of {capabilities:?}")
    };
    let read_sequence = choices.byte();
    let damage = (usize::from(choices.u16()), choices.byte());
    let times: usize = choices.of(&[1, 2, 300]);
    let cuts = choices.cuts();
    let bytes = choices.rest();
    let times = times.min(PLAIN_LENGTH_MAX / bytes.len().max(1)).max(1);
    let cuts = cuts.times(times);

    unpack_anything(algorithm, bytes);
    let plain = bytes.repeat(times);
    let mut wire = round_trip(algorithm, &plain, cuts);
    numbers(algorithm, &plain, cuts, read_sequence);
    let (place, value) = damage;
    if !wire.is_empty() {
        let place = place % wire.len();
        wire[place] ^= value;
        unpack_anything(algorithm, &wire);
    }
}

/// Checks that arbitrary frames never decompress to more than their declared length.
fn unpack_anything(algorithm: Algorithm, mut wire: &[u8]) {
    let mut reader = Compression::new(algorithm);
    let mut out = Vec::new();
    loop {
        let before = out.len();
        let Some(announced) = announced(wire) else {
            assert_eq!(reader.decode(wire, &mut out), Ok(None));
            return;
        };
        match reader.decode(wire, &mut out) {
            Ok(None) => {
                assert_eq!(out.len(), before, "half a frame is unpacked");
                return;
            }
            Ok(Some(length)) => {
                assert_eq!(out.len() - before, announced);
                wire = &wire[length..];
            }
            Err(_) => {
                assert!(out.len() - before <= announced + 1, "more than announced");
                return;
            }
        }
    }
}

/// The declared uncompressed length of the first frame.
fn announced(wire: &[u8]) -> Option<usize> {
    let [a, b, c, _, d, e, f] = *wire.first_chunk::<FRAME_HEADER_LENGTH>()?;
    let packed = u32::from_le_bytes([a, b, c, 0]) as usize;
    match u32::from_le_bytes([d, e, f, 0]) as usize {
        0 => Some(packed),
        unpacked => Some(unpacked),
    }
}

/// Compresses in pieces, checks that decompressing in pieces restores the input, and returns the frames.
fn round_trip(algorithm: Algorithm, plain: &[u8], cuts: Cuts) -> Vec<u8> {
    let mut writer = Compression::new(algorithm);
    let mut wire = Vec::new();
    for piece in cuts.pieces(plain) {
        writer.encode(piece, &mut wire);
    }
    let mut reader = Compression::new(algorithm);
    let (mut out, mut at) = (Vec::new(), 0);
    for end in cuts.ends(wire.len()) {
        while let Some(length) = decode(&mut reader, &wire[at..end], &mut out) {
            at += length;
        }
    }
    assert_eq!(at, wire.len());
    assert!(out == plain, "the decompressed data differs from the input");
    wire
}

fn decode(reader: &mut Compression, wire: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    match reader.decode(wire, out) {
        Ok(length) => length,
        Err(error) => panic!("our own frame is refused: {error}"),
    }
}

/// Checks that compressing changes only the packets' sequence numbers, which continue from the last frame read.
fn numbers(algorithm: Algorithm, plain: &[u8], cuts: Cuts, read_sequence: u8) {
    let mut writer = Compression::new(algorithm);
    let question = [0, 0, 0, read_sequence, 0, 0, 0];
    assert_eq!(
        decode(&mut writer, &question, &mut Vec::new()),
        Some(question.len())
    );
    writer.begin_answer();
    let first = read_sequence.wrapping_add(1);
    let mut wire = Vec::new();
    for piece in cuts.pieces(plain) {
        writer.encode_packets(piece, &mut wire);
    }
    let (mut expected, ends_at_packet) = numbered(plain, first);
    let frames = frames(&wire, first);
    if ends_at_packet {
        writer.end_result();
        writer.encode_packets(&[1, 0, 0, 0, 7], &mut wire);
        expected.extend_from_slice(&[1, 0, 0, first.wrapping_add(frames), 7]);
    }
    let mut reader = Compression::new(algorithm);
    let (mut out, mut at) = (Vec::new(), 0);
    while let Some(length) = decode(&mut reader, &wire[at..], &mut out) {
        at += length;
    }
    assert!(out == expected, "packets have the wrong sequence ids");
}

/// Renumbers the packets consecutively. Also returns whether the last packet is complete.
fn numbered(plain: &[u8], mut sequence: u8) -> (Vec<u8>, bool) {
    let mut out = plain.to_vec();
    let mut at = 0;
    while let Some([a, b, c, place]) = out.get_mut(at..).and_then(|rest| rest.first_chunk_mut()) {
        *place = sequence;
        sequence = sequence.wrapping_add(1);
        at += HEADER_LENGTH + u32::from_le_bytes([*a, *b, *c, 0]) as usize;
    }
    (out, at == plain.len())
}

/// Counts the frames, and checks that their sequence ids are consecutive from `sequence`.
fn frames(wire: &[u8], mut sequence: u8) -> u8 {
    let (mut at, mut count) = (0, 0u8);
    while let Some([a, b, c, id]) = wire.get(at..).and_then(|rest| rest.first_chunk()) {
        assert_eq!(*id, sequence);
        sequence = sequence.wrapping_add(1);
        count = count.wrapping_add(1);
        at += FRAME_HEADER_LENGTH + u32::from_le_bytes([*a, *b, *c, 0]) as usize;
    }
    count
}
