//! Copies a value exactly from one server to another. It is used between replica sets, in the router's own INSERTs, and
//! in restores.
//!
//! A server's ordinary result is not exact: it converts strings to `character_set_results`, rounds a FLOAT, and prints
//! JSON without its types. So a value is read with the expression of [`Form::select`], whose result is bytes that no
//! session variable affects. [`Form::read`] turns those into a [`Value`], and [`Value::literal`] into SQL that means
//! the same in every session. A value that SQL cannot express is [`Inexact`].

mod json;

pub use json::{Document, json_hash};

/// How the values of one column or expression are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// Integers, DECIMAL and YEAR.
    Number,
    /// BIT, or an ENUM or SET by the numbers of its members.
    Unsigned,
    /// FLOAT and DOUBLE.
    Double,
    /// Binary strings, geometry and vectors, or any text as it is stored.
    Bytes,
    /// Text, converted to UTF-8, which is the input of vindexes (the sharding functions).
    Text,
    /// Text for a column in this character set. If it would not survive a round trip through UTF-8, its bytes are kept.
    TextFor(String),
    /// Bytes or text, decided per value: with `character_set_results = binary`, column metadata shows text as bytes.
    BytesOr(Box<Form>),
    /// Text of any character set. If UTF-8 lacks one of its characters, it stays as it is, so that its column can refuse it.
    AnyOr(Box<Form>),
    Date,
    Time,
    DateTime,
    Timestamp,
    Json,
}

/// A value that was read from a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    /// Digits, perhaps with a sign and a point.
    Number(&'a str),
    Double(&'a str),
    Bytes(&'a [u8]),
    Text {
        charset: &'a str,
        bytes: &'a [u8],
    },
    /// A date or time: the keyword of its literal, such as DATE, and its text.
    Temporal(&'static str, &'a str),
    Json(Document),
}

/// Why a value cannot be copied exactly.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Inexact {
    #[error("a value that is longer than max_allowed_packet; raise that variable")]
    TooLong,
    #[error(
        "a date that this session's sql_mode would change; take NO_ZERO_DATE and NO_ZERO_IN_DATE out of sql_mode, and add ALLOW_INVALID_DATES"
    )]
    InvalidDate,
    #[error(
        "a TIMESTAMP in the hour that repeats when this session's time zone sets its clocks back; use SET time_zone = '+00:00'"
    )]
    AmbiguousTime,
    #[error(
        "JSON with a binary value of MySQL's type {0}, for which SQL has no literal; store such values as text, with TO_BASE64() or HEX()"
    )]
    OpaqueJson(String),
    #[error(
        "a value that does not match the column's type, which may just have changed; try again"
    )]
    Unreadable,
}

/// The tag bytes that begin a copied value. NULL is sent as an empty string, as a real NULL means "too long".
const PLAIN: u8 = b'v';
const STORED: u8 = b's';
const BINARY: u8 = b'b';
/// The name of a character set and a space follow.
const NAMED: u8 = b'n';
const INEXACT: u8 = b'!';

/// The character sets in which every character survives a round trip through UTF-8.
const UNICODE_SAFE: [&str; 4] = ["utf8mb4", "utf8mb3", "utf8", "latin1"];

/// A value's own bytes, or NULL, as [`Form::read`] expects them.
pub fn tagged_plain(value: Option<&[u8]>) -> Vec<u8> {
    value.map_or(Vec::new(), |it| [&[PLAIN], it].concat())
}

/// The condition that two instants have this local time in the session's zone.
///
/// It never converts the time itself: MySQL takes the first instant in a named zone, but may take the second in the
/// SYSTEM zone. It tries the offsets of the day before and the day after instead, which may differ by any amount.
pub fn is_ambiguous_time(time: &str) -> String {
    let first = format!("UNIX_TIMESTAMP({time} - INTERVAL 1 DAY) + 86400");
    let second = format!("UNIX_TIMESTAMP({time} + INTERVAL 1 DAY) - 86400");
    format!("{first} < {second} AND FROM_UNIXTIME({first}) = FROM_UNIXTIME({second})")
}

