//! The key under which a caller may keep the types or the estimates of a query for similar queries.

use vt_sql::{LexOptions, Lexer, TokenKind};

/// Longer queries rarely repeat.
const LENGTH_MAX: usize = 4_096;

/// The SQL without the literals that something is compared with. Those cannot change the type of any expression, as
/// others can: the format of STR_TO_DATE(), for one. `None` if the text alone does not determine the types.
pub fn answer_key(sql: &[u8], options: &LexOptions) -> Option<Vec<u8>> {
    if sql.len() > LENGTH_MAX || sql.contains(&0) {
        return None;
    }
    let (mut key, mut at) = (Vec::with_capacity(sql.len()), 0);
    let (mut before, mut is_in_list): (&[u8], bool) = (b"", false);
    for token in Lexer::new(sql, options).filter(|it| !it.kind.is_trivia()) {
        let text = token.span.of(sql);
        let follows = |word: &str| before.eq_ignore_ascii_case(word.as_bytes());
        match token.kind {
            TokenKind::UserVariable | TokenKind::SystemVariable => return None,
            TokenKind::Number | TokenKind::Text => {
                // `->` and `>>` end like a comparison. Their right side does not decide their type either.
                if is_in_list
                    || ["=", "<", ">", "LIKE", "BETWEEN", "AND"].map(follows) != [false; 6]
                {
                    key.extend_from_slice(&sql[at..token.span.start]);
                    key.extend([0, u8::from(token.kind == TokenKind::Text)]);
                    at = token.span.end;
                }
            }
            _ => is_in_list = text == b"(" && follows("IN") || is_in_list && text == b",",
        }
        before = text;
    }
    key.extend_from_slice(&sql[at..]);
    Some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(sql: &str) -> Option<Vec<u8>> {
        answer_key(sql.as_bytes(), &LexOptions::default())
    }

    #[test]
    fn queries_share_a_key_only_if_they_differ_in_compared_values() {
        for (query, is_shared) in [
            ("SELECT a FROM t WHERE b >= # AND c LIKE '#%'", true),
            ("SELECT IF(a BETWEEN # AND #, b, c) FROM t", true),
            ("SELECT a FROM t WHERE b IN (#, '#', #)", true),
            ("SELECT a FROM t WHERE b IN (SELECT 1, #)", false),
            ("SELECT b IN (1), # FROM t", false),
            ("SELECT STR_TO_DATE(a, '#') FROM t", false),
            ("SELECT a * # FROM t", false),
        ] {
            let [one, other] = ["1", "25"].map(|it| key(&query.replace('#', it)).unwrap());
            assert_eq!(one == other, is_shared, "{query}");
        }
        assert_eq!(key("SELECT a + @b FROM t"), None);
        assert_eq!(key("SELECT @@timestamp FROM t"), None);
    }
}
