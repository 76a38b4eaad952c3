//! The questions with which primaries check a new workflow, and the sum of their answers.

use vt_coordinator_core::{Core, intent, log::refusal::Refusal, workflow};
use vt_proto::{
    ids::{ReplicaSetName, TabletAlias},
    wire::{self, WorkflowCheckResult as Checked},
    workflow::{AlterTable, Workflow},
};
use vt_sql::ddl::AlterSettings;

/// A request to one replica set's primary to check a planned workflow.
pub struct Question {
    pub set: ReplicaSetName,
    pub primary: TabletAlias,
    pub order: wire::WorkflowOrder,
}

pub fn questions(core: &Core, workflow: &Workflow) -> Result<Vec<Question>, Refusal> {
    let state = core.state();
    let question = |set: ReplicaSetName| {
        let primary = intent::holder(state, &set)?;
        Ok(Question {
            order: workflow::order(state, workflow, &set),
            set,
            primary,
        })
    };
    workflow::sets(state, workflow)
        .into_iter()
        .map(question)
        .collect()
}

/// Adds one primary's answer to those of the others. The most expensive method counts.
pub fn merge(all: &mut Checked, one: Checked) {
    all.method = all.method.max(one.method);
    all.method_if_large = all.method_if_large.max(one.method_if_large);
    all.rows_max = all.rows_max.max(one.rows_max);
    all.replica_problem = one
        .replica_problem
        .max(std::mem::take(&mut all.replica_problem));
    (all.rows, all.bytes) = (all.rows + one.rows, all.bytes + one.bytes);
    match (&all.alter_table, one.alter_table) {
        (Some(known), Some(other)) if *known != other => all.problems.push(
            "the table has different foreign keys or triggers on different replica sets; make them equal".to_owned(),
        ),
        (_, Some(first)) => all.alter_table = Some(first),
        _ => {}
    }
    for (known, new) in [
        (&mut all.problems, one.problems),
        (&mut all.warnings, one.warnings),
    ] {
        for text in new {
            if !known.contains(&text) {
                known.push(text);
            }
        }
    }
}

/// The statements of a schema change, without its session's settings.
pub fn statements_of(alter: &AlterTable) -> Vec<String> {
    let first = AlterSettings::detach(&alter.statement).1.to_owned();
    [vec![first], alter.further_statements.clone()].concat()
}