impl Form {
    /// How to read a table's column exactly, given its `DATA_TYPE` and `COLLATION_NAME` in `information_schema`.
    pub fn of_column(data_type: &str, collation: &str) -> Self {
        match data_type {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => {
                Form::Number
            }
            "bit" => Form::Unsigned,
            "float" | "double" => Form::Double,
            "date" => Form::Date,
            "time" => Form::Time,
            "datetime" => Form::DateTime,
            "timestamp" => Form::Timestamp,
            "json" => Form::Json,
            _ => match collation.split('_').next().unwrap_or_default() {
                "" | "binary" => Form::Bytes,
                charset if UNICODE_SAFE.contains(&charset) => Form::Text,
                charset => Form::TextFor(charset.to_owned()),
            },
        }
    }

    /// How to read a column whose values are copied, without being inspected, into one of the same definition.
    pub fn as_stored(data_type: &str) -> Self {
        match data_type {
            "enum" | "set" => Form::Unsigned,
            _ => Self::of_column(data_type, ""),
        }
    }

    /// The expression that reads a column, whose name is quoted already.
    pub fn select(&self, column: &str) -> String {
        format!("IF(ISNULL({column}), x'', {})", self.tagged(column))
    }

    /// Like [`Self::select`], for rows from a temporary table, which zeroes each date that the `sql_mode` forbids.
    pub fn select_copied(&self, column: &str) -> String {
        let select = self.select(column);
        match self {
            Form::Date | Form::DateTime => format!(
                "IF({column} + 0 = 0 AND LOCATE(_ascii'NO_ZERO', @@sql_mode), x'{INEXACT:02x}', {select})"
            ),
            _ => select,
        }
    }

    fn tagged(&self, column: &str) -> String {
        let tag = |tag: u8, value: &str| format!("CONCAT(x'{tag:02x}', CAST({value} AS BINARY))");
        let unless = |is_inexact: String| {
            let plain = tag(PLAIN, column);
            format!("IF({column} + 0 <> 0 AND {is_inexact}, x'{INEXACT:02x}', {plain})")
        };
        let utf8 = format!("CONVERT({column} USING utf8mb4)");
        match self {
            Form::Number | Form::Bytes | Form::Time => tag(PLAIN, column),
            Form::Unsigned => tag(PLAIN, &format!("CAST({column} AS UNSIGNED)")),
            // Read through JSON, because a DOUBLE that is converted to a string is rounded to 22 characters.
            Form::Double => tag(PLAIN, &format!("CAST(CAST({column} AS DOUBLE) AS JSON)")),
            Form::Text => tag(PLAIN, &utf8),
            Form::TextFor(charset) => format!(
                "IF(CHARSET({column}) = _ascii'{charset}' AND CAST(CONVERT({utf8} USING {charset}) AS BINARY) <> CAST({column} AS BINARY), {}, {})",
                tag(STORED, column),
                tag(PLAIN, &utf8)
            ),
            Form::BytesOr(text) => format!(
                "IF(CHARSET({column}) = _ascii'binary', {}, {})",
                tag(BINARY, column),
                text.tagged(column)
            ),
            // The conversion puts a question mark in place of such a character.
            Form::AnyOr(text) => {
                let marks = |value: &str| {
                    let bytes = format!("CAST({value} AS BINARY)");
                    format!("LENGTH({bytes}) - LENGTH(REPLACE({bytes}, x'3f', x''))")
                };
                let charset = format!("CAST(CONVERT(CHARSET({column}) USING ascii) AS BINARY)");
                format!(
                    "IF(LOCATE({charset}, _binary x'{}') = 0 AND {} < {}, CONCAT(x'{NAMED:02x}', {charset}, x'20', CAST({column} AS BINARY)), {})",
                    hex(b"binary utf8mb4 utf8mb3 utf16le utf32 ucs2 latin1"),
                    marks(column),
                    marks(&utf8),
                    text.tagged(column)
                )
            }
            // Refuse a date that is invalid here: the session that will write it has the same settings as this one.
            Form::Date | Form::DateTime => unless(format!("ISNULL(CAST({utf8} AS DATETIME(6)))")),
            // Refuse times in the hour that repeats when clocks go back: a derived table keeps only the local time.
            Form::Timestamp => unless(is_ambiguous_time(column)),
            Form::Json => format!("CONCAT(x'{PLAIN:02x}', {})", json::select(column)),
        }
    }

