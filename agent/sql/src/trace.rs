//! Parses the W3C `traceparent` that names a statement's trace, and finds it in the SQL.
//!
//! It never generates an id and never decides what is traced.

use crate::lexer::Lexer;
use crate::options::LexOptions;
use crate::token::{Span, TokenKind};

/// How long a `traceparent` is; one of a later version may be longer.
pub const TRACEPARENT_LENGTH: usize = 55;
/// The start of the trace context in a comment, as sqlcommenter writes it.
const KEY: &[u8] = b"traceparent='";
/// Longer comments are not searched.
const COMMENT_LENGTH_MAX: usize = 1_024;

/// A trace and the span in it that a statement belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    pub trace_id: [u8; 16],
    pub span_id: [u8; 8],
    pub is_sampled: bool,
}

impl TraceParent {
    /// Parses `00-trace-span-flags`. `None` if the text is not a valid `traceparent`.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (head, more) = text.split_first_chunk::<TRACEPARENT_LENGTH>()?;
        let [version] = bytes_of(&head[..2])?;
        let is_whole = match version {
            0 => more.is_empty(),
            0xFF => false,
            _ => more.is_empty() || more[0] == b'-',
        };
        let is_parted = [2, 35, 52].iter().all(|at| head[*at] == b'-');
        let (trace_id, span_id) = (bytes_of(&head[3..35])?, bytes_of(&head[36..52])?);
        let [flags] = bytes_of(&head[53..])?;
        let is_named = trace_id != [0; 16] && span_id != [0; 8];
        (is_whole && is_parted && is_named).then_some(Self {
            trace_id,
            span_id,
            is_sampled: flags & 1 != 0,
        })
    }

    #[must_use]
    pub fn to_text(&self) -> [u8; TRACEPARENT_LENGTH] {
        let mut text = *b"00-................................-................-00";
        put_digits(&mut text[3..35], &self.trace_id);
        put_digits(&mut text[36..52], &self.span_id);
        text[TRACEPARENT_LENGTH - 1] += u8::from(self.is_sampled);
        text
    }
}

/// Finds a `traceparent` in the comment that ends `sql`, or else in the one that begins it. Also returns its offset.
///
/// Other comments are ignored, so most SQL is ruled out by its first and last bytes. Only a sampled `traceparent` is
/// verified to be inside a real comment.
#[must_use]
pub fn find_traceparent(sql: &[u8], options: &LexOptions) -> Option<(TraceParent, usize)> {
    let comments = [last_comment(sql), first_comment(sql)];
    comments
        .into_iter()
        .flatten()
        .filter_map(|comment| value_in(comment, sql))
        .find(|(parent, at)| !parent.is_sampled || is_comment(sql, *at, options))
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

fn last_comment(sql: &[u8]) -> Option<Span> {
    let last = sql
        .iter()
        .rposition(|byte| !is_blank(*byte) && *byte != b';')?;
    let inner = sql[..=last].strip_suffix(b"*/")?;
    let from = inner.len().saturating_sub(COMMENT_LENGTH_MAX);
    let open = inner[from..].windows(2).rposition(|pair| pair == b"/*")?;
    Some(Span::new(from + open, inner.len()))
}

fn first_comment(sql: &[u8]) -> Option<Span> {
    let open = sql.iter().position(|byte| !is_blank(*byte))?;
    let inner = sql[open..].strip_prefix(b"/*")?;
    let inner = &inner[..inner.len().min(COMMENT_LENGTH_MAX)];
    let close = inner.windows(2).position(|pair| pair == b"*/")?;
    Some(Span::new(open, open + 2 + close))
}

fn value_in(comment: Span, sql: &[u8]) -> Option<(TraceParent, usize)> {
    let text = comment.of(sql);
    let key = text.windows(KEY.len()).position(|part| part == KEY)?;
    // After one of these bytes, `traceparent` is only the end of a longer key.
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.%".contains(byte);
    if text[..key].last().is_some_and(is_part) {
        return None;
    }
    let value = &text[key + KEY.len()..];
    let length = value.iter().position(|byte| *byte == b'\'')?;
    let parent = TraceParent::parse(&value[..length])?;
    Some((parent, comment.start + key + KEY.len()))
}

/// Whether `at` is inside a real comment: a string may contain what looks like one, and `/*!` opens code.
fn is_comment(sql: &[u8], at: usize, options: &LexOptions) -> bool {
    let token = Lexer::new(sql, options).find(|token| token.span.end > at);
    token.is_some_and(|token| token.kind == TokenKind::Comment)
}

/// Decodes hexadecimal digits. Only lowercase is accepted, as the standard requires.
fn bytes_of<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        *byte = (value(pair[0])? << 4) | value(pair[1])?;
    }
    Some(bytes)
}

