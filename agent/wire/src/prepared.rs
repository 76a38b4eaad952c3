//! Prepared statements: PREPARE_OK, and the statement id and parameters in commands.
//!
//! Parameter values are forwarded unchanged, unless they must be written into the SQL. A query attribute can be looked
//! up by name.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::attributes::{null_bitmap_length, take_types, take_values};
use crate::response::METADATA_NONE;
use crate::values::{self, KeyValue, Value};
use crate::{Capabilities, Malformed, PayloadReader};

/// Offset of the statement id in EXECUTE, SEND_LONG_DATA, CLOSE, RESET and FETCH payloads.
const STATEMENT_ID_OFFSET: usize = 1;

/// Answer to COM_STMT_PREPARE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrepareOk {
    pub statement_id: u32,
    pub columns: u16,
    pub parameters: u16,
    pub warnings: u16,
    /// Whether parameter and column definitions follow. A client may turn them off (`OPTIONAL_RESULTSET_METADATA`).
    pub has_definitions: bool,
}

impl PrepareOk {
    pub fn parse(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = PayloadReader::new(payload);
        if reader.u8()? != 0 {
            return Err(Malformed("not a PREPARE_OK packet"));
        }
        let statement_id = reader.u32()?;
        let columns = reader.u16()?;
        let parameters = reader.u16()?;
        let warnings = if reader.is_empty() {
            0
        } else {
            reader.u8()?;
            reader.u16()?
        };
        let has_definitions = reader.is_empty() || reader.u8()? != METADATA_NONE;
        Ok(Self {
            statement_id,
            columns,
            parameters,
            warnings,
            has_definitions,
        })
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        out.push(0);
        out.extend_from_slice(&self.statement_id.to_le_bytes());
        out.extend_from_slice(&self.columns.to_le_bytes());
        out.extend_from_slice(&self.parameters.to_le_bytes());
        out.push(0);
        out.extend_from_slice(&self.warnings.to_le_bytes());
        if !self.has_definitions {
            out.push(METADATA_NONE);
        }
    }
}

/// Overwrites the statement id in `payload`, which is a PREPARE_OK or a command that names a statement.
pub fn replace_statement_id(payload: &mut [u8], statement_id: u32) -> Result<(), Malformed> {
    let place = payload
        .get_mut(STATEMENT_ID_OFFSET..)
        .and_then(|rest| rest.first_chunk_mut::<4>())
        .ok_or(Malformed("packet too short for a statement id"))?;
    *place = statement_id.to_le_bytes();
    Ok(())
}

/// A COM_STMT_EXECUTE flag: a count of values follows even if the statement has no parameters. If it has some, clients
/// that support query attributes send the count even without this flag, as MySQL 9.7 requires.
pub const PARAMETER_COUNT_AVAILABLE: u8 = 8;

/// The parts of a COM_STMT_EXECUTE that follow the iteration count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parameters<'a> {
    /// The number of values: the statement's parameters plus its query attributes.
    pub count: u16,
    /// The count as it was encoded in the packet, or empty if it was absent.
    written_count: &'a [u8],
    /// One bit for each value, set if it is NULL.
    pub nulls: &'a [u8],
    /// The types, with names if the client sends them. Only the first execution after a PREPARE must carry them, so
    /// they must be repeated for a statement that is prepared again on another connection.
    pub types: Option<&'a [u8]>,
    values: &'a [u8],
}

impl<'a> Parameters<'a> {
    /// Parses the bytes after the iteration count, or returns `None` if no values follow. `prepared` is the statement's
    /// number of parameters, `flags` are the command's, and `capabilities` the client's.
    pub fn parse(
        bytes: &'a [u8],
        prepared: u16,
        flags: u8,
        capabilities: Capabilities,
    ) -> Result<Option<Self>, Malformed> {
        let are_named = capabilities.contains(Capabilities::QUERY_ATTRIBUTES);
        let mut reader = PayloadReader::new(bytes);
        let is_counted = prepared > 0 || flags & PARAMETER_COUNT_AVAILABLE != 0;
        let count = if are_named && is_counted {
            u16::try_from(reader.lenenc()?).map_err(|_| Malformed("too many parameters"))?
        } else {
            prepared
        };
        let written_count = &bytes[..bytes.len() - reader.rest().len()];
        if count == 0 {
            return Ok(None);
        }
        let nulls = reader.take(null_bitmap_length(count))?;
        let types = match reader.u8()? {
            0 => None,
            1 => Some(take_types(&mut reader, count, are_named)?),
            // Servers treat any non-zero new-types flag like 1, but no client sends another value, so refuse it.
            _ => {
                return Err(Malformed(
                    "the flag for new parameter types is neither 0 nor 1",
                ));
            }
        };
        Ok(Some(Self {
            count,
            written_count,
            nulls,
            types,
            values: reader.rest(),
        }))
    }

    /// Returns the byte range of the query attribute `name` in the parsed bytes. `types` are the named types from this
    /// or an earlier execution. No value may have been sent as long data.
    pub fn find(&self, name: &[u8], types: &[u8]) -> Result<Option<Range<usize>>, Malformed> {
        let mut values = PayloadReader::new(self.values);
        let value = take_values(&mut values, types, self.nulls, self.count, name)?;
        let types_length = self.types.map_or(0, <[u8]>::len);
        let start = self.written_count.len() + self.nulls.len() + 1 + types_length;
        Ok(value.map(|value| start + value.start..start + value.end))
    }

