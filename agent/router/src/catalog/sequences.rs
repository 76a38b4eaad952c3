//! A router thread's cache for each sequence: the ids that it has reserved but not used yet, and the ids that the
//! sequence is known to have passed.
//!
//! Both are valid only for a short *lease*. Code that raises or resets a sequence waits that long, after which all
//! routers have seen the change.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use vt_planner::sharding::Sequence;
use vt_proto::epoch::Revision;
use vt_proto::routing::RoutingSnapshot;

/// Below this many statements per second a thread reserves no ids ahead, so ids rise across routers, without gaps.
const CALM_RATE: u64 = 200;
const RATE_TIME: Duration = Duration::from_secs(1);
/// The most ids that a thread reserves in advance for an AUTO_INCREMENT column that has no sequence table.
const AHEAD_MAX: u64 = 10_000;

pub const LEASE: Duration = Duration::from_millis(50);
/// How long after the end of their lease ids may be stored without a search for them in the other shards.
pub const TIME_TO_STORE: Duration = Duration::from_millis(50);

/// The lease of `count` ids for one large INSERT, for which that search would take longer than the INSERT itself.
pub fn lease_of_many(count: u64) -> Duration {
    const MANY: u64 = 100;
    const MICROS_EACH: u64 = 200;
    let micros = count.saturating_sub(MANY).saturating_mul(MICROS_EACH);
    Duration::from_micros(micros).min(Duration::from_secs(2))
}

#[derive(Default)]
pub struct Counters {
    all: RefCell<BTreeMap<Sequence, Rc<Counter>>>,
    /// For each keyspace, the schema of the counters that this thread has used.
    homes: RefCell<BTreeMap<String, String>>,
}

#[derive(Default)]
pub struct Counter {
    /// Only one session at a time queries the server. It also reserves ids for the sessions waiting on this lock.
    pub turn: Mutex<()>,
    /// The number of ids that the waiting sessions need.
    waiting: Cell<u64>,
    block: RefCell<Option<Block>>,
    /// The sequence is known to generate no id below this value. Valid until the given time.
    past: Cell<Option<(u64, Instant)>>,
    /// Each generated id below this one is stored, or will be searched for.
    settled: Cell<u64>,
    /// Ids that were never generated, because this thread has raised the sequence over them.
    skipped: Cell<(u64, u64)>,
    rate: Cell<Option<Rate>>,
    /// The `cache` column of an explicit sequence's table.
    pub cache: Cell<Option<u64>>,
    /// The routing revision and history at which the counter was last checked against the ids in the table.
    pub checked: Cell<Option<(Revision, History)>>,
}

pub struct Block {
    pub numbers: Range<u64>,
    /// These reserved ids may be given only to statements that asked for ids by this time.
    pub until: Instant,
    /// The failovers and restores of the sequence's replica set, as counted just before the ids were reserved.
    pub history: History,
}

/// The number of statements in the current second and in the previous one.
#[derive(Clone, Copy)]
struct Rate {
    since: Instant,
    current: u64,
    previous: u64,
}

/// A guard that adds a session's ids to the counter's `waiting` total until it is dropped.
pub struct Waiting<'a>(&'a Counter, u64);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.update(|it| it.wrapping_sub(self.1));
    }
}

impl Counters {
    pub fn of(&self, sequence: &Sequence) -> Rc<Counter> {
        Rc::clone(self.all.borrow_mut().entry(sequence.clone()).or_default())
    }

    /// Drops a keyspace's cached id counters if a workflow has moved the counter table, as the new table lacks this
    /// thread's reservations. They are replaced, not cleared, because a response from the old table may still arrive.
    pub fn follow_home(&self, keyspace: &str, schema: &str) {
        let mut homes = self.homes.borrow_mut();
        let before = homes.insert(keyspace.to_owned(), schema.to_owned());
        if before.is_some_and(|it| it != schema) {
            let mut all = self.all.borrow_mut();
            all.retain(|sequence, _| sequence.keyspace != keyspace);
        }
    }

