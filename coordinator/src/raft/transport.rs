//! Sends Raft messages to the other members. Any message may be dropped: Raft resends what matters, so nothing here
//! waits or retries a message.

use std::{collections::BTreeMap, error::Error, sync::Arc, time::Duration};

use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Response, Status};
use tracing::info;
use vt_coordinator_core::log::command::LARGE_PROPOSAL_BYTES_MAX;
use vt_proto::wire::{MemberMessage, RaftStreamEnd, raft_transport_client::RaftTransportClient};

use crate::{dial::Dialer, metrics::Metrics};

/// The message size limit: a Raft append with the largest entry, plus a margin. Snapshots are sent in chunks.
pub const MESSAGE_BYTES_MAX: usize = LARGE_PROPOSAL_BYTES_MAX + (4 << 20);
/// The queue capacity for one member. It exceeds the inflight window, so only a stuck member loses messages.
const OUTBOX_MAX: usize = 1_024;
/// The capacity of the small buffer between the queue and the connection.
const STREAM_MAX: usize = 16;
/// Pauses between attempts to connect: short, because a restarted member should be in contact before an election ends.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// How many recently removed members still get raft messages. Each costs attempts to connect that may never succeed.
const REMOVED_MAX: usize = 2;

/// The queues of outgoing messages to the other members.
pub struct Outbox {
    queues: BTreeMap<u64, Queue>,
    metrics: Arc<Metrics>,
    dialer: Dialer,
    inbox: mpsc::Sender<MemberMessage>,
}

struct Queue {
    address: String,
    messages: mpsc::Sender<MemberMessage>,
    /// The connection's task, which is aborted when the queue is dropped.
    _connection: AbortOnDropHandle<()>,
}

impl Outbox {
    /// Creates an outbox without members; see [`Outbox::set_members`]. If a peer answers that its group has replaced
    /// this one, that is sent to `inbox`.
    pub fn new(metrics: Arc<Metrics>, dialer: Dialer, inbox: mpsc::Sender<MemberMessage>) -> Self {
        Self {
            queues: BTreeMap::new(),
            metrics,
            dialer,
            inbox,
        }
    }

    /// Keeps a connection to each of these members. The most recently removed members keep theirs too, so that they
    /// learn of their removal and exit.
    pub fn set_members(&mut self, members: &BTreeMap<u64, String>) {
        self.queues.retain(|id, queue| match members.get(id) {
            Some(address) => *address == queue.address,
            None => members.values().all(|address| *address != queue.address),
        });
        let removed = |id: &&u64| !members.contains_key(*id);
        let removed: Vec<u64> = self.queues.keys().filter(removed).copied().collect();
        for id in removed.iter().rev().skip(REMOVED_MAX) {
            self.queues.remove(id);
        }
        let (dialer, inbox) = (&self.dialer, &self.inbox);
        for (id, address) in members {
            self.queues.entry(*id).or_insert_with(|| {
                let (messages, receiver) = mpsc::channel(OUTBOX_MAX);
                let connection = tokio::spawn(keep_connected(
                    *id,
                    address.clone(),
                    receiver,
                    dialer.clone(),
                    inbox.clone(),
                ));
                Queue {
                    address: address.clone(),
                    messages,
                    _connection: AbortOnDropHandle::new(connection),
                }
            });
        }
    }

    /// Queues a message for its receiver. Returns false if it was dropped.
    pub fn send(&self, message: MemberMessage) -> bool {
        let queue = self.queues.get(&message.to);
        let sent = queue.is_some_and(|queue| queue.messages.try_send(message).is_ok());
        if sent {
            self.metrics.raft_sent.inc();
        } else {
            self.metrics.raft_lost.inc();
        }
        sent
    }
}

/// Keeps reconnecting to a member until the node stops.
async fn keep_connected(
    id: u64,
    address: String,
    mut messages: mpsc::Receiver<MemberMessage>,
    dialer: Dialer,
    inbox: mpsc::Sender<MemberMessage>,
) {
    let mut pause = PAUSE_MIN;
    let mut reachable = true;
    loop {
        match dialer.dial(&address).await {
            Ok(channel) => {
                info!(member = id, address, "connected to member");
                let client =
                    RaftTransportClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX);
                pause = PAUSE_MIN;
                match carry(client, &mut messages).await {
                    Carried::NodeStopped => return,
                    Carried::Superseded { cluster_id } => {
                        let word = MemberMessage {
                            cluster_id,
                            from: id,
                            ..MemberMessage::default()
                        };
                        // The send fails only if the node has stopped.
                        let _ = inbox.send(word).await;
                    }
                    Carried::Ended(why) => {
                        info!(member = id, address, why, "connection to member ended");
                    }
                }
                reachable = true;
            }
            Err(error) => {
                if reachable {
                    info!(
                        member = id,
                        address, %error, "member cannot be reached; retrying"
                    );
                }
                reachable = false;
            }
        }
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
        // Messages that were queued while disconnected are stale. Raft resends what is still needed.
        while messages.try_recv().is_ok() {}
        if messages.is_closed() {
            return;
        }
    }
}

enum Carried {
    NodeStopped,
    /// The receiver belongs to a newer group that has replaced this one.
    Superseded {
        cluster_id: String,
    },
    Ended(String),
}

impl Carried {
    fn ended(end: Result<Response<RaftStreamEnd>, Status>) -> Self {
        match end.map(Response::into_inner) {
            Ok(end) if end.successor_cluster_id.is_empty() => Carried::Ended("closed".to_owned()),
            Ok(end) => Carried::Superseded {
                cluster_id: end.successor_cluster_id,
            },
            Err(status) => {
                let cause = status.source().map(with_causes);
                Carried::Ended(cause.unwrap_or_else(|| status.message().to_owned()))
            }
        }
    }
}

/// The error and what caused it, in one line.
fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

/// Carries messages over one connection until it ends.
async fn carry(
    mut client: RaftTransportClient<tonic::transport::Channel>,
    messages: &mut mpsc::Receiver<MemberMessage>,
) -> Carried {
    let (sender, receiver) = mpsc::channel(STREAM_MAX);
    let call = client.stream(ReceiverStream::new(receiver));
    tokio::pin!(call);
    loop {
        let message = tokio::select! {
            ended = &mut call => {
                return Carried::ended(ended);
            }
            message = messages.recv() => message,
        };
        let Some(message) = message else {
            return Carried::NodeStopped;
        };
        tokio::select! {
            ended = &mut call => {
                return Carried::ended(ended);
            }
            sent = sender.send(message) => if sent.is_err() {
                return Carried::Ended("the stream does not accept messages".to_owned());
            },
        }
    }
}