    /// Decodes a field that the expression from [`Form::select`] returned.
    pub fn read<'a>(&'a self, field: Option<&'a [u8]>) -> Result<Value<'a>, Inexact> {
        let Some((&tag, bytes)) = field.ok_or(Inexact::TooLong)?.split_first() else {
            return Ok(Value::Null);
        };
        // These values go into SQL without escaping, so check their characters.
        let plain = |others: &[u8]| {
            let is_plain = |it: &u8| it.is_ascii_digit() || others.contains(it);
            let text = std::str::from_utf8(bytes).ok();
            let text = text.filter(|it| !it.is_empty() && bytes.iter().all(is_plain));
            text.ok_or(Inexact::Unreadable)
        };
        Ok(match (self, tag) {
            (Form::Number | Form::Unsigned, PLAIN) => Value::Number(plain(b"-.")?),
            (Form::Double, PLAIN) => Value::Double(plain(b"-.e")?),
            (Form::Bytes, PLAIN) | (Form::BytesOr(_), BINARY) => Value::Bytes(bytes),
            (Form::AnyOr(_), NAMED) => {
                let (name, bytes) = bytes.split_at(
                    bytes
                        .iter()
                        .take_while(|it| it.is_ascii_alphanumeric())
                        .count(),
                );
                Value::Text {
                    charset: std::str::from_utf8(name).map_err(|_| Inexact::Unreadable)?,
                    bytes: bytes.strip_prefix(b" ").ok_or(Inexact::Unreadable)?,
                }
            }
            (Form::BytesOr(text) | Form::AnyOr(text), _) => return text.read(field),
            (Form::Text | Form::TextFor(_), PLAIN) => Value::Text {
                charset: "utf8mb4",
                bytes,
            },
            (Form::TextFor(charset), STORED) => Value::Text { charset, bytes },
            (Form::Date, PLAIN) => Value::Temporal("DATE", plain(b"-")?),
            (Form::Time, PLAIN) => Value::Temporal("TIME", plain(b"-:.")?),
            (Form::DateTime | Form::Timestamp, PLAIN) => {
                Value::Temporal("TIMESTAMP", plain(b"-:. ")?)
            }
            (Form::Date | Form::DateTime, INEXACT) => return Err(Inexact::InvalidDate),
            (Form::Timestamp, INEXACT) => return Err(Inexact::AmbiguousTime),
            (Form::Json, PLAIN) => Value::Json(Document::read(bytes)?),
            _ => return Err(Inexact::Unreadable),
        })
    }
}

