//! Encodes fetched rows as one JSON array, to be sent to another server inside a statement.
//! `select::transfer` writes the SQL for both ends.

use std::borrow::Cow;

use vt_sql::value::{Document, Form, Inexact, Value, hex};

use super::encoding;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::refusal::Refusal;

/// An empty JSON array, used for a fetch without rows.
pub const NO_ROWS: &[u8] = b"_utf8mb4'[]'";

/// A column's encoding in JSON. JSON is always UTF-8, so text that might not survive conversion is sent as bytes.
pub fn form(column: &Column) -> &Form {
    match &column.form {
        Form::TextFor(_) => &Form::Bytes,
        form => form,
    }
}

/// Collects the rows of one fetch into a JSON array as they arrive.
#[derive(Debug)]
pub struct Shipment<'a> {
    columns: &'a [Column],
    document: Document,
    rows: usize,
    /// Whether the rows come from [`encoding::select`].
    pub(super) is_of_stored: bool,
    pub(crate) has_zero_dates: bool,
}

impl<'a> Shipment<'a> {
    pub(crate) fn new(columns: &'a [Column]) -> Self {
        let mut document = Document::default();
        document.push(b"[");
        Shipment {
            columns,
            document,
            rows: 0,
            is_of_stored: false,
            has_zero_dates: false,
        }
    }

    /// The length of [`Shipment::into_sql`], roughly: a literal has two digits for each byte.
    pub fn bytes(&self) -> usize {
        2 * self.document.text().len()
    }

    /// Adds a fetched row to the JSON array. If it has zero dates, a flag for each date column follows its values.
    pub fn add(&mut self, row: &[Option<Vec<u8>>]) -> Result<(), Refusal> {
        let (columns, fields) = (self.columns, row.iter().map(Option::as_deref));
        if self.is_of_stored {
            let both = columns.iter().zip(fields);
            self.add_tagged(both.map(|(column, field)| encoding::field(column, field)))
        } else {
            self.add_tagged(fields.map(|it| it.map(Cow::Borrowed)))
        }
    }

    /// Like `add`, for fields as [`Form::read`] expects them.
    pub(crate) fn add_tagged<'f>(
        &mut self,
        row: impl Iterator<Item = Option<Cow<'f, [u8]>>>,
    ) -> Result<(), Refusal> {
        self.document
            .push(if self.rows == 0 { b"[" } else { b",[" });
        let mut zeros = Vec::new();
        for (at, (column, field)) in self.columns.iter().zip(row).enumerate() {
            let inexact = |reason| Refusal::Inexact(column.name.clone(), reason);
            let mut value = form(column).read(field.as_deref()).map_err(inexact)?;
            if column.is_date() {
                let is_zero = matches!(value, Value::Temporal(_, it) if !it.contains(|it| matches!(it, '1'..='9')));
                zeros.push(u8::from(is_zero));
                if is_zero {
                    value = Value::Null;
                }
            }
            self.put(at, column, &value).map_err(inexact)?;
            self.document.push(b",");
        }
        if zeros.contains(&1) {
            self.has_zero_dates = true;
            self.document.push(format!("[{zeros:?}]]").as_bytes())
        } else {
            self.document.push(b"null]")
        }
        self.rows += 1;
        Ok(())
    }

    fn put(&mut self, at: usize, column: &Column, value: &Value<'_>) -> Result<(), Inexact> {
        let text = match (value, column.kind) {
            (Value::Null, _) => "null".to_owned(),
            (Value::Json(inner), _) => {
                // Wrap the JSON value in an array, so that JSON null differs from SQL NULL.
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

    /// Appends a JSON string byte by byte, because MySQL's utf8mb4 allows surrogates and Rust's strings do not.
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

    /// The rows as a SQL literal, which replaces this fetch's placeholders in the parts.
    pub fn into_sql(mut self) -> Vec<u8> {
        self.document.push(b"]");
        self.document.literal().into_bytes()
    }
}
