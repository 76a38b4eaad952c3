//! Simulates a full or stalled disk and an overloaded mysqld: reads and heartbeats continue, but commits do not.

use vt_agent_core::{Action, Observed};
use vt_proto::report::{DiskProbe, DiskState, ThreadState, WriteCause, WriteFailure, WriteProbe};

use super::{
    faults::{Fault, Focus, Kind},
    host::Host,
    mysqld::What,
    starvation::REPLACED_WITHIN_MS,
    world::{SimEvent, World, host_at},
};
use crate::random::Random;

/// The timeout of the agent's write probe (a row) and disk probe (a block).
const PROBE_LIMIT_MS: u64 = 1_000;
/// The interval between write probes; disk probes run twice as often.
const ROW_PERIOD_MS: u64 = 500;
/// The most client writes that are kept hanging on one server; more would not change the outcome.
const HANGING_MAX: usize = 20;
/// The timeout of a write to a stalled disk.
const DISK_WRITE_LIMIT_MS: u64 = 10_000;
/// The limit for writes to resume on another tablet after only the primary's disk fails. It covers the probe interval
/// (0.5 s), the probe timeout (1 s), 0.5 s at the coordinator, a slow STOP REPLICA, and the failover.
const WRITES_GO_ON_MS: u64 = 5_000;
/// Extra failover time allowed on a lossy network: a lost desired state is resent after 0.5 s, maybe repeatedly.
const ORDERS_LOST_MS: u64 = 3_000;
/// The percentage of writes that get no response from an overloaded server.
const SATURATED_PERCENT_LOST: u64 = 90;

impl Host {
    /// If the disk is bad, makes the commit hang before it reaches the binary log, and returns true.
    pub fn hang(&mut self, what: &What) -> bool {
        let hangs = self.troubles.has_bad_disk();
        let is_client = matches!(what, What::Write(_));
        if hangs && (!is_client || self.troubles.hanging.len() < HANGING_MAX) {
            self.troubles.hanging.push(what.clone());
        }
        hangs
    }

    /// Records since when the first commit in the queue has been waiting.
    pub fn look_at_waiters(&mut self, now_ms: u64) {
        let head = self.mysqld.run.waiters.first().map(|it| &it.transaction);
        let known = self.troubles.head.as_ref().map(|(head, _)| head);
        if head != known {
            self.troubles.head = head.map(|head| (head.clone(), now_ms));
        }
    }

    /// The result of the agent's disk probe.
    pub fn disk_probe(&self, now_ms: u64) -> DiskProbe {
        let late = now_ms.saturating_sub(self.troubles.block_since_ms) > PROBE_LIMIT_MS;
        let state = match self.troubles.disk {
            DiskState::Stalled if !late => DiskState::Good,
            state => state,
        };
        DiskProbe {
            state,
            success_age_ms: None,
            detail: String::new(),
        }
    }

    /// The result of the agent's write probe. `None` unless this is a primary that accepts writes.
    pub fn write_probe(&self, now_ms: u64) -> Option<WriteProbe> {
        let (run, troubles) = (&self.mysqld.run, &self.troubles);
        if !self.has_process() || run.read_only || run.super_read_only {
            return None;
        }
        let slow = troubles.has_bad_disk() || troubles.saturated;
        let row = slow.then_some(troubles.row_since_ms);
        let head = troubles.head.as_ref().map(|(_, since_ms)| *since_ms);
        let since_ms = row.into_iter().chain(head).min();
        let waited_ms = since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
        let cause = match troubles.disk {
            _ if !run.waiters.is_empty() => WriteCause::Acknowledgements,
            DiskState::Full => WriteCause::DiskSpace,
            _ => WriteCause::Unknown,
        };
        Some(WriteProbe {
            success_age_ms: None,
            failure: (waited_ms > PROBE_LIMIT_MS).then(|| WriteFailure {
                since_ms: waited_ms,
                cause,
                detail: String::new(),
            }),
        })
    }

