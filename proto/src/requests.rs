//! What the coordinator and the agent share to exchange requests: the table that matches answers to their callers.

use std::collections::VecDeque;

/// The callers that wait for an answer on one stream. Each has its own timeout. When the table is full the oldest is
/// dropped, so that a peer that never answers does not block new requests.
#[derive(Debug)]
pub struct WaitingCallers<C> {
    capacity: usize,
    has_left: fn(&C) -> bool,
    newest_id: u64,
    /// The waiting callers with their request ids, oldest first.
    callers: VecDeque<(u64, C)>,
}

impl<C> WaitingCallers<C> {
    /// `has_left` tells whether a caller has stopped waiting.
    pub fn new(capacity: usize, has_left: fn(&C) -> bool) -> Self {
        Self {
            capacity,
            has_left,
            newest_id: 0,
            callers: VecDeque::new(),
        }
    }

    /// Returns the id for the caller's request.
    pub fn add(&mut self, caller: C) -> u64 {
        self.newest_id += 1;
        self.callers.retain(|(_, it)| !(self.has_left)(it));
        if self.callers.len() >= self.capacity {
            self.callers.pop_front();
        }
        self.callers.push_back((self.newest_id, caller));
        self.newest_id
    }

    /// Removes the caller that waits for the answer with this id.
    pub fn take(&mut self, id: u64) -> Option<C> {
        let index = self.callers.iter().position(|it| it.0 == id)?;
        self.callers.remove(index).map(|it| it.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_waiting_caller_is_answered_once_and_the_oldest_is_dropped_at_the_limit() {
        let mut waiting = WaitingCallers::new(2, |name: &&str| *name == "left");
        let (first, second) = (waiting.add("first"), waiting.add("second"));
        assert_eq!(waiting.take(second), Some("second"));
        assert_eq!(waiting.take(second), None);
        let (left, fourth) = (waiting.add("left"), waiting.add("fourth"));
        assert_eq!(waiting.take(left), None);
        assert_eq!(waiting.take(first), Some("first"), "`left` made room");
        let (fifth, _) = (waiting.add("fifth"), waiting.add("sixth"));
        assert_eq!(waiting.take(fourth), None);
        assert_eq!(waiting.take(fifth), Some("fifth"));
    }
}
