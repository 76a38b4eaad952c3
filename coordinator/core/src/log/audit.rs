//! The audit log: decisions and operators' requests with their evidence. It is limited by count and
//! by bytes, and drops the oldest events first.

use std::{collections::VecDeque, ops::Deref};

use vt_proto::topology::AuditEvent;

/// A queue of audit events with their sequence numbers, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    events: VecDeque<(u64, AuditEvent)>,
    bytes: usize,
}

impl Deref for Audit {
    type Target = VecDeque<(u64, AuditEvent)>;

    fn deref(&self) -> &Self::Target {
        &self.events
    }
}

impl Audit {
    /// Appends an event as the newest.
    pub fn push(&mut self, sequence: u64, event: AuditEvent) {
        self.bytes += bytes(&event);
        self.events.push_back((sequence, event));
    }

    /// Makes this a copy of a later state of the same log.
    pub(crate) fn follow(&mut self, source: &Self) {
        let newest = self.back().map(|it| it.0);
        let known = source.partition_point(|it| Some(it.0) <= newest);
        for (sequence, event) in source.range(known..) {
            self.push(*sequence, event.clone());
        }
        self.trim(source.len(), usize::MAX);
    }

    /// Drops the oldest events until both limits are met.
    pub(crate) fn trim(&mut self, count_max: usize, bytes_max: usize) {
        while (self.events.len() > count_max || self.bytes > bytes_max)
            && let Some((_, oldest)) = self.events.pop_front()
        {
            self.bytes -= bytes(&oldest);
        }
    }
}

/// The size limit of a decision's event. GTID sets can be long, and the record must fit into the same log entry.
pub const EVENT_BYTES_MAX: usize = 48 << 10;
const MESSAGE_BYTES_MAX: usize = 8 << 10;
const EVIDENCE_BYTES_MAX: usize = 32 << 10;

/// Truncates an event's message and evidence if they are too long, and marks the cut.
pub fn shorten(event: &mut AuditEvent) {
    cut(&mut event.message, MESSAGE_BYTES_MAX);
    let each = EVIDENCE_BYTES_MAX / event.evidence.len().max(1);
    for (_, value) in &mut event.evidence {
        cut(value, each);
    }
}

fn cut(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push_str(" ...");
    }
}

/// The size of an event's texts, without the fixed overhead.
fn bytes(event: &AuditEvent) -> usize {
    let evidence = event.evidence.iter();
    let evidence: usize = evidence.map(|(name, value)| name.len() + value.len()).sum();
    event.kind.len() + event.subject.len() + event.message.len() + evidence
}
