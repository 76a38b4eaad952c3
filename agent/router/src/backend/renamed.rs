//! Makes a shard's buffered result look like that of its keyspace, mainly by replacing the schema name.

use vt_planner::metadata::{NextIds, Renames, with_next_id};
use vt_vschema::OWN_LOOKUP_SUFFIX;
use vt_wire::packet::{HEADER_LENGTH, Header, put_packet};
use vt_wire::reader::put_lenenc_bytes;
use vt_wire::response::{EOF_BYTE, ERR_BYTE, ErrPacket};
use vt_wire::{Malformed, PayloadReader};

/// NULL in a text row.
const NULL_BYTE: u8 = 0xFB;
/// EOF packets are shorter than this, and rows that start with the same byte are not.
const EOF_LENGTH_MAX: usize = 9;

/// The sequence id and payload of each packet in a buffered response.
pub fn packets(mut rest: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let header = Header::peek(rest)?;
        let payload;
        (payload, rest) = rest[HEADER_LENGTH..].split_at_checked(header.length)?;
        Some((header.sequence, payload))
    })
}

/// Renames schemas in the packets of one result, OK or error. `is_binary`: it answers a prepared statement.
pub fn renamed(answer: &[u8], renames: &Renames, is_binary: bool) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::with_capacity(answer.len());
    let mut definitions = None;
    let mut widths = Vec::new();
    for (sequence, payload) in packets(answer) {
        let is_end = payload.first() == Some(&EOF_BYTE) && payload.len() < EOF_LENGTH_MAX;
        let changed = match (payload.first(), &mut definitions) {
            (Some(&ERR_BYTE), _) => error(payload, renames)?,
            (Some(0), None) => payload.to_vec(),
            (_, None) => {
                definitions = Some(PayloadReader::new(payload).lenenc()?);
                payload.to_vec()
            }
            _ if is_end => payload.to_vec(),
            (_, Some(left @ 1..)) => {
                *left -= 1;
                widths.push(width(payload));
                definition(payload, renames)?
            }
            _ if is_ok_of_rows(payload) => payload.to_vec(),
            _ if is_binary => binary_row(payload, &widths, renames)?,
            _ => row(payload, renames)?,
        };
        put_packet(&mut out, sequence, &changed);
    }
    Ok(out)
}

/// Removes from the result of SHOW TABLES the lookup tables that routers keep.
pub fn without_lookup_tables(answer: &[u8], is_binary: bool) -> Vec<u8> {
    let is_hidden = |payload: &[u8]| {
        // A binary row begins with a zero and a byte for NULL. A column definition begins with `def`.
        let fields = payload
            .get(if is_binary { 2 } else { 0 }..)
            .unwrap_or_default();
        let name = PayloadReader::new(fields)
            .lenenc_bytes()
            .unwrap_or_default();
        payload.first() != Some(&EOF_BYTE) && name.ends_with(OWN_LOOKUP_SUFFIX.as_bytes())
    };
    let (mut out, mut removed) = (Vec::with_capacity(answer.len()), 0_u8);
    for (sequence, payload) in packets(answer) {
        if is_hidden(payload) {
            removed = removed.wrapping_add(1);
        } else {
            put_packet(&mut out, sequence.wrapping_sub(removed), payload);
        }
    }
    out
}

/// Corrects the next id in the result of SHOW CREATE TABLE.
pub fn with_next_ids(answer: &[u8], ids: &NextIds, is_binary: bool) -> Vec<u8> {
    let corrected = |payload: &[u8]| {
        let (head, fields) = payload.split_at_checked(if is_binary { 2 } else { 0 })?;
        let (mut reader, mut row) = (PayloadReader::new(fields), head.to_vec());
        let (table, definition) = (reader.lenenc_bytes().ok()?, reader.lenenc_bytes().ok()?);
        put_lenenc_bytes(&mut row, table);
        put_lenenc_bytes(
            &mut row,
            &with_next_id(definition, *ids.get(str::from_utf8(table).ok()?)?)?,
        );
        Some(row)
    };
    let mut out = Vec::with_capacity(answer.len());
    for (sequence, payload) in packets(answer) {
        put_packet(
            &mut out,
            sequence,
            corrected(payload).as_deref().unwrap_or(payload),
        );
    }
    out
}

