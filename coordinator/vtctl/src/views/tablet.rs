//! A tablet as it is printed: its identity, its reported state and its desired state.

use serde::Serialize;
use vt_proto::{text::version_text, wire};

use super::{endpoint, unless_empty};
use crate::output::{duration_text, or_dash};

mod table;

pub use table::{short_gtid, table, table_across_sets};

/// The cell in a tablet's alias.
pub fn cell_of(alias: &str) -> &str {
    alias.rsplit_once('-').map_or(alias, |(cell, _)| cell)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Tablet {
    pub alias: String,
    pub replica_set: String,
    pub kind: &'static str,
    pub role: String,
    pub acker: bool,
    /// Whether the tablet is drained: kept from being primary, because its host is due for maintenance.
    pub drained: bool,
    pub mysql: Option<String>,
    pub router: Option<String>,
    pub revision: u64,
    pub connected: bool,
    pub report_age_ms: Option<u64>,
    pub report: Option<Report>,
    pub desired: Option<Desired>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    pub mysqld: &'static str,
    /// How mysqld exited, why it is kept stopped, or how long it has been unresponsive.
    pub mysqld_detail: Option<String>,
    /// The MySQL version, such as 8.4.3.
    pub mysql_version: Option<String>,
    pub incarnation: u64,
    pub server_uuid: Option<String>,
    pub gtid_executed: Option<String>,
    pub gtid_received: Option<String>,
    pub replication: Option<Replication>,
    pub super_read_only: Option<bool>,
    pub semi_sync_source: Option<bool>,
    pub semi_sync_replica: Option<bool>,
    pub promised_epoch: u64,
    pub generation: u64,
    pub serving_epoch: Option<u64>,
    pub revoked_epoch: Option<u64>,
    pub fenced_epoch: Option<u64>,
    pub demoted_generation: Option<u64>,
    pub amnesiac: bool,
    #[serde(skip)]
    pub lacks_schemas: bool,
    pub blocked: Option<String>,
    pub disk_free_bytes: Option<u64>,
    /// The result of the agent's test writes. Only set for a primary that accepts writes.
    pub write_probe: Option<WriteProbe>,
    pub disk_probe: Option<DiskProbe>,
    /// The lost transactions saved on this host. `vtctl lost list` shows them with their location.
    pub lost: Vec<wire::LostTransactions>,
    /// The number of saved sets of lost transactions that did not fit in the report's `lost` list.
    pub lost_left_out: u32,
    pub boot_id: String,
}

/// The result of the agent's test writes to mysqld.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WriteProbe {
    pub success_age_ms: Option<u64>,
    pub failing_ms: Option<u64>,
    /// What the failing test write is waiting for.
    pub waits_for: Option<&'static str>,
    pub detail: Option<String>,
}

/// The result of the agent's test writes to mysqld's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DiskProbe {
    pub state: &'static str,
    pub success_age_ms: Option<u64>,
    pub detail: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Replication {
    pub source: Option<String>,
    pub io: &'static str,
    pub sql: &'static str,
    pub heartbeat_age_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Desired {
    pub goal: &'static str,
    pub epoch: u64,
    pub generation: u64,
    /// The replication source. Only set for a replica.
    pub source: Option<String>,
    /// Set for a primary: the schemas that must exist.
    pub schemas: Vec<String>,
    /// Set for a primary: ids of the schema changes to carry out.
    pub schema_changes: Vec<u64>,
}

/// A report older than this is treated as stale. Agents report several times a second.
const SILENT_MS: u64 = 3_000;

impl From<wire::TabletView> for Tablet {
    fn from(view: wire::TabletView) -> Self {
        let tablet = view.tablet.unwrap_or_default();
        let silent_ms = view.report_age_ms.filter(|age_ms| *age_ms > SILENT_MS);
        let mut report: Option<Report> = view.report.map(Into::into);
        if let (Some(report), Some(silent_ms)) = (&mut report, silent_ms) {
            report.silence(silent_ms);
        }
        Self {
            kind: kind_text(tablet.kind()),
            alias: tablet.alias,
            replica_set: tablet.replica_set,
            role: view.role,
            acker: view.acker,
            drained: view.drained,
            mysql: endpoint(tablet.mysql),
            router: endpoint(tablet.router),
            revision: view.revision,
            connected: view.connected,
            report_age_ms: view.report_age_ms,
            report,
            desired: view.desired.map(Into::into),
        }
    }
}

pub fn kind_text(kind: wire::TabletKind) -> &'static str {
    match kind {
        wire::TabletKind::Replica => "replica",
        wire::TabletKind::Rdonly => "rdonly",
        wire::TabletKind::Unspecified => "unknown",
    }
}

