//! Tests of the routing watch against a scripted coordinator. The coordinator's own tests cover a real group.

use std::sync::Mutex;

use prost::bytes::Bytes;
use tokio::{net::TcpListener, sync::mpsc, task::JoinHandle, time::timeout};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response};
use vt_proto::{
    epoch::{Epoch, Revision},
    routing::{ReplicaSetRoute, RoutingDelta, RoutingVersion, ServingState},
    wire::{
        routing_server::{Routing, RoutingServer},
        routing_update::Update,
    },
};

use super::*;

const DEADLINE: Duration = Duration::from_secs(20);

fn snapshot(revision: u64) -> RoutingSnapshot {
    RoutingSnapshot {
        users: Vec::new(),
        revoked: Arc::default(),
        query_rules: Arc::default(),
        cell_policies: Arc::default(),
        cluster_id: "c".into(),
        version: RoutingVersion {
            revision: Revision(revision),
            health: 0,
        },
        keyspaces: Vec::new(),
        replica_sets: vec![Arc::new(ReplicaSetRoute {
            name: "rs0".parse().unwrap(),
            epoch: Epoch(revision),
            state: ServingState::Serving,
            primary: None,
            replicas: Vec::new(),
            candidate: None,
            atomic_commits: Default::default(),
            lineage: 0,
            busy: Vec::new(),
        })],
    }
}

#[test]
fn a_saved_snapshot_is_loaded_and_a_damaged_one_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(load(directory.path()), None);
    let path = directory.path().join(SNAPSHOT_FILE);
    write(&path, &snapshot(3)).unwrap();
    assert_eq!(load(directory.path()), Some(snapshot(3)));
    let mut bytes = fs::read(&path).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert_eq!(load(directory.path()), None);
}

/// A fake coordinator that sends scripted updates and records the requests it gets.
#[derive(Clone)]
struct FakeCoordinator {
    /// The updates to send to each successive watch.
    watches: Arc<Mutex<Vec<Vec<Update>>>>,
    asked: mpsc::Sender<Option<u64>>,
}

#[tonic::async_trait]
impl Routing for FakeCoordinator {
    type WatchStream = ReceiverStream<Result<wire::RoutingUpdate, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRoutingRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let after = request.into_inner().after.map(|after| after.revision);
        self.asked.send(after).await.unwrap();
        let (sender, receiver) = mpsc::channel(8);
        let mut watches = self.watches.lock().unwrap();
        if watches.is_empty() {
            return Err(Status::unavailable("nothing more to say"));
        }
        let updates = watches.remove(0);
        if updates.is_empty() {
            // A coordinator without news keeps the stream open.
            let sender = sender.clone();
            tokio::spawn(async move { sender.closed().await });
        }
        for update in updates {
            let update = Some(update);
            sender
                .try_send(Ok(wire::RoutingUpdate {
                    update,
                    is_large: false,
                }))
                .unwrap();
        }
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

fn full(revision: u64) -> Update {
    let message = wire::RoutingSnapshot::from(&snapshot(revision));
    Update::Full(message.encode_to_vec().into())
}

fn changes(from: u64, to: u64) -> Update {
    let delta = RoutingDelta::between(&snapshot(from), &snapshot(to));
    Update::Delta(wire::RoutingDelta::from(&delta).encode_to_vec().into())
}

struct Taken(mpsc::UnboundedSender<Arc<RoutingSnapshot>>);

impl Publish for Taken {
    fn publish(&self, snapshot: Arc<RoutingSnapshot>) {
        self.0.send(snapshot).unwrap();
    }
}

/// Runs a watch against a fake coordinator. Returns receivers for its requests and published snapshots.
async fn watch(
    known: Option<RoutingSnapshot>,
    watches: Vec<Vec<Update>>,
    data_dir: &Path,
    cancel: &CancellationToken,
) -> (
    mpsc::Receiver<Option<u64>>,
    mpsc::UnboundedReceiver<Arc<RoutingSnapshot>>,
    JoinHandle<()>,
) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (asked, questions) = mpsc::channel(64);
    let said = FakeCoordinator {
        watches: Arc::new(Mutex::new(watches)),
        asked,
    };
    let server = tonic::transport::Server::builder().add_service(RoutingServer::new(said));
    let incoming = TcpListenerStream::new(listener);
    let stop = cancel.clone();
    tokio::spawn(server.serve_with_incoming_shutdown(incoming, stop.cancelled_owned()));
    let (taken, published) = mpsc::unbounded_channel();
    let watch = RoutingWatch {
        used: Arc::default(),
        own_set: None,
        shared: Connections {
            coordinators: vec![Endpoint {
                host: "127.0.0.1".to_owned(),
                port,
            }],
            ..Connections::default()
        },
        data_dir: data_dir.to_owned(),
        known: known.map(Arc::new),
        router: "r".to_owned(),
        publish: Taken(taken),
    };
    let task = tokio::spawn(watch.run(cancel.clone()));
    (questions, published, task)
}

