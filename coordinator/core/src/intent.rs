//! Validates operators' requests against the current records and turns them into commands. The caller proposes them.

use vt_proto::{
    audit::EventKind,
    epoch::Revision,
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    topology::{
        AuditEvent, Durability, Keyspace, Phase, Raising, ReplicaSet, SchemaChange,
        SchemaChangeStatus, Shard, TabletKind,
    },
};

use crate::{
    event::Now,
    failover::{
        Situation, placement,
        switchover::{approaching, best_fit, fit},
        table::{PhaseName, Trigger},
        timeline,
    },
    health::Health,
    log::{
        checks::{a_home, list, missing, refuse, the_set, whole},
        command::{Change, Command, RecordKey, RecordValue},
        pending_schema::is_under_way,
        refusal::Refusal,
        set_members::SetMembers,
        state::State,
        vschema::BESIDES,
    },
    schema::{touch_shards, unproven},
};

mod attempt;
pub mod backups;
pub mod cells;
pub mod coordinators;
mod drains;
pub mod follows;
mod holds;
pub mod join;
mod lost;
mod prepared;
mod purge;
pub mod query_rules;
mod records;
pub mod regions;
mod replica_sets;
pub mod restores;
pub mod revocations;
mod rules;
mod sharded;
pub mod sql_users;
mod tablets;
mod transaction_mode;
mod users;
mod vschema;
pub mod ways_back;
pub mod workflows;

pub use crate::log::checks::{TEXT_BYTES_MAX, known_keyspace};
pub use attempt::{Attempt, Plan, plan};
pub use drains::{check_exclusive_drain, set_drained};
pub use holds::set_hold;
pub use lost::forget_lost;
pub use prepared::{end_prepared, holder};
pub use purge::{purge_keyspace, purger};
pub use records::write_records;
pub use rules::apply_routing_rules;
pub use sharded::create_sharded_keyspace;
pub use tablets::delete_tablet;
pub use transaction_mode::set_transaction_mode;
pub use users::{Alteration, alter_user, create_user, drop_user};
pub use vschema::{alter_vschema, apply_vschema, replace_vschema, vschema_change};

/// The maximum number of statements in one schema change.
pub const STATEMENTS_MAX: usize = 4_096;
/// The maximum number of schema changes that may be pending at the same time.
pub const PENDING_MAX: usize = 100;

fn command(request_id: &str, changes: Vec<Change>, event: AuditEvent) -> Command {
    Command::new(request_id.to_owned(), changes, vec![event])
}

fn event(now: Now, kind: EventKind, key: &RecordKey, message: String) -> AuditEvent {
    AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: kind.to_string(),
        subject: key.to_string(),
        message,
        evidence: Vec::new(),
    }
}

/// Creates an unsharded keyspace on the named replica set or, if none is named, on the only one.
pub fn create_keyspace(
    state: &State,
    name: &KeyspaceName,
    replica_set: Option<&ReplicaSetName>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    check_new_name(state, name)?;
    let set = a_home(state, replica_set)?;
    let key = RecordKey::Keyspace(name.clone());
    let event = event(
        now,
        EventKind::KeyspaceCreated,
        &key,
        format!(
            "keyspace {name} was created on replica set {}",
            set.value.name
        ),
    );
    let shard = Shard {
        keyspace: name.clone(),
        range: KeyRange::full(),
        replica_set: set.value.name.clone(),
    };
    let keyspace = Keyspace::new(name.clone());
    let changes = vec![
        Change::put(Revision::ZERO, RecordValue::Keyspace(keyspace)),
        Change::put(Revision::ZERO, RecordValue::Shard(shard)),
    ];
    Ok(command(request_id, changes, event))
}

fn check_new_name(state: &State, name: &KeyspaceName) -> Result<(), Refusal> {
    let same = |other: &str| other.eq_ignore_ascii_case(name.as_str());
    // Servers with lower_case_table_names would treat names that differ only in case as one schema.
    if let Some(name) = state.keyspaces.keys().find(|it| same(it.as_str())) {
        return Err(Refusal::Exists {
            reason: format!("keyspace {name} exists already"),
        });
    }
    if is_system_schema(name) {
        return refuse(format!(
            "{name} is a system schema on every server: choose another name"
        ));
    }
    Ok(())
}

fn is_system_schema(name: &KeyspaceName) -> bool {
    [
        "mysql",
        "sys",
        "information_schema",
        "performance_schema",
        "vitrail",
    ]
    .into_iter()
    .any(|it| it.eq_ignore_ascii_case(name.as_str()))
}

