//! Queries on the workflow records of shard moves: which are in progress, and which have switched.

use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    moves::{CloneStage, Handover, Method, Move},
    workflow::Workflow,
};

use super::state::State;

pub fn unfinished(state: &State) -> impl Iterator<Item = (&Workflow, &Move)> {
    let all = state.workflows.values().map(|it| &it.value);
    all.filter(|it| !it.is_finished())
        .filter_map(|it| Some((it, it.as_move()?)))
}

/// The moves whose new tablets replicate from the old primary, or have not all stopped doing so.
pub fn cloning(state: &State) -> impl Iterator<Item = &Move> {
    let all = unfinished(state).map(|it| it.1);
    all.filter(|it| it.clone_stage != CloneStage::None)
}

/// The move that is cloning into this replica set, which therefore has no primary.
pub fn cloning_into<'a>(state: &'a State, set: &ReplicaSetName) -> Option<&'a Move> {
    cloning(state).find(|it| it.to == *set)
}

/// Refuses other uses of a replica set while a shard move fills it by clone, which replaces or drops all its data.
pub fn check_unreserved(state: &State, set: &ReplicaSetName) -> Result<(), String> {
    let reserves = |(workflow, it): &(&Workflow, &Move)| {
        it.to == *set && it.method == Method::Clone && workflow.switches.is_empty()
    };
    match unfinished(state).find(reserves) {
        Some((workflow, _)) => Err(format!(
            "replica set {set} is being filled by workflow {0}: wait for its switch, or cancel it; see `vtctl workflow show {0}`",
            workflow.name()
        )),
        None => Ok(()),
    }
}

/// Every switch of the keyspace's moves, oldest first. Each move began after the one before had finished.
pub fn handovers(state: &State, keyspace: &KeyspaceName) -> Vec<Handover> {
    let mut found = Vec::new();
    let all = state.workflows.values().map(|it| &it.value);
    for workflow in all.filter(|it| it.keyspace == *keyspace) {
        let Some(moved) = workflow.as_move().filter(|it| it.is_of_shards()) else {
            continue;
        };
        for switch in &workflow.switches {
            let (to, from) = moved.sides(switch.forward);
            found.push(Handover {
                number: found.len() as u64 + 1,
                from: from.clone(),
                to: to.clone(),
                schemas: moved.schemas(keyspace),
                // Parsing cannot fail, because the leader wrote both texts from GTID sets.
                closed_at: switch.gtid.parse().unwrap_or_default(),
                opened_at: switch.opened_at.parse().unwrap_or_default(),
                are_first: switch.are_first,
                are_last: switch.are_last,
                is_clone: switch.forward && moved.method == Method::Clone,
                time_ms: switch.time_ms,
            });
        }
    }
    found
}
