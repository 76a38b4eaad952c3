//! Finds the SQL that a PREPARE statement prepares, so that it can be checked like any other.

use std::borrow::Cow;

use vt_sql::{Kind, LexOptions, Lexer, Statement, TokenKind, string_value};

/// Where the text stands that is prepared.
#[derive(Debug, PartialEq, Eq)]
pub enum Source<'a> {
    Text(Cow<'a, [u8]>),
    /// With its `@`.
    Variable(&'a [u8]),
}

/// What a statement prepares, if it is PREPARE.
pub fn source<'a>(
    statement: &Statement,
    sql: &'a [u8],
    options: &LexOptions,
) -> Option<Source<'a>> {
    if !matches!(statement.kind, Kind::Prepare { .. }) {
        return None;
    }
    let text = statement.span.of(sql);
    let mut tokens = Lexer::new(text, options).filter(|token| !token.kind.is_trivia());
    tokens.find(|token| token.span.of(text).eq_ignore_ascii_case(b"FROM"))?;
    let token = tokens.next()?;
    let written = token.span.of(text);
    match token.kind {
        TokenKind::Text => Some(Source::Text(string_value(written, options))),
        TokenKind::UserVariable => Some(Source::Variable(written)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use vt_sql::classify;

    use super::*;

    #[test]
    fn what_is_prepared_is_found() {
        let options = LexOptions::default();
        let found = |sql: &'static [u8]| source(&classify(sql, &options), sql, &options);
        let text = |text: &'static [u8]| Some(Source::Text(Cow::Borrowed(text)));
        assert_eq!(found(b"PREPARE s FROM 'DO 1'"), text(b"DO 1"));
        assert_eq!(
            found(b"/* a */ prepare `from` from /* b */ 'it\\'s ''one'''"),
            text(b"it's 'one'")
        );
        let variable = Some(Source::Variable(&b"@`a b`"[..]));
        assert_eq!(found(b"PREPARE s FROM @`a b`"), variable);
        assert_eq!(found(b"EXECUTE s USING @a"), None);
    }
}
