//! Prepares a table's definition for creating a copy of the table on another server.

use std::{fmt::Display, ops::Range};

use vt_client::{Connection, QUERY_TIME_MAX};
use vt_sql::base_table::NOT_A_VIEW;
use vt_sql::value::hex;

use crate::{
    error::Result,
    server::Queries as _,
    tables::{Column, Table},
};
use vt_sql::splice::quoted_name;

/// The most members that MySQL allows in a SET.
const SET_MEMBERS_MAX: u64 = 64;

/// Returns the part of `CREATE TABLE` after the name. The session needs `character_set_results = binary`: any other
/// value would corrupt four-byte characters in the expressions of generated columns, defaults and checks. It must be in
/// UTC; the result can be run in any time zone.
pub async fn read(
    server: &mut Connection,
    table: &Table,
    columns: &[Column],
    keeps_foreign_keys: bool,
) -> Result<Vec<u8>> {
    let unreadable = || table.finding("its definition cannot be read".into());
    let rows = server
        .query(&format!("SHOW CREATE TABLE {table}"), QUERY_TIME_MAX)
        .await?;
    let created = rows.first().and_then(|row| row.get(1)?.as_deref());
    let name = format!("CREATE TABLE {}", quoted_name(&table.name));
    let definition = created.and_then(|it| match it.strip_prefix(name.as_bytes())? {
        all if keeps_foreign_keys => Some(all.to_vec()),
        all => without_foreign_keys(all),
    });
    let mut definition = definition.ok_or_else(unreadable)?;
    // MySQL shows `?` for ENUM and SET characters that utf8mb3 lacks, so restore the real members in such columns.
    let named = columns
        .iter()
        .filter(|it| matches!(&it.kind[..], "enum" | "set"));
    for column in named.filter(|it| it.definition.contains('?')) {
        let members = members(server, table, column).await?.join(",");
        let name = format!("\n  {} ", quoted_name(&column.name));
        let shown = format!("{name}{}", column.definition);
        let at = definition
            .windows(shown.len())
            .position(|it| it == shown.as_bytes());
        let at = at.ok_or_else(unreadable)?;
        let exact = format!("{name}{}({members})", column.kind);
        definition.splice(at..at + shown.len(), exact.into_bytes());
    }
    for column in columns {
        let Some(place) = constant_default(&definition, &column.name) else {
            continue;
        };
        let (shown, sql) = (
            &definition[place.clone()],
            default_query(table, &column.name, &column.kind),
        );
        let exact = match &column.kind[..] {
            "timestamp" if !shown.starts_with(b"'0000") => {
                [&shown[..shown.len() - 1], b"+00:00'"].concat()
            }
            "char" | "varchar" if shown.is_ascii() => continue,
            // MySQL shows six digits of a FLOAT, and text in UTF-8, for which a character set may have several codes.
            "float" | "char" | "varchar" => {
                let rows = server.query(&sql, QUERY_TIME_MAX).await?;
                rows.into_iter()
                    .flatten()
                    .flatten()
                    .next()
                    .ok_or_else(unreadable)?
                    .to_vec()
            }
            _ => continue,
        };
        definition.splice(place, exact);
    }
    Ok(definition)
}

/// A query for the constant default of a FLOAT or string column, as an exact literal. The derived table gives even an
/// empty table a row, in which DEFAULT() is not NULL.
pub fn default_query(table: &impl Display, column: &str, data_type: &str) -> String {
    let literal = match data_type {
        "float" => "CAST(DEFAULT(c) AS DOUBLE)",
        _ => "CONCAT('0x', HEX(DEFAULT(c)))",
    };
    format!(
        "SELECT {literal} FROM (SELECT t.{} AS c FROM (SELECT 1) AS one LEFT JOIN {table} AS t {NOT_A_VIEW} ON FALSE LIMIT 1) AS d",
        quoted_name(column)
    )
}

