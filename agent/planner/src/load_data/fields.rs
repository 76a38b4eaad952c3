//! Splits the file of LOAD DATA into lines and fields, as a MySQL server does.

/// The value of one field of a LOAD DATA line. `None` is NULL.
pub type Field = Option<Vec<u8>>;

/// The FIELDS and LINES clauses. Neither terminator is empty.
#[derive(Debug)]
pub struct Format {
    pub field_end: Vec<u8>,
    pub quote: Option<u8>,
    pub escape: Option<u8>,
    pub line_start: Vec<u8>,
    pub line_end: Vec<u8>,
}

/// A line that was read.
pub struct Line {
    pub length: usize,
    /// Whether it has more fields than are loaded. A separator after the last field does not count.
    pub has_surplus: bool,
}

impl Line {
    fn whole(length: usize) -> Self {
        Line {
            length,
            has_surplus: false,
        }
    }
}

impl Format {
    pub fn new(has_escapes: bool) -> Self {
        Format {
            field_end: b"\t".to_vec(),
            quote: None,
            escape: has_escapes.then_some(b'\\'),
            line_start: Vec::new(),
            line_end: b"\n".to_vec(),
        }
    }

    /// Whether no terminator can be mistaken for another, for a quote or for an escape.
    pub fn is_simple(&self) -> bool {
        let ends = [&self.field_end[..], &self.line_end].concat();
        let marks = [self.quote, self.escape];
        let is_unique = |byte: &u8| {
            ends.iter().filter(|it| *it == byte).count() == 1 && !marks.contains(&Some(*byte))
        };
        self.line_start.is_empty()
            && ends.iter().all(is_unique)
            && ends.iter().chain(marks.iter().flatten()).all(u8::is_ascii)
    }

    /// The length of a line skipped by IGNORE n LINES, where quotes are not special. `None` if the line is incomplete.
    pub fn skip_line(&self, bytes: &[u8], is_end: bool) -> Option<usize> {
        let mut at = 0;
        while at < bytes.len() {
            if Some(bytes[at]) != self.escape && bytes[at..].starts_with(&self.line_end) {
                return Some(at + self.line_end.len());
            }
            at += 1 + usize::from(Some(bytes[at]) == self.escape);
        }
        (is_end && !bytes.is_empty()).then_some(bytes.len())
    }

    /// Reads up to `count` fields of one line into `fields`. `None` if there is no complete line.
    pub fn read_line(
        &self,
        (bytes, is_end): (&[u8], bool),
        count: usize,
        fields: &mut Vec<Field>,
    ) -> Option<Line> {
        let start = (0..bytes.len()).find(|it| bytes[*it..].starts_with(&self.line_start))?;
        let mut at = start + self.line_start.len();
        fields.clear();
        loop {
            let (field, length) = self.read_field(&bytes[at..]);
            fields.push(field);
            at += length;
            let rest = &bytes[at..];
            // Wait for more bytes: what looks like a field separator may be the start of a longer line terminator.
            if !is_end && rest.len() < self.line_end.len() {
                return None;
            }
            if rest.is_empty() || rest.starts_with(&self.line_end) {
                return Some(Line::whole((at + self.line_end.len()).min(bytes.len())));
            }
            at += self.field_end.len();
            let rest = &bytes[at..];
            // At the end of the file, MySQL finds no field after a separator, not an empty one.
            if is_end && rest.is_empty() {
                return Some(Line::whole(at));
            }
            // It skips surplus fields without regard to their quotes.
            if fields.len() == count {
                return Some(Line {
                    length: at + self.skip_line(rest, is_end)?,
                    has_surplus: !rest.starts_with(&self.line_end),
                });
            }
        }
    }

    /// Reads one field. Returns it with its length, up to the next separator or the end of `bytes`.
    fn read_field(&self, bytes: &[u8]) -> (Field, usize) {
        let ends = |at: usize| {
            let rest = &bytes[at..];
            rest.is_empty() || rest.starts_with(&self.field_end) || rest.starts_with(&self.line_end)
        };
        let is_quoted = self.quote.is_some() && bytes.first().copied() == self.quote;
        let (start, mut has_null) = (usize::from(is_quoted), false);
        // Most fields have no special byte, and are copied at once.
        let (field_end, line_end) = (self.field_end[0], self.line_end[0]);
        let is_special = |it: &u8| {
            *it == field_end
                || *it == line_end
                || Some(*it) == self.escape
                || Some(*it) == self.quote
        };
        let special = bytes[start..].iter().position(is_special);
        let mut at = special.map_or(bytes.len(), |it| start + it);
        let mut value = bytes[start..at].to_vec();
        while at < bytes.len() && (is_quoted || !ends(at)) {
            let (byte, next) = (bytes[at], bytes.get(at + 1).copied());
            at += 1;
            // A quote that is also the escape character only escapes itself.
            if let Some(next) = next.filter(|it| {
                Some(byte) == self.escape && (self.escape != self.quote || *it == byte)
            }) {
                has_null |= next == b'N';
                value.push(unescaped(next));
                at += 1;
            } else if next.is_none() && Some(byte) == self.escape {
                // MySQL keeps an escape at the end of the file, even if it is also the closing quote.
                value.push(byte);
            } else if is_quoted && Some(byte) == self.quote && next != self.quote && ends(at) {
                return ((!(has_null && value.len() == 1)).then_some(value), at);
            } else {
                value.push(byte);
                at += usize::from(is_quoted && Some(byte) == self.quote && next == self.quote);
            }
        }
        if let Some(quote) = self.quote.filter(|_| is_quoted) {
            // The opening quote was never closed, so it is part of the value.
            value.insert(0, quote);
        }
        let is_null = has_null && value.len() == 1 || self.quote.is_some() && value == b"NULL";
        ((!is_null).then_some(value), at)
    }
}

fn unescaped(byte: u8) -> u8 {
    match byte {
        b'0' => 0,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'Z' => 26,
        other => other,
    }
}
