//! The audit log: decisions and operators' requests with their evidence. It is limited by count and
//! by bytes, and drops the oldest events first.

use std::{collections::VecDeque, ops::Deref};

use vt_proto::topology::AuditEvent;

/// Events with their sequence numbers, oldest first. To be read as what it is: a queue.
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
    /// Adds the newest.
    pub fn push(&mut self, sequence: u64, event: AuditEvent) {
        self.bytes += bytes(&event);
        self.events.push_back((sequence, event));
    }

    /// Forgets the oldest ones beyond these bounds.
    pub(crate) fn trim(&mut self, count_max: usize, bytes_max: usize) {
        while (self.events.len() > count_max || self.bytes > bytes_max)
            && let Some((_, oldest)) = self.events.pop_front()
        {
            self.bytes -= bytes(&oldest);
        }
    }
}

/// What an event of a decision takes at most: GTID sets can be long, and the record has to fit beside them into one entry of the log.
pub const EVENT_BYTES_MAX: usize = 48 << 10;
const MESSAGE_BYTES_MAX: usize = 8 << 10;
const EVIDENCE_BYTES_MAX: usize = 32 << 10;

/// Cuts what is too long; what is left shows that it was cut.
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

/// What an event takes, without what is the same for all.
fn bytes(event: &AuditEvent) -> usize {
    let evidence = event.evidence.iter();
    let evidence: usize = evidence.map(|(name, value)| name.len() + value.len()).sum();
    event.kind.len() + event.subject.len() + event.message.len() + evidence
}
