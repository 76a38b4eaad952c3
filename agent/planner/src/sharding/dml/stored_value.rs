//! Converts a new row's literal into the value that its column would store, so that a search for duplicates finds
//! exactly what MySQL's unique key would. Otherwise 1 would also match '01', and 1.6 miss 2.

use vt_sql::splice::filled;
use vt_sql::value::{Form, string};
use vt_sql::{ClientCharset, unquote};

use super::enum_errors;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::union_types::collated;
use crate::sharding::sql::literal::{Key, adjusted, stored_literal};
use crate::sharding::table::RoutedTable;

/// The SQL of the value that the column `name` would store for the literal `value`.
pub fn of(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    name: &str,
    value: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let Some(column) = table.column(statement, name.as_bytes()) else {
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
        _ if !statement.is_strict()
            && let Some(number) = adjusted(value, statement.options, column.kind) =>
        {
            number.to_string().into_bytes()
        }
        _ => of_other_type(statement, column, value)?,
    })
}

/// For columns that hold neither integers nor strings.
fn of_other_type(
    statement: &Statement<'_>,
    column: &Column,
    value: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let definition = &column.definition;
    let is_string = matches!(
        value,
        [.., b'\'' | b'"'] | [b'0', b'x' | b'b', ..] | [b'_', ..]
    );
    let text = match stored_literal(value, statement.options, ColumnKind::Binary) {
        Key::Text(text) => String::from_utf8_lossy(&text).into_owned(),
        _ => String::from_utf8_lossy(value).into_owned(),
    };
    let kind = definition
        .split(' ')
        .next()
        .unwrap_or_default()
        .replace("timestamp", "datetime");
    // A column stores the number 0 as the zero date, but a CAST of it finds no row.
    let value = if value == b"0" && column.is_date() {
        b"'0000-00-00'"
    } else {
        value
    };
    let cast = [b"CAST(", value, b" AS ", kind.as_bytes(), b")"].concat();
    if column.form == Form::Timestamp && has_offset(&text) {
        check_unambiguous(statement, column, &cast)?;
    }
    let is_negative = text.trim_start().starts_with('-');
    let is_whole = text.trim().parse::<i128>().is_ok();
    match column.kind {
        // For these values, CAST gives another result than storing them.
        ColumnKind::Year if text == "0000" => Ok(b"0".to_vec()),
        ColumnKind::Year if !is_whole => refuse(&column.name),
        ColumnKind::Time if text.trim().is_empty() => refuse(&column.name),
        ColumnKind::Bit if !is_string && text.parse::<f64>().is_ok_and(|it| it.fract() != 0.0) => {
            refuse(&column.name)
        }
        ColumnKind::Date | ColumnKind::DateTime | ColumnKind::Time | ColumnKind::Year
            if statement.is_strict() || is_valid_time(statement, column, &cast)? =>
        {
            Ok(cast)
        }
        ColumnKind::Decimal | ColumnKind::Double
            if is_negative && definition.contains("unsigned") && !statement.is_strict() =>
        {
            Ok(b"0".to_vec())
        }
        // Some drivers send every number as a DOUBLE.
        ColumnKind::Integer { min, max } if !is_string => match text.parse::<f64>() {
            Ok(number)
                if number.fract() == 0.0
                    && number.abs() < 2e15
                    && (min..=max).contains(&(number as i128)) =>
            {
                Ok((number as i128).to_string().into_bytes())
            }
            _ => refuse(&column.name),
        },
        ColumnKind::Decimal => Ok(cast),
        ColumnKind::Double if fits_double(column, &text) => Ok(value.to_vec()),
        ColumnKind::Double => converted_by_server(statement, column, value),
        ColumnKind::Named if is_string => of_members(statement, column, value, &text),
        ColumnKind::Named if keeps_number(column, value, statement.is_strict()) => {
            Ok(value.to_vec())
        }
        ColumnKind::Bit => Ok(of_bits(column, value, is_string, statement.is_strict())),
        _ => refuse(&column.name),
    }
}

/// A BIT column stores the bytes of a string, but is compared with the number in it. Outside strict mode it stores its
/// highest value for one that is too large.
fn of_bits(column: &Column, value: &[u8], is_string: bool, is_strict: bool) -> Vec<u8> {
    let max = u64::MAX >> (64 - column.size(0).unwrap_or(1).clamp(1, 64));
    let number = match String::from_utf8_lossy(value).parse::<u64>() {
        Ok(number) if number <= max => return value.to_vec(),
        _ if is_string => [b"CONV(CONCAT('0', HEX(", value, b")), 16, 10)"].concat(),
        _ => value.to_vec(),
    };
    let number = [b"CAST(", &number[..], b" AS UNSIGNED)"].concat();
    if is_strict {
        return number;
    }
    [b"LEAST(", &number[..], format!(", {max})").as_bytes()].concat()
}

