//! Simulated routers, spread over the members, each with a connection and a watch of the routing state. They wait for
//! one epoch of one replica set at a time.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, bail};
use prost::Message;
use tokio::{
    sync::{Notify, Semaphore},
    task::JoinSet,
    time::{sleep, timeout},
};
use vt_proto::wire::{
    self, ReplicaSetRoute, WatchRoutingRequest, routing_client::RoutingClient,
    routing_update::Update,
};

use crate::bench::{
    agents::{self, TABLETS_PER_SET},
    client::ApiEndpoint,
};

/// How long an update may take to reach all routers before the benchmark fails.
const NEWS_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough for the full routing state of the largest planned topology, with a margin.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// The ping interval of a real router in a large cluster.
const KEEPALIVE: Duration = Duration::from_millis(900);
/// Each router uses so many replica sets, and gets the health of the others only every few seconds.
const SETS_USED: usize = 16;
/// The pause between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(200);
/// Real routers each have a processor for their handshakes. Here only so many begin theirs at a time.
const STARTING_MAX: usize = 4;

/// The replica set and epoch that all routers are waiting for.
#[derive(Clone, Default)]
struct Target {
    number: u64,
    replica_set: String,
    epoch: u64,
}

#[derive(Default)]
struct Board {
    target: Mutex<Target>,
    served: AtomicUsize,
    missing: AtomicUsize,
    none_missing: Notify,
}

/// The simulated routers, each watching the routing state.
pub struct Routers {
    board: Arc<Board>,
    tasks: JoinSet<anyhow::Result<()>>,
    count: usize,
}

impl Routers {
    pub fn start(members: &[ApiEndpoint], count: usize) -> Self {
        let (board, starting) = (
            Arc::new(Board::default()),
            Arc::new(Semaphore::new(STARTING_MAX)),
        );
        let mut tasks = JoinSet::new();
        for number in 0..count {
            let (board, starting, members) = (board.clone(), starting.clone(), members.to_vec());
            let mut router = Router {
                number,
                board,
                starting,
                last: None,
                done: 0,
            };
            tasks.spawn(async move {
                for member in members.iter().cycle().skip(number) {
                    // Like a real router, it tries the next member after any error.
                    drop(router.watch(member).await);
                    sleep(PAUSE).await;
                }
                Ok(())
            });
        }
        Self {
            board,
            tasks,
            count,
        }
    }

    /// Whether each has had a routing snapshot.
    pub fn are_served(&self) -> bool {
        self.board.served.load(Ordering::Relaxed) == self.count
    }

    /// Makes all routers wait for this epoch of the replica set.
    pub fn expect(&self, replica_set: &str, epoch: u64) {
        let mut target = self.board.lock();
        target.number += 1;
        replica_set.clone_into(&mut target.replica_set);
        target.epoch = epoch;
        self.board.missing.store(self.count, Ordering::Release);
    }

    /// Waits until all routers have received the expected epoch.
    pub async fn all(&mut self) -> anyhow::Result<()> {
        let all = timeout(NEWS_TIMEOUT, self.board.none_missing.notified());
        tokio::select! {
            reached = all => {
                let missing = self.board.missing.load(Ordering::Acquire);
                reached.with_context(|| format!("{missing} of {} routers did not get an epoch", self.count))?;
                Ok(())
            }
            Some(ended) = self.tasks.join_next() => {
                ended.context("a router has panicked")??;
                bail!("a router has ended");
            }
        }
    }
}

struct Router {
    number: usize,
    board: Arc<Board>,
    starting: Arc<Semaphore>,
    /// Updates are decoded only when needed: real routers do that on processors of their own.
    last: Option<Update>,
    /// The number of the last target that it has reached.
    done: u64,
}

impl Router {
    async fn watch(&mut self, member: &ApiEndpoint) -> anyhow::Result<()> {
        let turn = self.starting.acquire().await?;
        let endpoint = member
            .endpoint_of_agents()?
            .http2_keep_alive_interval(KEEPALIVE);
        let channel = endpoint
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .connect()
            .await?;
        let mut client = RoutingClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let request = WatchRoutingRequest {
            router: format!("router{}:3306", self.number),
            after: match self.last.clone() {
                Some(Update::Full(body)) => {
                    let wire::RoutingSnapshot {
                        revision, health, ..
                    } = Message::decode(body)?;
                    Some(wire::RoutingVersion { revision, health })
                }
                Some(Update::Delta(body)) => wire::RoutingDelta::decode(body)?.to,
                None => None,
            },
            can_select: true,
            kept: None,
            selection: Some(wire::ReplicaSetSelection {
                replica_sets: Vec::from_iter(
                    (0..SETS_USED)
                        .map(|it| agents::replica_set((self.number + it) * TABLETS_PER_SET)),
                ),
            }),
            ..WatchRoutingRequest::default()
        };
        let mut news = client.watch(request).await?.into_inner();
        drop(turn);
        while let Some(message) = news.message().await? {
            // The greeting has no update if the router is up to date.
            let Some(update) = message.update else {
                continue;
            };
            look(&self.board, update.clone(), &mut self.done)?;
            let is_first = self.last.replace(update).is_none();
            self.board
                .served
                .fetch_add(is_first.into(), Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Board {
    fn lock(&self) -> std::sync::MutexGuard<'_, Target> {
        self.target.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a router as up to date if `update` has the awaited epoch. `done` prevents counting it twice.
fn look(board: &Board, update: Update, done: &mut u64) -> anyhow::Result<()> {
    let target = board.lock();
    if *done == target.number {
        return Ok(());
    }
    let sets = match update {
        Update::Full(body) => wire::RoutingSnapshot::decode(body)?.replica_sets,
        Update::Delta(body) => wire::RoutingDelta::decode(body)?.replica_sets,
    };
    let fits = |set: &ReplicaSetRoute| set.name == target.replica_set && set.epoch >= target.epoch;
    if sets.iter().any(fits) {
        *done = target.number;
        if board.missing.fetch_sub(1, Ordering::AcqRel) == 1 {
            board.none_missing.notify_one();
        }
    }
    Ok(())
}
