//! Parses the binary log stream that a source sends to a replica: where transactions begin and end, and which schemas
//! they change. It never decodes rows.

mod payload;

use std::ops::Range;

pub use self::payload::Payload;
use super::statement::skip_status_variable;
use super::{
    CHECKSUM_LENGTH, EVENT_HEADER_LENGTH, EventHeader, EventType, TransactionId, checksum,
    expect_field, format_has_checksums, parse_gtid, parse_tagged_gtid, variable_signed,
    variable_unsigned,
};
use crate::{Malformed, PayloadReader};

const FLAG_ARTIFICIAL: u16 = 0x20;
/// A flag in the commit timestamp: the original primary's commit timestamp follows.
const ORIGINAL_TIME_FOLLOWS: u64 = 1 << 55;

/// The facts about a transaction that its GTID event contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Begin {
    pub id: TransactionId,
    /// The transaction's logical timestamp, which restarts in each file.
    pub sequence: u64,
    /// The time of the commit on the original primary. It is the same in every server's log.
    pub time_us: u64,
    /// The total length of the transaction's events, including the GTID event.
    pub length: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<'a> {
    Format,
    Heartbeat,
    /// An event outside a transaction that needs no special handling.
    Between,
    Begin(Begin),
    Table {
        schema: &'a [u8],
        table: &'a [u8],
    },
    Statement {
        schemas: Vec<&'a [u8]>,
        text: &'a [u8],
    },
    /// An event inside a transaction that needs no special handling.
    Inside,
}

/// Reads the events of one binary log stream in order, and verifies the checksums of those in transactions.
#[derive(Debug, Default)]
pub struct StreamReader {
    has_checksums: bool,
    remaining: u64,
}

impl StreamReader {
    /// Whether the current transaction is still incomplete.
    #[must_use]
    pub fn is_inside(&self) -> bool {
        self.remaining > 0
    }

    /// Whether the events after the last format description end with a checksum.
    #[must_use]
    pub fn has_checksums(&self) -> bool {
        self.has_checksums
    }

    pub fn take<'a>(&mut self, event: &'a [u8]) -> Result<Event<'a>, Malformed> {
        let header = EventHeader::parse(event)?;
        let found = match (header.kind, self.is_inside()) {
            _ if header.length as usize != event.len() => {
                return Err(Malformed(
                    "event whose length differs from the length in its header",
                ));
            }
            (EventType::HEARTBEAT | EventType::HEARTBEAT_V2, _) => return Ok(Event::Heartbeat),
            (EventType::ANONYMOUS_GTID, _) => return Err(Malformed("transaction without a GTID")),
            (EventType::FORMAT_DESCRIPTION, false) => {
                self.has_checksums = format_has_checksums(event)?;
                return Ok(Event::Format);
            }
            (EventType::GTID | EventType::GTID_TAGGED, false) => {
                self.body(event)?;
                let begin = Begin::parse(event)?;
                self.remaining = begin.length;
                Event::Begin(begin)
            }
            (EventType::ROTATE | EventType::STOP | EventType::PREVIOUS_GTIDS, false) => {
                return Ok(Event::Between);
            }
            (_, false) => return Err(Malformed("event outside a transaction")),
            (
                EventType::GTID
                | EventType::GTID_TAGGED
                | EventType::FORMAT_DESCRIPTION
                | EventType::ROTATE,
                true,
            ) => {
                return Err(Malformed("transaction shorter than its declared length"));
            }
            (EventType::QUERY, true) => statement(self.body(event)?)?,
            (EventType::TABLE_MAP, true) => {
                self.body(event)?;
                let (schema, table) = table_of(event)?;
                Event::Table { schema, table }
            }
            (_, true) => self.body(event).map(|_| Event::Inside)?,
        };
        self.remaining = self
            .remaining
            .checked_sub(event.len() as u64)
            .ok_or(Malformed("transaction longer than its declared length"))?;
        Ok(found)
    }

    fn body<'a>(&self, event: &'a [u8]) -> Result<PayloadReader<'a>, Malformed> {
        let mut reader = PayloadReader::new(match event.split_last_chunk::<CHECKSUM_LENGTH>() {
            _ if !self.has_checksums => event,
            Some((content, sum)) if crc32fast::hash(content) == u32::from_le_bytes(*sum) => content,
            _ => return Err(Malformed("event with a wrong checksum")),
        });
        reader.take(EVENT_HEADER_LENGTH)?;
        Ok(reader)
    }
}

impl Begin {
    /// Reads the GTID event at the start of `events`.
    pub fn parse(events: &[u8]) -> Result<Self, Malformed> {
        let reader = &mut PayloadReader::new(events);
        let begin = match EventHeader::parse(reader.take(EVENT_HEADER_LENGTH)?)?.kind {
            EventType::GTID => {
                let id = parse_gtid(reader)?;
                reader.take(1 + 8)?;
                let (sequence, mut time_us) = (reader.u64()?, commit_time(reader)?);
                if time_us & ORIGINAL_TIME_FOLLOWS != 0 {
                    time_us = commit_time(reader)?;
                }
                Self {
                    id,
                    sequence,
                    time_us,
                    length: reader.lenenc()?,
                }
            }
            EventType::GTID_TAGGED => Self::parse_tagged(reader)?,
            _ => return Err(Malformed("transaction that does not begin with its GTID")),
        };
        (1..u64::MAX)
            .contains(&begin.id.gno)
            .then_some(begin)
            .ok_or(Malformed("transaction number out of range"))
    }

