//! Reads the row changes in a row event with their primary keys, and builds events that delete and reinsert one row.

use std::collections::BTreeMap;

use super::{DELETE_ROWS, Rows, Size, TableMap, WRITE_ROWS, body, is_insert, little_endian};
use crate::binlog::{EVENT_HEADER_LENGTH, EventType, edit};
use crate::reader::put_lenenc;
use crate::{Malformed, PayloadReader};

/// The types of the optional table map fields that list the primary key's columns, without and with prefix lengths.
const PRIMARY_KEY: u8 = 8;
const PRIMARY_KEY_WITH_PREFIXES: u8 = 9;
/// The type of the field with the columns' names, which only `binlog_row_metadata = FULL` logs.
const COLUMN_NAMES: u8 = 4;
/// A row event's flags and extra data: end of statement, no foreign key checks, and no extra data.
const ROWS_HEADER: [u8; 4] = [3, 0, 2, 0];

#[derive(Debug, PartialEq, Eq)]
pub struct KeyedTable {
    map: TableMap,
    /// All columns, if the table has no primary key.
    key: Vec<usize>,
    names: Vec<Vec<u8>>,
    /// The table map without header and checksum.
    body: Vec<u8>,
}

/// The stored values in a row image, by column number. `binlog_row_image` may omit some columns.
pub type Row<'a> = BTreeMap<usize, Option<&'a [u8]>>;

#[derive(Debug)]
pub struct Change<'a> {
    pub old: Option<Row<'a>>,
    /// The new row, including the unchanged columns that only `old` has logged.
    pub new: Option<Row<'a>>,
}

fn is_set(bits: &[u8], at: usize) -> bool {
    bits[at / 8] & 1 << (at % 8) != 0
}

/// What a table map says about the table's primary key.
#[derive(Debug)]
pub enum PrimaryKey {
    Listed(KeyedTable),
    Absent(KeyedTable),
    /// The table may have one, but `binlog_row_metadata` was MINIMAL.
    NotLogged,
}

impl KeyedTable {
    /// Parses a table map.
    pub fn parse(event: &[u8], has_checksum: bool) -> Result<PrimaryKey, Malformed> {
        let mut reader = body(event, has_checksum)?;
        let (body, map) = (reader.rest().to_vec(), TableMap::read(&mut reader)?);
        reader.take(map.sizes.len().div_ceil(8))?;
        let (mut key, mut names) = (Vec::new(), Vec::new());
        while !reader.is_empty() {
            let (kind, mut field) = (reader.u8()?, PayloadReader::new(reader.lenenc_bytes()?));
            while kind == COLUMN_NAMES && !field.is_empty() {
                names.push(field.lenenc_bytes()?.to_vec());
            }
            while matches!(kind, PRIMARY_KEY | PRIMARY_KEY_WITH_PREFIXES) && !field.is_empty() {
                key.push(field.lenenc()? as usize);
                if kind == PRIMARY_KEY_WITH_PREFIXES {
                    field.lenenc()?;
                }
            }
        }
        let mut table = Self {
            map,
            key,
            names,
            body,
        };
        Ok(if !table.key.is_empty() {
            PrimaryKey::Listed(table)
        } else if table.names.is_empty() {
            PrimaryKey::NotLogged
        } else {
            table.key.extend(0..table.column_count());
            PrimaryKey::Absent(table)
        })
    }

    fn column_count(&self) -> usize {
        self.map.sizes.len()
    }

    /// The number of the column with this name.
    #[must_use]
    pub fn position(&self, name: &[u8]) -> Option<usize> {
        self.names
            .iter()
            .position(|it| it.eq_ignore_ascii_case(name))
    }

