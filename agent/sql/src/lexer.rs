//! Splits SQL into tokens by the rules of MySQL's lexer. Every input byte belongs to exactly one token. Input that
//! MySQL would reject, such as an unterminated string or comment, is still tokenized to its end. Never allocates,
//! decodes characters or fails.

use crate::options::{ClientCharset, LexOptions};
use crate::token::{Span, Token, TokenKind};

/// Digits in the version number of a `/*!` comment: five, or six if whitespace follows.
const VERSION_DIGITS_MIN: usize = 5;
const VERSION_DIGITS_MAX: usize = 6;

const SPACE: u8 = 1;
const NAME: u8 = 2;
const DIGIT: u8 = 4;

/// The character classes of each byte, so that the inner loops need only one load and one test.
static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte] = match byte as u8 {
            b' ' | b'\t' | b'\n' | b'\r' | 0x0B | 0x0C => SPACE,
            b'0'..=b'9' => DIGIT | NAME,
            b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'$' | 0x80..=0xFF => NAME,
            _ => 0,
        };
        byte += 1;
    }
    table
}

#[inline]
fn is(byte: u8, class: u8) -> bool {
    CLASSES[byte as usize] & class != 0
}

/// An iterator over all tokens of a text, including whitespace and comments.
#[derive(Debug, Clone)]
pub struct Lexer<'a> {
    sql: &'a [u8],
    at: usize,
    pub(crate) options: LexOptions,
    /// Inside the code of a `/*! ... */`.
    in_version_comment: bool,
    /// The last token was a word: a dot that follows it begins no number.
    word_before: bool,
    /// The last token was a dot: what follows it is a name, whatever it looks like.
    name_forced: bool,
}

impl<'a> Lexer<'a> {
    pub fn new(sql: &'a [u8], options: &LexOptions) -> Self {
        Self::from_offset(sql, 0, options)
    }

    /// Begins at a byte that starts a token; the spans still count from the start of `sql`.
    pub fn from_offset(sql: &'a [u8], offset: usize, options: &LexOptions) -> Self {
        Lexer {
            sql,
            at: offset,
            options: *options,
            in_version_comment: false,
            word_before: false,
            name_forced: false,
        }
    }

    /// Stops the lexer, so that it yields no more tokens.
    pub(crate) fn end(&mut self) {
        self.at = self.sql.len();
    }

    /// Whether a dot and a name follow the last token, which is then an identifier and not a keyword.
    #[inline]
    pub(crate) fn qualifies(&self) -> bool {
        self.byte(self.at) == b'.' && self.is_name(self.byte(self.at + 1))
    }

    #[inline]
    fn byte(&self, at: usize) -> u8 {
        // A zero byte is an ordinary symbol here, so it can stand for the end of the text.
        self.sql.get(at).copied().unwrap_or(0)
    }

    #[inline]
    fn end_of(&self, from: usize, class: u8) -> usize {
        let mut at = from;
        while at < self.sql.len() && is(self.sql[at], class) {
            at += 1;
        }
        at
    }

    /// Whether the byte may be part of an unquoted name.
    #[inline]
    fn is_name(&self, byte: u8) -> bool {
        is(byte, NAME) && !self.options.charset.is_blank(byte)
    }

    fn kind_and_end(&self, start: usize) -> (TokenKind, usize) {
        let byte = self.sql[start];
        let next = self.byte(start + 1);
        if self.name_forced && self.is_name(byte) {
            return (TokenKind::Word, self.name_end(start));
        }
        match byte {
            b'\'' => (TokenKind::Text, self.string_end(start)),
            b'"' if self.options.ansi_quotes => (TokenKind::QuotedName, self.quoted_end(start)),
            b'"' => (TokenKind::Text, self.string_end(start)),
            b'`' => (TokenKind::QuotedName, self.quoted_end(start)),
            b'0'..=b'9' => self.number(start),
            b'.' if is(next, DIGIT) && !self.word_before => self.fraction(start),
            b'$' if self.opens_dollar_quote(start) => (TokenKind::Unclear, self.name_end(start)),
            b'n' | b'N' if next == b'\'' => (TokenKind::Text, self.string_end(start + 1)),
            b'x' | b'X' if next == b'\'' => (TokenKind::Hex, self.quoted_end(start + 1)),
            b'b' | b'B' if next == b'\'' => (TokenKind::Bit, self.quoted_end(start + 1)),
            b'@' if next == b'@' => (TokenKind::SystemVariable, self.system_variable_end(start)),
            b'@' => (TokenKind::UserVariable, self.user_variable_end(start)),
            b'#' => (TokenKind::Comment, self.line_end(start)),
            b'-' if next == b'-' => self.dashes(start),
            b'/' if next == b'*' => self.comment(start),
            b'*' if next == b'/' && self.in_version_comment => {
                (TokenKind::VersionCommentClose, start + 2)
            }
            b'?' => (TokenKind::Placeholder, start + 1),
            b';' => (TokenKind::Semicolon, start + 1),
            _ if is(byte, SPACE) => (TokenKind::Whitespace, self.end_of(start + 1, SPACE)),
            _ if self.is_name(byte) => (TokenKind::Word, self.name_end(start)),
            _ if is(byte, NAME) => (TokenKind::Whitespace, start + 1),
            _ => (TokenKind::Symbol, start + 1),
        }
    }

