//! A replica set as it is printed: its phase, durability policy and tablets.

use serde::Serialize;
use vt_proto::wire::{self, Finding};

use super::{
    endpoint,
    status::{below, worst},
    tablet::{self, Tablet, short_gtid},
    unless_empty,
};
use crate::output::{duration_text, list, or_dash, table};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ReplicaSet {
    pub name: String,
    pub epoch: u64,
    pub phase: &'static str,
    /// By phase: the candidate primary, why the old primary is replaced, or the semi-sync replica being removed.
    pub phase_detail: Option<String>,
    pub primary: Option<String>,
    pub serving: bool,
    pub blocked: Option<String>,
    /// The durability policy, including any part that is not in effect yet.
    pub durability: String,
    /// The number of semi-sync acknowledgements that each write needs.
    pub acks: u32,
    /// A higher number of semi-sync acknowledgements per write, requested but not yet in effect.
    pub raising: Option<u32>,
    pub ackers: Vec<String>,
    pub start_gtid: String,
    pub revision: u64,
    pub history: Vec<wire::FinishedEpoch>,
    pub tablets: Vec<Tablet>,
    /// The replica set's findings; `None` if they were not requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub findings: Option<Vec<Finding>>,
    pub follows: Option<Follows>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub way_back: Option<WayBack>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preferred_cell: Option<String>,
}

/// The old server of a migration, which replicates from the replica set after the cutover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WayBack {
    /// The server's address, as host:port.
    pub server: String,
    pub databases: Vec<String>,
    /// The keyspaces are read-only, because applications have returned or are about to.
    pub read_only: bool,
    /// `None` if the old server was not asked, or does not replicate.
    pub lag_ms: Option<u64>,
    /// The reasons why applications cannot return now. `None` if the old server was not asked.
    pub in_the_way: Option<Vec<String>>,
    #[serde(skip)]
    pub record: wire::WayBack,
}

impl WayBack {
    fn of(record: wire::WayBack) -> Self {
        Self {
            server: endpoint(record.old_server.clone()).unwrap_or_default(),
            databases: record.databases.clone(),
            read_only: record.is_closed,
            lag_ms: None,
            in_the_way: None,
            record,
        }
    }

    fn items(&self) -> Vec<(&'static str, String)> {
        let way = format!("{} ({})", self.server, self.databases.join(", "));
        if self.read_only {
            return vec![("returned to", format!("{way}; the keyspaces are read-only"))];
        }
        let lag = match self.in_the_way {
            None => "add --source-password-file to ask the old server".to_owned(),
            Some(_) => or_dash(self.lag_ms.map(duration_text)),
        };
        let mut items = vec![("way back to", way), ("its lag", lag)];
        let obstacles = self.in_the_way.iter().flatten();
        items.extend(obstacles.map(|why| ("before returning", why.clone())));
        items
    }
}

/// The external MySQL server that a replica set replicates from during a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Follows {
    /// The server's address, as host:port.
    pub server: String,
    pub databases: Vec<String>,
    /// The databases that have been imported from a dump.
    pub loaded: Vec<String>,
    /// A dump is being imported.
    pub loading: bool,
    /// The lag of the tablet that is furthest behind; `None` unless the lag of every tablet is known.
    pub lag_ms: Option<u64>,
    /// The reasons why the replica set cannot accept writes yet. Empty if it is ready.
    pub in_the_way: Vec<String>,
    /// The migration's account on the server, and whether it connects with TLS.
    #[serde(skip)]
    pub login: (String, bool),
}

impl Follows {
    fn of(view: &wire::ReplicaSetView) -> Option<Self> {
        let follow = view.follow.as_ref()?;
        let source = follow.source.as_ref()?;
        let lag = |it: &wire::TabletView| it.report.as_ref()?.replication.as_ref()?.lag_ms;
        let lags: Option<Vec<u64>> = view.tablets.iter().map(lag).collect();
        Some(Self {
            server: format!("{}:{}", source.host, source.port),
            databases: follow.databases.clone(),
            loaded: follow.loaded.clone(),
            loading: follow.base.is_empty(),
            lag_ms: lags.and_then(|it| it.into_iter().max()),
            in_the_way: view.in_the_way.clone(),
            login: (follow.user.clone(), follow.tls),
        })
    }

    fn items(&self, set: &str) -> Vec<(&'static str, String)> {
        let mut items = vec![
            (
                "follows",
                format!("{} ({})", self.server, self.databases.join(", ")),
            ),
            ("lag", or_dash(self.lag_ms.map(duration_text))),
        ];
        items.extend(
            self.in_the_way
                .iter()
                .map(|why| ("before opening", why.clone())),
        );
        if self.in_the_way.is_empty() {
            items.push((
                "before opening",
                format!("nothing to wait for; run `vtctl replica-set open {set}`"),
            ));
        }
        items
    }
}

