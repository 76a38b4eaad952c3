//! Moves tables from one unsharded keyspace to another. Routing rules send queries to the keyspace that serves them.

use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    moves::{Method, Move},
    topology::ReplicaSet,
    wire::{WorkflowAction as Action, WorkflowCheckResult as Checked, WorkflowRoute},
    workflow::{Kind, Workflow, WorkflowState},
};
use vt_vschema::{RoutingRule, TableName};

use super::WorkflowKind;
use crate::health::Health;
use crate::log::checks::{a_home, known_keyspace, refuse};
use crate::log::{command::RecordValue, refusal::Refusal, state::State, vschema};
use crate::workflow::situation::{Decision, Situation};
use crate::workflow::{handover, layouts};

/// The most tables in one move. Routers get a rule for each, and a switch renames them all while writes wait.
const TABLES_MAX: usize = 500;

pub struct MoveTables<'a>(pub &'a Move);

impl WorkflowKind for MoveTables<'_> {
    /// Completes a request with the replica sets of both keyspaces.
    fn accept(&self, state: &State, keyspace: &KeyspaceName) -> Result<Kind, Refusal> {
        let mut moved = self.0.clone();
        let target = self.0.to_keyspace.as_ref().unwrap_or(keyspace);
        (moved.from, moved.to) = (home(state, keyspace)?, home(state, target)?);
        if moved.from == moved.to {
            return refuse(format!(
                "{keyspace} and {target} are both on {}, so nothing has to be copied: send RENAME TABLE {keyspace}.NAME TO {target}.NAME to a router",
                moved.to
            ));
        }
        moved.tables.sort();
        moved.tables.dedup();
        if moved.tables.len() > TABLES_MAX {
            return refuse(format!("one workflow moves at most {TABLES_MAX} tables"));
        }
        if let Some((user, table)) = used_by_vschema(state, keyspace, &moved.tables) {
            return refuse(format!(
                "the vschema of {user} uses {keyspace}.{table} as a sequence, a lookup table or a source, and would not find it afterwards"
            ));
        }
        let is_moving = |name: &String| {
            name.split('@')
                .next()
                .and_then(|it| it.parse::<TableName>().ok())
                .is_some_and(|it| {
                    let is_here = it
                        .keyspace
                        .is_none_or(|it| it == keyspace.as_str() || it == target.as_str());
                    is_here && moved.tables.contains(&it.table)
                })
        };
        let mut rules = vschema::rules(state).into_iter();
        if let Some(rule) =
            rules.find(|it| it.to_tables.iter().chain([&it.from_table]).any(is_moving))
        {
            return refuse(format!(
                "the routing rule for {} names a table that would move: remove it with `vtctl vschema apply-rules`",
                rule.from_table
            ));
        }
        (moved.ranges, moved.method) = (vec![KeyRange::full()], Method::Copy);
        (moved.clone_stage, moved.clone_gtids) = Default::default();
        handover::check_restores(state, &moved)?;
        Ok(Kind::MoveTables(moved))
    }

    fn judge(
        &self,
        state: &State,
        _: &Health,
        keyspace: &KeyspaceName,
        checked: &mut Checked,
        _: &Checked,
    ) {
        let moved = self.0;
        checked.set_move_method(Method::Copy);
        checked
            .problems
            .extend(lacking_rights(state, keyspace, moved));
        let is_backed_up = |set| state.backup_policies.contains_key(set);
        checked.warnings.extend((is_backed_up(&moved.from) && !is_backed_up(&moved.to)).then(|| {
            format!("{} has no backups, so the tables will have none: see `vtctl backup schedule --help`", moved.to)
        }));
    }

    /// Refuses a move that names no table; only a dry run may do that.
    fn begin(&self, situation: Situation<'_>) -> Result<(Workflow, Option<ReplicaSet>), Refusal> {
        if self.0.tables.is_empty() {
            return refuse("name the tables that are to move".to_owned());
        }
        Ok((situation.workflow.clone(), None))
    }

    fn check_action(&self, situation: Situation<'_>, action: Action) -> Result<(), String> {
        handover::check_action(situation.workflow, action)
    }

    fn decide(&self, situation: Situation<'_>) -> Option<Decision> {
        situation.decide_handover(self.0)
    }

    fn status(&self, situation: Situation<'_>) -> Option<(WorkflowState, String)> {
        Some((handover::resting_state(situation.workflow)?, String::new()))
    }

    fn schemas(&self, workflow: &Workflow) -> Option<Vec<String>> {
        Some(self.0.schemas(&workflow.keyspace))
    }

    fn records(&self, state: &State, _: &Workflow) -> Vec<RecordValue> {
        let mut written = handover::both_sets(state, self.0);
        // The target keyspace's shard records are rewritten too, because its routing also changes.
        let others = self.0.to_keyspace.iter().flat_map(|it| state.shards_in(it));
        written.extend(others.map(|it| RecordValue::Shard(it.value.clone())));
        written
    }

    /// One route for each moving table. The source and the target keyspace get the same routes.
    fn routes(&self, _: &State, workflow: &Workflow) -> Vec<WorkflowRoute> {
        let route = |table: &String| WorkflowRoute {
            table: table.clone(),
            table_switches: Some(workflow.switches.len() as u32),
            ..layouts::route(workflow)
        };
        self.0.tables.iter().map(route).collect()
    }

    /// Rules that send a moving table's queries, under either keyspace name, to the keyspace that now serves it.
    fn routing_rules(&self, workflow: &Workflow, keyspace: &KeyspaceName) -> Vec<RoutingRule> {
        let target = self.0.to_keyspace.as_ref().filter(|_| workflow.switched);
        let home = target.unwrap_or(&workflow.keyspace);
        let rule = |table: &String| {
            let name = |keyspace: Option<&KeyspaceName>| {
                let (keyspace, table) = (keyspace.map(ToString::to_string), table.clone());
                TableName { keyspace, table }.to_string()
            };
            // The serving keyspace gets the rule for the unqualified table name, for sessions without a database.
            RoutingRule {
                from_table: name(Some(keyspace).filter(|it| *it != home)),
                to_tables: vec![name(Some(home))],
            }
        };
        self.0.tables.iter().map(rule).collect()
    }
}