    #[inline]
    fn name_end(&self, start: usize) -> usize {
        if self.options.charset.is_ascii_safe() {
            return self.end_of(start, NAME);
        }
        let mut at = start;
        while at < self.sql.len() && self.is_name(self.sql[at]) {
            at += self.options.charset.character_length(&self.sql[at..]);
        }
        at
    }

    /// `$$ text $$` and `$tag$ text $tag$` are strings for newer servers, and names for older ones.
    fn opens_dollar_quote(&self, start: usize) -> bool {
        let tag = self.sql[start + 1..]
            .iter()
            .find(|byte| **byte == b'$' || !is(**byte, NAME));
        tag == Some(&b'$')
    }

    /// The offset after the closing quote of the string that starts at `start`.
    fn string_end(&self, start: usize) -> usize {
        self.closing_quote(start, !self.options.no_backslash_escapes)
    }

    fn quoted_end(&self, start: usize) -> usize {
        self.closing_quote(start, false)
    }

    fn closing_quote(&self, start: usize, backslash_escapes: bool) -> usize {
        let quote = self.sql[start];
        let mut at = start + 1;
        while at < self.sql.len() {
            let byte = self.sql[at];
            if byte >= 0x80 {
                at += self.options.charset.character_length(&self.sql[at..]);
            } else if byte == b'\\' && backslash_escapes {
                // A backslash escapes one byte, even if that is the first of a two-byte character.
                at += 2;
            } else if byte != quote {
                at += 1;
            } else if self.byte(at + 1) == quote {
                at += 2;
            } else {
                return at + 1;
            }
        }
        self.sql.len()
    }

    /// Lexes a number, or a name: MySQL allows names that begin with a digit.
    fn number(&self, start: usize) -> (TokenKind, usize) {
        if let Some(token) = self.prefixed_number(start) {
            return token;
        }
        let digits_end = self.end_of(start, DIGIT);
        match self.byte(digits_end) {
            b'.' => self.fraction(digits_end),
            b'e' | b'E' if self.exponent_end(digits_end) > digits_end => {
                (TokenKind::Number, self.exponent_end(digits_end))
            }
            // MySQL reads the first byte after the digits on its own, even if it starts a multi-byte character.
            following if self.is_name(following) => {
                (TokenKind::Word, self.name_end(digits_end + 1))
            }
            _ => (TokenKind::Number, digits_end),
        }
    }

    /// Lexes a hex or bit literal such as `0xFF` or `0b01`. `None` for `0xyz` and `0b12`, which are names.
    fn prefixed_number(&self, start: usize) -> Option<(TokenKind, usize)> {
        let (kind, is_digit): (_, fn(&u8) -> bool) = match self.sql.get(start..start + 2)? {
            b"0x" => (TokenKind::Hex, u8::is_ascii_hexdigit),
            b"0b" => (TokenKind::Bit, |byte| matches!(byte, b'0' | b'1')),
            _ => return None,
        };
        let digits = self.sql[start + 2..]
            .iter()
            .take_while(|byte| is_digit(byte));
        let end = start + 2 + digits.count();
        (end > start + 2 && !self.is_name(self.byte(end))).then_some((kind, end))
    }

    /// Lexes a fraction. `1.5e` without digits is `Unclear`: MySQL drops the `e` and lexes the next byte differently.
    fn fraction(&self, dot: usize) -> (TokenKind, usize) {
        let digits_end = self.end_of(dot + 1, DIGIT);
        let end = self.exponent_end(digits_end);
        match self.byte(digits_end) {
            b'e' | b'E' if end == digits_end => (TokenKind::Unclear, digits_end + 1),
            _ => (TokenKind::Number, end),
        }
    }

    /// The offset after the exponent at `at`, or `at` if there is none.
    fn exponent_end(&self, at: usize) -> usize {
        if !matches!(self.byte(at), b'e' | b'E') {
            return at;
        }
        let digits = match self.byte(at + 1) {
            b'+' | b'-' => at + 2,
            _ => at + 1,
        };
        let end = self.end_of(digits, DIGIT);
        if end > digits { end } else { at }
    }

    fn user_variable_end(&self, start: usize) -> usize {
        match self.byte(start + 1) {
            b'"' if self.options.ansi_quotes => self.quoted_end(start + 1),
            b'\'' | b'"' => self.string_end(start + 1),
            b'`' => self.quoted_end(start + 1),
            _ => {
                let charset = self.options.charset;
                let goes_on = |byte: u8| match byte {
                    0x80.. => charset.continues_variable(byte),
                    _ => is(byte, NAME) || byte == b'.',
                };
                let mut at = start + 1;
                while goes_on(self.byte(at)) {
                    at += 1;
                }
                at.min(self.sql.len())
            }
        }
    }

