//! A table with a column of every type, filled with extreme and random values. All code that copies values is tested
//! with it.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use vt_sql::value::hex;

/// Session settings under which all sample rows can be inserted, and their fingerprints are comparable between servers.
pub const SESSION: &str =
    "SET NAMES utf8mb4, sql_mode = 'NO_ENGINE_SUBSTITUTION', time_zone = '+00:00'";

const TEXTS: &str = r#"'' | ' ' | 'a ' | 'NULL' | 'it''s "so" \\ \0\n\t' | 'René' | 'Мир 日本' | 'hi 😀' | 'base64:type15:AA==' | '12'"#;
const LATIN: &str = "'' | 'René €' | _latin1 x'81ff8d' | 'a ' | '?'";
const BYTES: &str = "'' | x'00ff' | x'00' | x'20' | '12' | x'275c22' | x'f09f9880' | x'80'";
const DOUBLES: &str = "0 | -0e0 | 0.1 | 1e15 | 0.9999999999999999e0 | -1.2345678901234567e-300 | -1.7976931348623157e308 | 5e-324 \
    | -0.00012345678901234567e0 | -123456789012345.67e0 | 1.2345678901234567e-15";
const DOCUMENTS: &str = r#"'null' | '"a"' | '[]' | '{"": {"a\\"b\\\\": [true, "😀\\u0000"]}}' | '["2020-01-01", "base64:type252:AA==", 19.9]'
    | JSON_OBJECT('price', 19.90, 'sum', CAST(5 AS DECIMAL), 'big', 1234567890123456.78) | CAST(19.90 AS JSON) | CAST(DATE'2020-01-02' AS JSON)
    | JSON_ARRAY(JSON_ARRAY(1, TIME'-838:59:59'), TIMESTAMP'2020-01-02 03:04:05.5', JSON_OBJECT('a"b', JSON_ARRAY(-0.50), 'é', x'00ff'))
    | JSON_ARRAY(5000000000, CAST(5 AS UNSIGNED), 18446744073709551615, -9223372036854775808, 4294967295, 0.9999999999999999e0, 1e20, -0e0)
    | '[5000000000, 1.0]' | JSON_ARRAY(CAST(REPEAT('z', 100) AS BINARY))"#;
const SHAPES: &str = "ST_GeomFromText('POINT(0.1 -2)') | ST_GeomFromText('POINT(48.8566 2.3522)', 4326) \
    | ST_GeomFromText('POLYGON((0 0, 1 0, 1 1, 0 0))', 3857) | ST_GeomFromText('GEOMETRYCOLLECTION EMPTY')";

