//! The key that identifies a table's rows. Its values are kept as SQL literals, which are the same whether they come
//! from the binary log or from a query.

mod encoding;

use vt_sql::base_table::NOT_A_VIEW;
use vt_wire::Malformed;
use vt_wire::binlog::rows::Image;

pub use self::encoding::Encoding;
use super::table::{Index, Table, joined, quoted};

/// The literal in a [`RowKey`] for a nullable column without a value.
pub const NULL: &str = "NULL";
const UNREADABLE: Malformed = Malformed("key value that does not match its column");

/// The literals of one row's key, with a comma between them. No literal contains a comma or a line break.
pub type RowKey = String;

/// A list of key columns, whose values the engine handles as SQL literals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Key {
    /// The name of the index that starts with these columns. Empty if none is known.
    pub index: String,
    pub columns: Vec<KeyColumn>,
    /// How many of the first columns the index has. Only they divide the rows into ranges.
    pub indexed: usize,
    /// Whether the index has only a prefix of one of them, and so cannot sort the rows.
    pub has_prefix: bool,
    /// Whether a value stands for one row. Otherwise all rows that have it are copied together.
    pub is_unique: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyColumn {
    pub name: String,
    pub position: usize,
    pub encoding: Encoding,
    /// Whether NULL counts as a value. Otherwise a row that has NULL has no key.
    pub is_nullable: bool,
}

pub fn has_null(key: &str) -> bool {
    key.split(',').any(|it| it == NULL)
}

impl KeyColumn {
    /// A comparison with a literal, in which NULL is the smallest value, as it is in an index.
    fn compared(&self, operator: &str, value: &str) -> String {
        let name = quoted(&self.name);
        match (operator, value) {
            (">", NULL) => format!("{name} IS NOT NULL"),
            ("<", NULL) => "FALSE".to_owned(),
            (_, NULL) => format!("{name} IS NULL"),
            ("<" | "<=", _) if self.is_nullable => {
                format!("({name} {operator} {value} OR {name} IS NULL)")
            }
            _ => format!("{name} {operator} {value}"),
        }
    }
}

impl Key {
    /// Builds the key of these columns. None: a column is missing, or its type is unusual for a key.
    pub fn of(table: &Table, index: &str, names: &[String]) -> Option<Self> {
        let mut key = Self::of_any(table, index, names)?;
        for column in &mut key.columns {
            Encoding::of(&table.columns[column.position])?;
            column.is_nullable = false;
        }
        Some(key)
    }

    /// Like [`Self::of`], for columns of any type that an index can sort, and with NULL as a value.
    pub fn of_any(table: &Table, index: &str, names: &[String]) -> Option<Self> {
        let column = |name: &String| {
            let position = table.position(name)?;
            let column = &table.columns[position];
            Some(KeyColumn {
                name: column.name.clone(),
                position,
                encoding: Encoding::of_any(column)?,
                is_nullable: column.is_nullable,
            })
        };
        Some(Self {
            index: index.to_owned(),
            columns: names.iter().map(column).collect::<Option<_>>()?,
            indexed: names.len(),
            has_prefix: false,
            is_unique: true,
        })
    }

    /// All keys that identify a table's rows: [`Self::candidates`], and then those with unusual or generated columns.
    pub fn all_unique(table: &Table) -> impl Iterator<Item = Self> {
        let is_stored = |name: &String| {
            let column = table.column(name);
            column.is_some_and(|it| !it.is_nullable) && !table.virtual_columns.contains(name)
        };
        let is_usable = move |it: &&Index| it.is_unique && it.columns.iter().all(is_stored);
        let usable = table.indexes.iter().filter(is_usable);
        Self::candidates(table)
            .chain(usable.filter_map(|it| Self::of_any(table, &it.name, &it.columns)))
    }

