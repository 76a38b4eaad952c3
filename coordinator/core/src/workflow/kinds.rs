//! What differs between the kinds of workflows. Each kind is one file that implements [`WorkflowKind`].

mod alter_table;
mod move_shards;
mod move_tables;
mod shard_keyspace;
mod split_shards;

pub use alter_table::altered_tables;

use vt_proto::{
    ids::KeyspaceName,
    moves::Method,
    topology::ReplicaSet,
    wire::{WorkflowAction as Action, WorkflowCheckResult as Checked, WorkflowRoute},
    workflow::{Kind, Workflow, WorkflowState},
};
use vt_vschema::RoutingRule;

use super::layouts::{self, Layout, Switched};
use super::situation::{Decision, Situation, lacks_room};
use crate::{
    health::Health,
    log::{command::RecordValue, refusal::Refusal, state::State},
};

pub(crate) fn of(kind: &Kind) -> Box<dyn WorkflowKind + '_> {
    match kind {
        Kind::AlterTable(it) => Box::new(alter_table::AlterTable(it)),
        Kind::ShardKeyspace(it) => Box::new(shard_keyspace::ShardKeyspace(it)),
        Kind::SplitShards(it) => Box::new(split_shards::SplitShards(it)),
        Kind::MoveShards(it) => Box::new(move_shards::MoveShards(it)),
        Kind::MoveTables(it) => Box::new(move_tables::MoveTables(it)),
    }
}

/// One kind of workflow. The defaults suit one that copies within a server and changes only its [`Workflow::layout`].
pub(crate) trait WorkflowKind {
    /// Validates a request to start a workflow against the topology, and fills in the fields derived from it.
    fn accept(&self, state: &State, keyspace: &KeyspaceName) -> Result<Kind, Refusal>;

    /// For a move: completes the source primary's check result using the target primary's, and chooses copy or clone.
    fn judge(&self, _: &State, _: &Health, _: &KeyspaceName, _: &mut Checked, _target: &Checked) {}

    /// The first record of an accepted workflow, and a replica set that changes in the same commit.
    fn begin(&self, situation: Situation<'_>) -> Result<(Workflow, Option<ReplicaSet>), Refusal> {
        Ok((situation.workflow.clone(), None))
    }

    /// Refuses an operator's action that this kind of workflow does not allow in its current state.
    fn check_action(&self, _: Situation<'_>, _: Action) -> Result<(), String> {
        Ok(())
    }

    /// The workflow's next step, if one is due.
    fn decide(&self, situation: Situation<'_>) -> Option<Decision> {
        situation.decide_rename(|_| None)
    }

    /// The workflow's state and what it waits for, if the primaries' reports do not show that state.
    fn status(&self, _: Situation<'_>) -> Option<(WorkflowState, String)> {
        None
    }

    /// The schemas that held the tables when the workflow began. None: all the keyspace's schemas on a primary.
    fn schemas(&self, workflow: &Workflow) -> Option<Vec<String>> {
        workflow
            .layout(false)
            .map(|_| layouts::schemas(workflow, false))
    }

    /// Other records to write in the same commit as the workflow's record. `state` is the state before that commit.
    fn records(&self, _: &State, _next: &Workflow) -> Vec<RecordValue> {
        Vec::new()
    }

    /// For restores: reverts in `layout` the changes that one switch of this workflow made to the keyspace.
    fn undo<'a>(&self, switched: &Switched<'a>, layout: &mut Layout<'a>) {
        layouts::undo(switched, &mut layout.shards);
    }

    /// Tells routers for which tables they must hold statements and refuse DDL.
    fn routes(&self, _: &State, workflow: &Workflow) -> Vec<WorkflowRoute> {
        vec![layouts::route(workflow)]
    }

    /// The routing rules that the workflow adds to one of its keyspaces.
    fn routing_rules(&self, _: &Workflow, _: &KeyspaceName) -> Vec<RoutingRule> {
        Vec::new()
    }
}

/// Combines the check results of the source and the target primary, and chooses how to move.
pub fn judge(state: &State, health: &Health, new: &Workflow, both: [Checked; 2]) -> Checked {
    let [mut checked, target] = both;
    checked.problems.extend_from_slice(&target.problems);
    of(&new.kind).judge(state, health, &new.keyspace, &mut checked, &target);
    if let (Some(moved), Method::Copy) = (new.as_move(), checked.move_method()) {
        checked.problems.append(&mut checked.row_copy_problems);
        let problem = lacks_room(state, health, &moved.to, checked.bytes);
        checked.problems.extend(problem);
    }
    checked
}
