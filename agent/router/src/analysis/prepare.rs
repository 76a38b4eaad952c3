//! Finds the SQL that a PREPARE statement prepares, so that it can be checked like any other.

use std::borrow::Cow;

use vt_sql::{Kind, LexOptions, Lexer, Statement, TokenKind, string_value};

/// Where a PREPARE takes its SQL from.
#[derive(Debug, PartialEq, Eq)]
pub enum Source<'a> {
    Text(Cow<'a, [u8]>),
    /// The name of a user variable, including its `@`.
    Variable(&'a [u8]),
}

/// The source of the prepared SQL, if the statement is a PREPARE.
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
    fn the_sql_or_variable_of_a_prepare_is_extracted() {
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
