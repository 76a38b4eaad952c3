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
/// Longer commands go without a comment of ours: a server takes none that is longer than its `max_allowed_packet`.
const COMMAND_LENGTH_MAX: usize = 512 << 10;
/// What stands in a `traceparent` in front of the ids.
const VERSION_LENGTH: usize = 3;

/// What is wanted of spans.
#[derive(Debug, Clone)]
pub struct Tracing {
    pub outlet: Outlet,
    /// One of so many statements begins a trace of its own; `None`: none does.
    pub one_of: Option<NonZeroU32>,
    /// Servers get the ids of the statements that have spans.
    pub tells_server: bool,
}

/// Chooses the statements of one thread that get a span.
#[derive(Debug)]
pub struct Sampler {
    pub tracing: Tracing,
    /// Statements until the next that begins a trace.
    left: Cell<u32>,
}

impl Sampler {
    #[must_use]
    pub fn new(tracing: Tracing) -> Self {
        let left = Cell::new(tracing.one_of.map_or(0, gap));
        Self { tracing, left }
    }

    /// The span of a statement that begins. A client that traces has said itself whether this one is wanted.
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

/// Statements up to the next chosen one. Were it always the same, an application that repeats itself would show the same statement
/// for ever.
fn gap(one_of: NonZeroU32) -> u32 {
    rand::random_range(1..=one_of.get().saturating_mul(2) - 1)
}

/// Where a command of one packet names its client's trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Named {
    in_comment: Option<(TraceParent, usize)>,
    in_attribute: Option<(TraceParent, usize)>,
}

impl Named {
    /// In a command whose text begins at `text`.
    #[must_use]
    pub fn by_text(wire: &[u8], text: usize, options: &LexOptions) -> Self {
        let found = find_traceparent(&wire[text..], options);
        Self {
            in_comment: found.map(|(parent, at)| (parent, text + at)),
            in_attribute: None,
        }
    }

    /// In a COM_QUERY whose text begins at `text`.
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

    /// In a COM_STMT_EXECUTE of a statement with so many parameters, whose types were `types` when they were sent last.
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

    /// The attribute is the connector's, whose span is the nearer one.
    #[must_use]
    pub fn parent(&self) -> Option<TraceParent> {
        let named = self.in_attribute.or(self.in_comment);
        named.map(|(parent, _)| parent)
    }

    /// Puts `own` where the client's stood, which is as long.
    pub fn replace(&self, wire: &mut [u8], own: &TraceParent) {
        let named = [self.in_comment, self.in_attribute].into_iter().flatten();
        // What is not sampled was not looked at closely, and may be no comment.
        for (_, at) in named.filter(|(parent, _)| parent.is_sampled) {
            let place = &mut wire[at + VERSION_LENGTH..at + TRACEPARENT_LENGTH];
            place.copy_from_slice(&own.to_text()[VERSION_LENGTH..]);
        }
    }

    /// Tells the server in the text, which begins at `text`, where the client has not done so.
    ///
    /// In front of it a comment changes nothing: behind it, it could stand in a comment that ends with the line, become a statement of
    /// its own after a `;`, or be cut off where the server shows the beginning of texts alone.
    pub fn add_comment(&self, wire: &mut Vec<u8>, text: usize, own: &TraceParent) {
        let sql = &wire[text..];
        let first = sql.iter().find(|byte| !byte.is_ascii_whitespace());
        // Nothing to run is an error, and a comment is none.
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