    /// The keys of usual types that identify a table's rows, the primary key first.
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
            "table {table} has no primary or unique key whose columns are NOT NULL and indexed whole; add one, or leave the table in the first shard"
        )
    }

    /// The columns, for ORDER BY or a column list.
    pub fn names(&self) -> String {
        joined(self.columns.iter().map(|it| quoted(&it.name)), ", ")
    }

    /// The ORDER BY clause for finding the end of a range. Without one, rows still come in the order of the index.
    pub fn order(&self) -> String {
        let names = self
            .columns
            .iter()
            .take(self.indexed)
            .map(|it| quoted(&it.name));
        if self.has_prefix {
            String::new()
        } else {
            format!("ORDER BY {}", joined(names, ", "))
        }
    }

    /// The index hint for reading a range. It also makes the statement fail on a view.
    pub fn hint(&self) -> String {
        match self.index.as_str() {
            "" => NOT_A_VIEW.to_owned(),
            index => format!("FORCE INDEX ({})", quoted(index)),
        }
    }

    pub fn select(&self) -> String {
        let items = self.columns.iter().map(|it| it.encoding.select(&it.name));
        joined(items, ", ")
    }

    /// The key in the first fields of a row of [`Self::select`]. None: one is NULL.
    pub fn of_result(&self, row: &[Option<impl AsRef<[u8]>>]) -> Option<RowKey> {
        let pairs = self.columns.iter().zip(row);
        let literals = pairs.map(|(it, value)| match value {
            Some(value) => Some(it.encoding.of_result(value.as_ref())),
            None => it.is_nullable.then(|| NULL.to_owned()),
        });
        Some(literals.collect::<Option<Vec<_>>>()?.join(","))
    }

    pub fn of_image(&self, image: &Image<'_>, utc_offset: i64) -> Result<RowKey, Malformed> {
        let literal = |it: &KeyColumn| match *image.get(it.position)? {
            Some(value) => it.encoding.of_log(value, utc_offset),
            None => it.is_nullable.then(|| NULL.to_owned()),
        };
        let literals: Option<Vec<_>> = self.columns.iter().map(literal).collect();
        Ok(literals.ok_or(UNREADABLE)?.join(","))
    }

    pub fn is_among(&self, keys: &[RowKey]) -> String {
        // Avoid `(a, b) IN (...)` with an ENUM: there MySQL compares a number with its text, and finds nothing.
        let mut encodings = self.columns.iter().map(|it| &it.encoding);
        let has_enum = self.columns.len() > 1 && encodings.any(|it| *it == Encoding::Enum);
        let all = keys.iter().map(String::as_str);
        let (single, listed): (Vec<_>, Vec<_>) = all.partition(|it| has_enum || has_null(it));
        let list = match self.columns.len() {
            1 => format!("{} IN ({})", self.names(), listed.join(",")),
            _ => format!("({}) IN (({}))", self.names(), listed.join("),(")),
        };
        if single.is_empty() {
            return list;
        }
        let is_key = |key: &&str| {
            let pairs = self.columns.iter().zip(key.split(','));
            joined(pairs.map(|(it, value)| it.compared("=", value)), " AND ")
        };
        let list = (!listed.is_empty()).then_some(list);
        format!(
            "({})",
            joined(single.iter().map(is_key).chain(list), " OR ")
        )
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
        let columns = self.columns.iter().take(self.indexed);
        let pairs = Vec::from_iter(columns.zip(key.split(',')));
        let condition = pairs.iter().rev().fold(None, |rest, (column, value)| {
            let [beyond, same] = [operator, "="].map(|it| column.compared(it, value));
            Some(match rest {
                None => column.compared(last_operator, value),
                Some(rest) => format!("({beyond} OR {same} AND {rest})"),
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
    fn values_of_unusual_key_types_have_the_same_literal_in_the_log_and_in_a_result() {
        let cases: [(&str, &[u8], &str); 6] = [
            ("float", &0.1_f32.to_le_bytes(), "0.10000000149011612"),
            ("double", &1e300_f64.to_le_bytes(), "1e300"),
            ("bit(9)", &[1, 2], "258"),
            ("set('a','b')", &[3], "3"),
            ("time", &[0x80, 0x10, 0x83], "01:02:03"),
            ("time(2)", &[0x7F, 0xFF, 0xFE, 0xFF], "-00:00:01.01"),
        ];
        for (definition, stored, shown) in cases {
            let table = table(&[&format!("k {definition}")], &["k"]);
            let key = Key::all_unique(&table).next().unwrap();
            let logged = key.of_image(&[Some(stored)], 0).ok();
            assert_eq!(logged, key.of_result(&[Some(shown)]), "{definition}");
        }
    }

    #[test]
    fn null_is_the_smallest_value_of_a_nullable_key() {
        let table = table(&["a int null", "b int"], &[]);
        let key = Key::of_any(&table, "", &["a".to_owned(), "b".to_owned()]).unwrap();
        let keys = ["NULL,1", "2,3"].map(str::to_owned);
        assert_eq!(key.of_result(&[None, Some("1")]).as_ref(), Some(&keys[0]));
        assert_eq!(
            key.is_among(&keys).replace('`', ""),
            "(a IS NULL AND b = 1 OR (a, b) IN ((2,3)))"
        );
        assert_eq!(
            key.is_within(Some(&keys[0]), Some(&keys[1]))
                .replace('`', ""),
            "(a IS NOT NULL OR a IS NULL AND b > 1) AND ((a < 2 OR a IS NULL) OR a = 2 AND b <= 3)"
        );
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
