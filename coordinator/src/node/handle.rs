//! A cheap handle through which other modules write, read, report to and watch the node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use vt_coordinator_core::{Core, TICK_MS, consensus::member::Token, log::command::Command};
use vt_proto::{
    epoch::Revision,
    ids::TabletAlias,
    report::Report,
    routing::{RoutingSnapshot, RoutingUpdate},
    wire::MemberMessage,
};

use super::{
    changes::Changes,
    published::{Orders, Published},
};
use crate::{routing_feed::RoutingFeed, storage::Space};

pub use vt_coordinator_core::consensus::member::{
    MemberStatus, NodeStatus, ReadError, TransferError, WriteError,
};

/// The capacity of the node's request queue. The loop takes requests in batches, so a full queue means overload.
pub(super) const REQUESTS_MAX: usize = 4_096;
/// The capacity of the queue for raft messages. It exceeds what the peers' in-flight limits normally allow.
const INBOX_MAX: usize = 4_096;
/// The timeout of a write: a little longer than the raft member's internal timeout.
const WRITE_TIMEOUT: Duration = Duration::from_secs(7);
/// The timeout of a read: a little longer than the raft member's internal timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(6);

/// A closure that runs in the node's loop, and gets its state or a read error.
pub(super) type View = Box<dyn FnOnce(Result<(&Core, &NodeStatus), ReadError>) + Send>;
/// A closure that runs in the node's loop, gets its state, and may return a proposal.
pub(super) type Planner = Box<dyn FnOnce(&Core, &NodeStatus) -> Option<Request> + Send>;
/// The channel for the outcome of a command.
pub(super) type Waiter = oneshot::Sender<Result<Revision, WriteError>>;
/// The channel for the id of the member to which leadership is transferred.
pub(super) type TransferWaiter = oneshot::Sender<Result<u64, TransferError>>;

/// What the loop is asked to do.
pub(super) enum Request {
    Propose {
        command: Command,
        /// The caller's deadline, on the monotonic clock.
        deadline_ms: Option<u64>,
        waiter: Waiter,
    },
    /// Reads this member's local state, which may be stale.
    Look {
        view: View,
    },
    /// Reads this member's local state, and proposes the command that is built from it.
    Plan {
        planner: Planner,
    },
    /// A linearizable read of the group's current state.
    Read {
        of_leader: bool,
        view: View,
    },
    Transfer {
        to: Option<u64>,
        waiter: TransferWaiter,
    },
    Report(Box<Report>),
    StreamEnded(TabletAlias),
    Pulse {
        due_ms: u64,
    },
    Relayed(Arc<RoutingSnapshot>),
}

/// The callers that await a read or write, by request token. It stays small: each is answered once, in bounded time.
#[derive(Default)]
pub(super) struct Waiting {
    last_token: u64,
    writes: BTreeMap<Token, Waiter>,
    reads: BTreeMap<Token, View>,
    transfers: BTreeMap<Token, TransferWaiter>,
}

impl Waiting {
    fn token(&mut self) -> Token {
        self.last_token += 1;
        Token(self.last_token)
    }

    pub(super) fn write(&mut self, waiter: Waiter) -> Token {
        let token = self.token();
        self.writes.insert(token, waiter);
        token
    }

    pub(super) fn read(&mut self, view: View) -> Token {
        let token = self.token();
        self.reads.insert(token, view);
        token
    }

    pub(super) fn transfer(&mut self, waiter: TransferWaiter) -> Token {
        let token = self.token();
        self.transfers.insert(token, waiter);
        token
    }

    // The caller may have gone, so a failed send is ignored.

    pub(super) fn written(&mut self, token: Token, outcome: Result<Revision, WriteError>) {
        if let Some(waiter) = self.writes.remove(&token) {
            drop(waiter.send(outcome));
        }
    }

    pub(super) fn readable(&mut self, token: Token) -> Option<View> {
        self.reads.remove(&token)
    }

    pub(super) fn handing_over(&mut self, token: Token, outcome: Result<u64, TransferError>) {
        if let Some(waiter) = self.transfers.remove(&token) {
            drop(waiter.send(outcome));
        }
    }
}

