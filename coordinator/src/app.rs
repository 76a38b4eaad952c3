//! Starts the parts of a coordinator in dependency order, and stops them in reverse.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, anyhow, bail};
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::info;
use vt_coordinator_core::{
    consensus::{joining::Introduction, peer::Stored},
    log::{codec, state::State},
};
use vt_proto::{epoch::Revision, topology::Coordinator, wire::MemberMessage};
use vt_tls::{
    listen::{Incoming, Limits, Mode},
    live::Live,
    role::Role,
};

use crate::{
    api::oncall::OnCall,
    api::{
        self,
        certificates::{Certificates, follow_revocations},
        members::RaftTransport,
    },
    config::Config,
    console::Console,
    dial::Dialer,
    first_start::{self, FoundGroup, introduction},
    http,
    metrics::Metrics,
    monitor::Monitor,
    node::{Handle, Node, NodeChannels, NodeConfig},
    raft::{thread::RaftThread, transport::Outbox},
    relay::Relay,
    restore::{self, Gathering, Wanted},
    storage::{DiskStorage, Storage},
    stores::{self, Stores},
};

mod grpc;

/// The connection limit of the HTTP port: enough for Prometheus, a load balancer and some people.
const HTTP_CONNECTIONS_MAX: usize = 256;
/// How long open streams and requests may delay the stop.
const DRAIN: Duration = Duration::from_millis(500);

/// A coordinator with its ports and its data open.
pub struct App {
    pub handle: Handle,
    pub metrics: Arc<Metrics>,
    config: Config,
    storage: DiskStorage,
    channels: NodeChannels,
    inbox: mpsc::Sender<MemberMessage>,
    incoming: Incoming,
    http_incoming: Incoming,
    tls: Option<Live>,
}

impl App {
    /// Binds the ports, then opens the data directory. If a port is in use, the directory is not touched.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        let listener = bind(config.listen, "listen").await?;
        let http_listener = bind(config.http_listen, "http_listen").await?;
        let metrics = Arc::new(Metrics::default());
        let (incoming, http_incoming, tls) =
            open_doors(&config, listener, http_listener, &metrics).await?;
        let (data_dir, member_id) = (config.data_dir.clone(), config.member_id);
        let storage =
            spawn_blocking(move || DiskStorage::open_checked(&data_dir, member_id)).await??;
        if let Some(cluster_id) = &storage.identity().cluster_id
            && !first_start::is_of(cluster_id, &config.cluster)
        {
            bail!(
                "{} belongs to cluster {cluster_id}, but the setting cluster is {:?}: correct the configuration, or give this member an empty data_dir",
                config.data_dir.display(),
                config.cluster
            );
        }
        let (handle, inbox, channels) = Handle::new();
        handle
            .feed()
            .selections
            .set_large_from(config.quiet_from_tablets);
        Ok(Self {
            handle,
            metrics,
            config,
            storage,
            channels,
            inbox,
            incoming,
            http_incoming,
            tls,
        })
    }

    fn log_start(&self) {
        info!(
            member = self.config.member_id,
            grpc = %self.config.listen,
            http = %self.config.http_listen,
            version = env!("CARGO_PKG_VERSION"),
            "coordinator starts"
        );
    }

    /// Serves until `stop`, or until a part fails.
    pub async fn serve(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        self.log_start();
        let unstarted = restore::unstarted(&self.config.data_dir, &mut self.storage)?;
        let identity = self.storage.identity();
        let me = introduction(&self.config, &identity.directory_id);
        let group = watch::Sender::new(identity.cluster_id.clone().filter(|_| unstarted.is_none()));
        let gathering = Gathering::new(group.borrow().is_none());
        // The servers stop after the node, because transferring leadership needs them.
        let stop_servers = CancellationToken::new();
        let raft = RaftTransport {
            me: me.clone(),
            group: group.subscribe(),
            handle: self.handle.clone(),
            inbox: self.inbox.clone(),
            metrics: self.metrics.clone(),
        };
        let (restores, wanted) = restore::wishes();
        let stores = Arc::new(Stores::new(self.handle.clone()));
        let keeper = stores::keep(stores.clone(), self.metrics.clone());
        let _keeper = AbortOnDropHandle::new(tokio::spawn(keeper));
        let dialer = Dialer::new(self.tls.clone());
        let revoked = self.tls.as_ref().map(Live::revoked);
        let _revocations = revoked.clone().map(|it| {
            AbortOnDropHandle::new(tokio::spawn(follow_revocations(self.handle.clone(), it)))
        });
        let holders = self.incoming.holders();
        let certificates = Certificates::service(self.handle.clone(), self.tls.clone(), holders);
        let (on_call, mut keepers) = OnCall::start(
            self.handle.clone(),
            Monitor::new(stores.clone(), self.tls),
            self.metrics.clone(),
            self.config.http_listen,
        );
        let routers = on_call.survey.routers.clone();
        let console = Console::new(on_call, dialer.clone());
        let restores = (restores, gathering.clone());
        let routes = api::routes(&self.handle, restores, stores, routers, &stop_servers)?;
        let routes =
            console.add_services(routes.add_service(raft.service()).add_service(certificates));
        // Only a member of a group waits for its revocation list. A new member must be reachable to get one.
        let stored_list = revoked.filter(|_| group.borrow().is_some());
        let thread = RaftThread::start().context("the raft thread cannot start")?;
        let grpc = (self.incoming, thread.handle.clone(), self.handle.feed());
        let grpc = spawn(grpc::serve(grpc, routes, stored_list, stop_servers.clone()));
        let beginning = Beginning {
            alone: restore::alone(&self.config, &me.directory_id),
            me,
            dialer: dialer.clone(),
            wanted,
            gathering,
            unstarted,
            data_dir: self.config.data_dir.clone(),
            storage: self.storage,
            channels: self.channels,
            inbox: self.inbox,
            metrics: self.metrics.clone(),
            answer: None,
            quiet_from_tablets: self.config.quiet_from_tablets,
        };
        keepers.spawn(Relay::new(self.handle.clone(), dialer).run(stop_servers.clone()));
        keepers.spawn(self.handle.clone().send_pulses());
        let page = http::Page::new(console, self.handle, self.metrics);
        let http = spawn(http::serve(self.http_incoming, page, stop_servers.clone()));
        let node = AbortOnDropHandle::new(thread.handle.spawn(beginning.run(group, stop)));
        Parts { grpc, http }.serve(node, &stop_servers).await
    }
}

