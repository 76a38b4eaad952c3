//! Prevents the reverse copy of a schema change from altering a value. Strict mode refuses values that are too large,
//! but it rounds numbers and times, and drops trailing spaces.

use vt_planner::sharding::{Column, ColumnKind};

use super::table::{charset, has_same_type, is_integer, quoted};

/// The `at`-th number, counted from 1, in a column type such as `decimal(10,2)`.
fn size(column: &Column, at: usize) -> Option<u32> {
    column
        .definition
        .split(['(', ',', ')'])
        .nth(at)?
        .parse()
        .ok()
}

/// SQL that reads `from`, but yields invalid text, failing the copy, if `to` would round it. None: no check needed.
pub fn unrounded(from: &Column, to: &Column) -> Option<String> {
    let value = quoted(&from.name);
    if has_same_type(from, to) {
        return None;
    }
    if to.kind.is_string() {
        let length = size(to, 1).filter(|_| from.kind.is_string())?;
        // CHAR_LENGTH counts the bytes of a binary string, and a character has up to four.
        let (text, too_long) = if charset(from) == "binary" {
            (
                format!("CONVERT({value} USING {})", charset(to)),
                4 * (length + 1),
            )
        } else {
            (value.clone(), length + 1)
        };
        let fits = match to.kind {
            ColumnKind::FixedText => {
                format!("CHAR_LENGTH({text}) <=> CHAR_LENGTH(RTRIM({text}))")
            }
            ColumnKind::Text => format!("IFNULL(CHAR_LENGTH({text}), 0) <= {length}"),
            _ => return None,
        };
        return Some(format!("IF({fits}, {value}, REPEAT('x', {too_long}))"));
    }
    let exact = match to.kind {
        _ if !from.kind.is_string() => value.clone(),
        ColumnKind::Time => format!("CAST({value} AS TIME(6))"),
        _ if to.is_date() => format!("CAST({value} AS DATETIME(6))"),
        _ => format!("CAST({value} AS DECIMAL(65, 30))"),
    };
    let stored = stored(from, to, &exact)?;
    Some(format!(
        "IF({exact} <=> {stored}, {value}, 'a value that would be rounded')"
    ))
}

/// Rounds a DOUBLE to the 24 bits of a FLOAT. In MySQL 8.0.26, CAST(... AS FLOAT) leaves it as it is.
pub fn nearest_float(double: &str) -> String {
    let exponent = format!("GREATEST(FLOOR(LOG2(GREATEST(ABS({double}), 1e-40))), -126)");
    let unit = format!("POW(2, {exponent} - 23)");
    format!("ROUND({double} / {unit}) * {unit}")
}

/// SQL for `value` as column `to` would store it, cast to a type that compares exactly with the original.
fn stored(from: &Column, to: &Column, value: &str) -> Option<String> {
    let is_text = from.kind.is_string();
    let has_fraction = is_text
        || matches!(
            from.kind,
            ColumnKind::Decimal | ColumnKind::Float | ColumnKind::Double | ColumnKind::Json
        );
    let digits = |at| size(to, at).unwrap_or(0);
    Some(match to.kind {
        ColumnKind::Decimal if has_fraction => format!("ROUND({value}, {})", digits(2)),
        ColumnKind::Integer { .. } if has_fraction => format!("ROUND({value})"),
        ColumnKind::Float | ColumnKind::Double if has_fraction || is_integer(from) => {
            let rounded =
                size(to, 2).map_or(value.to_owned(), |it| format!("ROUND({value}, {it})"));
            let double = format!("CAST({rounded} AS DOUBLE)");
            let is_float = to.kind == ColumnKind::Float;
            let stored = if is_float {
                nearest_float(&double)
            } else {
                double
            };
            // Cast back to the source column's scale: 0.10 has no exact FLOAT, but becomes 0.10 again by that cast.
            match from.kind {
                ColumnKind::Float | ColumnKind::Double => stored,
                // Accept at most six significant digits, because MySQL keeps no more when it converts a FLOAT to text.
                _ if is_text && is_float => format!(
                    "IF(LENGTH(TRIM('0' FROM REPLACE(ABS({rounded}), '.', ''))) <= 6, {rounded}, NULL)"
                ),
                _ if is_text => format!("CAST(CAST({stored} AS CHAR) AS DECIMAL(65, 30))"),
                _ => format!(
                    "CAST({stored} AS DECIMAL(65, {}))",
                    size(from, 2).unwrap_or(0)
                ),
            }
        }
        ColumnKind::Date if is_text || from.is_date() => format!("CAST({value} AS DATE)"),
        ColumnKind::DateTime if is_text || from.is_date() => {
            format!("CAST({value} AS DATETIME({}))", digits(1))
        }
        ColumnKind::Time if is_text || from.kind == ColumnKind::Time => {
            format!("CAST({value} AS TIME({}))", digits(1))
        }
        _ => return None,
    })
}
