//! Rewrites SET statements so that servers keep reporting the session variables that the router needs.
//!
//! A client may choose which variables are tracked. The router needs two of them to parse statements, so those stay
//! tracked whatever the client chooses. The connection's collation changes with its character set, but the server does
//! not report the new collation by itself, in particular after SET NAMES.

use vt_sql::{Assignment, Kind, LexOptions, Lexer, Scope, Span, TokenKind, statements};

use crate::error::RouterError;
use crate::pool::settings::{CLOCK, Untracked};

/// The variables that are always tracked, because the router needs them to parse SQL.
const READ_BY: [&str; 2] = ["sql_mode", "character_set_client"];

/// The first word of every statement that sets the connection's character set.
const SET: &[u8] = b"SET";
/// Makes the server report the collation. It goes first in the SET, so later assignments override the value.
const COLLATION: &[u8] = b" @@SESSION.collation_connection=DEFAULT,";

/// Whether the assignments change `collation_connection` implicitly, as SET NAMES does.
pub(super) fn hides_collation(assignments: &[Assignment]) -> bool {
    assignments.iter().any(|it| {
        matches!(it.scope, Scope::Names | Scope::CharacterSet)
            || (it.scope == Scope::Session && it.name == b"character_set_connection")
    })
}

/// Rewrites SET statements so that the server keeps reporting `sql_mode`, the character set and the collation.
pub fn keep_reports(sql: &[u8], options: &LexOptions) -> Result<Vec<u8>, RouterError> {
    let mut out = Vec::with_capacity(sql.len() + 512);
    let mut from = 0;
    for statement in statements(sql, options) {
        let Kind::Set(assignments) = statement.kind else {
            continue;
        };
        let is_choice = |it: &&Assignment| {
            it.scope == Scope::Session && Untracked::by(&it.name) == Untracked::Reports
        };
        // Ask for the collation only if the client does not choose tracked variables: it would get the extra report.
        if hides_collation(&assignments) && !assignments.iter().any(|it| is_choice(&it)) {
            let behind = statement.span.start + SET.len();
            out.extend_from_slice(&sql[from..behind]);
            out.extend_from_slice(COLLATION);
            from = behind;
        }
        let computes_clock = |it: &&Assignment| {
            let value = it.value.of(sql);
            it.scope == Scope::Session
                && it.name == CLOCK
                && !value.iter().all(|it| b"0123456789.".contains(it))
                && !value.eq_ignore_ascii_case(b"DEFAULT")
        };
        for it in assignments
            .iter()
            .filter(|it| is_choice(it) || computes_clock(it))
        {
            if !is_closed(sql, it.value, options) {
                return Err(RouterError::UnknownReports);
            }
            out.extend_from_slice(&sql[from..it.value.start]);
            if is_choice(&it) {
                put_choice(&mut out, it.value.of(sql));
            } else {
                // The server would report a 0 as the present time, and the session's other connections would stop there.
                // It refuses 0.5.
                out.extend([b"IFNULL(NULLIF((", it.value.of(sql), b"), 0), 0.5)"].concat());
            }
            from = it.value.end;
        }
    }
    out.extend_from_slice(&sql[from..]);
    Ok(out)
}

/// Whether the expression's parentheses are balanced, so that it cannot escape from enclosing ones.
fn is_closed(sql: &[u8], value: Span, options: &LexOptions) -> bool {
    let tokens = Lexer::from_offset(sql, value.start, options);
    let inside = tokens.take_while(|token| token.span.end <= value.end);
    let symbols = inside.filter(|token| token.kind == TokenKind::Symbol);
    let depth = symbols
        .into_iter()
        .try_fold(0_usize, |depth, token| match token.span.of(sql) {
            b"(" => Some(depth + 1),
            b")" => depth.checked_sub(1),
            _ => Some(depth),
        });
    depth == Some(0) && value.start < value.end
}

/// Writes the client's list of tracked variables, plus those of `READ_BY` that it lacks. MySQL rejects duplicates.
fn put_choice(out: &mut Vec<u8>, value: &[u8]) {
    let value = if value.eq_ignore_ascii_case(b"default") {
        &b"@@GLOBAL.session_track_system_variables"[..]
    } else {
        value
    };
    out.extend_from_slice(b"(SELECT CONCAT_WS(',',v");
    for name in READ_BY {
        let missing =
            format!(",IF(v='*' OR FIND_IN_SET('{name}',REPLACE(LOWER(v),' ','')),NULL,'{name}')");
        out.extend_from_slice(missing.as_bytes());
    }
    out.extend_from_slice(b") FROM (SELECT (");
    out.extend_from_slice(value);
    out.extend_from_slice(b") AS v) AS chosen)");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(sql: &str) -> Option<String> {
        let kept = keep_reports(sql.as_bytes(), &LexOptions::default()).ok()?;
        Some(String::from_utf8(kept).unwrap())
    }

    #[test]
    fn setting_session_track_system_variables_keeps_the_variables_that_the_router_needs() {
        let sql = "SET @a = 1, session_track_system_variables = CONCAT('a', 'b'), @b = 2; \
            SET @@session .session_track_system_variables = DEFAULT";
        let kept = kept(sql).unwrap();
        let choices: Vec<_> = kept.split("FROM (SELECT (").collect();
        assert!(choices[0].starts_with("SET @a = 1, session_track_system_variables = (SELECT"));
        assert!(choices[1].starts_with("CONCAT('a', 'b')) AS v) AS chosen), @b = 2; SET"));
        assert_eq!(
            choices[2],
            "@@GLOBAL.session_track_system_variables) AS v) AS chosen)"
        );
    }

    #[test]
    fn set_names_and_set_charset_are_rewritten_so_that_the_server_reports_the_collation() {
        let with = |sql: &str| sql.replace('^', " @@SESSION.collation_connection=DEFAULT,");
        for sql in [
            "SET^ NAMES utf8mb4 COLLATE utf8mb4_bin",
            "set^\tnames 'latin1'",
            "/*!40101 SET^ NAMES utf8 */",
            "SELECT 1; SET^ time_zone = 'x', NAMES latin1; SET^ CHARSET latin1; SELECT 2",
            "SET^/**/@@session.character_set_connection = latin1",
            "SET collation_connection = latin1_bin, character_set_client = latin1",
            "SET @names = 1",
        ] {
            assert_eq!(kept(&sql.replace('^', "")), Some(with(sql)));
        }
        let chosen = kept("SET NAMES utf8, session_track_system_variables = '*'").unwrap();
        assert!(chosen.starts_with("SET NAMES utf8, session_track"));
    }

    #[test]
    fn a_tracked_variable_list_with_unbalanced_parentheses_is_refused() {
        for value in [
            "'' AS v) AS a WHERE 0 UNION SELECT 'a' FROM (SELECT 1",
            "'a')",
            "('a'",
            "",
        ] {
            let sql = format!("SET session_track_system_variables = {value}");
            assert_eq!(kept(&sql), None, "{value}");
        }
    }
}
