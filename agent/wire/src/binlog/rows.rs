//! Splits row events into the stored bytes of their columns. It interprets no value.

pub mod keyed;

use super::{CHECKSUM_LENGTH, EVENT_HEADER_LENGTH, EventHeader, EventType};
use crate::{Malformed, PayloadReader};

const WRITE_ROWS: u8 = 30;
const UPDATE_ROWS: u8 = 31;
const DELETE_ROWS: u8 = 32;
const XA_PREPARE: u8 = 38;
const ENUM: u8 = 247;
const SET: u8 = 248;
const STRING: u8 = 254;

/// How the values of a column are delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Size {
    Fixed(usize),
    /// The value is preceded by its length, which takes this many bytes.
    Prefixed(usize),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableMap {
    pub id: u64,
    sizes: Vec<Size>,
}

/// One version of a row. A column is `None` if it is NULL.
pub type Image<'a> = [Option<&'a [u8]>];

fn body(event: &[u8], has_checksum: bool) -> Result<PayloadReader<'_>, Malformed> {
    let end = event
        .len()
        .saturating_sub(usize::from(has_checksum) * CHECKSUM_LENGTH);
    let mut reader = PayloadReader::new(&event[..end]);
    reader.take(EVENT_HEADER_LENGTH)?;
    Ok(reader)
}

fn is_set(bits: &[u8], at: usize) -> bool {
    bits[at / 8] & 1 << (at % 8) != 0
}

fn little_endian(bytes: &[u8]) -> u64 {
    let bytes = bytes.iter().rev();
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The number of bytes in which MySQL stores this many DECIMAL digits.
#[must_use]
pub fn digits_length(digits: usize) -> usize {
    digits / 9 * 4 + [0, 1, 1, 2, 2, 3, 3, 4, 4][digits % 9]
}

fn size(kind: u8, metadata: &mut PayloadReader<'_>) -> Result<Size, Malformed> {
    let mut byte = || metadata.u8().map(usize::from);
    let prefix = |length_max: usize| Size::Prefixed(if length_max > 255 { 2 } else { 1 });
    Ok(match kind {
        1 | 13 => Size::Fixed(1),
        2 => Size::Fixed(2),
        9 | 10 | 11 | 14 => Size::Fixed(3),
        3 | 7 => Size::Fixed(4),
        8 | 12 => Size::Fixed(8),
        // FLOAT and DOUBLE
        4 | 5 => Size::Fixed(byte()?),
        // VARCHAR
        15 => prefix(byte()? | byte()? << 8),
        // BIT
        16 => Size::Fixed(byte()?.div_ceil(8) + byte()?),
        // TIMESTAMP, DATETIME and TIME, each with the digits of its fraction
        17 => Size::Fixed(4 + byte()?.div_ceil(2)),
        18 => Size::Fixed(5 + byte()?.div_ceil(2)),
        19 => Size::Fixed(3 + byte()?.div_ceil(2)),
        // DECIMAL
        246 => {
            let (precision, scale) = (byte()?, byte()?);
            Size::Fixed(digits_length(precision.saturating_sub(scale)) + digits_length(scale))
        }
        // VECTOR, JSON, BLOB and GEOMETRY
        242 | 245 | 252 | 255 => Size::Prefixed(byte()?.min(4)),
        STRING => match (byte()?, byte()?) {
            (real, length) if real == usize::from(ENUM) || real == usize::from(SET) => {
                Size::Fixed(length)
            }
            // For CHAR columns longer than 255 bytes, MySQL stores the two high bits of the length in the type byte.
            (real, length) => prefix(((real & 0x30) ^ 0x30) << 4 | length),
        },
        _ => return Err(Malformed("table with a column of an unknown type")),
    })
}

impl TableMap {
    pub fn parse(event: &[u8], has_checksum: bool) -> Result<Self, Malformed> {
        Self::read(&mut body(event, has_checksum)?)
    }

    fn read(reader: &mut PayloadReader<'_>) -> Result<Self, Malformed> {
        let id = little_endian(reader.take(6)?);
        reader.u16()?;
        for _name in ["schema", "table"] {
            reader.lenenc_bytes()?;
            reader.u8()?;
        }
        let kinds = reader.lenenc_bytes()?;
        let mut metadata = PayloadReader::new(reader.lenenc_bytes()?);
        let sizes = kinds.iter().map(|kind| size(*kind, &mut metadata));
        Ok(Self {
            id,
            sizes: sizes.collect::<Result<_, _>>()?,
        })
    }

    #[must_use]
    pub fn column_count(&self) -> usize {
        self.sizes.len()
    }
}

/// A WRITE_ROWS, UPDATE_ROWS or DELETE_ROWS event.
#[derive(Debug)]
pub struct Rows<'a> {
    pub table_id: u64,
    pub is_update: bool,
    rest: PayloadReader<'a>,
}

impl<'a> Rows<'a> {
    /// Returns `None` if this is not a row event. Fails for rows in a format that cannot be split.
    pub fn parse(event: &'a [u8], has_checksum: bool) -> Result<Option<Self>, Malformed> {
        let kind = EventHeader::parse(event)?.kind;
        match kind.0 {
            WRITE_ROWS | UPDATE_ROWS | DELETE_ROWS => {}
            _ if kind == EventType::TRANSACTION_PAYLOAD => {
                return Err(Malformed(
                    "compressed transaction (binlog_transaction_compression)",
                ));
            }
            23..=25 | 39 => {
                return Err(Malformed(
                    "partial or old row event (binlog_row_value_options, log_bin_use_v1_row_events)",
                ));
            }
            _ => return Ok(None),
        }
        let mut rest = body(event, has_checksum)?;
        let table_id = little_endian(rest.take(6)?);
        rest.u16()?;
        let extra = usize::from(rest.u16()?);
        rest.take(extra.saturating_sub(2))?;
        Ok(Some(Self {
            table_id,
            is_update: kind.0 == UPDATE_ROWS,
            rest,
        }))
    }

