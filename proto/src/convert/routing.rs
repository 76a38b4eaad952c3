//! Converts routing snapshots to and from protobuf. Agents also save the protobuf form on disk.

use std::sync::Arc;

use prost::Message;

use super::{
    ConvertError, MISSING,
    field::{Field, not_empty},
    list, parse, required,
};
use crate::{
    epoch::Revision,
    ids::TabletAlias,
    query_rule::QueryRule,
    routing::{
        DeltaError, Handover as ShardHandover, KeyspaceRoute, ReplicaRoute, ReplicaSetRoute,
        RoutingDelta, RoutingSnapshot, RoutingUpdate, RoutingVersion, ServingState, ShardRoute,
    },
    topology::CellPolicy,
    topology::Endpoint,
    user::User,
    wire::{self, routing_update::Update},
};

/// Why a routing update cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    #[error("the message cannot be read: {0}")]
    Unreadable(String),
    #[error(transparent)]
    NotValid(#[from] ConvertError),
    #[error("a routing delta arrived before the first full snapshot")]
    NothingKnown,
    #[error(transparent)]
    LeadsOnFromElsewhere(#[from] DeltaError),
}

/// Decodes a routing update. A delta is applied to `known`, the receiver's current snapshot.
pub fn read_update(
    message: wire::RoutingUpdate,
    known: Option<&RoutingSnapshot>,
) -> Result<RoutingUpdate, UpdateError> {
    let unreadable = |error: prost::DecodeError| UpdateError::Unreadable(error.to_string());
    match message.update {
        Some(Update::Full(body)) => {
            let message = wire::RoutingSnapshot::decode(body).map_err(unreadable)?;
            Ok(RoutingUpdate {
                snapshot: Arc::new(message.try_into()?),
                delta: None,
            })
        }
        Some(Update::Delta(body)) => {
            let message = wire::RoutingDelta::decode(body).map_err(unreadable)?;
            let delta = RoutingDelta::try_from(message)?;
            let known = known.ok_or(UpdateError::NothingKnown)?;
            Ok(RoutingUpdate {
                snapshot: Arc::new(known.apply(&delta)?),
                delta: Some(Arc::new(delta)),
            })
        }
        None => Err(ConvertError::missing("update").into()),
    }
}

messages! {
    RoutingDelta {
        from, to, cluster_id, keyspaces, removed_keyspaces, replica_sets, removed_replica_sets,
        users, removed_users, revoked, query_rules, cell_policies,
    }
    KeyspaceRoute {
        name, shards, vschema, routing_rules, workflows, last_switch, handovers, layouts, online_ddl,
        transaction_mode, is_changing_columns,
    }
    ShardRoute { schema with not_empty, range, replica_set }
    ShardHandover {
        number, from, to, schemas, closed_at, opened_at, are_first, are_last, is_clone, time_ms,
    }
    ReplicaSetRoute {
        name, epoch, state, primary, replicas, candidate, atomic_commits, lineage, busy,
    } + [knows_users, has_keyspace_accounts]
    ReplicaRoute { alias, kind, mysql, healthy, lag_ms, has_differing_rows }
}

enumeration!(ServingState { Serving, Moving, Slowed } else MISSING);
unchanged!(
    wire::BusyTablet,
    wire::LoggedLayout,
    wire::WorkflowRoute,
    wire::WorkflowSwitch
);
field!(
    Arc<[String]>,
    wire::RevokedIds,
    |it: Self| wire::RevokedIds { ids: it.to_vec() },
    |_, it: wire::RevokedIds| Ok(it.ids.into())
);

field!(
    Arc<[QueryRule]>,
    wire::QueryRules,
    |it: Self| wire::QueryRules {
        rules: rule_messages(&it)
    },
    |_, it: wire::QueryRules| Ok(known_rules(it.rules))
);

field!(
    Arc<[CellPolicy]>,
    wire::CellPolicies,
    |it: Self| wire::CellPolicies {
        policies: it.to_vec().into_wire()
    },
    |name, it: wire::CellPolicies| CellPolicy::from_list(name, it.policies).map(Self::from)
);

fn rule_messages(rules: &[QueryRule]) -> Vec<wire::QueryRule> {
    rules.iter().cloned().map(Into::into).collect()
}

/// Leaves out the rules of a later release, because a router must not lose its routing for them.
fn known_rules(rules: Vec<wire::QueryRule>) -> Arc<[QueryRule]> {
    rules.into_iter().flat_map(QueryRule::try_from).collect()
}

impl Field<Option<wire::RoutingVersion>> for RoutingVersion {
    fn into_wire(self) -> Option<wire::RoutingVersion> {
        Some(self.into())
    }

    fn from_wire(name: &str, version: Option<wire::RoutingVersion>) -> Result<Self, ConvertError> {
        version
            .map(Self::from)
            .ok_or_else(|| ConvertError::missing(name))
    }
}

impl Field<wire::PrimaryRoute> for (TabletAlias, Endpoint) {
    fn into_wire(self) -> wire::PrimaryRoute {
        wire::PrimaryRoute {
            alias: self.0.to_string(),
            mysql: Some(self.1.into()),
        }
    }

    fn from_wire(_: &str, primary: wire::PrimaryRoute) -> Result<Self, ConvertError> {
        let mysql = required("primary.mysql", primary.mysql)?;
        Ok((parse("primary.alias", &primary.alias)?, mysql))
    }
}

field!(
    Vec<Arc<KeyspaceRoute>>,
    Vec<wire::KeyspaceRoute>,
    into_messages,
    |name, all| routes(name, all, |it: &KeyspaceRoute| &it.name)
);
field!(
    Vec<Arc<ReplicaSetRoute>>,
    Vec<wire::ReplicaSetRoute>,
    into_messages,
    |name, all| routes(name, all, |it: &ReplicaSetRoute| &it.name)
);
field!(
    Vec<Arc<User>>,
    Vec<wire::User>,
    into_messages,
    |name, all| { routes(name, all, |it: &User| &it.name) }
);

fn into_messages<T: Clone, W: From<T>>(routes: Vec<Arc<T>>) -> Vec<W> {
    routes
        .into_iter()
        .map(|route| Arc::unwrap_or_clone(route).into())
        .collect()
}

/// Converts a list of routes. They must be sorted by name, because lookups use binary search.
fn routes<W, T, N>(
    field: &str,
    messages: Vec<W>,
    name: impl Fn(&T) -> &N,
) -> Result<Vec<Arc<T>>, ConvertError>
where
    T: TryFrom<W, Error = ConvertError>,
    N: Ord,
{
    let routes: Vec<T> = list(field, messages)?;
    if !routes.is_sorted_by(|one, next| name(one) < name(next)) {
        return Err(ConvertError::new(
            field,
            "the entries are not sorted by name",
        ));
    }
    Ok(routes.into_iter().map(Arc::new).collect())
}

impl From<RoutingVersion> for wire::RoutingVersion {
    fn from(version: RoutingVersion) -> Self {
        Self {
            revision: version.revision.0,
            health: version.health,
        }
    }
}

impl From<wire::RoutingVersion> for RoutingVersion {
    fn from(version: wire::RoutingVersion) -> Self {
        Self {
            revision: Revision(version.revision),
            health: version.health,
        }
    }
}

impl From<&RoutingDelta> for wire::RoutingDelta {
    fn from(delta: &RoutingDelta) -> Self {
        delta.clone().into()
    }
}

impl From<&RoutingSnapshot> for wire::RoutingSnapshot {
    fn from(snapshot: &RoutingSnapshot) -> Self {
        Self {
            cluster_id: snapshot.cluster_id.clone(),
            revision: snapshot.version.revision.0,
            health: snapshot.version.health,
            keyspaces: into_messages(snapshot.keyspaces.clone()),
            replica_sets: into_messages(snapshot.replica_sets.clone()),
            users: into_messages(snapshot.users.clone()),
            revoked: snapshot.revoked.to_vec(),
            query_rules: rule_messages(&snapshot.query_rules),
            cell_policies: snapshot.cell_policies.to_vec().into_wire(),
        }
    }
}

impl TryFrom<wire::RoutingSnapshot> for RoutingSnapshot {
    type Error = ConvertError;

    fn try_from(snapshot: wire::RoutingSnapshot) -> Result<Self, ConvertError> {
        Ok(Self {
            cluster_id: snapshot.cluster_id,
            version: RoutingVersion {
                revision: Revision(snapshot.revision),
                health: snapshot.health,
            },
            keyspaces: Field::from_wire("keyspaces", snapshot.keyspaces)?,
            replica_sets: Field::from_wire("replica_sets", snapshot.replica_sets)?,
            users: Field::from_wire("users", snapshot.users)?,
            revoked: snapshot.revoked.into(),
            query_rules: known_rules(snapshot.query_rules),
            cell_policies: CellPolicy::from_list("cell_policies", snapshot.cell_policies)?.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{epoch::Epoch, topology::TabletKind, user::PasswordHashes};

    fn mysql(port: u16) -> Endpoint {
        Endpoint {
            host: "db1".to_owned(),
            port,
        }
    }

    fn replica(alias: &str, kind: TabletKind, lag_ms: Option<u64>) -> ReplicaRoute {
        ReplicaRoute {
            has_differing_rows: lag_ms.is_none(),
            alias: alias.parse().unwrap(),
            kind,
            mysql: mysql(3307),
            healthy: lag_ms.is_some(),
            lag_ms,
        }
    }

    fn snapshot() -> RoutingSnapshot {
        let set = |name: &str, state, primary| {
            Arc::new(ReplicaSetRoute {
                name: name.parse().unwrap(),
                epoch: Epoch(7),
                state,
                primary,
                replicas: vec![
                    replica("zone1-2", TabletKind::Replica, Some(3)),
                    replica("zone2-3", TabletKind::Rdonly, None),
                ],
                candidate: (state == ServingState::Slowed).then(|| "zone1-2".parse().unwrap()),
                atomic_commits: Default::default(),
                lineage: 3,
                busy: Vec::new(),
            })
        };
        let shard = |range: &str, schema: &str| ShardRoute {
            range: range.parse().unwrap(),
            schema: schema.to_owned(),
            replica_set: "rs-1".parse().unwrap(),
        };
        RoutingSnapshot {
            cluster_id: "demo".to_owned(),
            version: RoutingVersion {
                revision: Revision(9),
                health: 4,
            },
            keyspaces: vec![Arc::new(KeyspaceRoute {
                name: "customer".parse().unwrap(),
                shards: vec![shard("-80", "customer$_80"), shard("80-", "customer$80_")],
                vschema: Some(r#"{"sharded":true}"#.to_owned()),
                routing_rules: Some(r#"{"routing_rules":{}}"#.to_owned()),
                workflows: vec![wire::WorkflowRoute::default()],
                last_switch: Some(wire::WorkflowSwitch::default()),
                online_ddl: true,
                is_changing_columns: true,
                transaction_mode: None,
                handovers: Vec::new(),
                layouts: Vec::new(),
            })],
            revoked: ["0f".repeat(16)].into(),
            query_rules: [QueryRule::new(crate::query_rule::Action::Timeout, 5)].into(),
            cell_policies: [CellPolicy::new("zone1".parse().unwrap())].into(),
            users: vec![Arc::new(User {
                name: "app".parse().unwrap(),
                password: PasswordHashes::HIDDEN,
                grants: [("*".parse().unwrap(), "read".parse().unwrap())].into(),
                connections_max: None,
                statements_per_second_max: None,
                certificate: None,
            })],
            replica_sets: vec![
                set(
                    "rs-1",
                    ServingState::Serving,
                    Some(("zone1-1".parse().unwrap(), mysql(3306))),
                ),
                set("rs-2", ServingState::Moving, None),
                set("rs-3", ServingState::Slowed, None),
            ],
        }
    }

    #[test]
    fn snapshots_round_trip_through_protobuf() {
        for given in [snapshot(), RoutingSnapshot::default()] {
            let wire = wire::RoutingSnapshot::from(&given);
            assert_eq!(RoutingSnapshot::try_from(wire).unwrap(), given);
        }
    }

    #[test]
    fn deltas_round_trip_through_protobuf() {
        let (old, new) = (RoutingSnapshot::default(), snapshot());
        for (from, to) in [(&old, &new), (&new, &old)] {
            let given = RoutingDelta::between(from, to);
            let wire = wire::RoutingDelta::from(&given);
            assert_eq!(RoutingDelta::try_from(wire).unwrap(), given);
        }
    }

    #[test]
    fn an_invalid_snapshot_gives_an_error_that_names_the_field() {
        type Break = fn(&mut wire::RoutingSnapshot);
        let cases: [(&str, Break); 9] = [
            ("users[0].name", |s| s.users[0].name.clear()),
            ("replica_sets", |s| s.replica_sets.swap(0, 1)),
            ("keyspaces[0].name", |s| s.keyspaces[0].name.push('!')),
            ("keyspaces[0].shards[1].range", |s| {
                s.keyspaces[0].shards[1].range = "x".to_owned();
            }),
            ("keyspaces[0].shards[0].schema", |s| {
                s.keyspaces[0].shards[0].schema.clear();
            }),
            ("replica_sets[1].state", |s| s.replica_sets[1].state = 0),
            ("replica_sets[0].primary.mysql", |s| {
                s.replica_sets[0].primary.as_mut().unwrap().mysql = None;
            }),
            ("replica_sets[0].replicas[1].alias", |s| {
                s.replica_sets[0].replicas[1].alias = "zone1".to_owned();
            }),
            ("replica_sets[2].candidate", |s| {
                s.replica_sets[2].candidate = "zone1".to_owned();
            }),
        ];
        for (field, spoil) in cases {
            let mut wire = wire::RoutingSnapshot::from(&snapshot());
            spoil(&mut wire);
            assert_eq!(RoutingSnapshot::try_from(wire).unwrap_err().field, field);
        }
    }
}
