//! Computes the next Raft membership change that brings the group closer to the coordinator records. Changes are made
//! one at a time, and each is safe by itself.
//!
//! This module only decides. The changes are in the log, so a new leader continues where the last one stopped.

use std::collections::BTreeMap;

use vt_proto::topology::{Coordinator, Standing};

use crate::{
    consensus::peer::{MemberChange, MemberProgress, Membership},
    log::state::Versioned,
};

/// A learner at most this many entries behind has caught up: the rest arrives within a round trip or two.
const CAUGHT_UP_ENTRIES: u64 = 256;

/// The leader's inputs for choosing the next membership change.
pub(super) struct View<'a> {
    pub me: u64,
    pub records: &'a BTreeMap<u64, Versioned<Coordinator>>,
    pub membership: &'a Membership,
    pub progress: &'a [MemberProgress],
    pub commit: u64,
}

/// The next step of a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MembershipStep {
    /// The membership already matches the records.
    Nothing,
    /// The membership differs from the records, but the change must wait for this reason.
    Wait(String),
    Change(Vec<MemberChange>),
    /// End the joint configuration, which removes the old voters.
    LeaveJoint,
    /// This member is to be removed, so it must transfer leadership first.
    HandOver,
    /// The member with this id has left the group: delete its record.
    Forget(u64),
}

impl View<'_> {
    fn is_to_vote(&self, id: u64) -> bool {
        let record = self.records.get(&id);
        record.is_some_and(|record| record.value.standing == Standing::Voter)
    }

    fn is_to_stay(&self, id: u64) -> bool {
        let record = self.records.get(&id);
        record.is_some_and(|record| record.value.standing != Standing::Leaving)
    }

    /// The learners that are to vote and have caught up.
    fn ready(&self) -> impl Iterator<Item = u64> {
        let learners = self.membership.learners.iter().copied();
        learners.filter(|id| self.is_to_vote(*id) && self.has_caught_up(*id))
    }

    fn progress_of(&self, id: u64) -> Option<&MemberProgress> {
        self.progress.iter().find(|progress| progress.id == id)
    }

    fn is_active(&self, id: u64) -> bool {
        id == self.me || self.progress_of(id).is_some_and(|progress| progress.active)
    }

    fn has_caught_up(&self, id: u64) -> bool {
        self.progress_of(id).is_some_and(|progress| {
            progress.active && progress.matched + CAUGHT_UP_ENTRIES >= self.commit
        })
    }

    /// Whether more than half of these voters have responded recently.
    fn majority_is_active(&self, voters: &[u64]) -> bool {
        let active = voters.iter().filter(|id| self.is_active(**id)).count();
        active * 2 > voters.len()
    }
}

/// Chooses the next step that brings the Raft membership closer to the coordinator records.
pub(super) fn next(view: &View<'_>) -> MembershipStep {
    let group = view.membership;
    // No records means that they have not been written yet, not that all members should leave.
    if view.records.is_empty() {
        return MembershipStep::Nothing;
    }
    // An earlier leader began to remove this member, now the leader. It cannot write once removed, so it hands over.
    if !group.voters.contains(&view.me) {
        return MembershipStep::HandOver;
    }
    if !group.voters_before.is_empty() {
        return MembershipStep::LeaveJoint;
    }
    let wanted = view.records.values().map(|record| &record.value);
    let wanted = wanted.filter(|record| record.standing != Standing::Leaving);
    let outside = wanted.clone().filter(|record| !group.holds(record.id));
    if let Some(joined) = outside.clone().find(|r| !r.directory_id.is_empty()) {
        return MembershipStep::Change(vec![MemberChange::AddLearner(joined.id)]);
    }
    let unwanted: Vec<u64> = {
        let learners = group.learners.iter().filter(|id| !view.is_to_stay(**id));
        learners.copied().collect()
    };
    if let Some(id) = unwanted.first() {
        return MembershipStep::Change(vec![MemberChange::Remove(*id)]);
    }
    let mut voters = wanted.filter(|record| record.standing == Standing::Voter);
    if let Some(waiting) = voters.find(|record| !group.voters.contains(&record.id))
        && view.ready().next().is_none()
    {
        let (id, address) = (waiting.id, &waiting.address);
        return MembershipStep::Wait(if group.learners.contains(&id) {
            format!("coordinator {id} at {address} is catching up")
        } else {
            format!(
                "coordinator {id} at {address} has not joined: start vt-coordinator there with an empty data directory"
            )
        });
    }
    change_voters(view)
}

