//! The leader's recurring work on a replica set. Each duty reads state, health and time, and
//! proposes at most one command for each record. The decisions themselves are made in `failover`,
//! `schema`, `backup` and `workflow`.

use vt_proto::{
    audit::EventKind,
    ids::{ReplicaSetName, TabletAlias},
    report::Report,
    topology::{Phase, SchemaChangeStatus},
};

use super::Core;
use crate::{
    backup,
    effect::Effect,
    event::Now,
    failover::{
        self, Situation, Verdict,
        membership::{self, Registration},
        phase::revoking,
        table::Trigger,
    },
    intent::backups::LeaderView,
    log::command::{Change, RecordKey, RecordValue},
    schema, workflow,
};

/// The reason why the leader checks a replica set now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A tick has selected this replica set for its periodic check.
    Turn,
    /// One of the replica set's tablets has reported.
    Report {
        has_schema_results: bool,
        has_workflows: bool,
    },
    /// A record that concerns the replica set has changed.
    Commit,
}

impl Core {
    /// Runs the leader's duties for one replica set that are due on this occasion.
    pub(crate) fn do_duties(
        &mut self,
        now: Now,
        set: &ReplicaSetName,
        occasion: Occasion,
        effects: &mut Vec<Effect>,
    ) {
        if let Occasion::Report {
            has_schema_results,
            has_workflows,
        } = occasion
        {
            if has_schema_results {
                self.finish_schema_changes(now, effects);
            }
            if has_workflows {
                self.steer_workflows(now, effects);
            }
        }
        self.keep_pace(now, set, effects);
        match backup::installing(&self.state, set) {
            Some(why) => drop(self.blocked.insert(set.clone(), why)),
            None => self.keep_a_primary(now, set, effects),
        }
        if occasion == Occasion::Turn {
            self.keep_backups(now, set, effects);
        }
    }

