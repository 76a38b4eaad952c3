//! Syntax checks before an implicit commit. MySQL does not commit for a statement that it cannot parse, so when the
//! router must commit before sending a statement, it has a server parse it first.

use vt_sql::{LexOptions, cursor::Cursor};

/// PREPARE errors which show that parsing succeeded: privileges (1044, 1142, 1143), missing or existing objects (1049,
/// 1050, 1054, 1146, 1305), prepared statements (1295, 1461). A real run would commit before these.
pub(super) const ERRORS_AFTER_PARSING: [u16; 10] =
    [1044, 1049, 1050, 1054, 1142, 1143, 1146, 1295, 1305, 1461];

/// Statements that drivers send constantly. They skip the syntax check, to save a round trip.
const USUAL: [&str; 8] = [
    "COMMIT",
    "COMMIT WORK",
    "COMMIT AND CHAIN",
    "BEGIN",
    "START TRANSACTION",
    "SET autocommit = 0",
    "SET autocommit = 1",
    "UNLOCK TABLES",
];

pub(super) fn is_usual(sql: &[u8], options: &LexOptions) -> bool {
    USUAL.iter().any(|usual| {
        let mut tokens = Cursor::new(sql, 0, options).of_one_statement();
        let is_next = |word: &str| {
            tokens
                .next()
                .is_some_and(|it| it.span.of(sql).eq_ignore_ascii_case(word.as_bytes()))
        };
        usual.split(' ').all(is_next) && tokens.next().is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_common_statements_skip_the_syntax_check() {
        let skips = |sql: &str| is_usual(sql.as_bytes(), &LexOptions::default());
        assert_eq!(
            ["/* app */ commit;", "set AUTOCOMMIT=1"].map(skips),
            [true; 2]
        );
        assert_eq!(
            ["COMMIT TRANSACTION", "START", "SET autocommit = 1,"].map(skips),
            [false; 3]
        );
    }
}
