//! Reconstructs a keyspace's shards at a past point in time, for restores.

use vt_proto::{
    gtid::GtidSet,
    ids::KeyspaceName,
    workflow::{Switch, Workflow},
};

use super::kinds;
pub use super::layouts::{Layout, Switched};
use crate::log::state::State;

/// The switches of all workflows of a keyspace, oldest first. These workflows never overlap in time.
pub fn switches<'a>(state: &'a State, keyspace: &KeyspaceName) -> Vec<Switched<'a>> {
    let all = || state.workflows.values().map(|it| &it.value);
    let own = all().filter(|it| it.involves(keyspace));
    let each = own.flat_map(|it| it.switches.iter().map(move |switch| (it, switch)));
    // Switches recorded by early releases do not name their replica set, so it is inferred.
    let first_move = all().find_map(|it| it.as_move().filter(|_| it.keyspace == *keyspace));
    let mut shards = state.shards.values().map(|it| &it.value);
    let first_shard = shards
        .find(|it| it.keyspace == *keyspace)
        .map(|it| &it.replica_set);
    let first_home = first_move.map(|it| &it.from).or(first_shard);
    let switched = |(workflow, switch): (&'a Workflow, &'a Switch)| {
        let (set, mark) = match workflow.as_move() {
            Some(moved) => (moved.sides(switch.forward).0, &switch.opened_at),
            None => (
                workflow.layout(false).and(workflow.home().or(first_home))?,
                &switch.gtid,
            ),
        };
        Some(Switched {
            workflow,
            switch,
            set,
            mark: mark.parse().unwrap_or_default(),
        })
    };
    each.filter_map(switched).collect()
}

/// The workflow switches that follow the last one for which `is_past` is true.
pub fn later<'a>(
    mut all: Vec<Switched<'a>>,
    is_past: impl Fn(&Switched<'a>) -> bool,
) -> Vec<Switched<'a>> {
    all.split_off(all.iter().rposition(is_past).map_or(0, |at| at + 1))
}

impl Switched<'_> {
    pub fn is_in(&self, executed: &GtidSet) -> bool {
        !self.mark.is_empty() && executed.contains(&self.mark)
    }
}

/// The keyspace's shards and vschema as they were before the workflow switches in `later`.
pub fn layout_before<'a>(
    state: &State,
    keyspace: &KeyspaceName,
    later: &[Switched<'a>],
) -> Layout<'a> {
    let mut layout = Layout {
        shards: Vec::from_iter(state.shards_in(keyspace).map(|it| it.value.clone())),
        vschema: None,
    };
    for it in later.iter().rev() {
        kinds::of(&it.workflow.kind).undo(it, &mut layout);
    }
    layout
        .shards
        .sort_by(|one, other| one.range.cmp(&other.range));
    layout
}
