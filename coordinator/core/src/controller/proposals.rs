//! The leader's own proposals whose outcome is not known yet. There is at most one for each record.

use std::collections::BTreeMap;

use crate::{event::Now, log::command::RecordKey, timing::PROPOSAL_PATIENCE_MS};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposals {
    /// When each was made.
    by_record: BTreeMap<RecordKey, u64>,
    /// Thousands are open while a large cluster registers, so a commit must not search them.
    by_request: BTreeMap<String, RecordKey>,
}

impl Proposals {
    pub fn is_open(&self, key: &RecordKey) -> bool {
        self.by_record.contains_key(key)
    }

    pub fn open(&mut self, key: RecordKey, request_id: String, now: Now) {
        self.by_record.insert(key.clone(), now.monotonic_ms);
        self.by_request.insert(request_id, key);
    }

    /// Returns the record for which the request was made, if it was open.
    pub fn finish(&mut self, request_id: &str) -> Option<RecordKey> {
        let key = self.by_request.remove(request_id)?;
        self.by_record.remove(&key);
        Some(key)
    }

    /// Forgets the proposals that may have been lost, so that they can be made again.
    pub fn expire(&mut self, now: Now) {
        let before = self.by_record.len();
        self.by_record.retain(|_, since_ms| {
            now.monotonic_ms.saturating_sub(*since_ms) < PROPOSAL_PATIENCE_MS
        });
        if self.by_record.len() < before {
            self.by_request
                .retain(|_, key| self.by_record.contains_key(key));
        }
    }
}
