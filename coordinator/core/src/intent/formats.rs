//! Raises the coordinators' stored data format with the first command that needs a newer one. Until then they can be
//! rolled back to the previous release.

use vt_proto::{epoch::Epoch, report::MysqldState, topology::Coordinator};

use super::{CALLER_BYTES_MAX, SEQUENCES_UNCHECKED, refuse, workflows::switch_of};
use crate::{
    health::Health,
    log::{
        codec,
        command::{CHANGES_MAX, Change, Command, PROPOSAL_BYTES_MAX, RecordValue},
        format,
        refusal::Refusal,
        state::State,
    },
};

/// Adds a raise of the group's log format to the command if it needs one. `understood` maps a coordinator's id to the
/// newest format that it supports.
pub fn within_format(
    state: &State,
    health: &Health,
    understood: impl Fn(u64) -> Option<u32>,
    mut command: Command,
) -> Result<Command, Refusal> {
    let can_adopt = |id: &u64| understood(*id) >= Some(format::ACCEPTED_LOSSES);
    if state.format < format::ACCEPTED_LOSSES && !state.coordinators.keys().all(can_adopt) {
        leave_loss_unrecorded(&mut command);
    }
    let mut needed = codec::format_of(&command);
    if state.format < format::LARGE_COMMANDS && needs_large_commands(state, &command) {
        needed = needed.max(format::LARGE_COMMANDS);
    }
    if needed <= format::UNASKED {
        return Ok(command);
    }
    if command.changes.iter().any(codec::has_wide_name) {
        // Agents of the first release cannot read such keyspace names. Only they report no MySQL version.
        let mut tablets = health
            .tablets()
            .filter(|(alias, _)| state.tablets.contains_key(alias));
        let old = tablets.find(|(_, it)| {
            it.report.mysqld == MysqldState::Running && it.report.mysql_version.is_none()
        });
        if let Some((alias, _)) = old {
            return refuse(format!(
                "the agent of {alias} is too old for this keyspace name: upgrade all agents, or use at most 24 lowercase letters, digits and _"
            ));
        }
    }
    let mut changes = command.changes.iter();
    if let Some(feature) = changes.find_map(|it| feature_of_new_agents(state, it)) {
        let mut tablets = health.tablets();
        let old = tablets.find(|(alias, it)| {
            state.tablets.contains_key(alias) && !it.report.has_keyspace_accounts
        });
        if let Some((alias, _)) = old {
            return refuse(format!(
                "the agent of {alias} is too old for {feature}: upgrade all agents first"
            ));
        }
    }
    for record in state
        .coordinators
        .values()
        .filter(|_| state.format < needed)
    {
        let id = record.value.id;
        if understood(id) < Some(needed) {
            return refuse(format!(
                "coordinator {id} is down or too old for this: start or upgrade it first"
            ));
        }
        let raised = Coordinator {
            formats: needed,
            ..record.value.clone()
        };
        let change = Change::put(record.revision, RecordValue::Coordinator(raised));
        if command.changes.iter().all(|it| it.key != change.key) {
            command.changes.push(change);
        }
    }
    Ok(command)
}

/// A blocked failover waits for such a command, so it must not be refused for its format.
fn leave_loss_unrecorded(command: &mut Command) {
    for change in &mut command.changes {
        if let Some(RecordValue::ReplicaSet(set)) = &mut change.value
            && std::mem::take(&mut set.lossy_epoch) > Epoch::ZERO
            && let Some(event) = command.events.first_mut()
        {
            event.message = format!("{}; {SEQUENCES_UNCHECKED}", event.message);
        }
    }
}

/// Whether the command exceeds the old size limits, or starts a sharding workflow whose switch will. The leader commits
/// that switch on its own, and cannot raise the data format then.
fn needs_large_commands(state: &State, command: &Command) -> bool {
    let is_large = |command: &Command, more_bytes: usize| {
        command.changes.len() + state.coordinators.len() > CHANGES_MAX
            || codec::encode_command(command).len() + more_bytes + CALLER_BYTES_MAX
                > PROPOSAL_BYTES_MAX
    };
    let has_large_switch = |change: &Change| match &change.value {
        Some(RecordValue::Workflow(new)) if !state.workflows.contains_key(&new.id) => {
            new.layout(false).is_some_and(|(_, before)| {
                // Counts the old vschema's size too, because switching the workflow back writes its records again.
                let bytes = before.iter().map(|(table, spec)| table.len() + spec.len());
                is_large(&switch_of(state, new), bytes.sum())
            })
        }
        _ => false,
    };
    is_large(command, 0) || command.changes.iter().any(has_large_switch)
}

/// What the change begins to use that an agent before 0.4.0 would get wrong.
fn feature_of_new_agents(state: &State, change: &Change) -> Option<&'static str> {
    let is_under_way = matches!(&change.value, Some(RecordValue::Workflow(it)) if state.workflows.contains_key(&it.id));
    if grants_first_table(state, change) {
        // Its mysqld would not get the user's new password, so the user could not log in there at all.
        Some("rights on tables")
    } else if codec::has_text_vindex(change) && !is_under_way {
        // Its router would take the vschema for an empty one, and store all rows in the first shard.
        Some("the vindex text_xxhash")
    } else {
        None
    }
}

/// Whether the change grants table-level rights to a user who has none so far.
fn grants_first_table(state: &State, change: &Change) -> bool {
    let Some(RecordValue::User(user)) = &change.value else {
        return false;
    };
    let before = state.users.get(&user.name);
    user.has_table_grants() && !before.is_some_and(|it| it.value.has_table_grants())
}
