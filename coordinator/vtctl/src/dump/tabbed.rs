//! Reads the data files of a MySQL Shell dump: one row per line, with tab-separated values, described by a JSON file
//! for each table.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Rows, Settings, quoted};

/// The `options` object of a table's JSON file in a MySQL Shell dump.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Tabbed {
    pub schema: String,
    pub table: String,
    columns: Vec<String>,
    decode_columns: BTreeMap<String, String>,
    fields_terminated_by: Option<String>,
    fields_enclosed_by: Option<String>,
    fields_escaped_by: Option<String>,
    lines_terminated_by: Option<String>,
}

impl Tabbed {
    /// Whether the rows are in MySQL Shell's default format.
    pub fn is_default(&self) -> bool {
        let signs = [
            (&self.fields_terminated_by, "\t"),
            (&self.fields_enclosed_by, ""),
            (&self.fields_escaped_by, "\\"),
            (&self.lines_terminated_by, "\n"),
        ];
        signs
            .iter()
            .all(|(sign, usual)| sign.as_ref().is_none_or(|it| it == usual))
            && self
                .decode_columns
                .values()
                .all(|it| it == "FROM_BASE64" || it == "UNHEX")
    }

    /// Returns an empty `Rows` for this table.
    pub fn empty(&self, settings: &Settings) -> Rows {
        let names: Vec<String> = self.columns.iter().map(|it| quoted(it)).collect();
        let columns = format!("({})", names.join(",")).into_bytes();
        Rows {
            table: self.table.clone(),
            settings: settings.for_rows(),
            columns,
            values: Vec::new(),
            count: 0,
        }
    }

    /// Parses one line of a data file, and appends it to `rows`.
    pub fn add(&self, line: &[u8], rows: &mut Rows) -> Result<(), String> {
        let line = line
            .strip_suffix(b"\n")
            .ok_or("the file is truncated: make the dump again")?;
        let fields = line.split(|byte| *byte == b'\t');
        let (found, wanted) = (fields.clone().count(), self.columns.len());
        if found != wanted {
            return Err(format!(
                "{found} values for {wanted} columns: make the dump again"
            ));
        }
        let values = &mut rows.values;
        values.extend((rows.count > 0).then_some(b','));
        for (index, (field, column)) in fields.zip(&self.columns).enumerate() {
            values.push(if index == 0 { b'(' } else { b',' });
            match (field, self.decode_columns.get(column)) {
                (b"\\N", _) => values.extend(b"NULL"),
                (_, None) => literal(field, values),
                (_, Some(function)) => {
                    values.extend(function.bytes().chain(*b"("));
                    literal(field, values);
                    values.push(b')');
                }
            }
        }
        values.push(b')');
        rows.count += 1;
        Ok(())
    }
}

/// Appends a field as an SQL string literal. A field already has SQL's backslash escapes, but its quotes are unescaped.
fn literal(field: &[u8], into: &mut Vec<u8>) {
    into.push(b'\'');
    let mut bytes = field.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => into.extend([byte, bytes.next().unwrap_or(byte)]),
            b'\'' => into.extend(b"''"),
            _ => into.push(byte),
        }
    }
    into.push(b'\'');
}
