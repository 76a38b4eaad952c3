//! Formats the parameters of prepared statements as SQL literals, with the same type and bytes that the client sent.

use vt_sql::{LexOptions, value::string};
use vt_wire::values::Value;

/// Longer binary values are written in quotes. In hexadecimal, a value that fit into a packet might no longer fit.
const HEX_LENGTH_MAX: usize = 1 << 10;
/// The protocol's codes for the numeric types.
const INTEGERS: [u8; 5] = [1, 2, 3, 8, 9];
const FLOAT: u8 = 4;
const DOUBLE: u8 = 5;
const DECIMAL: u8 = 246;

/// Writes values as literals for one session's settings.
#[derive(Debug, Clone, Copy)]
pub struct Writer<'a> {
    pub options: LexOptions,
    /// The character set in which the client sends strings.
    pub charset: &'a str,
}

impl Writer<'_> {
    /// Formats a prepared statement's parameter as a literal.
    #[must_use]
    pub fn value(&self, value: &Value) -> Vec<u8> {
        let plain = |text: String| text.into_bytes();
        match value {
            Value::Null => b"NULL".to_vec(),
            Value::Signed(number) => plain(number.to_string()),
            Value::Unsigned(number) => plain(number.to_string()),
            Value::Float(number) => plain(format!("{number:e}")),
            Value::Decimal(digits) if is_decimal(digits) => digits.clone(),
            // The client controls these bytes, so an invalid decimal is quoted to prevent SQL injection.
            Value::Decimal(text) => self.text(text),
            // Write invalid UTF-8 as binary: drivers bind binary data as strings, and a VECTOR column rejects text.
            Value::Text(bytes)
                if self.charset.starts_with("utf8") && str::from_utf8(bytes).is_err() =>
            {
                self.bytes(bytes)
            }
            Value::Text(text) => self.text(text),
            Value::Bytes(bytes) => self.bytes(bytes),
            Value::Json(text) => [b"CAST(", &self.text(text)[..], b" AS JSON)"].concat(),
            Value::Date(text) => plain(format!("DATE'{text}'")),
            Value::Time(text) => plain(format!("TIME'{text}'")),
            Value::DateTime(text) => plain(format!("TIMESTAMP'{text}'")),
        }
    }

    fn bytes(&self, bytes: &[u8]) -> Vec<u8> {
        if bytes.len() > HEX_LENGTH_MAX && self.options.charset.is_ascii_safe() {
            [b"_binary", &self.text(bytes)[..]].concat()
        } else {
            string("binary", bytes).into_bytes()
        }
    }

    fn text(&self, text: &[u8]) -> Vec<u8> {
        if !self.options.charset.is_ascii_safe() {
            // Do not escape byte by byte: in this character set, a quote or backslash byte may be half of a character.
            return string(self.charset, text).into_bytes();
        }
        let mut out = Vec::with_capacity(text.len() + 2);
        out.push(b'\'');
        for byte in text {
            match byte {
                b'\'' => out.push(b'\''),
                b'\\' if !self.options.no_backslash_escapes => out.push(b'\\'),
                _ => {}
            }
            out.push(*byte);
        }
        out.push(b'\'');
        out
    }
}

/// The number that MySQL makes of a parameter for which it has derived a numeric type. A literal in quotes would make it
/// compute in DOUBLE instead. `None` if the value stays as it is.
pub fn as_derived(value: &Value, derived: u8) -> Option<Value> {
    let is_exact = match derived {
        _ if INTEGERS.contains(&derived) => true,
        DECIMAL => true,
        FLOAT | DOUBLE => false,
        _ => return None,
    };
    let (Value::Text(text) | Value::Bytes(text)) = value else {
        return None;
    };
    let text = str::from_utf8(text).ok()?.trim_matches(' ');
    let float = text.parse::<f64>().ok().filter(|it| it.is_finite())?;
    Some(match plain_digits(text).filter(|_| is_exact) {
        Some(digits) => Value::Decimal(digits.into_bytes()),
        None => Value::Float(float),
    })
}

/// A valid number without its exponent. `None` if no DECIMAL could hold it.
fn plain_digits(number: &str) -> Option<String> {
    const DIGITS_MAX: usize = 81;
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", mantissa.trim_start_matches('+')),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = exponent.parse::<i8>().ok()?;
    let zeros = "0".repeat(exponent.unsigned_abs().into());
    let (digits, point) = match exponent {
        ..0 => (format!("0{zeros}{whole}{fraction}"), 1 + whole.len()),
        _ => (
            format!("0{whole}{fraction:0<0$}", zeros.len()),
            1 + whole.len() + zeros.len(),
        ),
    };
    let (whole, fraction) = digits.split_at(point);
    let whole = &whole[whole.find(|it| it != '0').unwrap_or(point - 1)..];
    let point = if fraction.is_empty() { "" } else { "." };
    (whole.len() + fraction.len() <= DIGITS_MAX).then(|| format!("{sign}{whole}{point}{fraction}"))
}

fn is_decimal(text: &[u8]) -> bool {
    let mut halves = text
        .strip_prefix(b"-")
        .unwrap_or(text)
        .splitn(2, |it| *it == b'.');
    halves.all(|half| !half.is_empty() && half.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_becomes_the_number_that_its_place_asks_for() {
        let writer = Writer {
            options: LexOptions::default(),
            charset: "utf8mb4",
        };
        for (text, derived, expected) in [
            ("1.000000000000000001", DECIMAL, "1.000000000000000001"),
            (" +007 ", INTEGERS[3], "7"),
            ("-.5", INTEGERS[3], "-0.5"),
            ("1.5e3", DECIMAL, "1500"),
            ("1.5678E+2", DECIMAL, "156.78"),
            ("15e-3", DECIMAL, "0.015"),
            ("1e300", DECIMAL, "1e300"),
            ("0.1", DOUBLE, "1e-1"),
            ("inf", DOUBLE, "'inf'"),
            ("1 OR 1", INTEGERS[3], "'1 OR 1'"),
            ("007", 253, "'007'"),
        ] {
            let value = Value::Text(text.into());
            let value = as_derived(&value, derived).unwrap_or(value);
            assert_eq!(writer.value(&value), expected.as_bytes(), "{text}");
        }
    }

    #[test]
    fn values_are_written_as_correctly_escaped_sql_literals() {
        let mut writer = Writer {
            options: LexOptions::default(),
            charset: "gbk",
        };
        let text = Value::Text(b"it's a \\".to_vec());
        assert_eq!(writer.value(&text), b"'it''s a \\\\'");
        let decimal = |text: &[u8]| writer.value(&Value::Decimal(text.to_vec()));
        assert_eq!(decimal(b"-1.50"), b"-1.50");
        assert_eq!(decimal(b"1 OR 1"), b"'1 OR 1'");
        let bytes = |bytes: &[u8]| writer.value(&Value::Bytes(bytes.to_vec()));
        assert_eq!(bytes(b"21"), b"_binary x'3231'");
        assert_eq!(bytes(&[b'z'; 5_000]).len(), 5_000 + "_binary''".len());
        writer.options.no_backslash_escapes = true;
        assert_eq!(writer.value(&text), b"'it''s a \\'");
        writer.options.charset = vt_sql::ClientCharset::Gbk;
        assert_eq!(writer.value(&Value::Text(b"a\\".to_vec())), b"_gbk x'615c'");
        assert_eq!(writer.value(&Value::Float(0.1)), b"1e-1");
    }
}
