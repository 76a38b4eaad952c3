//! Decides which statements get a span and which trace it belongs to, and passes the trace context to the server.
//!
//! It never runs a statement, and changes no SQL that the server would execute.

use std::cell::Cell;
use std::num::NonZeroU32;

use vt_sql::{LexOptions, TRACEPARENT_LENGTH, TraceParent, find_traceparent};
use vt_wire::command::Command;
use vt_wire::packet::{self, HEADER_LENGTH};
use vt_wire::prepared::Parameters;
use vt_wire::{Capabilities, attributes};

use crate::spans::{Outlet, Span};

/// The query attribute that names a client's trace, as MySQL's connectors send it.
const ATTRIBUTE: &[u8] = b"traceparent";
/// Longer commands get no trace comment, which might push them over the server's `max_allowed_packet`.
const COMMAND_LENGTH_MAX: usize = 512 << 10;
/// The length of the version prefix before the ids in a `traceparent`.
const VERSION_LENGTH: usize = 3;

#[derive(Debug, Clone)]
pub struct Tracing {
    pub outlet: Outlet,
    /// One in every N statements starts a new trace. `None` disables that.
    pub one_of: Option<NonZeroU32>,
    /// Whether the trace ids of traced statements are passed to the server.
    pub tells_server: bool,
}

/// Chooses the statements of one thread that get a span.
#[derive(Debug)]
pub struct Sampler {
    pub tracing: Tracing,
    /// How many statements remain until the next one starts a trace.
    left: Cell<u32>,
}

impl Sampler {
    #[must_use]
    pub fn new(tracing: Tracing) -> Self {
        let left = Cell::new(tracing.one_of.map_or(0, gap));
        Self { tracing, left }
    }

    /// Starts a statement's span, if it is sampled. A client's trace context overrides the router's sampling.
    #[must_use]
    pub fn begin(&self, parent: Option<TraceParent>) -> Option<Box<Span>> {
        let is_wanted = match &parent {
            Some(parent) => parent.is_sampled,
            None => self.is_chosen(),
        };
        is_wanted.then(|| {
            let trace_id = parent.map(|parent| parent.trace_id);
            let own = TraceParent {
                trace_id: trace_id
                    .unwrap_or_else(|| rand::random_range(1..=u128::MAX).to_be_bytes()),
                span_id: rand::random_range(1..=u64::MAX).to_be_bytes(),
                is_sampled: true,
            };
            Box::new(Span::new(own, parent.map(|parent| parent.span_id)))
        })
    }

    fn is_chosen(&self) -> bool {
        let Some(one_of) = self.tracing.one_of else {
            return false;
        };
        let left = self.left.get();
        if left > 1 {
            self.left.set(left - 1);
            return false;
        }
        self.left.set(gap(one_of));
        true
    }
}

/// A random number of statements until the next sample. A fixed gap could always hit the same kind of statement.
fn gap(one_of: NonZeroU32) -> u32 {
    rand::random_range(1..=one_of.get().saturating_mul(2) - 1)
}

/// The client's trace context in a single-packet command, with its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Named {
    in_comment: Option<(TraceParent, usize)>,
    in_attribute: Option<(TraceParent, usize)>,
}

impl Named {
    /// Finds the trace context in a command whose SQL starts at offset `text`.
    #[must_use]
    pub fn by_text(wire: &[u8], text: usize, options: &LexOptions) -> Self {
        let found = find_traceparent(&wire[text..], options);
        Self {
            in_comment: found.map(|(parent, at)| (parent, text + at)),
            in_attribute: None,
        }
    }

    /// Finds the trace context in a COM_QUERY whose SQL starts at offset `text`.
    #[must_use]
    pub fn by_query(
        wire: &[u8],
        text: usize,
        options: &LexOptions,
        capabilities: Capabilities,
    ) -> Self {
        let mut named = Self::by_text(wire, text, options);
        if capabilities.contains(Capabilities::QUERY_ATTRIBUTES) {
            let arguments = HEADER_LENGTH + 1;
            let value = attributes::find(&wire[arguments..], ATTRIBUTE);
            if let Ok(Some(value)) = value {
                named.in_attribute = parent_at(wire, arguments + value.start, value.len());
            }
        }
        named
    }

    /// Finds the trace context in a COM_STMT_EXECUTE with `prepared` parameters, last sent with `types`.
    #[must_use]
    pub fn by_execution(
        wire: &[u8],
        prepared: u16,
        types: &[u8],
        capabilities: Capabilities,
    ) -> Self {
        let find = || {
            let command = Command::parse(&wire[HEADER_LENGTH..], capabilities).ok()?;
            let Command::StmtExecute {
                flags, parameters, ..
            } = command
            else {
                return None;
            };
            let parsed = Parameters::parse(parameters, prepared, flags, capabilities).ok()??;
            if parsed.count == prepared {
                return None;
            }
            let types = parsed.types.unwrap_or(types);
            let value = parsed.find(ATTRIBUTE, types).ok()??;
            let start = wire.len() - parameters.len() + value.start;
            parent_at(wire, start, value.len())
        };
        let are_named = capabilities.contains(Capabilities::QUERY_ATTRIBUTES);
        Self {
            in_comment: None,
            in_attribute: are_named.then(find).flatten(),
        }
    }

    /// The parent context. The attribute wins over the comment: it comes from the connector, whose span is closer.
    #[must_use]
    pub fn parent(&self) -> Option<TraceParent> {
        let named = self.in_attribute.or(self.in_comment);
        named.map(|(parent, _)| parent)
    }

    /// Overwrites the client's trace context with `own`, which has the same length.
    pub fn replace(&self, wire: &mut [u8], own: &TraceParent) {
        let named = [self.in_comment, self.in_attribute].into_iter().flatten();
        // Replace only sampled trace contexts: an unsampled one was not checked closely, and may not be in a comment.
        for (_, at) in named.filter(|(parent, _)| parent.is_sampled) {
            let place = &mut wire[at + VERSION_LENGTH..at + TRACEPARENT_LENGTH];
            place.copy_from_slice(&own.to_text()[VERSION_LENGTH..]);
        }
    }

    /// Adds a trace comment before the SQL at offset `text`, unless the client has sent one.
    ///
    /// At the end it could fall into a line comment, become a separate statement after a `;`, or be cut off where the
    /// server shows only the start of a statement.
    pub fn add_comment(&self, wire: &mut Vec<u8>, text: usize, own: &TraceParent) {
        let sql = &wire[text..];
        let first = sql.iter().find(|byte| !byte.is_ascii_whitespace());
        // An empty query is an error, which a comment would hide.
        let is_empty = first.is_none_or(|byte| *byte == b';');
        if self.in_comment.is_some() || is_empty || wire.len() > COMMAND_LENGTH_MAX {
            return;
        }
        let comment = [b"/*traceparent='", &own.to_text()[..], b"'*/"].concat();
        packet::insert(wire, text, &comment);
    }
}

fn parent_at(wire: &[u8], start: usize, length: usize) -> Option<(TraceParent, usize)> {
    let parent = TraceParent::parse(&wire[start..start + length])?;
    Some((parent, start))
}

#[cfg(test)]
mod tests;
