//! Prints results as a table that fits the terminal, or as JSON with stable snake_case keys. Only results go to stdout.

use std::io::{self, Write as _};

use anyhow::Context as _;
use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
pub use vt_proto::text::{duration_text, or_dash};

/// A terminal that reports a smaller width is treated as having no width limit.
const WIDTH_MIN: u16 = 40;

/// The output format of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    #[default]
    Table,
    Json,
}

/// Prints a value: itself as JSON, or the text that `table` makes of it.
pub fn print<T: Serialize>(
    format: Format,
    value: &T,
    table: impl FnOnce(&T) -> String,
) -> anyhow::Result<()> {
    let text = match format {
        Format::Table => table(value),
        Format::Json => {
            serde_json::to_string_pretty(value).context("cannot format the result as JSON")?
        }
    };
    print_text(&text)
}

/// Prints text with a line end; a reader that went away (as `head` does) is no error.
pub fn print_text(text: &str) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    let text = text.trim_end_matches('\n');
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result.context("cannot print the result"),
    }
}

/// Prints a line to stderr. A write error is ignored, so that a closed stderr does not abort the command.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// A table of rows under headers, without borders.
pub fn table<const N: usize>(
    headers: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    wide_table(
        &headers.map(ToOwned::to_owned),
        rows.into_iter().map(Vec::from),
    )
}

/// Formats a table whose number of columns is known only at run time.
pub fn wide_table(headers: &[String], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    // If the terminal reports an implausibly small width, do not shrink the columns to fit it.
    let arrangement = match table.width() {
        Some(width) if width < WIDTH_MIN => ContentArrangement::Disabled,
        _ => ContentArrangement::Dynamic,
    };
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(arrangement)
        .set_header(headers);
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    trim_lines(&table.to_string())
}

/// Formats names and values, one pair per line.
pub fn list(items: &[(&str, String)]) -> String {
    let width = items.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let line = |(name, value): &(&str, String)| format!("{name:width$}  {value}");
    items.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Formats each item with `text`, and joins the results with empty lines.
pub fn paragraphs<T>(all: &[T], text: impl Fn(&T) -> String) -> String {
    all.iter().map(text).collect::<Vec<_>>().join("\n\n")
}

fn trim_lines(text: &str) -> String {
    text.lines()
        .map(str::trim_end)
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_printed_as_aligned_columns_without_borders() {
        let rows = [
            ["a".to_owned(), "bb".to_owned()],
            ["cccc".to_owned(), String::new()],
        ];
        assert_eq!(table(["NAME", "X"], rows), "NAME  X\na     bb\ncccc");
    }

    #[test]
    fn name_value_lists_are_printed_with_aligned_values() {
        let items = [("name", "a".to_owned()), ("primary", "b".to_owned())];
        assert_eq!(list(&items), "name     a\nprimary  b");
    }

    #[test]
    fn durations_are_printed_in_a_compact_unit() {
        for (given, printed) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (1_250, "1.2 s"),
            (119_999, "119.9 s"),
            (120_000, "2 min"),
            (7_200_000, "2 h"),
        ] {
            assert_eq!(duration_text(given), printed);
        }
    }

    #[test]
    fn a_missing_or_empty_value_is_printed_as_a_dash() {
        assert_eq!(or_dash::<u64>(None), "-");
        assert_eq!(or_dash(Some("")), "-");
        assert_eq!(or_dash(Some(4)), "4");
    }
}
