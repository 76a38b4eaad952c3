//! Requests that start and control workflows, and the checks that refuse other requests which would conflict with them.

use vt_proto::{
    audit::EventKind,
    ids::KeyspaceName,
    topology::SchemaChangeStatus,
    wire::WorkflowAction as Action,
    workflow::{AlterTable, Kind, Pace, Phase, Workflow},
};
use vt_sql::{
    LexOptions,
    ddl::{DdlStatement, NameCase, ObjectName},
};

use super::ways_back::check_replicable;
use super::{command, known_keyspace, missing, refuse, whole};
use crate::{
    event::Now,
    health::Health,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
    schema::unproven,
    workflow::{self, Situation, kinds, kinds::altered_tables},
};

/// The most workflows at once. Each takes a process, two connections and a binary log reader on its primaries.
const RUNNING_MAX: usize = 16;
/// The most schema changes that have switched and can still be reverted. A further one completes the oldest.
const REVERTIBLE_MAX: usize = 32;
const LABEL_LENGTH_MAX: usize = 64;

/// An operator's request about a workflow.
#[derive(Clone, Debug)]
pub struct Request {
    pub name: String,
    pub action: Action,
    pub force: bool,
    pub pace: Pace,
}

/// The workflow that a request would start, if the records allow it. Its tables are checked by the primaries.
pub fn draft(
    state: &State,
    keyspace: &KeyspaceName,
    kind: Kind,
    now: Now,
) -> Result<Workflow, Refusal> {
    known_keyspace(state, keyspace)?;
    let kind = kinds::of(&kind).accept(state, keyspace)?;
    let id = state.workflows.keys().next_back().map_or(1, |id| id + 1);
    let workflow = Workflow::new(id, keyspace.clone(), kind, now.unix_ms);
    if workflow.layout(true).is_some() {
        // The workflow's switch to the new tables has to fit into one Raft log entry.
        whole(switch_of(state, &workflow))?;
    }
    Ok(workflow)
}

/// A command of the size that the workflow's switch will have.
fn switch_of(state: &State, workflow: &Workflow) -> Command {
    let switched = Workflow {
        switched: true,
        ..workflow.clone()
    };
    let mut changes = workflow::changes(state, switched);
    changes.push(Change::delete(Default::default(), RecordKey::Workflow(0)));
    Command::new(String::new(), changes, Vec::new())
}

/// Whether the workflow is a schema change that is done, and only keeps its way back open.
fn has_altered(workflow: &Workflow) -> bool {
    workflow.table().is_some() && workflow.switched && workflow.phase != Phase::Switching
}

/// Whether one of two workflows of a keyspace changes a table that the other depends on.
fn overlaps(one: &Workflow, other: &Workflow) -> bool {
    let (Some(one), Some(other)) = (one.as_alter(), other.as_alter()) else {
        return true;
    };
    let disturbs = |one: &AlterTable, other: &AlterTable| {
        let needed = [altered_tables(other), other.related_tables.clone()].concat();
        altered_tables(one).iter().any(|it| needed.contains(it))
    };
    disturbs(one, other) || disturbs(other, one)
}

/// The schema changes whose way back a new workflow ends: those of the same table, and the oldest if there are too many.
fn superseded<'a>(state: &'a State, new: &Workflow) -> Vec<&'a Workflow> {
    let all = state.workflows.values().map(|it| &it.value);
    let open = all.filter(|it| has_altered(it) && it.phase == Phase::Running);
    let (mut ended, mut others): (Vec<_>, Vec<_>) =
        open.partition(|it| it.keyspace == new.keyspace && it.table() == new.table());
    others.retain(|it| !it.switch_wanted && !it.is_unverified());
    others.truncate((others.len() + 1).saturating_sub(REVERTIBLE_MAX));
    ended.extend(others.into_iter().filter(|_| new.table().is_some()));
    ended
}

/// Refuses a workflow that must not run now.
pub fn check_start(state: &State, health: &Health, new: &Workflow) -> Result<(), Refusal> {
    let keyspace = &new.keyspace;
    let is_in_the_way = |it: &&Workflow| {
        // A change that has already switched is no conflict: the new change completes it.
        overlaps(it, new) && !(new.table().is_some() && has_altered(it))
    };
    let keyspaces = Vec::from_iter(state.keyspaces.keys().filter(|it| new.involves(it)));
    let mut others = keyspaces
        .iter()
        .flat_map(|it| workflow::unfinished(state, it));
    if let Some(other) = others.find(is_in_the_way) {
        return Err(busy(&other.name()));
    }
    for it in keyspaces.iter().filter(|_| new.table().is_none()) {
        check_replicable(state, it, "a sharding or a move")?;
    }
    check_label(state, &new.label)?;
    let all = state.workflows.values();
    let running = all.filter(|it| !it.value.is_finished() && !has_altered(&it.value));
    if running.count() >= RUNNING_MAX {
        return refuse(format!(
            "{RUNNING_MAX} workflows are running: complete or cancel one first; see `vtctl workflow list`"
        ));
    }
    let mut changes = state.schema_changes.values().map(|it| &it.value);
    if changes.any(|it| new.involves(&it.keyspace) && it.status == SchemaChangeStatus::Pending) {
        return refuse(format!(
            "a schema change of {keyspace} is running: wait for it"
        ));
    }
    unproven(state, health, keyspace).map_or(Ok(()), refuse)
}

