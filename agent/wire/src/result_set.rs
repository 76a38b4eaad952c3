//! Writes the small text result sets that the router produces itself, and reads the results of its own queries.
//!
//! It is not used for forwarded results: the rows of applications are not decoded.

use crate::packet::{HEADER_LENGTH, Header, put_packet};
use crate::reader::{put_lenenc, put_lenenc_bytes};
use crate::response::{EofPacket, METADATA_FULL, put_rows_end, read_column_count};
use crate::{Capabilities, Malformed, PayloadReader, ServerStatus};

/// Type number of a VARCHAR column in results.
pub const TYPE_VAR_STRING: u8 = 0xFD;
/// Type number of a BIGINT column.
pub const TYPE_LONGLONG: u8 = 0x08;
/// Collation id of `utf8mb4_0900_ai_ci`.
pub const COLLATION_UTF8MB4: u16 = 255;
/// Collation id of `binary`, which number columns carry.
pub const COLLATION_BINARY: u16 = 63;
const UNSIGNED_FLAG: u16 = 0x20;
const ENUM_FLAG: u16 = 1 << 8;
const SET_FLAG: u16 = 1 << 11;
/// NULL in a text row.
const NULL_BYTE: u8 = 0xFB;
/// The most columns that a server's result may have.
const COLUMNS_MAX: u64 = 4096;
/// The length of the fixed fields that follow the names in a column definition.
const FIXED_FIELDS_LENGTH: u8 = 12;

/// A column of a result that the router produces itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: Vec<u8>,
    pub kind: u8,
    /// Whether the values are bytes instead of characters.
    pub is_binary: bool,
    /// Whether the column is an ENUM or SET, which have the same type number as CHAR.
    pub has_members: bool,
    pub is_unsigned: bool,
    /// The maximum length of a value in the text protocol, in bytes.
    pub length: u32,
    /// The number of digits after the decimal point, for numbers and fractional seconds.
    pub decimals: u8,
}

impl Column {
    #[must_use]
    pub fn text(name: &[u8]) -> Self {
        Self {
            name: name.to_vec(),
            kind: TYPE_VAR_STRING,
            is_binary: false,
            has_members: false,
            is_unsigned: false,
            length: 1024,
            decimals: 0,
        }
    }

    #[must_use]
    pub fn number(name: &[u8]) -> Self {
        Self {
            name: name.to_vec(),
            kind: TYPE_LONGLONG,
            is_binary: true,
            has_members: false,
            is_unsigned: false,
            length: 21,
            decimals: 0,
        }
    }

    /// Appends the payload of this column's definition packet to `out`.
    pub fn put(&self, out: &mut Vec<u8>) {
        let collation = if self.is_binary {
            COLLATION_BINARY
        } else {
            COLLATION_UTF8MB4
        };
        put_lenenc_bytes(out, b"def");
        for name in [&b""[..], b"", b"", &self.name, b""] {
            put_lenenc_bytes(out, name);
        }
        out.push(FIXED_FIELDS_LENGTH);
        out.extend_from_slice(&collation.to_le_bytes());
        out.extend_from_slice(&self.length.to_le_bytes());
        out.push(self.kind);
        let members = if self.has_members { ENUM_FLAG } else { 0 };
        let unsigned = if self.is_unsigned { UNSIGNED_FLAG } else { 0 };
        out.extend_from_slice(&(members | unsigned).to_le_bytes());
        out.extend_from_slice(&[self.decimals, 0, 0]);
    }
}

/// A complete small result set, held in memory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TextResult {
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<Option<Vec<u8>>>>,
}

