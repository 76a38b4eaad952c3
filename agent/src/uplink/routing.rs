//! Watches the routing state, passes it to the router, and saves it on disk for a start without any coordinator.
//!
//! Every coordinator serves it; one is chosen at random to spread the load. State that the agent already has is not
//! fetched again.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use prost::Message;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming, transport::Channel};
use vt_proto::{
    WANTS_ROUTING_KEY,
    cluster::Kinship,
    convert::{UpdateError, read_update},
    routing::RoutingSnapshot,
    topology::Endpoint,
    wire::{self, WatchRoutingRequest, routing_client::RoutingClient},
};
use vt_router::topology::UsedSets;

use super::{
    Connections,
    dial::Dialer,
    leader::{LeaderSearch, open, open_within},
    learn,
};
use crate::guard::write_durably;

/// The snapshot's name in the agent's data directory.
pub const SNAPSHOT_FILE: &str = "routing-snapshot";
/// The size limit of the snapshot file. A larger file cannot be one of ours.
const SNAPSHOT_LENGTH_MAX: u64 = 256 << 20;
/// How often the snapshot is saved. The file is only for a start without coordinators, so it may be slightly stale.
const SAVE_PERIOD: Duration = Duration::from_secs(1);
/// How often the snapshot is saved if only health data changed, which changes often and soon goes stale.
const SAVE_PERIOD_HEALTH: Duration = Duration::from_secs(30);
/// A routing subscription that lasts this long counts as successful even without updates; a shorter one as failed.
const SETTLED: Duration = Duration::from_secs(1);
/// The ping interval. A dead coordinator must be noticed before a failover ends, or the router misses the new primary.
const KEEPALIVE: Duration = Duration::from_millis(450);
/// The same in a large cluster, whose failovers take longer, and whose routers must not all leave a busy coordinator.
const KEEPALIVE_LARGE: Duration = Duration::from_millis(900);
/// The same there while the router has served nobody.
const KEEPALIVE_UNUSED: Duration = Duration::from_secs(10);
/// The time for sending the whole snapshot to a coordinator that is restored from a backup.
const OFFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest message on the wire: a snapshot of all routes, or a schema change for each of many shards.
pub(super) const MESSAGE_LENGTH_MAX: usize = 256 << 20;

/// The receiver of new routing snapshots, which is the router's copy of the topology.
pub trait Publish: Send + 'static {
    fn publish(&self, snapshot: Arc<RoutingSnapshot>);
}

/// One router's subscription to routing updates.
pub struct RoutingWatch<P> {
    pub shared: Connections,
    pub data_dir: PathBuf,
    /// The latest known snapshot, initially the one that an earlier run saved.
    pub known: Option<Arc<RoutingSnapshot>>,
    /// The router's name, for the coordinator's log.
    pub router: String,
    pub publish: P,
    pub used: Arc<UsedSets>,
    pub own_set: Option<String>,
}

impl<P: Publish> RoutingWatch<P> {
    /// Receives routing updates from a coordinator, and passes them to the router, until cancelled.
    pub async fn run(mut self, cancel: CancellationToken) {
        self.take_revocations();
        let mut search = LeaderSearch::new(self.shared.coordinators.clone(), 0);
        let mut saver = Saver {
            path: self.data_dir.join(SNAPSHOT_FILE),
            kept: self.known.clone(),
            newest: None,
            due: None,
            turn: Arc::default(),
            retired: self.shared.retired.clone(),
        };
        let dialer = Dialer::new(self.shared.tls.clone());
        let mut is_large = false;
        loop {
            let stream = async {
                let member = search.next().await;
                let Err(ended) = self
                    .run_stream((&dialer, &member), &mut search, &mut saver, &mut is_large)
                    .await;
                (member, ended)
            };
            let (member, ended) = tokio::select! {
                () = cancel.cancelled() => break,
                over = stream => over,
            };
            self.used.note_current(None);
            self.shared
                .connected
                .send_if_modified(|is| std::mem::replace(is, false));
            tracing::debug!(member = %member.host, port = member.port, %ended, "the stream of routing updates ended");
            search.failed(Some(&ended));
            // Save now, because reconnecting may take long and this process may exit before then.
            saver.save().await;
        }
        saver.save().await;
    }

