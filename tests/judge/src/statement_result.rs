//! The result of a statement as a client sees it.

use std::fmt;

use anyhow::{Context, Result};
use mysql_async::consts::ColumnFlags;
use mysql_async::prelude::{Protocol, Queryable};
use mysql_async::{Conn, Error, QueryResult, Row, Value};
use vt_planner::sharding::ResultColumn;

pub type Cells = Vec<Option<Vec<u8>>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatementResult {
    Rows {
        columns: Vec<Column>,
        rows: Vec<Cells>,
    },
    Changed(u64),
    Failed {
        code: u16,
        message: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// The column's type, as the MySQL protocol reports it.
    pub shape: String,
    /// Whether this is a floating-point column, whose sums depend on the order of addition.
    pub is_inexact: bool,
    /// The width to which a ZEROFILL column's values are padded, or else 0.
    pub padded_width: usize,
    pub result: ResultColumn,
}

impl StatementResult {
    /// Adds the zeros that a router adds by the columns of the statement as one server describes it.
    pub fn pad_like(&mut self, described: &Self) {
        if let (Self::Rows { rows, .. }, Self::Rows { columns, .. }) = (self, described) {
            let cells = rows.iter_mut().flat_map(|it| it.iter_mut().zip(columns));
            for (cell, width) in
                cells.filter_map(|(it, column)| Some((it.as_mut()?, column.padded_width)))
            {
                cell.splice(..0, vec![b'0'; width.saturating_sub(cell.len())]);
            }
        }
    }
}

/// Runs one statement with the text protocol.
pub async fn run(conn: &mut Conn, sql: &[u8]) -> Result<StatementResult> {
    run_with(conn, sql, &[]).await
}

/// Runs a statement. If there are `values`, it is prepared and executed with them as parameters.
pub async fn run_with(conn: &mut Conn, sql: &[u8], values: &[Value]) -> Result<StatementResult> {
    let done = async {
        if values.is_empty() {
            return outcome(conn.query_iter(sql).await?).await;
        }
        let statement = conn.prep(sql).await?;
        let done = async { outcome(conn.exec_iter(&statement, values.to_vec()).await?).await };
        let done = done.await;
        conn.close(statement).await?;
        done
    };
    match done.await {
        Ok(outcome) => Ok(outcome),
        Err(Error::Server(error)) => Ok(StatementResult::Failed {
            code: error.code,
            message: error.message,
        }),
        Err(error) => Err(error).with_context(|| String::from_utf8_lossy(sql).into_owned()),
    }
}

async fn outcome(
    mut result: QueryResult<'_, 'static, impl Protocol>,
) -> mysql_async::Result<StatementResult> {
    let columns = result.columns();
    let rows: Vec<Row> = result.collect().await?;
    let affected = result.affected_rows();
    let Some(columns) = columns.filter(|it| !it.is_empty()) else {
        return Ok(StatementResult::Changed(affected));
    };
    let cell = |value: Value| match value {
        Value::Bytes(bytes) => Some(bytes),
        Value::NULL => None,
        other => Some(other.as_sql(true).into_bytes()),
    };
    Ok(StatementResult::Rows {
        columns: columns.iter().map(describe).collect(),
        rows: rows
            .into_iter()
            .map(|row| row.unwrap().into_iter().map(cell).collect())
            .collect(),
    })
}

fn describe(column: &mysql_async::Column) -> Column {
    let kind = format!("{:?}", column.column_type());
    let mut shape = kind.trim_start_matches("MYSQL_TYPE_").to_owned();
    let is_inexact = matches!(&shape[..], "DOUBLE" | "FLOAT");
    for (flag, name) in [
        (ColumnFlags::UNSIGNED_FLAG, " unsigned"),
        (ColumnFlags::ENUM_FLAG, " enum"),
        (ColumnFlags::SET_FLAG, " set"),
    ] {
        if column.flags().contains(flag) {
            shape += name;
        }
    }
    if column.character_set() == 63 && (shape.contains("STRING") || shape.contains("BLOB")) {
        shape += " binary";
    }
    if shape == "TINY" && column.column_length() == 1 {
        shape += " boolean";
    }
    if shape == "NEWDECIMAL" {
        shape += &format!(" scale {}", column.decimals());
    }
    Column {
        name: column.name_str().into_owned(),
        shape,
        is_inexact,
        padded_width: match kind.as_str() {
            "MYSQL_TYPE_LONG" if column.flags().contains(ColumnFlags::ZEROFILL_FLAG) => {
                column.column_length() as usize
            }
            _ => 0,
        },
        result: ResultColumn {
            kind: column.column_type() as u8,
            is_binary: column.character_set() == 63,
            has_members: column
                .flags()
                .intersects(ColumnFlags::ENUM_FLAG | ColumnFlags::SET_FLAG),
            is_unsigned: column.flags().contains(ColumnFlags::UNSIGNED_FLAG),
            length: column.column_length(),
            decimals: column.decimals(),
        },
    }
}

/// How two results of one statement differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// Only one result is an error, or they are different errors.
    Error,
    Columns,
    Rows,
    /// The same rows in another order.
    Order,
    Affected,
}

impl StatementResult {
    pub fn into_rows(self) -> Vec<Cells> {
        match self {
            StatementResult::Rows { rows, .. } => rows,
            _ => Vec::new(),
        }
    }

