//! Invariant 4: all coordinators at the same log index hold the same state, including one that restarted from a
//! snapshot.

use std::collections::BTreeMap;

use super::Violation;

/// The hash of the state at each log index, and the member that reached it first.
#[derive(Debug, Default)]
pub struct SameState {
    hashes: BTreeMap<u64, (u64, usize)>,
}

impl SameState {
    /// Checks a member's state hash after it has applied the entry at `index`.
    pub fn applied(&mut self, member: usize, index: u64, hash: u64) -> Result<(), Violation> {
        let (known, first) = *self.hashes.entry(index).or_insert((hash, member));
        if known != hash {
            return Err(format!(
                "coordinators {first} and {member} differ at log index {index}"
            ));
        }
        Ok(())
    }
}
