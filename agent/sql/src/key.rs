//! Computes the literal-free form of a statement, which is the key for plan caches and digests. Two statements with the
//! same key differ only in constants, comments and whitespace. The key is never sent to a server.

use crate::classify::statements;
use crate::lexer::Lexer;
use crate::options::LexOptions;
use crate::statement::{Kind, Statement};
use crate::token::{Token, TokenKind};

/// Appends the key of `sql` to `key`.
///
/// Constants become `?`, parenthesized lists of constants of any length `(?+)`, and rows of such lists `(?+)+`.
/// Comments are removed, but not optimizer hints. Whitespace between words becomes one space, and case is kept. The
/// lexer options are not part of the key, so a cache must store them too.
pub fn append_key(sql: &[u8], options: &LexOptions, key: &mut Vec<u8>) {
    let mut writer = Writer {
        start: key.len(),
        key,
        last_is_word: false,
        last_is_text: false,
    };
    for token in Lexer::new(sql, options) {
        writer.token(token, token.span.of(sql));
    }
}

/// The key of `sql` for a log: also without optimizer hints, which can hold literals, and without whatever may be a
/// password. It ends in `...` where it is cut off, at about `length_max` bytes.
pub fn redact(sql: &[u8], options: &LexOptions, length_max: usize) -> String {
    // Check whether the statement may hold a password, which can look like a name (under ANSI_QUOTES, or by mistake).
    let may_have_password = std::cell::LazyCell::new(|| {
        let has_password = |it: Statement| {
            matches!(
                it.kind,
                Kind::Account | Kind::Administration | Kind::Other | Kind::Set(_)
            )
        };
        statements(sql, options).any(has_password)
    });
    let mut key = Vec::new();
    let mut writer = Writer {
        start: 0,
        key: &mut key,
        last_is_word: false,
        last_is_text: false,
    };
    let mut is_cut = false;
    for token in Lexer::new(sql, options).filter(|it| it.kind != TokenKind::OptimizerHint) {
        let text = token.span.of(sql);
        writer.token(token, &text[..text.len().min(length_max)]);
        let ends_with = |end: &[u8]| {
            let start = text.len().checked_sub(end.len());
            start.is_some_and(|it| text[it..].eq_ignore_ascii_case(end))
        };
        let precedes_password = token.kind == TokenKind::Word
            && (ends_with(b"identified") || ends_with(b"password"))
            && *may_have_password;
        // Stop at a token that servers may lex differently: the text after it may be part of a string.
        is_cut =
            precedes_password || token.kind == TokenKind::Unclear || writer.key.len() > length_max;
        if is_cut {
            break;
        }
    }
    key.truncate(length_max);
    let end = if is_cut { "..." } else { "" };
    String::from_utf8_lossy(&key).into_owned() + end
}

struct Writer<'k> {
    key: &'k mut Vec<u8>,
    /// The offset in the buffer at which this key begins. Earlier bytes belong to another key and are not merged.
    start: usize,
    /// A space is needed before the next word.
    last_is_word: bool,
    last_is_text: bool,
}

impl Writer<'_> {
    #[inline]
    fn token(&mut self, token: Token, text: &[u8]) {
        match token.kind {
            TokenKind::OptimizerHint => self.word(text),
            kind if kind.is_trivia() => return,
            // Adjacent strings are one string.
            TokenKind::Text if self.last_is_text => return,
            kind if kind.is_literal() => self.literal(),
            TokenKind::Symbol | TokenKind::Semicolon => self.symbol(text),
            _ => self.word(text),
        }
        self.last_is_text = token.kind == TokenKind::Text;
    }

    #[inline]
    fn word(&mut self, text: &[u8]) {
        if self.last_is_word {
            self.key.push(b' ');
        }
        self.key.extend_from_slice(text);
        self.last_is_word = true;
    }

    fn literal(&mut self) {
        for (list, shrunk) in [(&b"(?+,"[..], 3), (b"(?,", 2)] {
            if self.key[self.start..].ends_with(list) {
                self.key.truncate(self.key.len() - list.len() + shrunk);
                if shrunk == 2 {
                    self.key.push(b'+');
                }
                self.last_is_word = true;
                return;
            }
        }
        self.word(b"?");
    }

    fn symbol(&mut self, text: &[u8]) {
        self.key.extend_from_slice(text);
        self.last_is_word = false;
        for (rows, shrunk) in [
            (&b"(?+)+,(?+)"[..], 5),
            (b"(?+),(?+)", 4),
            (b"(?)+,(?)", 4),
            (b"(?),(?)", 3),
        ] {
            if self.key[self.start..].ends_with(rows) {
                self.key.truncate(self.key.len() - rows.len() + shrunk);
                if self.key.last() != Some(&b'+') {
                    self.key.push(b'+');
                }
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redacted_statement_has_no_password() {
        let ansi = LexOptions::default().with_sql_mode(b"ANSI_QUOTES");
        for (sql, expected) in [
            (
                "CREATE USER a IDENTIFIED BY \"secret\"",
                "CREATE USER a IDENTIFIED...",
            ),
            ("DO 1; SET PASSWORD = secret", "DO ?;SET PASSWORD..."),
            (
                "CHANGE MASTER TO MASTER_PASSWORD = secret",
                "CHANGE MASTER TO MASTER_PASSWORD...",
            ),
            (
                "UPDATE u SET password = 'secret', a = 1",
                "UPDATE u SET password=?,a=?",
            ),
            (
                "SELECT /*+ SET_VAR(a = 'secret') */ a -- secret",
                "SELECT a",
            ),
            ("SELECT $$secret$$", "SELECT..."),
            ("SELECT 'secret", "SELECT ?"),
        ] {
            assert_eq!(redact(sql.as_bytes(), &ansi, 100), expected);
        }
        assert_eq!(redact(b"SELECT abcdefghijklm", &ansi, 10), "SELECT abc...");
    }

    #[test]
    fn appending_a_statement_fingerprint_leaves_earlier_buffer_content_unchanged() {
        let cases: [(&[u8], &[u8]); 3] = [(b"(?,", b"1"), (b"(?+,", b"1"), (b"(?),(?", b")")];
        for (before, sql) in cases {
            let (mut key, mut both) = (Vec::new(), before.to_vec());
            append_key(sql, &LexOptions::default(), &mut key);
            append_key(sql, &LexOptions::default(), &mut both);
            assert_eq!(both, [before, &key].concat());
        }
    }
}
