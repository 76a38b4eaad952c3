//! The names of goals, actions and background work in log lines.

use vt_agent_core::{Action, Work};
use vt_proto::desired::Goal;

pub(super) fn goal_name(goal: &Goal) -> &'static str {
    match goal {
        Goal::Standby => "standby",
        Goal::Primary { .. } => "primary",
        Goal::Demote { .. } => "demote",
        Goal::Revoke => "revoke",
        Goal::Fence => "fence",
        Goal::Reveal { .. } => "reveal",
        Goal::Replica { .. } => "replica",
    }
}

pub(super) fn work_name(work: &Work) -> String {
    match work {
        Work::RotateBinaryLog { .. } => "binary log rotation".to_owned(),
        Work::TermRow { epoch, .. } => format!("first write of epoch {epoch}"),
        Work::Confirm { epoch, .. } => format!("confirming write of epoch {epoch}"),
        Work::Push { acker, .. } => {
            format!("write for the acker on connection {acker} to acknowledge")
        }
        Work::CreateSchema { name } => format!("creation of schema {name}"),
        Work::SchemaChange(task) => format!("schema change {} of {}", task.id, task.schema),
    }
}

/// The details of an action that are logged after its name.
pub(super) fn detail(action: &Action) -> String {
    match action {
        Action::Persist(record) => format!("{record:?}"),
        Action::StartWork(work) => work_name(work),
        Action::ConfigureChannel { source } | Action::RepointChannel { source } => {
            format!("{}:{}", source.host, source.port)
        }
        Action::SettleAccounts { open } => format!("of {}", open.join(", ")),
        Action::LockOut { accounts } => accounts.join(", "),
        Action::CutTail { epoch, .. } => format!("of epoch {epoch}"),
        Action::Clone { donor, .. } => format!("from {}:{}", donor.host, donor.port),
        _ => String::new(),
    }
}
