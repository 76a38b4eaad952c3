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
use vt_router::topology::Topology;
use vt_tls::live::Live;

use crate::{
    config::Config,
    mysqld::{Layout, lost::shelf::serve_lost, prepared, purge::Purger},
    recovery::Recovery,
    supervisor::Handle,
    tasks::{replay::Archives, workflows},
    uplink::{
        desired::Arrival,
        report::{TaskLine, Uplink},
        sessions::Leader,
    },
};

/// What this agent's lines to the coordinators have in common.
#[derive(Clone)]
pub(super) struct Line {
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

impl Line {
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
        (handle, arrivals): (&Handle, &watch::Sender<Option<Arrival>>),
        (topology, news): (&Topology, &watch::Sender<Arc<RoutingSnapshot>>),
        (cancel, tasks): (&CancellationToken, &mut JoinSet<()>),
    ) -> anyhow::Result<()> {
        tasks.spawn(self.uplink(config, handle, arrivals).run(cancel.clone()));
        let workflows = self.workflows((config, config_path), handle, news)?;
        tasks.spawn(workflows.run(cancel.clone()));
        tasks.spawn(self.recovery(config, handle, topology)?.run(cancel.clone()));
        Ok(())
    }

    fn uplink(
        &self,
        config: &Config,
        handle: &Handle,
        arrivals: &watch::Sender<Option<Arrival>>,
    ) -> Uplink {
        let (line, layout) = (self.clone(), Layout::new(&config.data_dir, None));
        let purger = Purger {
            socket: layout.socket(),
            credentials: config.credentials.clone(),
            orders: self.tasks.orders.subscribe(),
        };
        let questions = purger.serve(serve_lost(layout.lost_dir()));
        let questions = prepared::serve(questions, layout.socket(), config.credentials.clone());
        Uplink {
            coordinators: line.coordinators,
            tls: self.tls.clone(),
            reports: handle.reports.clone(),
            arrivals: arrivals.clone(),
            cluster_id: line.cluster_id,
            connected: line.connected,
            leader: line.leader,
            tasks: line.tasks,
            questions: workflows::serve_checks(questions, workflows::own_server(config)),
        }
    }

    fn workflows(
        &self,
        (config, config_path): (&Config, &Path),
        handle: &Handle,
        news: &watch::Sender<Arc<RoutingSnapshot>>,
    ) -> anyhow::Result<workflows::Workflows> {
        Ok(workflows::Workflows {
            config_path: std::path::absolute(config_path)?,
            server: workflows::own_server(config),
            line: self.tasks.clone(),
            reports: handle.reports.clone(),
            routing: news.subscribe(),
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

    /// A tablet has a connection to the leader already.
    pub(super) fn way_to_leader(&self, config: &Config) -> Leader {
        match config.tablet {
            Some(_) => Leader::Shared(self.leader.subscribe()),
            None => Leader::Sought {
                coordinators: self.coordinators.clone(),
                tls: self.tls.clone(),
            },
        }
    }
}
