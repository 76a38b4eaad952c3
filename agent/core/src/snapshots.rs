//! Decides whether the snapshots of several replica sets show whole transactions, and what a reader does if they do not.
//! docs/internals/snapshots.md gives the reasons.

use std::collections::BTreeMap;
use std::time::Duration;

use vt_proto::ids::ReplicaSetName;

/// The pauses before a reader opens its snapshots again. Together they last about as long as one commit.
const PAUSES_MS: [u64; 4] = [1, 1, 2, 4];
/// The pause between later attempts on replicas.
const REPLICA_PAUSE_MS: u64 = 8;
/// The transactions of one kind that must have done with their first snapshots before the next does not open the others.
const TRUSTED_AFTER: u32 = 100;
const TRUSTED_AFTER_MAX: u32 = 100_000;

/// Two replica sets, in the order of their names.
pub type Pair = (ReplicaSetName, ReplicaSetName);

/// The XOR of the marks of all atomic commits in each snapshot, by its replica set and the other one that they wrote to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sums(BTreeMap<(ReplicaSetName, ReplicaSetName), u64>);

impl Sums {
    pub fn add(&mut self, own: &ReplicaSetName, peer: ReplicaSetName, mark: u64) {
        *self.0.entry((own.clone(), peer)).or_default() ^= mark;
    }

    /// The pairs among these replica sets whose snapshots have different commits, each with the marks that only one has.
    pub fn differences(&self, is_read: impl Fn(&ReplicaSetName) -> bool) -> BTreeMap<Pair, u64> {
        let mut all = BTreeMap::<Pair, u64>::new();
        for ((own, peer), sum) in self
            .0
            .iter()
            .filter(|it| is_read(&it.0.0) && is_read(&it.0.1))
        {
            *all.entry((own.min(peer).clone(), own.max(peer).clone()))
                .or_default() ^= sum;
        }
        all.retain(|_, it| *it != 0);
        all
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Servers {
    Primaries,
    /// Nothing can hold them still. The reader may wait this much longer for them to agree.
    Replicas {
        patience: Duration,
        may_leave: bool,
    },
}

/// What a reader knows after it has opened snapshots, or before it first does.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// How often it has found its snapshots to differ.
    pub differed: usize,
    /// The transaction has already read one of the snapshots.
    pub joins_late: bool,
    /// The others can be opened again, because their transactions have locked nothing.
    pub can_reopen: bool,
    pub servers: Servers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Opens the snapshots after this pause, and checks them.
    Open(Duration),
    /// Stops atomic commits meanwhile.
    Gate,
    /// Begins again at the primaries.
    Primaries,
    /// The past of a replica set cannot be had.
    Conflict,
    /// The replicas have not agreed in time.
    GiveUp,
}

impl Reader {
    /// Whether the notes are worth a round trip if the next snapshots differ. A commit that was not excused is mostly followed
    /// by others like it, and then a quick attempt is likelier to end the wait.
    pub fn reads_notes(self) -> bool {
        self.differed == 0 || self.joins_late || self.differed == PAUSES_MS.len()
    }

    pub fn next(self) -> Step {
        let pause = self
            .differed
            .checked_sub(1)
            .map_or(Some(0), |it| PAUSES_MS.get(it).copied());
        let open = |ms| Step::Open(Duration::from_millis(ms));
        match (self.servers, pause) {
            (Servers::Primaries, _)
                if self.differed == 0 && !self.can_reopen && !self.joins_late =>
            {
                Step::Gate
            }
            _ if self.differed == 0 => open(0),
            // A new snapshot may only lack a branch that was about to commit.
            (_, Some(ms)) if self.joins_late && self.can_reopen && self.differed < 3 => open(ms),
            _ if self.joins_late || !self.can_reopen => Step::Conflict,
            (Servers::Primaries, pause) => pause.map_or(Step::Gate, open),
            (Servers::Replicas { patience, .. }, _) if !patience.is_zero() => {
                open(pause.unwrap_or(REPLICA_PAUSE_MS))
            }
            (
                Servers::Replicas {
                    may_leave: true, ..
                },
                _,
            ) => Step::Primaries,
            (Servers::Replicas { .. }, _) => Step::GiveUp,
        }
    }
}

/// Whether the transactions or statements of one kind have lately done with the replica sets of their first read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trust {
    /// How many more must do so before the next is trusted to.
    missing: u32,
    needed: u32,
}

impl Trust {
    /// A conflict costs a statement only a repetition, which its client does not notice. So it is trusted at once.
    pub fn new(is_transaction: bool) -> Self {
        Self {
            missing: if is_transaction { TRUSTED_AFTER } else { 0 },
            needed: TRUSTED_AFTER,
        }
    }

    pub fn is_given(self) -> bool {
        self.missing == 0
    }

    /// One of them has ended. `has_spread`: a later read needed a further replica set.
    pub fn note(&mut self, has_spread: bool) {
        if has_spread && self.is_given() {
            self.needed = TRUSTED_AFTER_MAX.min(self.needed * 10);
        }
        self.missing = if has_spread {
            self.needed
        } else {
            self.missing.saturating_sub(1)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_that_one_of_two_read_snapshots_lacks_is_a_difference() {
        let [a, b, c] = ["a", "b", "c"].map(|it| it.parse::<ReplicaSetName>().unwrap());
        let mut sums = Sums::default();
        for (own, peer, mark) in [(&a, &b, 1), (&b, &a, 1), (&a, &c, 2), (&b, &a, 4)] {
            sums.add(own, peer.clone(), mark);
        }
        assert_eq!(
            sums.differences(|it| *it != c),
            [((a.clone(), b.clone()), 4)].into()
        );
        assert_eq!(sums.differences(|it| *it != a), [].into());
        assert_eq!(sums.differences(|_| true).len(), 2);
    }

    #[test]
    fn a_reader_tries_again_while_it_can_and_then_takes_what_its_servers_offer() {
        let replicas = |ms, may_leave| Servers::Replicas {
            patience: Duration::from_millis(ms),
            may_leave,
        };
        let open = |ms| Step::Open(Duration::from_millis(ms));
        for (differed, joins_late, can_reopen, servers, step) in [
            (0, false, true, Servers::Primaries, open(0)),
            (4, false, true, Servers::Primaries, open(4)),
            (5, false, true, Servers::Primaries, Step::Gate),
            (0, false, false, Servers::Primaries, Step::Gate),
            (0, true, false, Servers::Primaries, open(0)),
            (1, true, false, Servers::Primaries, Step::Conflict),
            (1, true, true, Servers::Primaries, open(1)),
            (3, true, true, replicas(9, true), Step::Conflict),
            (9, false, true, replicas(9, true), open(8)),
            (1, false, true, replicas(0, true), Step::Primaries),
            (1, false, true, replicas(0, false), Step::GiveUp),
        ] {
            let reader = Reader {
                differed,
                joins_late,
                can_reopen,
                servers,
            };
            assert_eq!(reader.next(), step, "{reader:?}");
        }
    }

    #[test]
    fn trust_takes_ten_times_as_long_each_time_that_it_was_wrong() {
        let mut trust = Trust::new(true);
        for needed in [100, 1_000, 10_000, 100_000, 100_000] {
            trust.note(true);
            let mut count = 0;
            while !trust.is_given() {
                trust.note(false);
                count += 1;
            }
            assert_eq!(count, needed);
        }
        assert!(Trust::new(false).is_given());
    }
}
