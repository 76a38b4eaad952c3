//! The sequential model of the records: the effect and the result of one operation. It has no notion of time.

use std::collections::BTreeMap;

use super::history::{Answer, Call, Change, Operation};

/// A placeholder for any value that no client ever read: the search treats all such values as equal.
const NEVER_READ: &str = "something that nobody read";

/// The state of one record. Revisions only grow: any later revision is greater than `floor`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Record<'a> {
    Absent {
        floor: u64,
    },
    At {
        revision: u64,
        value: &'a str,
    },
    /// The record was written by a write that got no response. Its revision is unknown until it is observed.
    After {
        floor: u64,
        value: &'a str,
    },
}

impl<'a> Record<'a> {
    fn floor(&self) -> u64 {
        match self {
            Record::Absent { floor } | Record::After { floor, .. } => *floor,
            Record::At { revision, .. } => *revision,
        }
    }

    /// The record's state, given that its revision is `found` (zero: absent). `None` if that is impossible.
    fn seen_at(&self, found: u64) -> Option<Self> {
        match self {
            Record::Absent { .. } => (found == 0).then(|| self.clone()),
            Record::At { revision, .. } => (found == *revision).then(|| self.clone()),
            Record::After { floor, value } => (found > *floor).then_some(Record::At {
                revision: found,
                value,
            }),
        }
    }

    /// The record's state, given that a read returned `found`. `None` if that is impossible.
    fn read(&self, found: Option<&(u64, String)>) -> Option<Self> {
        let Some((revision, found)) = found else {
            return self.seen_at(0);
        };
        let seen = self.seen_at(*revision)?;
        match &seen {
            Record::At { value, .. } if value == found => Some(seen),
            _ => None,
        }
    }

    /// The record's state after a change at revision `at`, which may be unknown.
    fn changed(&self, value: Option<&'a str>, at: Option<u64>) -> Option<Self> {
        let floor = self.floor();
        match (value, at) {
            (_, Some(revision)) if revision <= floor => None,
            (Some(value), Some(revision)) => Some(Record::At { revision, value }),
            (Some(value), None) => Some(Record::After { floor, value }),
            (None, Some(floor)) => Some(Record::Absent { floor }),
            (None, None) => Some(Record::Absent { floor: floor + 1 }),
        }
    }
}

/// All records of a partition, indexed like its list of record names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State<'a>(Vec<Record<'a>>);

impl State<'_> {
    /// The initial state, in which all `records` records are absent.
    pub(super) fn without(records: usize) -> Self {
        Self(vec![Record::Absent { floor: 0 }; records])
    }

    /// Formats the state for a failure report.
    pub(super) fn tell(&self, names: &[&str]) -> String {
        let records = names
            .iter()
            .zip(&self.0)
            .map(|(name, record)| match record {
                Record::Absent { .. } => format!("{name} absent"),
                Record::At { revision, value } => format!("{name} = {value} at {revision}"),
                Record::After { floor, value } => format!("{name} = {value} after {floor}"),
            });
        records.collect::<Vec<_>>().join(", ")
    }
}

/// An operation, with the data that the search needs to order it.
#[derive(Clone, Debug)]
pub(super) struct PlacedOperation<'a> {
    pub(super) operation: &'a Operation,
    /// The indexes of the records that the operation accesses, in the order of its call.
    places: Vec<usize>,
    /// Whether the operation has a response. If not, it is a write that may have taken effect.
    answered: bool,
    /// The revision at which an unanswered write took effect, known if a read returned a value only it wrote.
    found_at: Option<u64>,
    /// Whether this is an unanswered write whose values no read returned.
    never_read: bool,
    /// The index of an earlier operation that is interchangeable with this one. The search orders that one first, so it
    /// tries only how many of the equivalent operations took effect, not which.
    stand_in: Option<usize>,
}

impl<'a> PlacedOperation<'a> {
    /// The operation with its answer, if it has one; `names` are the records of the partition, in order.
    pub(super) fn of(operation: &'a Operation, names: &[&str]) -> Self {
        let records = operation.call.records().into_iter();
        let places = records.filter_map(|record| names.binary_search(&record).ok());
        Self {
            operation,
            places: places.collect(),
            answered: operation.answered().is_some(),
            found_at: None,
            never_read: false,
            stand_in: None,
        }
    }

    /// The operation as if it had no response. `None` for a read, which then constrains nothing.
    pub(super) fn open(operation: &'a Operation, names: &[&str]) -> Option<Self> {
        let write = matches!(operation.call, Call::Write { .. });
        write.then(|| Self {
            answered: false,
            ..Self::of(operation, names)
        })
    }

