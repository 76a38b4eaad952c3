//! Tracks the other members: whose messages are accepted, their addresses, and the membership changes that the leader
//! carries out.

use std::collections::BTreeMap;

use vt_proto::{
    audit::EventKind,
    cluster::{Kinship, kinship},
    topology::{AuditEvent, Standing},
    wire::{self, RaftMessage, SnapshotChunk, member_message::Body},
};

use super::{
    Member, MemberStatus, MessageRefused, Output, Part,
    membership::{self, MembershipStep, View},
    transfer::{CHUNK_BYTES, Fate, SNAPSHOT_BYTES_MAX},
};
use crate::{
    event::Now,
    log::command::{Change, Command, RecordKey},
};

/// Ticks without any message after which a member asks the others whether it was removed: several election timeouts.
const LONELY_TICKS: u32 = 100;
/// Ticks after which a member that has left the group asks the others to confirm its removal.
const LEFT_TICKS: u32 = 5;

/// Whether the command may change the group's members or their addresses.
pub(super) fn touches_group(command: &Command) -> bool {
    let mut changes = command.changes.iter();
    changes.any(|change| matches!(change.key, RecordKey::Coordinator(_)))
}

impl Member {
    pub(super) fn message(&mut self, now: Now, message: wire::MemberMessage) {
        let from = message.from;
        match self.listen_to(message) {
            Ok(()) => {
                self.last_heard_ms.insert(from, now.monotonic_ms);
                self.lonely_ticks = 0;
            }
            Err(why) => self.outputs.push(Output::Refused { from, why }),
        }
    }

    fn listen_to(&mut self, message: wire::MemberMessage) -> Result<(), MessageRefused> {
        let from = message.from;
        let ours = &self.config.cluster_id;
        if kinship(&message.cluster_id, ours) == Kinship::Newer {
            self.successor = Some(message.cluster_id);
            return Ok(());
        }
        if message.cluster_id != *ours {
            return Err(MessageRefused::Cluster {
                ours: self.config.cluster_id.clone(),
                theirs: message.cluster_id,
            });
        }
        let state = self.core.state();
        match state.coordinators.get(&from) {
            Some(record) => {
                let known = &record.value.directory_id;
                if !known.is_empty() && *known != message.directory_id {
                    return Err(MessageRefused::Directory { from });
                }
            }
            // Ids are never reused, so the sender was removed. A higher id may be a new member not yet known here.
            None if from < state.next_coordinator && !state.coordinators.is_empty() => {
                let index = self.applied;
                self.note_address(from, message.address);
                self.send(from, Body::Removed(wire::Removed { index }));
                return Ok(());
            }
            None => {}
        }
        self.heard_formats.insert(from, message.formats);
        self.note_address(from, message.address);
        match message.body.ok_or(MessageRefused::Empty)? {
            Body::Raft(raft) if self.is_deaf(raft.term) => drop(raft),
            Body::Raft(raft) if raft.from == from => self.peer.step(raft)?,
            Body::Chunk(chunk) => self.chunk(from, chunk)?,
            Body::Progress(progress) => match self.senders.progress(from, &progress) {
                Some(Fate::GoesOn) => self.peer.snapshot_goes_on(from),
                Some(Fate::Arrived) => self.peer.snapshot_sent(from, true),
                None => {}
            },
            // A removal notice counts only if its sender has applied more of the log than this member.
            Body::Removed(removed) if removed.index > self.applied => {
                self.removed = true;
            }
            Body::Raft(_) | Body::Removed(_) => {}
        }
        Ok(())
    }

    /// Remembers the sender's address. Without it, this member could neither vote for the sender nor catch up from it.
    fn note_address(&mut self, from: u64, address: String) {
        let recorded = self.core.state().coordinators.get(&from);
        let recorded = recorded.map(|record| &record.value.address);
        let known = self.heard_addresses.get(&from).or(recorded);
        // The recorded address wins, unless the sender is the leader: then this member's record is out of date.
        let is_news = recorded.is_none() || self.peer.leader_id() == Some(from);
        if is_news && !address.is_empty() && known != Some(&address) {
            self.heard_addresses.insert(from, address);
            self.outputs.push(Output::Addresses);
        }
    }

