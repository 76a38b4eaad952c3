//! Stored values that a table computes from a TIMESTAMP. A replica computes them again, in the last time zone that the
//! binary log has named, which can be that of any other session.

use std::collections::BTreeSet;

use super::clause::Action;
use super::item::ItemKind;
use super::statement::DdlStatement;
use super::words::Words;
use crate::token::TokenKind;
use crate::value::string;

/// With this word in a statement, its author declares that all sessions of the server use one zone.
pub const ONE_TIME_ZONE: &str = "vitrail_one_time_zone";

pub(super) fn has_one_zone(statement: &DdlStatement<'_>) -> bool {
    let all = statement.words();
    all.positions()
        .any(|at| all.lowercase(at).contains(ONE_TIME_ZONE))
}

/// A condition on the rows of `information_schema.columns`, named `columns`: the row's expression reads the local time of the
/// column with this name.
fn reads_locally(name: &str) -> String {
    let quoted = format!("LOWER(CONCAT('`', {name}, '`'))");
    let mut rest = "LOWER(columns.generation_expression)".to_owned();
    for (before, after) in [
        ("", " at time zone"),
        ("", " is "),
        ("unix_timestamp(", ")"),
    ] {
        rest = format!("REPLACE({rest}, CONCAT('{before}', {quoted}, '{after}'), '')");
    }
    format!(
        "LOCATE({quoted}, {rest}) > 0 AND LOCATE('{ONE_TIME_ZONE}', columns.column_comment) = 0"
    )
}

/// A condition on a table's columns: one that is `read` is a TIMESTAMP, or one that is `read` or `indexed` is a virtual
/// column that reads the local time of a TIMESTAMP.
pub(super) fn reads_timestamp(read: &BTreeSet<String>, indexed: &BTreeSet<String>) -> String {
    let list = |names: &BTreeSet<String>| {
        let names = names
            .iter()
            .map(|it| format!(", {}", string("utf8mb4", it.as_bytes())));
        format!("(''{})", String::from_iter(names))
    };
    let (all, read) = (list(&(read | indexed)), list(read));
    format!(
        "SUM(IF(data_type = 'timestamp', column_name IN {read}, column_name IN {all} AND extra LIKE '%VIRTUAL%' AND EXISTS (SELECT 1 FROM \
         information_schema.columns AS o WHERE o.table_schema = columns.table_schema AND o.table_name = columns.table_name \
         AND o.data_type = 'timestamp' AND {}))) > 0",
        reads_locally("o.column_name")
    )
}

/// A condition on a table's columns: this one is no TIMESTAMP yet, and a stored or indexed column reads its local time.
pub(super) fn becomes_zoned(name: &str) -> String {
    let name = string("utf8mb4", name.as_bytes());
    format!(
        "SUM(column_name = {name} AND data_type <> 'timestamp') > 0 AND SUM((extra LIKE '%STORED%' OR column_key <> '') AND {}) > 0",
        reads_locally(&name)
    )
}

/// The names, in lower case, whose local time the statement's stored expressions would read if they were TIMESTAMPs, and
/// the existing columns that it indexes.
pub(super) fn names_in_stored_expressions(
    statement: &DdlStatement<'_>,
) -> (BTreeSet<String>, BTreeSet<String>) {
    let all = statement.words();
    if has_one_zone(statement) {
        return Default::default();
    }
    let (mut columns, mut expressions, mut indexed) = (Vec::new(), Vec::new(), BTreeSet::new());
    for clause in &statement.clauses {
        match &clause.action {
            Action::Redefine(_, column) => columns.push((&**column, all.within(clause.span))),
            Action::Add(items) => {
                for item in items {
                    match &item.kind {
                        ItemKind::Column(column) => columns.push((column, all.within(item.span))),
                        ItemKind::Index { parts, .. } => {
                            indexed.extend(parts.iter().flatten().map(|it| it.column.clone()));
                            let entries = all.within(item.span).list();
                            expressions
                                .extend(entries.into_iter().filter(|it| it.symbol(0) == b'('));
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    let mut read = BTreeSet::from_iter(expressions.into_iter().flat_map(local_times));
    // An index stores the values of an existing virtual column.
    let added = BTreeSet::from_iter(columns.iter().map(|it| it.0.name.lowercase()));
    let existing = indexed.difference(&added).cloned().collect();
    // A generated column can read only earlier ones.
    for (column, words) in columns.into_iter().rev().filter(|it| it.0.is_generated) {
        let outer = |wanted| words.outermost().find(|at| words.is(*at, wanted));
        let name = column.name.lowercase();
        let is_kept = outer("STORED").is_some()
            || column.is_key
            || indexed.contains(&name)
            || read.contains(&name);
        if let Some(at) = outer("AS").filter(|_| is_kept) {
            read.extend(local_times(words.part(at + 1..words.after(at + 1))));
        }
    }
    (read, existing)
}

fn local_times(words: Words<'_>) -> Vec<String> {
    let places = words.positions().filter(|at| reads_local_time(words, *at));
    places.map(|at| words.lowercase(at)).collect()
}

fn reads_local_time(words: Words<'_>, at: usize) -> bool {
    let is_argument =
        words.is_any(at.wrapping_sub(2), "ISNULL UNIX_TIMESTAMP") && words.symbol(at + 1) == b')';
    let operator = words
        .rest(at + 1)
        .items
        .iter()
        .take_while(|it| it.kind != TokenKind::Word)
        .count();
    let is_test_for_null = words.is(at + 1 + operator, "NULL")
        && words.part(at + 1..at + 1 + operator).span().of(words.sql) == b"<=>";
    matches!(
        words.items[at].kind,
        TokenKind::Word | TokenKind::QuotedName
    ) && words.symbol(at + 1) != b'('
        && !words.is_any(at + 1, "IS AT")
        && !words.is(at + 1, "TIME")
        && !is_argument
        && !is_test_for_null
}
