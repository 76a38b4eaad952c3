//! Host names: whether this host can resolve those of the cluster, and by which address others reach this agent.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr, UdpSocket},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use nix::unistd::gethostname;
use tokio::{
    net::lookup_host,
    sync::watch,
    time::{Instant, sleep},
};
use vt_proto::routing::RoutingSnapshot;
use vt_router::topology::Topology;

use crate::config::Config;

const PERIOD: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// A slower DNS lookup counts as failed, because connections between Vitrail's programs wait no longer.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
/// The most host names to check. In a large cluster, each agent checks its own replica set and some others.
const NAMES_MAX: usize = 32;
/// The most concurrent DNS lookups. Each blocks a thread until the resolver gives up.
const LOOKUPS_MAX: usize = 4;

/// The host names to check: the coordinators, then the tablets of this agent's replica set, then the others.
fn to_check(config: &Config, routing: &RoutingSnapshot) -> Vec<String> {
    let own = config.tablet.as_ref().map(|it| &it.0.replica_set);
    let mut sets = Vec::from_iter(&routing.replica_sets);
    sets.sort_by_key(|it| Some(&it.name) != own);
    let tablets = sets.into_iter().flat_map(|set| {
        let primary = set.primary.iter().map(|it| &it.1);
        primary.chain(set.replicas.iter().map(|it| &it.mysql))
    });
    let (hosts, mut seen) = (config.coordinators.iter().chain(tablets), BTreeSet::new());
    let names = hosts.map(|it| &it.host);
    let is_name = |it: &str| it.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    let names = names.filter(|it| is_name(it) && seen.insert(*it));
    names.take(NAMES_MAX).cloned().collect()
}

/// Periodically publishes the host names that do not resolve in time. Never returns.
pub async fn check(config: Config, topology: Topology, found: watch::Sender<Vec<String>>) {
    sleep(FIRST_PAUSE).await;
    loop {
        let failure = |name: String| async move {
            let began = Instant::now();
            let is_found = lookup_host((name.as_str(), 0)).await.is_ok();
            (!is_found || began.elapsed() > LOOKUP_TIME_MAX).then_some(name)
        };
        let names = stream::iter(to_check(&config, &topology.load()));
        let failures: Vec<_> = names.map(failure).buffered(LOOKUPS_MAX).collect().await;
        found.send_replace(failures.into_iter().flatten().collect());
        sleep(PERIOD).await;
    }
}

/// The local address from which this host reaches the coordinators. No packet is sent.
fn own_address(config: &Config) -> Option<IpAddr> {
    let mut coordinators = config.coordinators.iter();
    let first = coordinators.find_map(|it| Some((it.host.parse::<IpAddr>().ok()?, it.port)))?;
    let socket = UdpSocket::bind((config.http_listen.ip(), 0)).ok()?;
    socket.connect(first).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The URL at which Prometheus can reach this agent.
pub(super) fn http_url(config: &Config) -> Option<String> {
    let listen = config.http_listen;
    let is_plain = config.tls.is_none() || listen.ip().is_loopback();
    let scheme = if is_plain { "http" } else { "https" };
    let address = match &config.tablet {
        // Use the tablet's host, because the agent's certificate names it.
        Some((tablet, _)) if !listen.ip().is_loopback() && !tablet.host.contains(':') => {
            format!("{}:{}", tablet.host, listen.port())
        }
        _ if listen.ip().is_unspecified() => {
            // Use our IP address if a coordinator is configured by IP, else our host name: a DNS lookup could take too
            // long.
            let host = own_address(config).map(|it| SocketAddr::new(it, listen.port()).to_string());
            host.or_else(|| {
                Some(format!(
                    "{}:{}",
                    gethostname().ok()?.to_str()?,
                    listen.port()
                ))
            })?
        }
        _ => listen.to_string(),
    };
    Some(format!("{scheme}://{address}"))
}
