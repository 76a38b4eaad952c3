//! Structured logging to standard output, as text or JSON. Secrets have a type that never prints its value.

use std::{borrow::Cow, io};

use anyhow::Context;
use tracing_subscriber::EnvFilter;
use vt_proto::log_tail::LogTail;

use crate::config::Section;

/// The section `[log]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    pub is_json: bool,
    /// Which lines are written, as in `info` or `info,vt_coordinator=debug`.
    pub filter: String,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            is_json: false,
            filter: "info".to_owned(),
        }
    }
}

impl LogConfig {
    pub fn resolve(root: &mut Section<'_>) -> Self {
        let (Some(mut section), usual) = (root.section("log"), Self::default()) else {
            return Self::default();
        };
        let is_json = section.optional("format", |text| match text {
            "text" | "json" => Ok(text == "json"),
            _ => Err(format!("'{text}' is neither \"text\" nor \"json\"")),
        });
        let filter = section.optional("filter", |text| match text.parse::<EnvFilter>() {
            Ok(_) => Ok(text.to_owned()),
            Err(error) => Err(format!("'{text}' is not a filter: {error}")),
        });
        Self {
            is_json: is_json.unwrap_or(usual.is_json),
            filter: filter.unwrap_or(usual.filter),
        }
    }
}

/// Silences the log of `mysql_async`, unless the configured filter mentions that crate.
const QUIET: &str = "mysql_async=off";

/// The most recent log output.
pub static TAIL: LogTail = LogTail::new();

/// Starts logging for the whole process. Call it only once.
pub fn start(config: &LogConfig) -> anyhow::Result<()> {
    let filter: EnvFilter = config.filter.parse().context("invalid log filter")?;
    // `mysql_async` logs every error that it returns, even for a just-killed mysqld. Callers log them instead.
    let quiet = QUIET.parse().context("invalid log filter")?;
    let filter = if config.filter.contains("mysql_async") {
        filter
    } else {
        filter.add_directive(quiet)
    };
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| Output)
        .with_ansi(false);
    let started = if config.is_json {
        builder.json().flatten_event(true).try_init()
    } else {
        builder.try_init()
    };
    started.map_err(|error| anyhow::anyhow!("logging cannot be started: {error}"))
}

/// Writes to standard output and to `TAIL`. Each write is one whole event.
struct Output;

impl io::Write for Output {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = one_line(event);
        (&TAIL).write_all(&line)?;
        io::stdout().write_all(&line)?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Escapes control characters, so that a user's name or statement in an event cannot forge another log line.
fn one_line(event: &[u8]) -> Cow<'_, [u8]> {
    let text = event.strip_suffix(b"\n").unwrap_or(event);
    let is_unsafe = |byte: &u8| *byte < b' ' && *byte != b'\t';
    if !text.iter().any(is_unsafe) {
        return Cow::Borrowed(event);
    }
    let mut line = Vec::with_capacity(event.len());
    for byte in text {
        if is_unsafe(byte) {
            line.extend(byte.escape_ascii())
        } else {
            line.push(*byte)
        }
    }
    line.push(b'\n');
    Cow::Owned(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_a_log_event_are_escaped() {
        assert_eq!(*one_line(b"a\nb\r\0c\n"), *b"a\\nb\\r\\x00c\n");
        assert_eq!(*one_line(b"a b\n"), *b"a b\n");
    }
}
