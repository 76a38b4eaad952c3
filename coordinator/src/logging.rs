//! Forwards the Raft library's log lines to ours.

use std::fmt::{self, Write};

use slog::{Drain, KV, Level, Logger, Never, OwnedKVList, Record};

/// A slog logger that forwards the Raft library's lines to `tracing`.
pub fn raft_logger() -> Logger {
    Logger::root(ToTracing, slog::o!())
}

/// Forwards slog to `tracing`. Info and debug lines drop one level, because the node logs leader changes itself.
struct ToTracing;

impl Drain for ToTracing {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _values: &OwnedKVList) -> Result<(), Never> {
        let message = record.msg();
        let fields = || {
            let mut fields = Fields::default();
            // Writing to a string does not fail.
            drop(record.kv().serialize(record, &mut fields));
            fields.text
        };
        match record.level() {
            Level::Critical | Level::Error => {
                tracing::error!(target: "raft", fields = fields(), "{message}");
            }
            Level::Warning => tracing::warn!(target: "raft", fields = fields(), "{message}"),
            Level::Info => tracing::debug!(target: "raft", fields = fields(), "{message}"),
            Level::Debug | Level::Trace => {
                tracing::trace!(target: "raft", fields = fields(), "{message}");
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Fields {
    text: String,
}

impl slog::Serializer for Fields {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        let space = if self.text.is_empty() { "" } else { " " };
        write!(self.text, "{space}{key}={value}").map_err(|_| slog::Error::Other)
    }
}
