//! MySQL commits nothing for a statement that it cannot parse. Where the router has to commit before it sends the statement,
//! it lets a server parse it first.

use vt_sql::{LexOptions, cursor::Cursor};

/// Errors of preparing a statement that has been parsed: about privileges (1044, 1142, 1143), about what exists (1049, 1050, 1054,
/// 1146, 1305), and about prepared statements as such (1295, 1461). The statement itself meets them after its commit, or not at all.
pub(super) const ERRORS_AFTER_PARSING: [u16; 10] =
    [1044, 1049, 1050, 1054, 1142, 1143, 1146, 1295, 1305, 1461];

/// What drivers send all the time must not cost a round trip.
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
    fn only_whole_usual_statements_skip_the_server() {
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
