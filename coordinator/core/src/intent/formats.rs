//! Raises the group's format with the first command that needs a newer one. Until then the coordinators can be rolled
//! back to the previous version.

use vt_proto::{report::MysqldState, topology::Coordinator};

use super::refuse;
use crate::{
    health::Health,
    log::{
        codec,
        command::{Change, Command, RecordValue},
        format,
        refusal::Refusal,
        state::State,
    },
};

/// The command, and what raises the group's format for it. `understood` gives the newest format that a coordinator has named.
pub fn within_format(
    state: &State,
    health: &Health,
    understood: impl Fn(u64) -> Option<u32>,
    mut command: Command,
) -> Result<Command, Refusal> {
    let needed = codec::format_of(&command);
    if needed <= format::UNASKED {
        return Ok(command);
    }
    if command.changes.iter().any(codec::has_wide_name) {
        // Agents of the first version do not say which MySQL they run.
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