/// The column types, each with its sample values separated by `|`.
const COLUMNS: [(&str, &str); 41] = [
    ("TINYINT", "-128 | 127"),
    ("BOOL", "0 | 1 | 2"),
    ("SMALLINT UNSIGNED", "0 | 65535"),
    ("MEDIUMINT", "-8388608 | 8388607"),
    ("INT(6) ZEROFILL", "0 | 12 | 4294967295"),
    ("BIGINT", "-9223372036854775808 | 9223372036854775807"),
    ("BIGINT UNSIGNED", "0 | 18446744073709551615"),
    (
        "DECIMAL(65, 30)",
        "0 | 1e-30 | -99999999999999999999999999999999999.999999999999999999999999999999",
    ),
    (
        "FLOAT",
        "0.1 | 1.2345678 | 16777217 | -3.402823466e38 | 1.4e-45",
    ),
    ("FLOAT(7, 2)", "0.1 | -99999.99"),
    ("DOUBLE", DOUBLES),
    ("DOUBLE(20, 3)", "0.1 | -1234567890123.456"),
    ("BIT(1)", "0 | 1"),
    ("BIT(13)", "0 | 49 | 8191"),
    ("BIT(64)", "0 | 18446744073709551615 | 9223372036854775809"),
    ("YEAR", "0 | 1901 | 2155"),
    ("DATE", "'0001-01-01' | '9999-12-31' | '2024-02-29'"),
    (
        "TIME(6)",
        "'-838:59:59' | '838:59:59' | '-00:00:00.000001' | 0",
    ),
    ("DATETIME(6)", "'1000-01-01' | '9999-12-31 23:59:59.999999'"),
    (
        "TIMESTAMP(6) NULL",
        "'1970-01-01 00:00:01' | '2038-01-19 03:14:07.999999'",
    ),
    ("CHAR(30)", TEXTS),
    ("VARCHAR(30) COLLATE utf8mb4_bin", TEXTS),
    ("TEXT", TEXTS),
    ("LONGTEXT CHARSET utf16", TEXTS),
    ("VARCHAR(30) CHARSET utf8mb3", "'' | 'Мир 日本'"),
    ("VARCHAR(30) CHARSET latin1", LATIN),
    ("TINYTEXT CHARSET latin1", LATIN),
    ("CHAR(30) CHARSET cp1251", "'Мир' | _cp1251 x'98' | ''"),
    // The cp932 codes 8790 and 81e0 map to the same Unicode character.
    (
        "VARCHAR(30) CHARSET cp932",
        "_cp932 x'8790' | _cp932 x'81e0' | '日本' | _cp932 x'835c'",
    ),
    ("BINARY(4)", BYTES),
    ("VARBINARY(30)", BYTES),
    ("VARBINARY(9000)", "x'00ff' | REPEAT(x'ff', 9000)"),
    ("TINYBLOB", BYTES),
    ("BLOB", BYTES),
    ("LONGBLOB", "x'00ff' | REPEAT(x'0027', 40000)"),
    ("ENUM('2', '1', '', 'it''s')", "1 | 2 | 3 | 4"),
    ("ENUM('a', '😀', 'é,')", "1 | 2 | 3"),
    ("SET('a', 'b', '😀')", "0 | 1 | 6 | 7"),
    ("JSON", DOCUMENTS),
    ("GEOMETRY", SHAPES),
    ("POINT", "POINT(1e-300, 0.1)"),
];
/// The VECTOR column, which needs MySQL 9.
const VECTOR: (&str, &str) = (
    "VECTOR(3)",
    "STRING_TO_VECTOR('[1.2345678, -0, 3.4028235e38]') | STRING_TO_VECTOR('[0.1]')",
);

pub struct Samples {
    columns: Vec<(&'static str, &'static str)>,
}

impl Samples {
    /// The samples for a server of this version, such as `8.4.2`.
    pub fn of(version: &str) -> Self {
        let vector = (!version.starts_with("8.")).then_some(VECTOR);
        let columns = COLUMNS.into_iter().chain(vector).collect();
        Samples { columns }
    }

    /// The names of all columns except `id`.
    pub fn names(&self) -> Vec<String> {
        (0..self.columns.len()).map(|it| format!("c{it}")).collect()
    }

    /// The part of CREATE TABLE after the table's name.
    pub fn definition(&self) -> String {
        let columns = self.names().into_iter().zip(&self.columns);
        let columns: String = columns
            .map(|(name, it)| format!(", {name} {}", it.0))
            .collect();
        format!("(id BIGINT PRIMARY KEY{columns}) CHARSET utf8mb4")
    }

    /// Rows for an INSERT, with ids from 1: each listed value, a row of NULLs, and `random` random rows.
    pub fn rows(&self, seed: u64, random: usize) -> Vec<String> {
        let dice = &mut StdRng::seed_from_u64(seed);
        let listed: Vec<Vec<_>> = self
            .columns
            .iter()
            .map(|it| it.1.split('|').map(str::trim).collect())
            .collect();
        let longest = listed.iter().map(Vec::len).max().unwrap_or_default();
        let row = |at: usize| {
            let values = self.columns.iter().zip(&listed).map(|((kind, _), listed)| {
                match at.cmp(&longest) {
                    std::cmp::Ordering::Less => listed[at % listed.len()].to_owned(),
                    std::cmp::Ordering::Equal => "NULL".to_owned(),
                    _ => any(kind, dice)
                        .unwrap_or_else(|| listed[dice.random_range(0..listed.len())].to_owned()),
                }
            });
            format!("({}, {})", at + 1, values.collect::<Vec<_>>().join(", "))
        };
        (0..=longest + random).map(row).collect()
    }

