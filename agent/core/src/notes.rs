//! What an atomic commit has written, and whether a reader that has only a part of it can tell.
//! docs/internals/snapshots.md gives the reasons.

use std::collections::BTreeMap;

use twox_hash::XxHash64;
use vt_proto::atomic_commit::GATE_ROWS;
use vt_proto::ids::ReplicaSetName;

use crate::snapshots::Pair;

/// More touches on one replica set are merged into wider ones.
const TOUCHES_MAX: usize = 16;
/// MySQL's longest name.
const NAME_MAX: usize = 64;

fn hash(seed: u64, bytes: &[u8]) -> u32 {
    (XxHash64::oneshot(seed, bytes) as u32).max(1)
}

/// Some rows, by the hashes of their keyspace, table and keyspace id. Zero stands for any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Touch([u32; 3]);

impl Touch {
    pub const ALL: Self = Self([0; 3]);

    #[must_use]
    pub fn of_keyspace(name: &str) -> Self {
        Self([hash(0, name.as_bytes()), 0, 0])
    }

    /// Servers may ignore the case of a table's name, so all its spellings have one hash.
    #[must_use]
    pub fn in_table(self, name: &[u8]) -> Self {
        let (mut folded, ascii) = ([0; NAME_MAX], name.iter().filter(|it| it.is_ascii()));
        for (place, byte) in folded.iter_mut().zip(ascii) {
            *place = byte.to_ascii_lowercase();
        }
        Self([self.0[0], hash(0, &folded), 0])
    }

    #[must_use]
    #[inline]
    pub fn with_id(self, id: &[u8]) -> Self {
        Self([self.0[0], self.0[1], hash(0, id)])
    }

    /// Keeps only the first `known` of keyspace, table and id.
    #[must_use]
    pub fn widened(mut self, known: usize) -> Self {
        self.0[known..].fill(0);
        self
    }

    fn covers(self, other: Self) -> bool {
        (0..3).all(|at| self.0[at] == 0 || self.0[at] == other.0[at])
    }

    fn meets(self, other: Self) -> bool {
        (0..3).all(|at| self.0[at] == other.0[at] || self.0[at] == 0 || other.0[at] == 0)
    }

    /// Every account can read the notes, and must not learn the tables and keys of other keyspaces from them.
    fn salted(self, salt: &str) -> Self {
        let mut seed = XxHash64::oneshot(0, salt.as_bytes());
        Self(self.0.map(|it| {
            seed = XxHash64::oneshot(seed, &it.to_le_bytes());
            if it == 0 { 0 } else { (seed as u32).max(1) }
        }))
    }
}

/// What a transaction has read, or has written, on one replica set. In doubt it has too much.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touches(Vec<Touch>);

impl Touches {
    #[inline]
    pub fn add(&mut self, touch: Touch) {
        if self.covers(touch) {
            return;
        }
        self.0.push(touch);
        for known in (0..3).rev() {
            if self.0.len() <= TOUCHES_MAX {
                return;
            }
            self.0.iter_mut().for_each(|it| *it = it.widened(known));
            self.0.sort_unstable();
            self.0.dedup();
        }
    }

    #[must_use]
    pub fn covers(&self, touch: Touch) -> bool {
        self.0.iter().any(|it| it.covers(touch))
    }

    pub fn iter(&self) -> impl Iterator<Item = Touch> {
        self.0.iter().copied()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The rows of the gate that stand for its keyspaces, in order. `None` if it may have any keyspace.
    #[must_use]
    pub fn gate_rows(&self) -> Option<Vec<u32>> {
        let row = |it: Touch| (it.0[0] != 0).then(|| 2 + it.0[0] % (GATE_ROWS - 1));
        let mut rows = self.iter().map(row).collect::<Option<Vec<_>>>()?;
        rows.sort_unstable();
        rows.dedup();
        Some(rows)
    }
}

impl FromIterator<Touch> for Touches {
    fn from_iter<T: IntoIterator<Item = Touch>>(all: T) -> Self {
        let mut touches = Self::default();
        all.into_iter().for_each(|it| touches.add(it));
        touches
    }
}

/// Salted touches, each with the hash of its replica set's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Note(Vec<(u32, Touch)>);

fn number(set: &ReplicaSetName) -> u32 {
    hash(0, set.as_str().as_bytes())
}

impl Note {
    pub fn of<'a>(
        parts: impl IntoIterator<Item = (&'a ReplicaSetName, &'a Touches)>,
        salt: &str,
    ) -> Self {
        let mut all = Vec::new();
        for (set, touches) in parts {
            all.extend(touches.iter().map(|it| (number(set), it.salted(salt))));
        }
        Self(all)
    }

    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let numbers = self
            .0
            .iter()
            .flat_map(|(set, Touch([a, b, c]))| [set, a, b, c]);
        numbers.flat_map(|it| it.to_be_bytes()).collect()
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let numbers = Vec::from_iter(bytes.as_chunks().0.iter().map(|it| u32::from_be_bytes(*it)));
        let parts = numbers.as_chunks().0.iter();
        Self(
            parts
                .map(|[set, a, b, c]| (*set, Touch([*a, *b, *c])))
                .collect(),
        )
    }

    fn at(&self, set: u32) -> impl Iterator<Item = Touch> {
        self.0.iter().filter(move |it| it.0 == set).map(|it| it.1)
    }
}