    /// Asks the others whether this member was removed, if none has contacted it for a while. A learner removed while
    /// unreachable never campaigns, and would wait forever. The message is harmless if it is still a member.
    pub(super) fn knock_if_lonely(&mut self) {
        self.lonely_ticks += 1;
        let patience_ticks = if self.has_left() {
            LEFT_TICKS
        } else {
            LONELY_TICKS
        };
        if self.lonely_ticks < patience_ticks || self.peer.is_leader() {
            return;
        }
        self.lonely_ticks = 0;
        for to in self.addresses().into_keys() {
            self.send(to, Body::Progress(wire::SnapshotProgress::default()));
        }
    }

    fn chunk(&mut self, from: u64, chunk: SnapshotChunk) -> Result<(), MessageRefused> {
        let (bytes, piece) = (chunk.total_bytes, chunk.data.len());
        if bytes > SNAPSHOT_BYTES_MAX || piece > 2 * CHUNK_BYTES {
            return Err(MessageRefused::SnapshotTooLarge { bytes });
        }
        let empty = RaftMessage::default();
        let message = chunk.snapshot.as_ref().unwrap_or(&empty);
        // Snapshot chunks from a former leader are ignored.
        if message.from != from || message.term < self.peer.term() {
            return Ok(());
        }
        let (progress, whole) = self.receiver.take(chunk);
        self.send(from, Body::Progress(progress));
        if let Some(message) = whole {
            self.peer.step(message)?;
        }
        Ok(())
    }

    /// Whether this member has been removed from the group, possibly before it had joined.
    ///
    /// Its own record is not enough: the remaining members may not know yet that the change is committed, and after a
    /// crash they would need its vote to find out. It stops only when they have deleted its record, which they write to
    /// disk together with the earlier commits. They tell it so when it asks.
    pub(super) fn was_removed(&self) -> bool {
        let (state, id) = (self.core.state(), self.config.id);
        if self.removed {
            return true;
        }
        if state.coordinators.is_empty() || self.membership.holds(id) {
            return false;
        }
        !state.coordinators.contains_key(&id) && id < state.next_coordinator
    }

    /// Whether this member is already out of the Raft membership, and waits for its record to be deleted.
    fn has_left(&self) -> bool {
        let record = self.core.state().coordinators.get(&self.config.id);
        let leaving = record.is_some_and(|record| record.value.standing == Standing::Leaving);
        leaving && !self.membership.holds(self.config.id)
    }

    /// Carries out the next change of the group, if this member leads and none is under way.
    pub(super) fn membership_turn(&mut self, now: Now) {
        let due = std::mem::take(&mut self.membership_due);
        if !due || !self.core_leads || self.stopping_ticks.is_some() || self.disk_full {
            return;
        }
        self.formats_turn();
        if self.peer.membership_changes() {
            return;
        }
        let progress = self.peer.progress();
        let step = membership::next(&View {
            me: self.config.id,
            records: &self.core.state().coordinators,
            membership: &self.membership,
            progress: &progress,
            commit: self.peer.commit_index(),
        });
        self.membership_waits = None;
        match step {
            MembershipStep::Nothing => {}
            MembershipStep::Wait(why) => self.membership_waits = Some(why),
            // A rejected proposal is made again at the next tick.
            MembershipStep::Change(changes) => drop(self.peer.propose_membership(&changes)),
            MembershipStep::LeaveJoint => drop(self.peer.propose_membership(&[])),
            MembershipStep::HandOver => self.hand_over(),
            MembershipStep::Forget(id) => self.forget(now, id),
        }
    }

    fn hand_over(&mut self) {
        let records = &self.core.state().coordinators;
        let stays = |id: u64| {
            let record = records.get(&id);
            record.is_some_and(|record| record.value.standing == Standing::Voter)
        };
        let progress = self.peer.progress().into_iter();
        let voters = &self.membership.voters;
        let fits = |id: u64| id != self.config.id && stays(id) && voters.contains(&id);
        let others = progress.filter(|p| fits(p.id) && p.active);
        if let Some(best) = others.max_by_key(|progress| progress.matched) {
            self.peer.transfer_leadership(Some(best.id));
        }
    }

