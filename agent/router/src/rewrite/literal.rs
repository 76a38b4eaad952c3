//! Formats the parameters of prepared statements as SQL literals, with the same type and bytes that the client sent.

use vt_sql::{LexOptions, value::string};
use vt_wire::values::Value;

/// Longer binary values are written in quotes. In hexadecimal, a value that fit into a packet might no longer fit.
const HEX_LENGTH_MAX: usize = 1 << 10;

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
