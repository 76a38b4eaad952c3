//! Rewrites SQL with other constants, whitespace and comments. It works token by token, so that nothing else changes.

use vt_sql::{LexOptions, Lexer, Token, TokenKind};

/// Whether quoted identifiers are kept or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Names {
    Same,
    Other,
}

/// Rewrites `sql`, keeping everything that decides where a token ends: quotes, dots, signs and the length of numbers.
pub(crate) fn disguised(sql: &[u8], options: &LexOptions, seed: u8, names: Names) -> Vec<u8> {
    let mut out = Vec::with_capacity(sql.len());
    for token in Lexer::new(sql, options) {
        let text = token.span.of(sql);
        match token.kind {
            TokenKind::QuotedName if names == Names::Same => out.extend_from_slice(text),
            TokenKind::Whitespace => out.extend_from_slice(blanks(seed)),
            // Use a `#` comment: it is the only kind that is also safe directly after `-`, `*` and `/`.
            TokenKind::Comment => out.extend_from_slice(b"#'\n"),
            TokenKind::Number => out.extend(text.iter().map(|byte| other_digit(*byte, seed))),
            TokenKind::Hex | TokenKind::Bit if text.starts_with(b"0") => {
                out.extend_from_slice(&text[..2]);
                out.extend(std::iter::repeat_n(b'1', 1 + usize::from(seed % 5)));
            }
            TokenKind::Text | TokenKind::QuotedName | TokenKind::Hex | TokenKind::Bit => {
                // At the end of the text, an unterminated quote is equivalent to a closed one.
                let is_open = token.span.end == sql.len() && seed % 2 == 1;
                put_quoted(&mut out, text, seed, is_open);
            }
            _ => out.extend_from_slice(text),
        }
    }
    let kinds = |sql: &[u8]| -> Vec<TokenKind> {
        let kinds = Lexer::new(sql, options).map(|token: Token| token.kind);
        kinds.filter(|kind| !kind.is_trivia()).collect()
    };
    assert_eq!(
        kinds(&out),
        kinds(sql),
        "{:?}",
        out.escape_ascii().to_string()
    );
    out
}

fn blanks(seed: u8) -> &'static [u8] {
    const BLANKS: [&[u8]; 4] = [b" ", b"\n", b"\t \r\n", b"  "];
    BLANKS[usize::from(seed) % BLANKS.len()]
}

/// Replaces a digit, but never by zero, because `0x` and `0b` begin other kinds of literal.
fn other_digit(byte: u8, seed: u8) -> u8 {
    match byte {
        b'0'..=b'9' => b'1' + (byte - b'0').wrapping_add(seed % 100) % 9,
        other => other,
    }
}

/// Writes different content between the same quote characters.
fn put_quoted(out: &mut Vec<u8>, text: &[u8], seed: u8, is_open: bool) {
    let quote = text
        .iter()
        .position(|byte| b"'\"`".contains(byte))
        .unwrap_or(0);
    out.extend_from_slice(&text[..=quote]);
    out.extend_from_slice(&b"a; /* -- # ? "[..usize::from(seed % 14)]);
    if !is_open {
        out.push(text[quote]);
    }
}
