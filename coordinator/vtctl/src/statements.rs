//! Splits text into SQL statements as the `mysql` client does: it recognizes strings, quoted names and comments, and
//! obeys `DELIMITER`.

use vt_proto::text::BYTE_ORDER_MARK;

/// The error for a text that ends inside a string, quoted name or comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// The kind of token that is not closed, such as "a string".
    pub what: &'static str,
    /// The line on which the unclosed token begins, counted from 1.
    pub line: usize,
}

impl std::fmt::Display for Unfinished {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} that begins on line {} is not closed",
            self.what, self.line
        )
    }
}

/// One statement. Bytes, because dumps have binary values in their strings.
#[derive(Debug, Default)]
pub struct Statement {
    pub sql: Vec<u8>,
    /// The line on which the statement begins, counted from 1.
    pub line: usize,
}

/// Splits text into statements line by line, buffering at most one statement.
pub struct Splitter {
    delimiter: Vec<u8>,
    /// Whether a backslash in a string escapes the next byte.
    pub escapes: bool,
    line: usize,
    /// The statement being read. It stays empty while only comments and white space have been seen.
    current: Statement,
    /// The quote that is still open, or `*` for an open comment, and the line on which it began.
    open: Option<(u8, usize)>,
    /// The line on which an open `/*!` comment began. Its contents are treated as SQL.
    versioned: Option<usize>,
}

impl Splitter {
    pub fn new(delimiter: &str) -> Self {
        Self {
            delimiter: delimiter.into(),
            escapes: true,
            line: 0,
            current: Statement::default(),
            open: None,
            versioned: None,
        }
    }

    /// The number of buffered bytes of the unfinished statement.
    pub fn held(&self) -> usize {
        self.current.sql.len()
    }

    /// Processes one line, including its line ending, and appends the statements that end in it.
    pub fn push(&mut self, line: &[u8], statements: &mut Vec<Statement>) {
        self.push_each(line, |statement, _| statements.push(statement));
    }

    /// Like `push`. With each statement, `take` can change whether backslashes escape in the text after it.
    pub fn push_each(&mut self, mut rest: &[u8], mut take: impl FnMut(Statement, &mut bool)) {
        self.line += 1;
        if self.held() == 0 {
            rest = rest
                .strip_prefix(BYTE_ORDER_MARK.as_bytes())
                .unwrap_or(rest);
        }
        while !rest.is_empty() {
            let is_outside = self.open.is_none() && self.versioned.is_none();
            if is_outside && let Some(after) = rest.strip_prefix(self.delimiter.as_slice()) {
                if let Some(statement) = self.cut() {
                    take(statement, &mut self.escapes);
                }
                rest = after;
                continue;
            }
            if is_outside
                && self.held() == 0
                && let Some(delimiter) = delimiter_command(rest)
            {
                self.delimiter = delimiter.to_vec();
                return;
            }
            let (length, is_code) = match self.open {
                Some((mark, _)) => (self.inside(mark, rest), false),
                None => self.outside(rest),
            };
            if is_code && self.held() == 0 {
                self.current.line = self.line;
            }
            if is_code || self.held() > 0 {
                self.current.sql.extend_from_slice(&rest[..length]);
            }
            rest = &rest[length..];
        }
    }

    /// Ends the input, and returns the last statement if no delimiter followed it.
    pub fn finish(mut self) -> Result<Option<Statement>, Unfinished> {
        let (what, line) = match (self.open, self.versioned) {
            (Some((b'*', line)), _) | (None, Some(line)) => ("a comment", line),
            (Some((b'`', line)), _) => ("a quoted name", line),
            (Some((_, line)), _) => ("a string", line),
            (None, None) => return Ok(self.cut()),
        };
        Err(Unfinished { what, line })
    }

    /// Scans outside strings and comments. Returns the length of the next piece, and whether a server would execute it.
    fn outside(&mut self, rest: &[u8]) -> (usize, bool) {
        match rest {
            [b'#', ..] | [b'-', b'-'] | [b'-', b'-', (..=b' '), ..] => (rest.len(), false),
            [b'/', b'*', b'!', ..] => {
                self.versioned = Some(self.line);
                (3, true)
            }
            [b'*', b'/', ..] if self.versioned.is_some() => {
                self.versioned = None;
                (2, true)
            }
            [b'/', b'*', ..] => {
                self.open = Some((b'*', self.line));
                (2, false)
            }
            [quote @ (b'\'' | b'"' | b'`'), ..] => {
                self.open = Some((*quote, self.line));
                (1, true)
            }
            [first, after @ ..] if !first.is_ascii_whitespace() => {
                let matters = |byte: &u8| {
                    matches!(byte, b'#' | b'-' | b'/' | b'*' | b'\'' | b'"' | b'`')
                        || self.delimiter.first() == Some(byte)
                };
                (
                    1 + after.iter().position(matters).unwrap_or(after.len()),
                    true,
                )
            }
            _ => (1, false),
        }
    }

    /// Scans inside a string or comment, and returns the length up to and including the closing `mark`. A doubled quote
    /// simply ends one string and begins the next.
    fn inside(&mut self, mark: u8, rest: &[u8]) -> usize {
        let escapes = self.escapes && matches!(mark, b'\'' | b'"');
        let next = |at: usize| Some(at + memchr::memchr2(mark, b'\\', rest.get(at..)?)?);
        let mut at = 0;
        while let Some(found) = next(at) {
            at = found + 1;
            if rest[found] != mark {
                at += usize::from(escapes);
            } else if mark != b'*' || rest.get(at) == Some(&b'/') {
                self.open = None;
                return at + usize::from(mark == b'*');
            }
        }
        rest.len()
    }

    fn cut(&mut self) -> Option<Statement> {
        let mut statement = std::mem::take(&mut self.current);
        statement.sql.truncate(statement.sql.trim_ascii_end().len());
        (!statement.sql.is_empty()).then_some(statement)
    }
}

/// The new delimiter, if the line is a `DELIMITER` command.
fn delimiter_command(line: &[u8]) -> Option<&[u8]> {
    let (word, after) = line.split_at_checked("delimiter".len())?;
    let is_command =
        word.eq_ignore_ascii_case(b"delimiter") && after.first()?.is_ascii_whitespace();
    Some(after.trim_ascii()).filter(|delimiter| is_command && !delimiter.is_empty())
}
