//! The columns of a table, and the query that reads them from `information_schema`.

use vt_sql::value::{Form, hex, string};

const GEOMETRIES: [&str; 8] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geomcollection",
];

/// What `extra` ends with if the server's default zone may change its offset.
const CHANGING_OFFSET: &str = " CHANGING OFFSET";

/// A condition that holds unless the zone of this scope, SESSION or GLOBAL, is known to have a fixed offset.
pub fn may_change_offset(scope: &str) -> String {
    let zone = format!("@@{scope}.time_zone");
    format!(
        "LEFT({zone}, 1) NOT IN (_ascii'+', _ascii'-') AND IF({zone} = _ascii'SYSTEM', @@system_time_zone, {zone}) <> _ascii'UTC'"
    )
}

/// What is read about a column from `information_schema.columns`, and then `others`.
fn columns_query(others: &[&str], from: &str) -> String {
    let changes = may_change_offset("GLOBAL");
    let extra = format!("CONCAT(extra, IF({changes}, _ascii'{CHANGING_OFFSET}', _ascii''))");
    let fields = ["column_name", "data_type", "column_type", "collation_name"];
    let rest = [&extra[..], "is_nullable", "column_default"];
    catalog_query(&[&fields[..], &rest, others].concat(), from)
}

/// A column of a table, as the server describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub kind: ColumnKind,
    /// How the column's values are encoded when they are copied to another server.
    pub form: Form,
    /// The full column type, such as `varchar(20)`.
    pub definition: String,
    /// Empty if the column has no collation.
    pub collation: String,
    pub is_nullable: bool,
    /// Whether `SELECT *` includes the column.
    pub is_visible: bool,
    /// Whether it is a generated column, which accepts no value.
    pub is_generated: bool,
    /// Whether the column is AUTO_INCREMENT.
    pub is_numbered: bool,
    /// Whether the column has ON UPDATE CURRENT_TIMESTAMP.
    pub is_updated: bool,
    /// The column's default as a literal. `None` if it is unknown, or computed for each row.
    pub default: Option<String>,
    /// The default that the server computes for each row, such as `uuid()`.
    pub default_expression: Option<String>,
    /// Whether it is NOT NULL and has no default. Outside strict mode it then gets [`Column::implicit_value`].
    pub lacks_default: bool,
    pub is_of_view: bool,
    /// Whether it is a TIMESTAMP, on a server whose default zone may have daylight saving time.
    pub has_changing_offset: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    Integer {
        min: i128,
        max: i128,
    },
    /// VARCHAR and the TEXT types.
    Text,
    /// CHAR, which is stored without trailing spaces.
    FixedText,
    /// VARBINARY and BLOBs.
    Binary,
    /// BINARY, which is padded with zero bytes to this length.
    FixedBinary(usize),
    /// ENUM and SET, whose values are strings but sort as numbers.
    Named,
    Bit,
    Decimal,
    Double,
    Float,
    Date,
    Time,
    /// DATETIME and TIMESTAMP.
    DateTime,
    Year,
    Json,
    Geometry,
    Vector,
    /// Any type not listed above.
    Other,
}

impl ColumnKind {
    /// An integer kind wide enough for the values of every integer type.
    pub(crate) const ANY_INTEGER: Self = Self::Integer {
        min: i64::MIN as i128,
        max: u64::MAX as i128,
    };

    /// Whether this is a character or binary string type.
    pub fn is_string(self) -> bool {
        matches!(
            self,
            Self::Text | Self::FixedText | Self::Binary | Self::FixedBinary(_)
        )
    }
}

impl Column {
    pub fn is_date(&self) -> bool {
        matches!(self.kind, ColumnKind::Date | ColumnKind::DateTime)
    }