fn check_label(state: &State, label: &str) -> Result<(), Refusal> {
    let is_plain = label
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
    if !is_plain || label.len() > LABEL_LENGTH_MAX || label.parse::<u64>().is_ok() {
        return refuse(format!(
            "the name of a workflow must have at most {LABEL_LENGTH_MAX} letters, digits, _ and -, and must not be a number"
        ));
    }
    match workflow::find(state, label) {
        Some(other) if !other.is_finished() => Err(busy(label)),
        _ if state.keyspaces.keys().any(|it| it.as_str() == label) => refuse(format!(
            "{label} is the name of a keyspace: give the workflow another"
        )),
        _ => Ok(()),
    }
}

fn busy(name: &str) -> Refusal {
    Refusal::invalid(format!(
        "workflow {name} is under way: complete or cancel it first; see `vtctl workflow show {name}`"
    ))
}

pub fn start(
    state: &State,
    health: &Health,
    new: Workflow,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    check_start(state, health, &new)?;
    let situation = Situation {
        state,
        health,
        now,
        workflow: &new,
    };
    let (new, closed) = kinds::of(&new.kind).begin(situation)?;
    let event = workflow::event(&new, now, EventKind::WorkflowStarted, "was started");
    let (mut changes, ended) = (Vec::new(), superseded(state, &new));
    for it in ended {
        let completed = Workflow {
            phase: Phase::Cleaning,
            force: false,
            order: it.order + 1,
            ..it.clone()
        };
        // The desired states of its primaries get a new version only if one of their shards is written too.
        changes.extend(workflow::changes(state, completed));
    }
    changes.extend(workflow::changes(state, new));
    changes.sort_by(|one, other| one.key.cmp(&other.key));
    changes.dedup_by(|one, other| one.key == other.key);
    if let Some(closed) = closed.map(RecordValue::ReplicaSet) {
        let key = closed.key();
        changes.retain(|it| it.key != key);
        changes.push(Change::put(state.revision_of(&key), closed));
    }
    whole(command(request_id, changes, event))
}

pub fn known<'a>(state: &'a State, name: &str) -> Result<&'a Workflow, Refusal> {
    match workflow::find(state, name) {
        Some(workflow) => Ok(workflow),
        None => missing(format!(
            "there is no workflow {name}: see `vtctl workflow list`"
        )),
    }
}

pub fn change(
    state: &State,
    health: &Health,
    request: &Request,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let workflow = known(state, &request.name)?;
    let situation = Situation {
        state,
        health,
        now,
        workflow,
    };
    let name = workflow.name();
    let steers_cleanup = match request.action {
        Action::Complete | Action::Cancel => request.force || workflow.is_unverified(),
        Action::Resume => workflow.is_unverified(),
        _ => false,
    };
    if workflow.phase != Phase::Running && !(workflow.phase == Phase::Cleaning && steers_cleanup) {
        let state = workflow::view(situation).state;
        return refuse(format!("workflow {name} is {state}"));
    }
    if request.action == Action::Back {
        check_replicable(state, &workflow.keyspace, "`back` of a schema change")?;
    }
    let (mut next, what) = changed(situation, request)
        .map_err(|why| Refusal::invalid(format!("workflow {name} {why}")))?;
    (next.order, next.changed_ms) = (next.order + 1, now.unix_ms);
    let event = workflow::event(&next, now, EventKind::WorkflowChanged, what);
    Ok(command(request_id, workflow::changes(state, next), event))
}

/// Stops a workflow with an error that the leader has found itself.
pub fn stop(
    state: &State,
    name: &str,
    error: &str,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let mut next = known(state, name)?.clone();
    (next.error, next.switch_wanted) = (Some(error.to_owned()), false);
    (next.order, next.changed_ms) = (next.order + 1, now.unix_ms);
    let event = workflow::event(&next, now, EventKind::WorkflowChanged, "has stopped");
    Ok(command(request_id, workflow::changes(state, next), event))
}

/// After a failed verification, only a forced request may drop or overwrite the old rows.
fn waive_verification(workflow: &mut Workflow, request: &Request) -> Result<(), String> {
    let actions = [
        Action::Complete,
        Action::Cancel,
        Action::Switch,
        Action::Back,
    ];
    if !workflow.is_unverified() || !actions.contains(&request.action) {
        return Ok(());
    }
    let error = workflow.error.take().unwrap_or_default();
    if request.force {
        Ok(())
    } else {
        Err(format!(
            "has stopped: {error}. Save the rows that you need, then add --force"
        ))
    }
}

