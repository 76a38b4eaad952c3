//! Replaces calls such as USER() and ROW_COUNT(), whose values only the router's session has, by those values, so that
//! a server can run the rest of the statement.

use vt_sql::{
    Kind, LexOptions, Span, TokenKind,
    cursor::{Cursor, Item},
    keyword::Keyword,
    splice::{Splices, quoted},
    statements,
    syntax::{Modes, NodeKind, parse_from},
};

use super::query::shortened;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fact {
    ConnectionId,
    /// USER(): the user name with the host that the client connected from.
    User,
    CurrentUser,
    Database,
    RowCount,
    FoundRows,
    WarningCount,
    ErrorCount,
}

/// Replaces calls for session state by expressions from `value`, keeping the column names. `None` if none was replaced.
pub fn with_facts(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    value: impl Fn(Fact) -> Option<String>,
) -> Option<Vec<u8>> {
    let mut edits = Splices::default();
    for statement in statements(sql, options).filter(|it| it.kind.computes_now()) {
        let mut cursor = Cursor::new(sql, statement.span.start, options).of_one_statement();
        let (mut starts, mut previous) = (Vec::new(), Keyword::None);
        while let Some(item) = cursor.next() {
            // Skip table and procedure names: `INSERT INTO user () VALUES ()` and `CALL user()` do not call USER().
            let is_name = matches!(
                previous,
                Keyword::Into
                    | Keyword::Insert
                    | Keyword::Replace
                    | Keyword::Ignore
                    | Keyword::Call
            );
            previous = item.keyword;
            if !is_name
                && let Some((fact, span)) = asked(item, cursor.clone())
                && let Some(value) = value(fact)
            {
                edits.replace(span, format!("({value})"));
                starts.push(span.start);
            }
        }
        if starts.is_empty() || statement.kind != Kind::Select {
            continue;
        }
        let Ok(tree) = parse_from(
            &sql[..statement.span.end],
            statement.span.start,
            options,
            modes,
        ) else {
            continue;
        };
        let lists = tree
            .descendants(tree.root())
            .filter(|it| tree.kind(*it) == NodeKind::SelectList);
        for item in lists.flat_map(|it| tree.children(it)) {
            let span = tree.span(item);
            let next = starts.get(starts.partition_point(|it| *it < span.start));
            if tree.kind(item) != NodeKind::Aliased && next.is_some_and(|it| *it < span.end) {
                edits.insert(
                    span.end,
                    [b" AS ", &quoted(shortened(span.of(sql)))[..]].concat(),
                );
            }
        }
    }
    (edits.count() > 0).then(|| edits.apply(sql).bytes)
}

/// The session value, such as USER(), that the call starting at this token asks for, and the call's span.
fn asked(item: Item, mut behind: Cursor<'_>) -> Option<(Fact, Span)> {
    let fact = match item.keyword {
        Keyword::ConnectionId => Fact::ConnectionId,
        Keyword::User | Keyword::SessionUser | Keyword::SystemUser => Fact::User,
        Keyword::CurrentUser => Fact::CurrentUser,
        Keyword::RowCount => Fact::RowCount,
        Keyword::FoundRows => Fact::FoundRows,
        Keyword::Database | Keyword::Schema => Fact::Database,
        _ if item.kind == TokenKind::SystemVariable => {
            let name = behind.text(item).rsplit(|it| b".@".contains(it)).next()?;
            return match &name.to_ascii_lowercase()[..] {
                b"warning_count" => Some((Fact::WarningCount, item.span)),
                b"error_count" => Some((Fact::ErrorCount, item.span)),
                _ => None,
            };
        }
        _ => return None,
    };
    match (behind.next(), behind.next()) {
        (Some(open), Some(close)) if (open.symbol, close.symbol) == (b'(', b')') => {
            Some((fact, Span::new(item.span.start, close.span.end)))
        }
        _ => (fact == Fact::CurrentUser).then_some((fact, item.span)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_function_calls_are_replaced_by_values_and_columns_keep_their_names() {
        for (sql, expected) in [
            (
                "SELECT 0 + row_count(), a",
                Some("SELECT 0 + (RowCount) AS `0 + row_count()`, a"),
            ),
            (
                "SELECT CURRENT_USER u; SET @a = USER( )",
                Some("SELECT (CurrentUser) u; SET @a = (User)"),
            ),
            ("DO @@session.warning_count", Some("DO (WarningCount)")),
            ("SELECT user, 'user()', shop.user() FROM user", None),
            ("INSERT INTO user () VALUES ()", None),
            ("CREATE VIEW v AS SELECT USER()", None),
        ] {
            let value = |fact| Some(format!("{fact:?}"));
            let found = with_facts(
                sql.as_bytes(),
                &LexOptions::default(),
                Modes::default(),
                value,
            );
            assert_eq!(
                found.map(|it| String::from_utf8(it).unwrap()).as_deref(),
                expected
            );
        }
    }
}
