//! The programs that Prometheus is to scrape, in the form of its HTTP service discovery.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde_json::{Value, json};
use vt_coordinator_core::{consensus::member::NodeStatus, log::state::State};
use vt_proto::{
    ids::TabletAlias,
    topology::{Tablet, TabletKind},
    wire::HostFacts,
};

/// The HTTP port assumed for an agent that has not reported its own, unless all other agents agree on another.
const AGENT_PORT: &str = "15201";
/// How long a silent router without a tablet stays a Prometheus target, so that its absence raises an alert.
const ROUTER_KEPT_MS: u64 = 3_600_000;

/// The HTTP addresses that agents have reported to this leader.
#[derive(Default)]
pub struct Targets {
    tablets: BTreeMap<TabletAlias, String>,
    /// Routers without a tablet, by URL: each one's cell, and when it last answered.
    routers: BTreeMap<String, (String, u64)>,
}

fn group(url: &str, mut labels: Value) -> Value {
    let (scheme, address) = url.split_once("://").unwrap_or(("https", url));
    labels["__scheme__"] = scheme.into();
    json!({"targets": [address], "labels": labels})
}

impl Targets {
    /// Records an agent's HTTP address. `name` is its tablet's alias or, without a tablet, its router's address.
    pub fn note(&mut self, name: &str, facts: Option<&HostFacts>, unix_ms: u64) {
        let Some(facts) = facts.filter(|it| !it.http_url.is_empty()) else {
            return;
        };
        let url = facts.http_url.clone();
        match name.parse() {
            Ok(alias) => {
                self.routers.remove(&url);
                self.tablets.insert(alias, url);
            }
            Err(_) => drop(self.routers.insert(url, (facts.cell.clone(), unix_ms))),
        }
    }

    /// The agents' Prometheus targets. Every tablet of the topology is listed, even if it is down.
    pub fn agents(&mut self, state: &State, unix_ms: u64) -> Value {
        self.tablets
            .retain(|alias, _| state.tablets.contains_key(alias));
        self.routers
            .retain(|_, (_, at_ms)| unix_ms < *at_ms + ROUTER_KEPT_MS);
        let ports =
            BTreeSet::from_iter(self.tablets.values().filter_map(|it| it.rsplit(':').next()));
        let usual = ports
            .first()
            .filter(|_| ports.len() == 1)
            .unwrap_or(&AGENT_PORT);
        let known = self
            .tablets
            .values()
            .next()
            .and_then(|it| it.split_once("://"));
        let scheme = known.map_or("https", |it| it.0);
        let tablet = |tablet: &Tablet| {
            let guess = || format!("{scheme}://{}:{usual}", tablet.mysql.host);
            let kind = match tablet.kind {
                TabletKind::Replica => "replica",
                TabletKind::Rdonly => "rdonly",
            };
            let labels = json!({
                "alias": tablet.alias.to_string(),
                "cell": tablet.alias.cell().as_str(),
                "replica_set": tablet.replica_set.as_str(),
                "kind": kind,
            });
            group(
                &self
                    .tablets
                    .get(&tablet.alias)
                    .cloned()
                    .unwrap_or_else(guess),
                labels,
            )
        };
        let routers = self.routers.iter();
        let routers =
            routers.map(|(url, (cell, _))| group(url, json!({"cell": cell, "kind": "router"})));
        state
            .tablets
            .values()
            .map(|it| tablet(&it.value))
            .chain(routers)
            .collect()
    }
}

/// The coordinators' targets. The topology has only gRPC addresses, so each HTTP port is assumed to have the same
/// offset as on this member.
pub fn coordinators(status: &NodeStatus, http_listen: SocketAddr) -> Option<Value> {
    let split = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        Some((host.to_owned(), port.parse::<i32>().ok()?))
    };
    let own = status.members.iter().find(|it| it.id == status.id)?;
    let distance = i32::from(http_listen.port()) - split(&own.address)?.1;
    let scheme = if http_listen.ip().is_loopback() {
        "http"
    } else {
        "https"
    };
    let groups = status.members.iter().map(|member| {
        let (host, port) = split(&member.address)?;
        let url = format!("{scheme}://{host}:{}", port + distance);
        Some(group(&url, json!({"member_id": member.id.to_string()})))
    });
    groups.collect()
}

#[cfg(test)]
mod tests {
    use vt_coordinator_core::log::state::Versioned;
    use vt_proto::{epoch::Revision, topology::Endpoint};

    use super::*;

    #[test]
    fn a_silent_tablet_stays_a_scrape_target_and_a_silent_router_stays_one_for_an_hour() {
        let (mut state, mut targets) = (State::new("test-1".to_owned()), Targets::default());
        for (alias, host) in [("zone1-1", "db1"), ("zone1-2", "db2")] {
            let value = Tablet {
                alias: alias.parse().unwrap(),
                kind: TabletKind::Replica,
                replica_set: "main".parse().unwrap(),
                mysql: Endpoint {
                    host: host.to_owned(),
                    port: 1,
                },
                router: None,
            };
            let revision = Revision(1);
            state
                .tablets
                .insert(value.alias.clone(), Versioned { revision, value });
        }
        for (name, host) in [
            ("zone1-1", "db1"),
            ("0.0.0.0:15306", "app1"),
            ("0.0.0.0:15306", "app2"),
            ("zone1-9", "gone"),
        ] {
            let facts = HostFacts {
                http_url: format!("https://{host}:9"),
                ..HostFacts::default()
            };
            targets.note(name, Some(&facts), 0);
        }
        let mut listed = |unix_ms| {
            let all = targets.agents(&state, unix_ms);
            Vec::from_iter(
                all.as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["targets"][0].clone()),
            )
        };
        assert_eq!(listed(1), ["db1:9", "db2:9", "app1:9", "app2:9"]);
        assert_eq!(listed(ROUTER_KEPT_MS), ["db1:9", "db2:9"]);
    }
}
