//! Iterates over the significant tokens of a statement, each with its keyword, for the classifier. Never allocates.

use crate::keyword::{Keyword, keyword};
use crate::lexer::Lexer;
use crate::options::{ClientCharset, LexOptions};
use crate::token::{Span, TokenKind};
use crate::traits::Traits;

/// A token other than whitespace or a comment.
#[derive(Debug, Clone, Copy)]
pub struct Item {
    pub kind: TokenKind,
    pub span: Span,
    /// `Keyword::None` for anything but an unquoted word, and for a word next to a dot.
    pub keyword: Keyword,
    /// The byte of a symbol, else zero.
    pub symbol: u8,
}

#[derive(Debug, Clone)]
pub struct Cursor<'a> {
    sql: &'a [u8],
    lexer: Lexer<'a>,
    after_dot: bool,
    ends_at_semicolon: bool,
    /// The traits of the skipped tokens, such as a version comment whose meaning depends on the server.
    pub passed: Traits,
}

impl<'a> Cursor<'a> {
    pub fn new(sql: &'a [u8], offset: usize, options: &LexOptions) -> Self {
        Cursor {
            sql,
            lexer: Lexer::from_offset(sql, offset, options),
            after_dot: false,
            ends_at_semicolon: false,
            passed: match options.charset {
                ClientCharset::Other => Traits::UNCLEAR,
                _ => Traits::NONE,
            },
        }
    }

    /// Limits the cursor to the tokens before the next semicolon.
    pub fn of_one_statement(self) -> Self {
        Cursor {
            ends_at_semicolon: true,
            ..self
        }
    }

    pub fn options(&self) -> &LexOptions {
        &self.lexer.options
    }

    pub fn text(&self, item: Item) -> &'a [u8] {
        self.text_of(item.span)
    }

    pub fn text_of(&self, span: Span) -> &'a [u8] {
        span.of(self.sql)
    }

    /// The offset of the next statement, after a semicolon. It includes the opening `/*!` of a version comment: without
    /// that, a closing `*/` followed by `*` would be read as `*` and `/*`, which hides the SQL after it.
    pub fn rest(&mut self) -> Option<usize> {
        let mut ahead = self.clone();
        let next = ahead.next();
        self.passed = ahead.passed;
        let is_start = |kind: TokenKind| kind == TokenKind::VersionCommentOpen || !kind.is_trivia();
        let first = next.and_then(|_| self.lexer.clone().find(|it| is_start(it.kind)));
        first.map(|token| token.span.start)
    }

    #[inline]
    pub fn peek(&self) -> Option<Item> {
        self.clone().next()
    }

    pub fn peek_keyword(&self) -> Keyword {
        self.peek().map_or(Keyword::None, |item| item.keyword)
    }

    /// Steps over the next token if it is this keyword.
    pub fn accept(&mut self, wanted: Keyword) -> bool {
        let is_next = self.peek_keyword() == wanted;
        if is_next {
            self.next();
        }
        is_next
    }

    /// Steps over `IF EXISTS` or `IF NOT EXISTS`.
    pub fn take_existence(&mut self) -> bool {
        if !self.accept(Keyword::If) {
            return false;
        }
        self.accept(Keyword::Not);
        self.accept(Keyword::Exists)
    }

    /// The span of the next token, or an empty one at the end of the statement.
    pub fn name(&mut self) -> Span {
        self.next().map_or(Span::default(), |item| item.span)
    }

    pub fn keyword(&mut self) -> Keyword {
        self.next().map_or(Keyword::None, |item| item.keyword)
    }
}

impl Iterator for Cursor<'_> {
    type Item = Item;

    #[inline]
    fn next(&mut self) -> Option<Item> {
        let token = self.lexer.by_ref().find(|token| {
            if !token.kind.is_trivia() {
                return true;
            }
            self.passed |= match token.kind {
                TokenKind::OpenVersionComment => Traits::OPEN_VERSION_COMMENT,
                TokenKind::Unclear => Traits::UNCLEAR,
                TokenKind::Comment if token.span.of(self.sql).starts_with(b"/*vt+") => {
                    Traits::DIRECTIVES
                }
                _ => Traits::NONE,
            };
            false
        })?;
        if token.kind == TokenKind::Semicolon && self.ends_at_semicolon {
            self.lexer.end();
            return None;
        }
        let symbol = match token.kind {
            TokenKind::Symbol => self.sql[token.span.start],
            _ => 0,
        };
        let keyword = match token.kind {
            TokenKind::Word if !self.after_dot && !self.lexer.qualifies() => {
                keyword(token.span.of(self.sql))
            }
            _ => Keyword::None,
        };
        self.after_dot = symbol == b'.';
        Some(Item {
            kind: token.kind,
            span: token.span,
            keyword,
            symbol,
        })
    }
}