    fn forget(&mut self, now: Now, id: u64) {
        let Some(record) = self.core.state().coordinators.get(&id) else {
            return;
        };
        let key = RecordKey::Coordinator(id);
        let event = AuditEvent {
            time_unix_ms: now.unix_ms,
            kind: EventKind::CoordinatorRemoved.to_string(),
            subject: key.to_string(),
            message: format!("coordinator {id} has left the group"),
            evidence: Vec::new(),
        };
        // The id is the same for every attempt on this revision of the record, so the change is applied only once.
        let request_id = format!("forget-coordinator-{id}-{}", record.revision);
        let change = Change::delete(record.revision, key);
        let command = Command::new(request_id, vec![change], vec![event]);
        drop(self.propose(&command));
    }

    /// Records a membership change in the audit log.
    pub(super) fn tell_membership(&mut self, now: Now, index: u64) {
        if !self.core_leads {
            return;
        }
        let group = &self.membership;
        let list = |ids: &[u64]| {
            let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
            ids.join(", ")
        };
        let mut message = format!(
            "the coordinator group changed: voters {}",
            list(&group.voters)
        );
        for (word, ids) in [
            ("learners", &group.learners),
            ("previous voters", &group.voters_before),
        ] {
            if !ids.is_empty() {
                message.push_str(&format!("; {word} {}", list(ids)));
            }
        }
        let event = AuditEvent {
            time_unix_ms: now.unix_ms,
            kind: EventKind::CoordinatorMembership.to_string(),
            subject: format!("cluster/{}", self.config.cluster_id),
            message,
            evidence: Vec::new(),
        };
        let command = Command::new(format!("membership-{index}"), Vec::new(), vec![event]);
        drop(self.propose(&command));
    }

    /// The gRPC address of each other member.
    pub fn addresses(&self) -> BTreeMap<u64, String> {
        let records = &self.core.state().coordinators;
        let mut addresses: BTreeMap<u64, String> = if records.is_empty() {
            self.config.contacts.clone()
        } else {
            let records = records.values().map(|record| &record.value);
            records.map(|r| (r.id, r.address.clone())).collect()
        };
        let heard = self.heard_addresses.iter();
        addresses.extend(heard.map(|(id, address)| (*id, address.clone())));
        addresses.remove(&self.config.id);
        addresses
    }

    pub(super) fn address_of(&self, id: u64) -> Option<String> {
        let record = self.core.state().coordinators.get(&id);
        let heard = self.heard_addresses.get(&id);
        let address = heard.or(record.map(|record| &record.value.address));
        address.or_else(|| self.config.contacts.get(&id)).cloned()
    }

    pub(super) fn member_statuses(&self, now: Now) -> Vec<MemberStatus> {
        let progress = self.peer.progress();
        let records = self.core.state().coordinators.values();
        let status = |id: u64, address: &str, standing: Standing| {
            let heard_ms = self.last_heard_ms.get(&id).copied();
            let heard_ms = heard_ms.or((id == self.config.id).then_some(now.monotonic_ms));
            let matched = progress.iter().find(|p| p.id == id);
            MemberStatus {
                id,
                address: address.to_owned(),
                part: match () {
                    () if standing == Standing::Leaving => Part::Leaving,
                    () if self.membership.votes(id) => Part::Voter,
                    () if self.membership.holds(id) && standing == Standing::NonVoter => {
                        Part::NonVoter
                    }
                    () if self.membership.holds(id) => Part::Learner,
                    () => Part::Joining,
                },
                matched: matched.map_or(0, |progress| progress.matched),
                last_heard_ms: heard_ms.map(|at| now.monotonic_ms.saturating_sub(at)),
            }
        };
        let records = records.map(|record| {
            status(
                record.value.id,
                &record.value.address,
                record.value.standing,
            )
        });
        records.collect()
    }
}
