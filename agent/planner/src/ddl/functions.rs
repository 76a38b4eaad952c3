//! Stored functions in a sharded keyspace. Each shard has a copy, and any of them may be the one that runs. So a
//! function may not use the session's state. `programs` decides which tables it may use.

use std::collections::BTreeSet;

use vt_sql::{
    IgnoreCase, LexOptions, TokenKind,
    builtin::{is_builtin, varying_function},
    cursor::{Cursor, Item},
    ddl::Words,
};

/// Built-in functions whose result depends on the connection or its current schema.
const OF_CONNECTION: &str = "last_insert_id row_count found_rows connection_id database schema user session_user system_user get_lock \
                             release_lock release_all_locks is_free_lock is_used_lock";
/// Keywords that may precede a parenthesis in a trigger or function without being a function call.
const OF_PROGRAMS: &str = "return elseif while until do set insert enum text blob";

/// A called function's name in lower case, and whether it is qualified by a schema.
pub type Call = (String, bool);

fn with_words<T>(sql: &[u8], options: &LexOptions, read: impl FnOnce(&Words<'_>) -> T) -> T {
    let items: Vec<Item> = Cursor::new(sql, 0, options).collect();
    read(&Words { sql, items: &items })
}

/// The possible calls of stored functions: names before a parenthesis that are not built in. Some may be table names.
pub fn called_functions(sql: &[u8], options: &LexOptions) -> Vec<Call> {
    with_words(sql, options, |text| {
        let is_call = |at: &usize| {
            let item = text.items[*at];
            let is_known = item.kind == TokenKind::Word
                && (is_builtin(item.span.of(sql)) || text.is_any(*at, OF_PROGRAMS));
            item.kind.is_name()
                && text.symbol(at + 1) == b'('
                && (!is_known || is_qualified(text, *at))
        };
        let calls = (0..text.items.len()).filter(is_call);
        calls
            .map(|at| (text.lowercase(at), is_qualified(text, at)))
            .collect()
    })
}

/// The first function in the text that may have another value in each shard: UUID() and the like, or any stored one.
pub(crate) fn varying_call(sql: &[u8], options: &LexOptions) -> Option<String> {
    let builtin = varying_function(sql, options).map(str::to_owned);
    builtin.or_else(|| Some(called_functions(sql, options).into_iter().next()?.0))
}

/// The stored functions whose result depends on the connection that runs them. `all` has each name and, if readable, body.
pub fn functions_of_session(all: &[(String, Option<Vec<u8>>)]) -> BTreeSet<String> {
    let options = LexOptions::default();
    let mut unusable = BTreeSet::new();
    loop {
        let calls_one = |body: &[u8]| {
            called_functions(body, &options)
                .iter()
                .any(|it| it.1 || unusable.contains(&it.0))
        };
        let is_unusable = |body: &Vec<u8>| {
            with_words(body, &options, |it| uses_session(it, 0)) || calls_one(body)
        };
        let found = all
            .iter()
            .filter(|it| it.1.as_ref().is_none_or(is_unusable));
        let found: BTreeSet<String> = found.map(|it| it.0.to_lower_name()).collect();
        if found == unusable {
            return unusable;
        }
        unusable = found;
    }
}

fn is_qualified(text: &Words<'_>, at: usize) -> bool {
    at > 0 && text.symbol(at - 1) == b'.'
}

/// Whether CREATE FUNCTION defines a function that depends on its session. SET of an undeclared name counts as a system variable.
pub(super) fn creates_unusable_function(text: &Words<'_>) -> bool {
    let parameters = (0..text.items.len())
        .skip_while(|at| !text.is(*at, "function"))
        .find(|at| text.symbol(*at) == b'(');
    let is_declared = |at: usize| {
        (0..at).any(|it| text.items[it].kind.is_name() && text.lowercase(it) == text.lowercase(at))
    };
    let sets_variable = |at: usize| {
        // The SET of an UPDATE or INSERT names columns.
        let mut earlier = (0..at).rev().take_while(|it| text.symbol(*it) != b';');
        text.is(at, "set")
            && !earlier
                .any(|it| text.is_any(it, "update insert replace") && text.symbol(it + 1) != b'(')
            && !text.is_any(at - 1, "character char")
            && text.symbol(at + 1) != b'('
            && at + 1 < text.items.len()
            && !is_declared(at + 1)
    };
    let calls_elsewhere = |at: usize| is_qualified(text, at) && text.symbol(at + 1) == b'(';
    // The host of a definer, which comes before the parameters, looks like a user variable.
    uses_session(text, parameters.unwrap_or(1))
        || parameters.is_some_and(|from| {
            (from..text.items.len()).any(|at| sets_variable(at) || calls_elsewhere(at))
        })
}

/// Whether the function body that begins at `from` uses the session's state.
fn uses_session(text: &Words<'_>, from: usize) -> bool {
    (from..text.items.len()).any(|at| {
        text.items[at].kind == TokenKind::UserVariable
            || text.symbol(at + 1) == b'(' && text.is_any(at, OF_CONNECTION)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_functions_that_use_session_state_are_found_as_are_their_callers() {
        let all = [
            ("Net", Some("RETURN (ROUND(x / 1.19, 2))")),
            (
                "slug",
                Some(
                    "BEGIN DECLARE s TEXT(9); SELECT REPLACE(x, ' ', '-') INTO s; RETURN net(s); END",
                ),
            ),
            (
                "year_of",
                Some(
                    "BEGIN DECLARE CONTINUE HANDLER FOR 1292 DO 1; SELECT EXTRACT(YEAR FROM x) INTO x; RETURN INSERT(x, 1, 1, ''); END",
                ),
            ),
            ("outer", Some("RETURN `Middle`(x)")),
            ("middle", Some("RETURN total(x) + counts()")),
            ("Total", Some("RETURN (SELECT SUM(n) FROM t)")),
            (
                "logs",
                Some("BEGIN INSERT INTO t VALUES (x); RETURN x; END"),
            ),
            ("counts", Some("RETURN @n")),
            ("last_id", Some("RETURN LAST_INSERT_ID()")),
            ("foreign", Some("RETURN other.net(x)")),
            ("hidden", None),
        ];
        let all = all.map(|(name, body)| (name.to_owned(), body.map(|it| it.as_bytes().to_vec())));
        assert_eq!(
            Vec::from_iter(functions_of_session(&all)).join(" "),
            "counts foreign hidden last_id middle outer"
        );
    }
}
