//! Column types and their test values: similar values, boundary values, and different spellings of the same value.

use super::dice::Dice;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Integer,
    Unsigned,
    Small,
    Decimal,
    Double,
    Float,
    /// A case- and accent-insensitive string.
    Text,
    /// A case- and accent-insensitive string whose collation also ignores trailing spaces.
    Padded,
    /// A string with a binary collation.
    Exact,
    Char,
    Bytes,
    Date,
    DateTime,
    Time,
    Year,
    Json,
    Enum,
    Set,
    Bit,
    Boolean,
    Timestamp,
    /// A TEXT column.
    Long,
    FixedBytes,
    Medium,
    /// An integer that is shown with leading zeros.
    Zerofill,
    Blob,
    /// A string in UTF-16.
    Wide,
    /// A string in a character set in which some bytes map to no character.
    Cyrillic,
    Geometry,
    Vector,
}

/// A group of types whose values can be compared and combined in expressions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Number,
    Text,
    Moment,
    Json,
}

const INTEGERS: [&str; 15] = [
    "0",
    "1",
    "1",
    "2",
    "3",
    "4",
    "5",
    "7",
    "10",
    "-1",
    "-7",
    "49",
    "100",
    "9223372036854775807",
    "-9223372036854775808",
];

const UNSIGNED: [&str; 11] = [
    "0",
    "1",
    "1",
    "2",
    "3",
    "5",
    "7",
    "49",
    "4611686018427387904",
    "9223372036854775808",
    "18446744073709551615",
];

const BYTES: [&str; 11] = [
    "0xF01",
    "_binary'b1'",
    "'a'",
    "'A'",
    "'a '",
    "''",
    "x'00ff'",
    "x'80'",
    "'1'",
    "x'c3a9'",
    "'zz'",
];

const DOCUMENTS: [&str; 10] = [
    "'{\"a\": 1, \"b\": [1, 2]}'",
    "'[]'",
    "'1'",
    "'\"a\"'",
    "'null'",
    "'{\"a\": \"x\"}'",
    "'1.5'",
    "'true'",
    "JSON_OBJECT('a', 19.90)",
    "JSON_ARRAY(DATE'2024-02-29', 0.9999999999999999e0)",
];

impl Kind {
    pub fn class(self) -> Class {
        match self {
            Kind::Integer
            | Kind::Unsigned
            | Kind::Small
            | Kind::Medium
            | Kind::Zerofill
            | Kind::Decimal
            | Kind::Double
            | Kind::Float
            | Kind::Year
            | Kind::Boolean
            | Kind::Bit => Class::Number,
            Kind::Date | Kind::DateTime | Kind::Timestamp | Kind::Time => Class::Moment,
            Kind::Json | Kind::Geometry | Kind::Vector => Class::Json,
            _ => Class::Text,
        }
    }

    /// False for geometry and vectors, which MySQL cannot compare with other types. They are stored and selected, but
    /// not used in expressions.
    pub fn is_comparable(self) -> bool {
        !matches!(self, Kind::Geometry | Kind::Vector)
    }

