//! Builds events and changed copies of events, with the right length and checksum.

use std::collections::BTreeMap;

use super::{CHECKSUM_LENGTH, EVENT_HEADER_LENGTH, EventHeader, EventType, TYPE_OFFSET, checksum};
use crate::{Malformed, PayloadReader, reader::put_lenenc};

pub(super) const LENGTH_OFFSET: usize = 9;
pub(super) const FLAG_ARTIFICIAL: u8 = 0x20;
const POSITION_OFFSET: usize = 13;
/// The end of the table id, which follows the header in table maps and row events. Two bytes of flags come next.
const TABLE_ID_END: usize = EVENT_HEADER_LENGTH + 6;
const FLAG_ENDS_STATEMENT: u8 = 1;
const FLAG_NO_FOREIGN_KEY_CHECKS: u8 = 2;

/// Sets the length in the header, and appends the checksum.
pub(super) fn finished(mut event: Vec<u8>, has_checksum: bool) -> Vec<u8> {
    let length = event.len() + usize::from(has_checksum) * CHECKSUM_LENGTH;
    event[LENGTH_OFFSET..LENGTH_OFFSET + 4].copy_from_slice(&(length as u32).to_le_bytes());
    if has_checksum {
        event.extend(checksum(&event).to_le_bytes());
    }
    event
}

/// Builds an event with the timestamp, server id and position of the event `like`.
pub(super) fn event(
    like: &[u8],
    (kind, flags): (u8, u8),
    body: &[u8],
    has_checksum: bool,
) -> Vec<u8> {
    let mut event = like[..EVENT_HEADER_LENGTH.min(like.len())].to_vec();
    event.resize(EVENT_HEADER_LENGTH - 2, 0);
    event[TYPE_OFFSET] = kind;
    finished([&event[..], &[flags, 0], body].concat(), has_checksum)
}

pub(super) fn content(event: &[u8], has_checksum: bool) -> &[u8] {
    &event[..event
        .len()
        .saturating_sub(usize::from(has_checksum) * CHECKSUM_LENGTH)]
}

/// Returns a copy of a table map event with another schema and table name.
pub fn with_table(
    map: &[u8],
    (schema, table): (&[u8], &[u8]),
    has_checksum: bool,
) -> Result<Vec<u8>, Malformed> {
    let mut reader = PayloadReader::new(content(map, has_checksum));
    let mut event = reader.take(TABLE_ID_END + 2)?.to_vec();
    for name in [schema, table] {
        reader.lenenc_bytes()?;
        reader.u8()?;
        put_lenenc(&mut event, name.len() as u64);
        event.extend([name, &[0]].concat());
    }
    event.extend(reader.rest());
    Ok(finished(event, has_checksum))
}

/// Whether a row event was written with `foreign_key_checks`, so that a server which applies it runs cascades.
#[must_use]
pub fn checks_foreign_keys(rows: &[u8]) -> bool {
    rows.get(TABLE_ID_END)
        .is_some_and(|it| it & FLAG_NO_FOREIGN_KEY_CHECKS == 0)
}

/// Returns a copy of a row event that a replica applies without `foreign_key_checks`.
#[must_use]
pub fn without_foreign_key_checks(rows: &[u8], has_checksum: bool) -> Vec<u8> {
    let mut rows = content(rows, has_checksum).to_vec();
    if let Some(flags) = rows.get_mut(TABLE_ID_END) {
        *flags |= FLAG_NO_FOREIGN_KEY_CHECKS;
    }
    finished(rows, has_checksum)
}

/// A QUERY event with another current schema and text, and with the same session settings.
pub fn with_statement(
    query: &[u8],
    schema: &str,
    text: &[u8],
    has_checksum: bool,
) -> Result<Vec<u8>, Malformed> {
    let mut reader = PayloadReader::new(content(query, has_checksum));
    let head = reader.take(EVENT_HEADER_LENGTH + 8)?;
    let (_schema_length, error, status_length) = (reader.u8()?, reader.take(2)?, reader.u16()?);
    let status = reader.take(status_length.into())?;
    let lengths = [
        &[schema.len() as u8][..],
        error,
        &status_length.to_le_bytes(),
    ]
    .concat();
    Ok(finished(
        [head, &lengths, status, schema.as_bytes(), &[0], text].concat(),
        has_checksum,
    ))
}

/// Rewrites an event for this file offset. `checksums` says whether the input has one, and whether the output gets one.
pub fn at_offset(event: &[u8], offset: u32, checksums: (bool, bool)) -> Result<Vec<u8>, Malformed> {
    let mut event = content(event, checksums.0).to_vec();
    let length = event.len() + usize::from(checksums.1) * CHECKSUM_LENGTH;
    let kind = EventHeader::parse(&event)?.kind;
    event[POSITION_OFFSET..POSITION_OFFSET + 4]
        .copy_from_slice(&offset.wrapping_add(length as u32).to_le_bytes());
    // Clear the logical timestamps, which are valid only within one server's log. A replica then applies serially.
    const LOGICAL_TIMES: usize = EVENT_HEADER_LENGTH + 1 + 16 + 8 + 1;
    if kind == EventType::GTID
        && let Some(times) = event.get_mut(LOGICAL_TIMES..LOGICAL_TIMES + 16)
    {
        times.fill(0);
    }
    Ok(finished(event, checksums.1))
}

/// Builds the heartbeat event that an idle source sends.
#[must_use]
pub fn heartbeat(server_id: u32, file: &str, offset: u32, has_checksum: bool) -> Vec<u8> {
    let like = [
        &[0; 5][..],
        &[server_id, 0, offset].map(u32::to_le_bytes).concat(),
    ]
    .concat();
    event(
        &like,
        (EventType::HEARTBEAT.0, 0),
        file.as_bytes(),
        has_checksum,
    )
}

/// Selects a transaction's row events for some tables. Each becomes a separate statement with its own table map, so
/// that any other event can be omitted.
#[derive(Debug, Default)]
pub struct ChosenTables {
    maps: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl ChosenTables {
    fn id(event: &[u8]) -> Result<&[u8], Malformed> {
        let id = event
            .get(EVENT_HEADER_LENGTH..TABLE_ID_END + 2)
            .map(|it| &it[..6]);
        id.ok_or(Malformed("row event without its table"))
    }

    pub fn choose(&mut self, map: Vec<u8>) -> Result<(), Malformed> {
        self.maps.insert(Self::id(&map)?.to_vec(), map);
        Ok(())
    }

    /// Returns the table map and the row event as one statement, if the event changes rows of a selected table.
    pub fn statement(
        &self,
        event: &[u8],
        has_checksum: bool,
    ) -> Result<Option<[Vec<u8>; 2]>, Malformed> {
        if !EventHeader::parse(event)?.kind.has_rows() {
            return Ok(None);
        }
        let rows = content(event, has_checksum);
        Ok(self.maps.get(Self::id(rows)?).map(|map| {
            let mut rows = rows.to_vec();
            rows[TABLE_ID_END] |= FLAG_ENDS_STATEMENT;
            [map.clone(), finished(rows, has_checksum)]
        }))
    }
}