    fn parse_tagged(reader: &mut PayloadReader<'_>) -> Result<Self, Malformed> {
        let id = parse_tagged_gtid(reader)?;
        expect_field(reader, 4)?;
        variable_signed(reader)?;
        expect_field(reader, 5)?;
        let (sequence, mut time_us) = (variable_signed(reader)?.cast_unsigned(), 0);
        loop {
            match (variable_unsigned(reader)?, variable_unsigned(reader)?) {
                // This server's commit time, followed by the original primary's if that differs.
                (6 | 7, value) => time_us = value,
                (8, length) => {
                    return Ok(Self {
                        id,
                        sequence,
                        time_us,
                        length,
                    });
                }
                _ => return Err(Malformed("field of a tagged GTID is missing")),
            }
        }
    }
}

fn commit_time(reader: &mut PayloadReader<'_>) -> Result<u64, Malformed> {
    let mut bytes = [0; 8];
    bytes[..7].copy_from_slice(reader.take(7)?);
    Ok(u64::from_le_bytes(bytes))
}

/// The schema and the table that a table map names.
pub fn table_of(map: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    let mut reader = PayloadReader::new(map);
    reader.take(EVENT_HEADER_LENGTH + 8)?;
    let schema = reader.lenenc_bytes()?;
    reader.u8()?;
    Ok((schema, reader.lenenc_bytes()?))
}

fn statement(mut reader: PayloadReader<'_>) -> Result<Event<'_>, Malformed> {
    reader.take(8)?;
    let (schema_length, _error, status_length) = (reader.u8()?, reader.u16()?, reader.u16()?);
    let status = PayloadReader::new(reader.take(status_length.into())?);
    let current = reader.take(schema_length.into())?;
    reader.u8()?;
    Ok(Event::Statement {
        schemas: changed_schemas(status).unwrap_or_else(|_| vec![current]),
        text: reader.rest(),
    })
}

/// Reads status variable 12, the changed schemas.
fn changed_schemas(mut status: PayloadReader<'_>) -> Result<Vec<&[u8]>, Malformed> {
    loop {
        match status.u8()? {
            12 => return (0..status.u8()?).map(|_| status.nul_bytes()).collect(),
            code => skip_status_variable(code, &mut status)?,
        }
    }
}

/// Builds the ROTATE event that announces a file. `format` is the last format description sent, or empty at first.
#[must_use]
pub fn rotation(server_id: u32, file: &str, format: &[u8]) -> Vec<u8> {
    let has_checksum = format_has_checksums(format).unwrap_or(true);
    let length = EVENT_HEADER_LENGTH + 8 + file.len() + usize::from(has_checksum) * CHECKSUM_LENGTH;
    let mut event = vec![0, 0, 0, 0, EventType::ROTATE.0];
    event.extend([server_id, length as u32, 0].map(u32::to_le_bytes).concat());
    event.extend(FLAG_ARTIFICIAL.to_le_bytes());
    event.extend(4_u64.to_le_bytes());
    event.extend(file.as_bytes());
    if has_checksum {
        event.extend(checksum(&event).to_le_bytes());
    }
    event
}

/// Removes a transaction's table maps and row events, and updates its length. `None` unless it has an untagged GTID.
#[must_use]
pub fn without_rows(events: &[&[u8]], has_checksums: bool) -> Option<Vec<Vec<u8>>> {
    let is_kept = |event: &&&[u8]| EventHeader::parse(event).is_ok_and(|it| !it.kind.is_of_rows());
    let mut kept: Vec<Vec<u8>> = events
        .iter()
        .filter(is_kept)
        .map(|it| it.to_vec())
        .collect();
    let length = kept.iter().map(Vec::len).sum::<usize>() as u64;
    let gtid = kept.first_mut()?;
    let field = length_field(gtid).ok()?;
    // The new transaction length is smaller and fits the existing field, so the GTID event keeps its size.
    let width = field.len();
    gtid.get_mut(field)?
        .copy_from_slice(length.to_le_bytes().get(..width)?);
    if has_checksums {
        let (content, sum) = gtid.split_last_chunk_mut::<CHECKSUM_LENGTH>()?;
        *sum = checksum(content).to_le_bytes();
    }
    Some(kept)
}

/// The byte range of the transaction length in an untagged GTID event, excluding the byte that gives its width.
pub(super) fn length_field(event: &[u8]) -> Result<Range<usize>, Malformed> {
    let reader = &mut PayloadReader::new(event);
    if EventHeader::parse(reader.take(EVENT_HEADER_LENGTH)?)?.kind != EventType::GTID {
        return Err(Malformed("transaction without an untagged GTID"));
    }
    parse_gtid(reader)?;
    reader.take(1 + 8 + 8)?;
    if commit_time(reader)? & ORIGINAL_TIME_FOLLOWS != 0 {
        commit_time(reader)?;
    }
    let start = event.len() - reader.rest().len();
    reader.lenenc()?;
    let end = event.len() - reader.rest().len();
    Ok(start + usize::from(end - start > 1)..end)
}

/// Removes the checksum from an event, for a reader that expects none.
#[must_use]
pub fn without_checksum(event: &[u8]) -> Vec<u8> {
    const LENGTH_OFFSET: usize = 9;
    let mut event = event[..event.len().saturating_sub(CHECKSUM_LENGTH)].to_vec();
    let length = (event.len() as u32).to_le_bytes();
    if let Some(field) = event.get_mut(LENGTH_OFFSET..LENGTH_OFFSET + length.len()) {
        field.copy_from_slice(&length);
    }
    event
}