    fn system_variable_end(&self, start: usize) -> usize {
        let mut at = start + 2;
        loop {
            at = match self.byte(at) {
                b'`' => self.quoted_end(at),
                byte if self.is_name(byte) => self.name_end(at),
                _ => return at,
            };
            let follows = self.byte(at + 1);
            if self.byte(at) != b'.' || !(self.is_name(follows) || follows == b'`') {
                return at;
            }
            at += 1;
        }
    }

    /// `--` opens a comment only before a space, a control character or the end.
    fn dashes(&self, start: usize) -> (TokenKind, usize) {
        let byte = self.byte(start + 2);
        let charset = self.options.charset;
        if is(byte, SPACE) || byte.is_ascii_control() || charset.is_blank(byte) {
            return (TokenKind::Comment, self.line_end(start));
        }
        match charset {
            // In some single-byte character sets a non-ASCII byte is a control character, so `--` may open a comment.
            ClientCharset::Latin if !byte.is_ascii() => (TokenKind::Unclear, start + 2),
            _ => (TokenKind::Symbol, start + 1),
        }
    }

    fn line_end(&self, start: usize) -> usize {
        self.sql[start..]
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(self.sql.len(), |length| start + length + 1)
    }

    fn comment(&self, start: usize) -> (TokenKind, usize) {
        match self.byte(start + 2) {
            b'+' => (TokenKind::OptimizerHint, self.comment_end(start + 3)),
            b'!' => self.version_comment(start),
            _ => (TokenKind::Comment, self.comment_end(start + 2)),
        }
    }

    fn version_comment(&self, start: usize) -> (TokenKind, usize) {
        let digits_start = start + 3;
        let digits_end = self
            .end_of(digits_start, DIGIT)
            .min(digits_start + VERSION_DIGITS_MAX);
        if digits_end < digits_start + VERSION_DIGITS_MIN {
            return (TokenKind::VersionCommentOpen, digits_start);
        }
        let is_long = digits_end == digits_start + VERSION_DIGITS_MAX;
        let version = self.sql[digits_start..digits_end]
            .iter()
            .fold(0u32, |sum, digit| sum * 10 + u32::from(digit - b'0'));
        let (code_up_to, comment_from) = match self.options.server_version {
            Some(known) => (known, known.saturating_add(1)),
            None => (
                LexOptions::SERVER_VERSION_MIN,
                LexOptions::SERVER_VERSION_NEVER,
            ),
        };
        if is_long
            && version < LexOptions::SERVER_VERSION_NEVER
            && !is(self.byte(digits_end), SPACE)
        {
            // Newer servers read five of the digits as the version, and the rest as SQL.
            return (TokenKind::Unclear, digits_end);
        }
        if version <= code_up_to {
            return (TokenKind::VersionCommentOpen, digits_end);
        }
        let kind = if version >= comment_from {
            TokenKind::Comment
        } else {
            TokenKind::OpenVersionComment
        };
        (kind, self.skipped_comment_end(digits_end))
    }

    fn comment_end(&self, from: usize) -> usize {
        self.find_pair(from, *b"*/")
            .map_or(self.sql.len(), |at| at + 2)
    }

    /// The end of a version comment that is skipped. It may contain other comments, one level deep.
    fn skipped_comment_end(&self, from: usize) -> usize {
        let mut at = from;
        while at < self.sql.len() {
            at = match (self.sql[at], self.byte(at + 1)) {
                (b'*', b'/') => return at + 2,
                (b'/', b'*') => self.comment_end(at + 2),
                _ => at + 1,
            };
        }
        self.sql.len()
    }

    fn find_pair(&self, from: usize, pair: [u8; 2]) -> Option<usize> {
        let from = from.min(self.sql.len());
        self.sql[from..]
            .windows(2)
            .position(|window| window == pair)
            .map(|offset| from + offset)
    }
}

impl Iterator for Lexer<'_> {
    type Item = Token;

    #[inline]
    fn next(&mut self) -> Option<Token> {
        let start = self.at;
        if start >= self.sql.len() {
            return None;
        }
        let (kind, end) = self.kind_and_end(start);
        let end = end.min(self.sql.len());
        match kind {
            TokenKind::VersionCommentOpen => self.in_version_comment = true,
            TokenKind::VersionCommentClose => self.in_version_comment = false,
            _ => {}
        }
        self.name_forced = kind == TokenKind::Symbol && self.sql[start] == b'.';
        self.word_before = kind == TokenKind::Word;
        self.at = end;
        Some(Token {
            kind,
            span: Span::new(start, end),
        })
    }
}
