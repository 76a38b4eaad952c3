//! How a stored column is selected for a probe or a fetch, and read from its result.
//!
//! The exact expression of [`Form::select`] costs MySQL about 20 µs in each branch of a union of shards, as much as
//! reading several rows. Numbers and short strings do not need it: they cannot be too long, so NULL means NULL.

use std::borrow::Cow;

use vt_sql::value::{Form, tagged_plain};

use crate::sharding::catalog::column::Column;

/// The longest string, in characters, that fits into any `max_allowed_packet`.
const SHORT_LENGTH_MAX: usize = 255;

/// Whether the column is a number or a short string.
pub fn is_short(column: &Column) -> bool {
    match column.form {
        _ if column.is_of_view => false,
        Form::Number => true,
        Form::Text | Form::Bytes => {
            column.kind.is_string() && column.size(0).is_some_and(|it| it <= SHORT_LENGTH_MAX)
        }
        _ => false,
    }
}

/// The expression that reads the column, whose name is quoted already. `form` applies unless the column is short.
pub fn select(column: &Column, form: &Form, name: &str) -> String {
    match column.form {
        _ if !is_short(column) => form.select(name),
        Form::Number => name.to_owned(),
        Form::Text => format!("CAST(CONVERT({name} USING utf8mb4) AS BINARY)"),
        _ => format!("CAST({name} AS BINARY)"),
    }
}

/// Turns a field that [`select`] gave into what [`Form::read`] expects.
pub fn field<'a>(column: &Column, field: Option<&'a [u8]>) -> Option<Cow<'a, [u8]>> {
    if !is_short(column) {
        return field.map(Cow::Borrowed);
    }
    let mut tagged = tagged_plain(field);
    if column.form == Form::Number {
        // With a wide `character_set_results`, such as UTF-16, there are zero bytes between the digits.
        tagged.retain(|it| *it != 0);
    }
    Some(Cow::Owned(tagged))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_empty_strings_and_wide_digits_survive_the_short_encoding() {
        let literal = |column: &Column, sent: Option<&[u8]>| {
            let read = field(column, sent);
            column.form.read(read.as_deref()).map(|it| it.literal())
        };
        let number = Column::of_type("a", "int", "int");
        assert_eq!(literal(&number, Some(b"\0-\x001\x000")).unwrap(), "-10");
        assert_eq!(literal(&number, None).unwrap(), "NULL");
        assert!(literal(&number, Some(b"1 OR 1")).is_err());
        let bytes = Column::of_type("b", "varbinary", "varbinary(16)");
        assert_eq!(literal(&bytes, Some(b"\0")).unwrap(), "_binary x'00'");
        assert_eq!(literal(&bytes, Some(b"")).unwrap(), "_binary x''");
        // For a long column, NULL means that the value exceeded `max_allowed_packet`.
        assert!(literal(&Column::of_type("c", "longblob", "longblob"), None).is_err());
    }
}
