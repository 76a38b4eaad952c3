//! Tracks which tablets are healthy, and detects when a healthy one is deposed.

use vt_proto::{report::WriteCause, topology::Phase};

use super::{
    faults::Focus,
    world::{World, node},
};
use crate::check::Violation;

impl World {
    /// Checks that no failover replaces a primary that can commit and whose agent reaches the coordinators.
    pub(super) fn deposed_for_a_reason(&mut self) -> Result<(), Violation> {
        let now_ms = self.now_ms;
        for host in 0..self.hosts.len() {
            if !self.is_well(host) {
                self.deposed.impaired(host, now_ms);
            }
        }
        let Some(set) = self.committed.replica_sets.get(&self.set) else {
            return Ok(());
        };
        if let Some(primary) = set.value.primary.as_ref().and_then(|it| self.host_of(it))
            && set.value.phase == Phase::Stable
            && self.focus != Focus::Starvation
            && self.deposed.is_silent_since_read_only(primary, now_ms)
        {
            self.deposed.impaired(primary, now_ms);
        }
        let Phase::Revoking { previous, reason } = &set.value.phase else {
            return Ok(());
        };
        match self.host_of(previous) {
            Some(host) => self
                .deposed
                .revoked(host, set.value.epoch, &reason.to_string(), now_ms),
            None => Ok(()),
        }
    }

    /// Writes each tablet's state to the trace, for a run that fails.
    pub(super) fn note_tablets(&mut self) {
        for host in 0..self.hosts.len() {
            let state = &self.hosts[host];
            let said = state
                .agent
                .as_ref()
                .and_then(|it| it.last_report.as_ref())
                .map(|it| {
                    (
                        it.promised,
                        it.revoked,
                        it.fenced,
                        it.amnesiac,
                        it.blocked.clone(),
                    )
                });
            let source = state.mysqld.replication.as_ref();
            let line = format!(
                "tablet {host}: {:?}, received {}, executed {}, logged {}, says {said:?}, replication {:?}",
                state.life,
                state.mysqld.received,
                state.mysqld.executed,
                state.mysqld.logged,
                source.map(|it| (&it.source, &it.source_uuid, it.io, it.sql))
            );
            self.note(|| line);
        }
    }

    fn is_well(&self, host: usize) -> bool {
        let state = &self.hosts[host];
        // Starvation excuses nothing, whatever its symptoms.
        if self.focus == Focus::Starvation {
            return state.is_working(self.now_ms) && !state.troubles.has_bad_disk();
        }
        let node = node(host);
        let uplink = state.agent.as_ref().and_then(|agent| agent.uplink);
        let uplink = uplink.map(|(member, _)| member);
        // Require a connection to the current leader: an agent may still be connected to a paused former leader.
        let is_heard = uplink.is_some_and(|member| {
            self.log.leader == Some(member) && self.network.connected(node, member)
        });
        // Commits that wait for semi-sync acks justify a failover: the replicas may have lost their connection.
        let commits_wait = state
            .write_probe(self.now_ms)
            .and_then(|probe| probe.failure)
            .is_some_and(|failure| failure.cause == WriteCause::Acknowledgements);
        let is_slow =
            state.troubles.has_bad_disk() || commits_wait || state.waits_for_acks(self.now_ms);
        // An applier error also justifies a failover: a new primary that cannot apply its relay log never takes writes.
        let channel = state.mysqld.replication.as_ref();
        let is_stuck = channel.is_some_and(|channel| channel.sql_error.is_some());
        state.is_working(self.now_ms) && is_heard && !is_slow && !is_stuck
    }
}
