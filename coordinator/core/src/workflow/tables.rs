//! What routers are told of tables that move between keyspaces.

use vt_proto::{
    ids::KeyspaceName,
    wire::WorkflowRoute,
    workflow::{Phase, Workflow},
};
use vt_vschema::{RoutingRule, TableName, Vschema};

use super::records::{is_in_doubt, unfinished};
use crate::log::{state::State, vschema};

/// The same for both keyspaces. None for any other workflow.
pub(super) fn routes(workflow: &Workflow) -> Option<Vec<WorkflowRoute>> {
    let moved = workflow.as_move().filter(|it| !it.is_of_shards())?;
    let route = |table: &String| WorkflowRoute {
        name: workflow.name(),
        table: table.clone(),
        holds: workflow.phase == Phase::Switching,
        in_doubt: is_in_doubt(workflow),
        table_switches: Some(workflow.switches.len() as u32),
        ..WorkflowRoute::default()
    };
    Some(moved.tables.iter().map(route).collect())
}

/// The keyspace's own routing rules, and those by which both names of a moving table mean the copy that is in use.
pub fn routing_rules(state: &State, keyspace: &KeyspaceName) -> Option<String> {
    let stored = vschema::rules_of(state, keyspace);
    let mut rules = Vec::new();
    for workflow in unfinished(state, keyspace) {
        let Some((moved, target)) = workflow
            .as_move()
            .and_then(|it| Some((it, it.to_keyspace.as_ref()?)))
        else {
            continue;
        };
        let home = if workflow.switched {
            target
        } else {
            &workflow.keyspace
        };
        for table in &moved.tables {
            let name = |keyspace: Option<&KeyspaceName>| {
                TableName {
                    keyspace: keyspace.map(ToString::to_string),
                    table: table.clone(),
                }
                .to_string()
            };
            // The keyspace in use carries the rule for sessions without a database.
            rules.push(RoutingRule {
                from_table: name(Some(keyspace).filter(|it| *it != home)),
                to_tables: vec![name(Some(home))],
            });
        }
    }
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
