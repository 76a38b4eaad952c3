//! The columns of tables, as a server describes them.

use super::literal::hex;

/// A column of a table, as the server describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub kind: ColumnKind,
    /// The whole type, `varchar(20)`.
    pub definition: String,
    /// Empty where it has none.
    pub collation: String,
    /// `*` means it, too.
    pub is_visible: bool,
    /// The server computes it from others, and takes no value for it.
    pub is_generated: bool,
    /// AUTO_INCREMENT: the server has a number for a row that has none.
    pub is_numbered: bool,
    /// It tells when the row was changed last, unless a statement sets it.
    pub is_updated: bool,
    /// What a row has that does not name it, as a literal. None: not known, or computed for each row.
    pub default: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    Integer {
        min: i128,
        max: i128,
    },
    /// VARCHAR and texts.
    Text,
    /// CHAR: stored without the blanks at its end.
    FixedText,
    /// VARBINARY and BLOBs.
    Binary,
    /// BINARY: filled with zeros to this length.
    FixedBinary(usize),
    /// ENUM and SET: texts that sort as numbers.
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
    /// Geometry and whatever is new.
    Other,
}

impl ColumnKind {
    /// Characters or bytes.
    pub(super) fn is_string(self) -> bool {
        matches!(
            self,
            Self::Text | Self::FixedText | Self::Binary | Self::FixedBinary(_)
        )
    }
}

impl Column {
    /// Reads `DATA_TYPE` and `COLUMN_TYPE` of the information schema.
    pub fn of_type(name: &str, data_type: &str, column_type: &str) -> Self {
        Self::described(name, data_type, column_type, "", "")
    }

    /// The same with `COLLATION_NAME` and `EXTRA`.
    pub fn described(
        name: &str,
        data_type: &str,
        column_type: &str,
        collation: &str,
        extra: &str,
    ) -> Self {
        let is_unsigned = column_type.contains("unsigned");
        let integer = |bits: u32| match is_unsigned {
            true => ColumnKind::Integer {
                min: 0,
                max: (1_i128 << bits) - 1,
            },
            false => ColumnKind::Integer {
                min: -(1_i128 << (bits - 1)),
                max: (1_i128 << (bits - 1)) - 1,
            },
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
            _ => ColumnKind::Other,
        };
        let extra = extra.to_ascii_uppercase();
        Column {
            name: name.to_owned(),
            kind,
            definition: column_type.to_owned(),
            collation: collation.to_owned(),
            is_visible: !extra.contains("INVISIBLE"),
            is_generated: ["VIRTUAL GENERATED", "STORED GENERATED"]
                .iter()
                .any(|it| extra.contains(it)),
            is_numbered: extra.contains("AUTO_INCREMENT"),
            is_updated: extra.contains("ON UPDATE"),
            default: None,
        }
    }

    /// Asks a server for the columns of a table: rows for [`Column::of_row`].
    pub fn query(schema: &str, table: &[u8]) -> String {
        format!(
            "SELECT column_name, data_type, column_type, COALESCE(collation_name, ''), extra, \
             IF(extra LIKE '%DEFAULT_GENERATED%', NULL, IF(column_default IS NULL, \
             IF(is_nullable = 'YES', 'NULL', NULL), QUOTE(column_default))) \
             FROM information_schema.columns \
             WHERE table_schema = 0x{} AND table_name = 0x{} ORDER BY ordinal_position",
            hex(schema.as_bytes()),
            hex(table)
        )
    }

    pub fn of_row(row: Vec<Option<Vec<u8>>>) -> Option<Self> {
        let texts: Vec<_> = row
            .iter()
            .map(|it| it.as_deref().map(String::from_utf8_lossy))
            .collect();
        let [name, kind, whole, collation, extra, default] = &texts[..] else {
            return None;
        };
        let [name, kind, whole, collation, extra] =
            [name, kind, whole, collation, extra].map(|it| it.as_deref().unwrap_or_default());
        Some(
            Column::described(name, kind, whole, collation, extra).with_default(default.as_deref()),
        )
    }

    /// The first or second number of the type: `decimal(12,3)`.
    pub(super) fn size(&self, place: usize) -> Option<usize> {
        size(&self.definition, place)
    }

    /// Whether a server stores all of this text.
    pub(super) fn holds(&self, text: &[u8]) -> bool {
        let length = match self.kind {
            ColumnKind::Text | ColumnKind::FixedText => {
                text.iter().filter(|it| **it & 0xC0 != 0x80).count()
            }
            _ => text.len(),
        };
        self.size(0).is_none_or(|max| length <= max)
    }

    /// The same with its default, as a literal.
    #[must_use]
    pub fn with_default(self, default: Option<&str>) -> Self {
        Column {
            default: default.map(str::to_owned),
            ..self
        }
    }
}

fn size(definition: &str, place: usize) -> Option<usize> {
    definition
        .split(['(', ',', ')'])
        .nth(place + 1)?
        .parse()
        .ok()
}
