//! Helpers for reading text files that people edit, and for printing numbers and durations in readable form.

/// The byte order mark, which Windows editors put at the start of a file.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Strips a leading byte order mark.
pub fn unmarked(text: &str) -> &str {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// The lines `key = value` of an option file as (group, key, value), without comments and quotes.
pub fn options(text: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    let mut group = "";
    let lines = unmarked(text).split(['\n', '\r']).map(uncommented);
    lines.filter_map(move |line| {
        if let Some(name) = line.strip_prefix('[') {
            group = name.trim_end_matches(']').trim();
            return None;
        }
        let (key, value) = line.split_once('=')?;
        let value = value.trim();
        let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
        let value = inside('"').or_else(|| inside('\'')).unwrap_or(value);
        Some((group, key.trim(), value))
    })
}

/// Strips a comment. Unlike in MySQL, `#` starts one only after white space, because passwords with an unquoted `#`
/// have always worked here.
fn uncommented(line: &str) -> &str {
    let (mut quote, mut before) = (None, ' ');
    for (at, letter) in line.char_indices() {
        match (quote, letter) {
            (None, '#') if before.is_whitespace() => return line[..at].trim(),
            (None, '"' | '\'') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
        before = letter;
    }
    line.trim()
}

/// The line number, counted from 1, of a byte offset.
pub fn line_of(text: &str, offset: usize) -> usize {
    1 + text
        .bytes()
        .take(offset)
        .filter(|byte| *byte == b'\n')
        .count()
}

/// Formats a duration in ms, s, min or h.
pub fn duration_text(milliseconds: u64) -> String {
    match milliseconds {
        0..1_000 => format!("{milliseconds} ms"),
        1_000..120_000 => format!("{}.{} s", milliseconds / 1_000, milliseconds % 1_000 / 100),
        120_000..7_200_000 => format!("{} min", milliseconds / 60_000),
        _ => format!("{} h", milliseconds / 3_600_000),
    }
}

/// Formats a statement's duration in us, ms or s.
pub fn microseconds_text(microseconds: u64) -> String {
    match microseconds {
        0..1_000 => format!("{microseconds} us"),
        1_000..1_000_000 => format!("{}.{} ms", microseconds / 1_000, microseconds % 1_000 / 100),
        _ => format!(
            "{}.{} s",
            microseconds / 1_000_000,
            microseconds % 1_000_000 / 100_000
        ),
    }
}

/// Formats a rate per second. Only rates below 10 get a decimal place.
pub fn rate_text(per_s: f64) -> String {
    let digits = usize::from(per_s > 0.0 && per_s < 10.0);
    format!("{per_s:.digits$}")
}

/// Formats a MySQL version number, for example 80403 as 8.4.3.
pub fn version_text(number: u32) -> String {
    format!(
        "{}.{}.{}",
        number / 10_000,
        number / 100 % 100,
        number % 100
    )
}

/// Formats a size in a suitable unit, from B to TiB.
pub fn bytes_text(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB"][power as usize];
    format!(
        "{:.1} {unit}",
        bytes as f64 / (1_u64 << (10 * power)) as f64
    )
}

/// Formats a value, or `-` if it is missing or empty.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value
        .map(|value| value.to_string())
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| "-".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_files_may_have_a_byte_order_mark_comments_and_any_line_ending() {
        let text = "\u{feff}a=1\r\n# b = 2\n[client] # for vtctl\rc = x#y # new\nd = 'x # y' # new\ne=\"it's=\"\nflag";
        assert_eq!(
            Vec::from_iter(options(text)),
            [
                ("", "a", "1"),
                ("client", "c", "x#y"),
                ("client", "d", "x # y"),
                ("client", "e", "it's=")
            ]
        );
    }
}
