//! Checks statement keys (normalised SQL): they are equal for statements that differ only in constants, whitespace and
//! comments, and differ if a word differs.
//!
//! A key is never parsed as SQL: it has no spaces between operators, so `/ *` would look like the start of a comment.

use vt_sql::{LexOptions, Lexer, TokenKind, append_key};

use crate::choices::Choices;
use crate::disguise::{Names, disguised};

/// Computes the statement key (normalised SQL) of arbitrary bytes, and compares it with those of two variants.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let options = choices.lex_options();
    let seed = choices.byte();
    let before = choices.of(&[&b""[..], b"a", b"(?,", b"(?+,", b"(?)", b"(?),("]);
    let sql = choices.rest();
    let key = key_of(sql, &options);
    assert!(key.len() <= 2 * sql.len() + 4);
    is_appended(sql, &options, before, &key);

    let other = disguised(sql, &options, seed, Names::Same);
    assert_eq!(key_of(&other, &options), key, "{}", other.escape_ascii());
    let longer = with_longer_lists(sql, &options);
    assert_eq!(key_of(&longer, &options), key, "{}", longer.escape_ascii());
    if let Some(other) = with_another_word(sql, &options, seed) {
        assert_ne!(key_of(&other, &options), key, "{}", other.escape_ascii());
    }
}

fn key_of(sql: &[u8], options: &LexOptions) -> Vec<u8> {
    let mut key = Vec::new();
    append_key(sql, options, &mut key);
    key
}

/// Checks that appending a key keeps the buffer's earlier content, and does not depend on it.
fn is_appended(sql: &[u8], options: &LexOptions, before: &[u8], key: &[u8]) {
    let mut both = before.to_vec();
    append_key(sql, options, &mut both);
    assert_eq!(both, [before, key].concat());
}

/// Inserts a number at the start of each list of two or more constants.
fn with_longer_lists(sql: &[u8], options: &LexOptions) -> Vec<u8> {
    let tokens: Vec<_> = Lexer::new(sql, options)
        .filter(|token| !token.kind.is_trivia())
        .collect();
    let mut out = Vec::new();
    let mut copied = 0;
    for four in tokens.windows(4) {
        let is_symbol = |index: usize, symbol: &[u8]| four[index].span.of(sql) == symbol;
        let is_list = is_symbol(0, b"(") && is_symbol(2, b",");
        if is_list && four[1].kind.is_literal() && four[3].kind.is_literal() {
            let end = four[0].span.end;
            out.extend_from_slice(&sql[copied..end]);
            out.extend_from_slice(b"7,");
            copied = end;
        }
    }
    out.extend_from_slice(&sql[copied..]);
    out
}

/// Changes the last letter of one word, but never to a letter that is the prefix of a literal.
fn with_another_word(sql: &[u8], options: &LexOptions, seed: u8) -> Option<Vec<u8>> {
    let words: Vec<_> = Lexer::new(sql, options)
        .filter(|token| token.kind == TokenKind::Word)
        .filter(|token| sql[token.span.end - 1].is_ascii_alphabetic())
        .collect();
    let place = words.get(usize::from(seed) % words.len().max(1))?.span.end - 1;
    let mut other = sql.to_vec();
    other[place] = if sql[place] == b'z' { b'y' } else { b'z' };
    Some(other)
}
