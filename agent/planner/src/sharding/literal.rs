//! Values of answers as SQL, so that they can stand in a text again: with their type, whatever the session's character set.

/// What kind of column of a result a value stands in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// Whole numbers, decimals and years.
    Exact,
    /// FLOAT and DOUBLE.
    Double,
    /// In UTF-8; ENUM and SET, too.
    Text,
    /// BINARY, BLOB, BIT, geometry and vectors.
    Bytes,
    Date,
    Time,
    /// DATETIME and TIMESTAMP.
    DateTime,
    Json,
}

/// A value of the text protocol as SQL; None is NULL.
pub fn literal(written: Written, value: Option<&[u8]>) -> Vec<u8> {
    let Some(value) = value else {
        return b"NULL".to_vec();
    };

    let plain = || String::from_utf8_lossy(value);
    let text = match written {
        Written::Exact => return value.to_vec(),
        Written::Double if value.contains(&b'e') => return value.to_vec(),
        Written::Double => format!("{}e0", plain()),
        Written::Text => format!("_utf8mb4 x'{}'", hex(value)),
        Written::Bytes => format!("x'{}'", hex(value)),
        // As a literal of its type, a date with zeros is an error even where it may be stored.
        Written::Date | Written::DateTime if plain().contains("-00") => format!("'{}'", plain()),
        Written::Date => format!("DATE'{}'", plain()),
        Written::Time => format!("TIME'{}'", plain()),
        Written::DateTime => format!("TIMESTAMP'{}'", plain()),
        Written::Json => format!("CAST(_utf8mb4 x'{}' AS JSON)", hex(value)),
    };
    text.into_bytes()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn is_null(literal: &[u8]) -> bool {
    literal == b"NULL"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_type() {
        for (written, value, expected) in [
            (Written::Exact, "1.50", "1.50"),
            (Written::Double, "0.1", "0.1e0"),
            (Written::Double, "1e100", "1e100"),
            (Written::Text, "a'b", "_utf8mb4 x'612762'"),
            (Written::Bytes, "a", "x'61'"),
            (Written::Date, "2020-01-02", "DATE'2020-01-02'"),
            (Written::Json, "{}", "CAST(_utf8mb4 x'7b7d' AS JSON)"),
        ] {
            let found = literal(written, Some(value.as_bytes()));
            assert_eq!(String::from_utf8(found).unwrap(), expected);
        }
        assert!(is_null(&literal(Written::Text, None)));
    }
}
