//! Recognises the events of XA transactions, and builds the events that turn one into a plain transaction.

use super::edit::{FLAG_ARTIFICIAL, LENGTH_OFFSET, content, event, finished};
use super::stream::length_field;
use super::{EVENT_HEADER_LENGTH, EventHeader, EventType};
use crate::Malformed;
use crate::reader::put_lenenc;

const IGNORABLE: u8 = 28;
const FLAG_IGNORABLE: u8 = 0x80;

/// An XA statement as a server logs it, with its XID, such as `X'61',X'',1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum XaStatement<'a> {
    Start(&'a [u8]),
    End,
    Commit(&'a [u8]),
    Rollback(&'a [u8]),
}

impl<'a> XaStatement<'a> {
    #[must_use]
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        let rest = text.strip_prefix(b"XA ")?;
        let (verb, name) = rest.split_at(rest.iter().position(|it| *it == b' ')?);
        match (verb, &name[1..]) {
            (b"START", name) => Some(Self::Start(name)),
            (b"END", _) => Some(Self::End),
            (b"COMMIT", name) => Some(Self::Commit(name)),
            (b"ROLLBACK", name) => Some(Self::Rollback(name)),
            _ => None,
        }
    }
}

/// Builds the XID event that commits an InnoDB transaction.
#[must_use]
pub fn commit_event(like: &[u8], has_checksum: bool) -> Vec<u8> {
    event(like, (EventType::XID.0, 0), &[0; 8], has_checksum)
}

/// Builds an ignorable event with the same length as `original`.
#[must_use]
pub fn blanked(original: &[u8], has_checksum: bool) -> Vec<u8> {
    let length = content(original, has_checksum)
        .len()
        .saturating_sub(EVENT_HEADER_LENGTH);
    event(
        original,
        (IGNORABLE, FLAG_IGNORABLE),
        &vec![0; length],
        has_checksum,
    )
}

/// Builds a ROTATE event to the file and position in a heartbeat. Returns `None` for the newer heartbeat format.
#[must_use]
pub fn rotation_at(heartbeat: &[u8], has_checksum: bool) -> Option<Vec<u8>> {
    let header = EventHeader::parse(heartbeat)
        .ok()
        .filter(|it| it.kind == EventType::HEARTBEAT)?;
    let file = content(heartbeat, has_checksum).get(EVENT_HEADER_LENGTH..)?;
    let body = [&u64::from(header.next_position).to_le_bytes()[..], file].concat();
    let like = [&heartbeat[..LENGTH_OFFSET + 4], &[0; 4]].concat();
    Some(event(
        &like,
        (EventType::ROTATE.0, FLAG_ARTIFICIAL),
        &body,
        has_checksum,
    ))
}

/// Rewrites a GTID event for a transaction with `rest_length` bytes after that event. Fails for a tagged GTID.
pub fn with_length(
    gtid: &[u8],
    rest_length: u64,
    has_checksum: bool,
) -> Result<Vec<u8>, Malformed> {
    let field = length_field(gtid)?;
    let start = field.start - usize::from(field.len() > 1);
    let behind = content(gtid, has_checksum).get(field.end..);
    let behind = behind.ok_or(Malformed("GTID event without its checksum"))?;
    // The length includes the length field itself, whose width depends on its value.
    let mut length = gtid.len() as u64;
    loop {
        let mut event = gtid[..start].to_vec();
        put_lenenc(&mut event, length + rest_length);
        let event = finished([&event[..], behind].concat(), has_checksum);
        if event.len() as u64 == length {
            return Ok(event);
        }
        length = event.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::stream::Begin;

    #[test]
    fn a_gtid_event_can_be_rewritten_with_any_transaction_length() {
        let body = [&[0][..], &[1; 16], &[1; 8], &[0; 24], &[200], &[9; 4]].concat();
        for has_checksum in [false, true] {
            let short = event(&[], (EventType::GTID.0, 0), &body, has_checksum);
            let long = with_length(&short, 1 << 30, has_checksum).unwrap();
            let edges = (100..300)
                .chain(65_400..65_540)
                .chain(16_777_100..16_777_220);
            for (rest, original) in edges.flat_map(|it| [(it, &short), (it, &long)]) {
                let changed = with_length(original, rest, has_checksum).unwrap();
                assert_eq!(
                    Begin::parse(&changed).unwrap().length,
                    changed.len() as u64 + rest
                );
                assert!(content(&changed, has_checksum).ends_with(&[9; 4]));
            }
        }
    }

    #[test]
    fn logged_xa_statements_are_recognised() {
        for (text, expected) in [
            (
                "XA START X'61',X'',1",
                Some(XaStatement::Start(b"X'61',X'',1")),
            ),
            ("XA END X'61',X'',1", Some(XaStatement::End)),
            (
                "XA ROLLBACK X'',X'',1",
                Some(XaStatement::Rollback(b"X'',X'',1")),
            ),
            ("XA ", None),
            ("COMMIT", None),
        ] {
            assert_eq!(XaStatement::parse(text.as_bytes()), expected);
        }
    }
}
