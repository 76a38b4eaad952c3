//! What a routing snapshot says about the load of servers.

use super::{KeyspaceRoute, ReplicaSetRoute, RoutingSnapshot, ServingState};
use crate::{
    ids::TabletAlias,
    topology::{Endpoint, TabletKind},
    wire::ServerLoad,
};

/// Batch jobs wait from this lag on. It is one of the steps at which routers hear of a change.
const THROTTLE_LAG_MS: u64 = 500;

/// Whose writes may have to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    BatchJobs,
    /// With flow control. They do not wait for a failover, which would spread one replica set's outage to all shards.
    All,
}

impl ReplicaSetRoute {
    pub fn load_of(&self, server: &Endpoint) -> ServerLoad {
        let primary = self.primary.iter().map(|(alias, mysql)| (alias, mysql));
        let mut tablets = primary.chain(self.replicas.iter().map(|it| (&it.alias, &it.mysql)));
        let tablet = tablets.find(|(_, mysql)| *mysql == server);
        let busy =
            tablet.and_then(|(alias, _)| self.busy.iter().find(|it| it.alias == alias.to_string()));
        busy.map_or(ServerLoad::Normal, |it| it.load())
    }

    fn reason_to_throttle(
        &self,
        writers: Writers,
        is_set_aside: impl Fn(&TabletAlias) -> bool,
    ) -> Option<String> {
        let name = &self.name;
        let serving = self
            .primary
            .as_ref()
            .filter(|_| self.state == ServingState::Serving);
        let Some((_, primary)) = serving else {
            return (writers == Writers::BatchJobs)
                .then(|| format!("the primary of {name} is changing"));
        };
        if self.load_of(primary) != ServerLoad::Normal {
            return Some(format!("the primary of {name} is overloaded"));
        }
        // A replica that does not replicate gains nothing from waiting, and a failover avoids an rdonly and those set aside.
        let mut replicas = self.replicas.iter().filter(|it| !is_set_aside(&it.alias));
        let behind = replicas.find(|it| {
            it.healthy && it.kind == TabletKind::Replica && it.lag_ms >= Some(THROTTLE_LAG_MS)
        })?;
        Some(format!("the replica {} of {name} lags", behind.alias))
    }
}

impl RoutingSnapshot {
    /// Why they should not write to this keyspace now. `None` if they may.
    pub fn reason_to_throttle(&self, keyspace: &KeyspaceRoute, writers: Writers) -> Option<String> {
        let is_set_aside = |it: &TabletAlias| {
            self.cell_policy(it.cell())
                .is_some_and(|it| it.is_excluded || it.is_drained)
        };
        let mut shards = keyspace.shards.iter();
        shards.find_map(|it| {
            self.replica_set(&it.replica_set)?
                .reason_to_throttle(writers, is_set_aside)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{epoch::Epoch, routing::ReplicaRoute, wire::BusyTablet};

    #[test]
    fn batch_jobs_wait_for_a_lagging_replica_and_an_overloaded_primary() {
        let server = |port| Endpoint {
            host: "db".to_owned(),
            port,
        };
        let set = |kind, lag_ms, busy: &str| ReplicaSetRoute {
            name: "main".parse().unwrap(),
            epoch: Epoch(1),
            state: ServingState::Serving,
            primary: Some(("a-1".parse().unwrap(), server(1))),
            replicas: vec![ReplicaRoute {
                has_differing_rows: false,
                alias: "a-2".parse().unwrap(),
                kind,
                mysql: server(2),
                healthy: true,
                lag_ms,
            }],
            candidate: None,
            lineage: 0,
            atomic_commits: Default::default(),
            busy: vec![BusyTablet {
                alias: busy.to_owned(),
                load: ServerLoad::Overloaded.into(),
            }],
        };
        for (kind, lag_ms, busy, reason) in [
            (TabletKind::Replica, Some(499), "a-2", None),
            (TabletKind::Replica, None, "a-2", None),
            (TabletKind::Rdonly, Some(9_000), "a-2", None),
            (
                TabletKind::Replica,
                Some(500),
                "a-2",
                Some("the replica a-2 of main lags"),
            ),
            (
                TabletKind::Replica,
                Some(0),
                "a-1",
                Some("the primary of main is overloaded"),
            ),
        ] {
            assert_eq!(
                set(kind, lag_ms, busy)
                    .reason_to_throttle(Writers::All, |_| false)
                    .as_deref(),
                reason
            );
        }
        let mut lagging = set(TabletKind::Replica, Some(9_000), "a-2");
        assert_eq!(lagging.reason_to_throttle(Writers::All, |_| true), None);
        lagging.primary = None;
        let reasons =
            [Writers::BatchJobs, Writers::All].map(|it| lagging.reason_to_throttle(it, |_| false));
        assert_eq!(
            reasons,
            [Some("the primary of main is changing".to_owned()), None]
        );
    }
}
