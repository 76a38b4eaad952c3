//! Backup policies, backups and restores, as they are printed and as they appear in a topology export.

use indicatif::BinaryBytes;
use serde::{Deserialize, Serialize};
use vt_proto::{
    backups::{HOUR_MS, MINUTE_MS},
    wire,
};

use crate::{
    output::{duration_text, list, or_dash, table},
    when,
};

pub mod plan;
pub mod status;

/// Shortens a protobuf enum name, for example `BACKUP_STATE_VERIFIED` to `verified`.
fn word(name: &str) -> String {
    name.splitn(3, '_').last().unwrap_or(name).to_lowercase()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    pub replica_set: String,
    pub store: String,
    pub every: Option<String>,
    pub at: String,
    pub keep: String,
    pub keep_weekly: u32,
    pub keep_monthly: u32,
    /// How long the binary log archive is kept; `None` if there is no archive.
    pub log: Option<String>,
    pub rto: Option<String>,
    pub lineage: u64,
    pub archiver: Option<String>,
}

impl From<wire::BackupPolicy> for Policy {
    fn from(it: wire::BackupPolicy) -> Self {
        let rules = it.rules.unwrap_or_default();
        Self {
            replica_set: it.set,
            store: it.store,
            every: rules.every_ms.map(when::period_text),
            at: format!(
                "{:02}:{:02}",
                rules.at_ms / HOUR_MS,
                rules.at_ms % HOUR_MS / MINUTE_MS
            ),
            keep: when::period_text(rules.keep_ms),
            keep_weekly: rules.keep_weekly,
            keep_monthly: rules.keep_monthly,
            log: rules.archive.then(|| when::period_text(rules.log_ms)),
            rto: rules.restore_ms_max.map(when::period_text),
            lineage: it.lineage,
            archiver: it.archiver,
        }
    }
}

impl Policy {
    pub fn text(&self) -> String {
        let schedule = self
            .every
            .as_ref()
            .map_or("no schedule".to_owned(), |every| {
                format!("every {every} from {} UTC", self.at)
            });
        let longer = [(self.keep_weekly, "weekly"), (self.keep_monthly, "monthly")];
        let longer: Vec<_> = longer
            .iter()
            .filter(|it| it.0 > 0)
            .map(|(count, word)| format!(", {count} {word}"))
            .collect();
        let log = self.log.as_ref().map_or("no archive".to_owned(), |log| {
            format!("binary log kept for {log}")
        });
        format!(
            "store {}; {schedule}; keeps {}{}; {log}",
            self.store,
            self.keep,
            longer.concat()
        )
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Backup {
    pub id: String,
    pub replica_set: String,
    pub lineage: u64,
    pub state: String,
    pub pinned: bool,
    pub tablet: Option<String>,
    pub time: Option<String>,
    pub server_version: String,
    pub gtid: String,
    pub bytes_data: u64,
    pub bytes_stored: u64,
    pub took_ms: u64,
    pub verified_at: Option<String>,
    pub proof: Option<wire::RestoreFacts>,
    pub error: Option<String>,
}

impl From<wire::Backup> for Backup {
    fn from(it: wire::Backup) -> Self {
        let state = word(it.state().as_str_name());
        let time = it.copy.as_ref().map(|copy| when::text(copy.end_ms));
        let copy = it.copy.unwrap_or_default();
        Self {
            id: it.id,
            replica_set: it.set,
            lineage: it.lineage,
            state,
            pinned: it.pinned,
            tablet: super::unless_empty(copy.tablet).or(it.worker),
            time,
            server_version: copy.server_version,
            gtid: copy.gtid,
            bytes_data: copy.bytes_data,
            bytes_stored: copy.bytes_stored,
            took_ms: copy.end_ms.saturating_sub(copy.begin_ms),
            verified_at: it.verified_ms.map(when::text),
            proof: it.proof,
            error: it.error,
        }
    }
}

impl Backup {
    fn state_text(&self) -> String {
        format!(
            "{}{}",
            self.state,
            if self.pinned { ", pinned" } else { "" }
        )
    }

    pub fn table(all: &[Self]) -> String {
        if all.is_empty() {
            return "there are no backups: make one with `vtctl backup create`".to_owned();
        }
        let rows = all.iter().map(|it| {
            let size = |bytes| or_dash(it.time.as_ref().map(|_| BinaryBytes(bytes)));
            [
                it.id.clone(),
                it.state_text(),
                or_dash(it.tablet.as_ref()),
                size(it.bytes_data),
                size(it.bytes_stored),
            ]
        });
        table(["ID", "STATE", "TABLET", "DATA", "STORED"], rows)
    }

    pub fn text(&self) -> String {
        let mut items = vec![("backup", self.id.clone()), ("state", self.state_text())];
        if let Some(time) = &self.time {
            let (tablet, took) = (or_dash(self.tablet.as_ref()), duration_text(self.took_ms));
            items.push((
                "copied",
                format!(
                    "{time} from {tablet} (MySQL {}) in {took}",
                    self.server_version
                ),
            ));
            items.push((
                "size",
                format!(
                    "{} of data, {} added to the store",
                    BinaryBytes(self.bytes_data),
                    BinaryBytes(self.bytes_stored)
                ),
            ));
            items.push(("position", self.gtid.clone()));
        }
        if let (Some(at), Some(proof)) = (&self.verified_at, &self.proof) {
            let compared = if proof.compared {
                "equal to"
            } else {
                "not compared with"
            };
            items.push((
                "verified",
                format!("{at}, restored in {}", duration_text(proof.took_ms)),
            ));
            items.push((
                "content",
                format!(
                    "{} rows in {} tables, {compared} a live tablet",
                    proof.rows, proof.tables
                ),
            ));
        }
        items.extend(self.error.clone().map(|error| ("error", error)));
        list(&items)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    pub id: String,
    pub replica_set: String,
    pub kind: String,
    pub state: String,
    /// The keyspace, tablet or replica set that gets the data.
    pub into: String,
    pub tables: Vec<String>,
    pub backup: String,
    pub gtid: String,
    pub restored: Option<wire::RestoreFacts>,
    pub error: Option<String>,
}

impl From<wire::Restore> for Restore {
    fn from(it: wire::Restore) -> Self {
        let (kind, state) = (it.kind(), word(it.state().as_str_name()));
        let (point, side) = (it.point.unwrap_or_default(), it.side.unwrap_or_default());
        let into = match kind {
            wire::RestoreKind::Keyspace => side.into,
            wire::RestoreKind::Tablet => it.workers.concat(),
            _ => it.set.clone(),
        };
        Self {
            id: it.id,
            replica_set: it.set,
            kind: word(kind.as_str_name()),
            state,
            into,
            tables: side.tables,
            backup: point.backup,
            gtid: point.gtid,
            restored: it.facts,
            error: it.error,
        }
    }
}

impl Restore {
    pub fn target(&self) -> String {
        format!("{} {}", self.kind.replace('_', " "), self.into)
    }

    pub fn table(all: &[Self]) -> String {
        let rows = all.iter().map(|it| {
            [
                it.id.clone(),
                it.state.clone(),
                it.target(),
                it.backup.clone(),
            ]
        });
        let errors = all
            .iter()
            .filter_map(|it| Some(format!("\n{}: {}", it.id, it.error.as_ref()?)));
        table(["ID", "STATE", "INTO", "FROM"], rows) + &errors.collect::<String>()
    }
}
