//! Records the responses that clients of the sharded keyspace got, and derives which rows must or may exist.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::chaos::Set;

/// How many violations are listed individually.
const SHOWN: usize = 5;

/// The stored rows, by replica set and id.
pub type Rows = BTreeSet<(Set, u64)>;

/// How a write ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Acknowledged,
    /// The write certainly did not commit.
    Refused,
    /// The write committed on only some of its replica sets (error 9014).
    PartlyCommitted,
    /// The write may or may not have committed: error 9001, a broken connection or a timeout.
    Unknown,
}

/// A write that inserts one row on each of `sets`, all with the same id.
#[derive(Clone, Debug)]
pub struct Write {
    pub id: u64,
    pub sets: &'static [Set],
    pub answer: Answer,
    pub ended: Instant,
}

/// Describes each contradiction between the stored rows and the clients' responses in one sentence.
pub fn violations(writes: &[Write], rows: &Rows) -> Vec<String> {
    let mut unexplained = rows.clone();
    let mut wrong = Vec::new();
    for write in writes {
        let (id, sets, answer) = (write.id, write.sets, write.answer);
        let mut found = sets.to_vec();
        found.retain(|set| unexplained.remove(&(*set, id)));
        let is_allowed = match answer {
            Answer::Acknowledged => found.len() == sets.len(),
            Answer::Refused => found.is_empty(),
            // At least one row must exist. Both may, if the failed COMMIT took effect and its response was lost.
            Answer::PartlyCommitted => !found.is_empty(),
            Answer::Unknown => true,
        };
        if !is_allowed {
            wrong.push(format!(
                "write {id} to {sets:?} ended as {answer:?} and is stored on {found:?}"
            ));
        }
    }
    for (set, id) in unexplained {
        wrong.push(format!("no client wrote row {id} on {set:?}"));
    }
    if wrong.len() > SHOWN {
        let more = wrong.len() - SHOWN;
        wrong.truncate(SHOWN);
        wrong.push(format!("{more} more sharded writes are wrong"));
    }
    wrong
}

/// The longest time between two acknowledged single-shard writes to a replica set.
pub fn longest_gap(writes: &[Write], set: Set) -> Duration {
    let ends: Vec<Instant> = writes
        .iter()
        .filter(|it| it.sets == [set] && it.answer == Answer::Acknowledged)
        .map(|it| it.ended)
        .collect();
    let gaps = ends.windows(2).map(|two| two[1].duration_since(two[0]));
    gaps.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: &[Set] = &[Set::Main, Set::Second];

    #[test]
    fn a_half_committed_write_is_allowed_only_after_error_9014_or_an_unknown_outcome() {
        // For each outcome: whether it is valid to find none, one or both of the write's two rows.
        for (answer, allowed) in [
            (Answer::Acknowledged, [false, false, true]),
            (Answer::Refused, [true, false, false]),
            (Answer::PartlyCommitted, [false, true, true]),
            (Answer::Unknown, [true, true, true]),
        ] {
            let writes = [Write {
                id: 1,
                sets: BOTH,
                answer,
                ended: Instant::now(),
            }];
            for (count, is_allowed) in allowed.into_iter().enumerate() {
                let rows: Rows = BOTH[..count].iter().map(|set| (*set, 1)).collect();
                let wrong = violations(&writes, &rows);
                assert_eq!(wrong.is_empty(), is_allowed, "{answer:?}, {count} rows");
            }
        }
    }

    #[test]
    fn a_row_that_no_client_wrote_is_a_violation() {
        assert_eq!(violations(&[], &Rows::from([(Set::Main, 1)])).len(), 1);
    }
}
