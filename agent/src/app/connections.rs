//! What the parts of an agent that talk to coordinators share, and the parts that are built from it alone.

use std::{path::Path, sync::Arc};

use rand::seq::SliceRandom;
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use vt_proto::{
    cluster::{Kinship, kinship},
    routing::RoutingSnapshot,
    topology::Endpoint,
};
use vt_router::{elsewhere::Questions, topology::Topology};
use vt_tls::live::Live;

use crate::{
    config::Config,
    mysqld::Layout,
    recovery::Recovery,
    supervisor::Handle,
    tasks::{replay::Archives, workflows},
    uplink::{
        RequestHandler,
        desired::Arrival,
        report::{TaskLine, Uplink},
        router_link::{Leader, RouterLink},
    },
};

/// A running supervisor, where it receives desired states, and the cluster id that it has stored.
pub(super) type Supervised = (Handle, watch::Sender<Option<Arrival>>, String);

/// What this agent's lines to the coordinators have in common.
#[derive(Clone)]
pub(super) struct Connections {
    /// In the order in which this agent tries them.
    pub coordinators: Vec<Endpoint>,
    /// None: plaintext.
    pub tls: Option<Live>,
    /// The cluster that it belongs to; empty before the first contact.
    pub cluster_id: watch::Sender<String>,
    /// Whether a leader listens.
    pub connected: watch::Sender<bool>,
    /// The connection of the tablet to the leader.
    pub leader: watch::Sender<Option<Channel>>,
    pub tasks: TaskLine,
}

impl Connections {
    pub(super) fn new(config: &Config, tls: Option<Live>) -> Self {
        let mut coordinators = config.coordinators.clone();
        coordinators.shuffle(&mut rand::rng());
        Self {
            coordinators,
            tls,
            cluster_id: watch::Sender::new(String::new()),
            connected: watch::Sender::new(false),
            leader: watch::Sender::new(None),
            tasks: TaskLine::default(),
        }
    }

    /// The router may have heard of a newer group than its tablet.
    pub(super) fn learn_cluster_id(&self, of_tablet: &str) {
        if !of_tablet.is_empty() && kinship(&self.cluster_id.borrow(), of_tablet) != Kinship::Newer
        {
            self.cluster_id.send_replace(of_tablet.to_owned());
        }
    }

    /// Starts the parts of a tablet that run beside its supervisor.
    pub(super) fn start_tablet(
        &self,
        (config, config_path): (&Config, &Path),
        handle: &Handle,
        (topology, snapshots): (&Topology, &watch::Sender<Arc<RoutingSnapshot>>),
        (cancel, tasks): (&CancellationToken, &mut JoinSet<()>),
    ) -> anyhow::Result<()> {
        let workflows = self.workflows((config, config_path), handle, snapshots)?;
        tasks.spawn(workflows.run(cancel.clone()));
        tasks.spawn(self.recovery(config, handle, topology)?.run(cancel.clone()));
        Ok(())
    }

    /// Starts the streams that carry requests: the tablet's, if there is one, and the routers'.
    pub(super) fn start_streams(
        &self,
        supervised: Option<&Supervised>,
        (router, questions): (String, Questions),
        requests: Arc<dyn RequestHandler>,
        (cancel, tasks): (&CancellationToken, &mut JoinSet<()>),
    ) {
        // A tablet has a connection to the leader already.
        let leader = match supervised {
            Some(tablet) => {
                tasks.spawn(self.uplink(tablet, requests.clone()).run(cancel.clone()));
                Leader::Shared(self.leader.subscribe())
            }
            None => Leader::Sought {
                coordinators: self.coordinators.clone(),
                tls: self.tls.clone(),
            },
        };
        let link = RouterLink {
            router,
            cluster_id: self.cluster_id.subscribe(),
            questions,
            requests,
        };
        tasks.spawn(link.run(leader, cancel.clone()));
    }

    fn uplink(
        &self,
        (handle, arrivals, _): &Supervised,
        requests: Arc<dyn RequestHandler>,
    ) -> Uplink {
        let shared = self.clone();
        Uplink {
            coordinators: shared.coordinators,
            tls: shared.tls,
            reports: handle.reports.clone(),
            arrivals: arrivals.clone(),
            cluster_id: shared.cluster_id,
            connected: shared.connected,
            leader: shared.leader,
            tasks: shared.tasks,
            requests,
        }
    }

    fn workflows(
        &self,
        (config, config_path): (&Config, &Path),
        handle: &Handle,
        snapshots: &watch::Sender<Arc<RoutingSnapshot>>,
    ) -> anyhow::Result<workflows::Workflows> {
        Ok(workflows::Workflows {
            config_path: std::path::absolute(config_path)?,
            server: workflows::own_server(config),
            line: self.tasks.clone(),
            reports: handle.reports.clone(),
            routing: snapshots.subscribe(),
        })
    }

    fn recovery(
        &self,
        config: &Config,
        handle: &Handle,
        topology: &Topology,
    ) -> anyhow::Result<Recovery> {
        Ok(Recovery {
            tls: config.peer_tls()?,
            socket: Layout::new(&config.data_dir, None).socket(),
            credentials: config.credentials.clone(),
            topology: topology.clone(),
            reports: handle.reports.clone(),
            is_ready: self.tasks.commits_atomically.clone(),
        })
    }

    /// Only a tablet's orders name a store.
    pub(super) fn archives(
        &self,
        config: &Config,
        path: &Path,
    ) -> anyhow::Result<Option<Archives>> {
        Ok(config.tablet.is_some().then_some(Archives {
            config_path: std::path::absolute(path)?,
            orders: self.tasks.orders.subscribe(),
        }))
    }
}