impl Report {
    /// Marks the report as stale, and clears the fields that may have changed since the agent last reported.
    fn silence(&mut self, silent_ms: u64) {
        self.mysqld = "silent";
        self.mysqld_detail = Some(format!(
            "its agent has not reported for {}",
            duration_text(silent_ms)
        ));
        self.blocked = None;
        self.replication = None;
        (self.super_read_only, self.serving_epoch) = (None, None);
        (self.semi_sync_source, self.semi_sync_replica) = (None, None);
        (self.write_probe, self.disk_probe, self.disk_free_bytes) = (None, None, None);
    }
}

impl From<wire::Report> for Report {
    fn from(report: wire::Report) -> Self {
        let (mysqld, mysqld_detail) = mysqld(report.mysqld);
        let (executed, received) = report
            .gtid
            .map(|gtid| (gtid.executed, gtid.received))
            .unzip();
        Self {
            mysqld,
            mysqld_detail,
            mysql_version: report.mysql_version.map(version_text),
            incarnation: report.incarnation,
            server_uuid: report.server_uuid,
            gtid_executed: executed,
            gtid_received: received,
            replication: report.replication.map(Into::into),
            super_read_only: report.super_read_only,
            semi_sync_source: report.semi_sync_source,
            semi_sync_replica: report.semi_sync_replica,
            promised_epoch: report.promised,
            generation: report.generation,
            serving_epoch: report.serving,
            revoked_epoch: report.revoked,
            fenced_epoch: report.fenced,
            demoted_generation: report.demoted,
            amnesiac: report.amnesiac,
            lacks_schemas: report.lacks_schemas,
            blocked: report.blocked.and_then(unless_empty),
            disk_free_bytes: report.disk_free_bytes,
            write_probe: report.write_probe.map(Into::into),
            disk_probe: report.disk_probe.map(Into::into),
            lost: report.lost,
            lost_left_out: report.lost_left_out,
            boot_id: report.boot_id,
        }
    }
}

impl From<wire::WriteProbe> for WriteProbe {
    fn from(probe: wire::WriteProbe) -> Self {
        let failure = probe.failure.as_ref();
        Self {
            success_age_ms: probe.success_age_ms,
            failing_ms: failure.map(|failure| failure.since_ms),
            waits_for: failure.map(|failure| match failure.cause() {
                wire::WriteCause::Acknowledgements => "acknowledgements",
                wire::WriteCause::DiskSpace => "disk space",
                wire::WriteCause::Refused => "nothing",
                wire::WriteCause::Unspecified => "unknown",
            }),
            detail: probe.failure.map(|failure| failure.detail),
        }
    }
}

impl From<wire::DiskProbe> for DiskProbe {
    fn from(probe: wire::DiskProbe) -> Self {
        Self {
            state: match probe.state() {
                wire::DiskState::Good => "good",
                wire::DiskState::Stalled => "stalled",
                wire::DiskState::Full => "full",
                wire::DiskState::Failed => "failed",
                wire::DiskState::Unspecified => "unknown",
            },
            success_age_ms: probe.success_age_ms,
            detail: unless_empty(probe.detail),
        }
    }
}

fn mysqld(state: Option<wire::MysqldState>) -> (&'static str, Option<String>) {
    use wire::mysqld_state::State;
    match state.and_then(|state| state.state) {
        Some(State::Starting(_)) => ("starting", None),
        Some(State::Running(_)) => ("running", None),
        Some(State::Unresponsive(state)) => (
            "unresponsive",
            Some(format!("for {}", duration_text(state.since_ms))),
        ),
        Some(State::Exited(state)) => ("exited", Some(state.how)),
        Some(State::Held(state)) => ("held", Some(state.why)),
        None => ("unknown", None),
    }
}

