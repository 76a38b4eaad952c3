//! The parser's tokens: words with their meaning, and multi-byte operators as one token. Whitespace and comments are
//! dropped. SQL that servers may read in different ways is an error.

use super::error::{Problem, SyntaxError};
use super::word::{Word, word};
use super::{RESERVED_MAX, TOKENS_MAX};
use crate::lexer::Lexer;
use crate::options::{ClientCharset, LexOptions};
use crate::token::{Span, TokenKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sign {
    Open,
    Close,
    OpenBrace,
    CloseBrace,
    Comma,
    Colon,
    Dot,
    Equal,
    NullSafeEqual,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    ShiftLeft,
    ShiftRight,
    Plus,
    Minus,
    Star,
    Slash,
    Percent,
    Caret,
    Pipe,
    Pipes,
    Ampersand,
    Ampersands,
    Tilde,
    Bang,
    /// `!!`, which MySQL reads as one `!`.
    Bangs,
    Assign,
    /// `->`
    Arrow,
    /// `->>`
    LongArrow,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum What {
    End,
    Word(Word),
    /// A quoted name, a constant, a variable or a placeholder, as the lexer found it.
    Plain(TokenKind),
    /// An optimizer hint, in a position where MySQL reads it.
    Hint,
    Sign(Sign),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token {
    pub what: What,
    pub start: u32,
    pub end: u32,
}

/// The tokens of the statement that begins at `offset`, up to its semicolon, followed by an empty end token.
pub(super) fn tokens(
    sql: &[u8],
    offset: usize,
    options: &LexOptions,
) -> Result<Vec<Token>, SyntaxError> {
    let fails = |span, problem| Err(SyntaxError { span, problem });
    let whole = Span::new(offset, sql.len());
    let Ok(length) = u32::try_from(sql.len()) else {
        return fails(whole, Problem::TooLong);
    };
    if options.charset == ClientCharset::Other {
        return fails(whole, Problem::Unclear);
    }
    let mut tokens = Vec::with_capacity(RESERVED_MAX.min(sql.len().saturating_sub(offset) / 4 + 2));
    let mut end = Token {
        what: What::End,
        start: length,
        end: length,
    };
    let mut lexer = Lexer::from_offset(sql, offset, options);
    let mut dot_end = usize::MAX;
    while let Some(token) = lexer.next() {
        let what = match token.kind {
            TokenKind::OpenVersionComment | TokenKind::Unclear => {
                return fails(token.span, Problem::Unclear);
            }
            TokenKind::OptimizerHint if takes_hint(&tokens) => What::Hint,
            kind if kind.is_trivia() => continue,
            TokenKind::Semicolon => {
                end.start = token.span.start as u32;
                end.end = end.start;
                break;
            }
            // A word directly before or after a dot is an identifier, never a keyword.
            TokenKind::Word if dot_end == token.span.start || lexer.qualifies() => {
                What::Word(Word::None)
            }
            TokenKind::Word => What::Word(word(token.span.of(sql))),
            TokenKind::Symbol => {
                let byte = sql[token.span.start];
                if let Some(before) = tokens.last_mut()
                    && let Some(sign) = longer_sign(before, sql, token.span.start)
                {
                    before.what = What::Sign(sign);
                    before.end = token.span.end as u32;
                    continue;
                }
                What::Sign(sign(byte))
            }
            kind => What::Plain(kind),
        };
        if tokens.len() == TOKENS_MAX {
            return fails(token.span, Problem::TooManyTokens);
        }
        if what == What::Sign(Sign::Dot) {
            dot_end = token.span.end;
        }
        tokens.push(Token {
            what,
            start: token.span.start as u32,
            end: token.span.end as u32,
        });
    }
    tokens.push(end);
    Ok(tokens)
}

/// Whether a hint may follow: after the first word of a statement or SELECT, but not `FOR UPDATE` or `KEY UPDATE`.
fn takes_hint(before: &[Token]) -> bool {
    match before {
        [.., first, last] if last.what == What::Word(Word::Update) => {
            !matches!(first.what, What::Word(Word::For | Word::Key))
        }
        [.., last] => matches!(
            last.what,
            What::Word(Word::Select | Word::Insert | Word::Replace | Word::Update | Word::Delete)
        ),
        [] => false,
    }
}

fn sign(byte: u8) -> Sign {
    match byte {
        b'(' => Sign::Open,
        b')' => Sign::Close,
        b'{' => Sign::OpenBrace,
        b'}' => Sign::CloseBrace,
        b',' => Sign::Comma,
        b':' => Sign::Colon,
        b'.' => Sign::Dot,
        b'=' => Sign::Equal,
        b'<' => Sign::Less,
        b'>' => Sign::Greater,
        b'+' => Sign::Plus,
        b'-' => Sign::Minus,
        b'*' => Sign::Star,
        b'/' => Sign::Slash,
        b'%' => Sign::Percent,
        b'^' => Sign::Caret,
        b'|' => Sign::Pipe,
        b'&' => Sign::Ampersand,
        b'~' => Sign::Tilde,
        b'!' => Sign::Bang,
        _ => Sign::Other,
    }
}

/// The operator that a byte forms with the one right before it. `Sign::Other` if MySQL reads them as an invalid one.
fn longer_sign(before: &Token, sql: &[u8], at: usize) -> Option<Sign> {
    let What::Sign(first) = before.what else {
        return None;
    };
    if before.end as usize != at {
        return None;
    }
    let begins_with = sql[before.start as usize];
    Some(match (first, sql[at]) {
        (Sign::Less, b'=') => Sign::LessEqual,
        (Sign::Colon, b'=') => Sign::Assign,
        (Sign::LessEqual, b'>') => Sign::NullSafeEqual,
        (Sign::Less, b'>') | (Sign::Bang, b'=') => Sign::NotEqual,
        (Sign::Less, b'<') => Sign::ShiftLeft,
        (Sign::Greater, b'=') => Sign::GreaterEqual,
        (Sign::Greater, b'>') => Sign::ShiftRight,
        (Sign::Pipe, b'|') => Sign::Pipes,
        (Sign::Ampersand, b'&') => Sign::Ampersands,
        (Sign::Minus, b'>') => Sign::Arrow,
        (Sign::Arrow, b'>') => Sign::LongArrow,
        (Sign::Bang, b'!') => Sign::Bangs,
        (Sign::Equal | Sign::Greater | Sign::Bang, b'<' | b'=' | b'>' | b'!') => Sign::Other,
        // MySQL reads up to three operator bytes that begin with `<` as one token.
        (Sign::Less | Sign::LessEqual | Sign::ShiftLeft, b'<' | b'=' | b'>' | b'!') => Sign::Other,
        (Sign::NotEqual, b'<' | b'=' | b'>' | b'!') if begins_with == b'<' => Sign::Other,
        _ => return None,
    })
}