    /// Whether the sequence is known to be past `id`. If so, also counts the statement in the statements per second.
    pub fn is_past(&self, sequence: &Sequence, id: u64) -> bool {
        let (all, now) = (self.all.borrow(), Instant::now());
        let counter = all.get(sequence).filter(|it| it.is_past(id, now));
        counter.inspect(|it| it.count_statement(now)).is_some()
    }
}

impl Counter {
    pub fn count_statement(&self, now: Instant) {
        let (since, current, previous) = match self.rate.get() {
            Some(rate) if now - rate.since < RATE_TIME => (rate.since, rate.current, rate.previous),
            Some(rate) if now - rate.since < 2 * RATE_TIME => (now, 0, rate.current),
            _ => (now, 0, 0),
        };
        self.rate.set(Some(Rate {
            since,
            current: current + 1,
            previous,
        }));
    }

    pub fn wait_for(&self, count: u64) -> Waiting<'_> {
        self.waiting.update(|it| it.wrapping_add(count));
        Waiting(self, count)
    }

    pub fn waiting(&self) -> u64 {
        self.waiting.get()
    }

    /// How many ids to reserve in advance, if each statement needs `count`. Few should be left when they expire.
    pub fn ahead(&self, count: u64) -> u64 {
        let rate = self.rate.get().map_or(0, |it| it.current.max(it.previous));
        if rate <= CALM_RATE {
            return 0;
        }
        let in_half_a_lease = rate * LEASE.as_millis() as u64 / 2_000;
        let most = self.cache.get().map(|it| it.saturating_sub(count));
        in_half_a_lease
            .saturating_mul(count)
            .min(most.unwrap_or(AHEAD_MAX))
    }

    /// Takes `count` reserved ids for a statement that asked at `asked`. Returns the first, if there are enough, and the
    /// end of their lease.
    pub fn give(&self, count: u64, asked: Instant, history: History) -> Option<(u64, Instant)> {
        let mut block = self.block.borrow_mut();
        let block = block
            .as_mut()
            .filter(|it| asked <= it.until && it.history == history)?;
        let first = block.numbers.start;
        block.numbers.start = first
            .checked_add(count)
            .filter(|it| *it <= block.numbers.end)?;
        Some((first, block.until))
    }

    pub fn keep(&self, block: Block) {
        self.block.replace(Some(block));
    }

    pub fn is_past(&self, id: u64, now: Instant) -> bool {
        self.past
            .get()
            .is_some_and(|(next, until)| id < next && now <= until)
    }

    /// Records that the sequence was raised from `before` to at least `next`, and drops the thread's reserved ids, which
    /// may be lower.
    pub fn note_raised(&self, before: u64, next: u64, until: Instant) {
        self.note_seen(before);
        if before < next {
            let (first, end) = self.skipped.get();
            self.skipped
                .set((if end == before { first } else { before }, next));
        }
        self.past.set(Some((next.max(before), until)));
        self.block.take();
    }

    /// Forgets what is known if `next`, which the sequence has now, shows that another router has reset it.
    pub fn note_seen(&self, next: u64) {
        if next < self.settled.get().max(self.skipped.get().1) {
            self.forget();
        }
    }

    /// Whether an INSERT that is running may yet store one of these ids, without a search for it.
    pub fn may_be_unstored(&self, ids: &RangeInclusive<u64>) -> bool {
        let (first, end) = self.skipped.get();
        let unsettled = self.settled.get().max(*ids.start());
        unsettled <= *ids.end() && !(first <= unsettled && *ids.end() < end)
    }

    /// The id that the sequence had reached when it was last raised.
    pub fn passed(&self) -> u64 {
        self.past.get().map_or(0, |it| it.0)
    }

    pub fn note_settled(&self, next: u64) {
        self.settled.set(next);
    }

    pub fn forget(&self) {
        self.past.take();
        self.block.take();
        self.settled.take();
        self.skipped.take();
    }
}

/// Detects whether a sequence's table may have lost writes between two routing snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct History {
    /// Changes with each new primary of the sequence's replica set.
    pub epochs: u64,
    /// Zero until the sequence's replica set, or an earlier one, is restored. After that, a restore of any replica set changes it.
    pub restores: u64,
}

