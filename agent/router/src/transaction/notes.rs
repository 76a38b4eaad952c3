//! What a commit leaves for readers, and what a reader remembers in order to excuse the commits that do not concern it.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use vt_agent_core::notes::{Note, Touch, Touches, Unshared};
use vt_agent_core::snapshots::Pair;
use vt_proto::atomic_commit::{GATE_ROWS, lock_gate};
use vt_proto::commit_marks;
use vt_proto::ids::ReplicaSetName;

use crate::backend::Target;
use crate::catalog::Reach;
use crate::state::State;

/// How long before its first read a reader looks for notes, at first and if those do not suffice. A note has the time at which
/// its commit began, by another router's clock.
pub(super) const MARGINS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(3)];

fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default().as_millis() as u64
}

pub(super) struct Marking {
    writers: Vec<ReplicaSetName>,
    /// It is not derived from the commit's id, which is a secret.
    mark: u64,
    unix_ms: u64,
    note: Vec<u8>,
    /// Takes the gates of the commit's keyspaces.
    pub lock: String,
}

impl Marking {
    pub fn of(writers: &[&State], salt: &str) -> Self {
        // A participant that only vouches for its locks has touched nothing, but a note must name every writer.
        let nothing = Touches::from_iter([Touch::of_keyspace("")]);
        let parts = Vec::from_iter(writers.iter().filter_map(|it| {
            let written = it.written.iter().next().map_or(&nothing, |_| &it.written);
            Some((&it.lease.as_ref()?.place.replica_set, written))
        }));
        // A reader can tell only if it reads two parts, so one part that may have any keyspace does not count.
        let (mut rows, mut unknown) = (vec![1], 0);
        for (_, written) in &parts {
            match written.gate_rows() {
                Some(own) => rows.extend(own),
                None => unknown += 1,
            }
        }
        if unknown > 1 {
            rows = Vec::from_iter(1..=GATE_ROWS);
        }
        Self {
            writers: Vec::from_iter(parts.iter().map(|it| it.0.clone())),
            mark: rand::random(),
            unix_ms: unix_ms(SystemTime::now()),
            note: Note::of(parts, salt).to_bytes(),
            lock: lock_gate(rows, "SHARE"),
        }
    }

    /// `None` for a replica set that is no writer.
    pub fn statement_at(&self, own: &ReplicaSetName) -> Option<String> {
        let peers = self.writers.iter().filter(|it| *it != own);
        let commit = (self.mark, self.unix_ms, &self.note[..]);
        let is_writer = self.writers.contains(own);
        is_writer.then(|| commit_marks::add(own, peers, commit))
    }
}

/// The plain reads of a transaction so far.
#[derive(Default)]
pub(super) struct Reads {
    all: Vec<(Rc<ReplicaSetName>, Touches)>,
    began: Option<SystemTime>,
    /// The commits of which its snapshots have only a part. No read may show that.
    excused: Vec<Unshared>,
}

impl Reads {
    pub fn begin(&mut self) {
        self.all.clear();
        self.excused.clear();
        self.began = Some(SystemTime::now());
    }

    #[inline]
    pub fn add(&mut self, target: &Target, reach: &Reach) {
        let found = self.all.iter().position(|it| it.0 == target.replica_set);
        let at = found.unwrap_or_else(|| {
            self.all
                .push((Rc::clone(&target.replica_set), Touches::default()));
            self.all.len() - 1
        });
        reach.iter().for_each(|it| self.all[at].1.add(it));
    }

    /// All that was read on any replica set, with only the first `known` of keyspace, table and id.
    pub fn widened(&self, known: usize) -> impl Iterator<Item = Touch> {
        let all = self.all.iter().flat_map(|it| it.1.iter());
        all.map(move |it| it.widened(known))
    }

    pub fn notes_since(&self, margin: Duration) -> u64 {
        unix_ms(self.began.unwrap_or_else(SystemTime::now) - margin)
    }

    #[inline]
    pub fn has_excused(&self) -> bool {
        !self.excused.is_empty()
    }

    pub fn is_torn(&self, salt: &str) -> bool {
        self.has_excused() && {
            let reads = Note::of(self.all.iter().map(|it| (&*it.0, &it.1)), salt);
            self.excused.iter().any(|it| it.shows_in(&reads))
        }
    }

    /// Accepts these commits, unless one shows in the reads so far, or would if all replica sets were asked for `expected`.
    pub fn excuse(
        &mut self,
        commits: BTreeMap<&Pair, Unshared>,
        expected: &Touches,
        salt: &str,
    ) -> bool {
        let sets = commits.keys().flat_map(|it| [&it.0, &it.1]);
        let done = self.all.iter().map(|it| (&*it.0, &it.1));
        let reads = Note::of(done.chain(sets.map(|it| (it, expected))), salt);
        let is_harmless = !commits.values().any(|it| it.shows_in(&reads));
        self.excused
            .extend(commits.into_values().filter(|_| is_harmless));
        is_harmless
    }
}
