//! Turns the value of a key column into an SQL literal, which is the same for a query's result and for a row event.

use chrono::DateTime;
use vt_planner::sharding::{Column, ColumnKind};
use vt_sql::value::string;
use vt_wire::binlog::rows::digits_length;

use crate::plan::table::{charset, quoted, type_name};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encoding {
    Signed,
    Unsigned,
    /// An ENUM or a SET, whose values are written as numbers.
    Enum,
    Year,
    Decimal {
        precision: usize,
        scale: usize,
    },
    /// The binary log omits the trailing zero bytes of a BINARY, so values are padded to `length`.
    String {
        charset: String,
        length: usize,
    },
    Date,
    /// A DATETIME with this many fractional digits.
    DateTime(usize),
    Timestamp(usize),
    Time(usize),
    Bit,
    /// A FLOAT or a DOUBLE.
    Real,
}

impl Encoding {
    /// Like [`Self::of`], but also for types that are unusual in a key, and that a lookup cannot have.
    pub fn of_any(column: &Column) -> Option<Self> {
        Self::of(column).or(match column.kind {
            ColumnKind::Named => Some(Self::Enum),
            ColumnKind::Time => Some(Self::Time(size(column, 0))),
            ColumnKind::Bit => Some(Self::Bit),
            ColumnKind::Float | ColumnKind::Double => Some(Self::Real),
            ColumnKind::Text | ColumnKind::Binary => Some(Self::String {
                charset: charset(column).to_owned(),
                length: 0,
            }),
            _ => None,
        })
    }

    /// The encoding of a column's values, if its type is a usual one for a key.
    pub fn of(column: &Column) -> Option<Self> {
        let size = |at| size(column, at);
        let string = |length| Self::String {
            charset: charset(column).to_owned(),
            length,
        };
        Some(match (column.kind, type_name(column)) {
            (_, "enum") => Self::Enum,
            (ColumnKind::Integer { min: 0, .. }, _) => Self::Unsigned,
            (ColumnKind::Integer { .. }, _) => Self::Signed,
            (ColumnKind::Year, _) => Self::Year,
            (ColumnKind::Decimal, _) => Self::Decimal {
                precision: size(0),
                scale: size(1),
            },
            (ColumnKind::FixedBinary(length), _) => string(length),
            (_, "char" | "varchar" | "varbinary") => string(0),
            (ColumnKind::Date, _) => Self::Date,
            (_, "datetime") => Self::DateTime(size(0)),
            (_, "timestamp") => Self::Timestamp(size(0)),
            _ => return None,
        })
    }

    /// The expression that reads a column for [`Self::of_result`].
    pub fn select(&self, column: &str) -> String {
        match self {
            // `+ 0` removes the zeros of ZEROFILL, and turns an ENUM into its number.
            Self::Signed
            | Self::Unsigned
            | Self::Enum
            | Self::Year
            | Self::Bit
            | Self::Decimal { .. } => {
                format!("{} + 0", quoted(column))
            }
            // MySQL would print a FLOAT with six digits, which equal no stored value.
            Self::Real => format!("{} + 0e0", quoted(column)),
            _ => quoted(column),
        }
    }

    /// The literal of a value that a session with `character_set_results = binary` has read.
    pub fn of_result(&self, value: &[u8]) -> String {
        let text = String::from_utf8_lossy(value);
        match self {
            Self::String { charset, .. } => string(charset, value),
            Self::Date | Self::DateTime(_) | Self::Timestamp(_) => format!("'{text}'"),
            Self::Time(_) => format!("TIME'{text}'"),
            Self::Real => text.parse().map_or_else(|_| text.to_string(), real),
            _ => text.into_owned(),
        }
    }

