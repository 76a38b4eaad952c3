//! Checks the scanner of server responses: the end that it finds is a packet boundary, and does not depend on how the
//! input is split.

use vt_wire::packet::{HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX};
use vt_wire::prepared::PrepareOk;
use vt_wire::response::{EofPacket, ErrPacket, OkPacket};
use vt_wire::scanner::{Answer, Event, ResponseScanner, Summary};
use vt_wire::{Capabilities, Malformed};

use crate::choices::Choices;

pub(crate) const ANSWERS: [Answer; 6] = [
    Answer::Results,
    Answer::Single,
    Answer::Prepare,
    Answer::Rows,
    Answer::Text,
    Answer::Cursor,
];

/// The scanner's results for one input.
#[derive(Debug, PartialEq)]
struct ScanResult<'a> {
    /// Events, and where their packets end.
    events: Vec<(usize, Event<'a>)>,
    summary: Summary,
    end: Result<End, Malformed>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct End {
    consumed: usize,
    is_done: bool,
    boundary: Option<u8>,
    next_sequence: u8,
}

/// Scans arbitrary bytes as a server response, both whole and in pieces.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let answer = choices.of(&ANSWERS);
    let capabilities = choices.capabilities();
    let behind_file = choices.byte();
    let cuts = choices.cuts();
    let wire = choices.rest();

    let ends = cuts.ends(wire.len());
    pieces_do_not_matter(answer, capabilities, behind_file, wire, ends);
}

/// Checks that scanning a response whole, and in pieces that end at `ends`, gives the same result.
pub(crate) fn pieces_do_not_matter(
    answer: Answer,
    capabilities: Capabilities,
    behind_file: u8,
    wire: &[u8],
    mut ends: impl Iterator<Item = usize>,
) {
    let scanner = ResponseScanner::new(answer, capabilities);
    let follow = |ends: &mut dyn Iterator<Item = usize>| {
        follow(scanner.clone(), wire, ends, capabilities, behind_file)
    };
    let at_once = follow(&mut std::iter::once(wire.len()));
    let in_pieces = follow(&mut ends);
    assert_eq!(
        at_once, in_pieces,
        "the result depends on how the input is split"
    );
    if let Ok(end) = at_once.end {
        ends_like_packets(wire, end, &at_once);
    }
}

fn follow<'a>(
    mut scanner: ResponseScanner,
    wire: &'a [u8],
    ends: &mut dyn Iterator<Item = usize>,
    capabilities: Capabilities,
    behind_file: u8,
) -> ScanResult<'a> {
    let mut events = Vec::new();
    let mut consumed = 0;
    for end in ends {
        loop {
            let step = match scanner.feed(&wire[consumed..end]) {
                Ok(step) => step,
                Err(error) => {
                    let summary = *scanner.summary();
                    let end = Err(error);
                    return ScanResult {
                        events,
                        summary,
                        end,
                    };
                }
            };
            consumed += step.consumed;
            assert!(consumed <= end, "consumed more bytes than the input has");
            assert_eq!(step.done, scanner.is_done());
            let Some(event) = step.event else {
                assert_eq!(step.event_length, 0);
                break;
            };
            says_what_its_packet_says(
                &event,
                &wire[consumed - step.event_length..consumed],
                capabilities,
            );
            events.push((consumed, event));
            match event {
                Event::LocalInfile => scanner.go_on_at(behind_file),
                Event::Err(error) => {
                    assert!(step.done);
                    assert_eq!(scanner.summary().error, Some(error.code));
                }
                _ => {}
            }
            if step.done {
                break;
            }
        }
        if scanner.is_done() {
            let more = scanner
                .feed(&wire[consumed..])
                .map(|step| (step.consumed, step.event));
            assert_eq!(
                more,
                Ok((0, None)),
                "continues after the end of the response"
            );
            break;
        }
    }
    let end = End {
        consumed,
        is_done: scanner.is_done(),
        boundary: scanner.boundary(),
        next_sequence: scanner.next_sequence(),
    };
    ScanResult {
        events,
        summary: *scanner.summary(),
        end: Ok(end),
    }
}

fn says_what_its_packet_says(event: &Event<'_>, packet: &[u8], capabilities: Capabilities) {
    let length = Header::peek(packet).map(|header| HEADER_LENGTH + header.length);
    assert_eq!(
        length,
        Some(packet.len()),
        "not exactly one complete packet"
    );
    let payload = &packet[HEADER_LENGTH..];
    match *event {
        Event::Ok { ok, .. } => assert_eq!(OkPacket::parse(payload, capabilities), Ok(ok)),
        Event::Eof(eof) => assert_eq!(EofPacket::parse(payload), Ok(eof)),
        Event::Err(error) => assert_eq!(ErrPacket::parse(payload), Ok(error)),
        Event::Prepared(prepared) => assert_eq!(PrepareOk::parse(payload), Ok(prepared)),
        Event::LocalInfile => assert_eq!(payload.first(), Some(&0xFB)),
    }
}

/// Checks the scanner's position against a simple walk over the packet headers.
fn ends_like_packets(wire: &[u8], end: End, told: &ScanResult<'_>) {
    let (mut at, mut next_sequence, mut is_continued) = (0, 1, false);
    while at < end.consumed {
        let Some(header) = Header::peek(&wire[at..]) else {
            panic!("half of a header is consumed")
        };
        next_sequence = header.sequence.wrapping_add(1);
        is_continued = header.length == PAYLOAD_LENGTH_MAX;
        at += HEADER_LENGTH + header.length;
    }
    let is_boundary = at == end.consumed && !is_continued;
    assert_eq!(end.boundary.is_some(), is_boundary);
    if end.is_done {
        assert!(is_boundary, "the answer ends inside a packet");
    } else {
        let rest = &wire[end.consumed..];
        let is_whole =
            Header::peek(rest).is_some_and(|header| rest.len() >= HEADER_LENGTH + header.length);
        assert!(!is_whole, "a complete packet was not consumed");
    }
    let has_file = told
        .events
        .iter()
        .any(|(_, event)| matches!(event, Event::LocalInfile));
    if !has_file {
        assert_eq!(end.next_sequence, next_sequence);
        assert!(
            end.boundary
                .is_none_or(|boundary| boundary == next_sequence)
        );
    }
}
