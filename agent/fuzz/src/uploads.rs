//! Checks the upload of LOAD DATA LOCAL: packets are renumbered up to the final empty one, however the input is split.

use vt_wire::packet::{HEADER_LENGTH, Header};
use vt_wire::upload::UploadScanner;

use crate::choices::{Choices, Cuts};

/// Scans arbitrary bytes as a file upload, both whole and in pieces.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let sequence = choices.byte();
    let cuts = choices.cuts();
    let bytes = choices.rest();
    let mut at_once = bytes.to_vec();
    let mut scanner = UploadScanner::new(sequence);
    let consumed = scanner.feed(&mut at_once);
    let in_pieces = in_pieces(sequence, bytes, cuts);
    let told = (
        at_once,
        consumed,
        scanner.is_done(),
        scanner.reply_sequence(),
    );
    assert_eq!(
        told, in_pieces,
        "the result depends on how the input is split"
    );
    assert_eq!(told, by_headers(bytes, sequence));
}

type Told = (Vec<u8>, usize, bool, u8);

fn in_pieces(sequence: u8, bytes: &[u8], cuts: Cuts) -> Told {
    let mut scanner = UploadScanner::new(sequence);
    let (mut bytes, mut consumed) = (bytes.to_vec(), 0);
    for end in cuts.ends(bytes.len()) {
        consumed += scanner.feed(&mut bytes[consumed..end]);
    }
    (bytes, consumed, scanner.is_done(), scanner.reply_sequence())
}

/// The expected result, from a simple walk over the packet headers. No input is long enough for a continued packet.
fn by_headers(bytes: &[u8], mut sequence: u8) -> Told {
    let (mut out, mut at) = (bytes.to_vec(), 0);
    while let Some(header) = bytes.get(at..).and_then(Header::peek) {
        out[at + HEADER_LENGTH - 1] = sequence;
        sequence = sequence.wrapping_add(1);
        at += HEADER_LENGTH + header.length;
        if header.length == 0 {
            return (out, at, true, sequence);
        }
    }
    (out, at.min(bytes.len()), false, sequence)
}
