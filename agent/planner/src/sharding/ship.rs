//! Rows on their way to another server. The one that has them gives each value as [`crate::value`] reads it. The router makes one JSON array
//! of them, and the other server reads that by JSON_TABLE, whose columns have the types and collations of the table's own.

use super::refusal::Refusal;
use super::types::collated;
use super::{Column, ColumnKind, Statement};
use crate::splice::{Text, quoted_name};
use crate::syntax::NodeKind;
use crate::value::{Document, Form, Inexact, Value, hex};

/// In the place of rows that nobody has.
pub const NO_ROWS: &[u8] = b"'[]'";

/// Longer values travel as LONGTEXT.
const VARCHAR_MAX: usize = 16_000;
/// The longest character has so many bytes.
const CHARACTER_LENGTH_MAX: usize = 4;

fn is_date(column: &Column) -> bool {
    matches!(column.kind, ColumnKind::Date | ColumnKind::DateTime)
}

/// JSON has UTF-8 alone: a text that might not come back from that travels as its bytes.
fn form(column: &Column) -> &Form {
    match &column.form {
        Form::TextFor(_) => &Form::Bytes,
        form => form,
    }
}

/// The select list that reads a row.
pub fn select_list(statement: &Statement<'_>, columns: &[&Column]) -> Vec<u8> {
    let is_query = statement.tree.kind(statement.tree.root()) == NodeKind::Query;
    let list = columns.iter().map(|column| {
        let form = match form(column) {
            // A query shows the local time, which is the same in both hours that have it.
            Form::Timestamp if is_query => &Form::DateTime,
            form => form,
        };
        form.select(&quoted_name(&column.name))
    });
    list.collect::<Vec<_>>().join(", ").into_bytes()
}

/// The rows of one fetch, as they arrive.
#[derive(Debug)]
pub struct Shipment<'a> {
    columns: &'a [Column],
    document: Document,
    rows: usize,
}