/// The node's ends of its channels. They exist before the node does, so that handles can be given out early.
pub struct NodeChannels {
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) inbox: mpsc::Receiver<MemberMessage>,
    pub(super) status: watch::Sender<NodeStatus>,
    pub(super) space: watch::Sender<Space>,
    pub(super) published: Arc<Published>,
    pub(super) feed: Arc<RoutingFeed>,
}

/// A handle to the node. Until the node has started, there is no leader and every request waits.
#[derive(Clone)]
pub struct Handle {
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) status: watch::Receiver<NodeStatus>,
    pub(super) space: watch::Receiver<Space>,
    pub(super) published: Arc<Published>,
    pub(super) feed: Arc<RoutingFeed>,
    pub(super) lost: watch::Sender<bool>,
}

impl Handle {
    /// Creates a handle, the sender for other members' messages, and the node's ends of the channels.
    pub fn new() -> (Self, mpsc::Sender<MemberMessage>, NodeChannels) {
        let (requests_in, requests) = mpsc::channel(REQUESTS_MAX);
        let (inbox_in, inbox) = mpsc::channel(INBOX_MAX);
        let published = Arc::new(Published::default());
        let status = watch::Sender::new(NodeStatus::default());
        let space = watch::Sender::new(Space::default());
        let feed = Arc::new(RoutingFeed::default());
        let handle = Self {
            feed: feed.clone(),
            lost: watch::Sender::new(false),
            space: space.subscribe(),
            requests: requests_in,
            status: status.subscribe(),
            published: published.clone(),
        };
        let channels = NodeChannels {
            requests,
            inbox,
            status,
            space,
            published,
            feed,
        };
        (handle, inbox_in, channels)
    }

    /// Proposes a command and waits until it took effect or was refused.
    pub async fn propose(&self, command: Command) -> Result<Revision, WriteError> {
        self.propose_until(command, None).await
    }

    /// The deadline `timeout` from now, on the monotonic clock of [`super::clock`].
    pub fn deadline_in(timeout: Duration) -> u64 {
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        super::clock::now().monotonic_ms.saturating_add(timeout_ms)
    }

    /// Like `propose`, unless the deadline (on [`super::clock`]'s monotonic clock) passes before the proposal begins.
    pub async fn propose_until(
        &self,
        command: Command,
        deadline_ms: Option<u64>,
    ) -> Result<Revision, WriteError> {
        let (waiter, outcome) = oneshot::channel();
        let asked = async {
            let request = Request::Propose {
                command,
                deadline_ms,
                waiter,
            };
            let sent = self.requests.send(request).await;
            sent.map_err(|_| WriteError::Stopped)?;
            outcome.await.map_err(|_| WriteError::Unknown)?
        };
        timeout(WRITE_TIMEOUT, asked)
            .await
            .unwrap_or(Err(WriteError::Unknown))
    }