fn home(state: &State, keyspace: &KeyspaceName) -> Result<ReplicaSetName, Refusal> {
    known_keyspace(state, keyspace)?;
    let mut sets = state.shards_in(keyspace).map(|it| &it.value.replica_set);
    match (sets.next(), sets.next(), vschema::document(state, keyspace)) {
        (Some(only), None, None) => a_home(state, Some(only)).map(|_| only.clone()),
        _ => refuse(format!(
            "keyspace {keyspace} is sharded, and tables move only between unsharded keyspaces: move them first, then run `vtctl keyspace shard`"
        )),
    }
}

fn used_by_vschema(
    state: &State,
    keyspace: &KeyspaceName,
    tables: &[String],
) -> Option<(String, String)> {
    let mut all = vschema::of_cluster(state).keyspaces.into_iter();
    all.find_map(|(user, document)| {
        let (vindexes, entries) = (document.vindexes.values(), || document.tables.values());
        let lookups = vindexes.filter_map(|it| it.params.get("table"));
        let sequences = entries().filter_map(|it| Some(&it.auto_increment.as_ref()?.sequence));
        let names = lookups
            .chain(sequences)
            .chain(entries().map(|it| &it.source));
        let mut used = names.filter_map(|it| it.parse::<TableName>().ok());
        let is_meant = |it: &TableName| match &it.keyspace {
            Some(named) => named == keyspace.as_str(),
            None => !document.tables.contains_key(&it.table),
        };
        let found = used.find(|it| tables.contains(&it.table) && is_meant(it))?;
        Some((user, found.table))
    })
}

/// Lists users who would lack rights after the switch, when their statements for these tables go to the other keyspace.
fn lacking_rights(state: &State, keyspace: &KeyspaceName, moved: &Move) -> Vec<String> {
    let Some(target) = &moved.to_keyspace else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    for user in state.users.values().map(|it| &it.value) {
        let (name, whole) = (&user.name, user.rights_in(keyspace.as_str()));
        let at_target = user.rights_in(target.as_str());
        let on_table = |table: &str| {
            let granted = user.table_grants(target.as_str());
            let granted = granted.filter(|it| it.0 == table);
            granted.fold(at_target, |all, it| all.with(it.1))
        };
        if !moved.tables.iter().all(|it| on_table(it).allow(whole)) {
            problems.push(format!("user {name} could not use the tables after the switch: run `vtctl user grant {name} {whole} {target}`, or grant that on each table"));
        }
        for (table, rights) in user.table_grants(keyspace.as_str()) {
            let held = on_table(table);
            if moved.tables.iter().any(|it| it.eq_ignore_ascii_case(table)) && !held.allow(rights) {
                problems.push(format!("user {name} could not use {table} after the switch: run `vtctl user grant {name} {rights} {target}.{table}`"));
            }
        }
    }
    problems
}