impl From<wire::ReplicaSetView> for ReplicaSet {
    fn from(view: wire::ReplicaSetView) -> Self {
        let follows = Follows::of(&view);
        let set = view.replica_set.unwrap_or_default();
        let durability = durability(&set);
        let absent = absent(&set);
        let (phase, phase_detail) = phase(set.phase);
        let following = follows
            .as_ref()
            .map(|it| format!("while following {}", it.server));
        let phase_detail = phase_detail.or(absent).or(following);
        Self {
            follows,
            way_back: view.way_back.map(WayBack::of),
            preferred_cell: unless_empty(view.preferred_cell),
            name: set.name,
            epoch: set.epoch,
            phase,
            phase_detail,
            primary: unless_empty(set.primary),
            serving: view.serving,
            blocked: unless_empty(view.blocked),
            acks: acks(set.durability),
            raising: set.raising.map(|raising| raising.acks),
            durability,
            ackers: set.ackers,
            start_gtid: set.start_gtid,
            revision: view.revision,
            history: set.history,
            tablets: view.tablets.into_iter().map(Into::into).collect(),
            findings: None,
        }
    }
}

fn phase(phase: Option<wire::Phase>) -> (&'static str, Option<String>) {
    use wire::phase::Phase;
    match phase.and_then(|phase| phase.phase) {
        Some(Phase::Forming(_)) => ("forming", None),
        Some(Phase::Stable(_)) => ("stable", None),
        Some(Phase::Switching(it)) => ("switching", Some(format!("to {}", it.candidate))),
        Some(Phase::Revoking(it)) => ("revoking", Some(format!("{}: {}", it.previous, it.reason))),
        Some(Phase::Establishing(_)) => ("establishing", None),
        None => ("unknown", None),
    }
}

/// Describes the semi-sync replica being removed, and the tablets whose connections the primary refuses.
fn absent(set: &wire::ReplicaSet) -> Option<String> {
    let mut words = Vec::new();
    let leaving = set.leaving.as_ref();
    if let Some(wire::Leaving { acker, silent }) = leaving {
        let step = match silent {
            true => {
                "it has stopped acknowledging, and the others are confirming the writes that it had"
            }
            false if set.locked_out.contains(acker) => {
                "the primary is locking it out, because its agent does not answer"
            }
            false => "waiting for it to confirm that it has stopped acknowledging",
        };
        words.push(format!("and removing the lost acker {acker}: {step}"));
    }
    if !set.stranded.is_empty() {
        let stranded = set.stranded.join(", ");
        words.push(format!("and a forced move has left {stranded} behind"));
    }
    let others = set
        .locked_out
        .iter()
        .filter(|it| !set.stranded.contains(it));
    let others = others.filter(|alias| leaving.is_none_or(|it| it.acker != **alias));
    let others: Vec<&str> = others.map(String::as_str).collect();
    if !others.is_empty() {
        words.push(format!(
            "and {} may not connect until its agent answers",
            others.join(", ")
        ));
    }
    (!words.is_empty()).then(|| words.join(", "))
}

fn semi_sync(durability: Option<wire::Durability>) -> Option<wire::SemiSync> {
    let wire::durability::Policy::SemiSync(semi_sync) = durability?.policy?;
    Some(semi_sync)
}

fn acks(durability: Option<wire::Durability>) -> u32 {
    semi_sync(durability).map_or(0, |it| it.acks)
}

fn durability(set: &wire::ReplicaSet) -> String {
    let Some(policy) = semi_sync(set.durability) else {
        return "unknown".to_owned();
    };
    let plural = if policy.acks == 1 { "" } else { "s" };
    let mut text = format!("semi-sync, {} ack{plural}", policy.acks);
    if policy.cross_cell {
        text.push_str(" from other cells");
        let near: Vec<&str> = set
            .ackers
            .iter()
            .map(String::as_str)
            .filter(|acker| tablet::cell_of(acker) == tablet::cell_of(&set.primary))
            .collect();
        if !near.is_empty() {
            text.push_str(&format!(
                "; not in effect yet: {} still acknowledges",
                near.join(", ")
            ));
        }
    }
    if let Some(raising) = &set.raising {
        text.push_str(&format!(
            "; raising to {} acks, not in effect yet",
            raising.acks
        ));
    }
    text
}