    /// An agent that was stopped finds its probes overdue, until it has read their results.
    pub fn wake_agent(&mut self, observed: &mut Observed, now_ms: u64) {
        let stopped_ms = self.agent_stop.take().map_or(0, |it| now_ms - it.0);
        if stopped_ms <= PROBE_LIMIT_MS {
            return;
        }
        if let Some(probe) = &mut observed.disk_probe {
            probe.state = DiskState::Stalled;
        }
        if let Some(probe) = &mut observed.write_probe {
            probe.failure.get_or_insert(WriteFailure {
                since_ms: stopped_ms,
                cause: WriteCause::Unknown,
                detail: String::new(),
            });
        }
    }

    /// Whether a commit has waited for acknowledgements longer than the probe timeout. That includes an epoch's first
    /// commit, made before clients may write.
    pub fn waits_for_acks(&self, now_ms: u64) -> bool {
        let head = self.troubles.head.as_ref();
        head.is_some_and(|(_, since_ms)| now_ms.saturating_sub(*since_ms) > PROBE_LIMIT_MS)
    }

    /// The time after which an action times out on a stalled disk. `None` if the action does not wait for the disk.
    pub fn disk_limit_ms(&self, action: &Action) -> Option<u64> {
        let hangs = self.troubles.disk == DiskState::Stalled && self.writes_to_disk(action);
        hangs.then_some(DISK_WRITE_LIMIT_MS)
    }

    /// Returns an error if a disk fault prevents the action.
    pub fn disk_refuses(&self, action: &Action) -> Result<(), String> {
        let troubles = &self.troubles;
        let closes = matches!(action, Action::CloseServer | Action::CloseForDemotion);
        if closes && !troubles.hanging.is_empty() {
            return Err("a commit hangs".to_owned());
        }
        // An I/O thread that is blocked on a full disk while writing the relay log cannot be stopped.
        let stops = *action == Action::StopIoThread && self.mysqld.replication.is_some();
        if troubles.has_bad_disk() && (stops || self.writes_to_disk(action)) {
            return Err(format!("its disk is {:?}", troubles.disk));
        }
        Ok(())
    }

    fn writes_to_disk(&self, action: &Action) -> bool {
        match action {
            Action::Persist(_)
            | Action::KeepOrder { .. }
            | Action::WriteFenceMarker { .. }
            | Action::RemoveFenceMarker
            | Action::WriteRoleMarker
            | Action::RemoveRoleMarker => self.troubles.shared,
            Action::StartMysqld
            | Action::CutTail { .. }
            | Action::Clone { .. }
            | Action::SettleAccounts { .. }
            | Action::LockOut { .. } => true,
            _ => false,
        }
    }
}

/// Generates disk and overload faults. They are drawn separately, so that a seed's other faults stay the same.
pub fn schedule(random: &mut Random, focus: Focus, hosts: usize, end_ms: u64) -> Vec<Fault> {
    let primary_only = matches!(focus, Focus::Disks | Focus::Saturation);
    if !primary_only && (focus != Focus::All || random.chance(50)) {
        return Vec::new();
    }
    let mut faults = Vec::new();
    let mut at_ms = 3_000;
    loop {
        at_ms += random.between(100, 4_000);
        if at_ms >= end_ms {
            return faults;
        }
        let host = (!primary_only && random.chance(50))
            .then(|| random.between(0, hosts as u64 - 1) as usize);
        let lasts_ms = if primary_only {
            random.between(9_000, 12_000)
        } else {
            random.between(500, 12_000)
        };
        let saturates = match focus {
            Focus::Saturation => true,
            Focus::Disks => false,
            _ => random.chance(33),
        };
        let kind = if saturates {
            Kind::Saturate { host }
        } else {
            Kind::BadDisk {
                host,
                full: random.chance(50),
            }
        };
        faults.push(Fault {
            at_ms,
            lasts_ms,
            kind,
        });
        if primary_only {
            at_ms += lasts_ms;
        }
    }
}

