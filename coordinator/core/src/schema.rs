//! Decides when a schema change has finished: every primary that had to run it has reported its result.

use vt_proto::{
    audit::EventKind,
    epoch::Revision,
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
    topology::{AuditEvent, SchemaChange, SchemaChangeStatus},
};

use crate::{
    event::Now,
    health::Health,
    log::{
        command::{Change, RecordKey, RecordValue},
        state::{State, Versioned},
    },
};

/// How many finished schema changes are kept for operators to read.
pub const FINISHED_KEPT_MAX: usize = 1_000;

/// The commit that finishes a pending schema change, if its outcome is known.
pub fn finish(
    state: &State,
    health: &Health,
    now: Now,
    change: &Versioned<SchemaChange>,
) -> Option<(Vec<Change>, AuditEvent)> {
    let status = outcome(state, health, now, &change.value)?;
    let (kind, message) = match &status {
        SchemaChangeStatus::Failed { error } => (EventKind::SchemaFailed, error.clone()),
        _ => (
            EventKind::SchemaDone,
            "every primary has applied the schema change".to_owned(),
        ),
    };
    let done = SchemaChange {
        status,
        ..change.value.clone()
    };
    let key = RecordKey::SchemaChange(change.value.id);
    let mut changes = vec![Change::put(
        change.revision,
        RecordValue::SchemaChange(done),
    )];
    changes.extend(touch_shards(state, &change.value));
    changes.extend(forget_oldest(state));
    let event = AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: kind.to_string(),
        subject: key.to_string(),
        message,
        evidence: Vec::new(),
    };
    Some((changes, event))
}

/// Why a keyspace's schema must not be changed now: DDL from a newer primary may stop an older replica.
pub fn unproven(state: &State, health: &Health, keyspace: &KeyspaceName) -> Option<String> {
    let version = |alias: &TabletAlias| health.get(alias)?.report.mysql_version;
    let sets = state.shards_in(keyspace).map(|it| &it.value.replica_set);
    sets.filter_map(|set| state.replica_sets.get(set))
        .find_map(|set| {
            let primary = set.value.primary.as_ref()?;
            let newest = version(primary)?;
            let tablets = state.tablets.values().map(|it| &it.value);
            let mut others = tablets.filter(|it| it.replica_set == set.value.name);
            let older = others.find(|it| version(&it.alias).is_some_and(|it| it < newest))?;
            Some(format!(
                "{} runs an older MySQL than its primary {primary}, and this change may break its replication: upgrade it first, or make it primary \
                 (`vtctl replica-set switchover {} --to {}`)",
                older.alias, set.value.name, older.alias
            ))
        })
}

/// Rewrites the keyspace's shard records unchanged, so that their new revision raises the agents' generation.
pub fn touch_shards<'a>(
    state: &'a State,
    change: &'a SchemaChange,
) -> impl Iterator<Item = Change> + 'a {
    state
        .shards_in(&change.keyspace)
        .map(|shard| Change::put(shard.revision, RecordValue::Shard(shard.value.clone())))
}

fn outcome(
    state: &State,
    health: &Health,
    now: Now,
    change: &SchemaChange,
) -> Option<SchemaChangeStatus> {
    let mut waiting = false;
    for shard in state.shards_in(&change.keyspace) {
        match result(state, health, now, &shard.value.replica_set, change.id) {
            None => waiting = true,
            Some(None) => {}
            Some(Some(error)) => {
                return Some(SchemaChangeStatus::Failed {
                    error: format!("shard {}: {error}", shard.value.range),
                });
            }
        }
    }
    (!waiting).then_some(SchemaChangeStatus::Done)
}

/// The primary's result for a schema change: None if not reported yet, `Some(None)` if done, or else its error.
fn result(
    state: &State,
    health: &Health,
    now: Now,
    set: &ReplicaSetName,
    id: u64,
) -> Option<Option<String>> {
    let primary = state.replica_sets.get(set)?.value.primary.as_ref()?;
    let report = health.answer(primary, now)?;
    let result = report.schema_results.iter().find(|r| r.id == id)?;
    Some(result.error.clone())
}

fn forget_oldest(state: &State) -> Option<Change> {
    let finished = state
        .schema_changes
        .values()
        .filter(|change| change.value.status != SchemaChangeStatus::Pending);
    if finished.clone().count() < FINISHED_KEPT_MAX {
        return None;
    }
    let oldest = finished.min_by_key(|change| change.value.id)?;
    assert!(oldest.revision > Revision::ZERO, "a record has a revision");
    Some(Change::delete(
        oldest.revision,
        RecordKey::SchemaChange(oldest.value.id),
    ))
}
