//! Starts the parts of a tablet that run beside its supervisor.

use std::{path::Path, sync::Arc};

use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;
use vt_proto::routing::RoutingSnapshot;
use vt_router::topology::Topology;

use crate::{
    config::Config,
    mysqld::Layout,
    recovery::Recovery,
    supervisor::Handle,
    tasks::{replay::Archives, workflows},
    uplink::report::TaskChannels,
};

pub(super) fn start(
    (config, config_path): (&Config, &Path),
    (handle, line): (&Handle, &TaskChannels),
    (topology, snapshots): (&Topology, &watch::Sender<Arc<RoutingSnapshot>>),
    (cancel, tasks): (&CancellationToken, &mut JoinSet<()>),
) -> anyhow::Result<()> {
    let workflows = workflows::Workflows {
        config_path: std::path::absolute(config_path)?,
        server: workflows::own_server(config),
        line: line.clone(),
        reports: handle.reports.clone(),
        routing: snapshots.subscribe(),
    };
    tasks.spawn(workflows.run(cancel.clone()));
    let recovery = Recovery {
        tls: config.peer_tls()?,
        socket: Layout::new(&config.data_dir, None).socket(),
        credentials: config.credentials.clone(),
        topology: topology.clone(),
        reports: handle.reports.clone(),
        is_ready: line.commits_atomically.clone(),
    };
    tasks.spawn(recovery.run(cancel.clone()));
    Ok(())
}

/// The router's access to the binary log archive. `None` without a tablet: only tablets are told the backup store.
pub(super) fn archives(
    config: &Config,
    path: &Path,
    line: &TaskChannels,
) -> anyhow::Result<Option<Archives>> {
    Ok(config.tablet.is_some().then_some(Archives {
        config_path: std::path::absolute(path)?,
        orders: line.orders.subscribe(),
    }))
}
