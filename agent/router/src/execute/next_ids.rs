//! The next AUTO_INCREMENT value of a sharded table, for metadata queries. The shard that answers them knows only its own.

use std::collections::BTreeMap;

use vt_planner::metadata::NextIds;
use vt_planner::sharding::{NEUTRAL_SCHEMA, Part};
use vt_sql::{Kind, LexOptions, Lexer, TokenKind, string_value, unquote, value::hex};

use super::metadata::reads_metadata;
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::backend::own_account::{OwnAccount, number};
use crate::catalog::Home;

/// The sharded tables whose next id the statement may show.
fn shown_tables<'h>(
    home: &Home<'h>,
    analysis: &Analysis,
    sql: &[u8],
    options: &LexOptions,
) -> Vec<&'h [u8]> {
    let words = Lexer::new(sql, options).filter_map(|token| match token.kind {
        TokenKind::Text => Some(string_value(token.span.of(sql), options)),
        TokenKind::Word | TokenKind::QuotedName | TokenKind::Symbol => {
            Some(unquote(token.span.of(sql)))
        }
        _ => None,
    });
    let words = Vec::from_iter(words);
    let has = |word: &[u8]| words.iter().any(|it| it.eq_ignore_ascii_case(word));
    let spread = home
        .vschema
        .tables()
        .filter(|it| it.1.is_spread())
        .map(|it| it.0);
    if matches!(analysis.first.kind, Kind::Show(_)) {
        return spread.filter(|it| has(b"create") && has(it)).collect();
    }
    let has_star = words
        .windows(2)
        .any(|it| *it[1] == *b"*" && *it[0] != *b"(");
    let is_asked =
        reads_metadata(analysis) && has(b"tables") && (has(b"auto_increment") || has_star);
    // Reading a counter opens the table in every shard, so leave out the tables that the query cannot be about.
    let is_about_some = has(b"table_name")
        && !has(b"or")
        && !has(b"not")
        && words
            .windows(2)
            .any(|it| it[0].eq_ignore_ascii_case(b"table_name") && *it[1] == *b"=");
    let named = Vec::from_iter(
        spread
            .clone()
            .filter(|it| is_asked && is_about_some && has(it)),
    );
    if named.is_empty() {
        spread.filter(|_| is_asked).collect()
    } else {
        named
    }
}

/// The largest counter of the shards, for each table whose counter the statement may show.
pub(super) async fn next_ids(
    account: OwnAccount<'_>,
    home: &Home<'_>,
    analysis: &Analysis,
    (sql, options): (&[u8], &LexOptions),
) -> Result<NextIds, Failure> {
    let list = |names: Vec<&[u8]>| {
        Vec::from_iter(names.iter().map(|it| format!("0x{}", hex(it)))).join(", ")
    };
    let (tables, mut next) = (
        list(shown_tables(home, analysis, sql, options)),
        NextIds::new(),
    );
    let mut schemas = BTreeMap::<_, Vec<_>>::new();
    for shard in home.shards.iter().filter(|_| !tables.is_empty()) {
        schemas
            .entry(shard.set)
            .or_default()
            .push(shard.schema.as_bytes());
    }
    for (set, schemas) in schemas {
        let sql = format!(
            "SELECT table_name, auto_increment FROM information_schema.tables WHERE table_schema IN ({}) AND table_name IN ({tables})",
            list(schemas)
        );
        for row in account
            .catalog_rows(&Part::new(set, NEUTRAL_SCHEMA.to_owned(), sql))
            .await?
        {
            if let (Some(Some(table)), Some(id)) = (row.first(), number(row.get(1))) {
                let known = next
                    .entry(String::from_utf8_lossy(table).into_owned())
                    .or_default();
                *known = id.max(*known);
            }
        }
    }
    Ok(next)
}