/// Deletes the records of a keyspace, with its shards, vschema and schema changes. Its rows stay in MySQL.
pub fn delete_keyspace(
    state: &State,
    name: &KeyspaceName,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let keyspace = known_keyspace(state, name)?;
    workflows::check_idle(state, name, true)?;
    let key = RecordKey::Keyspace(name.clone());
    let mut changes = vec![Change::delete(keyspace.revision, key.clone())];
    let finished = state
        .workflows
        .values()
        .filter(|it| it.value.keyspace == *name);
    changes
        .extend(finished.map(|it| Change::delete(it.revision, RecordKey::Workflow(it.value.id))));
    for shard in state.shards_in(name) {
        let key = RecordKey::Shard(name.clone(), shard.value.range.clone());
        changes.push(Change::delete(shard.revision, key));
    }
    for ((keyspace, table), record) in &state.vschema_tables {
        if keyspace == name {
            let key = RecordKey::VschemaTable(keyspace.clone(), table.clone());
            changes.push(Change::delete(record.revision, key));
        }
    }
    for (id, change) in &state.schema_changes {
        if change.value.keyspace == *name {
            let key = RecordKey::SchemaChange(*id);
            changes.push(Change::delete(change.revision, key));
        }
    }
    changes.extend(query_rules::deletions(state, |it| {
        it.keyspace.as_ref() == Some(name)
    }));
    let message = format!(
        "keyspace {name} is no longer served; its schemas stay in MySQL until they are dropped"
    );
    let event = event(now, EventKind::KeyspaceDeleted, &key, message);
    whole(command(request_id, changes, event))
}

/// Refuses to delete a keyspace whose revision is not `expected` (zero accepts any) or, unless forced, one whose tables
/// are in use by a vschema.
pub fn check_deletion(
    state: &State,
    name: &KeyspaceName,
    force: bool,
    expected: Revision,
) -> Result<(), Refusal> {
    let found = known_keyspace(state, name)?.revision;
    if expected != Revision::ZERO && expected != found {
        return Err(Refusal::Conflict {
            key: RecordKey::Keyspace(name.clone()),
            expected,
            found,
        });
    }
    let tables = state
        .vschema_tables
        .keys()
        .filter(|(keyspace, table)| keyspace == name && table != BESIDES)
        .count();
    if tables > 0 && !force {
        return refuse(format!(
            "the vschema of keyspace {name} has {tables} tables: remove them, or delete it by force"
        ));
    }
    Ok(())
}

/// Handles an SQL user's CREATE DATABASE on the replica set `home`, or DROP DATABASE if `home` is None.
pub fn keyspace_by_sql(
    state: &State,
    name: &KeyspaceName,
    (home, user): (Option<&ReplicaSetName>, &str),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let mut command = match home {
        Some(_) => create_keyspace(state, name, home, request_id, now)?,
        None => delete_keyspace(state, name, request_id, now)?,
    };
    for event in &mut command.events {
        let verb = if home.is_some() { "created" } else { "dropped" };
        event.message = format!("user {user} has {verb} keyspace {name} by SQL");
    }
    Ok(command)
}

/// Why none of the ackers can take over.
fn nobody_fit(situation: &Situation<'_>, primary: &TabletAlias) -> String {
    let ackers = &situation.record().ackers;
    let reasons: Vec<String> = ackers
        .iter()
        .filter_map(|acker| fit(situation, primary, acker).err())
        .collect();
    format!("no acker can take over now: {}", reasons.join("; "))
}

/// Starts a switchover to `candidate`, or to the best acker if none is named.
pub fn switchover(
    state: &State,
    health: &Health,
    set: &ReplicaSetName,
    candidate: Option<&TabletAlias>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let record = the_set(state, Some(set))?;
    let (Phase::Stable, Some(primary)) = (&record.value.phase, &record.value.primary) else {
        return refuse(format!(
            "replica set {set} is in phase {}: wait until it is stable",
            PhaseName::of(&record.value.phase)
        ));
    };
    let report = health.answer(primary, now);
    if report.is_some_and(|report| is_under_way(state, set, report)) {
        return refuse(format!(
            "a schema change is under way on {primary}: switch over when `vtctl schema apply` has finished"
        ));
    }
    let members = SetMembers::of(state);
    let situation = Situation {
        state,
        members: &members,
        health,
        now,
        set: record,
        since_ms: now.monotonic_ms,
        found_ms: None,
        mass_failure: false,
    };
    let candidate = match candidate {
        Some(candidate) => {
            if !state.tablets.contains_key(candidate) {
                return missing(format!("there is no tablet {candidate}"));
            }
            fit(&situation, primary, candidate).map_err(|reason| Refusal::Invalid { reason })?;
            candidate
        }
        None => match best_fit(&situation, primary) {
            Some(acker) => acker,
            None => return refuse(nobody_fit(&situation, primary)),
        },
    };
    let key = RecordKey::ReplicaSet(set.clone());
    let message = format!("switchover from {primary} to {candidate} was requested");
    let mut event = event(now, EventKind::SwitchoverAsked, &key, message);
    let switching = ReplicaSet {
        phase: approaching(candidate),
        ..record.value.without_steps()
    };
    event.evidence = timeline::evidence(&situation, Trigger::SwitchoverAsked, &switching);
    let changes = vec![Change::put(
        record.revision,
        RecordValue::ReplicaSet(switching),
    )];
    Ok(command(request_id, changes, event))
}

