//! Decodes the binary-protocol values that a client sends as parameters of a prepared statement.

use std::collections::BTreeMap;

use crate::attributes::take_value;
use crate::{Malformed, PayloadReader};

/// The only flag in a parameter type. All other bits are the type number.
const UNSIGNED: u16 = 1 << 15;

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    /// An exact decimal number, as text.
    Decimal(Vec<u8>),
    /// A string in the client's character set.
    Text(Vec<u8>),
    Bytes(Vec<u8>),
    Json(Vec<u8>),
    /// A date, formatted like `2026-01-02`.
    Date(String),
    /// A time, formatted like `-100:00:00.000001`.
    Time(String),
    /// A date and time, formatted like `2026-01-02 03:04:05`.
    DateTime(String),
}

/// A parameter that can be a sharding key as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyValue<'a> {
    Integer(u64),
    /// A string in the client's character set.
    Text(&'a [u8]),
}

/// Reads only the value at `index`, without copying it. `None` if it is NULL, negative, malformed or of another type.
pub(crate) fn read_key<'a>(
    values: &'a [u8],
    (types, are_named): (&[u8], bool),
    nulls: &[u8],
    index: u16,
) -> Option<KeyValue<'a>> {
    let (mut reader, mut types) = (PayloadReader::new(values), PayloadReader::new(types));
    let mut last = None;
    for at in 0..=index {
        let kind = types.u16().ok()?;
        if are_named {
            types.lenenc_bytes().ok()?;
        }
        last = match nulls.get(usize::from(at / 8))? & (1 << (at % 8)) {
            0 => Some((kind, take_value(&mut reader, kind).ok()?)),
            _ => None,
        };
    }
    let (kind, bytes) = last?;
    match kind & !UNSIGNED {
        1 | 2 | 3 | 8 if kind & UNSIGNED != 0 || *bytes.last()? < 0x80 => {
            let digits = bytes.iter().rev().map(|it| u64::from(*it));
            Some(KeyValue::Integer(digits.fold(0, |all, it| all << 8 | it)))
        }
        15 | 253 | 254 => Some(KeyValue::Text(bytes)),
        _ => None,
    }
}

/// Reads the first `count` values. If `are_named`, a name follows each type. Long data comes from `long`, not `values`.
pub(crate) fn read(
    values: &[u8],
    types: &[u8],
    nulls: &[u8],
    count: u16,
    are_named: bool,
    long: &BTreeMap<u16, Vec<u8>>,
) -> Result<Vec<Value>, Malformed> {
    let (mut reader, mut types) = (PayloadReader::new(values), PayloadReader::new(types));
    (0..count)
        .map(|index| {
            let kind = types.u16()?;
            if are_named {
                types.lenenc_bytes()?;
            }
            if let Some(data) = long.get(&index) {
                return decode(kind, data);
            }
            let (byte, bit) = (usize::from(index / 8), index % 8);
            if nulls.get(byte).is_some_and(|byte| byte & (1 << bit) != 0) {
                return Ok(Value::Null);
            }
            decode(kind, take_value(&mut reader, kind)?)
        })
        .collect()
}

