//! Brings a restored topology up to the newest routing that an agent has kept. A backup alone would let dropped users
//! and revoked certificates in again, and have routers store rows by an old vschema or in an old place.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::EventKind,
    cluster::{Kinship, kinship},
    epoch::Revision,
    ids::KeyspaceName,
    revocation::Revocation,
    routing::{KeyspaceRoute, RoutingSnapshot},
    topology::{AuditEvent, Keyspace, Shard, VschemaTable},
};

use crate::{
    failover::membership::forming_set,
    log::{
        command::{RecordKey, RecordValue},
        state::State,
        vschema::{self, BESIDES, RULES},
    },
    publish::routing::keyspace::keyspace,
    workflow,
};

/// Only so many of the newest offers are kept, because each has all vschemas.
const OFFERS_MAX: usize = 8;
/// The most agents and revoked certificates that are remembered.
const NAMES_MAX: usize = 100_000;

/// The routing that an agent has kept.
#[derive(Clone, Debug)]
pub struct Offer {
    pub agent: String,
    /// The id of the agent's certificate, if it has one.
    pub certificate: Option<String>,
    pub routing: RoutingSnapshot,
}

/// What the agents have told a coordinator that has no topology yet.
#[derive(Debug, Default)]
pub struct Offers {
    heard: BTreeSet<String>,
    newest: BTreeMap<(Revision, String), Offer>,
    /// The backup may not know that a certificate was stolen, but the other agents do.
    revoked: BTreeSet<String>,
}

impl Offers {
    pub fn has_heard(&self, agent: &str) -> bool {
        self.heard.contains(agent)
    }

    /// Notes an agent, also one that has no routing.
    pub fn hear(&mut self, agent: &str) {
        if self.heard.len() < NAMES_MAX {
            self.heard.insert(agent.to_owned());
        }
    }

    pub fn take(&mut self, offer: Offer) {
        self.hear(&offer.agent);
        let room = NAMES_MAX.saturating_sub(self.revoked.len());
        let revoked = offer.routing.revoked.iter().take(room);
        self.revoked.extend(revoked.cloned());
        let key = (offer.routing.version.revision, offer.agent.clone());
        self.newest.insert(key, offer);
        if self.newest.len() > OFFERS_MAX {
            self.newest.pop_first();
        }
    }

    pub fn has_heard_all_of(&self, state: &State) -> bool {
        (state.tablets.keys()).all(|it| self.has_heard(&it.to_string()))
    }

    /// Changes a restored state, whose backup was of revision `as_of`, to the newest routing. It records what it changes.
    pub fn catch_up(&self, state: &mut State, as_of: Revision, unix_ms: u64) {
        let is_revoked = |id: &String| {
            self.revoked.contains(id) || state.revocations.keys().any(|it| it.as_str() == id)
        };
        let newest = self.newest.values().rev().find(|it| {
            it.routing.version.revision > as_of
                && kinship(&it.routing.cluster_id, &state.cluster_id) == Kinship::Older
                && !it.certificate.as_ref().is_some_and(is_revoked)
        });
        let Some(Offer { agent, routing, .. }) = newest else {
            return;
        };
        let mut changed = users(state, routing);
        changed.extend(revocations(state, routing, unix_ms));
        changed.extend(keyspaces(state, routing));
        if changed.is_empty() {
            return;
        }
        state.raise_format();
        let event = AuditEvent {
            time_unix_ms: unix_ms,
            kind: EventKind::CoordinatorRestored.to_string(),
            subject: format!("cluster/{}", state.cluster_id),
            message: format!(
                "{agent} has routing of log index {}, which is newer than the backup; taken from it: {}",
                routing.version.revision.0,
                Vec::from_iter(changed.iter().map(ToString::to_string)).join(", ")
            ),
            evidence: Vec::new(),
        };
        state.events.push(state.next_event, event);
        state.next_event += 1;
    }
}

/// Makes `wanted` the records in place of those with the keys `present`. Returns the keys whose records have changed.
fn replace(state: &mut State, present: Vec<RecordKey>, wanted: Vec<RecordValue>) -> Vec<RecordKey> {
    let mut records = BTreeMap::from_iter(present.into_iter().map(|it| (it, None)));
    records.extend(wanted.into_iter().map(|it| (it.key(), Some(it))));
    records.retain(|key, value| state.value_of(key) != *value);
    for (key, value) in &records {
        match value {
            Some(value) => state.put(Revision(state.applied), value.clone()),
            None => state.remove(key),
        }
    }
    records.into_keys().collect()
}

fn users(state: &mut State, routing: &RoutingSnapshot) -> Vec<RecordKey> {
    let present = state.users.keys().cloned().map(RecordKey::User).collect();
    let wanted = routing.users.iter().map(|it| (**it).clone());
    replace(state, present, wanted.map(RecordValue::User).collect())
}

fn revocations(state: &mut State, routing: &RoutingSnapshot, unix_ms: u64) -> Vec<RecordKey> {
    let ids = routing.revoked.iter().filter_map(|it| it.parse().ok());
    let lacking = ids.filter(|id| !state.revocations.contains_key(id));
    let records = lacking.map(|id| Revocation {
        id,
        link_ends_unix_ms: None,
        holder: String::new(),
        reason: "revoked after the backup from which the topology was restored".to_owned(),
        revoked_unix_ms: unix_ms,
    });
    let records = records.map(RecordValue::Revocation).collect();
    replace(state, Vec::new(), records)
}

