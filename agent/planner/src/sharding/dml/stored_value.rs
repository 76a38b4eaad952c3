//! Converts a new row's literal into the value that its column would store, so that a search for duplicates finds
//! exactly what MySQL's unique key would. Otherwise 1 would also match '01', and 1.6 miss 2.

use vt_sql::unquote;
use vt_sql::value::{Form, string};

use super::insert::Insert;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::{Key, stored_literal};

/// The SQL of the value that the column `name` would store for the literal `value`.
pub fn of(insert: &Insert<'_, '_>, name: &str, value: &[u8]) -> Result<Vec<u8>, Refusal> {
    let statement = insert.statement;
    let Some(column) = insert.table.column(statement, name.as_bytes()) else {
        return refuse(name);
    };
    // Only these collations tell a padded value from the literal.
    if statement.modes.pads_chars
        && column.kind == ColumnKind::FixedText
        && column.collation.contains("_0900_")
    {
        return construct(format!(
            "REPLACE, IGNORE or ON DUPLICATE KEY UPDATE with the unique CHAR column {name}; remove PAD_CHAR_TO_FULL_LENGTH from sql_mode"
        ));
    }
    let is_quoted = value.ends_with(b"'");
    let key = stored_literal(value, statement.options, column.kind);
    Ok(match (key, column.kind) {
        (Key::Integer(number), _) => number.to_string().into_bytes(),
        (Key::Text(text), _) if !column.holds(&text) => return refuse(name),
        (Key::Text(text), ColumnKind::Binary | ColumnKind::FixedBinary(_)) => {
            string("binary", &text).into_bytes()
        }
        (Key::Text(text), _) if text.is_ascii() && *unquote(value) != *text || !is_quoted => {
            string("utf8mb4", &text).into_bytes()
        }
        (_, ColumnKind::Text | ColumnKind::FixedText) if is_quoted => value.to_vec(),
        _ => of_other_type(insert, column, value)?,
    })
}

/// For columns that hold neither integers nor strings.
fn of_other_type(
    insert: &Insert<'_, '_>,
    column: &Column,
    value: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let (statement, definition) = (insert.statement, &column.definition);
    let is_string = value.ends_with(b"'") || value.ends_with(b"\"");
    let (text, is_known) = match stored_literal(value, statement.options, ColumnKind::Binary) {
        Key::Text(text) => (String::from_utf8_lossy(&text).into_owned(), true),
        _ => (String::from_utf8_lossy(value).into_owned(), false),
    };
    let kind = definition
        .split(' ')
        .next()
        .unwrap_or_default()
        .replace("timestamp", "datetime");
    // A column stores the number 0 as the zero date, but a CAST of it finds no row.
    let is_zero_date =
        value == b"0" && matches!(column.kind, ColumnKind::Date | ColumnKind::DateTime);
    let value = if is_zero_date { b"'0000-00-00'" } else { value };
    let cast = [b"CAST(", value, b" AS ", kind.as_bytes(), b")"].concat();
    if column.form == Form::Timestamp && has_offset(&text) {
        check_unambiguous(statement, column, &cast)?;
    }
    let is_converted = match column.kind {
        ColumnKind::Date | ColumnKind::DateTime => {
            !insert.is_strict() && !is_valid_time(statement, column, &cast)?
        }
        ColumnKind::Named => {
            is_string && is_known && changes_members(definition, &text, insert.is_strict())
        }
        ColumnKind::Double => is_rounded(definition, &text),
        ColumnKind::Decimal | ColumnKind::Time | ColumnKind::Year | ColumnKind::Bit => false,
        _ => true,
    };
    Ok(match column.kind {
        _ if is_converted => return refuse(&column.name),
        // A BIT column stores the bytes of a string, but is compared with the number in it.
        ColumnKind::Bit if is_string => [
            b"CAST(CONV(CONCAT('0', HEX(",
            value,
            b")), 16, 10) AS UNSIGNED)",
        ]
        .concat(),
        ColumnKind::Named | ColumnKind::Bit | ColumnKind::Double => value.to_vec(),
        _ => cast,
    })
}

fn refuse<T>(column: &str) -> Result<T, Refusal> {
    construct(format!(
        "REPLACE, IGNORE or ON DUPLICATE KEY UPDATE with a value that MySQL would convert for the unique column {column}; write the value as the column stores it"
    ))
}

