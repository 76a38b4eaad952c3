//! The SQL that moves rows between servers. The source selects each value in the form that
//! [`vt_sql::value`] reads. The destination reads the resulting JSON array with JSON_TABLE, using
//! the types and collations of the original columns.

use vt_sql::{
    splice::{Text, quoted_name},
    syntax::NodeKind,
    value::Form,
};

use super::union_types::collated;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::encoding;
use crate::sharding::plan::shipment::{NO_ROWS, form};

/// Appended to the query of a fetch, so that the session's `sql_select_limit` does not truncate it.
pub const ALL_ROWS: &[u8] = b" LIMIT 18446744073709551615";
/// Longer values are transferred as LONGTEXT.
const VARCHAR_MAX: usize = 16_000;

/// The maximum number of bytes in one character.
const CHARACTER_LENGTH_MAX: usize = 4;

/// The select list that encodes each column for transfer to another server.
pub fn select_list(statement: &Statement<'_>, columns: &[&Column]) -> Vec<u8> {
    list_of(statement, columns, |_, form, name| form.select(name))
}

/// Like `select_list`, for the columns of a table itself, and a [`crate::sharding::plan::Fetch::of_stored`].
pub fn stored_list(statement: &Statement<'_>, columns: &[&Column]) -> Vec<u8> {
    list_of(statement, columns, encoding::select)
}

fn list_of(
    statement: &Statement<'_>,
    columns: &[&Column],
    select: fn(&Column, &Form, &str) -> String,
) -> Vec<u8> {
    let is_query = statement.kind() == NodeKind::Query;
    let list = columns.iter().map(|column| {
        let form = match form(column) {
            // A SELECT returns TIMESTAMPs in local time anyway, so the repeated hour when DST ends is harmless.
            Form::Timestamp if is_query => &Form::DateTime,
            form => form,
        };
        select(column, form, &quoted_name(&column.name))
    });
    list.collect::<Vec<_>>().join(", ").into_bytes()
}

/// A SELECT that reads rows fetched from another server, using JSON_TABLE. Without `fetch`, it returns no rows.
pub fn arrived(columns: &[&Column], fetch: Option<usize>) -> Text {
    let mut rows = Text::default();
    match fetch {
        Some(fetch) => rows.push_hole(fetch),
        None => rows.push(NO_ROWS),
    }
    from_json(columns, &rows)
}

/// A SELECT that reads the JSON array of a `Shipment`.
pub fn from_json(columns: &[&Column], rows: &Text) -> Text {
    let (mut list, mut types, mut zeros) = (Vec::new(), Vec::new(), Vec::new());
    let mut fixed = Vec::new();
    for (at, column) in columns.iter().enumerate() {
        let kind = type_of(column);
        types.push(format!("c{at} {kind} PATH _ascii'$[{at}]' ERROR ON ERROR"));
        let value = match (column.kind, &column.form) {
            (ColumnKind::Json, _) => format!("JSON_EXTRACT(c{at}, _ascii'$[0]')"),
            (ColumnKind::Vector, _) => format!("STRING_TO_VECTOR(c{at})"),
            // Setting the SRID that the value already has casts the bytes to a geometry.
            (ColumnKind::Geometry, _) => format!("ST_SRID(UNHEX(c{at}), ST_SRID(UNHEX(c{at})))"),
            // No function returns a BINARY. A second JSON_TABLE does, but it would turn a BLOB into base64.
            (ColumnKind::FixedBinary(_), _) => {
                fixed.push(format!(
                    ", JSON_TABLE(JSON_ARRAY(UNHEX(sent.c{at})), _ascii'$' COLUMNS (b{at} {} PATH _ascii'$[0]' ERROR ON ERROR)) AS bytes{at}",
                    column.definition
                ));
                format!("b{at}")
            }
            // INSERT() into a one-character column gives the value the collation coercibility of a column.
            (_, Form::Bytes) => {
                types.push(format!("k{at} varbinary(1) EXISTS PATH _ascii'$'"));
                format!("INSERT(k{at}, 1, 1, UNHEX(c{at}))")
            }
            (_, Form::TextFor(charset)) => {
                types.push(format!(
                    "k{at} {} EXISTS PATH _ascii'$'",
                    collated("varchar(1)", column)
                ));
                format!("INSERT(k{at}, 1, 1, CONVERT(UNHEX(c{at}) USING {charset}))")
            }
            // Strict mode rejects 0000-00-00 as text, but accepts the 0 of a JSON_TABLE `EXISTS PATH` column as that
            // date. This raises a warning, so it is used only for rows with a zero date.
            _ if column.is_date() => {
                let place = zeros.len();
                zeros.push(format!(
                    "f{at} INT PATH _ascii'$[{place}]', z{at} {kind} EXISTS PATH _ascii'$.z'"
                ));
                format!("IF(f{at}, z{at}, c{at})")
            }
            _ => format!("c{at}"),
        };
        list.push(format!("{value} AS {}", quoted_name(&column.name)));
    }
    if !zeros.is_empty() {
        types.push(format!(
            "NESTED PATH _ascii'$[{}][*]' COLUMNS ({})",
            columns.len(),
            zeros.join(", ")
        ));
    }
    let mut text = Text::from(format!("(SELECT {} FROM JSON_TABLE(", list.join(", ")));
    text.append(rows);
    text.push(
        format!(
            ", _ascii'$[*]' COLUMNS ({})) AS sent{})",
            types.join(", "),
            fixed.concat()
        )
        .as_bytes(),
    );
    text
}

/// The JSON_TABLE type for a column, without what MySQL warns about: integer widths, UNSIGNED on other numbers.
fn type_of(column: &Column) -> String {
    let before = |ends: &[char]| column.definition.split(ends).next().unwrap_or_default();
    let text = |length: Option<usize>| match length {
        Some(length @ ..VARCHAR_MAX) => format!("varchar({length})"),
        _ => "longtext".to_owned(),
    };
    let characters = match column.kind {
        // No ENUM or SET value is longer than the type's definition, even if `information_schema` shows it as `?`.
        ColumnKind::Named => Some(column.definition.len()),
        ColumnKind::Vector => None,
        _ => column.size(0),
    };
    let digits = |per_character| text(characters.map(|it| it * per_character)) + " CHARSET ascii";
    match (column.kind, &column.form) {
        (ColumnKind::Integer { min: 0, .. }, _) => format!("{} unsigned", before(&['(', ' '])),
        (ColumnKind::Integer { .. }, _) => before(&['(', ' ']).to_owned(),
        // JSON_TABLE corrupts bits that do not fill a whole byte, so the width is rounded up.
        (ColumnKind::Bit, _) => format!("bit({})", characters.unwrap_or(1).next_multiple_of(8)),
        (_, Form::Bytes) => digits(2),
        (_, Form::TextFor(_)) => digits(2 * CHARACTER_LENGTH_MAX),
        (ColumnKind::Named, _) => collated(&text(characters), column),
        _ => collated(before(&[' ']), column),
    }
}