impl ReplicaSet {
    /// Says what is still missing for the primary to serve and all other tablets to replicate; `None` if ready.
    pub fn missing(&self, tablets: usize) -> Option<String> {
        let Some(primary) = &self.primary else {
            // A replica set following an external server counts as ready: it has no primary until an operator opens it.
            if self.follows.is_some() && self.tablets.iter().all(|it| it.connected) {
                return None;
            }
            let known = format!("{} of {tablets} tablets registered", self.tablets.len());
            let why = self
                .blocked
                .as_ref()
                .map_or_else(String::new, |why| format!(": {why}"));
            return Some(format!(
                "replica set {} has no primary yet ({known}){why}",
                self.name
            ));
        };
        if !self.serving {
            let why = self
                .blocked
                .as_ref()
                .map_or_else(String::new, |why| format!(": {why}"));
            return Some(format!("primary {primary} is opening{why}"));
        }
        let behind: Vec<_> = self
            .tablets
            .iter()
            .filter(|tablet| tablet.alias != *primary && !tablet.replicates())
            .collect();
        if self.tablets.len() < tablets || !behind.is_empty() {
            let replicating = self.tablets.len().saturating_sub(1 + behind.len());
            let trouble = behind
                .iter()
                .find_map(|tablet| Some(format!(": {}: {}", tablet.alias, tablet.trouble()?)));
            let trouble = trouble.unwrap_or_default();
            return Some(format!(
                "primary {primary} is serving; {replicating} of {} replicas are replicating{trouble}",
                tablets - 1
            ));
        }
        None
    }

    pub fn mysql_versions(&self) -> Vec<String> {
        let reports = self.tablets.iter().filter_map(|it| it.report.as_ref());
        reports.filter_map(|it| it.mysql_version.clone()).collect()
    }

    fn phase_text(&self) -> String {
        match &self.phase_detail {
            Some(detail) => format!("{} {detail}", self.phase),
            None => self.phase.to_owned(),
        }
    }

    /// Formats all details of one replica set.
    pub fn text(&self) -> String {
        let mut items = vec![
            ("replica set", self.name.clone()),
            ("epoch", self.epoch.to_string()),
            ("phase", self.phase_text()),
            ("primary", or_dash(self.primary.as_ref())),
            (
                "serving",
                if self.serving { "yes" } else { "no" }.to_owned(),
            ),
            ("durability", self.durability.clone()),
            ("ackers", or_dash(Some(self.ackers.join(", ")))),
            ("epoch starts at", short_gtid(&self.start_gtid)),
        ];
        items.extend(self.preferred_cell.clone().map(|it| ("preferred cell", it)));
        items.extend(self.follows.iter().flat_map(|it| it.items(&self.name)));
        items.extend(self.way_back.iter().flat_map(WayBack::items));
        if let Some(blocked) = &self.blocked {
            items.push(("blocked", blocked.clone()));
        }
        let text = format!("{}\n\n{}", list(&items), tablet::table(&self.tablets));
        below(text, self.findings.iter().flatten())
    }
}

