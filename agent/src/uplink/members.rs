//! A tablet's connections to the coordinators. In a large cluster it keeps one to every member, on which it waits for that
//! member to lead. A new leader then needs no TLS handshakes, and the old one no frequent pings.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::{Code, Status, transport::Channel};
use vt_proto::{
    topology::Endpoint,
    wire::{AwaitLeadershipRequest, agent_uplink_client::AgentUplinkClient},
};

use super::{
    Connections,
    dial::{Dialer, key},
};

/// The ping interval. The stream to the leader has a quicker check of its own.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The connections to followers are opened at a random moment of this time, because thousands of agents do so.
const OPENING_SPREAD: Duration = Duration::from_secs(90);
/// How long one call waits for a member to lead.
const WAIT: Duration = Duration::from_secs(500);
/// The pause after a member's answer, in which the stream moves there.
const MOVING_TIME: Duration = Duration::from_secs(5);

/// A member that leads, and its Raft term.
type Leader = Option<(Endpoint, u64)>;

#[derive(Clone)]
struct Shared {
    connections: Connections,
    dialer: Arc<Dialer>,
    channels: Arc<Mutex<BTreeMap<(String, u16), Channel>>>,
    /// The member that has the tablet's stream.
    leader: watch::Sender<Leader>,
    /// The last other member that has said that it leads.
    elected: watch::Sender<Option<Endpoint>>,
}

pub(super) struct Members {
    shared: Shared,
    awaiting: JoinSet<()>,
}

/// The members that announce themselves as the next leader.
pub(super) struct Elections(watch::Receiver<Option<Endpoint>>);

impl Elections {
    pub(super) async fn next(&mut self) -> Endpoint {
        loop {
            self.pending().await;
            if let Some(member) = self.0.borrow_and_update().clone() {
                return member;
            }
        }
    }

    /// Waits until `next` would return at once.
    pub(super) async fn pending(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        self.0.mark_changed();
    }
}

impl Members {
    pub(super) fn new(connections: Connections) -> Self {
        let shared = Shared {
            dialer: Arc::new(Dialer::new(connections.tls.clone())),
            connections,
            channels: Arc::default(),
            leader: watch::Sender::default(),
            elected: watch::Sender::default(),
        };
        let awaiting = JoinSet::new();
        Self { shared, awaiting }
    }

    pub(super) fn elections(&self) -> Elections {
        Elections(self.shared.elected.subscribe())
    }

    pub(super) async fn channel(&self, member: &Endpoint) -> Result<Channel, Status> {
        self.shared.channel(member).await
    }

    pub(super) fn close(&self, member: &Endpoint) {
        self.shared.channels().remove(&key(member));
    }

    pub(super) fn note_leader(&self, leader: Leader) {
        let known = &self.shared.leader;
        known.send_if_modified(|it| std::mem::replace(it, leader) != *it);
    }

    /// Whether any member that becomes the leader would announce itself.
    pub(super) fn is_standing_by(&self) -> bool {
        let (channels, members) = (
            self.shared.channels(),
            &self.shared.connections.coordinators,
        );
        members.iter().all(|it| channels.contains_key(&key(it)))
    }

    /// Begins or ends the connections to the members other than `leader`.
    pub(super) fn stand_by(&mut self, leader: &Endpoint, is_wanted: bool) {
        if !is_wanted {
            self.awaiting = JoinSet::new();
            self.shared.channels().clear();
        } else if self.awaiting.is_empty() {
            let configured = self.shared.connections.coordinators.iter();
            for member in configured.filter(|it| *it != leader).chain([leader]) {
                self.awaiting
                    .spawn(self.shared.clone().await_leadership(member.clone()));
            }
        }
    }
}

impl Shared {
    fn channels(&self) -> MutexGuard<'_, BTreeMap<(String, u16), Channel>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn channel(&self, member: &Endpoint) -> Result<Channel, Status> {
        let open = self.channels().get(&key(member)).cloned();
        if let Some(channel) = open {
            return Ok(channel);
        }
        let channel = self.dialer.dial(member, KEEPALIVE).await?;
        self.channels().insert(key(member), channel.clone());
        Ok(channel)
    }

    /// Announces each time that the member becomes the leader. Never returns.
    async fn await_leadership(self, member: Endpoint) {
        let mut leader = self.leader.subscribe();
        let is_current = |it: &Leader| it.as_ref().is_some_and(|it| it.0 == member);
        let mut announced_term = 0;
        loop {
            drop(leader.wait_for(|it| !is_current(it)).await);
            if !self.channels().contains_key(&key(&member)) {
                sleep(OPENING_SPREAD.mul_f64(rand::random())).await;
            }
            let Some(term) = Box::pin(self.ask(&member)).await else {
                self.channels().remove(&key(&member));
                continue;
            };
            let known = leader.borrow().clone();
            // A leader that was cut off may not know yet that it has been replaced.
            let is_news = !is_current(&known) && term > known.map_or(0, |it| it.1);
            // A second announcement would interrupt a stream that a busy leader is about to take in.
            if is_news && term != announced_term {
                announced_term = term;
                self.elected.send_replace(Some(member.clone()));
            }
            sleep(MOVING_TIME).await;
        }
    }

    /// The member's term once it leads, or 0 after a long wait. None if it cannot be reached.
    async fn ask(&self, member: &Endpoint) -> Option<u64> {
        let mut channel = self.channel(member).await;
        // The next call would come too late to take over a slow handshake.
        if channel
            .as_ref()
            .is_err_and(|it| it.code() == Code::DeadlineExceeded)
        {
            channel = self.channel(member).await;
        }
        let mut client = AgentUplinkClient::new(channel.ok()?);
        let request = AwaitLeadershipRequest {
            cluster_id: self.connections.cluster_id.borrow().clone(),
            wait_ms: WAIT.as_millis() as u64,
        };
        let answer = timeout(WAIT + KEEPALIVE, client.await_leadership(request)).await;
        Some(answer.ok()?.ok()?.into_inner().leader_term)
    }
}