impl TextResult {
    /// Appends the result set's packets to `out`, numbered from `sequence`. Returns the next sequence id.
    pub fn put(
        &self,
        out: &mut Vec<u8>,
        sequence: u8,
        status: ServerStatus,
        capabilities: Capabilities,
    ) -> u8 {
        let mut payload = Vec::new();
        put_lenenc(&mut payload, self.columns.len() as u64);
        if capabilities.contains(Capabilities::OPTIONAL_RESULTSET_METADATA) {
            payload.push(METADATA_FULL);
        }
        let mut next = put_packet(out, sequence, &payload);
        for column in &self.columns {
            payload.clear();
            column.put(&mut payload);
            next = put_packet(out, next, &payload);
        }
        if !capabilities.contains(Capabilities::DEPRECATE_EOF) {
            payload.clear();
            EofPacket {
                warnings: 0,
                status,
            }
            .put(&mut payload);
            next = put_packet(out, next, &payload);
        }
        for row in &self.rows {
            payload.clear();
            for value in row {
                match value {
                    Some(text) => put_lenenc_bytes(&mut payload, text),
                    None => payload.push(NULL_BYTE),
                }
            }
            next = put_packet(out, next, &payload);
        }
        payload.clear();
        put_rows_end(&mut payload, status, 0, capabilities);
        put_packet(out, next, &payload)
    }

    /// Parses one text result from a server with these capabilities. Columns without definitions become unnamed text
    /// columns. Payloads of 16 MiB or more are unsupported, because the router never asks for them.
    pub fn parse(wire: &[u8], capabilities: Capabilities) -> Result<Self, Malformed> {
        let mut packets = Payloads { rest: wire };
        let (count, has_definitions) = read_column_count(packets.next_payload()?, capabilities)?;
        if count > COLUMNS_MAX {
            return Err(Malformed("result with more columns than MySQL allows"));
        }
        let mut result = Self::default();
        if !has_definitions {
            result.columns.resize(count as usize, Column::text(b""));
        }
        for _ in result.columns.len() as u64..count {
            let mut reader = PayloadReader::new(packets.next_payload()?);
            for _ in 0..4 {
                reader.lenenc_bytes()?;
            }
            let name = reader.lenenc_bytes()?.to_vec();
            reader.lenenc_bytes()?;
            reader.u8()?;
            let is_binary = reader.u16()? == COLLATION_BINARY;
            let (length, kind, flags) = (reader.u32()?, reader.u8()?, reader.u16()?);
            result.columns.push(Column {
                name,
                kind,
                is_binary,
                has_members: flags & (ENUM_FLAG | SET_FLAG) != 0,
                is_unsigned: flags & UNSIGNED_FLAG != 0,
                length,
                decimals: reader.u8()?,
            });
        }
        if !capabilities.contains(Capabilities::DEPRECATE_EOF) {
            packets.next_payload()?;
        }
        loop {
            let payload = packets.next_payload()?;
            match payload.first() {
                Some(0xFE) => return Ok(result),
                Some(0xFF) | None => return Err(Malformed("result set ends with an error packet")),
                Some(_) => result.rows.push(parse_row(payload, result.columns.len())?),
            }
        }
    }
}

/// The values of a row of the text protocol.
pub fn parse_row(payload: &[u8], columns: usize) -> Result<Vec<Option<Vec<u8>>>, Malformed> {
    let mut reader = PayloadReader::new(payload);
    let mut row = Vec::new();
    for _ in 0..columns {
        if reader.rest().first() == Some(&NULL_BYTE) {
            reader.u8()?;
            row.push(None);
        } else {
            row.push(Some(reader.lenenc_bytes()?.to_vec()));
        }
    }
    Ok(row)
}

struct Payloads<'a> {
    rest: &'a [u8],
}

impl<'a> Payloads<'a> {
    fn next_payload(&mut self) -> Result<&'a [u8], Malformed> {
        let header = Header::peek(self.rest).ok_or(Malformed("result ends too early"))?;
        let end = HEADER_LENGTH + header.length;
        let payload = self
            .rest
            .get(HEADER_LENGTH..end)
            .ok_or(Malformed("result ends too early"))?;
        self.rest = &self.rest[end..];
        Ok(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_definition_has_collation_before_length() {
        let mut out = Vec::new();
        Column::number(b"n").put(&mut out);
        assert_eq!(&out[..4], b"\x03def");
        let fixed = &out[out.len() - 12..];
        assert_eq!(u16::from_le_bytes([fixed[0], fixed[1]]), COLLATION_BINARY);
        assert_eq!(
            u32::from_le_bytes([fixed[2], fixed[3], fixed[4], fixed[5]]),
            21
        );
        assert_eq!(fixed[6], TYPE_LONGLONG);
    }
}
