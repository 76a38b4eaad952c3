//! Values as literals of SQL, so that a server finds in a text what the client or another server sent: the same type, the same characters.

use std::fmt::Write as _;

use vt_planner::sharding::{Refusal, Written, literal};
use vt_planner::{ClientCharset, LexOptions};
use vt_wire::result_set::Column;
use vt_wire::values::Value;

/// How texts are written for a session.
#[derive(Debug, Clone, Copy)]
pub struct Writer<'a> {
    pub options: LexOptions,
    /// The character set in which texts come.
    pub charset: &'a str,
}

impl Writer<'_> {
    /// A parameter of a prepared statement.
    #[must_use]
    pub fn value(&self, value: &Value) -> Vec<u8> {
        let plain = |text: String| text.into_bytes();
        match value {
            Value::Null => b"NULL".to_vec(),
            Value::Signed(number) => plain(number.to_string()),
            Value::Unsigned(number) => plain(number.to_string()),
            Value::Float(number) => plain(format!("{number:e}")),
            Value::Decimal(digits) if is_decimal(digits) => digits.clone(),
            // The client chooses these bytes: they must stay a value.
            Value::Decimal(text) => self.text(text),
            Value::Text(text) => self.text(text),
            Value::Bytes(bytes) => hex("x'", bytes),
            Value::Json(text) => [b"CAST(", &self.text(text)[..], b" AS JSON)"].concat(),
            Value::Date(text) => plain(format!("DATE'{text}'")),
            Value::Time(text) => plain(format!("TIME'{text}'")),
            Value::DateTime(text) => plain(format!("TIMESTAMP'{text}'")),
        }
    }

    fn text(&self, text: &[u8]) -> Vec<u8> {
        if self.options.charset != ClientCharset::AsciiSafe {
            // A byte of a quote or a backslash may be half of a character there.
            return hex(&format!("_{} x'", self.charset), text);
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

/// A value of a text result, for a plan. Plans read texts in UTF-8 alone.
pub fn field(column: &Column, value: Option<&[u8]>, charset: &str) -> Result<Vec<u8>, Refusal> {
    let written = match column.kind {
        4 | 5 => Written::Double,
        0..=3 | 8 | 9 | 13 | 246 => Written::Exact,
        10 => Written::Date,
        11 => Written::Time,
        7 | 12 => Written::DateTime,
        245 => Written::Json,
        _ if column.is_binary => Written::Bytes,
        _ => Written::Text,
    };
    let is_plain = charset.starts_with("utf8") || value.is_none_or(<[u8]>::is_ascii);
    match matches!(written, Written::Text | Written::Json) && !is_plain {
        true => Err(Refusal::Construct(format!(
            "texts beyond ASCII in the character set {charset} for such a statement; use utf8mb4"
        ))),
        false => Ok(literal(written, value)),
    }
}

fn is_decimal(text: &[u8]) -> bool {
    let mut halves = text
        .strip_prefix(b"-")
        .unwrap_or(text)
        .splitn(2, |it| *it == b'.');
    halves.all(|half| !half.is_empty() && half.iter().all(u8::is_ascii_digit))
}

pub fn hex(before: &str, bytes: &[u8]) -> Vec<u8> {
    let mut text = String::with_capacity(before.len() + 2 * bytes.len() + 1);
    text.push_str(before);
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text.push('\'');
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_keep_their_values() {
        let mut writer = Writer {
            options: LexOptions::default(),
            charset: "gbk",
        };
        let text = Value::Text(b"it's a \\".to_vec());
        assert_eq!(writer.value(&text), b"'it''s a \\\\'");
        let decimal = |text: &[u8]| writer.value(&Value::Decimal(text.to_vec()));
        assert_eq!(decimal(b"-1.50"), b"-1.50");
        assert_eq!(decimal(b"1 OR 1"), b"'1 OR 1'");
        writer.options.no_backslash_escapes = true;
        assert_eq!(writer.value(&text), b"'it''s a \\'");
        writer.options.charset = ClientCharset::Gbk;
        assert_eq!(writer.value(&Value::Text(b"a\\".to_vec())), b"_gbk x'615c'");
        assert_eq!(writer.value(&Value::Float(0.1)), b"1e-1");
    }
}
