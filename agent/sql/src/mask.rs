//! Removes the values from a statement, so that it can be stored and still be planned. Each value becomes a stand-in of
//! the same kind, and equal values get equal stand-ins.

use crate::cursor::Cursor;
use crate::ddl::Words;
use crate::lexer::Lexer;
use crate::options::LexOptions;
use crate::splice::quoted;
use crate::syntax::{Literal, Modes, NodeKind, parse};
use crate::token::{Span, Token, TokenKind, string_value};

/// The statement without comments, and with a stand-in for each value, which `hash` chooses. It is to be read with the
/// default [`LexOptions`].
///
/// 0, the empty string, and numbers that are syntax (in LIMIT, ORDER BY 2, DECIMAL(10, 2), NOW(6)) are kept.
pub fn mask(sql: &[u8], options: &LexOptions, hash: &dyn Fn(&[u8]) -> u64) -> String {
    let mut syntax = syntax_spans(sql, options);
    syntax.extend(precisions(sql, options));
    syntax.sort_unstable();
    let (mut syntax, mut syntax_end) = (syntax.into_iter().peekable(), 0);
    let mut masked = Vec::with_capacity(sql.len());
    for token in Lexer::new(sql, options) {
        let text = token.span.of(sql);
        while let Some(span) = syntax.next_if(|it| it.start <= token.span.start) {
            syntax_end = span.end.max(syntax_end);
        }
        match token.kind {
            // Stop at a token that servers may lex differently: the text after it may be part of a string.
            TokenKind::Unclear => break,
            kind if kind.is_trivia() && masked.last().is_none_or(|it| *it == b' ') => {}
            kind if kind.is_trivia() => masked.push(b' '),
            TokenKind::QuotedName => masked.extend(quoted(&token.span.name_of(sql))),
            TokenKind::Number if token.span.end <= syntax_end => {
                masked.extend(text);
            }
            TokenKind::Number | TokenKind::Text | TokenKind::Hex | TokenKind::Bit => {
                masked.extend(stand_in(token, text, options, hash).bytes());
            }
            _ => masked.extend(text),
        }
    }
    String::from_utf8_lossy(masked.trim_ascii_end()).into_owned()
}

/// The arguments of the functions that read the clock.
fn precisions(sql: &[u8], options: &LexOptions) -> Vec<Span> {
    let items = Vec::from_iter(Cursor::new(sql, 0, options));
    let words = Words { sql, items: &items };
    let clocks = "NOW SYSDATE CURTIME CURRENT_TIME CURRENT_TIMESTAMP LOCALTIME LOCALTIMESTAMP UTC_TIME UTC_TIMESTAMP";
    let is_call = |at: &usize| {
        words.symbol(at + 1) == b'(' && words.symbol(at + 3) == b')' && words.is_any(*at, clocks)
    };
    words
        .positions()
        .filter(is_call)
        .map(|at| items[at + 2].span)
        .collect()
}

fn syntax_spans(sql: &[u8], options: &LexOptions) -> Vec<Span> {
    let Ok(tree) = parse(sql, options, Modes::default()) else {
        return Vec::new();
    };
    let mut spans = Vec::new();
    for node in tree.descendants(tree.root()) {
        match tree.kind(node) {
            NodeKind::Limit { .. } | NodeKind::Word | NodeKind::Frame => {
                spans.push(tree.span(node));
            }
            NodeKind::Sort { .. } | NodeKind::GroupBy { .. } => {
                let is_position = |it: &_| tree.kind(*it) == NodeKind::Literal(Literal::Number);
                let positions = tree.children(node).filter(is_position);
                spans.extend(positions.map(|it| tree.span(it)));
            }
            _ => {}
        }
    }
    spans
}

fn stand_in(
    token: Token,
    text: &[u8],
    options: &LexOptions,
    hash: &dyn Fn(&[u8]) -> u64,
) -> String {
    let is_text = token.kind == TokenKind::Text;
    let value = if is_text {
        string_value(text, options)
    } else {
        text.into()
    };
    // The stand-in fits a signed INT. A number gets the same stand-in with or without quotes.
    let number = hash(&value) % i32::MAX as u64 + 1;
    let starts_like = |pattern: &[u8]| {
        let fits =
            |(byte, wanted): (&u8, &u8)| byte == wanted || *wanted == b'0' && byte.is_ascii_digit();
        value.len() >= pattern.len() && value.iter().zip(pattern).all(fits)
    };
    let (year, month, day) = (
        1971 + number % 60,
        1 + number / 60 % 12,
        1 + number / 720 % 28,
    );
    let date = format!("{year}-{month:02}-{day:02}");
    let time = format!(
        "{:02}:{:02}:00",
        number / 20_160 % 24,
        number / 483_840 % 60
    );
    let plain = match token.kind {
        TokenKind::Hex | TokenKind::Bit => format!("x'{number:08x}'"),
        _ if value.is_empty() => String::new(),
        _ if *value == *b"0" => "0".to_owned(),
        _ if value.iter().all(u8::is_ascii_digit) => number.to_string(),
        TokenKind::Number => format!("{number}.5"),
        _ if starts_like(b"0000-00-00 00:") => format!("{date} {time}"),
        _ if starts_like(b"0000-00-00") => date,
        _ if starts_like(b"00:00:00") => time,
        _ => format!("v{number:x}"),
    };
    if is_text { format!("'{plain}'") } else { plain }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(sql: &str, sql_mode: &str) -> String {
        let options = LexOptions::default().with_sql_mode(sql_mode.as_bytes());
        let hash = |value: &[u8]| value.iter().map(|it| u64::from(*it)).sum();
        mask(sql.as_bytes(), &options, &hash)
    }

    #[test]
    fn values_are_replaced_and_syntax_is_kept() {
        for (sql, wanted) in [
            (
                "SELECT a /* secret */ FROM t WHERE a = 7 AND b = '7' AND c IN (0, '', 1.5) ORDER BY 1, a + 7 LIMIT 7, 5",
                "SELECT a FROM t WHERE a = 56 AND b = '56' AND c IN (0, '', 149.5) ORDER BY 1, a + 56 LIMIT 7, 5",
            ),
            (
                "SELECT CAST(a AS DECIMAL(10, 2)), \"ab\", _binary 0x01, DATE'2020-01-01' -- secret",
                "SELECT CAST(a AS DECIMAL(10, 2)), 'vc4', _binary x'0000010a', DATE'1972-09-01'",
            ),
            ("SELECT NOW(6), ABS(7)", "SELECT NOW(6), ABS(56)"),
            ("CALL p(7, 'ab') LIMIT 7", "CALL p(56, 'vc4') LIMIT 56"),
        ] {
            assert_eq!(masked(sql, ""), wanted);
        }
    }

    #[test]
    fn masking_leaves_no_original_literal_under_any_sql_mode() {
        for (sql, sql_mode) in [
            (r"SELECT 'a\', 'secret'", "NO_BACKSLASH_ESCAPES"),
            (r"SELECT 'a\', secret'", ""),
            (
                "SELECT /*!80000 'secret' */ /*+ SET_VAR(a = 'secret') */ N'secret'",
                "",
            ),
            ("SELECT /*!90100 'secret' */ 1", ""),
            ("SELECT 'secret", ""),
        ] {
            assert!(!masked(sql, sql_mode).contains("secret"), "{sql}");
        }
        assert_eq!(masked("SELECT \"a\"", "ANSI_QUOTES"), "SELECT `a`");
    }
}
