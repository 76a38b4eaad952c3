//! Lists every current problem of a cluster, with the next step to take. `vtctl status`, `vtctl doctor`, the console
//! and one metric all show this list.

use std::collections::BTreeSet;

use vt_proto::{
    audit::{FindingId, Severity},
    backups::DAY_MS,
    ids::{ReplicaSetName, TabletAlias},
    report::Report,
    topology::Tablet,
    workflow::Phase,
};

use crate::{
    Core,
    backup::StoreScan,
    consensus::member::{MemberStatus, NodeStatus, Part},
    log::command::RecordKey,
    workflow::Situation,
};

mod cells;
mod host;
mod overload;
mod security;
mod set;
mod settings;
mod stop;
mod tables;
mod tablet;

pub use cells::cell_views;
pub use host::{Host, Hosts};
pub use overload::overload_findings;
pub use stop::objections_to_stop;
pub use tables::{TableProblems, table_findings};

/// Silence is reported only after this time, in which a process can restart or a new leader can hear from all agents.
const SILENT_MS: u64 = 3_000;
const CERTIFICATE_SOON_MS: u64 = 14 * DAY_MS;
const RENEW: &str = "Run the playbook rotate-certificates.yml, or `vtctl pki rotate --expire-within 30` and copy the files";

/// One problem of the cluster. Findings sort with the most severe first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub severity: Severity,
    pub id: FindingId,
    pub subject: RecordKey,
    pub set: Option<ReplicaSetName>,
    pub sentence: String,
    pub next_step: String,
}

/// The leader's view of the cluster, from which findings are computed.
#[derive(Clone, Copy)]
pub struct ClusterView<'a> {
    pub core: &'a Core,
    pub status: &'a NodeStatus,
}

/// Collects the findings (current problems) about one record, such as a tablet or a replica set.
struct About<'a> {
    subject: RecordKey,
    set: Option<&'a ReplicaSetName>,
    all: &'a mut Vec<Finding>,
}

impl About<'_> {
    fn add(&mut self, severity: Severity, id: FindingId, sentence: String, next_step: String) {
        self.all.push(Finding {
            severity,
            id,
            subject: self.subject.clone(),
            set: self.set.cloned(),
            sentence,
            next_step,
        });
    }

    fn warn(&mut self, id: FindingId, sentence: String, next_step: String) {
        self.add(Severity::Warning, id, sentence, next_step);
    }
}

impl<'a> ClusterView<'a> {
    pub fn tablets(self, set: &ReplicaSetName) -> impl Iterator<Item = &'a Tablet> {
        let aliases = self.core.members().of_set(set);
        aliases.filter_map(move |alias| Some(&self.core.state().tablets.get(alias)?.value))
    }

    /// The tablets of a host, or the one with this alias.
    pub fn tablets_on(self, host: &str) -> impl Iterator<Item = &'a Tablet> {
        let alias = host.parse::<TabletAlias>().ok();
        let tablets = self.core.state().tablets.values().map(|it| &it.value);
        tablets.filter(move |it| it.mysql.host == host || Some(&it.alias) == alias.as_ref())
    }

    /// The tablet's latest report, unless it is silent. Outdated reports are never shown as current.
    pub fn report(self, alias: &TabletAlias) -> Option<&'a Report> {
        let heard = self
            .core
            .health()
            .get(alias)
            .filter(|_| self.silent_ms(alias).is_none());
        heard.map(|it| &it.report)
    }

    /// False for a new leader until every tablet has reported, or has had its time. Problems may be hidden meanwhile.
    pub fn has_heard_all(self) -> bool {
        let mut aliases = self.core.state().tablets.keys();
        self.status.is_leader
            && !aliases.any(|it| self.core.health().is_yet_to_come(it, self.status.now))
    }

    /// The lag of the replica that is furthest behind. None if that of any replica is unknown.
    pub fn lag_ms(self, set: &ReplicaSetName) -> Option<u64> {
        let lag_ms = |it: &Tablet| self.report(&it.alias)?.replication.as_ref()?.lag_ms;
        let primary = self
            .core
            .state()
            .replica_sets
            .get(set)?
            .value
            .primary
            .as_ref();
        let replicas = self.tablets(set).filter(|it| Some(&it.alias) != primary);
        replicas
            .map(lag_ms)
            .collect::<Option<Vec<_>>>()?
            .into_iter()
            .max()
    }

    fn silent_ms(self, alias: &TabletAlias) -> Option<u64> {
        let (health, now) = (self.core.health(), self.status.now);
        Some(health.silent_ms(alias, now))
            .filter(|ms| *ms > SILENT_MS && !health.is_yet_to_come(alias, now))
    }

    pub fn hears(self, member: &MemberStatus) -> bool {
        member.id == self.status.id || member.last_heard_ms.is_some_and(|ms| ms <= SILENT_MS)
    }

    /// How many more coordinators can fail without losing the majority.
    pub fn spare_coordinators(self) -> usize {
        let voters = self
            .status
            .members
            .iter()
            .filter(|it| it.part == Part::Voter);
        let heard = voters.clone().filter(|it| self.hears(it)).count();
        heard.saturating_sub(voters.count() / 2 + 1)
    }
}