impl From<wire::Replication> for Replication {
    fn from(replication: wire::Replication) -> Self {
        Self {
            io: thread(replication.io()),
            sql: thread(replication.sql()),
            source: endpoint(replication.source),
            heartbeat_age_ms: replication.heartbeat_age_ms,
            lag_ms: replication.lag_ms,
            error: replication.error.and_then(unless_empty),
        }
    }
}

fn thread(state: wire::ThreadState) -> &'static str {
    match state {
        wire::ThreadState::Off => "off",
        wire::ThreadState::Connecting => "connecting",
        wire::ThreadState::On => "on",
        wire::ThreadState::Unspecified => "unknown",
    }
}

impl From<wire::Desired> for Desired {
    fn from(desired: wire::Desired) -> Self {
        use wire::desired::Goal;
        let mut view = Self {
            goal: "unknown",
            epoch: desired.epoch,
            generation: desired.generation,
            source: None,
            schemas: Vec::new(),
            schema_changes: Vec::new(),
        };
        view.goal = match desired.goal {
            Some(Goal::Standby(_)) => "standby",
            Some(Goal::Primary(primary)) => {
                view.schemas = primary.schemas;
                view.schema_changes = primary.schema_tasks.iter().map(|task| task.id).collect();
                "primary"
            }
            Some(Goal::Demote(_)) => "demote",
            Some(Goal::Revoke(_)) => "revoke",
            Some(Goal::Fence(_)) => "fence",
            Some(Goal::Reveal(_)) => "reveal",
            Some(Goal::Replica(replica)) => {
                view.source = Some(replica.source_alias);
                "replica"
            }
            None => "unknown",
        };
        view
    }
}

impl Tablet {
    /// Whether the tablet is a replica with both replication threads running.
    pub fn replicates(&self) -> bool {
        let replication = self
            .report
            .as_ref()
            .and_then(|report| report.replication.as_ref());
        replication.is_some_and(|replication| (replication.io, replication.sql) == ("on", "on"))
    }

    /// Describes the problem with the tablet's disk, if any.
    fn disk_trouble(&self) -> Option<String> {
        let disk = self.report.as_ref()?.disk_probe.as_ref()?;
        let since = disk.success_age_ms.map_or_else(String::new, |age| {
            format!(", the last successful write was {} ago", duration_text(age))
        });
        match (disk.state, &disk.detail) {
            ("good" | "unknown", _) => None,
            (state, Some(why)) => Some(format!("its disk has {state}: {why}{since}")),
            (state, None) => Some(format!("its disk is {state}{since}")),
        }
    }

    /// Describes why the agent's test writes fail, if the tablet is a primary that should accept writes.
    fn write_trouble(&self) -> Option<String> {
        let probe = self.report.as_ref()?.write_probe.as_ref()?;
        Some(format!(
            "writes have been failing for {}: {}",
            duration_text(probe.failing_ms?),
            or_dash(probe.detail.as_ref())
        ))
    }