    /// Runs `plan` on this member's local state and proposes its command, if any, at once, unless the deadline has
    /// passed. Returns the plan's value and the command's outcome.
    pub async fn plan<T: Send + 'static>(
        &self,
        deadline_ms: Option<u64>,
        plan: impl FnOnce(&Core, &NodeStatus) -> (T, Option<Command>) + Send + 'static,
    ) -> Result<(T, Option<Result<Revision, WriteError>>), ReadError> {
        let (teller, told) = oneshot::channel();
        let (waiter, outcome) = oneshot::channel();
        let planner = Box::new(move |core: &Core, status: &NodeStatus| {
            let (tell, command) = plan(core, status);
            // If the caller has gone, nothing is proposed.
            teller.send((tell, command.is_some())).ok()?;
            Some(Request::Propose {
                command: command?,
                deadline_ms,
                waiter,
            })
        });
        let sent = self.requests.send(Request::Plan { planner });
        let asked = async {
            sent.await.map_err(|_| ReadError::Stopped)?;
            told.await.map_err(|_| ReadError::Stopped)
        };
        let asked = timeout(READ_TIMEOUT, asked).await;
        let (tell, proposed) = asked.unwrap_or(Err(ReadError::TimedOut))?;
        if !proposed {
            return Ok((tell, None));
        }
        let outcome = timeout(WRITE_TIMEOUT, outcome).await;
        let outcome = outcome.map_or(Err(WriteError::Unknown), |outcome| {
            outcome.unwrap_or(Err(WriteError::Unknown))
        });
        Ok((tell, Some(outcome)))
    }

    /// Reads the leader's state, including health. Unless `linearizable`, reads this member's possibly stale state.
    pub async fn read<T: Send + 'static>(
        &self,
        linearizable: bool,
        look: impl FnOnce(&Core, &NodeStatus) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        self.look(look, move |view| {
            if linearizable {
                Request::Read {
                    of_leader: true,
                    view,
                }
            } else {
                Request::Look { view }
            }
        })
        .await
    }

    /// A linearizable read of the replicated state, which also works on a follower.
    pub async fn read_anywhere<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Core, &NodeStatus) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let of_leader = false;
        self.look(look, move |view| Request::Read { of_leader, view })
            .await
    }

    async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Core, &NodeStatus) -> T + Send + 'static,
        request: impl FnOnce(View) -> Request,
    ) -> Result<T, ReadError> {
        let (sender, answer) = oneshot::channel();
        let view: View = Box::new(move |found| {
            // The caller may have gone.
            drop(sender.send(found.map(|(core, status)| look(core, status))));
        });
        let request = request(view);
        let asked = async {
            let sent = self.requests.send(request).await;
            sent.map_err(|_| ReadError::Stopped)?;
            answer.await.map_err(|_| ReadError::Stopped)?
        };
        timeout(READ_TIMEOUT, asked)
            .await
            .unwrap_or(Err(ReadError::TimedOut))
    }

    /// Starts transferring leadership to this voter, or the best one, and returns its id. The status shows completion.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<u64, TransferError> {
        let (waiter, outcome) = oneshot::channel();
        let gone = || TransferError::NotLeader { leader: None };
        let asked = async {
            let request = Request::Transfer { to, waiter };
            let sent = self.requests.send(request).await;
            sent.map_err(|_| gone())?;
            outcome.await.map_err(|_| gone())?
        };
        timeout(WRITE_TIMEOUT, asked)
            .await
            .unwrap_or_else(|_| Err(gone()))
    }

    /// Passes an agent's report to the node. Returns false if the node has stopped.
    pub async fn report(&self, report: Report) -> bool {
        let request = Request::Report(Box::new(report));
        self.requests.send(request).await.is_ok()
    }

    /// How many quarters of the node's queue are in use.
    pub fn quarters_waiting(&self) -> usize {
        (REQUESTS_MAX - self.requests.capacity()) * 4 / REQUESTS_MAX
    }

    /// Tells the node that an agent's stream has ended.
    pub async fn stream_ended(&self, alias: TabletAlias) {
        drop(self.requests.send(Request::StreamEnded(alias)).await);
    }

    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        self.status.clone()
    }

    pub fn space(&self) -> watch::Receiver<Space> {
        self.space.clone()
    }

    /// Shows the node that reports get through, until it stops. It must run on the threads that read them.
    pub async fn send_pulses(self) {
        let period = Duration::from_millis(TICK_MS);
        loop {
            let due_ms = Self::deadline_in(period);
            tokio::time::sleep(period).await;
            if self.requests.send(Request::Pulse { due_ms }).await.is_err() {
                return;
            }
        }
    }

    pub fn orders(&self, alias: &TabletAlias) -> watch::Receiver<Orders> {
        self.published.orders(alias)
    }

    /// The recent changes of this member's records.
    pub fn changes(&self) -> &Changes {
        &self.published.changes
    }

    /// The routing snapshot and updates for routers.
    pub fn feed(&self) -> Arc<RoutingFeed> {
        self.feed.clone()
    }

    /// Stores a routing update that was received from the leader.
    pub async fn relay(&self, update: RoutingUpdate) {
        let snapshot = update.snapshot.clone();
        self.feed.take(update);
        drop(self.requests.send(Request::Relayed(snapshot)).await);
    }

    /// Watches whether this member has been without a leader for too long. The task that relays routing sets the flag.
    pub fn lost(&self) -> watch::Receiver<bool> {
        self.lost.subscribe()
    }

    /// The sender with which the routing relay reports that this member has been without a leader for too long.
    pub fn say_lost(&self) -> watch::Sender<bool> {
        self.lost.clone()
    }
}
