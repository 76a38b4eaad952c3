//! The findings of a cluster, as `vtctl status` and `doctor` show them.

use std::collections::BTreeMap;

use serde::Serialize;
use vt_proto::{
    audit::Severity,
    wire::{self, Count, Finding},
};

use super::replica_set::ReplicaSet;

const COLUMNS: usize = 80;
/// The limit on lines of findings, so that the whole output of `status` fits a terminal of 24 lines.
const FINDING_LINES_MAX: usize = 16;
const BACKUP_LINES_MAX: usize = 2;

#[derive(Debug, Serialize)]
pub struct Status {
    pub cluster_id: String,
    pub headline: String,
    pub findings: Vec<Finding>,
    pub replica_sets: Count,
    pub tablets: Count,
    pub coordinators: Count,
    pub leader_id: u64,
    pub console_url: String,
    /// The release of the leading coordinator.
    pub version: String,
    /// The time range to which each replica set can be restored.
    pub backups: BTreeMap<String, String>,
    /// The details of one replica set, if the command named one.
    pub replica_set: Option<ReplicaSet>,
}

impl From<wire::StatusView> for Status {
    fn from(view: wire::StatusView) -> Self {
        Self {
            cluster_id: view.cluster_id,
            headline: view.headline,
            findings: view.findings,
            replica_sets: view.replica_sets.unwrap_or_default(),
            tablets: view.tablets.unwrap_or_default(),
            coordinators: view.coordinators.unwrap_or_default(),
            leader_id: view.leader_id,
            console_url: view.console_url,
            version: view.version,
            backups: BTreeMap::new(),
            replica_set: None,
        }
    }
}

/// Wraps `text` to the terminal's width, indented by the length of `lead`. A command in backticks stays on one line.
pub fn wrapped(lead: &str, text: &str) -> Vec<String> {
    let (mut lines, mut line, mut is_code) = (Vec::new(), lead.to_owned(), false);
    let words = text.split(|letter| {
        is_code ^= letter == '`';
        letter == ' ' && !is_code
    });
    for word in words {
        if line.len() + word.len() > COLUMNS && line.len() > lead.len() {
            lines.push(line.trim_end().to_owned());
            line = " ".repeat(lead.len());
        }
        line.extend([word, " "]);
    }
    lines.push(line.trim_end().to_owned());
    lines
}

/// The id of the first finding that needs an operator, which is any finding other than a note.
pub fn worst<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Option<&'a str> {
    let mut findings = findings.into_iter();
    findings
        .find(|it| it.severity != Severity::Note)
        .map(|it| it.id.as_str())
}

/// Appends the findings below a table or list.
pub fn below<'a>(text: String, findings: impl IntoIterator<Item = &'a Finding>) -> String {
    let lines = Vec::from_iter(findings.into_iter().flat_map(finding_lines));
    if lines.is_empty() {
        text
    } else {
        format!("{text}\n\n{}", lines.join("\n"))
    }
}

/// Whether the finding concerns this replica set. Findings about the whole cluster match no replica set.
pub fn is_in(finding: &Finding, set: &str) -> bool {
    !finding.replica_set.is_empty() && finding.replica_set == set
}

pub fn finding_lines(finding: &Finding) -> Vec<String> {
    let lead = match &finding.severity {
        it if *it == Severity::Severe => "  ! ",
        it if *it == Severity::Warning => "  ~ ",
        _ => "  - ",
    };
    [
        wrapped(lead, &finding.sentence),
        wrapped("    ", &finding.next_step),
    ]
    .concat()
}

impl Status {
    pub fn count(&self, severity: Severity) -> usize {
        self.findings
            .iter()
            .filter(|it| it.severity == severity)
            .count()
    }

    /// The id of a replica set's worst finding that needs an operator.
    pub fn worst_of(&self, set: &str) -> Option<&str> {
        worst(self.findings.iter().filter(|it| is_in(it, set)))
    }

    pub fn title(&self) -> String {
        let cluster = self
            .cluster_id
            .rsplit_once('-')
            .map_or("cluster", |(name, _)| name);
        format!("{cluster}: {}", self.headline)
    }

    pub fn text(&self) -> String {
        let mut lines = wrapped("", &self.title());
        for (shown, finding) in self.findings.iter().enumerate() {
            let more = finding_lines(finding);
            if shown > 0 && lines.len() + more.len() > FINDING_LINES_MAX {
                lines.push(format!(
                    "  and {} more: vtctl doctor",
                    self.findings.len() - shown
                ));
                break;
            }
            lines.extend(more);
        }
        let [sets, tablets, coordinators] = [&self.replica_sets, &self.tablets, &self.coordinators]
            .map(|it| format!("{} of {}", it.well, it.all));
        lines.extend(wrapped("", &format!("{sets} replica sets are healthy; {tablets} tablets and {coordinators} coordinators answer")));
        lines.push(format!(
            "the leading coordinator runs Vitrail {}",
            self.version
        ));
        match self.backups.len() {
            ..=BACKUP_LINES_MAX => lines.extend(
                self.backups
                    .iter()
                    .flat_map(|(set, line)| wrapped("", &format!("{set}: {line}"))),
            ),
            count => lines.push(format!(
                "{count} replica sets are backed up: vtctl backup status"
            )),
        }
        lines.extend(
            self.replica_set
                .iter()
                .map(|set| format!("\n{}", set.text())),
        );
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_names_the_release_of_the_leader() {
        let view = wire::StatusView {
            version: "0.4.0".to_owned(),
            ..Default::default()
        };
        let text = Status::from(view).text();
        assert!(text.contains("runs Vitrail 0.4.0"), "{text}");
    }
}
