//! On a follower, receives the leader's routing updates and relays them, unchanged, to this member's routers.
//!
//! During a change of leader the member keeps serving what it has. After too long without a leader it tells its
//! routers, which then connect to another member.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::{debug, info, warn};
use vt_proto::{
    convert::read_update,
    wire::{self, WatchRoutingRequest, routing_client::RoutingClient},
};

use crate::{
    dial::Dialer,
    node::{Handle, NodeStatus},
};

/// How long a member without a leader keeps serving routers: longer than most elections take.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// The pause between two attempts to reach the leader.
const PAUSE: Duration = Duration::from_millis(100);
/// The timeout for opening the watch at the leader.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// The message size limit: a full snapshot of the largest supported topology, plus a margin.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// Relays the leader's routing updates to this member's routers.
pub struct Relay {
    node: Handle,
    lost: watch::Sender<bool>,
    dialer: Dialer,
}

impl Relay {
    pub fn new(node: Handle, dialer: Dialer) -> Self {
        let lost = node.say_lost();
        Self { node, lost, dialer }
    }

    /// Relays the leader's routing updates until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.follow()).await;
    }

    async fn follow(&self) {
        let mut status = self.node.status();
        loop {
            let without = Instant::now() + LOST_AFTER;
            // Retries until a leader is reached. After `LOST_AFTER`, routers are sent to other members.
            while let Err(why) = self.hear(&mut status, without).await {
                debug!(%why, "cannot receive routing updates from the leader");
                if Instant::now() >= without && !self.lost.send_replace(true) {
                    info!("no contact with a leader: routers are sent to other members");
                }
                sleep(PAUSE).await;
            }
        }
    }

    /// Receives routing from the current leader, if that is another member. Fails only if no leader is reached.
    async fn hear(
        &self,
        status: &mut watch::Receiver<NodeStatus>,
        without: Instant,
    ) -> Result<(), Status> {
        let known = |status: &NodeStatus| status.is_leader || leader(status).is_some();
        // Even past the deadline, waits one `PAUSE` for a leader, so that a new one is noticed soon.
        let until = without.max(Instant::now() + PAUSE);
        let found = timeout_at(until, async {
            let found = status.wait_for(known).await;
            found.map(|found| found.clone())
        });
        let found = match found.await {
            Ok(Ok(found)) => found,
            // The node has stopped, and this task is about to be cancelled.
            Ok(Err(_)) => std::future::pending().await,
            Err(_) => return Err(Status::unavailable("there is no leader")),
        };
        if found.is_leader {
            self.lost.send_replace(false);
            // Waits until this member loses leadership or the node stops.
            drop(status.wait_for(|status| !status.is_leader).await);
            return Ok(());
        }
        let address = leader(&found).unwrap_or_default();
        let mut stream = self.open(&found, &address).await?;
        self.lost.send_replace(false);
        debug!(
            leader = address,
            "receiving routing updates from the leader"
        );
        let leads_no_more = |status: &NodeStatus| {
            status.is_leader || leader(status).is_some_and(|other| other != address)
        };
        let other = async { drop(status.wait_for(leads_no_more).await) };
        let hearing = async {
            let end = self.pass_on(&mut stream).await;
            debug!(%end, "the leader's stream of routing updates has ended");
            sleep(PAUSE).await;
        };
        tokio::select! {
            () = hearing => {}
            () = other => {}
        }
        Ok(())
    }

    async fn open(
        &self,
        status: &NodeStatus,
        address: &str,
    ) -> Result<tonic::Streaming<wire::RoutingUpdate>, Status> {
        let channel = self.dialer.dial(address).await;
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = RoutingClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let after = self.node.feed().current();
        let opening = client.watch(WatchRoutingRequest {
            cluster_id: status.cluster_id.clone(),
            router: format!("coordinator {}", status.id),
            after: after.map(|snapshot| snapshot.version.into()),
            relay: true,
            ..Default::default()
        });
        let response = timeout(OPEN_TIMEOUT, opening).await;
        let response =
            response.map_err(|_| Status::deadline_exceeded("the leader did not answer in time"))?;
        Ok(response?.into_inner())
    }

    async fn pass_on(&self, stream: &mut tonic::Streaming<wire::RoutingUpdate>) -> Status {
        loop {
            let message = match stream.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return Status::unavailable("the leader ended the stream"),
                Err(status) => return status,
            };
            let current = self.node.feed().current();
            match read_update(message, current.as_deref()) {
                Ok(update) => self.node.relay(update).await,
                Err(error) => {
                    // After this error, the routing stream is reopened from the last known version.
                    warn!(%error, "a routing update from the leader is invalid");
                    return Status::data_loss(error.to_string());
                }
            }
        }
    }
}

fn leader(status: &NodeStatus) -> Option<String> {
    let is_other = status.leader_id.is_some_and(|leader| leader != status.id);
    status.leader_address.clone().filter(|_| is_other)
}