fn changed(
    situation: Situation<'_>,
    request: &Request,
) -> Result<(Workflow, &'static str), String> {
    let mut next = situation.workflow.clone();
    let reports = situation.reports();
    let is_half_switched = reports
        .iter()
        .flatten()
        .any(|it| it.switched == Some(!next.switched));
    kinds::of(&next.kind).check_action(situation, request.action)?;
    waive_verification(&mut next, request)?;
    let what = match request.action {
        Action::Switch | Action::Back | Action::Diff if let Some(error) = &next.error => {
            return Err(format!("has stopped: {error}"));
        }
        Action::Switch | Action::Back => {
            let is_there = next.switched == (request.action == Action::Switch);
            if is_there && !is_half_switched {
                return Err(if next.switched {
                    "has switched already"
                } else {
                    "has not switched"
                }
                .to_owned());
            }
            // If only some replica sets have switched, a switch in either direction is allowed.
            next.switched ^= is_there;
            (next.switch_wanted, next.force, next.failed_switches) = (true, request.force, 0);
            if !workflow::is_in_doubt(&next) {
                next.switch_failure.clear();
            }
            "will switch when it is ready"
        }
        Action::Postpone => {
            next.switch_wanted = false;
            "will not switch until it is told to"
        }
        Action::Complete if !next.switched => {
            return Err("has not switched: switch it first, or cancel it".to_owned());
        }
        Action::Cancel if next.switched => {
            return Err("has switched: switch back first, or complete it".to_owned());
        }
        Action::Complete | Action::Cancel => {
            // Cleanup is refused unless all replica sets are known to agree on the switch. A primary refuses to drop
            // tables that are in use, but by then the other replica sets would have dropped theirs.
            let is_known = reports.is_some_and(|all| all.iter().all(|it| it.switched.is_some()));
            let is_spread =
                next.as_move().is_none() && workflow::sets(situation.state, &next).len() > 1;
            if is_spread && (is_half_switched || !is_known) {
                return Err("may have switched on some replica sets only: see that all primaries report, and try again".to_owned());
            }
            (next.phase, next.switch_wanted, next.force) = (Phase::Cleaning, false, request.force);
            "will drop the tables that are not in use"
        }
        Action::Diff => {
            next.diff += 1;
            "will compare its tables"
        }
        Action::Resume => {
            next.error.take().ok_or("has not stopped")?;
            "was resumed"
        }
        Action::Pace => {
            next.pace = request.pace;
            "has a new pace"
        }
        Action::Unspecified => return Err("got a request without an action".to_owned()),
    };
    Ok((next, what))
}

pub fn set_online_ddl(
    state: &State,
    keyspace: &KeyspaceName,
    online: bool,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let record = known_keyspace(state, keyspace)?;
    let mut value = record.value.clone();
    value.online_ddl = online;
    let message = format!(
        "ALTER TABLE in keyspace {keyspace} now runs {}",
        if online { "online" } else { "directly" }
    );
    let event = super::event(
        now,
        EventKind::WorkflowChanged,
        &RecordKey::Keyspace(keyspace.clone()),
        message,
    );
    Ok(command(
        request_id,
        vec![Change::put(record.revision, RecordValue::Keyspace(value))],
        event,
    ))
}

/// Refuses DDL that would make a workflow's copy useless.
pub(super) fn check_ddl(
    state: &State,
    keyspace: &KeyspaceName,
    statements: &[String],
) -> Result<(), Refusal> {
    for route in workflow::routes(state, keyspace) {
        let is_hit = |sql: &String| {
            let ddl = DdlStatement::parse(sql.as_bytes(), &LexOptions::default());
            let is_among = |names: &[ObjectName], tables: &[String]| {
                let same =
                    |name: &str| tables.iter().any(|it| NameCase::Insensitive.same(it, name));
                names.iter().any(|it| same(&it.name.text()))
            };
            is_among(&ddl.changed_tables(), std::slice::from_ref(&route.table))
                || is_among(&ddl.redefined_tables(), &route.related_tables)
        };
        if route.table.is_empty() || statements.iter().any(is_hit) {
            return Err(busy(&route.name));
        }
    }
    Ok(())
}

/// Refuses to change a keyspace that is being sharded or moved. With `any`, an online schema change blocks it too.
pub(super) fn check_idle(state: &State, keyspace: &KeyspaceName, any: bool) -> Result<(), Refusal> {
    match workflow::unfinished(state, keyspace).find(|it| any || it.table().is_none()) {
        Some(workflow) => Err(busy(&workflow.name())),
        None => Ok(()),
    }
}
