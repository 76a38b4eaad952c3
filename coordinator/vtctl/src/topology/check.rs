//! Validates a topology: every referenced name exists, every keyspace id belongs to exactly one shard, and every
//! primary and acker is a tablet of its replica set. It reports all errors at once, each with its path, and does no
//! I/O.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use serde::Serialize;
use vt_proto::{
    gtid::GtidSet,
    ids::{CellName, KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::{KeyRange, check_cover},
    query_rule::QueryRule,
    revocation::RevokedId,
};

use super::{
    Coordinator, EARLIER_FORMATS, FORMAT, Keyspace, ReplicaSet, SchemaChange, Tablet, Topology,
};

/// One validation error.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Mistake {
    /// The path of the invalid value, such as `replica_sets.main.primary`.
    pub path: String,
    pub what: String,
}

/// Every rule that the topology breaks, in order of the paths.
pub fn check(topology: &Topology) -> Vec<Mistake> {
    let mut checker = Checker {
        topology,
        mistakes: Vec::new(),
    };
    if topology.format != FORMAT && !EARLIER_FORMATS.contains(&topology.format.as_str()) {
        let what = format!("unknown format '{}': use {FORMAT}", topology.format);
        checker.add("format", what);
    }
    for name in topology.cells.keys() {
        checker.parse::<CellName>(&format!("cells.{name}"), name);
    }
    for (name, keyspace) in &topology.keyspaces {
        checker.keyspace(&format!("keyspaces.{name}"), name, keyspace);
    }
    for (name, set) in &topology.replica_sets {
        checker.replica_set(&format!("replica_sets.{name}"), name, set);
    }
    for (alias, tablet) in &topology.tablets {
        checker.tablet(&format!("tablets.{alias}"), alias, tablet);
    }
    for (id, change) in &topology.schema_changes {
        checker.schema_change(&format!("schema_changes.{id}"), change);
    }
    for (id, coordinator) in &topology.coordinators {
        checker.coordinator(&format!("coordinators.{id}"), coordinator);
    }
    for (position, revocation) in topology.revocations.iter().enumerate() {
        checker.parse::<RevokedId>(&format!("revocations[{position}].id"), &revocation.id);
    }
    for (position, rule) in topology.query_rules.iter().enumerate() {
        if let Err(error) = QueryRule::try_from(rule.clone()) {
            checker.add(
                &format!("query_rules[{position}].{}", error.field),
                error.reason,
            );
        }
    }
    let policies = topology
        .cell_policies
        .iter()
        .map(|it| ("cell_policies", &it.cell));
    let preferred = topology
        .preferred_cells
        .iter()
        .map(|it| ("preferred_cells", &it.cell));
    for (path, cell) in policies.chain(preferred) {
        if !topology.cells.contains_key(cell) {
            checker.add(path, format!("there is no cell '{cell}'"));
        }
    }
    checker.addresses();
    checker.mistakes.sort();
    checker.mistakes
}

struct Checker<'a> {
    topology: &'a Topology,
    mistakes: Vec<Mistake>,
}