/// The commits that only one of two snapshots has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unshared {
    sets: [u32; 2],
    commits: Vec<Note>,
}

impl Unshared {
    /// From the recent notes in both snapshots, by their marks. `None` unless they account for the `difference` of the sums.
    #[must_use]
    pub fn find(pair: &Pair, difference: u64, notes: [&BTreeMap<u64, Note>; 2]) -> Option<Self> {
        let (sets, mut sum, mut commits) = ([&pair.0, &pair.1].map(number), 0, Vec::new());
        for (here, there) in [(notes[0], notes[1]), (notes[1], notes[0])] {
            for (mark, note) in here.iter().filter(|it| !there.contains_key(it.0)) {
                if sets.iter().all(|it| note.at(*it).next().is_some()) {
                    sum ^= mark;
                    commits.push(note.clone());
                }
            }
        }
        (sum == difference).then_some(Self { sets, commits })
    }

    /// Whether one of them has written what was read, on both replica sets.
    #[must_use]
    pub fn shows_in(&self, reads: &Note) -> bool {
        let shows = |commit: &Note, set: u32| {
            commit
                .at(set)
                .any(|written| reads.at(set).any(|it| it.meets(written)))
        };
        let mut commits = self.commits.iter();
        commits.any(|commit| self.sets.iter().all(|it| shows(commit, *it)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A replica set, keyspace, table and id, and how many of the last three the router knows.
    type Row = ([u8; 4], usize);

    fn rows() -> impl Strategy<Value = Vec<Row>> {
        prop::collection::vec(
            (
                [0..3u8, 0..2u8, 0..3u8, 0..30u8],
                prop::sample::select(&[0, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3][..]),
            ),
            1..40,
        )
    }

    fn set(number: u8) -> ReplicaSetName {
        format!("s{number}").parse().unwrap()
    }

    fn note(rows: &[Row]) -> Note {
        let touch = |([_, keyspace, table, id], known): &Row| {
            let keyspace = Touch::of_keyspace(&keyspace.to_string());
            keyspace
                .in_table(&[b'a' + table])
                .with_id(&[*id])
                .widened(*known)
        };
        let at = |number| {
            rows.iter()
                .filter(|it| it.0[0] == number)
                .map(touch)
                .collect()
        };
        let parts: [(_, Touches); 3] = [0, 1, 2].map(|it| (set(it), at(it)));
        let note = Note::of(parts.iter().map(|it| (&it.0, &it.1)), "salt");
        Note::from_bytes(&note.to_bytes())
    }

    fn unshared(written: &[Row], difference: u64) -> Option<Unshared> {
        let old = (5, note(&[([0, 0, 0, 0], 0), ([1, 0, 0, 0], 0)]));
        let notes = [&[old.clone(), (7, note(written))].into(), &[old].into()];
        Unshared::find(&(set(0), set(1)), difference, notes)
    }

    proptest! {
        #[test]
        fn a_commit_whose_rows_were_read_on_both_sides_is_never_excused(mut written in rows(), mut read in rows(), known in 0..4usize) {
            written.extend([([0, 1, 2, 3], 3), ([1, 0, 1, 4], known)]);
            read.extend([([0, 1, 2, 3], known), ([1, 0, 1, 4], 3)]);
            prop_assert!(unshared(&written, 7).unwrap().shows_in(&note(&read)));
        }
    }

    #[test]
    fn a_commit_is_excused_unless_both_its_parts_are_read() {
        let written = [([0, 0, 0, 1], 3), ([1, 0, 0, 2], 3)];
        let commit = unshared(&written, 7).unwrap();
        for (second, shows) in [
            (([1, 0, 0, 2], 3), true),
            (([1, 0, 0, 9], 2), true),
            (([1, 0, 0, 9], 3), false),
            (([1, 0, 1, 2], 2), false),
            (([1, 1, 0, 2], 1), false),
            (([2, 0, 0, 2], 0), false),
        ] {
            let read = note(&[([0, 0, 0, 0], 0), second]);
            assert_eq!(commit.shows_in(&read), shows, "{second:?}");
        }
        assert_eq!(unshared(&written, 7 ^ 9), None, "a commit without a note");
        assert_eq!(unshared(&written[..1], 7), None, "a commit of other sets");
    }

    #[test]
    fn a_table_has_one_hash_in_any_case() {
        let [one, other] = ["Größe_A", "GRÖße_a"].map(|it| Touch::ALL.in_table(it.as_bytes()));
        assert_eq!(one, other);
    }
}
