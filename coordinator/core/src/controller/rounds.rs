//! Chooses the replica sets that a tick examines: those that may change through time alone, and a
//! rotating slice of the others.
//!
//! Reports and commits are handled when they arrive; ticks exist to detect silence and timeouts.

use std::{collections::BTreeSet, ops::Bound};

use vt_proto::ids::ReplicaSetName;

/// The most watched replica sets that one tick checks. More occur only in a mass failure, and are then checked in turn
/// over several ticks.
pub const WATCHED_PER_TICK_MAX: usize = 96;
/// Every replica set, watched or not, is checked within this many ticks, unless that needs more than [`SLICE_MAX`] in each.
pub const ROUND_TICKS: usize = 20;
/// The minimum number of replica sets that each tick checks in rotation.
pub const SLICE_MIN: usize = 32;
/// Checking a replica set takes about 50 µs. Each of its reports has it checked too.
pub const SLICE_MAX: usize = 48;
/// The most failovers that begin in one tick, so that the log and the routers keep up when a large cell is lost.
pub const FAILOVERS_PER_TICK_MAX: usize = 24;

/// Tracks which replica sets the next tick checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rounds {
    watched: BTreeSet<ReplicaSetName>,
    /// Where the previous tick stopped in `watched`, the replica sets that need frequent checks.
    watched_up_to: Option<ReplicaSetName>,
    all_up_to: Option<ReplicaSetName>,
    /// How many failovers have begun since the last tick.
    failovers: usize,
}

impl Rounds {
    /// Sets whether this replica set is checked at every tick, or only in the slower rotation.
    pub fn watch(&mut self, set: &ReplicaSetName, is_watched: bool) {
        if !is_watched {
            self.watched.remove(set);
        } else if !self.watched.contains(set) {
            self.watched.insert(set.clone());
        }
    }

    /// Counts a failover, unless it must wait for a later tick.
    pub fn admit_failover(&mut self) -> bool {
        self.failovers += 1;
        self.failovers <= FAILOVERS_PER_TICK_MAX
    }

    /// The watched replica sets, for which the passing of time alone may trigger a decision.
    pub fn watched(&self) -> impl Iterator<Item = &ReplicaSetName> {
        self.watched.iter()
    }

    /// The replica sets that this tick checks. `all` lists all `count` replica sets in order, from a given name on.
    pub fn turn<'a, I>(
        &mut self,
        count: usize,
        all: impl Fn(Bound<&ReplicaSetName>) -> I,
    ) -> BTreeSet<ReplicaSetName>
    where
        I: Iterator<Item = &'a ReplicaSetName>,
    {
        let watched = |from: Bound<&ReplicaSetName>| {
            self.watched
                .range::<ReplicaSetName, _>((from, Bound::Unbounded))
        };
        let mut turn = BTreeSet::new();
        self.failovers = 0;
        let up_to = next(
            &mut turn,
            &self.watched_up_to,
            WATCHED_PER_TICK_MAX,
            watched,
        );
        self.watched_up_to = up_to;
        let slice = count.div_ceil(ROUND_TICKS).clamp(SLICE_MIN, SLICE_MAX);
        self.all_up_to = next(&mut turn, &self.all_up_to, slice, all);
        turn
    }
}

/// Adds the `count` names after `up_to` to `turn`, wrapping around at the end. Returns the last one added.
fn next<'a, I>(
    turn: &mut BTreeSet<ReplicaSetName>,
    up_to: &Option<ReplicaSetName>,
    count: usize,
    names: impl Fn(Bound<&ReplicaSetName>) -> I,
) -> Option<ReplicaSetName>
where
    I: Iterator<Item = &'a ReplicaSetName>,
{
    let after = up_to.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
    let before = |name: &&ReplicaSetName| up_to.as_ref().is_some_and(|up_to| *name <= up_to);
    let round = names(after).chain(names(Bound::Unbounded).take_while(before));
    let mut last = None;
    for name in round.take(count) {
        turn.insert(name.clone());
        last = Some(name);
    }
    last.cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> ReplicaSetName {
        format!("rs-{number:04}").parse().unwrap()
    }

    fn turn(rounds: &mut Rounds, all: &BTreeSet<ReplicaSetName>) -> BTreeSet<ReplicaSetName> {
        rounds.turn(all.len(), |from| {
            all.range::<ReplicaSetName, _>((from, Bound::Unbounded))
        })
    }

    #[test]
    fn replica_sets_are_checked_every_tick_if_few_and_spread_over_several_ticks_if_many() {
        for (count, ticks) in [
            (0, 1),
            (1, 1),
            (SLICE_MIN, 1),
            (100, 4),
            (900, ROUND_TICKS),
            (3_000, 63),
        ] {
            let all: BTreeSet<_> = (0..count).map(name).collect();
            let mut rounds = Rounds::default();
            for _ in 0..3 {
                let mut seen = BTreeSet::new();
                for _ in 0..ticks {
                    let turn = turn(&mut rounds, &all);
                    assert!(turn.len() <= SLICE_MAX);
                    seen.extend(turn);
                }
                assert_eq!(seen, all, "{count} sets");
            }
        }
    }

    #[test]
    fn prioritised_replica_sets_are_checked_at_once_or_within_a_few_ticks_if_there_are_many() {
        for (watched, ticks) in [(1, 1), (WATCHED_PER_TICK_MAX, 1), (3_000, 32)] {
            let all: BTreeSet<_> = (0..5_000).map(name).collect();
            let mut rounds = Rounds::default();
            for number in 0..watched {
                rounds.watch(&name(number), true);
            }
            let mut seen = BTreeSet::new();
            for _ in 0..ticks {
                let turn = turn(&mut rounds, &all);
                assert!(turn.len() <= WATCHED_PER_TICK_MAX + SLICE_MAX);
                seen.extend(turn);
            }
            assert!(
                rounds.watched().all(|name| seen.contains(name)),
                "{watched}"
            );
            rounds.watch(&name(0), false);
            assert_eq!(rounds.watched().count(), watched - 1);
        }
    }
}