impl<'a> Shipment<'a> {
    pub(super) fn new(columns: &'a [Column]) -> Self {
        let mut document = Document::default();
        document.push(b"[");
        Shipment {
            columns,
            document,
            rows: 0,
        }
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Adds a row of [`select_list`]. Behind its values stands which of its dates are zero, if any is.
    pub fn add(&mut self, row: &[Option<Vec<u8>>]) -> Result<(), Refusal> {
        self.document
            .push(if self.rows == 0 { b"[" } else { b",[" });
        let mut zeros = Vec::new();
        for (at, (column, field)) in self.columns.iter().zip(row).enumerate() {
            let inexact = |reason| Refusal::Inexact(column.name.clone(), reason);
            let mut value = form(column).read(field.as_deref()).map_err(inexact)?;
            if is_date(column) {
                let is_zero = matches!(value, Value::Temporal(_, it) if !it.contains(|it| matches!(it, '1'..='9')));
                zeros.push(u8::from(is_zero));
                if is_zero {
                    value = Value::Null;
                }
            }
            self.put(at, column, &value).map_err(inexact)?;
            self.document.push(b",");
        }
        match zeros.contains(&1) {
            true => self.document.push(format!("[{zeros:?}]]").as_bytes()),
            false => self.document.push(b"null]"),
        }
        self.rows += 1;
        Ok(())
    }

    fn put(&mut self, at: usize, column: &Column, value: &Value<'_>) -> Result<(), Inexact> {
        let text = match (value, column.kind) {
            (Value::Null, _) => "null".to_owned(),
            (Value::Json(inner), _) => {
                // In an array, so that JSON's null is not SQL's.
                self.document.push(b"[");
                let path = format!("[{}][{at}][0]", self.rows);
                self.document.append(&path, inner);
                "]".to_owned()
            }
            (Value::Number(digits), ColumnKind::Decimal) => format!("\"{digits}\""),
            (Value::Number(digits), _) => {
                let number: i128 = digits.parse().map_err(|_| Inexact::Unreadable)?;
                number.to_string()
            }
            (Value::Double(text) | Value::Temporal(_, text), _) => format!("\"{text}\""),
            (Value::Bytes(bytes), ColumnKind::Vector) => {
                let numbers = bytes.as_chunks().0.iter();
                let numbers = numbers.map(|it| format!("{:e}", f32::from_le_bytes(*it)));
                format!("\"[{}]\"", numbers.collect::<Vec<_>>().join(","))
            }
            (Value::Bytes(bytes), _) => format!("\"{}\"", hex(bytes)),
            (Value::Text { bytes, .. }, _) => {
                self.put_text(bytes);
                return Ok(());
            }
        };
        self.document.push(text.as_bytes());
        Ok(())
    }

    /// Byte by byte: MySQL's utf8mb4 has surrogates, which Rust's strings do not.
    fn put_text(&mut self, bytes: &[u8]) {
        let mut text = Vec::with_capacity(bytes.len() + 2);
        text.push(b'"');
        for byte in bytes {
            match byte {
                b'"' | b'\\' => text.extend([b'\\', *byte]),
                ..b' ' => text.extend(format!("\\u{byte:04x}").bytes()),
                _ => text.push(*byte),
            }
        }
        text.push(b'"');
        self.document.push(&text);
    }

    /// What fills the holes of its fetch.
    pub fn into_sql(mut self) -> Vec<u8> {
        self.document.push(b"]");
        self.document.literal().into_bytes()
    }
}

/// A SELECT of the rows of a fetch, or of none.
pub fn arrived(columns: &[&Column], fetch: Option<usize>) -> Text {
    let (mut list, mut types, mut zeros) = (Vec::new(), Vec::new(), Vec::new());
    let mut fixed = Vec::new();
    for (at, column) in columns.iter().enumerate() {
        let kind = type_of(column);
        types.push(format!("c{at} {kind} PATH '$[{at}]' ERROR ON ERROR"));
        let value = match (column.kind, &column.form) {
            (ColumnKind::Json, _) => format!("JSON_EXTRACT(c{at}, '$[0]')"),
            (ColumnKind::Vector, _) => format!("STRING_TO_VECTOR(c{at})"),
            // It sets the SRID that the value has, and so gives the bytes the type of a geometry.
            (ColumnKind::Geometry, _) => format!("ST_SRID(UNHEX(c{at}), ST_SRID(UNHEX(c{at})))"),
            // No function gives a BINARY. A second table does, but it would make base64 of a BLOB.
            (ColumnKind::FixedBinary(_), _) => {
                fixed.push(format!(
                    ", JSON_TABLE(JSON_ARRAY(UNHEX(sent.c{at})), '$' COLUMNS (b{at} {} PATH '$[0]' ERROR ON ERROR)) AS bytes{at}",
                    column.definition
                ));
                format!("b{at}")
            }
            // The value takes the place of a column's one character, and so has a column's rank when collations meet.
            (_, Form::Bytes) => {
                types.push(format!("k{at} varbinary(1) EXISTS PATH '$'"));
                format!("INSERT(k{at}, 1, 1, UNHEX(c{at}))")
            }
            (_, Form::TextFor(charset)) => {
                types.push(format!(
                    "k{at} {} EXISTS PATH '$'",
                    collated("varchar(1)", column)
                ));
                format!("INSERT(k{at}, 1, 1, CONVERT(UNHEX(c{at}) USING {charset}))")
            }
            // A strict session takes 0000-00-00 from no text, but from an EXISTS that is false. That warns, so only rows that need it get one.
            _ if is_date(column) => {
                let place = zeros.len();
                zeros.push(format!(
                    "f{at} INT PATH '$[{place}]', z{at} {kind} EXISTS PATH '$.z'"
                ));
                format!("IF(f{at}, z{at}, c{at})")
            }
            _ => format!("c{at}"),
        };
        list.push(format!("{value} AS {}", quoted_name(&column.name)));
    }
    if !zeros.is_empty() {
        types.push(format!(
            "NESTED PATH '$[{}][*]' COLUMNS ({})",
            columns.len(),
            zeros.join(", ")
        ));
    }
    let mut text = Text::from(format!("(SELECT {} FROM JSON_TABLE(", list.join(", ")));
    match fetch {
        Some(fetch) => text.push_hole(fetch),
        None => text.push(NO_ROWS),
    }
    text.push(
        format!(
            ", '$[*]' COLUMNS ({})) AS sent{})",
            types.join(", "),
            fixed.concat()
        )
        .as_bytes(),
    );
    text
}

/// The type in which a value arrives, without what servers warn of: widths of integers, UNSIGNED with other numbers.
fn type_of(column: &Column) -> String {
    let before = |ends: &[char]| column.definition.split(ends).next().unwrap_or_default();
    let text = |length: Option<usize>| match length {
        Some(length @ ..VARCHAR_MAX) => format!("varchar({length})"),
        _ => "longtext".to_owned(),
    };
    let characters = match column.kind {
        // Members that the information schema shows as `?` have one character, too.
        ColumnKind::Named => Some(column.definition.len()),
        ColumnKind::Vector => None,
        _ => column.size(0),
    };
    let digits = |per_character| text(characters.map(|it| it * per_character)) + " CHARSET ascii";
    match (column.kind, &column.form) {
        (ColumnKind::Integer { min: 0, .. }, _) => format!("{} unsigned", before(&['(', ' '])),
        (ColumnKind::Integer { .. }, _) => before(&['(', ' ']).to_owned(),
        // JSON_TABLE spoils the bits that fill no whole byte.
        (ColumnKind::Bit, _) => format!("bit({})", characters.unwrap_or(1).next_multiple_of(8)),
        (_, Form::Bytes) => digits(2),
        (_, Form::TextFor(_)) => digits(2 * CHARACTER_LENGTH_MAX),
        (ColumnKind::Named, _) => collated(&text(characters), column),
        _ => collated(before(&[' ']), column),
    }
}