    /// Why the tablet makes no progress: the reason that its agent reports, or a problem with its mysqld or disk.
    pub fn trouble(&self) -> Option<String> {
        let report = self.report.as_ref()?;
        let error = report
            .replication
            .as_ref()
            .and_then(|replication| replication.error.clone());
        let mysqld = report
            .mysqld_detail
            .as_ref()
            .map(|why| format!("mysqld {}: {why}", report.mysqld));
        let first = report.blocked.clone().or(error).or(mysqld);
        let all = [first, self.write_trouble(), self.disk_trouble()];
        let all: Vec<String> = all.into_iter().flatten().collect();
        (!all.is_empty()).then(|| all.join("; "))
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// A test replica, as the admin API returns it.
    pub fn replica(alias: &str) -> wire::TabletView {
        wire::TabletView {
            tablet: Some(wire::Tablet {
                alias: alias.to_owned(),
                kind: wire::TabletKind::Replica.into(),
                replica_set: "main".to_owned(),
                mysql: Some(wire::Endpoint {
                    host: "h".to_owned(),
                    port: 3306,
                }),
                router: None,
            }),
            revision: 4,
            role: "replica".to_owned(),
            acker: true,
            report: Some(wire::Report {
                mysqld: Some(wire::MysqldState {
                    state: Some(wire::mysqld_state::State::Running(wire::Running {})),
                }),
                gtid: Some(wire::GtidPosition {
                    executed: "aaaaaaaa-1111-2222-3333-444444444444:1-7".to_owned(),
                    received: String::new(),
                }),
                replication: Some(wire::Replication {
                    io: wire::ThreadState::On.into(),
                    sql: wire::ThreadState::On.into(),
                    lag_ms: Some(3),
                    ..wire::Replication::default()
                }),
                semi_sync_source: Some(false),
                semi_sync_replica: Some(true),
                ..wire::Report::default()
            }),
            report_age_ms: Some(120),
            connected: true,
            desired: None,
            drained: false,
        }
    }

    #[test]
    fn a_tablet_with_a_stale_report_is_not_shown_as_healthy() {
        let view = wire::TabletView {
            report_age_ms: Some(33_000),
            ..replica("zone1-100")
        };
        let tablet = Tablet::from(view);
        let trouble = "mysqld silent: its agent has not reported for 33.0 s";
        assert_eq!(tablet.trouble().as_deref(), Some(trouble));
        assert!(!tablet.replicates());
        let shown = table(&[tablet]);
        assert!(
            shown.contains("silent") && !shown.contains("on/on"),
            "{shown}"
        );
    }

    #[test]
    fn each_kind_of_tablet_problem_is_described() {
        type Break = fn(&mut wire::Report);
        let cases: [(Option<&str>, Break); 6] = [
            (None, |_| {}),
            (Some("disk full"), |report| {
                report.blocked = Some("disk full".to_owned())
            }),
            (Some("no route"), |report| {
                report.replication.as_mut().unwrap().error = Some("no route".to_owned());
            }),
            (
                Some("its disk is full, the last successful write was 3.0 s ago"),
                |report| {
                    report.disk_probe = Some(wire::DiskProbe {
                        state: wire::DiskState::Full.into(),
                        success_age_ms: Some(3_000),
                        detail: String::new(),
                    });
                },
            ),
            (
                Some(
                    "writes have been failing for 2.0 s: it does not return; its disk has failed: EIO",
                ),
                |report| {
                    report.write_probe = Some(wire::WriteProbe {
                        success_age_ms: None,
                        failure: Some(wire::WriteFailure {
                            since_ms: 2_000,
                            cause: wire::WriteCause::Unspecified.into(),
                            detail: "it does not return".to_owned(),
                        }),
                    });
                    report.disk_probe = Some(wire::DiskProbe {
                        state: wire::DiskState::Failed.into(),
                        success_age_ms: None,
                        detail: "EIO".to_owned(),
                    });
                },
            ),
            (Some("mysqld exited: signal 9"), |report| {
                let exited = wire::Exited {
                    how: "signal 9".to_owned(),
                };
                report.mysqld.as_mut().unwrap().state =
                    Some(wire::mysqld_state::State::Exited(exited));
            }),
        ];
        for (trouble, spoil) in cases {
            let mut view = replica("zone1-100");
            spoil(view.report.as_mut().unwrap());
            assert_eq!(Tablet::from(view).trouble().as_deref(), trouble);
        }
    }

    #[test]
    fn json_keys_of_a_tablet_are_stable() {
        let json = serde_json::to_value(Tablet::from(replica("zone1-100"))).unwrap();
        assert_eq!(
            json["report"]["gtid_executed"],
            "aaaaaaaa-1111-2222-3333-444444444444:1-7"
        );
        assert_eq!(json["report"]["replication"]["io"], "on");
        assert_eq!(json["report_age_ms"], 120);
    }
}