/// Everything needed to start the node.
struct Beginning {
    me: Introduction,
    /// This member's record, for when it starts a group of one.
    alone: Coordinator,
    /// Requests to restore this member from a topology backup.
    wanted: mpsc::Receiver<Wanted>,
    gathering: Gathering,
    /// The state of a backup that was restored while this member was stopped, and the backup's revision.
    unstarted: Option<(State, Revision)>,
    data_dir: PathBuf,
    dialer: Dialer,
    storage: DiskStorage,
    channels: NodeChannels,
    /// The queue for messages from other members.
    inbox: mpsc::Sender<MemberMessage>,
    metrics: Arc<Metrics>,
    /// The caller to notify when a restore is on disk.
    answer: Option<oneshot::Sender<Result<u64, String>>>,
    quiet_from_tablets: usize,
}

impl Beginning {
    /// Discovers the group, unless the data directory names it, and runs the node until `stop`.
    async fn run(
        mut self,
        group: watch::Sender<Option<String>>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let bound = self.storage.identity().cluster_id.clone();
        let found = match (self.unstarted.take(), bound) {
            (Some((state, as_of)), _) => self.caught_up(state, as_of).await,
            (None, Some(cluster_id)) => FoundGroup {
                cluster_id,
                first: None,
                contacts: self.me.members.clone(),
            },
            (None, None) => loop {
                tokio::select! {
                    found = first_start::find(&self.me, &self.dialer) => break found?,
                    Some(wanted) = self.wanted.recv() => if let Some(found) = self.restored(wanted).await {
                        break found;
                    },
                    () = stop.cancelled() => return Ok(()),
                }
            },
        };
        self.wanted.close();
        self.gathering.close();
        let cluster_id = found.cluster_id.clone();
        let answer = self.answer.take();
        let index = found.first.as_ref().map_or(0, |state| state.applied);
        let node = spawn_blocking(move || self.load(found)).await??;
        if let Some(answer) = answer {
            // The caller may have disconnected.
            let _ = answer.send(Ok(index));
        }
        group.send_replace(Some(cluster_id));
        node.run(stop).await
    }

    /// The initial state from a topology backup. If the backup is refused, tells the caller why and returns None.
    async fn restored(&mut self, wanted: Wanted) -> Option<FoundGroup> {
        let as_of = Revision(wanted.state.applied);
        let state = restore::from_backup(wanted.state, self.alone.clone(), &self.me.cluster);
        match state {
            Ok(state) => {
                info!(
                    cluster_id = state.cluster_id,
                    index = state.applied,
                    "restoring the topology from a backup"
                );
                self.answer = Some(wanted.answer);
                Some(self.caught_up(state, as_of).await)
            }
            Err(why) => {
                let _ = wanted.answer.send(Err(why));
                None
            }
        }
    }