impl Value<'_> {
    /// The value as a SQL literal that keeps its type.
    pub fn literal(&self) -> String {
        match self {
            Value::Null => "NULL".to_owned(),
            Value::Number(digits) => (*digits).to_owned(),
            Value::Double(digits) if digits.contains('e') => (*digits).to_owned(),
            Value::Double(digits) => format!("{digits}e0"),
            Value::Bytes(bytes) => string("binary", bytes),
            Value::Text { charset, bytes } => string(charset, bytes),
            // Write a date with zero parts as a plain string: `DATE'..'` would fail, even where the date may be stored.
            Value::Temporal("DATE" | "TIMESTAMP", text) if text.contains("-00") => {
                format!("'{text}'")
            }
            Value::Temporal(keyword, text) => format!("{keyword}'{text}'"),
            Value::Json(document) => document.literal(),
        }
    }

    /// The value as SQL for comparing with a column of its type. A zero date is written as 0, because in strict mode
    /// '0000-00-00' finds no row or fails.
    pub fn key_literal(&self) -> String {
        match self {
            Value::Temporal("DATE" | "TIMESTAMP", text)
                if !text.contains(|it| matches!(it, '1'..='9')) =>
            {
                "0".to_owned()
            }
            _ => self.literal(),
        }
    }

    /// The bytes of a string or JSON value, which may be long. `None` for other types.
    pub fn payload(&self) -> Option<&[u8]> {
        match self {
            Value::Bytes(bytes) | Value::Text { bytes, .. } => Some(bytes),
            Value::Json(document) => Some(document.text()),
            _ => None,
        }
    }

    /// SQL that rebuilds the value from a variable holding its [`Value::payload`], so it can be sent in pieces.
    pub fn of_variable(&self, variable: &str) -> String {
        match self {
            Value::Bytes(_) => variable.to_owned(),
            Value::Text { charset, .. } => format!("CONVERT({variable} USING {charset})"),
            Value::Json(document) => document.around(&format!("CONVERT({variable} USING utf8mb4)")),
            _ => self.literal(),
        }
    }
}

/// A hex literal with a character set introducer. Without the introducer, MySQL may read it as a number.
pub fn string(charset: &str, bytes: &[u8]) -> String {
    format!("_{charset} x'{}'", hex(bytes))
}

pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// The inverse of [`hex`], for digits in either case.
pub fn unhex(digits: &[u8]) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(digits).ok()
}

pub fn is_null(literal: &[u8]) -> bool {
    literal.eq_ignore_ascii_case(b"NULL")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_values_become_sql_literals_of_the_same_type() {
        let sjis = || Form::of_column("varchar", "sjis_bin");
        let either = || Form::BytesOr(Box::new(Form::Text));
        for (form, field, expected) in [
            (Form::Number, "v1.50", "1.50"),
            (Form::Number, "", "NULL"),
            (Form::Double, "v0.1", "0.1e0"),
            (Form::Double, "v1e100", "1e100"),
            (Form::Text, "va'b", "_utf8mb4 x'612762'"),
            (Form::Text, "v", "_utf8mb4 x''"),
            (sjis(), "va", "_utf8mb4 x'61'"),
            (sjis(), "s\\", "_sjis x'5c'"),
            (Form::Bytes, "v1", "_binary x'31'"),
            (either(), "ba", "_binary x'61'"),
            (either(), "va", "_utf8mb4 x'61'"),
            (
                Form::AnyOr(Box::new(sjis())),
                "ncp1251 a b",
                "_cp1251 x'612062'",
            ),
            (Form::Date, "v2020-01-02", "DATE'2020-01-02'"),
            (Form::Date, "v0000-00-00", "'0000-00-00'"),
            (Form::Time, "v-00:00:01.5", "TIME'-00:00:01.5'"),
        ] {
            let value = form.read(Some(field.as_bytes())).unwrap();
            assert_eq!(value.literal(), expected);
        }
    }

    #[test]
    fn an_inexact_or_malformed_field_is_an_error() {
        for (form, field, expected) in [
            (Form::Bytes, None, Inexact::TooLong),
            (Form::Date, Some("!"), Inexact::InvalidDate),
            (Form::Timestamp, Some("!"), Inexact::AmbiguousTime),
            (Form::Number, Some("v1 OR 1"), Inexact::Unreadable),
            (Form::Date, Some("v2020' OR '"), Inexact::Unreadable),
        ] {
            assert_eq!(form.read(field.map(str::as_bytes)), Err(expected));
        }
    }
}