    /// Whether the records' state alone shows if this operation can still take effect. True for an unanswered write
    /// that expects a revision: once it or a competing write is applied, that revision never recurs.
    pub(super) fn is_told_by_state(&self) -> bool {
        !self.answered && self.changes().iter().any(|change| change.expected != 0)
    }

    pub(super) fn stand_in(&self) -> Option<usize> {
        self.stand_in
    }

    fn changes(&self) -> &'a [Change] {
        match &self.operation.call {
            Call::Write { changes } => changes,
            Call::Read { .. } => &[],
        }
    }

    /// The values that this operation writes, with the indexes of their records.
    fn values(&self) -> impl Iterator<Item = (usize, &'a str)> {
        let both = self.places.iter().zip(self.changes());
        both.filter_map(|(place, change)| Some((*place, change.value.as_deref()?)))
    }

    /// The values that this operation read, with the indexes of their records and their revisions.
    fn found(&self) -> impl Iterator<Item = ((usize, &'a str), u64)> {
        let found = match &self.operation.answer {
            Some((_, Answer::Read { found })) if self.answered => found.as_slice(),
            _ => &[],
        };
        let both = self.places.iter().zip(found);
        both.filter_map(|(place, found)| {
            let (revision, value) = found.as_ref()?;
            Some(((*place, value.as_str()), *revision))
        })
    }

    pub(super) fn is_answered(&self) -> bool {
        self.answered
    }

    pub(super) fn answered_at(&self) -> Option<u64> {
        self.answered.then(|| self.operation.answered()).flatten()
    }

    /// The state after this operation; `None` if it cannot come next, or is unanswered and would change nothing.
    pub(super) fn take(&self, state: &State<'a>) -> Option<State<'a>> {
        let answer = self.operation.answer.as_ref().map(|(_, answer)| answer);
        match (&self.operation.call, answer.filter(|_| self.answered)) {
            (Call::Read { .. }, Some(Answer::Read { found })) => {
                let mut after = state.clone();
                for (place, found) in self.places.iter().zip(found) {
                    after.0[*place] = after.0[*place].read(found.as_ref())?;
                }
                Some(after)
            }
            (Call::Write { changes }, Some(Answer::Written { revision })) => {
                self.write(state, changes, Some(*revision))
            }
            (Call::Write { changes }, None) => self.write(state, changes, self.found_at),
            (Call::Write { changes }, Some(Answer::Conflict { record, found })) => {
                let at = changes.iter().position(|c| c.record == *record)?;
                if changes[at].expected == *found {
                    return None;
                }
                let place = self.places[at];
                let seen = state.0[place].seen_at(*found)?;
                let mut after = state.clone();
                after.0[place] = seen;
                Some(after)
            }
            _ => None,
        }
    }

    fn write(
        &self,
        state: &State<'a>,
        changes: &'a [Change],
        at: Option<u64>,
    ) -> Option<State<'a>> {
        // Most unanswered writes cannot come next, so check that before the state is cloned.
        let mut both = changes.iter().zip(&self.places);
        if !both.all(|(change, place)| state.0[*place].seen_at(change.expected).is_some()) {
            return None;
        }
        let mut after = state.clone();
        for (change, place) in changes.iter().zip(&self.places) {
            let before = after.0[*place].seen_at(change.expected)?;
            let value = change.value.as_deref();
            let value = value.map(|value| if self.never_read { NEVER_READ } else { value });
            after.0[*place] = before.changed(value, at)?;
        }
        Some(after)
    }
}

/// For each write without a response, infers from the reads at which revision it took effect (if it did), and which
/// other such writes are equivalent to it. Otherwise the search would try every subset of them.
pub(super) fn put_together(mut steps: Vec<PlacedOperation<'_>>) -> Vec<PlacedOperation<'_>> {
    let found: BTreeMap<(usize, &str), u64> =
        steps.iter().flat_map(PlacedOperation::found).collect();
    let mut writers: BTreeMap<(usize, &str), u32> = BTreeMap::new();
    for value in steps.iter().flat_map(PlacedOperation::values) {
        *writers.entry(value).or_default() += 1;
    }
    let mut last_alike: BTreeMap<Vec<(usize, u64, bool)>, usize> = BTreeMap::new();
    for (at, step) in steps.iter_mut().enumerate() {
        if step.answered {
            continue;
        }
        let values: Vec<_> = step.values().collect();
        let mut own = values.iter().filter(|value| writers[*value] == 1);
        step.found_at = own.find_map(|value| found.get(value)).copied();
        step.never_read = !values.iter().any(|value| found.contains_key(value));
        if step.never_read {
            let both = step.places.iter().zip(step.changes());
            let shape =
                both.map(|(place, change)| (*place, change.expected, change.value.is_some()));
            step.stand_in = last_alike.insert(shape.collect(), at);
        }
    }
    steps
}
