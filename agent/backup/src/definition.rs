//! Prepares a table's definition for creating a copy of the table on another server.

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
    for column in columns.iter().filter(|it| it.kind == "timestamp") {
        if let Some(end) = end_of_default_time(&definition, &column.name) {
            definition.splice(end..end, *b"+00:00");
        }
    }
    Ok(definition)
}

/// The position of the closing quote of a TIMESTAMP column's default, if that is a constant other than the zero date.
fn end_of_default_time(definition: &[u8], column: &str) -> Option<usize> {
    let after = |from: usize, text: &str| {
        let mut windows = definition[from..].windows(text.len());
        Some(from + windows.position(|it| it == text.as_bytes())? + text.len())
    };
    let kind = after(0, &format!("\n  {} timestamp", quoted_name(column)))?;
    // The default is the first string of its line.
    let start = after(kind, "'").filter(|it| Some(*it) < after(kind, "\n"))?;
    let is_default = definition[..start].ends_with(b" DEFAULT '");
    let is_zero = definition[start..].starts_with(b"0000");
    (is_default && !is_zero).then_some(after(start, "'")? - 1)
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
    fn only_a_constant_default_gets_a_time_zone() {
        for (rest, wanted) in [
            ("NULL DEFAULT '2020-01-01 00:00:00'", true),
            ("NOT NULL NOT SECONDARY DEFAULT '2020-01-01 00:00:00'", true),
            ("NOT NULL DEFAULT '0000-00-00 00:00:00'", false),
            ("NULL DEFAULT NULL COMMENT 'x DEFAULT ''1'' y'", false),
            ("NULL DEFAULT (_latin1'2020-01-01 00:00:00')", false),
            ("NOT NULL", false),
        ] {
            let head = format!(" (\n  `t's` timestamp {rest}");
            let definition = format!("{head},\n  `u` date DEFAULT '2020-01-01'\n)");
            let found = end_of_default_time(definition.as_bytes(), "t's");
            assert_eq!(found, wanted.then_some(head.len() - 1), "{rest}");
        }
    }
}