    /// `is_large` lasts from one stream to the next, because another ping interval needs another connection.
    async fn run_stream(
        &mut self,
        (dialer, member): (&Dialer, &Endpoint),
        search: &mut LeaderSearch,
        saver: &mut Saver,
        is_large: &mut bool,
    ) -> Result<Infallible, Status> {
        let (mut wanted, mut open) = (self.used.wanted(), None);
        loop {
            let selection = is_large.then(|| wanted.borrow_and_update().clone());
            let keepalive = match &selection {
                None => KEEPALIVE,
                Some(sets) if sets.is_empty() => KEEPALIVE_UNUSED,
                Some(_) => KEEPALIVE_LARGE,
            };
            let channel = match open.take() {
                Some((channel, interval)) if interval == keepalive => channel,
                _ => dialer.dial(member, keepalive).await?,
            };
            let inbox = self.subscribe(channel.clone(), selection.as_ref()).await?;
            self.follow(inbox, (selection, &mut wanted), (member, search), saver)
                .await?;
            (open, *is_large) = (Some((channel, keepalive)), true);
        }
    }

    async fn subscribe(
        &mut self,
        channel: Channel,
        selection: Option<&BTreeSet<String>>,
    ) -> Result<Streaming<wire::RoutingUpdate>, Status> {
        let mut client = RoutingClient::new(channel).max_decoding_message_size(MESSAGE_LENGTH_MAX);
        let mut request = WatchRoutingRequest {
            cluster_id: self.shared.cluster_id.borrow().clone(),
            router: self.router.clone(),
            after: self.known.as_ref().map(|known| known.version.into()),
            relay: false,
            can_select: true,
            selection: selection.map(|it| wire::ReplicaSetSelection {
                replica_sets: it.iter().chain(&self.own_set).cloned().collect(),
            }),
            kept: None,
        };
        let what = "the stream of routing updates";
        match open(what, client.watch(request.clone())).await {
            Err(status) if status.metadata().contains_key(WANTS_ROUTING_KEY) => {
                request.kept = self.known.as_deref().map(Into::into);
                open_within(OFFER_TIMEOUT, what, client.watch(request)).await
            }
            opened => opened,
        }
    }

    /// Returns when the subscription needs a new selection.
    async fn follow(
        &mut self,
        mut inbox: Streaming<wire::RoutingUpdate>,
        (selection, wanted): (
            Option<BTreeSet<String>>,
            &mut watch::Receiver<BTreeSet<String>>,
        ),
        (member, search): (&Endpoint, &mut LeaderSearch),
        saver: &mut Saver,
    ) -> Result<(), Status> {
        let settled = sleep_until(Instant::now() + SETTLED);
        tokio::pin!(settled);
        let (mut is_settled, mut is_large) = (false, false);
        while selection.is_some() || !is_large {
            let due = saver.due.unwrap_or_else(|| Instant::now() + SAVE_PERIOD);
            let has_news = tokio::select! {
                message = inbox.message() => {
                    let ended = || Status::unavailable("the coordinator ended the stream of routing updates");
                    let message = message?.ok_or_else(ended)?;
                    is_large = message.is_large;
                    let has_news = message.update.is_some() || !is_large;
                    if has_news {
                        self.take(message, saver)?;
                    }
                    has_news
                }
                () = &mut settled, if !is_settled => false,
                Ok(()) = wanted.changed(), if is_settled && selection.is_some() => break,
                () = sleep_until(due) => {
                    saver.save().await;
                    continue;
                }
            };
            if std::mem::replace(&mut is_settled, true) {
                continue;
            }
            self.used.note_current(selection.clone());
            // Workflows and the users' accounts do not trust a saved snapshot before a coordinator has answered.
            // Statements that are held ask for their replica set when they are woken.
            if let Some(known) = self
                .known
                .as_ref()
                .filter(|_| !has_news || selection.is_some())
            {
                self.publish.publish(known.clone());
            }
            search.succeeded(member);
            self.shared
                .connected
                .send_if_modified(|is| !std::mem::replace(is, true));
        }
        Ok(())
    }

    fn take(&mut self, message: wire::RoutingUpdate, saver: &mut Saver) -> Result<(), Status> {
        let snapshot = match read_update(message, self.known.as_deref()) {
            Ok(update) => update.snapshot,
            Err(error) => {
                if matches!(error, UpdateError::LeadsOnFromElsewhere(_)) {
                    // Forget the snapshot, so that the next watch requests the full state.
                    self.known = None;
                    tracing::warn!(%error, "a routing update does not follow from the current snapshot; requesting a full snapshot");
                } else {
                    tracing::error!(%error, "cannot decode a routing update; upgrade this agent");
                }
                return Err(Status::data_loss(error.to_string()));
            }
        };
        match learn(&self.shared.cluster_id, &snapshot.cluster_id) {
            Kinship::Same | Kinship::Newer => {}
            Kinship::Older => {
                tracing::error!(theirs = %snapshot.cluster_id, ours = %*self.shared.cluster_id.borrow(),
                    "refused the routing state of an older coordinator group: stop its coordinators permanently");
                return Err(Status::permission_denied(
                    "the coordinator belongs to an older group",
                ));
            }
            Kinship::Foreign => {
                tracing::error!(theirs = %snapshot.cluster_id, "refused the routing state of another cluster: check `coordinators` in the configuration");
                return Err(Status::permission_denied(
                    "the coordinator belongs to another cluster",
                ));
            }
        }
        let known = self.known.replace(snapshot.clone());
        let is_list_new = known.is_none_or(|it| !Arc::ptr_eq(&it.revoked, &snapshot.revoked));
        if is_list_new {
            self.take_revocations();
        }
        self.publish.publish(snapshot.clone());
        saver.take(snapshot);
        Ok(())
    }