impl Checker<'_> {
    fn add(&mut self, path: &str, what: impl Display) {
        self.mistakes.push(Mistake {
            path: path.to_owned(),
            what: what.to_string(),
        });
    }

    fn parse<T: FromStr<Err: Display>>(&mut self, path: &str, text: &str) -> Option<T> {
        match text.parse() {
            Ok(value) => Some(value),
            Err(error) => {
                self.add(path, error);
                None
            }
        }
    }

    fn keyspace(&mut self, path: &str, name: &str, keyspace: &Keyspace) {
        self.parse::<KeyspaceName>(path, name);
        let mut ranges = Vec::new();
        for (range, shard) in &keyspace.shards {
            let path = format!("{path}.shards.{range}");
            ranges.extend(self.parse::<KeyRange>(&path, range));
            self.needs_replica_set(&format!("{path}.replica_set"), &shard.replica_set);
        }
        if ranges.len() == keyspace.shards.len()
            && let Err(what) = check_cover(&ranges)
        {
            self.add(&format!("{path}.shards"), what);
        }
        for (table, vschema) in &keyspace.vschema {
            let spec: Result<serde_json::Value, _> = serde_json::from_str(&vschema.spec);
            if let Err(error) = spec {
                let path = format!("{path}.vschema.{table}.spec");
                self.add(&path, format!("invalid JSON: {error}"));
            }
        }
    }

    fn needs_replica_set(&mut self, path: &str, name: &str) {
        if !self.topology.replica_sets.contains_key(name) {
            self.add(path, format!("there is no replica set '{name}'"));
        }
    }

    fn replica_set(&mut self, path: &str, name: &str, set: &ReplicaSet) {
        self.parse::<ReplicaSetName>(path, name);
        let at = |field: &str| format!("{path}.{field}");
        if set.acks == 0 {
            self.add(&at("acks"), "must be at least 1");
        }
        let (needs_primary, needs_candidate) = match set.phase.as_str() {
            "forming" | "revoking" => (false, false),
            "stable" | "establishing" => (true, false),
            "switching" => (true, true),
            other => {
                let what = format!(
                    "unknown phase '{other}': use forming, stable, switching, revoking or establishing"
                );
                self.add(&at("phase"), what);
                (set.primary.is_some(), set.candidate.is_some())
            }
        };
        self.member(&at("primary"), name, set.primary.as_deref(), needs_primary);
        self.member(
            &at("candidate"),
            name,
            set.candidate.as_deref(),
            needs_candidate,
        );
        for (position, acker) in set.ackers.iter().enumerate() {
            let path = at(&format!("ackers[{position}]"));
            self.member(&path, name, Some(acker), true);
            if set.primary.as_ref() == Some(acker) {
                self.add(
                    &path,
                    format!("{acker} is the primary, so it cannot be an acker"),
                );
            }
        }
        self.gtid(&at("start_gtid"), &set.start_gtid);
        let mut before = None;
        for (position, finished) in set.history.iter().enumerate() {
            let path = at(&format!("history[{position}]"));
            self.parse::<TabletAlias>(&format!("{path}.primary"), &finished.primary);
            self.gtid(&format!("{path}.kept"), &finished.kept);
            if before.is_some_and(|before| before >= finished.epoch) || finished.epoch >= set.epoch
            {
                let what = format!(
                    "epoch {} must be greater than the previous entry's and less than the current epoch, {}",
                    finished.epoch, set.epoch
                );
                self.add(&format!("{path}.epoch"), what);
            }
            before = Some(finished.epoch);
        }
    }

    /// Checks that `alias` is set if and only if `needed`, and names a promotable tablet of the replica set.
    fn member(&mut self, path: &str, set: &str, alias: Option<&str>, needed: bool) {
        let Some(alias) = alias else {
            if needed {
                self.add(path, "is required in this phase");
            }
            return;
        };
        if !needed {
            self.add(
                path,
                format!("must not be set in this phase, but is {alias}"),
            );
        }
        match self.topology.tablets.get(alias) {
            None => self.add(path, format!("there is no tablet '{alias}'")),
            Some(tablet) if tablet.replica_set != set => {
                let of = tablet.replica_set.clone();
                self.add(path, format!("{alias} is a tablet of replica set {of}"));
            }
            Some(tablet) if tablet.kind == "rdonly" => {
                self.add(path, format!("{alias} is rdonly"));
            }
            Some(_) => {}
        }
    }

    fn gtid(&mut self, path: &str, text: &str) {
        self.parse::<GtidSet>(path, text);
    }

    fn tablet(&mut self, path: &str, alias: &str, tablet: &Tablet) {
        let at = |field: &str| format!("{path}.{field}");
        if let Some(alias) = self.parse::<TabletAlias>(path, alias)
            && !self.topology.cells.contains_key(alias.cell().as_str())
        {
            self.add(path, format!("there is no cell '{}'", alias.cell()));
        }
        if !["replica", "rdonly"].contains(&tablet.kind.as_str()) {
            let what = format!("unknown kind '{}': use replica or rdonly", tablet.kind);
            self.add(&at("kind"), what);
        }
        self.needs_replica_set(&at("replica_set"), &tablet.replica_set);
        self.address(&at("mysql"), &tablet.mysql);
        if let Some(router) = &tablet.router {
            self.address(&at("router"), router);
        }
    }

    fn schema_change(&mut self, path: &str, change: &SchemaChange) {
        let pending = change.status == "pending";
        if pending && !self.topology.keyspaces.contains_key(&change.keyspace) {
            let what = format!("there is no keyspace '{}'", change.keyspace);
            self.add(&format!("{path}.keyspace"), what);
        }
        if !["pending", "done", "failed"].contains(&change.status.as_str()) {
            let what = format!(
                "unknown status '{}': use pending, done or failed",
                change.status
            );
            self.add(&format!("{path}.status"), what);
        }
    }

    fn coordinator(&mut self, path: &str, coordinator: &Coordinator) {
        self.address(&format!("{path}.address"), &coordinator.address);
        if !["voter", "non-voter", "leaving"].contains(&coordinator.standing.as_str()) {
            let what = format!(
                "unknown standing '{}': use voter, non-voter or leaving",
                coordinator.standing
            );
            self.add(&format!("{path}.standing"), what);
        }
    }

    fn address(&mut self, path: &str, text: &str) {
        let parts = text.rsplit_once(':').filter(|(host, _)| !host.is_empty());
        let port = parts.and_then(|(_, port)| port.parse::<u16>().ok());
        if port.is_none_or(|port| port == 0) {
            self.add(path, format!("'{text}' is not of the form host:port"));
        }
    }

    /// Checks that tablets and coordinators have distinct addresses, and that at least one coordinator is a voter.
    fn addresses(&mut self) {
        let topology = self.topology;
        let mysql = topology.tablets.iter();
        let mysql = mysql.map(|(alias, it)| (format!("tablets.{alias}.mysql"), &it.mysql));
        let coordinators = topology.coordinators.iter();
        let coordinators =
            coordinators.map(|(id, it)| (format!("coordinators.{id}.address"), &it.address));
        let mut seen: BTreeMap<&String, String> = BTreeMap::new();
        for (path, address) in mysql.chain(coordinators) {
            if let Some(first) = seen.get(address) {
                let what = format!("{address} is already used by {first}");
                self.add(&path, what);
            } else {
                seen.insert(address, path);
            }
        }
        let mut standings = topology
            .coordinators
            .values()
            .map(|it| it.standing.as_str());
        if !topology.coordinators.is_empty() && !standings.any(|standing| standing == "voter") {
            self.add("coordinators", "no coordinator is a voter");
        }
    }
}
