//! Gives indexed access to the tokens of one statement of a dump.

use std::collections::BTreeSet;

use vt_sql::{LexOptions, Lexer, Span, Token, TokenKind};

pub struct Words<'a> {
    pub sql: &'a [u8],
    pub tokens: Vec<Token>,
}

/// The tokens that mean something.
pub fn code<'a>(sql: &'a [u8], options: &LexOptions) -> impl Iterator<Item = Token> + use<'a> {
    Lexer::new(sql, options).filter(|token| !token.kind.is_trivia())
}

/// A name for a statement.
pub fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Every word and quoted name of a statement.
pub fn names(sql: &[u8], options: &LexOptions) -> BTreeSet<String> {
    code(sql, options)
        .filter(|token| token.kind.is_name())
        .map(|token| String::from_utf8_lossy(&token.span.name_of(sql)).into_owned())
        .collect()
}

/// The text with these ranges replaced. An edit inside an earlier one is left out.
pub fn edited(sql: &[u8], mut edits: Vec<(Span, String)>) -> Vec<u8> {
    edits.sort();
    let (mut text, mut at) = (Vec::new(), 0);
    for (span, new) in edits {
        if span.start >= at {
            text.extend_from_slice(&sql[at..span.start]);
            text.extend_from_slice(new.as_bytes());
            at = span.end;
        }
    }
    text.extend_from_slice(&sql[at..]);
    text
}

impl<'a> Words<'a> {
    /// The first `count` tokens.
    pub fn new(sql: &'a [u8], options: &LexOptions, count: usize) -> Self {
        Self {
            sql,
            tokens: code(sql, options).take(count).collect(),
        }
    }

    pub fn span(&self, at: usize) -> Span {
        let end = Span::new(self.sql.len(), self.sql.len());
        self.tokens.get(at).map_or(end, |token| token.span)
    }

    /// Whether the token is one of these words or signs, which blanks separate.
    pub fn is(&self, at: usize, words: &str) -> bool {
        let text = self.span(at).of(self.sql);
        words
            .split(' ')
            .any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// The first token from here on that is none of these words.
    pub fn skip(&self, mut at: usize, words: &str) -> usize {
        while self.is(at, words) {
            at += 1;
        }
        at
    }

    pub fn kind(&self, at: usize) -> Option<TokenKind> {
        self.tokens.get(at).map(|token| token.kind)
    }

    /// The token after this one; for an opening parenthesis, after the one that closes it.
    pub fn after(&self, mut at: usize) -> usize {
        let mut depth = 0;
        loop {
            depth += i32::from(self.is(at, "(")) - i32::from(self.is(at, ")"));
            at += 1;
            if depth <= 0 || at >= self.tokens.len() {
                return at;
            }
        }
    }

    pub fn name(&self, at: usize) -> String {
        String::from_utf8_lossy(&self.span(at).name_of(self.sql)).into_owned()
    }

    /// Of `database.name` or `name`: the database, and where the name stands.
    pub fn qualified(&self, at: usize) -> (Option<String>, usize) {
        match self.is(at + 1, ".") {
            true => (Some(self.name(at)), at + 2),
            false => (None, at),
        }
    }
}
