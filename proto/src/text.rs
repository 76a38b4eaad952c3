//! Text files as people's editors save them.

/// What editors on Windows put in front of a text.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The text of a file without that mark.
pub fn unmarked(text: &str) -> &str {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// The number of the line in which a byte stands, from 1.
pub fn line_of(text: &str, offset: usize) -> usize {
    1 + text
        .bytes()
        .take(offset)
        .filter(|byte| *byte == b'\n')
        .count()
}