impl History {
    pub fn of(snapshot: &RoutingSnapshot, keyspace: &str) -> Self {
        let route = snapshot.keyspace(keyspace);
        let mut history = Self::default();
        // The sequence may have moved away from a restored replica set before any router checked it. A deleted one may
        // have been restored too.
        let left = route.into_iter().flat_map(|it| &it.handovers);
        for set in left.map(|it| snapshot.replica_set(&it.from)) {
            history.restores += set.map_or(1, |it| it.lineage);
        }
        for shard in route.into_iter().flat_map(|it| &it.shards) {
            if let Some(set) = snapshot.replica_set(&shard.replica_set) {
                history.epochs += set.epoch.0;
                history.restores += set.lineage;
            }
        }
        if history.restores > 0 {
            let lineages = snapshot.replica_sets.iter().map(|it| it.lineage);
            history.restores = 1 + lineages.sum::<u64>();
        }
        history
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vt_proto::routing::{Handover, KeyspaceRoute};

    use super::*;

    #[test]
    fn reserved_ids_are_given_out_only_within_their_lease_and_epoch() {
        let (counter, until, history) = (Counter::default(), Instant::now(), History::default());
        counter.keep(Block {
            numbers: 10..15,
            until,
            history,
        });
        assert_eq!(
            counter.give(1, until + Duration::from_micros(1), history),
            None
        );
        assert_eq!(
            counter.give(
                1,
                until,
                History {
                    epochs: 1,
                    restores: 0
                }
            ),
            None
        );
        assert_eq!(
            [3, 3, 2, 1].map(|it| counter.give(it, until, history).map(|it| it.0)),
            [Some(10), None, Some(13), None]
        );
    }

    #[test]
    fn a_sequence_counts_as_restored_after_it_has_left_a_restored_replica_set() {
        let mut snapshot = crate::topology::tests::snapshot(1, 1);
        Arc::make_mut(&mut snapshot.replica_sets[0]).lineage = 4;
        let mut route = KeyspaceRoute {
            name: "shop".parse().unwrap(),
            shards: Vec::new(),
            vschema: None,
            routing_rules: None,
            workflows: Vec::new(),
            handovers: Vec::new(),
            layouts: Vec::new(),
            last_switch: None,
            online_ddl: false,
            is_changing_columns: false,
            transaction_mode: None,
        };
        snapshot.keyspaces = vec![Arc::new(route.clone())];
        assert_eq!(History::of(&snapshot, "shop").restores, 0);
        route.handovers.push(Handover {
            number: 1,
            from: snapshot.replica_sets[0].name.clone(),
            to: "rs1".parse().unwrap(),
            schemas: vec!["shop".to_owned()],
            closed_at: Default::default(),
            opened_at: Default::default(),
            are_first: true,
            are_last: true,
            is_clone: false,
            time_ms: 0,
        });
        snapshot.keyspaces = vec![Arc::new(route)];
        assert_eq!(History::of(&snapshot, "shop").restores, 5);
        snapshot.replica_sets.clear();
        assert_eq!(History::of(&snapshot, "shop").restores, 1);
    }

    #[test]
    fn an_id_may_be_unstored_unless_it_is_settled_or_was_skipped() {
        let (counter, now) = (Counter::default(), Instant::now());
        let doubtful = |ids: [RangeInclusive<u64>; 4]| ids.map(|it| counter.may_be_unstored(&it));
        counter.note_settled(10);
        counter.note_raised(20, 30, now);
        counter.note_raised(30, 40, now);
        let ids = [1..=9, 9..=10, 20..=39, 19..=20];
        assert_eq!(doubtful(ids.clone()), [false, true, false, true]);
        counter.note_raised(1, 2, now);
        assert_eq!(doubtful(ids), [true; 4], "after a reset");
    }

    #[test]
    fn only_a_busy_thread_reserves_ids_in_advance() {
        let (counter, now) = (Counter::default(), Instant::now());
        let ahead_after = |statements: u64, seconds: u64| {
            (0..statements)
                .for_each(|_| counter.count_statement(now + Duration::from_secs(seconds)));
            counter.ahead(2)
        };
        assert_eq!(
            [
                ahead_after(CALM_RATE, 0),
                ahead_after(800, 0),
                ahead_after(1, 1),
                ahead_after(1, 5)
            ],
            [0, 50, 50, 0]
        );
    }
}
