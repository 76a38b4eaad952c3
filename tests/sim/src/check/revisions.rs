//! Checks revisions without searching for an order: they are positions in one log, so they must agree with real time.
//! It examines complete histories, over all records at once.

use std::collections::BTreeMap;

use super::Violation;

/// The times of a call and its response, and the log index at which it was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedAnswer {
    pub called: u64,
    pub answered: u64,
    /// The revision of a write, the applied index of a linearizable read.
    pub index: u64,
    pub is_write: bool,
}

/// Checks that each write has a unique revision, and that a call made after a response is not earlier in the log.
pub fn check(all: &[TimedAnswer]) -> Result<(), Violation> {
    let mut by_revision = BTreeMap::new();
    for seen in all.iter().filter(|seen| seen.is_write) {
        if let Some(other) = by_revision.insert(seen.index, seen) {
            return Err(format!(
                "revision {} was given to two writes, asked at {} and at {}",
                seen.index, other.called, seen.called
            ));
        }
    }
    let mut answers: Vec<&TimedAnswer> = all.iter().collect();
    answers.sort_by_key(|seen| seen.answered);
    let mut calls: Vec<&TimedAnswer> = all.iter().collect();
    calls.sort_by_key(|seen| seen.called);
    let mut answered = answers.into_iter().peekable();
    let mut highest: Option<&TimedAnswer> = None;
    for seen in calls {
        while let Some(earlier) = answered.next_if(|earlier| earlier.answered < seen.called) {
            if highest.is_none_or(|highest| earlier.index > highest.index) {
                highest = Some(earlier);
            }
        }
        let Some(before) = highest else { continue };
        let too_low = seen.index < before.index || (seen.is_write && seen.index == before.index);
        if too_low {
            return Err(format!(
                "a {} asked at {} stands at {} in the log; one at {} had been answered at {} already",
                if seen.is_write { "write" } else { "read" },
                seen.called,
                seen.index,
                before.index,
                before.answered
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_indexes_must_agree_with_real_time_order() {
        let write = |called, answered, index| TimedAnswer {
            called,
            answered,
            index,
            is_write: true,
        };
        let read = |called, answered, index| TimedAnswer {
            called,
            answered,
            index,
            is_write: false,
        };
        for (what, history, right) in [
            (
                "in order",
                vec![write(0, 1, 3), read(2, 3, 3), write(4, 5, 4)],
                true,
            ),
            (
                "at once, in any order",
                vec![write(0, 9, 4), write(1, 8, 3), read(2, 7, 2)],
                true,
            ),
            (
                "one revision twice",
                vec![write(0, 9, 3), write(1, 8, 3)],
                false,
            ),
            (
                "a read goes back",
                vec![read(0, 1, 5), read(2, 3, 4)],
                false,
            ),
            (
                "a read misses a write",
                vec![write(0, 1, 5), read(2, 3, 4)],
                false,
            ),
            (
                "a write at a place that was read",
                vec![read(0, 1, 5), write(2, 3, 5)],
                false,
            ),
            (
                "a write goes back",
                vec![write(0, 1, 5), write(2, 3, 4)],
                false,
            ),
        ] {
            assert_eq!(check(&history).is_ok(), right, "{what}");
        }
    }
}
