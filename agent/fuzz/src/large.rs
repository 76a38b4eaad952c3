//! Checks packets of 16 MiB and their continuations. Only headers and first bytes are written; the rest stays zero and
//! is never touched.

use vt_wire::packet::{HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX, whole};
use vt_wire::upload::UploadScanner;

use crate::answers::{ANSWERS, pieces_do_not_matter};
use crate::choices::Choices;

/// The most packets in a generated input.
const PACKETS_MAX: usize = 6;

/// Generates packets from the input, and checks them as a response, as one payload, and as a client's file upload.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let answer = choices.of(&ANSWERS);
    let capabilities = choices.capabilities();
    let sequence = choices.byte();
    let shift = isize::from(choices.byte().cast_signed() % 8);
    let packets = Packets::new(&mut choices, sequence);
    let ends = packets.ends_near(shift);
    let mut wire = packets.wire();
    pieces_do_not_matter(answer, capabilities, sequence, &wire, ends.iter().copied());
    packets.payload_is_found(&mut wire, sequence);
    packets.file_is_followed(wire, sequence.wrapping_add(100), &ends);
}

/// Generated packets, each as its offset, its length and its first byte.
struct Packets {
    list: Vec<(usize, usize, u8)>,
    length: usize,
    sequence: u8,
}

impl Packets {
    fn new(choices: &mut Choices<'_>, sequence: u8) -> Self {
        let (mut list, mut start) = (Vec::new(), 0);
        while list.len() < PACKETS_MAX && !choices.is_empty() {
            let byte = choices.byte();
            let length = match byte % 4 {
                0 => PAYLOAD_LENGTH_MAX,
                1 => PAYLOAD_LENGTH_MAX - 1 - usize::from(byte / 4),
                _ => usize::from(byte / 4),
            };
            list.push((start, length, choices.byte()));
            start += HEADER_LENGTH + length;
        }
        Self {
            list,
            length: start,
            sequence,
        }
    }

    fn wire(&self) -> Vec<u8> {
        let mut wire = vec![0; self.length];
        let mut sequence = self.sequence;
        for (start, length, first) in self.list.iter().copied() {
            let Some(header) = Header { length, sequence }.to_bytes() else {
                panic!("no packet has {length} bytes")
            };
            wire[start..start + HEADER_LENGTH].copy_from_slice(&header);
            if length > 0 {
                wire[start + HEADER_LENGTH] = first;
            }
            sequence = sequence.wrapping_add(1);
        }
        wire
    }

    /// Offsets at which to split the input: near the end and near the middle of each packet.
    fn ends_near(&self, shift: isize) -> Vec<usize> {
        let mut ends: Vec<_> = self
            .list
            .iter()
            .flat_map(|(start, length, _)| [start + length / 2, start + HEADER_LENGTH + length])
            .map(|end| end.saturating_add_signed(shift).min(self.length))
            .chain([self.length])
            .collect();
        ends.sort_unstable();
        ends
    }

    fn payload_is_found(&self, wire: &mut [u8], sequence: u8) {
        let is_last = |(_, length, _): &(usize, usize, u8)| *length < PAYLOAD_LENGTH_MAX;
        let Some(last) = self.list.iter().position(is_last) else {
            assert_eq!(whole(wire, usize::MAX), Ok(None));
            return;
        };
        let (start, length, _) = self.list[last];
        let payload_length = last * PAYLOAD_LENGTH_MAX + length;
        let Ok(Some(found)) = whole(wire, payload_length) else {
            panic!("a payload of {payload_length} bytes is not found")
        };
        assert_eq!(found.wire_length, start + HEADER_LENGTH + length);
        assert_eq!(found.payload_length, payload_length);
        assert_eq!(found.first_sequence, sequence);
        assert_eq!(found.last_sequence, sequence.wrapping_add(last as u8));
        assert_eq!(found.is_single(), last == 0);
        assert_eq!(
            whole(&wire[..found.wire_length - 1], payload_length),
            Ok(None)
        );
        if let Some(limit_bytes) = payload_length.checked_sub(1) {
            assert!(whole(wire, limit_bytes).is_err(), "longer than its limit");
        }
        if last > 0 {
            wire[start + HEADER_LENGTH - 1] ^= 1;
            assert!(whole(wire, payload_length).is_err(), "out of order");
            wire[start + HEADER_LENGTH - 1] ^= 1;
        }
    }

    fn file_is_followed(&self, mut wire: Vec<u8>, sequence: u8, ends: &[usize]) {
        let mut scanner = UploadScanner::new(sequence);
        let mut consumed = 0;
        for end in ends.iter().copied() {
            if end > consumed {
                consumed += scanner.feed(&mut wire[consumed..end]);
            }
        }
        let mut expected = (0, false, sequence);
        let mut is_continued = false;
        for (start, length, _) in self.list.iter().copied() {
            assert_eq!(
                wire[start + HEADER_LENGTH - 1],
                expected.2,
                "wrong sequence id"
            );
            expected = (
                start + HEADER_LENGTH + length,
                length == 0 && !is_continued,
                expected.2.wrapping_add(1),
            );
            is_continued = length == PAYLOAD_LENGTH_MAX;
            if expected.1 {
                break;
            }
        }
        assert_eq!(
            (consumed, scanner.is_done(), scanner.reply_sequence()),
            expected
        );
    }
}