fn decode(kind: u16, bytes: &[u8]) -> Result<Value, Malformed> {
    const WRONG: Malformed = Malformed("parameter value whose length does not match its type");
    let is_unsigned = kind & UNSIGNED != 0;
    let integer = |signed: Option<i64>, unsigned: Option<u64>| {
        if is_unsigned {
            unsigned.map(Value::Unsigned).ok_or(WRONG)
        } else {
            signed.map(Value::Signed).ok_or(WRONG)
        }
    };
    fn fixed<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
        bytes.try_into().ok()
    }
    Ok(match kind & !UNSIGNED {
        1 => {
            let byte = fixed(bytes);
            integer(
                byte.map(|it| i8::from_le_bytes(it).into()),
                byte.map(|it| u8::from_le_bytes(it).into()),
            )?
        }
        2 => {
            let short = fixed(bytes);
            integer(
                short.map(|it| i16::from_le_bytes(it).into()),
                short.map(|it| u16::from_le_bytes(it).into()),
            )?
        }
        3 => {
            let long = fixed(bytes);
            integer(
                long.map(|it| i32::from_le_bytes(it).into()),
                long.map(|it| u32::from_le_bytes(it).into()),
            )?
        }
        8 => {
            let whole = fixed(bytes);
            integer(whole.map(i64::from_le_bytes), whole.map(u64::from_le_bytes))?
        }
        4 => Value::Float(f32::from_le_bytes(fixed(bytes).ok_or(WRONG)?).into()),
        5 => Value::Float(f64::from_le_bytes(fixed(bytes).ok_or(WRONG)?)),
        0 | 246 => Value::Decimal(bytes.to_vec()),
        7 | 12 => date_time(bytes)?,
        10 => match date_time(bytes)? {
            Value::DateTime(text) => Value::Date(text[..10].to_owned()),
            other => other,
        },
        11 => time(bytes)?,
        245 => Value::Json(bytes.to_vec()),
        16 | 242 | 249..=252 | 255 => Value::Bytes(bytes.to_vec()),
        _ => Value::Text(bytes.to_vec()),
    })
}

fn date_time(bytes: &[u8]) -> Result<Value, Malformed> {
    let mut reader = PayloadReader::new(bytes);
    let mut byte = || {
        if reader.is_empty() {
            Ok(0)
        } else {
            reader.u8()
        }
    };
    let (low, high, month, day) = (byte()?, byte()?, byte()?, byte()?);
    let (hour, minute, second) = (byte()?, byte()?, byte()?);
    let year = u16::from_le_bytes([low, high]);
    let fraction = fraction(&mut reader)?;
    Ok(Value::DateTime(format!(
        "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}{fraction}"
    )))
}

fn time(bytes: &[u8]) -> Result<Value, Malformed> {
    let mut reader = PayloadReader::new(bytes);
    if reader.is_empty() {
        return Ok(Value::Time("00:00:00".to_owned()));
    }
    let sign = if reader.u8()? == 0 { "" } else { "-" };
    let days = reader.u32()?;
    let (hours, minutes, seconds) = (reader.u8()?, reader.u8()?, reader.u8()?);
    let hours = u64::from(days) * 24 + u64::from(hours);
    let fraction = fraction(&mut reader)?;
    Ok(Value::Time(format!(
        "{sign}{hours:02}:{minutes:02}:{seconds:02}{fraction}"
    )))
}

fn fraction(reader: &mut PayloadReader<'_>) -> Result<String, Malformed> {
    if reader.is_empty() {
        Ok(String::new())
    } else {
        Ok(format!(".{:06}", reader.u32()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_parameters_are_decoded_according_to_their_types() {
        let long = BTreeMap::from([(5, b"long".to_vec())]);
        let types: Vec<u8> = [0x8001_u16, 8, 253, 12, 11, 252, 5, 6]
            .iter()
            .flat_map(|kind| kind.to_le_bytes())
            .collect();
        let mut values = vec![0xFF];
        values.extend((-2_i64).to_le_bytes());
        values.extend(b"\x03abc");
        values.extend(b"\x07\xea\x07\x0b\x1b\x01\x02\x03");
        values.extend(b"\x0c\x01\x01\0\0\0\x02\x03\x04\x05\0\0\0");
        values.extend(1.5_f64.to_le_bytes());
        let read = read(&values, &types, &[0b1000_0000], 8, false, &long).unwrap();
        assert_eq!(
            read,
            [
                Value::Unsigned(255),
                Value::Signed(-2),
                Value::Text(b"abc".to_vec()),
                Value::DateTime("2026-11-27 01:02:03".to_owned()),
                Value::Time("-26:03:04.000005".to_owned()),
                Value::Bytes(b"long".to_vec()),
                Value::Float(1.5),
                Value::Null,
            ]
        );
    }
}