fn change_voters(view: &View<'_>) -> MembershipStep {
    let group = view.membership;
    let ready: Vec<u64> = view.ready().collect();
    let leaving = group.voters.iter().copied();
    let leaving: Vec<u64> = leaving.filter(|id| !view.is_to_vote(*id)).collect();
    let staying = group.voters.iter().filter(|id| !leaving.contains(id));
    let after: Vec<u64> = staying.chain(&ready).copied().collect();
    if ready.is_empty() && leaving.is_empty() {
        let has_left = |id: &&u64| !group.holds(**id) && !view.is_to_stay(**id);
        return match view.records.keys().find(has_left) {
            Some(id) => MembershipStep::Forget(*id),
            None => MembershipStep::Nothing,
        };
    }
    if after.is_empty() {
        return MembershipStep::Wait(
            "the change would remove every coordinator: add another one first".to_owned(),
        );
    }
    if !view.majority_is_active(&after) {
        let silent = after.iter().filter(|id| !view.is_active(**id));
        let silent: Vec<String> = silent.map(u64::to_string).collect();
        return MembershipStep::Wait(format!(
            "the new group would have no majority: start coordinators {} first",
            silent.join(", ")
        ));
    }
    if leaving.contains(&view.me) {
        // Adds the new voters first, so that there is a member to transfer leadership to.
        let additions: Vec<_> = ready.into_iter().map(MemberChange::AddVoter).collect();
        return if additions.is_empty() {
            MembershipStep::HandOver
        } else {
            MembershipStep::Change(additions)
        };
    }
    let additions = ready.into_iter().map(MemberChange::AddVoter);
    let removals = leaving.into_iter().map(MemberChange::Remove);
    MembershipStep::Change(additions.chain(removals).collect())
}

#[cfg(test)]
mod tests {
    use vt_proto::epoch::Revision;

    use super::*;

    /// Records as text: `1` a voter, `2-` to leave, `3?` a voter that has not joined, `4~` without a vote.
    fn records(text: &str) -> BTreeMap<u64, Versioned<Coordinator>> {
        let record = |word: &str| {
            let id = word.trim_end_matches(['-', '?', '~']).parse().unwrap();
            let value = Coordinator {
                id,
                address: format!("c{id}:1"),
                directory_id: if word.contains('?') {
                    String::new()
                } else {
                    format!("d{id}")
                },
                standing: if word.ends_with('-') {
                    Standing::Leaving
                } else if word.ends_with('~') {
                    Standing::NonVoter
                } else {
                    Standing::Voter
                },
                formats: 1,
            };
            let revision = Revision(1);
            (id, Versioned { revision, value })
        };
        text.split_whitespace().map(record).collect()
    }

    fn ids(text: &str) -> Vec<u64> {
        text.split_whitespace()
            .map(|id| id.parse().unwrap())
            .collect()
    }

    /// Progress as text: `2` is at the end of the log, `2<` far behind, `2x` silent.
    fn progress(text: &str) -> Vec<MemberProgress> {
        let one = |word: &str| MemberProgress {
            id: word.trim_end_matches(['<', 'x']).parse().unwrap(),
            matched: if word.ends_with('<') { 1 } else { 10_000 },
            active: !word.ends_with('x'),
        };
        text.split_whitespace().map(one).collect()
    }