/// The place of a column's default with its quotes, if that is a constant.
fn constant_default(definition: &[u8], column: &str) -> Option<Range<usize>> {
    let after = |from: usize, text: &str| {
        let mut windows = definition[from..].windows(text.len());
        Some(from + windows.position(|it| it == text.as_bytes())? + text.len())
    };
    let kind = after(0, &format!("\n  {} ", quoted_name(column)))?;
    // The default is the first string of its line.
    let start = after(kind, "'").filter(|it| Some(*it) < after(kind, "\n"))?;
    let mut end = after(start, "'")?;
    while definition.get(end) == Some(&b'\'') {
        end = after(end + 1, "'")?;
    }
    definition[..start]
        .ends_with(b" DEFAULT '")
        .then_some(start - 1..end)
}

/// The members of an ENUM or SET as literals. Their exact bytes can only be read from rows that contain them.
async fn members(server: &mut Connection, table: &Table, column: &Column) -> Result<Vec<String>> {
    let probe = format!("{}._vt_members", quoted_name(&table.schema));
    let name = quoted_name(&column.name);
    // This may overcount, because members can contain commas. A number beyond the last member is stored as 0.
    let count = column.definition.split(',').count() as u64;
    let numbers: Vec<_> = match &column.kind[..] {
        "enum" => (1..=count).map(|it| format!("({it})")).collect(),
        _ => (0..count.min(SET_MEMBERS_MAX))
            .map(|it| format!("({})", 1_u64 << it))
            .collect(),
    };
    let create = format!(
        "CREATE TEMPORARY TABLE {probe} SELECT {name} AS m FROM {table} {NOT_A_VIEW} LIMIT 0"
    );
    server.run(&create).await?;
    server
        .run(&format!("INSERT INTO {probe} VALUES {}", numbers.join(",")))
        .await?;
    let select = format!("SELECT m FROM {probe} WHERE m + 0 <> 0 ORDER BY CAST(m AS UNSIGNED)");
    let rows = server.query(&select, QUERY_TIME_MAX).await?;
    server.run(&format!("DROP TEMPORARY TABLE {probe}")).await?;
    let members = rows.into_iter().flatten().flatten();
    Ok(members.map(|it| format!("x'{}'", hex(&it))).collect())
}

/// Removes the foreign keys from a table definition. MySQL prints each on a line of its own.
fn without_foreign_keys(definition: &[u8]) -> Option<Vec<u8>> {
    let mut lines: Vec<&[u8]> = Vec::new();
    for line in definition.split(|it| *it == b'\n') {
        let parts = line.split(|it| *it == b'`');
        let mut outside_names = parts.step_by(2).filter(|part| !part.is_empty());
        if (outside_names.next(), outside_names.next())
            != (Some(b"  CONSTRAINT "), Some(b" FOREIGN KEY ("))
        {
            lines.push(line);
        } else if !line.ends_with(b",") {
            let last = lines.last_mut()?;
            *last = last.strip_suffix(b",")?;
        }
    }
    Some(lines.join(&b'\n'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_constant_default_is_found() {
        for (rest, wanted) in [
            ("timestamp NULL DEFAULT '2020-01-01'", "'2020-01-01'"),
            ("float NOT NULL NOT SECONDARY DEFAULT '1.5'", "'1.5'"),
            ("char(9) DEFAULT '''é''' COMMENT 'x'", "'''é'''"),
            ("char(9) DEFAULT ''", "''"),
            (
                "timestamp NULL DEFAULT NULL COMMENT 'x DEFAULT ''1'' y'",
                "",
            ),
            ("timestamp NULL DEFAULT (_latin1'2020-01-01 00:00:00')", ""),
            ("timestamp NOT NULL", ""),
        ] {
            let definition = format!(" (\n  `t's` {rest},\n  `u` date DEFAULT '2020-01-01'\n)");
            let found = constant_default(definition.as_bytes(), "t's");
            assert_eq!(&definition[found.unwrap_or_default()], wanted, "{rest}");
        }
    }
}
