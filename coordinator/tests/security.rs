//! Tests of three coordinators with certificates: which role may call what, what is logged, and changes while
//! connections are open.
#![expect(
    clippy::unwrap_used,
    reason = "a test ends where something unexpected happens"
)]

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io::Write,
    net::SocketAddr,
    path::PathBuf,
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use tempfile::TempDir;
use tokio::{net::TcpStream, time::timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Code, Status,
    codegen::Service,
    transport::{Channel, Endpoint},
};
use vt_coordinator::{api::roles, app::App, config::Config, node::Handle};
use vt_proto::wire::{self, admin_client::AdminClient, routing_client::RoutingClient};
use vt_tls::{dial::connect, files::TlsFiles, listen::Limits, role::Role};

use pki::Ca;
use vt_kit::eventually;

mod files {
    pub use vt_tls::files::TlsFiles;
}
#[expect(dead_code, reason = "its own crate needs more of it")]
#[path = "../../proto/tls/src/tests.rs"]
mod pki;
#[path = "security/revocations.rs"]
mod revocations;
#[path = "security/sql_users.rs"]
mod sql_users;

/// A timeout long enough for any step on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

struct Group {
    ca: Ca,
    members: BTreeMap<u64, (SocketAddr, Handle)>,
    _stop: DropGuard,
    directory: TempDir,
}

impl Group {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ca = Ca::new();
        let ports = vt_kit::ports::addresses(6);
        let addresses = (1..=3).zip(ports.iter().map(ToString::to_string));
        let addresses: BTreeMap<u64, String> = addresses.collect();
        let stop = CancellationToken::new();
        let mut members = BTreeMap::new();
        for (position, id) in (1..=3).enumerate() {
            let config = Config {
                cluster: "test".to_owned(),
                member_id: id,
                data_dir: directory.path().join(id.to_string()),
                listen: ports[position],
                http_listen: ports[position + 3],
                members: addresses.clone(),
                tls: Some(certify(&ca, id, &directory, &[&ca])),
                limits: Limits::default(),
                quiet_from_tablets: vt_coordinator_core::QUIET_FROM_TABLETS,
                log: Default::default(),
            };
            let app = App::start(config).await.unwrap();
            members.insert(id, (ports[position], app.handle.clone()));
            tokio::spawn(app.serve(stop.clone()));
        }
        Self {
            ca,
            members,
            _stop: stop.drop_guard(),
            directory,
        }
    }

    async fn leader(&self) -> SocketAddr {
        eventually("a leader", async || {
            self.members
                .values()
                .find(|(_, handle)| handle.status().borrow().is_leader)
                .map(|(address, _)| *address)
        })
        .await
        .unwrap()
    }

    /// A certificate of this group's CA.
    fn files(&self, role: Role, name: &str) -> TlsFiles {
        let leaf = self.ca.leaf(role.as_str(), name, &[], 3_600);
        let folder = self.directory.path().join(format!("{role}-{name}"));
        leaf.write(&folder, &[&self.ca])
    }

    async fn channel(&self, role: Role, name: &str) -> Channel {
        let files = self.files(role, name);
        dial(self.leader().await, Some(&files)).await.unwrap()
    }

    fn terms(&self) -> Vec<u64> {
        let term = |(_, handle): &(SocketAddr, Handle)| handle.status().borrow().term;
        self.members.values().map(term).collect()
    }
}

fn certify(ca: &Ca, id: u64, directory: &TempDir, accepted: &[&Ca]) -> TlsFiles {
    let leaf = ca.leaf("coordinator", &id.to_string(), &["127.0.0.1"], 3_600);
    leaf.write(&directory.path().join(format!("tls{id}")), accepted)
}

async fn dial(address: SocketAddr, files: Option<&TlsFiles>) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let connecting = connect(endpoint, files);
    let connected = timeout(DEADLINE, connecting).await.unwrap();
    connected.map_err(|error| error.what)
}

