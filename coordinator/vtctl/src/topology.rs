//! The topology as a document to read and diff: every record, sorted, with the revision that last changed it. It is
//! built from the coordinators' answer and validated in `check`. Values stay unparsed strings, so that all errors can
//! be reported at once.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vt_proto::wire::{
    self, CellPolicy, FinishedEpoch, Hold, PreferredCell, QueryRule, Revocation, Store,
    record_value::Value,
};

use crate::views::{backup, endpoint, tablet::kind_text, unless_empty};

pub mod check;

/// The value of `format`, the first line of a topology document.
pub const FORMAT: &str = "vitrail-topology-4";
/// The formats that earlier releases wrote. They have fewer kinds of records.
const EARLIER_FORMATS: [&str; 3] = [
    "vitrail-topology-1",
    "vitrail-topology-2",
    "vitrail-topology-3",
];

/// Reads an export in either form. As YAML, the JSON would have strings where the keys must be numbers.
pub fn parse(text: &str) -> anyhow::Result<Topology> {
    if vt_proto::text::unmarked(text).trim_start().starts_with('{') {
        return Ok(serde_json::from_str(vt_proto::text::unmarked(text))?);
    }
    Ok(serde_saphyr::from_str(text)?)
}

/// All records of a cluster at one revision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    pub format: String,
    #[serde(default)]
    pub cluster_id: String,
    #[serde(default)]
    pub revision: u64,
    #[serde(default)]
    pub cells: BTreeMap<String, Cell>,
    #[serde(default)]
    pub keyspaces: BTreeMap<String, Keyspace>,
    #[serde(default)]
    pub replica_sets: BTreeMap<String, ReplicaSet>,
    #[serde(default)]
    pub tablets: BTreeMap<String, Tablet>,
    #[serde(default)]
    pub schema_changes: BTreeMap<u64, SchemaChange>,
    #[serde(default)]
    pub coordinators: BTreeMap<u64, Coordinator>,
    /// The requests to move primaries off a host (drains), keyed by tablet alias.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drains: BTreeMap<String, Drain>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, User>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<Store>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_policies: Vec<backup::Policy>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<backup::Backup>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<backup::Restore>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Hold>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<crate::views::workflow::Record>,
    /// The external MySQL servers that replica sets replicate from, as host:port.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub follows: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<Revocation>,
    /// The old servers that replicate from replica sets after a migration, as host:port.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ways_back: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub query_rules: Vec<QueryRule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cell_policies: Vec<CellPolicy>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preferred_cells: Vec<PreferredCell>,
}

