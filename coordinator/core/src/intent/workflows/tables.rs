//! Checks a request to move tables from one unsharded keyspace to another.

use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    moves::{Method, Move},
};
use vt_vschema::TableName;

use crate::{
    intent::{a_home, known_keyspace, refuse},
    log::{refusal::Refusal, state::State, vschema},
};

/// Routers get a rule for each, and a switch renames them all while writes wait.
const TABLES_MAX: usize = 500;

fn home(state: &State, keyspace: &KeyspaceName) -> Result<ReplicaSetName, Refusal> {
    known_keyspace(state, keyspace)?;
    let mut shards = state.shards_in(keyspace);
    match (
        shards.next(),
        shards.next(),
        vschema::document(state, keyspace),
    ) {
        (Some(only), None, None) => Ok(a_home(state, Some(&only.value.replica_set))?
            .value
            .name
            .clone()),
        _ => refuse(format!(
            "keyspace {keyspace} is sharded, and tables move only between unsharded keyspaces: move them first, then run `vtctl keyspace shard`"
        )),
    }
}

/// Completes a request with the replica sets of both keyspaces.
pub(super) fn resolve(
    state: &State,
    keyspace: &KeyspaceName,
    moved: &mut Move,
) -> Result<(), Refusal> {
    let target = moved
        .to_keyspace
        .clone()
        .unwrap_or_else(|| keyspace.clone());
    (moved.from, moved.to) = (home(state, keyspace)?, home(state, &target)?);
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
    if let Some(rule) = rules.find(|it| it.to_tables.iter().chain([&it.from_table]).any(is_moving))
    {
        return refuse(format!(
            "the routing rule for {} names a table that would move: remove it with `vtctl vschema apply-rules`",
            rule.from_table
        ));
    }
    (moved.ranges, moved.method) = (vec![KeyRange::full()], Method::Copy);
    (moved.clone_stage, moved.clone_gtids) = Default::default();
    super::moves::check_restores(state, moved)
}

fn used_by_vschema(
    state: &State,
    keyspace: &KeyspaceName,
    tables: &[String],
) -> Option<(String, String)> {
    vschema::of_cluster(state)
        .keyspaces
        .into_iter()
        .find_map(|(user, document)| {
            let lookups = document
                .vindexes
                .values()
                .filter_map(|it| it.params.get("table"));
            let sequences = document
                .tables
                .values()
                .filter_map(|it| Some(&it.auto_increment.as_ref()?.sequence));
            let sources = document.tables.values().map(|it| &it.source);
            let mut used = lookups
                .chain(sequences)
                .chain(sources)
                .filter_map(|it| it.parse::<TableName>().ok());
            let is_meant = |it: &TableName| match &it.keyspace {
                Some(named) => named == keyspace.as_str(),
                None => !document.tables.contains_key(&it.table),
            };
            Some((
                user,
                used.find(|it| tables.contains(&it.table) && is_meant(it))?
                    .table,
            ))
        })
}

/// After the switch, a user's statements for these tables go to the other keyspace.
pub(super) fn lacking_rights(state: &State, keyspace: &KeyspaceName, moved: &Move) -> Vec<String> {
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
