//! The key that identifies a table's rows. Its values are kept as SQL literals, which are the same whether they come
//! from the binary log or from a query.

use chrono::DateTime;
use vt_planner::sharding::{Column, ColumnKind};
use vt_sql::value::string;
use vt_wire::Malformed;
use vt_wire::binlog::rows::{Image, digits_length};

use super::table::{Index, Table, charset, joined, quoted, type_name};

const UNREADABLE: Malformed = Malformed("key value that does not match its column");

/// The literals of one row's key, with a comma between them. No literal contains a comma or a line break.
pub type RowKey = String;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encoding {
    Signed,
    Unsigned,
    /// An ENUM, whose values are written as member numbers.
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
}

impl Encoding {
    /// The encoding of a key column's values. None: the column's type cannot be part of a key.
    pub fn of(column: &Column) -> Option<Self> {
        let sizes = column.definition.split(['(', ',', ')']).skip(1);
        let sizes: Vec<usize> = sizes.map_while(|it| it.parse().ok()).collect();
        let size = |at: usize| sizes.get(at).copied().unwrap_or(0);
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
            Self::Signed | Self::Unsigned | Self::Enum | Self::Year | Self::Decimal { .. } => {
                format!("{} + 0", quoted(column))
            }
            _ => quoted(column),
        }
    }

    /// The literal of a value that a session with `character_set_results = binary` has read.
    pub fn of_result(&self, value: &[u8]) -> String {
        let text = String::from_utf8_lossy(value);
        match self {
            Self::String { charset, .. } => string(charset, value),
            Self::Date | Self::DateTime(_) | Self::Timestamp(_) => format!("'{text}'"),
            _ => text.into_owned(),
        }
    }

    /// The SQL literal of a value in a row event, for a session that is `utc_offset` seconds ahead of UTC.
    fn of_log(&self, value: &[u8], utc_offset: i64) -> Option<String> {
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

/// A list of key columns, whose values the engine handles as SQL literals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Key {
    /// The name of the index that starts with these columns. Empty if none is known.
    pub index: String,
    pub columns: Vec<KeyColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyColumn {
    pub name: String,
    pub position: usize,
    pub encoding: Encoding,
}

impl Key {
    /// Builds the key of these columns. None: a column is missing, or its type cannot be part of a key.
    pub fn of(table: &Table, index: &str, names: &[String]) -> Option<Self> {
        let column = |name: &String| {
            let position = table.position(name)?;
            let column = &table.columns[position];
            Some(KeyColumn {
                name: column.name.clone(),
                position,
                encoding: Encoding::of(column)?,
            })
        };
        Some(Self {
            index: index.to_owned(),
            columns: names.iter().map(column).collect::<Option<_>>()?,
        })
    }

    /// The keys that identify a table's rows, the primary key first.
    pub fn candidates(table: &Table) -> impl Iterator<Item = Self> {
        let is_stored = |name: &String| {
            let column = table.column(name);
            column.is_some_and(|it| !it.is_nullable && !it.is_generated)
        };
        let is_usable = move |it: &&Index| it.is_unique && it.columns.iter().all(is_stored);
        let usable = table.indexes.iter().filter(is_usable);
        usable.filter_map(|it| Self::of(table, &it.name, &it.columns))
    }

    pub fn missing(table: &str) -> String {
        format!(
            "table {table} has no primary or unique key whose columns are NOT NULL, whole, and of an integer, DECIMAL, string, \
             ENUM or date type; add one"
        )
    }

    /// The columns, for ORDER BY or a column list.
    pub fn names(&self) -> String {
        joined(self.columns.iter().map(|it| quoted(&it.name)), ", ")
    }

    pub fn select(&self) -> String {
        let items = self.columns.iter().map(|it| it.encoding.select(&it.name));
        joined(items, ", ")
    }

    /// The key in the first fields of a row of [`Self::select`]. None: one is NULL.
    pub fn of_result(&self, row: &[Option<impl AsRef<[u8]>>]) -> Option<RowKey> {
        let pairs = self.columns.iter().zip(row);
        let literals =
            pairs.map(|(it, value)| Some(it.encoding.of_result(value.as_ref()?.as_ref())));
        Some(literals.collect::<Option<Vec<_>>>()?.join(","))
    }

    pub fn of_image(&self, image: &Image<'_>, utc_offset: i64) -> Result<RowKey, Malformed> {
        let literal = |it: &KeyColumn| it.encoding.of_log((*image.get(it.position)?)?, utc_offset);
        let literals: Option<Vec<_>> = self.columns.iter().map(literal).collect();
        Ok(literals.ok_or(UNREADABLE)?.join(","))
    }

    pub fn is_among(&self, keys: &[RowKey]) -> String {
        match self.columns.len() {
            1 => format!("{} IN ({})", self.names(), keys.join(",")),
            // Avoid `(a, b) IN (...)`: there MySQL compares a number with an ENUM's text, and finds nothing.
            _ if self.columns.iter().any(|it| it.encoding == Encoding::Enum) => {
                let is_key = |key: &RowKey| {
                    let pairs = self.columns.iter().zip(key.split(','));
                    joined(
                        pairs.map(|(it, value)| format!("{} = {value}", quoted(&it.name))),
                        " AND ",
                    )
                };
                format!("({})", joined(keys.iter().map(is_key), " OR "))
            }
            _ => format!("({}) IN (({}))", self.names(), keys.join("),(")),
        }
    }

    /// A condition for the rows with keys after `from`, up to and including `to`.
    pub fn is_within(&self, from: Option<&str>, to: Option<&str>) -> String {
        let from = from.map(|key| self.compared(key, ">", ">"));
        let to = to.map(|key| self.compared(key, "<", "<="));
        let bounds = Vec::from_iter(from.into_iter().chain(to));
        if bounds.is_empty() {
            "TRUE".to_owned()
        } else {
            bounds.join(" AND ")
        }
    }

    /// Compares the key column by column, because MySQL uses no index range for `(a, b) > (1, 2)`.
    fn compared(&self, key: &str, operator: &str, last_operator: &str) -> String {
        let names = self.columns.iter().map(|it| quoted(&it.name));
        let pairs = Vec::from_iter(names.zip(key.split(',')));
        let condition = pairs.iter().rev().fold(None, |rest, (name, value)| {
            Some(match rest {
                None => format!("{name} {last_operator} {value}"),
                Some(rest) => format!("({name} {operator} {value} OR {name} = {value} AND {rest})"),
            })
        });
        condition.unwrap_or_default()
    }

    /// Formats a key for messages: `id = 7, name = 'ann'`.
    pub fn describe(&self, key: &str) -> String {
        let shown = |literal: &str| {
            let digits = literal.split_once(" x'")?.1.strip_suffix('\'')?;
            let text = String::from_utf8(vt_proto::prepared::bytes(&format!("0x{digits}"))).ok()?;
            let is_plain = !text.contains(|it: char| it.is_control() || "'\\".contains(it));
            is_plain.then(|| format!("'{text}'"))
        };
        let pairs = self.columns.iter().zip(key.split(','));
        let pairs = pairs.map(|(column, literal)| {
            let value = shown(literal).unwrap_or_else(|| literal.to_owned());
            format!("{} = {value}", column.name)
        });
        joined(pairs, ", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::table::tests::table;

    #[test]
    fn binary_log_values_are_converted_to_sql_literals() {
        let cases: [(&str, &[u8], &str); 12] = [
            ("mediumint", &[0xFF, 0xFF, 0xFF], "-1"),
            (
                "bigint",
                &[0, 0, 0, 0, 0, 0, 0, 0x80],
                "-9223372036854775808",
            ),
            ("enum('a','b')", &[2], "2"),
            ("year", &[0], "0"),
            ("year", &[126], "2026"),
            (
                "decimal(14,4)",
                &[0x81, 0x0D, 0xFB, 0x38, 0xD2, 0x04, 0xD2],
                "1234567890.1234",
            ),
            ("decimal(4,2)", &[0x7F, 0xCD], "-0.50"),
            ("binary(3)", &[1], "_binary x'010000'"),
            ("char(9) latin1_bin", &[0xE9], "_latin1 x'e9'"),
            ("date", &[0x9C, 0xD5, 0x0F], "'2026-12-28'"),
            (
                "datetime(1)",
                &[0x80, 0, 0, 0, 0, 50],
                "'0000-00-00 00:00:00.5'",
            ),
            (
                "timestamp(3)",
                &[0, 0, 0, 61, 0, 10],
                "'1970-01-01 00:01:01.001'",
            ),
        ];
        for (definition, stored, literal) in cases {
            let table = table(&[&format!("k {definition}")], &["k"]);
            let key = Key::candidates(&table).next().unwrap();
            assert_eq!(key.of_image(&[Some(stored)], 0).as_deref(), Ok(literal));
            assert!(key.of_image(&[None], 0).is_err());
        }
    }

    #[test]
    fn a_primary_key_with_an_enum_column_is_matched_by_equality_conditions_instead_of_in() {
        let table = table(&["a int", "e enum('z','y')"], &["a e"]);
        let key = Key::candidates(&table).next().unwrap();
        assert_eq!(
            key.is_among(&["7,1".to_owned(), "8,2".to_owned()]),
            "(`a` = 7 AND `e` = 1 OR `a` = 8 AND `e` = 2)"
        );
    }

    #[test]
    fn only_unique_indexes_on_non_null_non_float_columns_are_used_to_identify_rows() {
        let table = table(
            &["f float", "n int null", "a int", "b date"],
            &["f", "n", "", "a b"],
        );
        let keys = Vec::from_iter(Key::candidates(&table));
        assert_eq!(keys.len(), 1);
        assert_eq!(
            keys[0].is_within(Some("1,'x'"), Some("2,'y'")),
            "(`a` > 1 OR `a` = 1 AND `b` > 'x') AND (`a` < 2 OR `a` = 2 AND `b` <= 'y')"
        );
        assert_eq!(keys[0].describe("1,_latin1 x'61'"), "a = 1, b = 'a'");
    }
}
