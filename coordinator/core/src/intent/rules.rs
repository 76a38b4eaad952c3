//! Requests that set routing rules, which redirect a table name to another table. Each keyspace stores the rules for
//! its own names; all change in one commit.

use std::collections::BTreeMap;

use vt_proto::{
    audit::EventKind,
    epoch::Revision,
    ids::KeyspaceName,
    topology::{AuditEvent, VschemaTable},
    wire,
};
use vt_vschema::{RoutingRule, TableName, Vschema};

use super::{command, known_keyspace, refuse, whole};
use crate::{
    event::Now,
    log::{
        checks::new_errors,
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
        vschema::{RULES, of_cluster},
    },
};

/// The maximum number of routing rules in the whole cluster. Each router gets them all.
const RULES_MAX: usize = 10_000;

pub fn apply_routing_rules(
    state: &State,
    rules: &[wire::RoutingRule],
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    if rules.len() > RULES_MAX {
        return refuse(format!(
            "there are {} routing rules, but the limit is {RULES_MAX}",
            rules.len()
        ));
    }
    let mut before = of_cluster(state);
    before.routing_rules.rules.clear();
    let mut after = before.clone();
    let mut by_keyspace = BTreeMap::<KeyspaceName, Vschema>::new();
    for rule in rules {
        let rule = RoutingRule {
            from_table: rule.from_table.clone(),
            to_tables: rule.to_tables.clone(),
        };
        let home = home(&rule)
            .or_else(|why| refuse(format!("routing rule for {}: {why}", rule.from_table)))?;
        known_keyspace(state, &home)?;
        after.routing_rules.rules.push(rule.clone());
        by_keyspace
            .entry(home)
            .or_default()
            .routing_rules
            .rules
            .push(rule);
    }
    if let Some(finding) = new_errors(&before, &after).first() {
        return refuse(finding.to_string());
    }
    let changes = state.keyspaces.keys().filter_map(|keyspace| {
        let key = RecordKey::VschemaTable(keyspace.clone(), RULES.to_owned());
        let revision = state.revision_of(&key);
        let Some(document) = by_keyspace.get(keyspace) else {
            return (revision != Revision::ZERO).then(|| Change::delete(revision, key));
        };
        let value = VschemaTable {
            keyspace: keyspace.clone(),
            table: RULES.to_owned(),
            spec_json: document.to_string(),
        };
        Some(Change::put(revision, RecordValue::VschemaTable(value)))
    });
    let event = AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: EventKind::VschemaRulesApplied.to_string(),
        subject: format!("cluster/{}", state.cluster_id),
        message: format!("{} routing rules were applied", rules.len()),
        evidence: Vec::new(),
    };
    whole(command(request_id, changes.collect(), event))
}

/// The keyspace that stores a rule: that of the redirected name, or else that of the rule's target.
fn home(rule: &RoutingRule) -> Result<KeyspaceName, String> {
    let from = match rule.from_table.rsplit_once('@') {
        Some((name, "primary" | "replica" | "rdonly")) => name,
        Some((_, role)) => {
            return Err(format!(
                "@{role} is not a role: write @replica or @rdonly, or leave it out"
            ));
        }
        None => &rule.from_table,
    };
    for name in [from]
        .into_iter()
        .chain(rule.to_tables.iter().map(String::as_str))
    {
        let name = name
            .parse::<TableName>()
            .map_err(|error| error.to_string())?;
        if let Some(keyspace) = name.keyspace {
            return keyspace.parse().map_err(|error| format!("{error}"));
        }
    }
    Err("it names no keyspace: write keyspace.table".to_owned())
}
