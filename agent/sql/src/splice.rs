//! Replaces ranges of a SQL text and quotes names. All other bytes stay as the client sent them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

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
pub struct Splices {
    edits: BTreeMap<Place, Text>,
    /// How many edits were ever made.
    made: usize,
}

/// Orders edits by their start. At one position, insertions come first, in the order in which they were made. Then comes
/// the longest replacement, which contains the shorter ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    start: usize,
    replaces: bool,
    end: Reverse<usize>,
    number: usize,
}

impl Splices {
    /// Replaces a span by `text`. No part of the SQL may be replaced twice.
    pub fn replace(&mut self, span: Span, text: impl Into<Text>) {
        let place = Place {
            start: span.start,
            replaces: span.end > span.start,
            end: Reverse(span.end),
            number: self.made,
        };
        self.made += 1;
        self.edits.insert(place, text.into());
    }

    /// Replaces a span together with all that was replaced or inserted in it before.
    pub fn overwrite(&mut self, span: Span, text: impl Into<Text>) {
        for place in Vec::from_iter(self.inside(span).map(|it| *it.0)) {
            self.edits.remove(&place);
        }
        self.replace(span, text);
    }

    pub fn insert(&mut self, at: usize, text: impl Into<Text>) {
        self.replace(Span::new(at, at), text);
    }

    fn inside(&self, span: Span) -> impl Iterator<Item = (&Place, &Text)> {
        let first = Place {
            start: span.start,
            end: Reverse(usize::MAX),
            ..Place::default()
        };
        let later = self.edits.range(first..);
        let begun = later.take_while(move |it| it.0.start <= span.end);
        begun.filter(move |it| it.0.end.0 <= span.end)
    }

    /// Whether any replacement lies within `span`.
    pub fn touch(&self, span: Span) -> bool {
        self.inside(span).next().is_some()
    }

    pub fn count(&self) -> usize {
        self.edits.len()
    }

    pub fn is_empty(&self) -> bool {
        self.edits.is_empty()
    }

    pub fn extend(&mut self, others: Splices) {
        for (place, text) in others.edits {
            self.replace(Span::new(place.start, place.end.0), text);
        }
    }

    /// Copies the edits that `others` has within `span`.
    pub fn extend_within(&mut self, others: &Splices, span: Span) {
        for (place, text) in others.inside(span) {
            self.replace(Span::new(place.start, place.end.0), text.clone());
        }
    }

    pub fn apply(&self, sql: &[u8]) -> Text {
        self.within(sql, Span::new(0, sql.len()))
    }

    /// A part of the SQL, with the replacements inside it applied.
    pub fn within(&self, sql: &[u8], part: Span) -> Text {
        let inside = self.inside(part);
        let mut inside =
            Vec::from_iter(inside.map(|(it, with)| (Span::new(it.start, it.end.0), with)));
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

/// The form with `value` in place of each `?`.
pub fn filled(form: &str, value: &[u8]) -> Vec<u8> {
    Vec::from_iter(form.split('?').map(str::as_bytes)).join(value)
}
