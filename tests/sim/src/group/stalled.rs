//! A scenario in which the leader's disk hangs permanently. The other members are healthy and must continue without it.

use super::{
    client::key,
    faults::Focus,
    network::MS,
    world::{SimEvent, World},
};

/// Writes that were on disk before the stall have been answered within this time.
const ANSWERED_WITHIN_MS: u64 = 1_000;
/// How much longer, after `ANSWERED_WITHIN_MS`, another member may take to lead and commit writes. It covers
/// detecting the stall, a failed leadership transfer, two elections, and the clients' timeout and retries.
const SERVES_WITHIN_MS: u64 = 4_500;

impl World {
    /// Stalls this machine's disk until `until_us`.
    pub(super) fn stall_disk(&mut self, host: usize, until_us: u64) {
        self.hosts[host].disk.stalled_until_us = until_us;
        // The time limits are checked only in runs where the leader's stalled disk is the only fault.
        if self.focus == Focus::DiskOfLeader {
            let happening = SimEvent::WithoutHung { host, told: None };
            self.after(ANSWERED_WITHIN_MS * MS, happening);
        }
    }

    /// Checks that the other members took over in time. `told`: the revision of the newest write at the first check. The
    /// clients' answers cannot show that, because on a lossy network they may all have given up.
    pub(super) fn without_hung(&mut self, host: usize, told: Option<u64>) {
        let id = self.hosts[host].id;
        let processes = self.hosts.iter().filter_map(|it| it.process.as_ref());
        let now_told = processes
            .map(|it| it.member.core().state())
            .flat_map(|it| (0..self.records).map(|record| it.revision_of(&key(record)).0))
            .max()
            .unwrap_or(0);
        let Some(told) = told else {
            let told = Some(now_told);
            let happening = SimEvent::WithoutHung { host, told };
            return self.after(SERVES_WITHIN_MS * MS, happening);
        };
        let mut others = self.hosts.iter().filter(|other| other.id != id);
        let instead = if self.hosts[host].leads() || !others.any(|other| other.leads()) {
            Some("no other member leads")
        } else {
            (told == now_told).then_some("the group takes no writes")
        };
        if let Some(instead) = instead {
            self.check(Err(format!("the disk of member {id} hangs, and {instead}")));
        }
    }
}