    /// Calls `visit` for each row, and twice for an updated one.
    pub fn each_image<E: From<Malformed>>(
        mut self,
        table: &TableMap,
        visit: impl FnMut(&Image<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let logged = self.logged_columns(table)?;
        if logged.iter().any(|it| it.len() < table.sizes.len()) {
            return Err(Malformed("row without all its columns (binlog_row_image)").into());
        }
        self.split(table, &logged, visit)
    }

    /// Like `each_image`, but for any `binlog_row_image`. A column that is not logged appears as NULL.
    pub fn each_partial_image<E: From<Malformed>>(
        mut self,
        table: &TableMap,
        visit: impl FnMut(&Image<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let logged = self.logged_columns(table)?;
        self.split(table, &logged, visit)
    }

    /// The positions of the columns in each image of a row.
    fn logged_columns(&mut self, table: &TableMap) -> Result<Vec<Vec<usize>>, Malformed> {
        let count = table.sizes.len();
        if count == 0 || self.rest.lenenc()? != count as u64 {
            return Err(Malformed("row event that does not match its table"));
        }
        let mut logged = Vec::new();
        for _ in 0..=usize::from(self.is_update) {
            let present = self.rest.take(count.div_ceil(8))?;
            logged.push(Vec::from_iter((0..count).filter(|at| is_set(present, *at))));
        }
        if logged.iter().all(Vec::is_empty) {
            Err(Malformed("row without any column (binlog_row_image)"))
        } else {
            Ok(logged)
        }
    }

    fn split<E: From<Malformed>>(
        mut self,
        table: &TableMap,
        logged: &[Vec<usize>],
        mut visit: impl FnMut(&Image<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut image = vec![None; table.sizes.len()];
        for columns in logged.iter().cycle() {
            if self.rest.is_empty() {
                break;
            }
            let nulls = self.rest.take(columns.len().div_ceil(8))?;
            image.fill(None);
            for (at, column) in columns.iter().enumerate() {
                let length = match table.sizes[*column] {
                    _ if is_set(nulls, at) => continue,
                    Size::Fixed(length) => length,
                    Size::Prefixed(width) => little_endian(self.rest.take(width)?) as usize,
                };
                image[*column] = Some(self.rest.take(length)?);
            }
            visit(&image)?;
        }
        Ok(())
    }
}

#[must_use]
pub fn is_insert(event: &[u8]) -> bool {
    EventHeader::parse(event).is_ok_and(|it| it.kind.0 == WRITE_ROWS)
}

#[must_use]
pub fn is_delete(event: &[u8]) -> bool {
    EventHeader::parse(event).is_ok_and(|it| it.kind.0 == DELETE_ROWS)
}

/// Whether the event ends an XA PREPARE. `XA COMMIT ... ONE PHASE` writes an event of the same type.
#[must_use]
pub fn is_xa_prepare(event: &[u8]) -> bool {
    EventHeader::parse(event).is_ok_and(|it| it.kind.0 == XA_PREPARE)
        && event.get(EVENT_HEADER_LENGTH) == Some(&0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        let length = (19 + body.len() as u32).to_le_bytes();
        [&[0, 0, 0, 0, kind, 0, 0, 0, 0][..], &length, &[0; 6], body].concat()
    }

    /// A table with the columns INT, VARCHAR of 300 bytes, CHAR of 400 bytes, ENUM and DECIMAL(10,2).
    fn table() -> TableMap {
        let columns = [5, 3, 15, 254, 254, 246];
        let metadata = [8, 44, 1, 0xEE, 144, 247, 1, 10, 2];
        let body = [
            &[9, 0, 0, 0, 0, 0, 0, 0][..],
            b"\x01s\0\x01t\0",
            &columns,
            &metadata,
        ];
        TableMap::parse(&event(19, &body.concat()), false).unwrap()
    }

    fn images(event: &[u8]) -> Result<Vec<Vec<Option<Vec<u8>>>>, Malformed> {
        let mut found = Vec::new();
        let rows = Rows::parse(event, false)?.unwrap();
        rows.each_image::<Malformed>(&table(), |image| {
            found.push(image.iter().map(|it| it.map(<[u8]>::to_vec)).collect());
            Ok(())
        })?;
        Ok(found)
    }

    #[test]
    fn an_update_has_two_row_images_and_a_truncated_event_is_an_error() {
        let head = [9, 0, 0, 0, 0, 0, 0, 0, 2, 0, 5, 0xFF, 0xFF];
        let before = b"\0\x07\0\0\0\x02\0ab\x01\0c\x02\x80\0\0\x01\x32";
        let whole = event(31, &[&head[..], before, b"\x1E\x08\0\0\0"].concat());
        let found = images(&whole).unwrap();
        assert_eq!(found[0][1].as_deref(), Some(&b"ab"[..]));
        assert_eq!(found[0][2].as_deref(), Some(&b"c"[..]));
        assert_eq!(found[1], [Some(vec![8, 0, 0, 0]), None, None, None, None]);
        assert!(images(&whole[..whole.len() - 1]).is_err());
    }

    #[test]
    fn row_events_without_a_full_row_image_are_refused() {
        let minimal = event(32, &[9, 0, 0, 0, 0, 0, 0, 0, 2, 0, 5, 1, 0, 7, 0, 0, 0]);
        assert!(images(&minimal).is_err());
        assert!(Rows::parse(&event(40, &[]), false).is_err());
        assert!(Rows::parse(&event(16, &[]), false).unwrap().is_none());
    }
}