/// An ENUM or SET reads digits as the number of a member, sorts a SET's members, and outside strict mode drops unknown ones.
fn of_members(
    statement: &Statement<'_>,
    column: &Column,
    value: &[u8],
    text: &str,
) -> Result<Vec<u8>, Refusal> {
    let definition = &column.definition;
    if lists_members(column, text) {
        return Ok(value.to_vec());
    }
    let can_send_type = column.has_known_members()
        && !definition.contains('\\')
        && (definition.is_ascii() || statement.options.charset == ClientCharset::AsciiSafe);
    if can_send_type {
        return converted_by_server(statement, column, value);
    }
    // Only the shard can tell whether this is a member. If it is not, strict mode rejects the row.
    let is_one_name = (column.is_enum() || !text.contains(','))
        && !text.ends_with(' ')
        && text.trim().parse::<u64>().is_err();
    if is_one_name && statement.is_strict() {
        return Ok(value.to_vec());
    }
    refuse(&column.name)
}

/// Passes the value through a JSON_TABLE column of the same type, because CAST does not have that type.
fn converted_by_server(
    statement: &Statement<'_>,
    column: &Column,
    value: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let kind = collated(&column.definition, column);
    let rest = format!(" USING utf8mb4)), _ascii'$[*]' COLUMNS (v {kind} PATH _ascii'$')) AS t");
    let sql = [
        b"SELECT v FROM JSON_TABLE(JSON_ARRAY(CONVERT(",
        value,
        rest.as_bytes(),
    ]
    .concat();
    let item = Item::Stored(column.name.clone(), column.form.clone());
    let rows = statement.questions.rows(Query::new(sql, vec![item]))?;
    let is_ambiguous = |it: &[u8]| column.has_empty_member() && enum_errors::is_empty(it);
    match rows.iter().flatten().next() {
        Some(stored) if stored != b"NULL" && !is_ambiguous(stored) => Ok(stored.clone()),
        // The INSERT itself reports a value that is out of range.
        Some(stored) if stored == b"NULL" && statement.is_strict() => Ok(value.to_vec()),
        _ => refuse(&column.name),
    }
}

fn refuse<T>(column: &str) -> Result<T, Refusal> {
    construct(format!(
        "REPLACE, IGNORE or ON DUPLICATE KEY UPDATE with a value that MySQL would convert for column {column}; write the value as the column stores it"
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
    let condition = filled(condition, time);
    let item = Item::Stored(column.name.clone(), Form::Number);
    let query = Query::new([b"SELECT ", &condition[..]].concat(), vec![item]);
    Ok(statement.questions.rows(query)? == [[b"1"]])
}

/// Whether the text is spelled exactly as an ENUM or SET stores it.
fn lists_members(column: &Column, text: &str) -> bool {
    let members = column.members();
    let parts = text.split(|it| it == ',' && !column.is_enum());
    let places: Option<Vec<_>> = parts
        .map(|part| members.iter().position(|it| it == part))
        .collect();
    text.is_empty() || places.is_some_and(|it| it.is_sorted_by(|one, next| one < next))
}

/// Whether an ENUM or SET stores this unquoted literal unchanged, or rejects it.
fn keeps_number(column: &Column, value: &[u8], is_strict: bool) -> bool {
    let (text, members) = (String::from_utf8_lossy(value), column.members().len());
    let max = if column.is_enum() {
        members as i128
    } else {
        (1 << members.min(64)) - 1
    };
    match text.parse::<i128>() {
        Ok(number) => is_strict || (0..=max).contains(&number),
        Err(_) => text.parse::<f64>().is_err(),
    }
}

/// Whether a column such as DOUBLE(8,2) has enough digits for the number.
fn fits_double(column: &Column, number: &str) -> bool {
    let Some((digits, decimals)) = column.size(0).zip(column.size(1)) else {
        return true;
    };
    number.trim().parse().map(f64::abs).is_ok_and(|number| {
        let shown = format!("{number:.decimals$}");
        shown.parse() == Ok(number)
            && shown.trim_start_matches('0').replace('.', "").len() <= digits
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(definition: &str) -> Column {
        Column::of_type("k", definition.split('(').next().unwrap(), definition)
    }

    #[test]
    fn only_members_in_their_own_spelling_and_order_need_no_conversion() {
        for (definition, exact, others) in [
            (
                r"enum('a,b','1','it''s','\\')",
                ["a,b", "1", "it's", r"\"],
                ["A,b", "2", "1 ", ","],
            ),
            (
                "set('a','b')",
                ["", "a", "b", "a,b"],
                ["b,a", "a,a", "a,c", "1"],
            ),
        ] {
            let column = column(definition);
            assert_eq!(exact.map(|it| lists_members(&column, it)), [true; 4]);
            assert_eq!(others.map(|it| lists_members(&column, it)), [false; 4]);
        }
    }

    #[test]
    fn a_double_with_too_few_digits_does_not_fit() {
        let numbers = ["-123e-2", "999999.99", "1.234", "1e6", "x"];
        let fits = numbers.map(|it| fits_double(&column("double(8,2)"), it));
        assert_eq!(fits, [true, true, false, false, false]);
        assert!(fits_double(&column("double"), "1.234"));
    }
}