    #[test]
    fn each_membership_step_brings_the_raft_group_closer_to_the_desired_member_list() {
        use MemberChange::{AddLearner, AddVoter, Remove};
        use MembershipStep::{Change, Forget, HandOver, LeaveJoint, Nothing};
        let change = |changes: &[MemberChange]| Change(changes.to_vec());
        let voter = change(&[AddVoter(4)]);
        // records, voters, learners, voters before, progress, step (member 1 leads)
        let cases = [
            ("1 2 3", "1 2 3", "", "", "1 2 3", Nothing),
            (
                "1 2 3 4",
                "1 2 3",
                "",
                "",
                "1 2 3",
                change(&[AddLearner(4)]),
            ),
            ("1 2 3 4", "1 2 3", "4", "", "1 2 3 4", voter.clone()),
            ("1 2 3-", "1 2 3", "", "", "1 2 3", change(&[Remove(3)])),
            ("1 2 3-", "1 2 3", "", "", "1 2 3x", change(&[Remove(3)])),
            ("1 2 3-", "1 2", "", "", "1 2", Forget(3)),
            // A replacement is a single joint change, however long the new member takes to catch up.
            ("1 2 3- 4", "1 2 3", "", "", "1 2", change(&[AddLearner(4)])),
            (
                "1 2 3- 4",
                "1 2 3",
                "4",
                "",
                "1 2 3x 4",
                change(&[AddVoter(4), Remove(3)]),
            ),
            ("1 2 3-", "1 2", "", "1 2 3", "1 2", LeaveJoint),
            // An earlier leader began to remove member 1, which now leads.
            ("1- 2 3", "2 3", "", "1 2 3", "1 2 3", HandOver),
            ("1- 2 3", "2 3", "", "", "1 2 3", HandOver),
            // The leader is removed last.
            ("1- 2 3", "1 2 3", "", "", "1 2 3", HandOver),
            ("1- 2 3 4", "1 2 3", "4", "", "1 2 3 4", voter.clone()),
            // A new member is removed again before it has become a voter.
            (
                "1 2 3 4-",
                "1 2 3",
                "4",
                "",
                "1 2 3 4<",
                change(&[Remove(4)]),
            ),
            // A member without a vote stays a learner, and delays no other change.
            ("1 2~", "1", "", "", "1", change(&[AddLearner(2)])),
            ("1 2~", "1", "2", "", "1 2", Nothing),
            ("1 2?~", "1", "", "", "1", Nothing),
            ("1 2~ 4", "1", "2 4", "", "1 2 4", voter.clone()),
            ("", "1 2 3", "", "", "1 2 3", Nothing),
        ];
        for (all, voters, learners, before, heard, expected) in cases {
            let (records, progress) = (records(all), progress(heard));
            let membership = Membership {
                voters: ids(voters),
                learners: ids(learners),
                voters_before: ids(before),
            };
            let view = View {
                me: 1,
                records: &records,
                membership: &membership,
                progress: &progress,
                commit: 10_000,
            };
            assert_eq!(next(&view), expected, "{all} / {voters} / {learners}");
        }
    }

    #[test]
    fn a_membership_change_that_would_stop_the_group_waits_and_gives_the_reason() {
        // records, voters, learners, progress, what the reason names
        let cases = [
            ("1 2 3 4?", "1 2 3", "", "1 2 3", "4 at c4:1 has not joined"),
            (
                "1 2 3- 4?",
                "1 2 3",
                "",
                "1 2 3",
                "4 at c4:1 has not joined",
            ),
            ("1 2 3- 4", "1 2 3", "4", "1 2 4<", "catching up"),
            ("1 2 3- 4", "1 2 3", "4", "1 2 4x", "catching up"),
            (
                "1 2 3-",
                "1 2 3",
                "",
                "1 2x 3",
                "no majority: start coordinators 2",
            ),
            ("1-", "1", "", "1", "would remove every coordinator"),
        ];
        for (all, voters, learners, heard, expected) in cases {
            let (records, progress) = (records(all), progress(heard));
            let membership = Membership {
                voters: ids(voters),
                learners: ids(learners),
                voters_before: Vec::new(),
            };
            let view = View {
                me: 1,
                records: &records,
                membership: &membership,
                progress: &progress,
                commit: 10_000,
            };
            let MembershipStep::Wait(why) = next(&view) else {
                panic!("{all}: {:?}", next(&view));
            };
            assert!(why.contains(expected), "{why}");
        }
    }
}