    /// The context for decisions about a replica set's backups. None if it is not backed up.
    pub fn backups(&self, set: &ReplicaSetName, now: Now) -> Option<backup::BackupContext<'_>> {
        backup::BackupContext::of(&self.state, &self.members, &self.health, set, now)
    }

    /// The context in which an operator's request about backups is validated.
    pub fn leader_view(&self, now: Now) -> LeaderView<'_> {
        LeaderView {
            state: &self.state,
            members: &self.members,
            health: &self.health,
            now,
        }
    }

    fn keep_backups(&mut self, now: Now, set: &ReplicaSetName, effects: &mut Vec<Effect>) {
        let Some(context) = self.backups(set, now) else {
            return;
        };
        // One proposal at a time for each store, because the limit on concurrent backups spans its replica sets.
        let key = RecordKey::Store(context.policy.store.clone());
        if !self.proposals.is_open(&key)
            && let Some(commit) = backup::decide(&context)
        {
            self.propose(now, key, commit.changes, commit.events, effects);
        }
    }

    /// Registers the reporting tablet and logs its news as audit events. Returns false if its reports are refused.
    pub(crate) fn admit(&mut self, now: Now, report: &Report, effects: &mut Vec<Effect>) -> bool {
        let alias = &report.tablet.alias;
        if let Some(why) = backup::of_older_lineage(&self.state, report) {
            self.refuse(now, alias, why, effects);
            return false;
        }
        match membership::register(&self.state, &self.members, &self.health, now, report) {
            Registration::Known => drop(self.refused.remove(alias)),
            Registration::Propose { changes, event } => {
                drop(self.refused.remove(alias));
                let key = RecordKey::Tablet(alias.clone());
                self.propose(now, key, changes, vec![event], effects);
            }
            Registration::Refused(why) => {
                self.refuse(now, alias, why, effects);
                return false;
            }
        }
        if let Some(event) = self.notices.next(&self.state, now, report) {
            let key = RecordKey::Tablet(alias.clone());
            self.propose(now, key, Vec::new(), vec![event], effects);
        }
        true
    }

    fn refuse(&mut self, now: Now, alias: &TabletAlias, why: String, effects: &mut Vec<Effect>) {
        if self.refused.get(alias) == Some(&why) {
            return;
        }
        let event = membership::event(now, alias, EventKind::TabletRefused, why.clone());
        self.refused.insert(alias.clone(), why);
        let key = RecordKey::Tablet(alias.clone());
        self.propose(now, key, Vec::new(), vec![event], effects);
    }

    fn keep_a_primary(&mut self, now: Now, set: &ReplicaSetName, effects: &mut Vec<Effect>) {
        let key = RecordKey::ReplicaSet(set.clone());
        let Some(record) = self.state.replica_sets.get(set) else {
            self.seen.remove(set);
            self.blocked.remove(set);
            self.rounds.watch(set, false);
            return;
        };
        let mass_failure = self.mass_failure.is_on(now);
        let seen = self.seen.entry(set.clone()).or_default();
        seen.look(record.revision, now);
        if self.proposals.is_open(&key) {
            self.rounds.watch(set, true);
            return;
        }
        let mut situation = Situation {
            state: &self.state,
            members: &self.members,
            health: &self.health,
            now,
            set: record,
            since_ms: seen.since_ms,
            found_ms: seen.found_ms,
            mass_failure,
        };
        if seen.found_ms.is_none() && revoking::is_found(&situation) {
            seen.found_ms = Some(now.monotonic_ms);
            situation.found_ms = seen.found_ms;
        }
        let verdict = failover::decide(&situation);
        let primary = record.value.primary.as_ref();
        let is_well = record.value.phase == Phase::Stable
            && verdict == Verdict::Wait
            && primary.is_some_and(|primary| self.health.is_heard(primary));
        self.rounds.watch(set, !is_well);
        match verdict {
            Verdict::Wait => drop(self.blocked.remove(set)),
            Verdict::Blocked(why) => drop(self.blocked.insert(set.clone(), why)),
            Verdict::Commit {
                trigger: Trigger::PrimaryDead,
                ..
            } if !self.rounds.admit_failover() => {}
            Verdict::Commit {
                record: new,
                events,
                trigger,
            } => {
                self.blocked.remove(set);
                let mut changes = Vec::new();
                if trigger == Trigger::RegionLost {
                    changes.extend(backup::loss_accepted(&self.state, &new));
                }
                changes.push(Change::put(record.revision, RecordValue::ReplicaSet(*new)));
                self.propose(now, key, changes, events, effects);
            }
        }
    }

    /// Advances the unfinished workflows. A workflow may span replica sets, so this also runs once per tick.
    pub(crate) fn steer_workflows(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let unfinished = self
            .state
            .workflows
            .values()
            .filter(|it| !it.value.is_finished())
            // Skips workflows with a pending proposal: rebuilding a switch's thousands of changes each tick is slow.
            .filter(|it| !self.proposals.is_open(&RecordKey::Workflow(it.value.id)));
        let decided = unfinished.filter_map(|it| {
            let commit = workflow::decide(workflow::Situation {
                state: &self.state,
                health: &self.health,
                now,
                workflow: &it.value,
            })?;
            Some((RecordKey::Workflow(it.value.id), commit))
        });
        for (key, (changes, event)) in Vec::from_iter(decided) {
            self.propose(now, key, changes, vec![event], effects);
        }
    }

    fn finish_schema_changes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let pending = self
            .state
            .schema_changes
            .values()
            .filter(|change| change.value.status == SchemaChangeStatus::Pending);
        let finished: Vec<_> = pending
            .filter_map(|change| {
                let (changes, event) = schema::finish(&self.state, &self.health, now, change)?;
                Some((RecordKey::SchemaChange(change.value.id), changes, event))
            })
            .collect();
        for (key, changes, event) in finished {
            self.propose(now, key, changes, vec![event], effects);
        }
    }
}
