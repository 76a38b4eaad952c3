//! What the records say about moves of shards: which are under way, and where a keyspace's shards were in the past.

use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    moves::{CloneStage, Handover, Method, Move},
    topology::Shard,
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

/// The move because of which this replica set has no primary.
pub fn cloning_into<'a>(state: &'a State, set: &ReplicaSetName) -> Option<&'a Move> {
    cloning(state).find(|it| it.to == *set)
}

/// Refuses other uses of a replica set whose data a clone replaces, or that may still drop every schema.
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
        let Some(moved) = workflow.as_move() else {
            continue;
        };
        for switch in &workflow.switches {
            let (to, from) = moved.sides(switch.forward);
            found.push(Handover {
                number: found.len() as u64 + 1,
                from: from.clone(),
                to: to.clone(),
                schemas: moved.schemas(keyspace),
                // The leader has written both from sets.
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

/// The keyspace's shards on the replica sets where they were before the newest handovers, those that `is_later` accepts.
///
/// None: some shards have moved, and have been replaced by other shards since.
pub fn shards_before(
    state: &State,
    keyspace: &KeyspaceName,
    is_later: impl Fn(&Handover) -> bool,
) -> Option<Vec<Shard>> {
    let mut shards = Vec::from_iter(state.shards_in(keyspace).map(|it| it.value.clone()));
    let all = handovers(state, keyspace);
    for handover in all.iter().rev().take_while(|it| is_later(it)) {
        let is_whole = handover.are_first && handover.are_last;
        let mut count = 0;
        for shard in &mut shards {
            if is_whole || handover.schemas.contains(&shard.schema_name()) {
                shard.replica_set = handover.from.clone();
                count += 1;
            }
        }
        if !is_whole && count != handover.schemas.len() {
            return None;
        }
    }
    Some(shards)
}
