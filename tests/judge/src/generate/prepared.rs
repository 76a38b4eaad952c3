//! Prepared statements. Their parameters are the values of a stored row, with the types that a driver gives them.

use mysql_async::Value;

use super::dice::Dice;
use super::tables::Table;
use super::values::{Class, Kind};

/// A statement with its parameters.
pub struct Bound {
    pub sql: String,
    pub values: Vec<Value>,
    pub is_change: bool,
}

fn order(table: &Table) -> String {
    let primary = table.columns[..table.primary_count].iter();
    primary.map(|it| it.name).collect::<Vec<_>>().join(", ")
}

/// The query for all rows of the table, in a deterministic order.
pub fn all_rows(table: &Table) -> String {
    format!("SELECT * FROM {} ORDER BY {}", table.name, order(table))
}

/// A statement that takes values from two of the table's rows.
pub fn bound(table: &Table, rows: &[Vec<Value>], dice: &mut Dice) -> Bound {
    let (one, other) = (dice.pick(rows), dice.pick(rows));
    let (name, key) = (table.name, table.columns[0].name);
    let place = dice.below(table.columns.len());
    let (column, kind) = (table.columns[place].name, table.columns[place].kind);
    // Convert a BIT value to a number: the driver returns it as bytes, but MySQL compares it as a number.
    let searched = match (&one[place], kind) {
        (Value::Bytes(bytes), Kind::Bit) => Value::UInt(bytes.last().copied().unwrap_or(0).into()),
        (value, _) => value.clone(),
    };
    let (sql, values) = match dice.below(if kind.is_comparable() { 6 } else { 3 }) {
        // Many drivers bind a decimal as a string.
        5 if kind.class() == Class::Number => (
            format!(
                "SELECT CAST(`{column}` + ? AS DECIMAL(60, 20)), `{column}` > ? FROM {name} ORDER BY {}",
                order(table)
            ),
            vec![
                dice.word(&["1", "0.1", "1.000000000000000001", "9007199254740993"])
                    .into();
                2
            ],
        ),
        0 => (
            format!("UPDATE {name} SET `{column}` = ? WHERE {key} = ?"),
            vec![one[place].clone(), other[0].clone()],
        ),
        1 => (
            format!(
                "REPLACE INTO {name} VALUES ({})",
                vec!["?"; one.len()].join(", ")
            ),
            [&other[..table.primary_count], &one[table.primary_count..]].concat(),
        ),
        2 => (
            format!(
                "SELECT * FROM {name} WHERE {key} IN (?, ?) ORDER BY {}",
                order(table)
            ),
            vec![one[0].clone(), other[0].clone()],
        ),
        _ => (
            format!(
                "SELECT * FROM {name} WHERE `{column}` = ? ORDER BY {} LIMIT ?",
                order(table)
            ),
            vec![searched, Value::UInt(20)],
        ),
    };
    Bound {
        is_change: !sql.starts_with("SELECT"),
        sql,
        values,
    }
}