/// Sends an empty request, and returns the status code in the response's headers.
async fn call(channel: &Channel, method: &str) -> Code {
    let mut channel = channel.clone();
    // An empty, uncompressed gRPC frame.
    let body = axum::body::Body::from(vec![0; 5]);
    let request = axum::http::Request::post(format!("http://localhost/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(tonic::body::Body::new(body))
        .unwrap();
    poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let answer = timeout(DEADLINE, channel.call(request)).await.unwrap();
    let status = answer.unwrap().headers().get("grpc-status").cloned();
    status.map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_method_is_allowed_only_for_its_roles() {
    let group = Group::start().await;
    for role in Role::ALL {
        let channel = group.channel(role, "x").await;
        for (method, right) in roles::TABLE {
            let code = call(&channel, method).await;
            let may = right.roles().contains(&role);
            assert_eq!(
                code != Code::PermissionDenied,
                may,
                "{role} {method}: {code:?}"
            );
        }
        assert_eq!(
            call(&channel, "vitrail.v1.Admin/Nothing").await,
            Code::Unimplemented
        );
    }
    let clown = group.ca.leaf("clown", "bo", &[], 60);
    let clown = clown.write(&group.directory.path().join("clown"), &[&group.ca]);
    let channel = dial(group.leader().await, Some(&clown)).await.unwrap();
    assert_eq!(
        call(&channel, "grpc.health.v1.Health/Check").await,
        Code::PermissionDenied
    );
    let Err(plain) = plaintext(group.leader().await).await else {
        panic!("plaintext was served");
    };
    assert!(!plain.is_empty());
}

async fn plaintext(address: SocketAddr) -> Result<(), String> {
    let channel = dial(address, None).await?;
    let request = wire::GetClusterRequest { stale: true };
    let answer = AdminClient::new(channel).get_cluster(request).await;
    answer.map(drop).map_err(|status| status.to_string())
}

/// The captured log output.
static LOG: OnceLock<Mutex<Vec<u8>>> = OnceLock::new();

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let log = LOG.get_or_init(Mutex::default);
        log.lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn logged() -> String {
    let log = LOG.get_or_init(Mutex::default);
    String::from_utf8_lossy(&log.lock().unwrap_or_else(PoisonError::into_inner)).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_written_to_the_audit_log_with_their_caller() {
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(|| Log);
    subscriber.init();
    let group = Group::start().await;
    let mut admin = AdminClient::new(group.channel(Role::Operator, "ann").await);
    let cell = wire::Cell {
        name: "zone7".to_owned(),
    };
    let change = wire::RecordChange {
        key: Some(wire::RecordKey {
            key: Some(wire::record_key::Key::Cell(cell.name.clone())),
        }),
        expected_revision: 0,
        value: Some(wire::RecordValue {
            value: Some(wire::record_value::Value::Cell(cell)),
        }),
    };
    let write = wire::WriteRecordsRequest {
        request_id: "r-17".to_owned(),
        changes: vec![change],
    };
    let channel = group.channel(Role::Operator, "ann").await;
    let mut records = wire::records_client::RecordsClient::new(channel);
    records.write(write).await.unwrap();
    let request = wire::ListEventsRequest::default();
    let events = admin
        .list_events(request)
        .await
        .unwrap()
        .into_inner()
        .events;
    let evidence = events
        .into_iter()
        .flat_map(|event| event.event.unwrap().evidence);
    let asked: Vec<_> = evidence
        .filter(|it| it.name == "requested_by")
        .map(|it| it.value)
        .collect();
    assert_eq!(asked, ["operator ann from 127.0.0.1"]);

    be_refused(&group, admin).await;
    for (line, words) in [
        (
            "r-17",
            &[
                "Records/Write",
                "role=\"operator\" name=\"ann\"",
                "cell/zone7",
                "code=Ok",
            ][..],
        ),
        (
            "r-19",
            &["Admin/DeleteKeyspace", "keyspace/nothing", "code=NotFound"],
        ),
        ("CreateKeyspace", &["code=OutOfRange", "duration_ms="]),
        (
            "a call was refused",
            &["viewer vi from 127.0.0.1", "Admin/DeleteKeyspace"],
        ),
    ] {
        // The other tests of this program may write to the log too, so one line has to have all the words.
        let log = logged();
        let found = Vec::from_iter(log.lines().filter(|it| it.contains(line)));
        let has_all = |it: &&str| words.iter().all(|word| it.contains(word));
        assert!(found.iter().any(has_all), "no {words:?} in {found:#?}");
    }
}

/// Makes three refused calls: an oversized one, one for a missing keyspace, and a write by a viewer.
async fn be_refused(group: &Group, mut admin: AdminClient<Channel>) {
    let big = wire::CreateKeyspaceRequest {
        name: "x".repeat(9 << 20),
        request_id: "r-18".to_owned(),
        ..Default::default()
    };
    let refused = admin.create_keyspace(big).await.unwrap_err();
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
    let missing = wire::DeleteKeyspaceRequest {
        name: "nothing".to_owned(),
        request_id: "r-19".to_owned(),
        ..Default::default()
    };
    admin.delete_keyspace(missing).await.unwrap_err();
    let mut viewer = AdminClient::new(group.channel(Role::Viewer, "vi").await);
    let request = wire::DeleteKeyspaceRequest::default();
    let refused: Status = viewer.delete_keyspace(request).await.unwrap_err();
    assert!(refused.message().contains("role operator"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_is_undisturbed_by_certificate_rotation_and_connection_floods() {
    let group = Group::start().await;
    let address = group.leader().await;
    let ann = group.channel(Role::Operator, "ann").await;
    // Waits until the followers know the current term too.
    eventually("one term", async || {
        group.terms().windows(2).all(|two| two[0] == two[1])
    })
    .await
    .unwrap();
    let before = group.terms();
    let watch = wire::WatchRoutingRequest::default();
    let router = group.channel(Role::Agent, "zone1-100").await;
    let mut watch = RoutingClient::new(router)
        .watch(watch)
        .await
        .unwrap()
        .into_inner();
    timeout(DEADLINE, watch.message())
        .await
        .unwrap()
        .unwrap()
        .unwrap();

    let new = Ca::new();
    let late = trust_both_then_new(&group, &new).await;
    let silent = timeout(Duration::from_millis(1), watch.message()).await;
    assert!(silent.is_err(), "the stream goes on: {silent:?}");

    endure_flood(&group, address, ann).await;
    assert_eq!(group.terms(), before, "nobody was elected meanwhile");

    for id in 1..=3 {
        certify(&new, id, &group.directory, &[&new]);
    }
    // The routing stream ends, because its client's certificate is from the CA that is no longer trusted.
    let ended = timeout(DEADLINE, async {
        while let Ok(Some(_)) = watch.message().await {}
    });
    ended.await.unwrap();
    let late = dial(group.leader().await, Some(&late)).await.unwrap();
    let request = wire::GetClusterRequest { stale: true };
    AdminClient::new(late).get_cluster(request).await.unwrap();
}

/// Makes all members trust both CAs, then gives them certificates of the new one. Returns an operator's new files.
async fn trust_both_then_new(group: &Group, new: &Ca) -> TlsFiles {
    let late: PathBuf = group.directory.path().join("late");
    let late = new
        .leaf("operator", "late", &[], 3_600)
        .write(&late, &[&group.ca, new]);
    for id in 1..=3 {
        certify(&group.ca, id, &group.directory, &[&group.ca, new]);
    }
    for (member, _) in group.members.values() {
        eventually("the new certificate is accepted", async || {
            dial(*member, Some(&late)).await.is_ok()
        })
        .await
        .unwrap();
    }
    for id in 1..=3 {
        certify(new, id, &group.directory, &[&group.ca, new]);
    }
    let old = group.files(Role::Operator, "old");
    // A client that trusts only the old CA rejects the members once they have their new certificates.
    for (member, _) in group.members.values() {
        eventually("the old certificate is refused", async || {
            dial(*member, Some(&old)).await.is_err()
        })
        .await
        .unwrap();
    }
    late
}

/// Idle connections use up one address's handshake limit. Established connections must be unaffected.
async fn endure_flood(group: &Group, address: SocketAddr, ann: Channel) {
    let mut flood = Vec::new();
    for _ in 0..300 {
        flood.push(TcpStream::connect(address).await.unwrap());
    }
    let mut admin = AdminClient::new(ann);
    for _ in 0..20 {
        let request = wire::GetClusterRequest { stale: false };
        admin.get_cluster(request).await.unwrap();
    }
    assert_eq!(group.leader().await, address);
    drop(flood);
}