/// A user. There is no password, because the coordinators never export one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    pub revision: u64,
    /// Rights by keyspace, as in `read,write`.
    #[serde(default)]
    pub grants: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections_max: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statements_per_second_max: Option<u32>,
    /// The subject of the client certificate that the user must present, or `any`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    #[serde(default)]
    pub revision: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cell {
    #[serde(default)]
    pub revision: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyspace {
    /// `None` while only the keyspace's shard or table records have been seen.
    #[serde(default)]
    pub revision: Option<u64>,
    #[serde(default)]
    pub shards: BTreeMap<String, Shard>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vschema: BTreeMap<String, VschemaTable>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub online_ddl: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub transaction_mode: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shard {
    #[serde(default)]
    pub revision: u64,
    pub replica_set: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VschemaTable {
    #[serde(default)]
    pub revision: u64,
    /// The table's specification, as the JSON text that was submitted.
    pub spec: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaSet {
    #[serde(default)]
    pub revision: u64,
    pub epoch: u64,
    pub phase: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// During a switchover, the tablet that is to become primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub candidate: Option<String>,
    /// During a failover, the previous primary. `reason` says why it is being replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The number of semi-sync acknowledgements that each write needs.
    pub acks: u32,
    /// Only tablets outside the primary's cell acknowledge.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cross_cell: bool,
    /// A higher number of acknowledgements that has been requested but is not in effect yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raising: Option<u32>,
    #[serde(default)]
    pub ackers: Vec<String>,
    #[serde(default)]
    pub start_gtid: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_after: Option<u64>,
    /// The unavailable semi-sync replica that is being removed from the set whose acknowledgements count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving: Option<String>,
    /// Tablets whose connections the primary refuses until they have stopped replicating.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locked_out: Vec<String>,
    /// How many semi-sync replicas were deleted although they may have acknowledged writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<u32>,
    /// The uuid of the MySQL server that accepts writes in the current epoch (the current primary's term).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<String>,
    /// The tablets that a forced move to another region has left behind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forced_epoch: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lossy_epoch: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<FinishedEpoch>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tablet {
    #[serde(default)]
    pub revision: u64,
    pub kind: String,
    pub replica_set: String,
    /// The address of the tablet's mysqld, as host:port.
    pub mysql: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub router: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaChange {
    #[serde(default)]
    pub revision: u64,
    pub keyspace: String,
    pub status: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    pub statements: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Coordinator {
    #[serde(default)]
    pub revision: u64,
    pub address: String,
    #[serde(default)]
    pub directory_id: String,
    pub standing: String,
    #[serde(default)]
    pub formats: u32,
}

impl Topology {
    /// Builds the document from the coordinators' records.
    pub fn of(answer: wire::ReadRecordsResponse) -> Self {
        let mut topology = Self {
            format: FORMAT.to_owned(),
            cluster_id: answer.cluster_id,
            revision: answer.revision,
            ..Self::default()
        };
        for record in answer.records {
            if let Some(value) = record.value.and_then(|value| value.value) {
                topology.add(record.revision, value);
            }
        }
        topology
    }

    fn add(&mut self, revision: u64, value: Value) {
        match value {
            Value::Cell(cell) => drop(self.cells.insert(cell.name, Cell { revision })),
            Value::Keyspace(keyspace) => {
                let entry = self.keyspaces.entry(keyspace.name).or_default();
                (entry.revision, entry.online_ddl) = (Some(revision), keyspace.online_ddl);
                entry.transaction_mode = keyspace.transaction_mode;
            }
            Value::Shard(shard) => {
                let keyspace = self.keyspaces.entry(shard.keyspace).or_default();
                let replica_set = shard.replica_set;
                let shard_of = Shard {
                    revision,
                    replica_set,
                };
                keyspace.shards.insert(shard.range, shard_of);
            }
            Value::VschemaTable(table) => {
                let keyspace = self.keyspaces.entry(table.keyspace).or_default();
                let spec = table.spec_json;
                keyspace
                    .vschema
                    .insert(table.table, VschemaTable { revision, spec });
            }
            Value::ReplicaSet(set) => {
                let name = set.name.clone();
                self.replica_sets
                    .insert(name, ReplicaSet::of(revision, set));
            }
            Value::Tablet(tablet) => {
                let alias = tablet.alias.clone();
                self.tablets.insert(alias, Tablet::of(revision, tablet));
            }
            Value::SchemaChange(change) => {
                let (id, change) = (change.id, SchemaChange::of(revision, change));
                self.schema_changes.insert(id, change);
            }
            Value::Coordinator(coordinator) => {
                let id = coordinator.id;
                self.coordinators
                    .insert(id, Coordinator::of(revision, coordinator));
            }
            Value::Drain(drain) => drop(self.drains.insert(drain.tablet, Drain { revision })),
            Value::Hold(it) => self.holds.push(it),
            Value::Follow(it) => {
                let wire::Endpoint { host, port } = it.source.unwrap_or_default();
                let source = format!("{host}:{port}");
                self.follows.insert(it.replica_set, source);
            }
            Value::WayBack(it) => {
                let server = endpoint(it.old_server).unwrap_or_default();
                self.ways_back.insert(it.replica_set, server);
            }
            Value::Workflow(it) => self.workflows.push(it.into()),
            Value::Revocation(it) => self.revocations.push(it),
            Value::QueryRule(it) => self.query_rules.push(it),
            Value::CellPolicy(it) => self.cell_policies.push(it),
            Value::PreferredCell(it) => self.preferred_cells.push(it),
            Value::Store(it) => self.stores.push(it),
            Value::BackupPolicy(it) => self.backup_policies.push(it.into()),
            Value::Backup(it) => self.backups.push(it.into()),
            Value::Restore(it) => self.restores.push(it.into()),
            Value::User(user) => drop(
                self.users
                    .insert(user.name.clone(), User::of(revision, user)),
            ),
        }
    }
}

impl User {
    fn of(revision: u64, user: wire::User) -> Self {
        Self {
            revision,
            grants: crate::views::user::grants([user.grants, user.table_grants].concat()),
            connections_max: user.connections_max,
            statements_per_second_max: user.statements_per_second_max,
            certificate: unless_empty(user.certificate),
        }
    }
}

impl ReplicaSet {
    fn of(revision: u64, set: wire::ReplicaSet) -> Self {
        use wire::phase::Phase;
        let (mut candidate, mut previous, mut reason) = (None, None, None);
        let phase = match set.phase.and_then(|phase| phase.phase) {
            None => "unknown",
            Some(Phase::Forming(_)) => "forming",
            Some(Phase::Stable(_)) => "stable",
            Some(Phase::Switching(switching)) => {
                candidate = unless_empty(switching.candidate);
                "switching"
            }
            Some(Phase::Revoking(revoking)) => {
                previous = unless_empty(revoking.previous);
                reason = unless_empty(revoking.reason);
                "revoking"
            }
            Some(Phase::Establishing(_)) => "establishing",
        };
        let policy = set.durability.and_then(|durability| durability.policy);
        let (acks, cross_cell) = match policy {
            Some(wire::durability::Policy::SemiSync(it)) => (it.acks, it.cross_cell),
            None => (0, false),
        };
        Self {
            revision,
            epoch: set.epoch,
            phase: phase.to_owned(),
            primary: unless_empty(set.primary),
            candidate,
            previous,
            reason,
            acks,
            cross_cell,
            raising: set.raising.map(|raising| raising.acks),
            ackers: set.ackers,
            start_gtid: set.start_gtid,
            restart_after: set.restart_after,
            leaving: set.leaving.map(|leaving| leaving.acker),
            locked_out: set.locked_out,
            given_up: (set.given_up > 0).then_some(set.given_up),
            writer: unless_empty(set.writer),
            stranded: set.stranded,
            forced_epoch: (set.forced_epoch > 0).then_some(set.forced_epoch),
            lossy_epoch: (set.lossy_epoch > 0).then_some(set.lossy_epoch),
            history: set.history,
        }
    }
}

impl Tablet {
    fn of(revision: u64, tablet: wire::Tablet) -> Self {
        Self {
            revision,
            kind: kind_text(tablet.kind()).to_owned(),
            replica_set: tablet.replica_set,
            mysql: endpoint(tablet.mysql).unwrap_or_default(),
            router: endpoint(tablet.router),
        }
    }
}

impl SchemaChange {
    fn of(revision: u64, change: wire::SchemaChange) -> Self {
        let status = match change.status() {
            wire::SchemaChangeStatus::Pending => "pending",
            wire::SchemaChangeStatus::Done => "done",
            wire::SchemaChangeStatus::Failed => "failed",
            wire::SchemaChangeStatus::Unspecified => "unknown",
        };
        Self {
            revision,
            keyspace: change.keyspace,
            status: status.to_owned(),
            error: change.error,
            statements: change.statements,
        }
    }
}

impl Coordinator {
    fn of(revision: u64, coordinator: wire::Coordinator) -> Self {
        let standing = match coordinator.standing() {
            wire::Standing::Voter => "voter",
            wire::Standing::NonVoter => "non-voter",
            wire::Standing::Leaving => "leaving",
            wire::Standing::Unspecified => "unknown",
        };
        Self {
            revision,
            address: coordinator.address,
            directory_id: coordinator.directory_id,
            standing: standing.to_owned(),
            formats: coordinator.formats,
        }
    }
}

#[cfg(test)]
mod tests;