    /// Decodes the statement's `prepared` parameters. `types` come from this or an earlier execution, and `long` has
    /// the long data that was sent before, by parameter number.
    pub fn values(
        &self,
        prepared: u16,
        types: &[u8],
        long: &BTreeMap<u16, Vec<u8>>,
        capabilities: Capabilities,
    ) -> Result<Vec<Value>, Malformed> {
        let are_named = capabilities.contains(Capabilities::QUERY_ATTRIBUTES);
        values::read(self.values, types, self.nulls, prepared, are_named, long)
    }

    /// The parameter at `index`, if it is a string or an integer that is not negative. There must be no long data.
    #[must_use]
    pub fn key_value(
        &self,
        index: u16,
        types: &[u8],
        capabilities: Capabilities,
    ) -> Option<KeyValue<'a>> {
        let are_named = capabilities.contains(Capabilities::QUERY_ATTRIBUTES);
        values::read_key(self.values, (types, are_named), self.nulls, index)
    }

    /// Encodes the parameters again, with `types` included.
    #[must_use]
    pub fn with_types(&self, types: &[u8]) -> Vec<u8> {
        [self.written_count, self.nulls, &[1], types, self.values].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_behind_nulls_and_other_values_unless_it_is_negative_or_null() {
        // NULL, the string "ab", -1 and 255 in one byte each, 258 in eight bytes, and a DOUBLE.
        let types = [8, 0, 253, 0, 1, 0, 1, 128, 8, 0, 5, 0];
        let values = [&b"\x02ab\xff\xff"[..], &258_u64.to_le_bytes(), &[0; 8]].concat();
        let bytes = [&[1, 1][..], &types, &values].concat();
        let parsed = Parameters::parse(&bytes, 6, 0, Capabilities::NONE)
            .unwrap()
            .unwrap();
        let found =
            Vec::from_iter((0..7).map(|it| parsed.key_value(it, &types, Capabilities::NONE)));
        let [text, byte, long] = [
            KeyValue::Text(b"ab"),
            KeyValue::Integer(255),
            KeyValue::Integer(258),
        ]
        .map(Some);
        assert_eq!(found, [None, text, None, byte, long, None, None]);
    }

    #[test]
    fn a_prepare_ok_packet_is_unchanged_by_encoding_and_parsing() {
        let prepared = PrepareOk {
            statement_id: 0x0102_0304,
            columns: 5,
            parameters: 2,
            warnings: 1,
            has_definitions: true,
        };
        let mut out = Vec::new();
        prepared.put(&mut out);
        assert_eq!(out.len(), 12);
        assert_eq!(PrepareOk::parse(&out), Ok(prepared));
        replace_statement_id(&mut out, 9).unwrap();
        assert_eq!(PrepareOk::parse(&out).unwrap().statement_id, 9);
    }

    #[test]
    fn parameter_types_are_parsed_and_can_be_reinserted() {
        const NAMED: Capabilities = Capabilities::QUERY_ATTRIBUTES;
        const PLAIN: Capabilities = Capabilities::NONE;
        /// A test case: capabilities, flags, the parameter count, that count as encoded, and the encoded types.
        type Case = (Capabilities, u8, u16, &'static [u8], &'static [u8]);
        let cases: [Case; 4] = [
            (PLAIN, 0, 2, b"", b"\x03\0\xfd\0"),
            // The flag is ignored for a client that does not support query attributes.
            (PLAIN, PARAMETER_COUNT_AVAILABLE, 2, b"", b"\x03\0\xfd\0"),
            (NAMED, 0, 2, b"\x02", b"\x03\0\0\xfd\0\x01n"),
            (
                NAMED,
                PARAMETER_COUNT_AVAILABLE,
                1,
                b"\x02",
                b"\x03\0\0\xfd\0\x05trace",
            ),
        ];
        for (capabilities, flags, prepared, count, types) in cases {
            let with = [count, &[0b1], &[1], types, b"values"].concat();
            let without = [count, &[0b1], &[0], b"values"].concat();
            let parse = |bytes| {
                Parameters::parse(bytes, prepared, flags, capabilities)
                    .unwrap()
                    .unwrap()
            };
            assert_eq!((parse(&with).count, parse(&with).types), (2, Some(types)));
            assert_eq!((parse(&without).count, parse(&without).types), (2, None));
            assert_eq!(parse(&without).with_types(types), with);
            let unclear = [count, &[0b1], &[2], types, b"values"].concat();
            assert!(Parameters::parse(&unclear, prepared, flags, capabilities).is_err());
        }
        assert_eq!(Parameters::parse(&[], 0, 0, PLAIN), Ok(None));
        assert_eq!(Parameters::parse(&[], 0, 0, NAMED), Ok(None));
        assert_eq!(
            Parameters::parse(&[0], 0, PARAMETER_COUNT_AVAILABLE, NAMED),
            Ok(None)
        );
    }

    #[test]
    fn a_query_attribute_is_found_by_its_name() {
        const NAMED: Capabilities = Capabilities::QUERY_ATTRIBUTES;
        let types = b"\x03\0\0\xfd\0\x05trace\xfd\0\x04none";
        let head: &[u8] = &[3, 0b100];
        for (has_types, sent_types) in [(1, &types[..]), (0, &[])] {
            let bytes = [head, &[has_types], sent_types, b"\x01\0\0\0\x03abc"].concat();
            let parameters = Parameters::parse(&bytes, 1, 0, NAMED).unwrap().unwrap();
            let value = |name: &[u8]| parameters.find(name, types).unwrap();
            assert_eq!(&bytes[value(b"trace").unwrap()], b"abc");
            assert_eq!((value(b"none"), value(b"other")), (None, None));
            assert!(parameters.find(b"trace", &types[..5]).is_err());
        }
    }
}
