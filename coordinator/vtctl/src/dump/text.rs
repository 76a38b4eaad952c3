//! The tokens and names in a statement of a dump.

use std::collections::BTreeSet;

pub use vt_sql::splice::quoted_name as quoted;
use vt_sql::{LexOptions, Lexer, Token};

/// The statement's tokens, without white space and comments.
pub fn code<'a>(sql: &'a [u8], options: &LexOptions) -> impl Iterator<Item = Token> + use<'a> {
    Lexer::new(sql, options).filter(|token| !token.kind.is_trivia())
}

/// Every word and quoted name of a statement.
pub fn names(sql: &[u8], options: &LexOptions) -> BTreeSet<String> {
    code(sql, options)
        .filter(|token| token.kind.is_name())
        .map(|token| String::from_utf8_lossy(&token.span.name_of(sql)).into_owned())
        .collect()
}
