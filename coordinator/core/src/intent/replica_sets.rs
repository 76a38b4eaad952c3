//! Requests to delete a replica set. Its backups and their policy stay: see `backup::retired`.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupState},
    ids::ReplicaSetName,
    topology::ReplicaSet,
    wire::WorkflowStep as Step,
    workflow::{Phase, Workflow},
};

use super::{backups::LeaderView, event, list, refuse, the_set};
use crate::{
    backup::{Commit, backups_of, restores_of, retired},
    log::{
        command::{RecordKey, RecordValue},
        moves,
        refusal::Refusal,
    },
    workflow::{self, Situation},
};

impl LeaderView<'_> {
    pub fn delete_replica_set(&self, name: &ReplicaSetName) -> Result<Commit, Refusal> {
        let (state, key) = (self.state, RecordKey::ReplicaSet(name.clone()));
        let set = &the_set(state, Some(name))?.value;
        self.check_unused(name)?;
        let mut commit = self.finish_moves(name)?;
        let aliases = Vec::from_iter(self.members.of_set(name));
        let may_run = |alias| {
            self.health.answer(alias, self.now).is_some()
                || self.health.is_yet_to_come(alias, self.now)
        };
        let running = list(aliases.iter().copied().filter(|it| may_run(*it)));
        if !running.is_empty() {
            return refuse(format!(
                "the agents of {running} may still be running and would register again: stop them first, with `systemctl disable --now vt-agent vt-mysqld` on their hosts"
            ));
        }
        commit.changes.retain(|it| it.key != key);
        for alias in aliases.iter().copied() {
            commit.delete(state, RecordKey::Tablet(alias.clone()));
            if state.drains.contains_key(alias) {
                commit.delete(state, RecordKey::Drain(alias.clone()));
            }
        }
        if state.holds.contains_key(name) {
            commit.delete(state, RecordKey::Hold(name.clone()));
        }
        if state.preferred_cells.contains_key(name) {
            commit.delete(state, RecordKey::PreferredCell(name.clone()));
        }
        self.stop_backups(set, &mut commit);
        let message = format!(
            "replica set {name} was deleted with its {} tablets",
            aliases.len()
        );
        commit
            .events
            .push(event(self.now, EventKind::ReplicaSetDeleted, &key, message));
        commit.delete(state, key);
        Ok(commit)
    }

    fn check_unused(&self, name: &ReplicaSetName) -> Result<(), Refusal> {
        if self.state.follows.contains_key(name) {
            return refuse(format!(
                "replica set {name} follows an old server: run `vtctl replica-set forget {name}` first"
            ));
        }
        let mut keyspaces = Vec::from_iter(self.state.shards_of(name).map(|it| &it.value.keyspace));
        keyspaces.dedup();
        if !keyspaces.is_empty() {
            return refuse(format!(
                "replica set {name} has shards of {}: move them with `vtctl shard move`, or delete those keyspaces; if its hosts are lost, see `vtctl restore replica-set`",
                list(keyspaces.iter())
            ));
        }
        match restores_of(self.state, name).find(|it| it.is_under_way()) {
            Some(it) => refuse(format!(
                "{0} is under way: wait for it, or run `vtctl restore cancel {0}`",
                it.id
            )),
            None => Ok(()),
        }
    }

    /// Finishes moves that only wait for the deleted replica set to drop its copy. They would otherwise never end.
    fn finish_moves(&self, name: &ReplicaSetName) -> Result<Commit, Refusal> {
        let (
            Self {
                state, health, now, ..
            },
            mut commit,
        ) = (*self, Commit::default());
        for (workflow, moved) in
            moves::unfinished(state).filter(|(_, it)| it.from == *name || it.to == *name)
        {
            let home = moved.sides(workflow.switched).0;
            let report = Situation {
                state,
                health,
                now,
                workflow,
            }
            .report(home);
            if workflow.phase != Phase::Cleaning
                || report.is_none_or(|it| it.step() != Step::Cleaned)
            {
                return refuse(format!(
                    "workflow {0} moves data to or from {name}: complete or cancel it first; it need not have ended on {name}; see `vtctl workflow show {0}`",
                    workflow.name()
                ));
            }
            let finished = Workflow {
                phase: Phase::Finished,
                changed_ms: now.unix_ms,
                ..workflow.clone()
            };
            for value in workflow::changes(state, finished)
                .into_iter()
                .filter_map(|it| it.value)
            {
                commit.put(state, value);
            }
        }
        Ok(commit)
    }

    fn stop_backups(&self, set: &ReplicaSet, commit: &mut Commit) {
        if let Some(policy) = self.state.backup_policies.get(&set.name) {
            let policy = retired::closed(policy.value.clone(), set);
            commit.put(self.state, RecordValue::BackupPolicy(policy));
        }
        for backup in backups_of(self.state, &set.name).filter(|it| it.is_under_way()) {
            let state = match (backup.state, backup.verified_ms) {
                (BackupState::Copying, _) => BackupState::Failed,
                (_, Some(_)) => BackupState::Verified,
                (_, None) => BackupState::Stored,
            };
            commit.put(
                self.state,
                RecordValue::Backup(Backup {
                    state,
                    worker: None,
                    ..backup.clone()
                }),
            );
        }
    }
}