/// Changes the durability policy. A lower ack count applies at once, a higher one after a test write reaches it.
pub fn set_durability(
    state: &State,
    set: &ReplicaSetName,
    acks: Option<u32>,
    cross_cell: Option<bool>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let record = the_set(state, Some(set))?;
    let old = &record.value;
    let Durability::SemiSync {
        acks: before,
        cross_cell: was_cross_cell,
    } = old.durability;
    let acks = acks.unwrap_or(old.raising.map_or(before, |raising| raising.acks));
    let cross_cell = cross_cell.unwrap_or(was_cross_cell);
    // A weaker policy is also allowed while a new primary opens, as it may be waiting for too many acknowledgements.
    let is_weaker = acks <= before && (was_cross_cell || !cross_cell);
    let may_change = old.phase == Phase::Stable || is_weaker && old.phase == Phase::Establishing;
    if !may_change {
        return refuse(format!(
            "replica set {set} is in phase {}: wait until it is stable",
            PhaseName::of(&old.phase)
        ));
    }
    if acks == 0 {
        return refuse(
            "with 0 acknowledgements, the first failover could lose acknowledged writes: use at least 1".to_owned(),
        );
    }
    let wanted = |acks| Durability::SemiSync { acks, cross_cell };
    enough_tablets(state, set, wanted(acks))?;
    let durability = wanted(acks.min(before));
    let raising = (acks > durability.acks()).then_some(Raising {
        acks,
        ordered: false,
    });
    let new = ReplicaSet {
        durability,
        raising,
        ..old.without_steps()
    };
    let key = RecordKey::ReplicaSet(set.clone());
    let cells = if cross_cell { " from other cells" } else { "" };
    let message = format!(
        "a durability policy of {acks} acknowledgements{cells} for each write was requested"
    );
    let event = event(now, EventKind::DurabilityAsked, &key, message);
    let changes = vec![Change::put(record.revision, RecordValue::ReplicaSet(new))];
    Ok(command(request_id, changes, event))
}

/// Refuses a policy under which some tablet could not be primary, because a failover might need that tablet.
fn enough_tablets(state: &State, set: &ReplicaSetName, policy: Durability) -> Result<(), Refusal> {
    let members = SetMembers::of(state);
    let promotable = || {
        members
            .of_set(set)
            .filter_map(|alias| state.tablets.get(alias))
            .filter(|tablet| tablet.value.kind == TabletKind::Replica)
            .map(|tablet| &tablet.value.alias)
            .filter(|alias| !placement::is_in_excluded_cell(state, alias))
    };
    for primary in promotable() {
        let ackers = promotable().filter(|it| *it != primary && policy.allows(primary, it));
        let count = ackers.count();
        if count < policy.acks() as usize {
            return refuse(format!(
                "with {primary} as primary, {count} replicas could acknowledge under that policy, but it needs {}: add replicas first",
                policy.acks()
            ));
        }
    }
    Ok(())
}

/// Starts a schema change: DDL that the primaries of the keyspace's shards carry out.
pub fn apply_schema(
    state: &State,
    health: &Health,
    keyspace: &KeyspaceName,
    statements: Vec<String>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    known_keyspace(state, keyspace)?;
    let bytes: usize = statements.iter().map(String::len).sum();
    if statements.is_empty() || statements.len() > STATEMENTS_MAX || bytes > TEXT_BYTES_MAX {
        return refuse(format!(
            "a schema change must have 1 to {STATEMENTS_MAX} statements and at most {TEXT_BYTES_MAX} bytes: apply it in parts, \
             or load a whole schema with `vtctl keyspace import`"
        ));
    }
    workflows::check_ddl(state, keyspace, &statements)?;
    if let Some(reason) = unproven(state, health, keyspace) {
        return refuse(reason);
    }
    let pending = state
        .schema_changes
        .values()
        .filter(|change| change.value.status == SchemaChangeStatus::Pending)
        .count();
    if pending >= PENDING_MAX {
        return refuse(format!(
            "{pending} schema changes are waiting: let them finish first"
        ));
    }
    let change = SchemaChange {
        id: state.next_schema_change,
        keyspace: keyspace.clone(),
        statements,
        status: SchemaChangeStatus::Pending,
    };
    let key = RecordKey::SchemaChange(change.id);
    let event = event(
        now,
        EventKind::SchemaAsked,
        &key,
        format!(
            "a schema change of {} statements was requested for keyspace {keyspace}",
            change.statements.len()
        ),
    );
    let mut changes: Vec<Change> = touch_shards(state, &change).collect();
    changes.push(Change::put(
        Revision::ZERO,
        RecordValue::SchemaChange(change),
    ));
    Ok(command(request_id, changes, event))
}