/// All findings, worst first. `scan` gives a set's last store scan, `certificate_ms` the certificate's time left.
pub fn findings(
    sight: ClusterView<'_>,
    scan: &dyn Fn(&ReplicaSetName) -> StoreScan,
    certificate_ms: Option<u64>,
    hosts: &Hosts,
) -> Vec<Finding> {
    let mut all = Vec::new();
    for (name, record) in &sight.core.state().replica_sets {
        let mut about = About {
            subject: RecordKey::ReplicaSet(name.clone()),
            set: Some(name),
            all: &mut all,
        };
        set::look(sight, &record.value, &mut about);
        set::backups(sight, name, scan, &mut about);
        for tablet in sight.tablets(name) {
            about.subject = RecordKey::Tablet(tablet.alias.clone());
            tablet::look(sight, &record.value, tablet, &mut about);
            if let Some(host) = hosts.get(&tablet.alias.to_string())
                && sight.report(&tablet.alias).is_some()
            {
                host::look(tablet, host, &mut about);
                settings::look(hosts, &record.value, &tablet.alias, &mut about);
            }
        }
    }
    workflows(sight, &mut all);
    overload::rules(sight, &mut all);
    cells::look(sight, &mut all);
    // These findings concern the whole cluster, and a router without a tablet has no record to attach them to.
    let mut about = About {
        subject: RecordKey::Coordinator(sight.status.id),
        set: None,
        all: &mut all,
    };
    security::look(hosts, &mut about);
    for member in &sight.status.members {
        let (id, address) = (member.id, &member.address);
        let mut about = About {
            subject: RecordKey::Coordinator(id),
            set: None,
            all: &mut all,
        };
        if !sight.hears(member) && member.part != Part::Leaving {
            let sentence = format!(
                "coordinator {id} does not answer; {} more can fail without stopping failovers",
                sight.spare_coordinators()
            );
            about.warn(FindingId::CoordinatorMissing, sentence, format!("Start vt-coordinator at {address}. If its data is lost: `vtctl coordinator replace {id} {address}`"));
        }
        if let Some(ms) =
            certificate_ms.filter(|ms| id == sight.status.id && *ms < CERTIFICATE_SOON_MS)
        {
            let sentence = format!(
                "the certificate of coordinator {id} expires in {} days",
                ms / DAY_MS
            );
            about.warn(FindingId::CertificateSoon, sentence, RENEW.to_owned());
        }
    }
    all.sort();
    all
}

/// Reports failed workflows without their errors, which may quote a row. Only `vtctl workflow show` shows those.
fn workflows(sight: ClusterView<'_>, all: &mut Vec<Finding>) {
    let workflows = sight.core.state().workflows.values().map(|it| &it.value);
    for workflow in workflows.clone().filter(|it| it.is_finished()) {
        let (state, health) = (sight.core.state(), sight.core.health());
        let situation = Situation {
            state,
            health,
            now: sight.status.now,
            workflow,
        };
        if situation.has_lost_switch() {
            all.push(Finding {
                severity: Severity::Severe,
                id: FindingId::SwitchUnverified,
                subject: RecordKey::Workflow(workflow.id),
                set: None,
                sentence: format!(
                    "a forced move has lost the switch of workflow {}; keyspace {} may lack rows or a schema change",
                    workflow.name(), workflow.keyspace
                ),
                next_step: "Repair it from the old region's tablets or from a backup, before `vtctl region rejoin`".to_owned(),
            });
        }
    }
    for workflow in workflows.filter(|it| it.error.is_some() && !it.is_finished()) {
        let (subject, name) = (RecordKey::Workflow(workflow.id), workflow.name());
        let mut about = About {
            subject,
            set: None,
            all,
        };
        if workflow.is_unverified() {
            about.add(
                Severity::Severe,
                FindingId::SwitchUnverified,
                format!("the switch of workflow {name} may have lost or changed rows; its old tables are kept"),
                format!("`vtctl workflow show {}` names the rows", workflow.id),
            );
        } else if workflow.phase == Phase::Running {
            let effect = if workflow.switched {
                "it cannot switch back"
            } else {
                "it cannot switch"
            };
            about.warn(
                FindingId::WorkflowStopped,
                format!("workflow {name} has stopped; {effect}"),
                format!("`vtctl workflow show {name}` says why"),
            );
        }
    }
}

/// A short summary of the worst finding. None if there is none, or it is only a note.
pub fn headline(worst: Option<&Finding>) -> Option<String> {
    let worst = worst.filter(|it| it.severity < Severity::Note)?;
    worst.sentence.split([':', ';']).next().map(str::to_owned)
}

/// The replica sets that have a finding more severe than a note.
pub fn troubled(findings: &[Finding]) -> BTreeSet<&ReplicaSetName> {
    let serious = findings.iter().filter(|it| it.severity < Severity::Note);
    serious.filter_map(|it| it.set.as_ref()).collect()
}
