//! Query attributes: named values that a client sends with a statement, before its SQL or after its parameters.
//!
//! They are skipped and forwarded unchanged. One can be looked up by name, but this module gives no name a meaning.

use std::ops::Range;

use crate::{Malformed, PayloadReader};

/// The bytes that precede a query without attributes: zero attributes, in one parameter set.
pub const NONE: [u8; 2] = [0, 1];

/// Skips the attributes of a COM_QUERY and returns its SQL text.
pub fn skip(arguments: &[u8]) -> Result<&[u8], Malformed> {
    read(arguments, b"").map(|(_, text)| text)
}

/// Returns the byte range of the value of the attribute `name` in the arguments of a COM_QUERY.
pub fn find(arguments: &[u8], name: &[u8]) -> Result<Option<Range<usize>>, Malformed> {
    read(arguments, name).map(|(value, _)| value)
}

fn read<'a>(
    arguments: &'a [u8],
    name: &[u8],
) -> Result<(Option<Range<usize>>, &'a [u8]), Malformed> {
    let mut reader = PayloadReader::new(arguments);
    let count = reader.lenenc()?;
    if reader.lenenc()? != 1 {
        return Err(Malformed(
            "query attributes whose parameter set count is not 1",
        ));
    }
    if count == 0 {
        return Ok((None, reader.rest()));
    }
    let count = u16::try_from(count).map_err(|_| Malformed("too many query attributes"))?;
    let nulls = reader.take(null_bitmap_length(count))?;
    if reader.u8()? != 1 {
        return Err(Malformed("query attributes without types"));
    }
    let types = take_types(&mut reader, count, true)?;
    let start = arguments.len() - reader.rest().len();
    let value = take_values(&mut reader, types, nulls, count, name)?;
    let value = value.map(|value| start + value.start..start + value.end);
    Ok((value, reader.rest()))
}

/// Skips `count` values, and returns the byte range of the one called `name`.
pub(crate) fn take_values(
    reader: &mut PayloadReader<'_>,
    types: &[u8],
    nulls: &[u8],
    count: u16,
    name: &[u8],
) -> Result<Option<Range<usize>>, Malformed> {
    let length = reader.rest().len();
    let mut types = PayloadReader::new(types);
    let mut found = None;
    for index in 0..usize::from(count) {
        let kind = types.u16()?;
        let its_name = types.lenenc_bytes()?;
        if nulls[index / 8] & (1 << (index % 8)) == 0 {
            let value = take_value(reader, kind)?;
            let end = length - reader.rest().len();
            if its_name == name {
                found = Some(end - value.len()..end);
            }
        }
    }
    Ok(found)
}

#[must_use]
pub fn null_bitmap_length(count: u16) -> usize {
    usize::from(count).div_ceil(8)
}

/// Reads `count` parameter types, each followed by a name if `are_named`.
pub fn take_types<'a>(
    reader: &mut PayloadReader<'a>,
    count: u16,
    are_named: bool,
) -> Result<&'a [u8], Malformed> {
    let start = reader.rest();
    for _ in 0..count {
        reader.u16()?;
        if are_named {
            reader.lenenc_bytes()?;
        }
    }
    Ok(&start[..start.len() - reader.rest().len()])
}

/// Reads one binary-protocol value, whose length depends on its type. The router must find the same SQL text after the
/// attributes as the server, so types on which servers and their documentation disagree are refused.
pub(crate) fn take_value<'a>(
    reader: &mut PayloadReader<'a>,
    kind: u16,
) -> Result<&'a [u8], Malformed> {
    /// The unsigned flag, which is the only flag in a parameter type. All other bits are the type number.
    const UNSIGNED: u16 = 1 << 15;
    let length = match kind & !UNSIGNED {
        // TINY
        1 => 1,
        // SHORT
        2 => 2,
        // LONG, FLOAT
        3 | 4 => 4,
        // DOUBLE, LONGLONG
        5 | 8 => 8,
        // DECIMAL; TIMESTAMP, DATE, TIME, DATETIME; VARCHAR, BIT, VECTOR; JSON and all string and blob types
        0 | 7 | 10..=12 | 15 | 16 | 242 | 245..=255 => return reader.lenenc_bytes(),
        // For NULL, INT24 and YEAR, servers expect a length prefix. No client sends values of these types.
        _ => return Err(Malformed("parameter value of an unsupported type")),
    };
    reader.take(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sql_text_is_found_after_the_query_attributes() {
        let none = [&NONE[..], b"SELECT 1"].concat();
        assert_eq!(skip(&none), Ok(&b"SELECT 1"[..]));
        // A string, a NULL, an eight-byte integer and a date.
        let mut some = vec![4, 1, 0b10, 1];
        for (kind, name) in [(253, "trace"), (6, "n"), (8, ""), (12, "d")] {
            some.extend_from_slice(&[kind, 0, name.len() as u8]);
            some.extend_from_slice(name.as_bytes());
        }
        some.extend_from_slice(b"\x03abc");
        some.extend_from_slice(&7u64.to_le_bytes());
        some.extend_from_slice(b"\x04\xea\x07\x0b\x1b");
        some.extend_from_slice(b"SELECT 2");
        assert_eq!(skip(&some), Ok(&b"SELECT 2"[..]));
        let value = |name: &[u8]| find(&some, name).unwrap().map(|value| &some[value]);
        assert_eq!(value(b"trace"), Some(&b"abc"[..]));
        assert_eq!(value(b"d"), Some(&b"\xea\x07\x0b\x1b"[..]));
        // The first attribute is NULL, and the second does not exist.
        assert_eq!((value(b"n"), value(b"traces")), (None, None));
        for length in 0..some.len() - b"SELECT 2".len() {
            assert!(skip(&some[..length]).is_err(), "{length}");
        }
    }

    /// Encodes an attribute of this type and value before the text `9876543210`. Returns what `skip` takes as SQL.
    fn behind(kind: u16, value: &[u8]) -> Option<Vec<u8>> {
        let [low, high] = kind.to_le_bytes();
        let head = [1, 1, 0, 1, low, high, 0];
        let arguments = [&head, value, b"9876543210"].concat();
        skip(&arguments).ok().map(<[u8]>::to_vec)
    }

    /// The integration test `the_router_reads_the_text_that_the_server_runs` checks these lengths on a real server.
    #[test]
    fn attribute_values_have_the_lengths_that_mysql_assumes() {
        const UNSIGNED: u16 = 1 << 15;
        let fixed = [(1, 1), (2, 2), (3, 4), (4, 4), (5, 8), (8, 8)];
        let behind_length = [0, 7, 10, 11, 12, 15, 16, 242].into_iter().chain(245..=255);
        let behind_length: Vec<u16> = behind_length.collect();
        for kind in 0..=u16::MAX {
            let known = kind & !UNSIGNED;
            let fixed = fixed.iter().find(|(fixed, _)| *fixed == known);
            let (short, long) = match fixed {
                Some((_, length)) => (Some(b"9876543210"[*length..].to_vec()), None),
                None if behind_length.contains(&known) => (None, Some(b"76543210".to_vec())),
                None => (None, None),
            };
            assert_eq!(behind(kind, b""), short, "{kind:#x}");
            if fixed.is_none() {
                assert_eq!(behind(kind, b"\x02"), long, "{kind:#x}");
                assert_eq!(behind(kind, b"\xfc\x02\0"), long, "{kind:#x}");
            }
        }
    }
}
