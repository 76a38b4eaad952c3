//! Findings about a replica set as a whole.

use vt_proto::{
    audit::{
        FindingId as Id,
        Severity::{Note, Severe},
    },
    ids::{ReplicaSetName, TabletAlias},
    report::{Replication, WriteCause, WriteFailure},
    text::{duration_text, version_text},
    topology::{Phase, ReplicaSet, Tablet},
};

use super::{About, ClusterView};
use crate::backup::{self, StoreScan};

/// A write that takes longer than this is reported as stuck, not merely slow.
const WRITES_WAIT_MS: u64 = 3_000;

impl<'a> ClusterView<'a> {
    /// The ackers that are currently in contact with their primary and have a healthy disk.
    pub fn acknowledging(self, set: &'a ReplicaSet) -> impl Iterator<Item = &'a TabletAlias> {
        set.ackers.iter().filter(move |alias| {
            let report = self.report(alias).filter(|it| !it.has_bad_disk());
            report.is_some_and(|it| {
                it.replication
                    .as_ref()
                    .is_some_and(Replication::hears_source)
            })
        })
    }

    /// Whether the replica set has a serving primary. If its agent is silent, an acker's contact with it is enough.
    pub fn has_primary(self, set: &'a ReplicaSet) -> bool {
        let (Phase::Stable, Some(primary)) = (&set.phase, &set.primary) else {
            return matches!(set.phase, Phase::Switching { .. });
        };
        match self.report(primary) {
            Some(report) => report.seems_to_serve(set.epoch),
            None => self.silent_ms(primary).is_none() || self.acknowledging(set).next().is_some(),
        }
    }
}

pub(super) fn look(sight: ClusterView<'_>, set: &ReplicaSet, about: &mut About<'_>) {
    let (name, now_ms) = (&set.name, sight.status.now.unix_ms);
    let primary = set.primary.as_ref().and_then(|alias| sight.report(alias));
    let failure = primary.and_then(|it| it.write_probe.as_ref()?.failure.as_ref());
    let blocked = sight.core.blocked(name);
    let explained = || {
        format!("Bring back or fix the tablets named here. `vtctl why {name}` shows what happened")
    };
    let state = sight.core.state();
    let is_filled = crate::log::moves::cloning_into(state, name).is_some();
    if (is_filled || state.follows.contains_key(name)) && set.phase == Phase::Forming {
        // A set that follows a server or is being cloned has no primary by design. Its tablets have their own findings.
    } else if !sight.has_primary(set) {
        let why = blocked
            .as_deref()
            .unwrap_or("a new primary is being chosen, or does not accept writes yet");
        about.add(
            Severe,
            Id::NoPrimary,
            format!("{name} has no primary: {why}"),
            explained(),
        );
    } else if let Some(failure) = failure.filter(|it| it.since_ms >= WRITES_WAIT_MS) {
        writes_wait(set, failure, about);
    } else {
        if let Some(why) = blocked {
            about.warn(
                Id::Blocked,
                format!("{name} has a primary, but a change is blocked: {why}"),
                explained(),
            );
        }
        let (count, needed) = (
            sight.acknowledging(set).count(),
            set.durability.acks() as usize,
        );
        let is_known = |alias| !sight.core.health().is_yet_to_come(alias, sight.status.now);
        if set.phase == Phase::Stable && count <= needed && set.ackers.iter().all(is_known) {
            let sentence = format!(
                "{name} has no replica to spare: acknowledgements needed for each write: {needed}; replicas that can acknowledge: {count}"
            );
            about.warn(
                Id::OneLossStopsWrites,
                sentence,
                "Bring a missing tablet back, or add one in a cell that is not excluded. Stop none of its hosts until then"
                    .to_owned(),
            );
        }
    }
    if let Some(hold) = sight.core.state().hold(name, now_ms) {
        let sentence = format!(
            "{name} will not fail over for {}: {}",
            duration_text(hold.until_unix_ms - now_ms),
            hold.reason
        );
        about.warn(
            Id::Held,
            sentence,
            format!("When that work is done: `vtctl hold {name} --end`"),
        );
    }
    versions(sight, name, about);
}

fn versions(sight: ClusterView<'_>, name: &ReplicaSetName, about: &mut About<'_>) {
    let versions = || {
        sight
            .tablets(name)
            .filter_map(|it| sight.report(&it.alias)?.mysql_version)
    };
    if let Some((old, new)) = versions()
        .min()
        .zip(versions().max())
        .filter(|(old, new)| old < new)
    {
        let is_older = |it: &&Tablet| {
            sight
                .report(&it.alias)
                .and_then(|it| it.mysql_version)
                .is_some_and(|it| it < new)
        };
        let older = sight
            .tablets(name)
            .filter(is_older)
            .map(|it| it.alias.to_string());
        let sentence = format!(
            "{name} runs MySQL {} and {}",
            version_text(old),
            version_text(new)
        );
        about.add(
            Note,
            Id::VersionMixed,
            sentence,
            format!(
                "Upgrade {}, the primary last",
                Vec::from_iter(older).join(", ")
            ),
        );
    }
}

fn writes_wait(set: &ReplicaSet, failure: &WriteFailure, about: &mut About<'_>) {
    let name = &set.name;
    let (why, next) = match failure.cause {
        WriteCause::Acknowledgements => (
            "too few replicas acknowledge them",
            "Bring a replica back, and writes resume. Never turn semi-sync off",
        ),
        WriteCause::DiskSpace => (
            "the primary's disk is full",
            "Free disk space on the primary's host, and writes resume",
        ),
        WriteCause::Unknown | WriteCause::Refused => (
            failure.detail.as_str(),
            "Find the session that blocks the primary: `vtctl session list --holding`",
        ),
    };
    let sentence = format!(
        "writes to {name} wait: {why}, for {}; nothing acknowledged is lost",
        duration_text(failure.since_ms)
    );
    about.add(Severe, Id::WritesWait, sentence, next.to_owned());
}

pub(super) fn backups(
    sight: ClusterView<'_>,
    name: &ReplicaSetName,
    scan: &dyn Fn(&ReplicaSetName) -> StoreScan,
    about: &mut About<'_>,
) {
    let Some(context) = sight.core.backups(name, sight.status.now) else {
        if sight
            .core
            .members()
            .shards_of(sight.core.state(), name)
            .next()
            .is_some()
        {
            about.add(
                Note,
                Id::NotBackedUp,
                format!("{name} is not backed up"),
                format!("Add a store with `vtctl store add`, then `vtctl backup schedule {name}`"),
            );
        }
        return;
    };
    for alarm in backup::alarms(&context, &scan(name)) {
        let (id, what) = match alarm.code.as_str() {
            "backup.overdue" => (Id::BackupOld, "has no recent backup"),
            "archive.gap" | "archive.behind" | "archive.diverged" => {
                (Id::RestoreGap, "cannot be restored to every point in time")
            }
            _ => (Id::BackupTrouble, "has a backup problem"),
        };
        about.warn(
            id,
            format!("{name} {what}: {}", alarm.message),
            format!("Fix that problem. `vtctl backup status {name}` shows what can be restored"),
        );
    }
}
