//! Replaces ranges of a SQL text and quotes names. All other bytes stay as the client sent them.

use std::cmp::Reverse;

use crate::token::Span;

/// A position in SQL text at which rows fetched from another server are inserted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hole {
    pub at: usize,
    /// The index of the plan's fetch that supplies the rows.
    pub fetch: usize,
}

/// SQL text, possibly with holes for rows that are fetched later.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Text {
    pub bytes: Vec<u8>,
    /// The holes, in the order of the text.
    pub holes: Vec<Hole>,
}

impl Text {
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub fn push_hole(&mut self, fetch: usize) {
        let at = self.bytes.len();
        self.holes.push(Hole { at, fetch });
    }

    pub fn insert(&mut self, at: usize, bytes: &[u8]) {
        self.bytes.splice(at..at, bytes.iter().copied());
        for hole in self.holes.iter_mut().filter(|it| it.at >= at) {
            hole.at += bytes.len();
        }
    }

    /// Appends the query `branch`, after UNION ALL unless the text is still empty.
    pub fn unite(&mut self, branch: &Text) {
        if !self.bytes.is_empty() {
            self.push(b" UNION ALL ");
        }
        self.append(branch);
    }

    pub fn append(&mut self, other: &Text) {
        let before = self.bytes.len();
        self.push(&other.bytes);
        let moved = other.holes.iter().map(|hole| Hole {
            at: hole.at + before,
            ..*hole
        });
        self.holes.extend(moved);
    }
}

impl<T: Into<Vec<u8>>> From<T> for Text {
    fn from(bytes: T) -> Self {
        Text {
            bytes: bytes.into(),
            holes: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Splices(Vec<(Span, Text)>);

impl Splices {
    /// Replaces a span by `text`. No part of the SQL may be replaced twice.
    pub fn replace(&mut self, span: Span, text: impl Into<Text>) {
        self.0.push((span, text.into()));
    }

    /// Replaces a span together with all that was replaced or inserted in it before.
    pub fn overwrite(&mut self, span: Span, text: impl Into<Text>) {
        self.0.retain(|(it, _)| !span.contains(*it));
        self.replace(span, text);
    }

    pub fn insert(&mut self, at: usize, text: impl Into<Text>) {
        self.replace(Span::new(at, at), text);
    }

    /// Whether any replacement lies within `span`.
    pub fn touch(&self, span: Span) -> bool {
        let mut spans = self.0.iter().map(|(span, _)| span);
        spans.any(|it| it.start >= span.start && it.end <= span.end)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn extend(&mut self, others: Splices) {
        self.0.extend(others.0);
    }

    pub fn apply(&self, sql: &[u8]) -> Text {
        self.within(sql, Span::new(0, sql.len()))
    }

    /// A part of the SQL, with the replacements inside it applied.
    pub fn within(&self, sql: &[u8], part: Span) -> Text {
        let splices = self.0.iter();
        let inside = splices.filter(|(it, _)| it.start >= part.start && it.end <= part.end);
        let mut inside: Vec<_> = inside.collect();
        // At one position, insertions come first, then the longest replacement, which contains the shorter ones.
        inside.sort_by_key(|(span, _)| (span.start, span.end > span.start, Reverse(span.end)));
        let (mut at, mut length) = (part.start, 0);
        inside.retain(|(span, with)| {
            let is_outermost = span.start >= at;
            if is_outermost {
                length += span.start - at + with.bytes.len();
                at = span.end;
            }
            is_outermost
        });
        let mut text = Text::default();
        // Reserve the exact size, because each shard's part of a large INSERT is much shorter than the whole.
        text.bytes.reserve(length + part.end - at);
        let mut at = part.start;
        for (span, with) in inside {
            text.push(&sql[at..span.start]);
            text.append(with);
            at = span.end;
        }
        text.push(&sql[at..part.end]);
        text
    }
}

/// A name in backticks, which every `sql_mode` reads alike.
pub fn quoted(name: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(name.len() + 2);
    push_quoted(name, &mut text);
    text
}

pub fn push_quoted(name: &[u8], text: &mut Vec<u8>) {
    text.push(b'`');
    for byte in name {
        if *byte == b'`' {
            text.push(b'`');
        }
        text.push(*byte);
    }
    text.push(b'`');
}

/// Like [`quoted`], for a UTF-8 name such as one that a server returned.
pub fn quoted_name(name: &str) -> String {
    String::from_utf8_lossy(&quoted(name.as_bytes())).into_owned()
}

/// The qualified name `schema`.`table`, with both parts in backticks.
pub fn qualified(schema: &str, table: &[u8]) -> Vec<u8> {
    [&quoted(schema.as_bytes())[..], b".", &quoted(table)].concat()
}