fn keyspaces(state: &mut State, routing: &RoutingSnapshot) -> Vec<RecordKey> {
    let routed = routing.keyspaces.iter().map(|it| &it.name);
    let names = BTreeSet::from_iter(state.keyspaces.keys().chain(routed).cloned());
    let changes = |name| differences(state, &name, routing.keyspace(name.as_str()));
    let (present, wanted): (Vec<_>, Vec<_>) = names.into_iter().map(changes).unzip();
    let mut changed = replace(state, present.concat(), wanted.concat());
    // One key for each keyspace keeps the event short.
    for key in &mut changed {
        if let RecordKey::Shard(name, _) | RecordKey::VschemaTable(name, _) = key {
            *key = RecordKey::Keyspace(name.clone());
        }
    }
    Vec::from_iter(BTreeSet::from_iter(changed))
}

/// The records of a keyspace that its newer route outdates, and those that replace them.
fn differences(
    state: &State,
    name: &KeyspaceName,
    newer: Option<&KeyspaceRoute>,
) -> (Vec<RecordKey>, Vec<RecordValue>) {
    let old = keyspace(state, name);
    let part_key = |table: &str| RecordKey::VschemaTable(name.clone(), table.to_owned());
    let part = |table: &str, spec_json: String| {
        RecordValue::VschemaTable(VschemaTable {
            keyspace: name.clone(),
            table: table.to_owned(),
            spec_json,
        })
    };
    let shards = old.shards.iter();
    let mut present =
        Vec::from_iter(shards.map(|it| RecordKey::Shard(name.clone(), it.range.clone())));
    present.push(RecordKey::Keyspace(name.clone()));
    // A workflow that has switched or ended since would go on from an old step, with the copy that is no longer in use.
    let has_switched = newer.is_none_or(|it| {
        let switches = |route: &KeyspaceRoute| {
            let tables = route.workflows.iter().map(|it| it.table_switches);
            (
                route.handovers.last().cloned(),
                route.last_switch.clone(),
                tables.max().flatten(),
            )
        };
        it.shards != old.shards || switches(it) != switches(&old)
    });
    let goes_on = |workflow: String| {
        !has_switched && newer.is_some_and(|it| it.workflows.iter().any(|it| it.name == workflow))
    };
    let ended = workflow::unfinished(state, name).filter(|it| !goes_on(it.name()));
    present.extend(ended.map(|it| RecordKey::Workflow(it.id)));
    // The vschema of an unsharded keyspace is not routed, so the backup's stays.
    let has_other_vschema = newer.is_none_or(|it| it.vschema != old.vschema);
    if has_other_vschema {
        present.extend(vschema::parts(state, name).map(|it| part_key(it.0)));
    }
    let has_other_rules =
        has_switched || newer.is_none_or(|it| it.routing_rules != old.routing_rules);
    present.extend(has_other_rules.then(|| part_key(RULES)));
    let Some(newer) = newer else {
        return (present, Vec::new());
    };
    let mut wanted = vec![RecordValue::Keyspace(Keyspace {
        name: name.clone(),
        online_ddl: newer.online_ddl,
        transaction_mode: newer.transaction_mode,
    })];
    for shard in &newer.shards {
        if !state.replica_sets.contains_key(&shard.replica_set) {
            wanted.push(RecordValue::ReplicaSet(forming_set(
                shard.replica_set.clone(),
            )));
        }
        wanted.push(RecordValue::Shard(Shard {
            keyspace: name.clone(),
            range: shard.range.clone(),
            replica_set: shard.replica_set.clone(),
        }));
    }
    let document = newer.vschema.as_deref().filter(|_| has_other_vschema);
    if let Some(parsed) = document.and_then(|it| vt_vschema::Keyspace::parse(it).ok()) {
        let (besides, tables) = parsed.document.parts();
        wanted.push(part(BESIDES, besides));
        wanted.extend(tables.into_iter().map(|(table, spec)| part(&table, spec)));
    }
    let rules = newer.routing_rules.clone().filter(|_| has_other_rules);
    wanted.extend(rules.map(|it| part(RULES, it)));
    (present, wanted)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vt_proto::routing::RoutingVersion;

    use super::*;

    fn offer(agent: &str, cluster_id: &str, revision: u64, revoked: &[&str]) -> Offer {
        let id = |digit: &str| digit.repeat(32);
        Offer {
            agent: agent.to_owned(),
            certificate: Some(id(agent)),
            routing: RoutingSnapshot {
                cluster_id: cluster_id.to_owned(),
                version: RoutingVersion {
                    revision: Revision(revision),
                    health: 0,
                },
                revoked: Arc::from_iter(revoked.iter().map(|it| id(it))),
                ..RoutingSnapshot::default()
            },
        }
    }

    /// The first digits of the revoked certificates after a restore from revision 10.
    fn revoked_after(offered: Vec<Offer>) -> String {
        let (mut state, mut offers) = (State::new("demo-01.5".to_owned()), Offers::default());
        offered.into_iter().for_each(|it| offers.take(it));
        offers.catch_up(&mut state, Revision(10), 0);
        state
            .revocations
            .keys()
            .map(|it| &it.as_str()[..1])
            .collect()
    }

    #[test]
    fn the_newest_routing_of_this_cluster_counts_unless_its_agent_is_revoked() {
        let honest = || offer("1", "demo-01", 12, &["a"]);
        assert_eq!(revoked_after(vec![offer("1", "demo-01", 10, &["a"])]), "");
        for (other, expected) in [
            (offer("2", "demo-01", 11, &["b"]), "a"),
            (offer("2", "demo-01", 13, &["b"]), "b"),
            (offer("2", "demo-02", 13, &["b"]), "a"),
            (offer("a", "demo-01", 13, &["b"]), "a"),
        ] {
            assert_eq!(revoked_after(vec![honest(), other]), expected);
        }
    }
}
