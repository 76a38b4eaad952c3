//! Tokens as byte ranges of the SQL that they came from. They own no data and never copy.

use std::borrow::Cow;

use crate::options::LexOptions;

/// A byte range of the SQL text that was given to this crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Span {
    pub start: usize,
    pub end: usize,
}

impl Span {
    pub fn new(start: usize, end: usize) -> Self {
        Span { start, end }
    }

    /// Whether all of the other range lies in this one.
    pub fn contains(self, other: Span) -> bool {
        self.start <= other.start && other.end <= self.end
    }

    /// The bytes of this range; empty when `sql` is not the text the span was made from.
    pub fn of(self, sql: &[u8]) -> &[u8] {
        sql.get(self.start..self.end).unwrap_or_default()
    }

    /// The bytes of this range as a name: quotes removed, doubled quotes undone.
    pub fn name_of(self, sql: &[u8]) -> Cow<'_, [u8]> {
        unquote(self.of(sql))
    }
}

/// Removes the quotes of a name or simple string, and undoes doubled quotes. Unquoted text is returned unchanged.
pub fn unquote(text: &[u8]) -> Cow<'_, [u8]> {
    let [quote @ (b'`' | b'"' | b'\''), inner @ .., last] = text else {
        return Cow::Borrowed(text);
    };
    if last != quote {
        return Cow::Borrowed(text);
    }
    if !inner.contains(quote) {
        return Cow::Borrowed(inner);
    }
    let mut plain = Vec::with_capacity(inner.len());
    let mut bytes = inner.iter();
    while let Some(byte) = bytes.next() {
        plain.push(*byte);
        if byte == quote {
            bytes.next();
        }
    }
    Cow::Owned(plain)
}

/// The value of a string literal. `text` includes its quotes.
pub fn string_value<'a>(text: &'a [u8], options: &LexOptions) -> Cow<'a, [u8]> {
    let text = text.strip_prefix(b"N").unwrap_or(text);
    let text = text.strip_prefix(b"n").unwrap_or(text);
    if options.no_backslash_escapes || !text.contains(&b'\\') {
        return unquote(text);
    }
    let [quote, inner @ .., _] = text else {
        return Cow::Borrowed(text);
    };
    let mut value = Vec::with_capacity(inner.len());
    let mut bytes = inner.iter().copied();
    while let Some(byte) = bytes.next() {
        match (byte, byte == *quote) {
            (b'\\', _) => match bytes.next() {
                Some(b'0') => value.push(0),
                Some(b'b') => value.push(8),
                Some(b'n') => value.push(b'\n'),
                Some(b'r') => value.push(b'\r'),
                Some(b't') => value.push(b'\t'),
                Some(b'Z') => value.push(26),
                // `\%` and `\_` keep their backslash, for LIKE.
                Some(wildcard @ (b'%' | b'_')) => value.extend([b'\\', wildcard]),
                Some(other) => value.push(other),
                None => {}
            },
            (_, true) => {
                value.push(byte);
                bytes.next();
            }
            _ => value.push(byte),
        }
    }
    Cow::Owned(value)
}

/// The bytes of `x'4142'`, `0x4142`, `b'101'` and `0b101`.
pub fn digits_value(text: &[u8]) -> Option<Vec<u8>> {
    let (radix, per_byte, digits) = match text {
        [b'0', b'x', digits @ ..] | [b'x' | b'X', b'\'', digits @ .., b'\''] => (16, 2, digits),
        [b'0', b'b', digits @ ..] | [b'b' | b'B', b'\'', digits @ .., b'\''] => (2, 8, digits),
        _ => return None,
    };
    let byte = |digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok();
    digits.rchunks(per_byte).rev().map(byte).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TokenKind {
    Whitespace,
    /// `-- `, `#`, `/* */`, and `/*!NNNNN */` for newer servers than this one.
    Comment,
    /// `/*!` with its version number: what follows is code on this server.
    VersionCommentOpen,
    /// A whole `/*!NNNNN ... */` that some servers run and others do not.
    OpenVersionComment,
    /// Text that servers read in different ways, or that changes the meaning of the text after it.
    Unclear,
    /// The `*/` that ends a version comment whose content is code.
    VersionCommentClose,
    /// `/*+ ... */`
    OptimizerHint,
    /// A keyword or a name without quotes.
    Word,
    /// A name in backticks, or in double quotes under ANSI_QUOTES.
    QuotedName,
    /// A string literal, including the N prefix of a national string.
    Text,
    Number,
    /// `0xFF`, `x'FF'`
    Hex,
    /// `0b01`, `b'01'`
    Bit,
    /// `@name`, also quoted
    UserVariable,
    /// `@@name`, `@@scope.name`
    SystemVariable,
    /// `?`
    Placeholder,
    Semicolon,
    /// One byte of punctuation.
    Symbol,
}

impl TokenKind {
    /// Whether the token carries no meaning of its own for the server.
    #[inline]
    pub fn is_trivia(self) -> bool {
        matches!(
            self,
            TokenKind::Whitespace
                | TokenKind::Comment
                | TokenKind::VersionCommentOpen
                | TokenKind::OpenVersionComment
                | TokenKind::Unclear
                | TokenKind::VersionCommentClose
                | TokenKind::OptimizerHint
        )
    }

    /// Whether the token is a constant or placeholder, which becomes `?` in a statement's cache key.
    #[inline]
    pub fn is_literal(self) -> bool {
        matches!(
            self,
            TokenKind::Text
                | TokenKind::Number
                | TokenKind::Hex
                | TokenKind::Bit
                | TokenKind::Placeholder
        )
    }

    #[inline]
    pub fn is_name(self) -> bool {
        matches!(self, TokenKind::Word | TokenKind::QuotedName)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token {
    pub kind: TokenKind,
    pub span: Span,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unquotes_names() {
        let cases: [(&[u8], &[u8]); 7] = [
            (b"plain", b"plain"),
            (b"`a`", b"a"),
            (b"`a``b`", b"a`b"),
            (b"\"a\"\"b\"", b"a\"b"),
            (b"'a'", b"a"),
            (b"`", b"`"),
            (b"``", b""),
        ];
        for (quoted, plain) in cases {
            assert_eq!(unquote(quoted).as_ref(), plain);
        }
    }
}
