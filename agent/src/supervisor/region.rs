//! What a tablet of a standby region does to spare the long link: it compresses replication, and clones a neighbour.

use std::{path::Path, sync::Arc};

use mysql_async::{Conn, prelude::Queryable as _};
use tokio::{sync::watch, time::timeout};
use vt_proto::{
    gtid::GtidSet,
    ids::{ReplicaSetName, TabletAlias},
    routing::{ReplicaRoute, RoutingSnapshot},
    topology::Endpoint,
};

use crate::{config::TabletConfig, mysqld::admin_conn::QUERY_TIMEOUT, replication::source};

/// A neighbour that lags more is no donor.
const DONOR_LAG_MS_MAX: u64 = 60_000;
/// After so many clones of a neighbour that have failed in a row, the primary is cloned once.
const NEAR_ATTEMPTS_MAX: u32 = 3;

pub(super) struct Region {
    alias: TabletAlias,
    replica_set: ReplicaSetName,
    snapshots: watch::Receiver<Arc<RoutingSnapshot>>,
    near_attempts: u32,
}

/// The tablet's region, if that is a standby.
fn standby_region<'a>(snapshot: &'a RoutingSnapshot, alias: &TabletAlias) -> Option<&'a str> {
    let policy = snapshot.cell_policy(alias.cell())?;
    (policy.is_excluded && !policy.region.is_empty()).then_some(&policy.region)
}

/// The other tablets of its standby region that replicate from `source` and may be cloned, with the least lag first.
fn neighbours(
    snapshot: &RoutingSnapshot,
    (alias, replica_set): (&TabletAlias, &ReplicaSetName),
    source: &Endpoint,
) -> Vec<Endpoint> {
    let set = snapshot.replica_set(replica_set);
    let set = set.filter(|set| set.primary.as_ref().is_some_and(|it| it.1 == *source));
    let (Some(set), Some(region)) = (set, standby_region(snapshot, alias)) else {
        return Vec::new();
    };
    let is_fit = |it: &&ReplicaRoute| {
        it.alias != *alias
            && standby_region(snapshot, &it.alias) == Some(region)
            && it.healthy
            && !it.has_differing_rows
            && it.lag_ms.is_some_and(|it| it <= DONOR_LAG_MS_MAX)
    };
    let mut fit = Vec::from_iter(set.replicas.iter().filter(is_fit));
    fit.sort_by_key(|it| it.lag_ms);
    fit.into_iter().map(|it| it.mysql.clone()).collect()
}

/// A server's version, its executed transactions, and those that its binary logs no longer have.
async fn facts(conn: &mut Conn) -> Option<(String, GtidSet, GtidSet)> {
    let asking = conn.query_first("SELECT VERSION(), @@global.gtid_executed, @@global.gtid_purged");
    let (version, executed, purged): (String, String, String) =
        timeout(QUERY_TIMEOUT, asking).await.ok()?.ok()??;
    Some((version, executed.parse().ok()?, purged.parse().ok()?))
}

impl Region {
    pub(super) fn new(
        tablet: &TabletConfig,
        snapshots: watch::Receiver<Arc<RoutingSnapshot>>,
    ) -> Self {
        Self {
            alias: tablet.alias.clone(),
            replica_set: tablet.replica_set.clone(),
            snapshots,
            near_attempts: 0,
        }
    }

    pub(super) fn is_standby(&self) -> bool {
        standby_region(&self.snapshots.borrow(), &self.alias).is_some()
    }

    /// A neighbour to clone instead of the primary, and a connection to it. It has `must_have` and all that the primary
    /// has purged, and nothing that the primary lacks.
    pub(super) async fn near_donor(
        &mut self,
        (primary, primarys): (&Endpoint, &mut Conn),
        (password, ca): (&str, Option<&Path>),
        must_have: &GtidSet,
    ) -> Option<(Endpoint, Conn)> {
        if self.near_attempts >= NEAR_ATTEMPTS_MAX {
            self.near_attempts = 0;
            return None;
        }
        let own = (&self.alias, &self.replica_set);
        let all = neighbours(&self.snapshots.borrow(), own, primary);
        for neighbour in all {
            let Ok((_, mut conn)) = source::ask(&neighbour, password, ca).await else {
                continue;
            };
            let Some((version, has, _)) = facts(&mut conn).await else {
                continue;
            };
            // The primary is asked last, because the neighbour goes on applying its transactions.
            let (wanted_version, written, purged) = facts(primarys).await?;
            if version == wanted_version
                && has.contains(&must_have.union(&purged))
                && written.contains(&has)
            {
                tracing::info!(host = %neighbour.host, port = neighbour.port, "cloning a tablet of the same region instead of the primary");
                self.near_attempts += 1;
                return Some((neighbour, conn));
            }
        }
        None
    }

    pub(super) fn note_cloned(&mut self) {
        self.near_attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::{
        routing::{ReplicaSetRoute, ServingState},
        topology::{CellPolicy, TabletKind},
    };

    use super::*;

    fn endpoint(port: u16) -> Endpoint {
        let host = "db".to_owned();
        Endpoint { host, port }
    }

    #[test]
    fn only_a_standby_clones_a_neighbour_and_only_a_current_one_with_the_right_rows() {
        let replica = |(alias, healthy, has_differing_rows, lag_ms): (&str, _, _, _)| {
            let alias: TabletAlias = alias.parse().unwrap();
            ReplicaRoute {
                mysql: endpoint(alias.to_string()[2..].parse().unwrap()),
                alias,
                kind: TabletKind::Replica,
                healthy,
                has_differing_rows,
                lag_ms,
            }
        };
        let policy = |(cell, region, is_excluded): (&str, &str, _)| CellPolicy {
            region: region.to_owned(),
            is_excluded,
            ..CellPolicy::new(cell.parse().unwrap())
        };
        let name: ReplicaSetName = "main".parse().unwrap();
        let replicas = [
            ("e-2", true, false, Some(0)),
            ("n-3", true, false, Some(0)),
            ("w-4", true, false, Some(0)),
            ("w-5", true, false, Some(900)),
            ("w-6", true, false, Some(100)),
            ("w-7", false, false, Some(0)),
            ("w-8", true, true, Some(0)),
            ("w-9", true, false, Some(DONOR_LAG_MS_MAX + 1)),
        ];
        let set = ReplicaSetRoute {
            name: name.clone(),
            epoch: Default::default(),
            state: ServingState::Serving,
            primary: Some(("e-1".parse().unwrap(), endpoint(1))),
            replicas: replicas.map(replica).into(),
            candidate: None,
            atomic_commits: Default::default(),
            lineage: 0,
            busy: Vec::new(),
        };
        let policies = [
            ("e", "east", false),
            ("n", "north", true),
            ("w", "west", true),
        ];
        let snapshot = RoutingSnapshot {
            replica_sets: vec![Arc::new(set)],
            cell_policies: policies.map(policy).into(),
            ..RoutingSnapshot::default()
        };
        for (alias, source, expected) in
            [("w-4", 1, &[6, 5][..]), ("w-4", 99, &[]), ("e-10", 1, &[])]
        {
            let found = neighbours(
                &snapshot,
                (&alias.parse().unwrap(), &name),
                &endpoint(source),
            );
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.port)), expected);
        }
    }
}