    pub fn definition(self) -> &'static str {
        match self {
            Kind::Integer => "BIGINT",
            Kind::Unsigned => "BIGINT UNSIGNED",
            Kind::Small => "SMALLINT",
            Kind::Decimal => "DECIMAL(12,3)",
            Kind::Double => "DOUBLE",
            Kind::Float => "FLOAT",
            Kind::Text => "VARCHAR(40) COLLATE utf8mb4_0900_ai_ci",
            Kind::Padded => "VARCHAR(40) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            Kind::Exact => "VARCHAR(40) COLLATE utf8mb4_0900_bin",
            Kind::Char => "CHAR(12) CHARACTER SET latin1",
            Kind::Bytes => "VARBINARY(24)",
            Kind::Date => "DATE",
            Kind::DateTime => "DATETIME(6)",
            Kind::Time => "TIME",
            Kind::Year => "YEAR",
            Kind::Json => "JSON",
            Kind::Enum => "ENUM('new','old','b','A','1')",
            Kind::Set => "SET('x','y','a')",
            Kind::Bit => "BIT(5)",
            Kind::Boolean => "BOOL",
            Kind::Timestamp => "TIMESTAMP(6)",
            Kind::Long => "TEXT",
            Kind::FixedBytes => "BINARY(2)",
            Kind::Medium => "MEDIUMINT",
            Kind::Zerofill => "INT(4) ZEROFILL",
            Kind::Blob => "BLOB",
            Kind::Wide => "VARCHAR(40) CHARACTER SET utf16",
            Kind::Cyrillic => "VARCHAR(40) CHARACTER SET cp1251",
            Kind::Geometry => "GEOMETRY",
            Kind::Vector => "VECTOR(2)",
        }
    }

    /// Literals that the column stores, many of them equal to each other in some collation.
    pub fn values(self) -> &'static [&'static str] {
        match self {
            Kind::Integer => &INTEGERS,
            Kind::Unsigned => &UNSIGNED,
            Kind::Small | Kind::Medium => {
                &["0", "1", "1", "2", "3", "4", "5", "-1", "32767", "-32768"]
            }
            Kind::Zerofill => &["0", "1", "1", "3", "49", "1067", "32767"],
            Kind::Decimal => &[
                "0",
                "1",
                "1.000",
                "1.5",
                "2.125",
                "-0.001",
                "-3.75",
                "999999999.999",
                "49",
            ],
            Kind::Double => &["0", "1", "1.5", "0.1", "-2.25", "1e10", "3"],
            Kind::Float => &["0", "1", "1.5", "0.1", "-2.25", "1e6", "3"],
            Kind::Text | Kind::Padded | Kind::Long | Kind::Exact | Kind::Wide => &[
                "'a'", "'A'", "'á'", "'b'", "'B'", "'a '", "''", "'1'", "'01'", "'1.0'", "' 1'",
                "'1abc'", "'abc'", "'ss'", "'ß'", "'日本'", "'x_y'", "'10'", "'it''s'",
            ],
            Kind::Char => &["'a'", "'A'", "'b'", "''", "'1'", "'01'", "'ab'", "'é'"],
            Kind::Cyrillic => &["'a'", "'A'", "''", "'1'", "'мир'", "_cp1251 x'98'"],
            Kind::Geometry => &[
                "POINT(1, 2)",
                "POINT(0.1, -3)",
                "ST_GeomFromText('LINESTRING(0 0, 1 1)', 4326)",
            ],
            Kind::Vector => &[
                "STRING_TO_VECTOR('[1, 0.1]')",
                "STRING_TO_VECTOR('[1.2345678]')",
            ],
            Kind::Bytes | Kind::FixedBytes | Kind::Blob => &BYTES,
            Kind::Date => &[
                "'2024-02-29'",
                "'2024-03-01'",
                "'2024-02-29'",
                "'1999-12-31'",
                "'2030-01-01'",
            ],
            Kind::Boolean => &["0", "1", "TRUE", "2"],
            Kind::Timestamp | Kind::DateTime => &[
                "'2024-02-29 00:00:00'",
                "'2024-02-29 12:30:00.5'",
                "'2024-02-29 12:30:00.500001'",
                "'1999-12-31 23:59:59.999999'",
                "'2030-01-01 00:00:00'",
            ],
            Kind::Time => &[
                "'00:00:00'",
                "'12:30:00'",
                "'-01:00:00'",
                "'838:59:59'",
                "'12:30:00'",
            ],
            Kind::Year => &["2024", "1999", "2000", "1901", "2024"],
            Kind::Json => &DOCUMENTS,
            Kind::Enum => &["'new'", "'old'", "'b'", "'A'", "'1'"],
            Kind::Set => &["''", "'x'", "'x,y'", "'a'", "'a,y'", "'x,y,a'"],
            Kind::Bit => &["0", "1", "b'101'", "31", "2"],
        }
    }

    /// A literal to compare the column with, sometimes in an unusual form.
    pub fn literal(self, dice: &mut Dice) -> String {
        if dice.chance(75) {
            return (*dice.pick(self.values())).to_owned();
        }
        let odd: &[&str] = match self.class() {
            Class::Number => &[
                "'1'",
                "'01'",
                "1.0",
                "1.5",
                "0x31",
                "' 1'",
                "'1abc'",
                "TRUE",
                "1e0",
                "-0",
                "+1",
                "NULL",
                "b'1'",
                "'1.0'",
                "'-7'",
                "99999999999999999999",
                "''",
                "(1)",
            ],
            Class::Text => &[
                "1",
                "0",
                "1.0",
                "0x61",
                "x'41'",
                "NULL",
                "'a' 'b'",
                "_utf8mb4'a'",
                "BINARY 'a'",
                "'A' COLLATE utf8mb4_bin",
                "TRUE",
                "N'a'",
                "'new '",
                "\"a\"",
            ],
            Class::Moment => &[
                "20240229",
                "'2024-2-29'",
                "DATE'2024-02-29'",
                "TIMESTAMP'2024-02-29 12:30:00.5'",
                "NULL",
                "TIME'12:30:00'",
                "'20240229'",
                "123000",
            ],
            Class::Json => &["1", "'a'", "CAST('1' AS JSON)", "NULL", "'[]'"],
        };
        (*dice.pick(odd)).to_owned()
    }
}
