//! Tells systemd what the agent is doing, and feeds its watchdog while the supervisor and every router thread make progress.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use sd_notify::NotifyState;
use tokio::{sync::watch, time::sleep};
use vt_proto::report::{MysqldState, Report};
use vt_router::{RouterHandle, observe::pulse::Pulses};

use super::Connections;
use crate::{supervisor::Handle, uplink::report::Outgoing};

const PERIOD: Duration = Duration::from_secs(1);
/// The watchdog timeout, unless the unit sets another. A restart ends the router's sessions, but never mysqld.
const WATCHDOG_US: u32 = 20_000_000;

pub(super) struct Health {
    /// The supervisor's reports: at least five a second, even during a long action. `None` without a tablet.
    reports: Option<watch::Receiver<Option<Arc<Outgoing>>>>,
    pulses: Option<Pulses>,
    is_connected: watch::Receiver<bool>,
    routing_age: Gauge,
    /// The agent has replaced another, whose watchdog goes on.
    pub has_taken_over: bool,
}

/// The status line that `systemctl status` shows.
fn status_line(report: Option<&Report>, is_connected: bool) -> String {
    let mut parts = Vec::new();
    match report {
        None => parts.push("router".to_owned()),
        Some(report) => {
            let (alias, set) = (&report.tablet.alias, &report.tablet.replica_set);
            parts.push(match (report.serving, &report.replication) {
                (Some(epoch), _) => format!("{alias}: primary of {set}, epoch {epoch}"),
                (None, Some(_)) => format!("{alias}: replica in {set}, epoch {}", report.promised),
                (None, None) => format!("{alias}: not serving in {set}"),
            });
            if report.mysqld != MysqldState::Running {
                parts.push(format!("mysqld: {}", report.mysqld));
            }
            parts.extend(report.blocked.iter().map(|why| format!("waiting: {why}")));
        }
    }
    if !is_connected {
        parts.push("no coordinator answers".to_owned());
    }
    // A line break would begin another message to systemd.
    parts.join("; ").replace('\n', " ")
}

impl Health {
    pub(super) fn new(
        supervisor: Option<&Handle>,
        router: Option<&RouterHandle>,
        connections: &Connections,
        registry: &mut Registry,
    ) -> Self {
        let routing_age = Gauge::default();
        registry.sub_registry_with_prefix("vt_router").register(
            "snapshot_age_seconds",
            "Time without a connection to the coordinators, during which the routing may be out of date",
            routing_age.clone(),
        );
        Self {
            reports: supervisor.map(|it| it.reports.clone()),
            pulses: router.map(RouterHandle::pulses),
            is_connected: connections.connected.subscribe(),
            routing_age,
            has_taken_over: false,
        }
    }

    /// Updates systemd's status line and watchdog periodically. Never returns.
    pub(super) async fn watch(mut self) {
        let (mut shown, mut connected_at) = (String::new(), Instant::now());
        // Notifications fail only if there is no service manager.
        if !self.has_taken_over && sd_notify::watchdog_enabled().is_none() {
            let _ = sd_notify::notify(&[NotifyState::WatchdogUsec(WATCHDOG_US)]);
        }
        loop {
            sleep(PERIOD).await;
            let is_connected = *self.is_connected.borrow();
            if is_connected {
                connected_at = Instant::now();
            }
            self.routing_age
                .set(connected_at.elapsed().as_secs().cast_signed());
            let reports = self.reports.as_mut();
            let has_reported = reports
                .as_ref()
                .is_none_or(|it| it.has_changed().unwrap_or(false));
            let newest = reports.and_then(|it| it.borrow_and_update().clone());
            if self.pulses.as_ref().is_none_or(Pulses::are_recent) && has_reported {
                let _ = sd_notify::notify(&[NotifyState::Watchdog]);
            }
            let line = status_line(newest.as_ref().map(|it| &it.report), is_connected);
            if line != shown {
                let _ = sd_notify::notify(&[NotifyState::Status(&line)]);
                shown = line;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::epoch::Epoch;

    use super::*;
    use crate::uplink::report::tests::a_report;

    #[test]
    fn the_status_is_one_line_with_the_role_and_the_reason_for_waiting() {
        assert_eq!(status_line(None, false), "router; no coordinator answers");
        let report = Report {
            serving: Some(Epoch(3)),
            mysqld: MysqldState::Running,
            blocked: Some("one\nREADY=1".to_owned()),
            ..a_report()
        };
        let line = status_line(Some(&report), true);
        assert!(
            line.ends_with("primary of main, epoch 3; waiting: one READY=1"),
            "{line}"
        );
    }
}