    pub fn code(&self) -> Option<u16> {
        match self {
            StatementResult::Failed { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether both results are equal, ignoring the order of rows.
    pub fn is_like(&self, other: &StatementResult) -> bool {
        matches!(self.difference(other), None | Some(Difference::Order))
    }

    /// Formats both results for comparison. Shared rows are omitted, unless only the order differs.
    pub fn beside(&self, found: &StatementResult) -> String {
        let (mut one, mut other) = (self.clone(), found.clone());
        if let (
            StatementResult::Rows { rows, .. },
            StatementResult::Rows { rows: others, .. },
            false,
        ) = (&mut one, &mut other, self.is_like(found))
        {
            others.sort_unstable();
            rows.retain(|row| {
                others
                    .binary_search(row)
                    .map(|at| others.remove(at))
                    .is_err()
            });
        }
        format!("only on one server:\n{one}only over shards:\n{other}")
    }

    pub fn difference(&self, other: &StatementResult) -> Option<Difference> {
        match (self, other) {
            (
                StatementResult::Failed { code: one, .. },
                StatementResult::Failed { code: two, .. },
            ) => (one != two).then_some(Difference::Error),
            (StatementResult::Failed { .. }, _) | (_, StatementResult::Failed { .. }) => {
                Some(Difference::Error)
            }
            (StatementResult::Changed(one), StatementResult::Changed(two)) => {
                (one != two).then_some(Difference::Affected)
            }
            (
                StatementResult::Rows { columns, rows },
                StatementResult::Rows {
                    columns: other_columns,
                    rows: other_rows,
                },
            ) => {
                let names = columns.iter().map(|it| &it.name);
                if !names.eq(other_columns.iter().map(|it| &it.name)) {
                    return Some(Difference::Columns);
                }
                if rows == other_rows {
                    return None;
                }
                let (one, other) = (plain(columns, rows), plain(other_columns, other_rows));
                if one == other {
                    return None;
                }
                if sorted(one) == sorted(other) {
                    Some(Difference::Order)
                } else {
                    Some(Difference::Rows)
                }
            }
            _ => Some(Difference::Columns),
        }
    }

    /// Whether both results have the same values in the columns `places`, row by row.
    pub fn has_same(&self, other: &StatementResult, places: &[usize]) -> bool {
        let (StatementResult::Rows { columns, rows }, StatementResult::Rows { rows: others, .. }) =
            (self, other)
        else {
            return false;
        };
        let (one, other) = (plain(columns, rows), plain(columns, others));
        let mut pairs = one.iter().zip(&other);
        pairs.all(|(one, other)| places.iter().all(|it| one.get(*it) == other.get(*it)))
    }

    /// The column types that differ between the two results, each as `from -> to`.
    pub fn other_types(&self, other: &StatementResult) -> Vec<String> {
        let (
            StatementResult::Rows { columns, .. },
            StatementResult::Rows {
                columns: others, ..
            },
        ) = (self, other)
        else {
            return Vec::new();
        };
        let pairs = columns.iter().zip(others);
        pairs
            .filter(|(one, other)| one.shape != other.shape)
            .map(|(one, other)| format!("{} -> {}", one.shape, other.shape))
            .collect()
    }

    /// The same result with case, some accents and trailing spaces normalized, as many collations do.
    pub fn folded(&self) -> StatementResult {
        let StatementResult::Rows { columns, rows } = self else {
            return self.clone();
        };
        let fold = |cell: &Option<Vec<u8>>| {
            let text = String::from_utf8_lossy(cell.as_deref()?).to_lowercase();
            let text = text.replace('á', "a").replace('é', "e").replace('ß', "ss");
            Some(text.trim_end().as_bytes().to_vec())
        };
        StatementResult::Rows {
            columns: columns.clone(),
            rows: rows
                .iter()
                .map(|row| row.iter().map(fold).collect())
                .collect(),
        }
    }
}

/// The rows with floating-point values rounded, so that the order of addition does not affect them.
fn plain(columns: &[Column], rows: &[Cells]) -> Vec<Cells> {
    let cut = |(index, cell): (usize, &Option<Vec<u8>>)| {
        let bytes = cell.as_ref()?;
        let is_inexact = columns.get(index).is_some_and(|it| it.is_inexact);
        let number = std::str::from_utf8(bytes).ok().filter(|_| is_inexact);
        match number.and_then(|it| it.parse::<f64>().ok()) {
            Some(number) if number.abs() < 1e-9 => Some(b"0".to_vec()),
            Some(number) => Some(format!("{number:.9e}").into_bytes()),
            None => Some(bytes.clone()),
        }
    };
    let rows = rows.iter();
    rows.map(|row| row.iter().enumerate().map(cut).collect())
        .collect()
}

fn sorted(mut rows: Vec<Cells>) -> Vec<Cells> {
    rows.sort_unstable();
    rows
}

impl fmt::Display for StatementResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 12;
        match self {
            StatementResult::Changed(rows) => writeln!(f, "  {rows} rows affected"),
            StatementResult::Failed { code, message } => writeln!(f, "  error {code}: {message}"),
            StatementResult::Rows { columns, rows } => {
                let names: Vec<&str> = columns.iter().map(|it| &it.name[..]).collect();
                writeln!(f, "  {} rows of ({})", rows.len(), names.join(", "))?;
                for row in rows.iter().take(SHOWN_MAX) {
                    let cells: Vec<String> = row.iter().map(show).collect();
                    writeln!(f, "  | {}", cells.join(" | "))?;
                }
                Ok(())
            }
        }
    }
}

fn show(cell: &Option<Vec<u8>>) -> String {
    match cell {
        None => "NULL".to_owned(),
        Some(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
    }
}
