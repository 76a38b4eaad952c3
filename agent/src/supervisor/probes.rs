//! Collects the results of the heartbeat write to mysqld and the test write to its disk. They are reported even while
//! an action of the loop hangs.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;
use vt_agent_core::Observed;
use vt_proto::{
    epoch::Epoch,
    report::{DiskState, WriteProbe},
};

use super::{
    disk::{self, watch_disk},
    is_up,
    writes::{self, HangEvidence, Writer, watch_writes},
};
use crate::{
    mysqld::{Layout, lost::LostScanner},
    uplink::{desired::Arrival, report::Outgoing},
};

/// How often the probes are read while an action runs, which is as often as reports are sent.
const PERIOD: Duration = Duration::from_millis(200);

/// The results of the disk probe and the heartbeat write.
pub(super) struct Probes {
    disk: watch::Receiver<disk::Progress>,
    open: watch::Sender<writes::Open>,
    writes: watch::Receiver<writes::Progress>,
    pub(super) lost: Arc<LostScanner>,
}

impl Probes {
    /// Starts the disk probe at once, and the heartbeat write whenever mysqld is an open primary.
    pub(super) fn start(layout: Layout, writer: Writer, cancel: CancellationToken) -> Self {
        let (open, is_open) = watch::channel(None);
        Self {
            lost: LostScanner::start(layout.lost_dir()),
            disk: watch_disk(layout),
            writes: watch_writes(writer, is_open, cancel),
            open,
        }
    }

    /// Adds the probes' results to an observation.
    pub(super) fn look(&self, observed: &mut Observed) {
        observed.disk_free_bytes = self.disk.borrow().free_bytes();
        observed.disk_probe = self.disk.borrow().probe();
        observed.lost = self.lost.latest();
        let waits = observed
            .server
            .as_ref()
            .is_some_and(|server| server.wait_sessions > 0);
        observed.write_probe = self.open_life(observed).map(|_| self.write_probe(waits));
    }

    /// Enables the heartbeat write while this tablet serves as primary. If mysqld does not answer, nothing changes.
    pub(super) fn note_serving(&self, observed: &Observed, is_serving: bool) {
        let is_mute = is_up(&observed.process) && observed.server.is_none();
        let life = if is_mute {
            self.open_life(observed)
        } else {
            is_serving.then_some(observed.incarnation.0)
        };
        self.open
            .send_if_modified(|open| std::mem::replace(open, life) != life);
    }

    /// The incarnation number of mysqld, if it is up and has not restarted since it was opened for writes.
    fn open_life(&self, observed: &Observed) -> writes::Open {
        self.open
            .borrow()
            .filter(|life| is_up(&observed.process) && *life == observed.incarnation.0)
    }

    fn write_probe(&self, commit_waits_for_acknowledgement: bool) -> WriteProbe {
        let disk = self.disk.borrow().probe();
        self.writes.borrow().probe(HangEvidence {
            commit_waits_for_acknowledgement,
            disk_is_full: disk.is_some_and(|probe| probe.state == DiskState::Full),
        })
    }

    fn is_disk_bad(&self) -> bool {
        let probe = self.disk.borrow().probe();
        probe.is_some_and(|probe| probe.state != DiskState::Good)
    }

    /// Updates only the probe results in the last report. Whether a commit waits for an acknowledgement is not queried
    /// during an action, so that cause is not reported.
    fn refresh(&self, outgoing: &Outgoing) -> Outgoing {
        let mut fresh = outgoing.clone();
        fresh.report.disk_free_bytes = self.disk.borrow().free_bytes();
        fresh.report.disk_probe = self.disk.borrow().probe();
        let lost = self.lost.latest();
        (fresh.report.lost, fresh.report.lost_left_out) = (lost.kept, lost.left_out);
        if fresh.report.write_probe.is_some() {
            fresh.report.write_probe = Some(self.write_probe(false));
        }
        fresh
    }
}

/// The monitoring that runs concurrently with an action.
pub(super) struct BackgroundProbes {
    pub(super) probes: Arc<Probes>,
    pub(super) reports: watch::Sender<Option<Arc<Outgoing>>>,
    pub(super) arrivals: watch::Receiver<Option<Arrival>>,
    /// The epoch of the current desired state.
    pub(super) epoch: Option<Epoch>,
    /// Whether the action is a write to the agent's own directory, which can safely be abandoned.
    pub(super) may_be_left: bool,
}

impl BackgroundProbes {
    /// Keeps reporting probe results while the supervisor's loop may hang on its disk. Returns only when the running
    /// action must be abandoned: the disk is bad, and a newer epoch's order, such as a fence, must not wait for it.
    pub(super) async fn go_on(self) -> String {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await;
        loop {
            ticks.tick().await;
            self.reports.send_if_modified(|last| {
                let fresh = last
                    .as_ref()
                    .map(|last| Arc::new(self.probes.refresh(last)));
                let is_some = fresh.is_some();
                *last = fresh;
                is_some
            });
            let newest = self.arrivals.borrow().as_ref().map(|it| it.desired.epoch);
            if self.may_be_left && self.probes.is_disk_bad() && newest > self.epoch {
                return "abandoned for the desired state of a newer epoch, because the disk is stalled, full or failing".to_owned();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::{
        desired::{Desired, Goal},
        epoch::Generation,
    };

    use super::*;
    use crate::uplink::report::tests::a_report;

    fn probes(disk: disk::Progress) -> Arc<Probes> {
        Arc::new(Probes {
            disk: watch::channel(disk).1,
            open: watch::channel(None).0,
            writes: watch::channel(writes::Progress::default()).1,
            lost: LostScanner::new("lost".into()),
        })
    }

    /// Builds a report of a healthy host, which stands for the last one sent.
    fn last() -> Arc<Outgoing> {
        let report = a_report();
        Arc::new(Outgoing { report, hot: false })
    }

    fn order(epoch: u64) -> Arrival {
        Arrival {
            cluster_id: "c".to_owned(),
            desired: Desired {
                clone_base: Default::default(),
                forced_epoch: Default::default(),
                alias: "zone1-100".parse().unwrap(),
                replica_set: "main".parse().unwrap(),
                generation: Generation(epoch),
                epoch: Epoch(epoch),
                replicas: Vec::new(),
                follow: None,
                tasks: None,
                workflows: None,
                goal: Goal::Fence,
            },
        }
    }

    #[tokio::test]
    async fn a_stalled_disk_is_reported_during_an_action_and_does_not_delay_a_newer_desired_state()
    {
        let (reports, mut seen) = watch::channel(Some(last()));
        let (orders, arrivals) = watch::channel(Some(order(4)));
        let beside = BackgroundProbes {
            probes: probes(disk::Progress::stalled()),
            reports,
            arrivals,
            epoch: Some(Epoch(4)),
            may_be_left: true,
        };
        let going_on = tokio::spawn(beside.go_on());
        let told = seen.wait_for(|last| last.as_ref().is_some_and(|it| it.report.has_bad_disk()));
        told.await.unwrap();
        assert!(!going_on.is_finished(), "nobody asks for a newer epoch");
        orders.send_replace(Some(order(5)));
        assert!(going_on.await.unwrap().contains("newer epoch"));
    }
}
