//! Starts the router from the agent's configuration.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use prometheus_client::registry::Registry;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;
use vt_router::{
    Router, RouterHandle, Tracing, elsewhere::Elsewhere, net::server_tls::ServerTls, spans,
    topology::Topology, users,
};
use vt_tls::live::Live;

use super::{files, handover::Predecessor, name, tablet};
use crate::{
    config::{self, Config},
    mysqld::APP_USER,
    tasks::replay::Archives,
};

/// How long to wait for a port to become free. After that, another process is assumed to be listening on it.
const PORT_CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
const PORT_LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Starts the task that exports trace spans, so that the router's threads need not send them.
pub(super) fn start_tracing(
    config: &Config,
    registry: &mut Registry,
    cancel: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<Option<Tracing>> {
    let Some(section) = &config.tracing else {
        return Ok(None);
    };
    let registry = registry.sub_registry_with_prefix("vt_router");
    let (outlet, delivery) =
        spans::open(&section.collector, name(config), registry).context("[tracing] collector")?;
    tasks.spawn(delivery.run(cancel.clone()));
    Ok(Some(Tracing {
        outlet,
        one_of: section.one_of,
        tells_server: section.tell_server,
    }))
}

pub(super) fn start_router(
    config: &Config,
    live: Option<&Live>,
    (topology, inherited): (&Topology, Vec<Arc<TcpListener>>),
    (elsewhere, archives, tracing): (Elsewhere, Option<Archives>, Option<Tracing>),
    registry: &mut Registry,
) -> anyhow::Result<Option<RouterHandle>> {
    let Some(section) = &config.router else {
        return Ok(None);
    };
    let backend = vt_router::Credentials {
        user: APP_USER.to_owned(),
        password: config.credentials.app.clone(),
    };
    let users = users::load(&section.users_file)?;
    let mut routing = vt_router::Config::new(section.listen, users, backend);
    routing.statement_time_max = section.statement_time_max;
    routing.transaction_time_max = section.transaction_time_max;
    routing.cell = config.router_cell().cloned();
    routing.replica_lag_ms_max = section
        .replica_lag_max
        .map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
    routing.client_write_time_max = section
        .client_write_time_max
        .unwrap_or(routing.client_write_time_max);
    routing.no_scatter = section.no_scatter;
    routing.has_short_path = !section.is_short_path_off;
    routing.local_server = tablet::local_server(config);
    routing
        .keyspaces_by_sql
        .clone_from(&section.keyspaces_by_sql);
    routing.is_tls_required = section.is_tls_required;
    if let Some(version) = &section.server_version {
        routing.server_version.clone_from(version);
    }
    section.limits.apply(&mut routing);
    section.audit.apply(&mut routing);
    routing.read_wait = section.read_wait.unwrap_or(routing.read_wait);
    routing.slow_statement = section.slow_statement;
    routing.log_one_of = section.log_one_of;
    (routing.tracing, routing.inherited) = (tracing, inherited);
    routing.elsewhere = Some(elsewhere);
    routing.archives = archives.map(|it| Arc::new(it) as _);
    routing.tls = files::client_tls(section, live)?;
    routing.server_tls = server_tls(config.server_tls, live)?;
    let registry = registry.sub_registry_with_prefix("vt_router");
    let started = Router::start(routing, topology.clone(), registry);
    let handle = started.map_err(|error| {
        anyhow::anyhow!(
            "[router] listen: cannot bind {}: {error}; choose another address",
            section.listen
        )
    })?;
    tracing::info!(listen = %handle.local_address(), "the router listens");
    Ok(Some(handle))
}

fn server_tls(wanted: config::ServerTls, live: Option<&Live>) -> anyhow::Result<ServerTls> {
    match wanted {
        config::ServerTls::Off => Ok(ServerTls::Off),
        config::ServerTls::Encrypt => ServerTls::encrypt().context("TLS cannot be configured"),
        config::ServerTls::Verify => {
            let live = live.context("server_tls = \"verify\" without [tls]")?;
            Ok(ServerTls::Verify(live.clone()))
        }
    }
}

/// Returns the previous agent's listeners if they have the router's address. Otherwise that address must be free.
pub(super) async fn claim_port(
    config: &Config,
    predecessor: Option<&Predecessor>,
) -> anyhow::Result<Vec<Arc<TcpListener>>> {
    let Some(section) = &config.router else {
        return Ok(Vec::new());
    };
    let mut listeners = predecessor
        .map(|it| it.listeners.clone())
        .unwrap_or_default();
    listeners.retain(|it| it.local_addr().is_ok_and(|it| it == section.listen));
    if listeners.is_empty() {
        refuse_taken(section.listen).await?;
    }
    Ok(listeners)
}

/// Fails if the router's port is in use. The router's threads share their port, and would silently share it with
/// another router of the same user, so this check uses a listener that does not share.
async fn refuse_taken(listen: SocketAddr) -> anyhow::Result<()> {
    wait_until_free(listen).await.map_err(|error| {
        anyhow::anyhow!("[router] listen: cannot bind {listen}: {error}; choose another address")
    })
}

/// Waits briefly for a port to be free: a killed agent closes its ports a moment after it releases its lock.
pub(super) async fn wait_until_free(listen: SocketAddr) -> std::io::Result<()> {
    let deadline = Instant::now() + PORT_CLOSE_TIME_MAX;
    loop {
        match TcpListener::bind(listen) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(PORT_LOOK_PAUSE).await;
            }
            result => return result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests;
