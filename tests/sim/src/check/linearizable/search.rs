//! A depth-first search for a linearization of the operations (Wing and Gong, with Lowe's memoization of visited
//! states). On failure it reports only the longest valid order that it found.

use std::collections::HashSet;

use super::model::{PlacedOperation, State};

/// How the search ended.
pub(super) enum Searched<'a> {
    /// A valid order of the operations exists: the history is linearizable.
    Found,
    /// No valid order of the operations exists: the history is not linearizable.
    None(Furthest<'a>),
    /// The search exceeded its limit on states.
    GaveUp,
}

/// The longest valid order found, as indexes into the list of steps, and the resulting state.
pub(super) struct Furthest<'a> {
    pub(super) order: Vec<usize>,
    pub(super) state: State<'a>,
}

/// Calls and responses in time order, as a linked list from which the search removes and restores operations.
struct Events {
    /// Each event's operation index, and whether it is a response. The last entry is the list's sentinel.
    events: Vec<(usize, bool)>,
    next: Vec<usize>,
    previous: Vec<usize>,
    answer_of: Vec<Option<usize>>,
}

impl Events {
    fn new(steps: &[PlacedOperation<'_>]) -> Self {
        let calls = steps.iter().enumerate();
        let mut timed: Vec<(u64, bool, usize)> = calls
            .map(|(at, s)| (s.operation.called, false, at))
            .collect();
        let answers = steps.iter().enumerate();
        timed.extend(answers.filter_map(|(at, s)| Some((s.answered_at()?, true, at))));
        timed.sort_unstable();
        let count = timed.len();
        let events: Vec<(usize, bool)> = timed.into_iter().map(|(_, is, at)| (at, is)).collect();
        let mut answer_of = vec![None; steps.len()];
        for (place, (step, is_answer)) in events.iter().enumerate() {
            if *is_answer {
                answer_of[*step] = Some(place);
            }
        }
        Self {
            events,
            next: (1..=count).chain([0]).collect(),
            previous: [count].into_iter().chain(0..count).collect(),
            answer_of,
        }
    }

    fn end(&self) -> usize {
        self.events.len()
    }

    fn first(&self) -> usize {
        self.next[self.end()]
    }

    fn unlink(&mut self, place: usize) {
        let (previous, next) = (self.previous[place], self.next[place]);
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    fn link(&mut self, place: usize) {
        let (previous, next) = (self.previous[place], self.next[place]);
        self.next[previous] = place;
        self.previous[next] = place;
    }

    fn take_out(&mut self, call: usize) {
        self.unlink(call);
        if let Some(answer) = self.answer_of[self.events[call].0] {
            self.unlink(answer);
        }
    }

    fn put_back(&mut self, call: usize) {
        if let Some(answer) = self.answer_of[self.events[call].0] {
            self.link(answer);
        }
        self.link(call);
    }
}

/// An operation's 128-bit hash (splitmix64, twice). XORed hashes identify a set of operations, with rare collisions.
fn mark(step: usize) -> u128 {
    let half = |seed: u64| {
        let mut mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u128::from(mixed ^ (mixed >> 31))
    };
    let seed = step as u64 * 2 + 1;
    half(seed) << 64 | half(seed + 1)
}

/// Searches for a valid order of the steps, starting with all `records` records absent.
pub(super) fn search<'a>(
    steps: &[PlacedOperation<'a>],
    records: usize,
    states_max: usize,
) -> Searched<'a> {
    let mut events = Events::new(steps);
    let mut tried = HashSet::new();
    let mut state = State::without(records);
    let mut placed = 0u128;
    let mut is_placed = vec![false; steps.len()];
    // The memoization key omits operations for which the records' state shows whether they can still apply.
    let mark = |step: usize| {
        if steps[step].is_told_by_state() {
            0
        } else {
            mark(step)
        }
    };
    let mut owed = steps.iter().filter(|s| s.is_answered()).count();
    let mut stack: Vec<(usize, State<'_>)> = Vec::new();
    let mut furthest = (owed + 1, Vec::new(), state.clone());
    let mut place = events.first();
    while owed > 0 {
        let (step, is_answer) = events.events.get(place).copied().unwrap_or((0, true));
        if !is_answer {
            if steps[step].stand_in().is_none_or(|first| is_placed[first])
                && let Some(after) = steps[step].take(&state)
                && tried.insert((placed ^ mark(step), after.clone()))
            {
                if tried.len() > states_max {
                    return Searched::GaveUp;
                }
                stack.push((place, std::mem::replace(&mut state, after)));
                placed ^= mark(step);
                is_placed[step] = true;
                owed -= usize::from(steps[step].is_answered());
                events.take_out(place);
                place = events.first();
            } else {
                place = events.next[place];
            }
            continue;
        }
        if owed < furthest.0 {
            let order = stack.iter().map(|(place, _)| events.events[*place].0);
            furthest = (owed, order.collect(), state.clone());
        }
        // A response was reached before any call that can be placed next, so backtrack.
        let Some((call, before)) = stack.pop() else {
            let (_, order, state) = furthest;
            return Searched::None(Furthest { order, state });
        };
        state = before;
        let step = events.events[call].0;
        placed ^= mark(step);
        is_placed[step] = false;
        owed += usize::from(steps[step].is_answered());
        events.put_back(call);
        place = events.next[call];
    }
    Searched::Found
}