    /// The literal for what MySQL stores if it has neither a value nor a default. `None` if there is no such literal.
    pub(crate) fn implicit_value(&self) -> Option<&'static str> {
        match self.kind {
            ColumnKind::Json => Some("'null'"),
            ColumnKind::Geometry | ColumnKind::Vector | ColumnKind::Other => None,
            kind if kind.is_string() || self.has_members() => Some("''"),
            _ => Some("0"),
        }
    }

    /// The number of characters to which ZEROFILL pads an exact number.
    pub(crate) fn padded_width(&self) -> Option<usize> {
        let has_point = self.size(1).is_some_and(|it| it > 0);
        let is_exact = matches!(self.kind, ColumnKind::Integer { .. } | ColumnKind::Decimal);
        (is_exact && self.definition.ends_with("zerofill"))
            .then_some(self.size(0)? + usize::from(has_point))
    }

    pub(crate) fn has_members(&self) -> bool {
        self.kind == ColumnKind::Named
    }

    pub(crate) fn is_enum(&self) -> bool {
        self.definition.starts_with("enum(")
    }

    /// The members of an ENUM or SET. Of MySQL's escapes, only those of quotes and backslashes are removed.
    pub(crate) fn members(&self) -> Vec<String> {
        let mut is_quoted = false;
        let parts = self.definition.split(|it| {
            is_quoted ^= it == '\'';
            !is_quoted && "(,)".contains(it)
        });
        let members = parts.filter_map(|it| it.strip_prefix('\'')?.strip_suffix('\''));
        members
            .map(|it| it.replace("''", "'").replace(r"\\", r"\"))
            .collect()
    }

    /// Whether the members are known exactly. `information_schema` shows `?` for four-byte characters.
    pub(crate) fn has_known_members(&self) -> bool {
        !self.definition.contains(['?', char::REPLACEMENT_CHARACTER])
    }

    /// Whether it is an ENUM or SET with the member `''`.
    pub(crate) fn has_empty_member(&self) -> bool {
        self.kind == ColumnKind::Named
            && self.definition.contains("''")
            && self.members().iter().any(String::is_empty)
    }

    /// Whether IGNORE or a non-strict `sql_mode` would replace NULL by a value that belongs in another shard. Vindexes
    /// hash NULL like ''.
    pub(crate) fn converts_null(&self) -> bool {
        !self.is_nullable
            && !matches!(
                self.kind,
                ColumnKind::Text | ColumnKind::FixedText | ColumnKind::Binary
            )
    }

    /// Builds a column from `DATA_TYPE` and `COLUMN_TYPE` of `information_schema.columns`.
    pub fn of_type(name: &str, data_type: &str, column_type: &str) -> Self {
        Self::described(name, data_type, column_type, "", "")
    }

    /// Like `of_type`, but also with `COLLATION_NAME` and `EXTRA`.
    pub fn described(
        name: &str,
        data_type: &str,
        column_type: &str,
        collation: &str,
        extra: &str,
    ) -> Self {
        let is_unsigned = column_type.contains("unsigned");
        let integer = |bits: u32| {
            if is_unsigned {
                ColumnKind::Integer {
                    min: 0,
                    max: (1_i128 << bits) - 1,
                }
            } else {
                ColumnKind::Integer {
                    min: -(1_i128 << (bits - 1)),
                    max: (1_i128 << (bits - 1)) - 1,
                }
            }
        };
        let kind = match data_type {
            "tinyint" => integer(8),
            "smallint" => integer(16),
            "mediumint" => integer(24),
            "int" => integer(32),
            "bigint" => integer(64),
            "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => ColumnKind::Text,
            "char" => ColumnKind::FixedText,
            "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => ColumnKind::Binary,
            "binary" => ColumnKind::FixedBinary(size(column_type, 0).unwrap_or(1)),
            "enum" | "set" => ColumnKind::Named,
            "bit" => ColumnKind::Bit,
            "decimal" => ColumnKind::Decimal,
            "double" => ColumnKind::Double,
            "float" => ColumnKind::Float,
            "date" => ColumnKind::Date,
            "time" => ColumnKind::Time,
            "datetime" | "timestamp" => ColumnKind::DateTime,
            "year" => ColumnKind::Year,
            "json" => ColumnKind::Json,
            "vector" => ColumnKind::Vector,
            _ if GEOMETRIES.contains(&data_type) => ColumnKind::Geometry,
            _ => ColumnKind::Other,
        };
        let extra = extra.to_ascii_uppercase();
        Column {
            name: name.to_owned(),
            kind,
            form: Form::of_column(data_type, collation),
            definition: column_type.to_owned(),
            collation: collation.to_owned(),
            is_nullable: true,
            is_visible: !extra.contains("INVISIBLE"),
            is_generated: ["VIRTUAL GENERATED", "STORED GENERATED"]
                .iter()
                .any(|it| extra.contains(it)),
            is_numbered: extra.contains("AUTO_INCREMENT"),
            is_updated: extra.contains("ON UPDATE"),
            default: None,
            default_expression: None,
            lacks_default: false,
            is_of_view: false,
            has_changing_offset: data_type == "timestamp" && extra.ends_with(CHANGING_OFFSET),
        }
    }

    /// The query for a table's columns. [`Column::of_row`] parses its rows.
    pub fn query(schema: &str, table: &[u8]) -> String {
        let filter = format!(
            "WHERE table_schema = 0x{} AND table_name = 0x{}",
            hex(schema.as_bytes()),
            hex(table)
        );
        let kind = format!("(SELECT table_type FROM information_schema.tables {filter})");
        let from = format!("information_schema.columns {filter} ORDER BY ordinal_position");
        columns_query(&[&kind], &from)
    }

    /// Two queries about several tables. The first returns the names of those that are not views. The second returns
    /// their columns like [`Self::query`], with the table's name as a further field.
    pub fn queries(schema: &str, tables: &[Vec<u8>]) -> [String; 2] {
        let names = Vec::from_iter(tables.iter().map(|it| format!("0x{}", hex(it))));
        let (schema, names) = (hex(schema.as_bytes()), names.join(", "));
        let filter = format!("WHERE table_schema = 0x{schema} AND table_name IN ({names})");
        let base = "_ascii'BASE TABLE'";
        let stored = format!("information_schema.tables {filter} AND table_type = {base}");
        let columns = format!("information_schema.columns {filter} ORDER BY ordinal_position");
        [
            catalog_query(&["table_name"], &stored),
            columns_query(&[base, "table_name"], &columns),
        ]
    }

    /// Parses a row of SHOW FULL COLUMNS, which also works for temporary tables.
    pub fn of_shown(row: Vec<Option<Vec<u8>>>) -> Option<Self> {
        let [
            name,
            whole,
            collation,
            is_nullable,
            _key,
            default,
            extra,
            ..,
        ] = &row[..]
        else {
            return None;
        };
        let kind = whole.as_ref()?.split(|it| b"( ".contains(it)).next();
        let kind = &kind.map(<[u8]>::to_vec);
        let fields = [name, kind, whole, collation, extra, is_nullable, default];
        Self::of_row(fields.into_iter().cloned().collect())
    }

    pub fn of_row(row: Vec<Option<Vec<u8>>>) -> Option<Self> {
        let texts: Vec<_> = row
            .iter()
            .map(|it| it.as_deref().map(String::from_utf8_lossy))
            .collect();
        let [
            name,
            kind,
            whole,
            collation,
            extra,
            is_nullable,
            default,
            table_type @ ..,
        ] = &texts[..]
        else {
            return None;
        };
        let [name, kind, whole, collation, extra, is_nullable] =
            [name, kind, whole, collation, extra, is_nullable]
                .map(|it| it.as_deref().unwrap_or_default());
        let column = Column::described(name, kind, whole, collation, extra);
        let is_nullable = is_nullable == "YES";
        // Unescape the default expression, which MySQL shows with its quotes and backslashes escaped.
        let default_expression = default
            .as_deref()
            .filter(|_| extra.contains("DEFAULT_GENERATED"));
        let default_expression = default_expression.map(|it| {
            let parts = it.split(r"\\").map(|it| it.replace(r"\'", "'"));
            parts.collect::<Vec<_>>().join(r"\")
        });
        let lacks_default = default.is_none() && !is_nullable && !column.is_numbered;
        let default = match default.as_deref() {
            _ if extra.contains("DEFAULT_GENERATED") => None,
            None => is_nullable.then(|| "NULL".to_owned()),
            Some(shown) => column.default_literal(shown),
        };
        Some(Column {
            default,
            default_expression,
            lacks_default,
            is_of_view: table_type.iter().flatten().any(|it| it == "VIEW"),
            is_nullable,
            ..column
        })
    }

    /// Converts `COLUMN_DEFAULT` to a literal. `None` if it may be inexact: MySQL shows `?` for four-byte characters.
    fn default_literal(&self, shown: &str) -> Option<String> {
        match self.kind {
            ColumnKind::Bit => {
                let digits = shown.strip_prefix("b'")?.strip_suffix('\'')?;
                Some(u64::from_str_radix(digits, 2).ok()?.to_string())
            }
            // These defaults are inexact: binary strings are cut at the first zero byte, and FLOAT has only six digits.
            ColumnKind::Binary | ColumnKind::FixedBinary(_) if !shown.is_empty() => None,
            ColumnKind::Float => None,
            _ if shown.contains('?') => None,
            _ if shown.is_ascii() && !shown.contains(['\\', '\'', '\0']) => {
                Some(format!("'{shown}'"))
            }
            _ => Some(string("utf8mb4", shown.as_bytes())),
        }
    }

    /// The first or second number in the column's type, as in `decimal(12,3)`.
    pub(crate) fn size(&self, place: usize) -> Option<usize> {
        size(&self.definition, place)
    }

    /// Whether `text` fits into the column without truncation.
    pub(crate) fn holds(&self, text: &[u8]) -> bool {
        let length = match self.kind {
            ColumnKind::Text | ColumnKind::FixedText => {
                text.iter().filter(|it| **it & 0xC0 != 0x80).count()
            }
            _ => text.len(),
        };
        self.size(0).is_none_or(|max| length <= max)
    }

    /// Returns the column with `default` as its default literal.
    #[must_use]
    pub fn with_default(self, default: Option<&str>) -> Self {
        Column {
            default: default.map(str::to_owned),
            ..self
        }
    }
}

/// Builds an `information_schema` query whose result all sessions share. It casts and sets a LIMIT, so that the asking
/// session's settings cannot convert or truncate the result.
pub(crate) fn catalog_query(fields: &[&str], from: &str) -> String {
    let fields: Vec<_> = fields
        .iter()
        .map(|it| format!("CAST({it} AS BINARY)"))
        .collect();
    format!(
        "SELECT {} FROM {from} LIMIT {}",
        fields.join(", "),
        u64::MAX
    )
}

fn size(definition: &str, place: usize) -> Option<usize> {
    definition
        .split(['(', ',', ')'])
        .nth(place + 1)?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_defaults_become_literals_that_mean_the_same_in_every_session() {
        for (kind, shown, expected) in [
            ("int", Some("7"), Some("'7'")),
            ("int", None, Some("NULL")),
            ("varchar", Some("a\\b"), Some("_utf8mb4 x'615c62'")),
            ("varchar", Some("?"), None),
            ("varbinary", Some("0x6162"), None),
            ("bit", Some("b'101'"), Some("5")),
        ] {
            let row = ["a", kind, kind, "", "", "YES"]
                .map(Some)
                .into_iter()
                .chain([shown]);
            let column = Column::of_row(row.map(|it| it.map(Vec::from)).collect()).unwrap();
            assert_eq!(column.default.as_deref(), expected, "{shown:?}");
        }
    }
}
