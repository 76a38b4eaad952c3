//! Splits a script that a user gives to vtctl, under the `sql_mode` that the script itself sets.

use vt_sql::{Kind, classify};

use crate::dump::Session;
use crate::statements::{Splitter, Statement, Unfinished};

/// The statements of a text, without delimiters, outer white space and the comments before them.
pub fn split(text: &str) -> Result<Vec<String>, Unfinished> {
    let mut splitter = Splitter::new(";");
    let (mut statements, mut session) = (Vec::new(), Session::default());
    // If lines end with CR alone, split on CR. Otherwise a line comment would extend to the end of the file.
    let line_end = if text.contains('\n') { '\n' } else { '\r' };
    for line in text.split_inclusive(line_end) {
        splitter.push_each(line.as_bytes(), |statement, escapes| {
            follow_sql_mode(&mut session, &statement.sql);
            *escapes = !session.settings.options().no_backslash_escapes;
            statements.push(statement);
        });
    }
    statements.extend(splitter.finish()?);
    let text = |it: Statement| String::from_utf8_lossy(&it.sql).into_owned();
    Ok(statements.into_iter().map(text).collect())
}

/// Tracks a SET well enough to find the ends of strings. The server judges its values.
fn follow_sql_mode(session: &mut Session, sql: &[u8]) {
    const MODE: &str = "NO_BACKSLASH_ESCAPES";
    let Kind::Set(assignments) = classify(sql, &session.settings.options()).kind else {
        return;
    };
    for assignment in &assignments {
        let before = session.settings.clone();
        if session.assign(assignment, sql).is_ok() {
            continue;
        }
        // An expression adds the mode with CONCAT(), removes it with REPLACE(), or leaves it alone.
        session.settings = before;
        let value = String::from_utf8_lossy(assignment.value.of(sql)).to_uppercase();
        if value.contains(MODE) {
            let mode = (!value.contains("REPLACE")).then_some(MODE);
            let _ = session.settings.set("sql_mode", mode);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_split_into_statements_at_delimiters() {
        let cases: [(&str, &[&str]); 20] = [
            ("-- x\ra;\rb", &["a", "b"]),
            ("\u{feff}a;\r\nb", &["a", "b"]),
            (
                "/*!50003 a '*/;' ; b */; c",
                &["/*!50003 a '*/;' ; b */", "c"],
            ),
            ("a '\\\n;\n'; b", &["a '\\\n;\n'", "b"]),
            ("", &[]),
            (" ;; ; ", &[]),
            ("a; b ;c", &["a", "b", "c"]),
            ("a ';' b; c", &["a ';' b", "c"]),
            (r#"a "x\";" b; c"#, &[r#"a "x\";" b"#, "c"]),
            ("a 'it''s;'; b", &["a 'it''s;'", "b"]),
            (r"a `\`; b", &[r"a `\`", "b"]),
            ("a -- ; x\n b; c", &["a -- ; x\n b", "c"]),
            ("a # ; x\n; b", &["a # ; x", "b"]),
            ("a /* ; ' */ b; c", &["a /* ; ' */ b", "c"]),
            ("-- only\n/* comments */;a", &["a"]),
            ("/*!80000 SET x = 1 */; a", &["/*!80000 SET x = 1 */", "a"]),
            ("a--1; b", &["a--1", "b"]),
            (
                "DELIMITER //\nCREATE x BEGIN a; b; END//\ndelimiter ;\nc; d",
                &["CREATE x BEGIN a; b; END", "c", "d"],
            ),
            ("-- x\nCREATE TABLE é (a INT);", &["CREATE TABLE é (a INT)"]),
            ("a --", &["a --"]),
        ];
        for (text, expected) in cases {
            assert_eq!(split(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_backslash_is_plain_text_while_sql_mode_says_so() {
        let statements = [
            "SET @old = @@sql_mode",
            "SET sql_mode = 'ANSI,no_backslash_escapes'",
            r"a '\'",
            "SET sql_mode = @old",
            r"b '\';'",
            "SET sql_mode = CONCAT(@@sql_mode, ',NO_BACKSLASH_ESCAPES')",
            r"c '\'",
            "SET sql_mode = REPLACE(@@sql_mode, 'NO_BACKSLASH_ESCAPES', '')",
            r"d '\';'",
        ];
        for delimiter in ["; ", ";\n"] {
            assert_eq!(split(&statements.join(delimiter)).unwrap(), statements);
        }
    }

    #[test]
    fn an_unclosed_string_identifier_or_comment_is_reported_with_its_line() {
        for (text, what, line) in [
            ("a;\n'b", "a string", 2),
            ("`b;", "a quoted name", 1),
            ("\n\n/* b;", "a comment", 3),
            (r#"a "\""#, "a string", 1),
            ("/*/", "a comment", 1),
        ] {
            assert_eq!(
                split(text).unwrap_err(),
                Unfinished { what, line },
                "{text}"
            );
        }
    }
}
