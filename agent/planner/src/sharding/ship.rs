//! Rows on their way to another server. The one that has them writes each as a JSON array in hexadecimal, which no character set changes.
//! The other reads them by JSON_TABLE, whose columns have the types and collations of the table's own.

use super::refusal::{Refusal, construct};
use super::splice::{Text, quoted_name};
use super::types::collated;
use super::{Column, ColumnKind};

/// A comma.
pub const BETWEEN_ROWS: &[u8] = b"2C";

/// Longer values travel as LONGTEXT.
const VARCHAR_MAX: usize = 16_000;

fn is_date(column: &Column) -> bool {
    matches!(column.kind, ColumnKind::Date | ColumnKind::DateTime)
}

/// An expression whose value is the row.
pub fn as_row(columns: &[&Column]) -> Result<Vec<u8>, Refusal> {
    let (mut values, mut zeros) = (Vec::new(), Vec::new());
    for column in columns {
        let name = quoted_name(&column.name);
        values.push(match column.kind {
            ColumnKind::Integer { .. } | ColumnKind::Year => name,
            // A FLOAT shows fewer digits than it has.
            ColumnKind::Float => format!("CONVERT({name} + 0e0 USING utf8mb4)"),
            ColumnKind::Binary | ColumnKind::FixedBinary(_) => {
                format!("CONVERT(HEX({name}) USING utf8mb4)")
            }
            _ if is_date(column) => {
                zeros.push(format!("IF({name} + 0 = 0, 1, 0)"));
                format!("IF({name} + 0 = 0, NULL, CONVERT({name} USING utf8mb4))")
            }
            ColumnKind::Bit | ColumnKind::Other => {
                return construct(format!(
                    "column {} of type {}, read from several replica sets",
                    column.name, column.definition
                ));
            }
            _ => format!("CONVERT({name} USING utf8mb4)"),
        });
    }
    if !zeros.is_empty() {
        let (any, each) = (zeros.join(" OR "), zeros.join(", "));
        values.push(format!("IF({any}, JSON_ARRAY(JSON_ARRAY({each})), NULL)"));
    }
    Ok(format!("HEX(JSON_ARRAY({}))", values.join(", ")).into_bytes())
}

/// A SELECT of the rows of a fetch, or of none.
pub fn arrived(columns: &[&Column], fetch: Option<usize>) -> Text {
    let (mut list, mut types, mut zeros) = (Vec::new(), Vec::new(), Vec::new());
    let (mut bytes, mut binaries) = (Vec::new(), Vec::new());
    for (at, column) in columns.iter().enumerate() {
        let kind = type_of(column);
        types.push(format!("c{at} {kind} PATH '$[{at}]' ERROR ON ERROR"));
        let value = match column.kind {
            ColumnKind::Binary | ColumnKind::FixedBinary(_) => {
                // JSON as a text has no bytes, so they pass through a second table.
                binaries.push(format!(
                    "b{at} {} PATH '$[{}]' ERROR ON ERROR",
                    column.definition,
                    bytes.len()
                ));
                bytes.push(format!("UNHEX(sent.c{at})"));
                format!("b{at}")
            }
            ColumnKind::Json => format!("CAST(c{at} AS JSON)"),
            // A strict session takes 0000-00-00 from no text, but from an EXISTS that is false. That warns, so only rows that need it get one.
            _ if is_date(column) => {
                let place = zeros.len();
                zeros.push(format!(
                    "f{at} INT PATH '$[{place}]', z{at} {kind} EXISTS PATH '$.z'"
                ));
                format!("IF(f{at}, z{at}, c{at})")
            }
            _ => format!("c{at}"),
        };
        list.push(format!("{value} AS {}", quoted_name(&column.name)));
    }
    if !zeros.is_empty() {
        types.push(format!(
            "NESTED PATH '$[{}][*]' COLUMNS ({})",
            columns.len(),
            zeros.join(", ")
        ));
    }
    let mut text = Text::from(format!(
        "(SELECT {} FROM JSON_TABLE(_utf8mb4 x'5B",
        list.join(", ")
    ));
    if let Some(fetch) = fetch {
        text.push_hole(fetch);
    }
    text.push(format!("5D', '$[*]' COLUMNS ({})) AS sent", types.join(", ")).as_bytes());
    if !bytes.is_empty() {
        let (bytes, types) = (bytes.join(", "), binaries.join(", "));
        text.push(
            format!(", JSON_TABLE(JSON_ARRAY({bytes}), '$' COLUMNS ({types})) AS bytes").as_bytes(),
        );
    }
    text.push(b")");
    text
}

/// The type in which a value arrives, without what servers warn of: widths of integers, UNSIGNED with other numbers.
fn type_of(column: &Column) -> String {
    let before = |ends: &[char]| column.definition.split(ends).next().unwrap_or_default();
    let text = |length: Option<usize>| match length {
        Some(length @ ..VARCHAR_MAX) => format!("varchar({length})"),
        _ => "longtext".to_owned(),
    };
    match column.kind {
        ColumnKind::Integer { min: 0, .. } => format!("{} unsigned", before(&['(', ' '])),
        ColumnKind::Integer { .. } => before(&['(', ' ']).to_owned(),
        ColumnKind::Binary | ColumnKind::FixedBinary(_) => {
            text(column.size(0).map(|it| it * 2)) + " CHARSET ascii"
        }
        ColumnKind::Json => "longtext CHARSET utf8mb4".to_owned(),
        ColumnKind::Named => collated(&text(Some(column.definition.len())), column),
        _ => collated(before(&[' ']), column),
    }
}
