//! The context for decisions about one replica set's backups, and helpers that build their commits.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupPolicy, Restore},
    ids::{ReplicaSetName, TabletAlias},
    report::Report,
    task::{ArchiveReport, JobId, JobReport},
    topology::{AuditEvent, Phase, ReplicaSet, Tablet},
};

use super::{calendar, retired};
use crate::{
    event::Now,
    health::Health,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        set_members::SetMembers,
        state::State,
    },
};

/// A worker that has not reported for this long loses its job.
const WORKER_SILENCE_MS: u64 = 60_000;

/// The backups of a replica set, oldest first.
pub fn backups_of<'a>(
    state: &'a State,
    set: &'a ReplicaSetName,
) -> impl Iterator<Item = &'a Backup> {
    let from = state.backups.range((set.clone(), String::new())..);
    from.map(|(_, it)| &it.value)
        .take_while(move |it| it.set == *set)
}

/// The restores of a replica set, oldest first.
pub fn restores_of<'a>(
    state: &'a State,
    set: &'a ReplicaSetName,
) -> impl Iterator<Item = &'a Restore> {
    let from = state.restores.range((set.clone(), String::new())..);
    from.map(|(_, it)| &it.value)
        .take_while(move |it| it.set == *set)
}

/// Changes of records, and the events that explain them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    pub changes: Vec<Change>,
    pub events: Vec<AuditEvent>,
}

impl Commit {
    /// Writes a record, in place of an earlier change of it in this commit.
    pub(crate) fn put(&mut self, state: &State, value: RecordValue) {
        let key = value.key();
        self.changes.retain(|change| change.key != key);
        self.changes
            .push(Change::put(state.revision_of(&key), value));
    }

    pub(crate) fn delete(&mut self, state: &State, key: RecordKey) {
        self.changes
            .push(Change::delete(state.revision_of(&key), key));
    }

    pub(crate) fn append(&mut self, mut other: Commit) {
        self.changes
            .retain(|it| other.changes.iter().all(|new| new.key != it.key));
        self.changes.append(&mut other.changes);
        self.events.append(&mut other.events);
    }

    pub fn into_command(self, request_id: &str) -> Command {
        Command::new(request_id.to_owned(), self.changes, self.events)
    }
}

/// The inputs for decisions about the backups of one replica set.
#[derive(Clone, Copy)]
pub struct BackupContext<'a> {
    pub state: &'a State,
    pub members: &'a SetMembers,
    pub health: &'a Health,
    /// The replica set's record, or a placeholder if it was deleted. `policy` always has the real name.
    pub set: &'a ReplicaSet,
    pub policy: &'a BackupPolicy,
    pub now: Now,
}

impl<'a> BackupContext<'a> {
    /// Builds the context. None if the replica set has no backup policy, or the policy's store was removed.
    pub fn of(
        state: &'a State,
        members: &'a SetMembers,
        health: &'a Health,
        set: &ReplicaSetName,
        now: Now,
    ) -> Option<Self> {
        let policy = &state.backup_policies.get(set)?.value;
        state.stores.get(&policy.store)?;
        let set = match state.replica_sets.get(set) {
            Some(record) => &record.value,
            None => retired::is_deleted(state, set).then(|| &*retired::NO_SET)?,
        };
        Some(Self {
            state,
            members,
            health,
            set,
            policy,
            now,
        })
    }

    pub fn is_deleted(&self) -> bool {
        retired::is_deleted(self.state, &self.policy.set)
    }

    pub fn backups(&self) -> impl Iterator<Item = &'a Backup> + use<'a> {
        backups_of(self.state, &self.policy.set)
    }

    pub fn restores(&self) -> impl Iterator<Item = &'a Restore> + use<'a> {
        restores_of(self.state, &self.policy.set)
    }

    pub fn tablets(&self) -> impl Iterator<Item = &'a Tablet> + use<'a> {
        let state = self.state;
        let aliases = self.members.of_set(&self.policy.set);
        aliases.filter_map(move |alias| Some(&state.tablets.get(alias)?.value))
    }