    /// The SQL literal of a value in a row event, for a session that is `utc_offset` seconds ahead of UTC.
    pub(super) fn of_log(&self, value: &[u8], utc_offset: i64) -> Option<String> {
        let little = || big_endian(value.iter().rev());
        Some(match self {
            Self::String { charset, length } => {
                let mut padded = value.to_vec();
                padded.resize(value.len().max(*length), 0);
                string(charset, &padded)
            }
            Self::Decimal { precision, scale } => decimal(value, *precision, *scale)?,
            _ if value.is_empty() || value.len() > 8 => return None,
            Self::Unsigned | Self::Enum => little().to_string(),
            Self::Bit => big_endian(value).to_string(),
            Self::Real if value.len() == 4 => real(f32::from_bits(little() as u32).into()),
            Self::Real => real(f64::from_bits(little())),
            Self::Time(digits) => time(value, *digits)?,
            Self::Signed => {
                let unused = 64 - 8 * value.len();
                ((little() << unused).cast_signed() >> unused).to_string()
            }
            Self::Year => match little() {
                0 => "0".to_owned(),
                year => (1900 + year).to_string(),
            },
            Self::Date => {
                let date = little();
                format!("'{:04}-{:02}-{:02}'", date >> 9, date >> 5 & 15, date & 31)
            }
            Self::DateTime(digits) => {
                let (whole, rest) = value.split_at_checked(5)?;
                let packed = big_endian(whole) & !(1 << 39);
                let (months, day) = (packed >> 22, packed >> 17 & 31);
                let (hour, minute, second) = (packed >> 12 & 31, packed >> 6 & 63, packed & 63);
                format!(
                    "'{:04}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02}{}'",
                    months / 13,
                    months % 13,
                    fraction(rest, *digits)?
                )
            }
            Self::Timestamp(digits) => {
                let (whole, rest) = value.split_at_checked(4)?;
                let time = match big_endian(whole).cast_signed() {
                    0 => "0000-00-00 00:00:00".to_owned(),
                    seconds => DateTime::from_timestamp(seconds + utc_offset, 0)?
                        .naive_utc()
                        .to_string(),
                };
                format!("'{time}{}'", fraction(rest, *digits)?)
            }
        })
    }
}

/// The `at`-th number, counted from 0, in a column's type such as `decimal(10,2)`.
fn size(column: &Column, at: usize) -> usize {
    let sizes = column.definition.split(['(', ',', ')']).skip(1);
    sizes.map_while(|it| it.parse().ok()).nth(at).unwrap_or(0)
}

fn real(value: f64) -> String {
    format!("{value:e}")
}

/// A TIME and its fraction are stored as one signed number, with half of its range added.
fn time(value: &[u8], digits: usize) -> Option<String> {
    let length = value.len().checked_sub(3)?;
    let number = i128::from(big_endian(value)) - (1 << (8 * value.len() - 1));
    let (sign, number) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
    let (bytes, packed) = (number.to_be_bytes(), number >> (8 * length));
    let (hour, minute, second) = (packed >> 12 & 1023, packed >> 6 & 63, packed & 63);
    let fraction = fraction(&bytes[bytes.len() - length..], digits)?;
    Some(format!(
        "TIME'{sign}{hour:02}:{minute:02}:{second:02}{fraction}'"
    ))
}

fn big_endian<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    let bytes = bytes.into_iter();
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Formats fractional seconds from the binary log, where each byte holds two decimal digits.
fn fraction(bytes: &[u8], digits: usize) -> Option<String> {
    let stored = format!(".{:01$}", big_endian(bytes), 2 * bytes.len());
    Some(stored.get(..digits + usize::from(digits > 0))?.to_owned())
}

/// A DECIMAL is stored in groups of nine digits, counted from its point. A negative one has all bits inverted.
fn decimal(value: &[u8], precision: usize, scale: usize) -> Option<String> {
    let is_negative = value.first()? & 0x80 == 0;
    let mut bytes = Vec::from_iter(value.iter().map(|it| if is_negative { !it } else { *it }));
    bytes[0] ^= 0x80;
    let mut rest = &bytes[..];
    let mut read = |groups: Vec<usize>| -> Option<String> {
        let group = |digits: usize| {
            let stored = rest.split_off(..digits_length(digits))?;
            Some(format!("{:0digits$}", big_endian(stored)))
        };
        groups.into_iter().filter(|it| *it > 0).map(group).collect()
    };
    let whole = precision.checked_sub(scale)?;
    let whole = read([vec![whole % 9], vec![9; whole / 9]].concat())?;
    let fraction = read([vec![9; scale / 9], vec![scale % 9]].concat())?;
    let (sign, whole) = (
        if is_negative { "-" } else { "" },
        whole.trim_start_matches('0'),
    );
    let point = if fraction.is_empty() { "" } else { "." };
    Some(format!("{sign}{whole:0>1}{point}{fraction}"))
}