/// Formats a table with one line for each replica set.
pub fn summary(sets: &[ReplicaSet]) -> String {
    let row = |set: &ReplicaSet| {
        [
            set.name.clone(),
            set.epoch.to_string(),
            set.phase_text(),
            or_dash(set.primary.as_ref()),
            if set.serving { "yes" } else { "no" }.to_owned(),
            set.tablets.len().to_string(),
            set.ackers.len().to_string(),
            match &set.findings {
                Some(findings) => worst(findings).unwrap_or("healthy").to_owned(),
                None => or_dash(set.blocked.as_ref()),
            },
        ]
    };
    let headers = [
        "REPLICA SET",
        "EPOCH",
        "PHASE",
        "PRIMARY",
        "SERVING",
        "TABLETS",
        "ACKERS",
        "STATE",
    ];
    let findings = sets.iter().flat_map(|it| it.findings.iter().flatten());
    let serious = findings.filter(|it| worst([*it]).is_some());
    below(table(headers, sets.iter().map(row)), serious)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::tablet::tests::replica;

    fn view() -> wire::ReplicaSetView {
        let primary = wire::TabletView {
            role: "primary".to_owned(),
            acker: false,
            ..replica("zone1-100")
        };
        wire::ReplicaSetView {
            replica_set: Some(wire::ReplicaSet {
                name: "main".to_owned(),
                epoch: 2,
                phase: Some(wire::Phase {
                    phase: Some(wire::phase::Phase::Stable(wire::Stable {})),
                }),
                primary: "zone1-100".to_owned(),
                durability: Some(wire::Durability {
                    policy: Some(wire::durability::Policy::SemiSync(wire::SemiSync {
                        acks: 1,
                        cross_cell: false,
                    })),
                }),
                ackers: vec!["zone1-101".to_owned()],
                ..wire::ReplicaSet::default()
            }),
            revision: 9,
            serving: true,
            blocked: String::new(),
            tablets: vec![primary, replica("zone1-101")],
            ..wire::ReplicaSetView::default()
        }
    }

    #[test]
    fn the_durability_text_shows_a_change_that_is_not_in_effect_yet() {
        let mut set = view().replica_set.unwrap();
        assert_eq!(durability(&set), "semi-sync, 1 ack");
        set.durability = Some(wire::Durability {
            policy: Some(wire::durability::Policy::SemiSync(wire::SemiSync {
                acks: 2,
                cross_cell: true,
            })),
        });
        set.raising = Some(wire::Raising {
            acks: 3,
            ordered: true,
        });
        assert_eq!(
            durability(&set),
            "semi-sync, 2 acks from other cells; not in effect yet: zone1-101 still acknowledges; raising to 3 acks, not in effect yet"
        );
        set.ackers = vec!["zone2-1".to_owned()];
        set.raising = None;
        assert_eq!(durability(&set), "semi-sync, 2 acks from other cells");
    }

    #[test]
    fn a_replica_set_is_ready_only_when_all_expected_tablets_replicate() {
        assert_eq!(ReplicaSet::from(view()).missing(2), None);
        let third = ReplicaSet::from(view()).missing(3).unwrap();
        assert_eq!(
            third,
            "primary zone1-100 is serving; 1 of 2 replicas are replicating"
        );
    }

    #[test]
    fn a_replica_set_that_is_not_ready_reports_the_reason() {
        type Break = fn(&mut wire::ReplicaSetView);
        let cases: [(&str, Break); 3] = [
            (
                "no primary yet (2 of 2 tablets registered): nobody is there",
                |view| {
                    view.replica_set.as_mut().unwrap().primary.clear();
                    view.blocked = "nobody is there".to_owned();
                },
            ),
            ("primary zone1-100 is opening", |view| view.serving = false),
            (
                "0 of 1 replicas are replicating: zone1-101: disk full",
                |view| {
                    let report = view.tablets[1].report.as_mut().unwrap();
                    report.replication = None;
                    report.blocked = Some("disk full".to_owned());
                },
            ),
        ];
        for (words, spoil) in cases {
            let mut view = view();
            spoil(&mut view);
            let missing = ReplicaSet::from(view).missing(2).unwrap();
            assert!(missing.contains(words), "{missing}");
        }
    }

    #[test]
    fn the_pending_removal_of_a_semi_sync_replica_is_shown() {
        for (silent, words) in [
            (false, "waiting for it to confirm"),
            (true, "others are confirming"),
        ] {
            let mut view = view();
            view.replica_set.as_mut().unwrap().leaving = Some(wire::Leaving {
                acker: "zone1-102".to_owned(),
                silent,
            });
            let text = ReplicaSet::from(view).text();
            assert!(
                text.contains("stable and removing the lost acker zone1-102"),
                "{text}"
            );
            assert!(text.contains(words), "{text}");
        }
        for (leaves, words) in [
            (true, "the primary is locking it out"),
            (false, "zone1-102 may not connect until"),
        ] {
            let mut view = view();
            let set = view.replica_set.as_mut().unwrap();
            set.locked_out = vec!["zone1-102".to_owned()];
            set.leaving = leaves.then(|| wire::Leaving {
                acker: "zone1-102".to_owned(),
                silent: false,
            });
            let text = ReplicaSet::from(view).text();
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn the_replica_set_list_shows_detected_problems() {
        let finding = |id: &str, severity: &str| Finding {
            id: id.to_owned(),
            severity: severity.to_owned(),
            sentence: format!("words of {id}"),
            ..Default::default()
        };
        let listed = |findings| {
            let status = crate::views::status::Status::from(wire::StatusView {
                findings,
                ..Default::default()
            });
            summary(&[ReplicaSet {
                findings: Some(status.findings),
                ..view().into()
            }])
        };
        assert!(listed(vec![finding("drained", "note")]).ends_with(" healthy"));
        let text = listed(vec![finding("lag", "warning")]);
        assert!(
            text.contains(" lag\n") && text.contains("~ words of lag"),
            "{text}"
        );
    }

    #[test]
    fn the_text_output_shows_the_replica_set_and_its_tablets() {
        let text = ReplicaSet::from(view()).text();
        for words in [
            "epoch            2",
            "phase            stable",
            "durability       semi-sync, 1 ack",
            "zone1-101",
        ] {
            assert!(text.contains(words), "{words} in {text}");
        }
        let summary = summary(&[view().into()]);
        assert!(summary.starts_with("REPLICA SET"), "{summary}");
    }
}