#[tokio::test]
async fn deltas_are_applied_and_a_full_snapshot_is_requested_after_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let cancel = CancellationToken::new();
    let watches = vec![
        // These deltas continue from the saved snapshot, but the last one follows a gap.
        vec![changes(3, 4), changes(4, 6), changes(7, 8)],
        vec![full(9), changes(9, 10)],
        // An update that cannot be decoded.
        vec![Update::Delta(Bytes::from_static(b"?"))],
    ];
    let (mut asked, mut published, task) =
        watch(Some(snapshot(3)), watches, directory.path(), &cancel).await;
    let hear = async {
        for revision in [4, 6, 9, 10] {
            assert_eq!(*published.recv().await.unwrap(), snapshot(revision));
        }
        // The second watch stays open until the test ends it.
        let mut after = Vec::new();
        for _ in 0..2 {
            after.push(asked.recv().await.unwrap());
        }
        assert_eq!(after, [Some(3), None]);
    };
    timeout(DEADLINE, hear).await.unwrap();
    cancel.cancel();
    task.await.unwrap();
    assert_eq!(load(directory.path()), Some(snapshot(10)));
}

#[tokio::test]
async fn the_saved_snapshot_is_published_if_the_coordinator_has_no_newer_one() {
    let (directory, cancel) = (tempfile::tempdir().unwrap(), CancellationToken::new());
    let (_asked, mut published, task) =
        watch(Some(snapshot(3)), vec![vec![]], directory.path(), &cancel).await;
    let first = timeout(DEADLINE, published.recv()).await.unwrap();
    assert_eq!(*first.unwrap(), snapshot(3));
    cancel.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn the_latest_snapshot_is_saved_as_soon_as_the_coordinator_stream_ends() {
    let directory = tempfile::tempdir().unwrap();
    let cancel = CancellationToken::new();
    let watches = vec![vec![full(3), changes(3, 4), changes(7, 8)]];
    let (_asked, _published, task) = watch(None, watches, directory.path(), &cancel).await;
    let kept = async {
        // Check before stopping the watch, because a clean shutdown would save the snapshot too.
        while load(directory.path()) != Some(snapshot(4)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, kept).await.unwrap();
    assert!(!task.is_finished());
    cancel.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn a_failed_write_of_the_snapshot_is_retried() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().join("later");
    let mut saver = Saver {
        path: folder.join(SNAPSHOT_FILE),
        kept: None,
        newest: None,
        due: None,
        turn: Arc::default(),
        retired: CancellationToken::new(),
    };
    saver.take(Arc::new(snapshot(1)));
    saver.save().await;
    fs::create_dir(&folder).unwrap();
    saver.save().await;
    assert_eq!(load(&folder), Some(snapshot(1)));
}

#[tokio::test]
async fn snapshots_are_saved_periodically_and_health_changes_less_often() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(SNAPSHOT_FILE);
    let mut saver = Saver {
        path: path.clone(),
        kept: None,
        newest: None,
        due: None,
        turn: Arc::default(),
        retired: CancellationToken::new(),
    };
    let start = Instant::now();
    saver.take(Arc::new(snapshot(1)));
    let due = saver.due.unwrap();
    assert!(due <= Instant::now() + SAVE_PERIOD && due >= start + SAVE_PERIOD);
    saver.take(Arc::new(snapshot(2)));
    assert_eq!(saver.due, Some(due), "more news do not put it off");
    saver.save().await;
    assert_eq!(load(directory.path()), Some(snapshot(2)));
    assert_eq!(saver.due, None);
    let mut healthier = snapshot(2);
    healthier.version.health = 1;
    saver.take(Arc::new(healthier));
    assert!(saver.due.unwrap() >= start + SAVE_PERIOD_HEALTH);
    saver.take(Arc::new(snapshot(3)));
    assert!(saver.due.unwrap() <= Instant::now() + SAVE_PERIOD);
}
