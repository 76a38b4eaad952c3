//! Starts the parts of a tablet that run beside its supervisor.

use std::{path::Path, sync::Arc};

use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;
use vt_proto::{routing::RoutingSnapshot, topology::Endpoint, wire::TableCacheOverflow};
use vt_router::{LocalServer, topology::Topology};

use crate::{
    config::Config,
    mysqld::{Layout, load, own_server, table_caches::Sizer},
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
        server: own_server(config),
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
    let (pid_file, line) = (Layout::new(&config.data_dir, None).pid_file(), line.clone());
    let watching = load::watch(pid_file, move |load| {
        line.load.send_replace(load);
        line.urgent.notify_one();
    });
    let watching = cancel.clone().run_until_cancelled_owned(watching);
    tasks.spawn(async move { watching.await.unwrap_or_default() });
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

/// The tablet's mysqld, which the router reaches through its Unix socket.
pub(super) fn local_server(config: &Config) -> Option<LocalServer> {
    let (tablet, mysqld) = config.tablet.as_ref()?;
    Some(LocalServer {
        endpoint: Endpoint {
            host: tablet.host.clone(),
            port: mysqld.port,
        },
        socket: Layout::new(&config.data_dir, None).socket(),
    })
}

/// Starts sizing the table caches of the tablet's mysqld, if there is one. The result says when they overflow.
pub(super) fn size_table_caches(
    config: &Config,
    cancel: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> watch::Receiver<Option<TableCacheOverflow>> {
    let (overflow, found) = watch::channel(None);
    if let Some((_, mysqld)) = &config.tablet {
        let sizer = Sizer {
            socket: Layout::new(&config.data_dir, None).socket(),
            password: config.credentials.admin.clone(),
            include: mysqld.include.clone(),
            overflow,
        };
        let running = cancel.clone().run_until_cancelled_owned(sizer.run());
        tasks.spawn(async move { running.await.unwrap_or_default() });
    }
    found
}
