//! What routers are told of a keyspace's workflows.

use vt_proto::{ids::KeyspaceName, moves::Handover, wire::WorkflowRoute, workflow::Switch};
use vt_vschema::Vschema;

use super::{kinds, situation::unfinished};
use crate::log::{moves, state::State, vschema};

/// Routers get this many of a keyspace's newest shard moves, so a binary log reader may lag by that many.
const HANDOVERS_ROUTED_MAX: usize = 128;

/// The newest moves of a keyspace's shards between replica sets, which are sent to routers.
pub fn newest_handovers(state: &State, keyspace: &KeyspaceName) -> Vec<Handover> {
    let mut all = moves::handovers(state, keyspace);
    all.split_off(all.len().saturating_sub(HANDOVERS_ROUTED_MAX))
}

/// The routes of a keyspace's unfinished workflows, which make routers refuse DDL on their tables.
pub fn routes(state: &State, keyspace: &KeyspaceName) -> Vec<WorkflowRoute> {
    let all = unfinished(state, keyspace);
    Vec::from_iter(all.flat_map(|it| kinds::of(&it.kind).routes(state, it)))
}

/// The newest switch of a schema change or a sharding. It stays after its workflow has finished.
pub fn last_switch(state: &State, keyspace: &KeyspaceName) -> Option<Switch> {
    let all = state.workflows.values().map(|it| &it.value);
    let own = all.filter(|it| it.keyspace == *keyspace && it.as_move().is_none());
    own.filter_map(|it| it.switches.last())
        .max_by_key(|it| it.time_ms)
        .cloned()
}

/// The keyspace's stored routing rules, plus rules that send both names of a moving table to the copy in use.
pub fn routing_rules(state: &State, keyspace: &KeyspaceName) -> Option<String> {
    let stored = vschema::rules_of(state, keyspace);
    let workflows = unfinished(state, keyspace);
    let rules =
        Vec::from_iter(workflows.flat_map(|it| kinds::of(&it.kind).routing_rules(it, keyspace)));
    if rules.is_empty() {
        return stored.map(str::to_owned);
    }
    let mut all = stored
        .and_then(|it| Vschema::parse(it).ok())
        .map(|it| it.document)
        .unwrap_or_default();
    all.routing_rules
        .rules
        .retain(|own| rules.iter().all(|it| it.from_table != own.from_table));
    all.routing_rules.rules.extend(rules);
    Some(all.to_string())
}