/// Refuses a local time for this TIMESTAMP column if it lies in the hour that repeats. Reading it does that.
pub fn check_unambiguous(
    statement: &Statement<'_>,
    column: &Column,
    time: &[u8],
) -> Result<(), Refusal> {
    let item = Item::Stored(column.name.clone(), Form::Timestamp);
    statement
        .questions
        .rows(Query::new([b"SELECT ", time].concat(), vec![item]))
        .map(drop)
}

/// Whether a time ends like `+01:00`.
fn has_offset(time: &str) -> bool {
    matches!(
        time.trim_end_matches([' ', '\'', ')']).as_bytes(),
        [.., b'+' | b'-', _, _, b':', _, _]
    )
}

/// Outside strict mode, MySQL stores zero for a time that is invalid or out of range. It moves a TIMESTAMP out of the hour
/// that is skipped when daylight saving time begins.
fn is_valid_time(statement: &Statement<'_>, column: &Column, time: &[u8]) -> Result<bool, Refusal> {
    let condition = match column.form {
        Form::Timestamp => {
            "? + 0 = 0 OR UNIX_TIMESTAMP(?) BETWEEN 1 AND 2147483647.999999 AND FROM_UNIXTIME(UNIX_TIMESTAMP(?)) = ?"
        }
        _ => "NOT ISNULL(?)",
    };
    let condition = Vec::from_iter(condition.split('?').map(str::as_bytes)).join(time);
    let item = Item::Stored(column.name.clone(), Form::Number);
    let query = Query::new([b"SELECT ", &condition[..]].concat(), vec![item]);
    Ok(statement.questions.rows(query)? == [[b"1"]])
}

/// Whether an ENUM or SET would store this string as another one. It reads digits as the number of a member, sorts a
/// SET's members, and outside strict mode drops unknown ones.
fn changes_members(definition: &str, text: &str, is_strict: bool) -> bool {
    let (members, text) = (definition.to_lowercase(), text.to_lowercase());
    let place = |it: &str| {
        members.find(&format!(
            "'{}'",
            it.replace('\\', "\\\\").replace('\'', "''")
        ))
    };
    let parts = text.split(|it| it == ',' && members.starts_with("set("));
    match parts.map(place).collect::<Option<Vec<_>>>() {
        Some(places) => !places.is_sorted_by(|one, next| one < next),
        // The text's character set is not known here, so only ASCII is surely no member.
        None if text.is_empty() || !text.is_ascii() => false,
        None => !is_strict || text.ends_with(' ') || text.trim().parse::<u64>().is_ok(),
    }
}

/// Whether a column such as DOUBLE(8,2) has too few decimals for the number.
fn is_rounded(definition: &str, number: &str) -> bool {
    let decimals = definition
        .split_once(',')
        .and_then(|it| it.1.split_once(')')?.0.parse::<usize>().ok());
    decimals
        .zip(number.trim().parse::<f64>().ok())
        .is_some_and(|(decimals, number)| format!("{number:.decimals$}").parse() != Ok(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_changed_if_given_by_number_out_of_order_or_unknown_outside_strict_mode() {
        for (definition, text, when_strict, otherwise) in [
            ("enum('a,b','1','it''s')", "A,b", false, false),
            ("enum('a,b','1','it''s')", "it's", false, false),
            ("enum('a,b','1','it''s')", "1", false, false),
            ("enum('a,b','1','it''s')", "2", true, true),
            ("enum('a')", "a ", true, true),
            ("enum('a')", "b", false, true),
            ("set('a','b')", "", false, false),
            ("set('a','b')", "a,b", false, false),
            ("set('a','b')", "b,a", true, true),
            ("set('a','b')", "a,a", true, true),
            ("set('a','b')", "a,c", false, true),
        ] {
            let found = [true, false].map(|it| changes_members(definition, text, it));
            assert_eq!(found, [when_strict, otherwise], "{text} in {definition}");
        }
    }

    #[test]
    fn only_a_double_with_too_few_decimals_rounds() {
        assert!(is_rounded("double(8,2) unsigned", "1.234"));
        assert!(!is_rounded("double(8,2)", "-123e-2"));
        assert!(!is_rounded("double", "1.234"));
    }
}
