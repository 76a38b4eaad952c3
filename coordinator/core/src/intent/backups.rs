//! Operators' requests about stores, backup policies and backups. `backup` decides the steps that follow.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupPolicy, BackupRules, BackupState, DAY_MS, MINUTE_MS, Store},
    ids::{KeyspaceName, ReplicaSetName, StoreName, TabletAlias},
};

use super::{event, known_keyspace, list, missing, refuse, the_set};
use crate::{
    backup::{self, BackupContext, Commit, backups_of, restores_of, retired::is_deleted},
    event::Now,
    health::Health,
    log::{
        command::{RecordKey, RecordValue},
        moves,
        refusal::Refusal,
        set_members::SetMembers,
        state::State,
    },
};

/// The maximum for any period in a backup policy.
const PERIOD_MS_MAX: u64 = 100 * 365 * DAY_MS;

/// The leader's state, against which operators' requests are validated.
#[derive(Clone, Copy)]
pub struct LeaderView<'a> {
    pub state: &'a State,
    pub members: &'a SetMembers,
    pub health: &'a Health,
    pub now: Now,
}

/// An operator's action on one backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupChange {
    Verify,
    Pin(bool),
    Delete { force: bool },
}

impl<'a> LeaderView<'a> {
    /// The backup context of a replica set that is backed up, or was until it was deleted.
    pub fn context(&self, set: &ReplicaSetName) -> Result<BackupContext<'a>, Refusal> {
        if !is_deleted(self.state, set) {
            the_set(self.state, Some(set))?;
        }
        match BackupContext::of(self.state, self.members, self.health, set, self.now) {
            Some(context) => Ok(context),
            None => missing(format!(
                "replica set {set} has no backups: see `vtctl backup create --help`"
            )),
        }
    }

    /// The named store, or the only one.
    pub fn store(&self, name: Option<&StoreName>) -> Result<&'a Store, Refusal> {
        let stores = &self.state.stores;
        let only = stores.values().next().filter(|_| stores.len() == 1);
        match (name.map_or(only, |name| stores.get(name)), name) {
            (Some(store), _) => Ok(&store.value),
            _ if stores.is_empty() => {
                missing("there is no store: add one with `vtctl store add`".to_owned())
            }
            (None, Some(name)) => missing(format!(
                "there is no store {name}; the stores are: {}",
                list(stores.keys())
            )),
            (None, None) => refuse(format!(
                "choose a store with `vtctl backup schedule --store`: {}",
                list(stores.keys())
            )),
        }
    }

    /// Records a store.
    pub fn add_store(&self, store: &Store) -> Result<Commit, Refusal> {
        let (state, name) = (self.state, &store.name);
        let mut commit = Commit::default();
        for other in state.stores.values().map(|it| &it.value) {
            if other == store {
                return Ok(commit);
            }
            if (other.name == *name) != (other.url == store.url) {
                return Err(Refusal::Exists {
                    reason: format!("store {} at {} exists already", other.name, other.url),
                });
            }
        }
        for policy in self.users_of(name) {
            commit.put(state, RecordValue::BackupPolicy(policy.clone()));
        }
        commit.put(state, RecordValue::Store(store.clone()));
        let key = store
            .key_id
            .as_ref()
            .map_or("not encrypted".to_owned(), |id| format!("with key {id}"));
        let message = format!("store {name} is at {}, {key}", store.url);
        commit.events.push(event(
            self.now,
            EventKind::StoreAdded,
            &RecordKey::Store(name.clone()),
            message,
        ));
        Ok(commit)
    }

    /// Deletes the records of a store and of the backups in it.
    pub fn remove_store(&self, name: &StoreName) -> Result<Commit, Refusal> {
        self.store(Some(name))?;
        let mut commit = Commit::default();
        for policy in self.users_of(name) {
            let set = &policy.set;
            if policy.rules.archive || policy.rules.every_ms.is_some() {
                return refuse(format!(
                    "replica set {set} uses store {name}: run `vtctl backup stop {set}` first"
                ));
            }
            self.forget_backups(set, &mut commit)?;
            commit.put(self.state, RecordValue::BackupPolicy(policy.clone()));
        }
        let (key, message) = (
            RecordKey::Store(name.clone()),
            format!("store {name} was removed; its objects were not deleted"),
        );
        commit
            .events
            .push(event(self.now, EventKind::StoreRemoved, &key, message));
        commit.delete(self.state, key);
        Ok(commit)
    }

    fn users_of(&self, store: &StoreName) -> impl Iterator<Item = &'a BackupPolicy> {
        let policies = self.state.backup_policies.values().map(|it| &it.value);
        policies.filter(move |it| it.store == *store)
    }

    fn forget_backups(&self, set: &ReplicaSetName, commit: &mut Commit) -> Result<(), Refusal> {
        if let Some(restore) = restores_of(self.state, set).find(|it| it.is_under_way()) {
            return refuse(format!(
                "{} is reading the store: wait for it, or cancel it",
                restore.id
            ));
        }
        for backup in backups_of(self.state, set) {
            commit.delete(
                self.state,
                RecordKey::Backup(set.clone(), backup.id.clone()),
            );
        }
        Ok(())
    }

    /// The named replica set, those of a keyspace, or all.
    pub fn sets(
        &self,
        set: Option<&ReplicaSetName>,
        keyspace: Option<&KeyspaceName>,
    ) -> Result<Vec<ReplicaSetName>, Refusal> {
        let mut sets: Vec<ReplicaSetName> = match (set, keyspace) {
            (None, Some(keyspace)) => {
                known_keyspace(self.state, keyspace)?;
                self.state
                    .shards_in(keyspace)
                    .map(|it| it.value.replica_set.clone())
                    .collect()
            }
            (None, None) if !self.state.replica_sets.is_empty() => {
                self.state.replica_sets.keys().cloned().collect()
            }
            _ => vec![the_set(self.state, set)?.value.name.clone()],
        };
        sets.sort();
        sets.dedup();
        Ok(sets)
    }

    /// A replica set's backup policy, or a new one if the store changes. The new policy keeps the old one's lineage.
    fn policy(
        &self,
        set: &ReplicaSetName,
        store: Option<&StoreName>,
    ) -> Result<BackupPolicy, Refusal> {
        let old = self.state.backup_policies.get(set).map(|it| &it.value);
        let current = old.filter(|it| self.state.stores.contains_key(&it.store));
        if let Some(policy) = current.filter(|it| store.is_none_or(|store| *store == it.store)) {
            return Ok(policy.clone());
        }
        moves::check_unreserved(self.state, set).map_err(Refusal::invalid)?;
        let rules = current.map(|it| it.rules.clone()).unwrap_or_default();
        let store = self.store(store)?.name.clone();
        Ok(BackupPolicy {
            lineage: old.map_or(0, |it| it.lineage),
            forks_at: old.map(|it| it.forks_at).unwrap_or_default(),
            ..BackupPolicy::new(set.clone(), store, rules, self.now.unix_ms)
        })
    }

    /// Changes the backup rules of these replica sets. Those whose rules already match are left unchanged.
    pub fn set_rules(
        &self,
        sets: &[ReplicaSetName],
        store: Option<&StoreName>,
        change: impl Fn(&mut BackupRules),
    ) -> Result<Commit, Refusal> {
        let (mut commit, mut changed) = (Commit::default(), Vec::new());
        for set in sets {
            let old = self.state.backup_policies.get(set).map(|it| &it.value);
            let mut policy = self.policy(set, store)?;
            change(&mut policy.rules);
            let rules = &policy.rules;
            let every_ms = rules.every_ms.unwrap_or(DAY_MS);
            if every_ms < MINUTE_MS || every_ms.max(rules.keep_ms).max(rules.log_ms) > PERIOD_MS_MAX
            {
                return refuse(
                    "backups must be at least a minute apart, and no period may be longer than 100 years"
                        .to_owned(),
                );
            }
            if old == Some(&policy) {
                continue;
            }
            if old.is_some_and(|old| old.store != policy.store) {
                self.forget_backups(set, &mut commit)?;
            }
            policy.archiver.take_if(|_| !rules.archive);
            policy.since_ms = self.now.unix_ms;
            changed.push((set, described(&policy)));
            commit.put(self.state, RecordValue::BackupPolicy(policy));
        }
        if let Some((first, _)) = changed.first() {
            let message = format!(
                "the backup rules of {} were changed",
                list(changed.iter().map(|it| it.0))
            );
            let mut event = event(
                self.now,
                EventKind::BackupRules,
                &RecordKey::BackupPolicy((*first).clone()),
                message,
            );
            event.evidence.extend(
                changed
                    .into_iter()
                    .map(|(set, rules)| (set.to_string(), rules)),
            );
            crate::log::audit::shorten(&mut event);
            commit.events.push(event);
        }
        Ok(commit)
    }

    /// Finds a replica set by its name, by a tablet's alias, or by a shard as `keyspace/range`.
    pub fn target(&self, word: &str) -> Result<(ReplicaSetName, Option<TabletAlias>), Refusal> {
        let state = self.state;
        let set = word.parse::<ReplicaSetName>().ok();
        let tablet = word
            .parse::<TabletAlias>()
            .ok()
            .and_then(|it| state.tablets.get(&it));
        // Vitess names the only shard of a keyspace `0`.
        let shard = word
            .strip_suffix("/0")
            .map_or(word.to_owned(), |keyspace| format!("{keyspace}/-"));
        let shard = state
            .shards
            .values()
            .find(|it| format!("{}/{}", it.value.keyspace, it.value.range) == shard);
        match (set, tablet, shard) {
            (Some(set), ..) if state.replica_sets.contains_key(&set) => Ok((set, None)),
            (_, Some(it), _) => Ok((it.value.replica_set.clone(), Some(it.value.alias.clone()))),
            (.., Some(it)) => Ok((it.value.replica_set.clone(), None)),
            _ if word.is_empty() => Ok((the_set(state, None)?.value.name.clone(), None)),
            _ => missing(format!(
                "there is no replica set, tablet or shard {word}; the replica sets are: {}",
                list(state.replica_sets.keys())
            )),
        }
    }

    /// Asks for a backup. The first one of a set also starts its archive.
    pub fn create_backup(
        &self,
        target: &str,
        tablet: Option<&TabletAlias>,
        allow_primary: bool,
    ) -> Result<Commit, Refusal> {
        let (set, named) = self.target(target)?;
        let (
            policy,
            Self {
                state,
                members,
                health,
                now,
            },
        ) = (self.policy(&set, None)?, *self);
        let context = BackupContext {
            state,
            members,
            health,
            now,
            set: &the_set(state, Some(&set))?.value,
            policy: &policy,
        };
        if let Some(other) = context
            .backups()
            .find(|it| it.state == BackupState::Copying)
        {
            return refuse(format!(
                "backup {0} is under way: wait for it, or end it with `vtctl backup delete {0}`",
                other.id
            ));
        }
        let backup = Backup {
            asked_tablet: tablet.cloned().or(named),
            allow_primary,
            ..context.new_backup()
        };
        if let Some(alias) = &backup.asked_tablet {
            if !context.tablets().any(|it| it.alias == *alias) {
                return missing(format!("replica set {set} has no tablet {alias}"));
            }
            if let Some(why) = backup::unfit(&context, &backup, alias) {
                return refuse(format!("{alias} {why}"));
            }
        }
        Ok(context.with_backup(backup, EventKind::BackupAsked, "was requested"))
    }

    pub fn change_backup(&self, id: &str, change: BackupChange) -> Result<Commit, Refusal> {
        let mut all = self.state.backups.values().map(|it| &it.value);
        let Some(mut backup) = all
            .find(|it| it.id == id && it.state != BackupState::Deleting)
            .cloned()
        else {
            return missing(format!("there is no backup {id}: see `vtctl backup list`"));
        };
        let context = self.context(&backup.set)?;
        let is_last =
            backup.is_proven() && context.backups().filter(|it| it.is_proven()).count() == 1;
        let (kind, what) = match change {
            BackupChange::Verify if backup.copy.is_none() => {
                return refuse(format!("backup {id} has no copy to verify"));
            }
            BackupChange::Verify if context.is_deleted() => {
                return refuse(format!(
                    "replica set {} was deleted, so no tablet can verify {id}: use `vtctl store check --read-all`, or restore a keyspace from it",
                    backup.set
                ));
            }
            BackupChange::Verify => {
                backup
                    .verified_ms
                    .take_if(|_| backup.state == BackupState::Damaged);
                (backup.state, backup.failed_on) = (BackupState::Verifying, Vec::new());
                (EventKind::BackupChanged, "is queued for a test restore")
            }
            BackupChange::Pin(pinned) => {
                backup.pinned = pinned;
                (
                    EventKind::BackupChanged,
                    if pinned {
                        "is pinned"
                    } else {
                        "is no longer pinned"
                    },
                )
            }
            BackupChange::Delete { .. } if backup.pinned => {
                return refuse(format!(
                    "backup {id} is pinned: run `vtctl backup unpin {id}` first"
                ));
            }
            BackupChange::Delete { .. } if context.is_read(&backup) => {
                return refuse(format!(
                    "a restore is reading backup {id}: wait for it, or cancel it"
                ));
            }
            BackupChange::Delete { force: false } if is_last => {
                return refuse(format!(
                    "{id} is the only verified backup of {}: create another one first, or use --force",
                    backup.set
                ));
            }
            BackupChange::Delete { .. } => {
                (backup.state, backup.worker) = (BackupState::Deleting, None);
                (EventKind::BackupDeleted, "was deleted")
            }
        };
        Ok(context.with_backup(backup, kind, what))
    }
}

/// Describes a backup policy for the audit log. A period of 0 means none.
fn described(policy: &BackupPolicy) -> String {
    let rules = &policy.rules;
    let log_ms = if rules.archive { rules.log_ms } else { 0 };
    let [every, at, keep, log] = [
        rules.every_ms.unwrap_or(0),
        rules.at_ms,
        rules.keep_ms,
        log_ms,
    ]
    .map(|ms| ms / MINUTE_MS);
    format!(
        "store {}; in minutes: every {every}, at {at}, keep {keep}, log {log}; {} weekly, {} monthly",
        policy.store, rules.keep_weekly, rules.keep_monthly
    )
}