    /// The bytes of a stored string, without its length. `None` for a column of another type, such as ENUM.
    #[must_use]
    pub fn string<'a>(&self, column: usize, stored: &'a [u8]) -> Option<&'a [u8]> {
        match self.map.sizes.get(column)? {
            Size::Prefixed(width) => stored.get(*width..),
            Size::Fixed(_) => None,
        }
    }

    /// The number by which a row event refers to its table map.
    #[must_use]
    pub fn id_in(event: &[u8]) -> &[u8] {
        event
            .get(EVENT_HEADER_LENGTH..EVENT_HEADER_LENGTH + 6)
            .unwrap_or_default()
    }

    #[must_use]
    pub fn key_of(&self, row: &Row<'_>) -> Vec<u8> {
        Vec::from_iter(self.key.iter().filter_map(|at| *row.get(at)?)).concat()
    }

    fn columns<'a>(&self, reader: &mut PayloadReader<'a>) -> Result<&'a [u8], Malformed> {
        reader.take(self.map.sizes.len().div_ceil(8))
    }

    fn row<'a>(
        &self,
        columns: &[u8],
        reader: &mut PayloadReader<'a>,
    ) -> Result<Row<'a>, Malformed> {
        let present = self
            .map
            .sizes
            .iter()
            .enumerate()
            .filter(|it| is_set(columns, it.0));
        let (nulls, mut row) = (
            reader.take(present.clone().count().div_ceil(8))?,
            Row::new(),
        );
        for (at, size) in present {
            let length = match *size {
                _ if is_set(nulls, row.len()) => None,
                Size::Fixed(length) => Some(length),
                Size::Prefixed(width) => Some(
                    width + little_endian(PayloadReader::new(reader.rest()).take(width)?) as usize,
                ),
            };
            row.insert(at, length.map(|it| reader.take(it)).transpose()?);
        }
        (!row.is_empty())
            .then_some(row)
            .ok_or(Malformed("row without columns"))
    }

    /// Encodes a column bitmap and the row, as in a row event. Columns that `row` lacks come from the encoded `before`.
    #[must_use]
    pub fn encode(&self, row: &Row<'_>, before: &[u8]) -> Vec<u8> {
        let reader = &mut PayloadReader::new(before);
        let mut all = self
            .columns(reader)
            .and_then(|it| self.row(it, reader))
            .unwrap_or_default();
        all.extend(row.iter().map(|(at, value)| (*at, *value)));
        let nulls = self.map.sizes.len().div_ceil(8);
        let mut bytes = vec![0; nulls + all.len().div_ceil(8)];
        for (number, (at, value)) in all.into_iter().enumerate() {
            bytes[at / 8] |= 1 << (at % 8);
            bytes[nulls + number / 8] |= u8::from(value.is_none()) << (number % 8);
            bytes.extend_from_slice(value.unwrap_or_default());
        }
        bytes
    }

    /// Whether both tables store their columns in the same format.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        self.body[8..] == other.body[8..]
    }

    pub fn changes<'a>(
        &self,
        event: &'a [u8],
        has_checksum: bool,
    ) -> Result<Vec<Change<'a>>, Malformed> {
        let mut changes = Vec::new();
        let Some(Rows {
            is_update,
            mut rest,
            ..
        }) = Rows::parse(event, has_checksum)?
        else {
            return Ok(changes);
        };
        rest.lenenc()?;
        let before = (!is_insert(event))
            .then(|| self.columns(&mut rest))
            .transpose()?;
        let after = (is_insert(event) || is_update)
            .then(|| self.columns(&mut rest))
            .transpose()?;
        while !rest.is_empty() {
            let old = before.map(|it| self.row(it, &mut rest)).transpose()?;
            let new = after.map(|it| self.row(it, &mut rest)).transpose()?;
            let new = new.map(|new| {
                let mut row = old.clone().unwrap_or_default();
                row.extend(new);
                row
            });
            changes.push(Change { old, new });
        }
        Ok(changes)
    }

    /// Builds a DELETE and an INSERT of an encoded row, each after its table map, with the time and server of `like`.
    #[must_use]
    pub fn replacement(&self, row: &[u8], like: &[u8], has_checksum: bool) -> [Vec<u8>; 4] {
        let count = self.map.sizes.len();
        let mut rows = [&self.body[..6], &ROWS_HEADER].concat();
        put_lenenc(&mut rows, count as u64);
        rows.extend_from_slice(row);
        let map = (EventType::TABLE_MAP.0, &self.body);
        [map, (DELETE_ROWS, &rows), map, (WRITE_ROWS, &rows)]
            .map(|(kind, body)| edit::event(like, (kind, 0), body, has_checksum))
    }
}