    /// A select list that distinguishes any two values, and is independent of the code that copies them.
    pub fn fingerprint(&self) -> String {
        let list = self.names().into_iter().zip(&self.columns).map(|(name, (kind, _))| match *kind {
            "JSON" => {
                let types = ["$[*]", "$**[*]", "$**.*"].map(|path| format!(
                    "(SELECT GROUP_CONCAT(JSON_TYPE(v) ORDER BY n) FROM JSON_TABLE(JSON_ARRAY({name}), '{path}' COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) AS j)"
                ));
                format!("CONCAT_WS(' ', {name}, ISNULL({name}), {})", types.join(", "))
            }
            _ if kind.starts_with("FLOAT") || kind.starts_with("DOUBLE") => format!("CAST({name} AS DOUBLE)"),
            _ if kind.starts_with("ENUM") || kind.starts_with("SET") => format!("CONCAT({name} + 0, ' ', HEX(CONCAT({name})))"),
            _ => format!("HEX(CAST({name} AS BINARY))"),
        });
        list.collect::<Vec<_>>().join(", ")
    }
}

/// A random value of this type, or `None` if only the listed values are known to be valid.
fn any(kind: &str, dice: &mut StdRng) -> Option<String> {
    let bytes = |dice: &mut StdRng| -> Vec<u8> {
        (0..dice.random_range(0..30))
            .map(|_| dice.random())
            .collect()
    };
    Some(match kind {
        "BIGINT" => dice.random::<i64>().to_string(),
        "BIGINT UNSIGNED" | "BIT(64)" => dice.random::<u64>().to_string(),
        "DECIMAL(65, 30)" => format!("{}.{}", dice.random::<i64>(), dice.random::<u64>()),
        "FLOAT" => format!(
            "{:e}",
            f64::from(f32::from_bits(dice.random_range(0..f32::MAX.to_bits())))
        ),
        "DOUBLE" => format!(
            "{:e}",
            -f64::from_bits(dice.random_range(0..f64::MAX.to_bits()))
        ),
        "TIMESTAMP(6) NULL" => format!(
            "FROM_UNIXTIME({}.{:06})",
            dice.random_range(1..i32::MAX),
            dice.random_range(0..1_000_000)
        ),
        "VARBINARY(30)" | "TINYBLOB" | "BLOB" | "LONGBLOB" => format!("x'{}'", hex(&bytes(dice))),
        "VARCHAR(30) CHARSET latin1" => format!("_latin1 x'{}'", hex(&bytes(dice))),
        "CHAR(30) CHARSET cp1251" => format!("_cp1251 x'{}'", hex(&bytes(dice))),
        "TEXT" | "LONGTEXT CHARSET utf16" => {
            let text: String = (0..8).map(|_| dice.random::<char>()).collect();
            format!("_utf8mb4 x'{}'", hex(text.as_bytes()))
        }
        "JSON" => document(dice, 3),
        _ => return None,
    })
}

fn document(dice: &mut StdRng, depth: usize) -> String {
    let is_array = dice.random();
    let children = (0..dice.random_range(0..5)).map(|at| {
        let kinds = [
            "BIGINT",
            "BIGINT UNSIGNED",
            "DECIMAL(65, 30)",
            "DOUBLE",
            "TIMESTAMP(6) NULL",
            "TEXT",
            "BLOB",
        ];
        let child = match kinds.get(dice.random_range(0..kinds.len() + depth)) {
            Some(kind) => any(kind, dice).unwrap_or_default(),
            None => document(dice, depth - 1),
        };
        if is_array {
            child
        } else {
            format!("'{}', {child}", ["b", "a.b", "", "[0]"][at])
        }
    });
    let function = if is_array {
        "JSON_ARRAY"
    } else {
        "JSON_OBJECT"
    };
    format!("{function}({})", children.collect::<Vec<_>>().join(", "))
}