    /// The archiver's latest report, if it is for the current epoch.
    pub fn archive(&self) -> Option<&'a ArchiveReport> {
        let tasks = self
            .last_report(self.policy.archiver.as_ref()?)?
            .tasks
            .as_ref()?;
        tasks
            .archive
            .as_ref()
            .filter(|it| it.epoch == self.set.epoch)
    }

    /// The job states in a tablet's latest report.
    pub fn jobs(&self, alias: &TabletAlias) -> &'a [JobReport] {
        let tasks = self.last_report(alias).and_then(|it| it.tasks.as_ref());
        tasks.map_or(&[], |it| &it.jobs)
    }

    /// The newest backup that has passed a test restore.
    pub fn newest_proven(&self) -> Option<&'a Backup> {
        self.backups().filter(|it| it.is_proven()).last()
    }

    pub(super) fn job(&self, alias: &TabletAlias, id: &JobId) -> Option<&'a JobReport> {
        self.jobs(alias).iter().find(|job| job.id == *id)
    }

    pub(crate) fn answer(&self, alias: &TabletAlias) -> Option<&'a Report> {
        self.health.answer(alias, self.now)
    }

    pub(super) fn last_report(&self, alias: &TabletAlias) -> Option<&'a Report> {
        self.health.get(alias).map(|it| &it.report)
    }

    pub(super) fn is_gone(&self, alias: &TabletAlias) -> bool {
        !self.state.tablets.contains_key(alias)
            || self.health.silent_ms(alias, self.now) > WORKER_SILENCE_MS
    }

    pub(super) fn is_stable(&self) -> bool {
        self.set.phase == Phase::Stable
    }

    pub(super) fn is_primary(&self, alias: &TabletAlias) -> bool {
        self.set.primary.as_ref() == Some(alias)
    }

    /// Whether a restore that is under way reads this backup.
    pub(crate) fn is_read(&self, backup: &Backup) -> bool {
        self.restores()
            .any(|it| it.is_under_way() && it.point.backup == backup.id)
    }

    pub(super) fn age_ms(&self, unix_ms: u64) -> u64 {
        self.now.unix_ms.saturating_sub(unix_ms)
    }

    /// A new backup record with an unused id. No tablet is assigned to it yet.
    pub(crate) fn new_backup(&self) -> Backup {
        let (set, now_ms) = (&self.policy.set, self.now.unix_ms);
        let id = calendar::free_id(set.as_str(), now_ms, |id| {
            self.backups().any(|it| it.id == id)
        });
        Backup::asked(set.clone(), id, self.policy.lineage, now_ms)
    }

    /// Starts a commit that writes the backup policy, so that concurrent decisions conflict and agents get new tasks.
    pub(crate) fn with_policy(&self, change: impl FnOnce(&mut BackupPolicy)) -> Commit {
        let (mut commit, mut policy) = (Commit::default(), self.policy.clone());
        change(&mut policy);
        commit.put(self.state, RecordValue::BackupPolicy(policy));
        commit
    }

    pub(crate) fn commit(&self, value: RecordValue, kind: EventKind, message: String) -> Commit {
        let mut commit = self.with_policy(|_| ());
        commit.events.push(AuditEvent {
            time_unix_ms: self.now.unix_ms,
            kind: kind.to_string(),
            subject: value.key().to_string(),
            message,
            evidence: Vec::new(),
        });
        commit.put(self.state, value);
        commit
    }

    /// A commit that stores the backup record, with the audit message "backup ID `what`".
    pub(crate) fn with_backup(&self, mut backup: Backup, kind: EventKind, what: &str) -> Commit {
        backup.changed_ms = self.now.unix_ms;
        let message = format!("backup {} {what}", backup.id);
        self.commit(RecordValue::Backup(backup), kind, message)
    }

    /// A commit that stores the restore record, with the audit message "ID `what`".
    pub(crate) fn with_restore(&self, mut restore: Restore, kind: EventKind, what: &str) -> Commit {
        restore.changed_ms = self.now.unix_ms;
        let message = format!("{} {what}", restore.id);
        self.commit(RecordValue::Restore(restore), kind, message)
    }
}