fn put_digits(place: &mut [u8], bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for (pair, byte) in place.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 15)];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    const PASSED_OVER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";

    #[test]
    fn a_traceparent_is_parsed_and_formatted() {
        let parent = TraceParent::parse(SAMPLED.as_bytes()).unwrap();
        assert_eq!(parent.trace_id[..3], [0x0a, 0xf7, 0x65]);
        assert_eq!(parent.span_id[7], 0x31);
        assert!(parent.is_sampled);
        assert_eq!(&parent.to_text(), SAMPLED.as_bytes());
        let other = TraceParent::parse(PASSED_OVER.as_bytes()).unwrap();
        assert!(!other.is_sampled);
        assert_eq!(&other.to_text(), PASSED_OVER.as_bytes());
        // A later version of the format may append more fields.
        let later = SAMPLED.replacen("00", "01", 1);
        for text in [later.clone(), format!("{later}-more")] {
            assert_eq!(TraceParent::parse(text.as_bytes()), Some(parent), "{text}");
        }
    }

    #[test]
    fn a_malformed_traceparent_is_rejected() {
        for text in [
            String::new(),
            SAMPLED[1..].to_owned(),
            format!("{SAMPLED}-more"),
            SAMPLED.replacen("00", "ff", 1),
            SAMPLED.replacen("00", "01", 1) + "more",
            SAMPLED.to_ascii_uppercase(),
            SAMPLED.replace('-', "_"),
            SAMPLED.replace("b7ad6b7169203331", "0000000000000000"),
            SAMPLED.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
        ] {
            assert_eq!(TraceParent::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn a_traceparent_is_found_in_a_leading_or_trailing_comment() {
        for text in [
            "SELECT 1 /*traceparent='P'*/",
            "SELECT '/*' /*action='a%20b',traceparent='P',tracestate='c'*/ ;\n",
            "/* traceparent='P' */ SELECT 1",
            "/*traceparent='P'*/ SELECT 1 /* by hand */",
            "SELECT 1 -- /*traceparent='P'*/",
            "/*traceparent='P'*/ SELECT \"/*traceparent='P'*/",
        ] {
            for value in [SAMPLED, PASSED_OVER] {
                let sql = text.replace('P', value);
                let (parent, at) =
                    find_traceparent(sql.as_bytes(), &LexOptions::default()).unwrap();
                assert_eq!(TraceParent::parse(value.as_bytes()), Some(parent));
                assert_eq!(&sql[at..at + TRACEPARENT_LENGTH], value);
            }
        }
    }

    #[test]
    fn a_traceparent_outside_a_real_comment_is_ignored() {
        for text in [
            "SELECT 1",
            "",
            ";",
            "*/",
            "/*/",
            "SELECT '/*traceparent='P'*/'",
            "SELECT 1 /*x_traceparent='P'*/",
            "SELECT 1 /*traceparent='P*/",
            "SELECT 1 /*traceparent=''*/",
            "SELECT 1 /*! WHERE traceparent='P' */",
            "/*! SELECT '/* ', a FROM t WHERE traceparent='P' */",
            "SELECT 1 /*traceparent='P'*/ FROM t",
        ] {
            let sql = text.replace('P', SAMPLED);
            let found = find_traceparent(sql.as_bytes(), &LexOptions::default());
            assert_eq!(found, None, "{sql}");
        }
    }
}