    async fn caught_up(&mut self, mut state: State, as_of: Revision) -> FoundGroup {
        self.gathering.catch_up(&mut state, as_of).await;
        FoundGroup {
            cluster_id: state.cluster_id.clone(),
            first: Some(state),
            contacts: BTreeMap::new(),
        }
    }

    fn load(mut self, found: FoundGroup) -> anyhow::Result<Node> {
        if let Some(state) = &found.first {
            // The snapshot is stored before the cluster id is written to the directory: after a crash in between, the
            // id is read from the snapshot.
            let stored = Stored::bootstrap(
                state.coordinators.keys().copied().collect(),
                state.applied,
                codec::encode_state(state),
            );
            self.storage.persist(&stored.into_batch())?;
        }
        self.storage.bind(&found.cluster_id)?;
        restore::note_start(&self.data_dir)?;
        let config = NodeConfig {
            cluster_id: found.cluster_id,
            member_id: self.me.member_id,
            directory_id: self.me.directory_id,
            address: self.alone.address,
            contacts: found.contacts,
            seed: rand::random(),
            quiet_from_tablets: self.quiet_from_tablets,
        };
        let outbox = Outbox::new(self.metrics.clone(), self.dialer, self.inbox);
        let storage = Box::new(self.storage);
        Node::load(config, storage, self.channels, outbox, self.metrics)
    }
}

/// A task that is aborted when its handle is dropped.
type Part = AbortOnDropHandle<anyhow::Result<()>>;

fn spawn(part: impl Future<Output = anyhow::Result<()>> + Send + 'static) -> Part {
    AbortOnDropHandle::new(tokio::spawn(part))
}

/// The tasks of the gRPC and HTTP servers.
struct Parts {
    grpc: Part,
    http: Part,
}

impl Parts {
    /// Runs until the node or a server ends, and then stops the servers.
    async fn serve(mut self, node: Part, stop: &CancellationToken) -> anyhow::Result<()> {
        let outcome = tokio::select! {
            outcome = node => outcome.context("the coordinator's main loop has failed")?,
            outcome = self.ended() => outcome,
        };
        stop.cancel();
        self.drain().await;
        info!("coordinator stopped");
        outcome
    }

    /// Returns an error as soon as one of the servers ends unexpectedly.
    async fn ended(&mut self) -> anyhow::Result<()> {
        let (name, outcome) = tokio::select! {
            outcome = &mut self.grpc => ("gRPC", outcome),
            outcome = &mut self.http => ("HTTP", outcome),
        };
        outcome.context(format!("the {name} server has failed"))??;
        Err(anyhow!("the {name} server stopped unexpectedly"))
    }

    /// Waits a moment for open requests, then ends the servers.
    async fn drain(mut self) {
        for part in [&mut self.grpc, &mut self.http] {
            if part.is_finished() {
                continue;
            }
            // Requests that take longer are aborted.
            drop(timeout(DRAIN, part).await);
        }
    }
}

async fn bind(address: SocketAddr, key: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!("cannot listen on {address}: stop what uses it, or set another {key}")
    })
}

/// Starts accepting connections, with TLS or, if configured, in plaintext. Metrics and the status page are public, so
/// the HTTP port needs no client certificate, and uses no TLS on loopback.
async fn open_doors(
    config: &Config,
    listener: TcpListener,
    http_listener: TcpListener,
    metrics: &Metrics,
) -> anyhow::Result<(Incoming, Incoming, Option<Live>)> {
    let (mode, http_mode, live) = match &config.tls {
        None => (Mode::Plaintext, Mode::Plaintext, None),
        Some(files) => {
            let live = Live::start(files.clone(), Role::Coordinator, metrics.tls.clone());
            let live = live.await.context("[tls]")?;
            let http_mode = if config.http_listen.ip().is_loopback() {
                Mode::Plaintext
            } else {
                Mode::ServerOnly(live.clone())
            };
            (Mode::Mutual(live.clone()), http_mode, Some(live))
        }
    };
    let (limits, tls) = (config.limits, &metrics.tls);
    let http_limits = Limits {
        connections: HTTP_CONNECTIONS_MAX,
        connections_per_address: HTTP_CONNECTIONS_MAX,
        ..limits
    };
    let grpc = Incoming::start(listener, mode, limits, "grpc", tls.clone());
    let http = Incoming::start(http_listener, http_mode, http_limits, "http", tls.clone());
    Ok((grpc.context("listen")?, http.context("http_listen")?, live))
}