    /// Applies the snapshot's revoked certificates: connections to such coordinators are closed, and new ones refused.
    fn take_revocations(&self) {
        if let (Some(tls), Some(known)) = (&self.shared.tls, &self.known) {
            tls.revoked()
                .replace(known.revoked.iter().cloned().collect());
        }
    }
}

/// Periodically saves the newest snapshot to disk.
struct Saver {
    path: PathBuf,
    /// The snapshot that is on disk.
    kept: Option<Arc<RoutingSnapshot>>,
    /// The snapshot that is not yet saved. It stays set during the write, because the caller may be cancelled.
    newest: Option<Arc<RoutingSnapshot>>,
    due: Option<Instant>,
    /// Serialises the writes, because one whose caller was cancelled keeps running.
    turn: Arc<Mutex<()>>,
    /// The file belongs to the next agent once this is cancelled.
    retired: CancellationToken,
}

impl Saver {
    fn take(&mut self, snapshot: Arc<RoutingSnapshot>) {
        let revision = snapshot.version.revision;
        let is_kept = |kept: &Arc<RoutingSnapshot>| kept.version.revision == revision;
        let period = if self.kept.as_ref().is_some_and(is_kept) {
            SAVE_PERIOD_HEALTH
        } else {
            SAVE_PERIOD
        };
        let due = Instant::now() + period;
        self.due = Some(self.due.map_or(due, |before| before.min(due)));
        self.newest = Some(snapshot);
    }

    async fn save(&mut self) {
        if self.retired.is_cancelled() {
            (self.newest, self.due) = (None, None);
        }
        self.due = None;
        let Some(newest) = self.newest.clone() else {
            return;
        };
        let (path, snapshot, turn) = (self.path.clone(), newest.clone(), self.turn.clone());
        let write = move || {
            let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
            write(&path, &snapshot)
        };
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => {
                self.kept = Some(newest);
                self.newest = None;
            }
            Ok(Err(error)) => {
                tracing::warn!(path = %self.path.display(), %error, "cannot save the routing snapshot");
            }
            // The write task was cancelled because the runtime is shutting down, so there is nothing to log.
            Err(_) => {}
        }
    }
}

/// Writes the snapshot with a leading checksum, so that a partial file is detected.
fn write(path: &Path, snapshot: &RoutingSnapshot) -> io::Result<()> {
    let body = wire::RoutingSnapshot::from(snapshot).encode_to_vec();
    let mut bytes = crc32fast::hash(&body).to_le_bytes().to_vec();
    bytes.extend_from_slice(&body);
    write_durably(path, &bytes)
}

/// Loads the snapshot that an earlier run saved. Returns `None` if it is missing or unusable.
pub fn load(data_dir: &Path) -> Option<RoutingSnapshot> {
    let path = data_dir.join(SNAPSHOT_FILE);
    let length = fs::metadata(&path).ok()?.len();
    let read = || {
        if length > SNAPSHOT_LENGTH_MAX {
            return Err("it is too long".to_owned());
        }
        let bytes = fs::read(&path).map_err(|error| error.to_string())?;
        let (sum, body) = bytes
            .split_first_chunk::<4>()
            .ok_or_else(|| "it is too short".to_owned())?;
        if crc32fast::hash(body) != u32::from_le_bytes(*sum) {
            return Err("its checksum is wrong".to_owned());
        }
        let message = wire::RoutingSnapshot::decode(body).map_err(|error| error.to_string())?;
        RoutingSnapshot::try_from(message).map_err(|error| error.to_string())
    };
    match read() {
        Ok(snapshot) => Some(snapshot),
        Err(reason) => {
            tracing::warn!(path = %path.display(), %reason, "the saved routing snapshot cannot be used");
            None
        }
    }
}

#[cfg(test)]
mod tests;