/// With DEPRECATE_EOF, rows end with an OK packet whose first byte is 0xFE. Only a 16 MiB row could start so too.
fn is_ok_of_rows(payload: &[u8]) -> bool {
    payload.first() == Some(&EOF_BYTE)
}

fn error(payload: &[u8], renames: &Renames) -> Result<Vec<u8>, Malformed> {
    let error = ErrPacket::parse(payload)?;
    let Some(message) = renames.apply(error.message) else {
        return Ok(payload.to_vec());
    };
    let mut out = Vec::new();
    ErrPacket {
        message: &message,
        ..error
    }
    .put(&mut out);
    Ok(out)
}

fn put(out: &mut Vec<u8>, field: &[u8], renames: &Renames) {
    match renames.apply(field) {
        Some(changed) => put_lenenc_bytes(out, &changed),
        None => put_lenenc_bytes(out, field),
    }
}

/// Renames in a column definition's six names: catalog, schema, table, org_table, name and org_name.
fn definition(payload: &[u8], renames: &Renames) -> Result<Vec<u8>, Malformed> {
    let mut reader = PayloadReader::new(payload);
    let mut out = Vec::with_capacity(payload.len());
    for _ in 0..6 {
        put(&mut out, reader.lenenc_bytes()?, renames);
    }
    out.extend_from_slice(reader.rest());
    Ok(out)
}

/// The type in a column's definition. Flags, decimals and a filler follow it.
pub fn column_type(definition: &[u8]) -> Option<u8> {
    definition.iter().rev().nth(5).copied()
}

/// The fixed size of a column's values in a binary row. `None` if the values are length-prefixed.
pub fn width(definition: &[u8]) -> Option<usize> {
    match column_type(definition)? {
        1 => Some(1),
        2 | 13 => Some(2),
        3 | 4 | 9 => Some(4),
        5 | 8 => Some(8),
        _ => None,
    }
}

/// The size of a binary row's header: a zero byte, and the NULL bitmap with its two unused bits.
pub fn binary_lead(columns: usize) -> usize {
    1 + (columns + 2).div_ceil(8)
}

fn binary_row(
    payload: &[u8],
    widths: &[Option<usize>],
    renames: &Renames,
) -> Result<Vec<u8>, Malformed> {
    let mut reader = PayloadReader::new(payload);
    let lead = reader.take(binary_lead(widths.len()))?;
    let mut out = lead.to_vec();
    for (bit, width) in (10..).zip(widths) {
        match width {
            _ if lead[bit / 8] & (1 << (bit % 8)) != 0 => {}
            Some(width) => out.extend_from_slice(reader.take(*width)?),
            None => put(&mut out, reader.lenenc_bytes()?, renames),
        }
    }
    Ok(out)
}

fn row(payload: &[u8], renames: &Renames) -> Result<Vec<u8>, Malformed> {
    let mut reader = PayloadReader::new(payload);
    let mut out = Vec::with_capacity(payload.len());
    while !reader.is_empty() {
        if reader.rest().first() == Some(&NULL_BYTE) {
            out.push(reader.u8()?);
            continue;
        }
        put(&mut out, reader.lenenc_bytes()?, renames);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use vt_wire::result_set::{Column, TextResult};
    use vt_wire::{Capabilities, ServerStatus};

    use super::*;

    #[test]
    fn shard_schema_names_in_a_result_are_replaced_by_the_keyspace_name() {
        let renames = Renames::new("shop", ["shop$_80", "shop$80_"]);
        for capabilities in [Capabilities::NONE, Capabilities::DEPRECATE_EOF] {
            let result = |name: &str| TextResult {
                columns: vec![Column::text(format!("Tables_in_{name}").as_bytes())],
                rows: vec![
                    vec![Some(b"a".to_vec())],
                    vec![None],
                    vec![Some(format!("`{name}`.`b`").into_bytes())],
                ],
            };
            let wire = |name| {
                let mut wire = Vec::new();
                result(name).put(&mut wire, 1, ServerStatus::AUTOCOMMIT, capabilities);
                wire
            };
            assert_eq!(
                renamed(&wire("shop$_80"), &renames, false),
                Ok(wire("shop"))
            );
        }
    }
}