impl World {
    pub(super) fn suffering_begins(&mut self, index: usize, kind: &Kind) {
        let (named, disk) = match kind {
            Kind::BadDisk { host, full: true } => (host, DiskState::Full),
            Kind::BadDisk { host, full: false } => (host, DiskState::Stalled),
            Kind::Saturate { host } => (host, DiskState::Good),
            _ => return,
        };
        let primary = self.serving_primary();
        let Some(host) = named.or(primary) else {
            return;
        };
        let (now_ms, offset_ms) = (self.now_ms, self.random.between(0, ROW_PERIOD_MS));
        let troubles = &mut self.hosts[host].troubles;
        if troubles.by.is_some() {
            return;
        }
        troubles.by = Some(index);
        troubles.disk = disk;
        troubles.saturated = disk == DiskState::Good;
        troubles.block_since_ms = now_ms + offset_ms / 2;
        troubles.row_since_ms = now_ms + offset_ms;
        self.note(|| format!("tablet {host}: suffers from {kind:?}"));
        let is_timed = matches!(self.focus, Focus::Disks | Focus::Starvation);
        if is_timed && primary == Some(host) && self.can_go_on_without(host) {
            let since_ms = now_ms;
            let within_ms = match self.network.quality.lost_percent {
                _ if self.focus == Focus::Starvation => REPLACED_WITHIN_MS,
                0 => WRITES_GO_ON_MS,
                _ => WRITES_GO_ON_MS + ORDERS_LOST_MS,
            };
            self.after(within_ms, SimEvent::WritesGoOn { host, since_ms });
        }
    }

    /// Whether all other tablets replicate from `primary`, and there are enough of them for a failover.
    pub(super) fn can_go_on_without(&self, primary: usize) -> bool {
        let acks = self.hosts[primary].mysqld.run.acks as usize;
        let follows = |host: &Host| {
            let replication = host.mysqld.replication.as_ref();
            replication.is_some_and(|r| {
                r.io == ThreadState::On && r.acknowledges && host_at(&r.source) == primary
            })
        };
        let well = self.hosts.iter().filter(|host| host.index != primary);
        let well = well.filter(|host| !host.troubles.has_bad_disk() && follows(host));
        let well = well.count();
        well + 1 == self.first_set_size() && well > acks
    }

    pub(super) fn suffering_ends(&mut self, index: usize) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].troubles.by == Some(index) {
                self.relieve(host);
            }
        }
    }

    /// Ends a disk or overload fault. Hanging commits continue if mysqld is still running.
    pub(super) fn relieve(&mut self, host: usize) {
        let troubles = &mut self.hosts[host].troubles;
        troubles.by = None;
        troubles.disk = DiskState::Good;
        troubles.saturated = false;
        for what in std::mem::take(&mut troubles.hanging) {
            if let Some(transaction) = self.hosts[host].mysqld.write(what) {
                self.work_acknowledged(host, &transaction.what);
                self.committed(host, &transaction);
            }
        }
    }

    /// Whether a client's write gets no response because the server is overloaded.
    pub(super) fn is_lost_in_the_crowd(&mut self, host: usize) -> bool {
        self.hosts[host].troubles.saturated && self.client_random.chance(SATURATED_PERCENT_LOST)
    }

    /// Checks that another tablet has acknowledged a write since `since_ms`, when `host` became unable to write.
    pub(super) fn writes_go_on(&mut self, host: usize, since_ms: u64) {
        let newest = self.acknowledged_ms.iter().filter(|(by, _)| **by != host);
        let goes_on = newest.into_iter().any(|(_, at_ms)| *at_ms > since_ms);
        self.moved += 1;
        if !goes_on {
            self.check(Err(format!(
                "tablet {host} cannot write since {since_ms} ms, and nobody else does"
            )));
        }
    }
}
