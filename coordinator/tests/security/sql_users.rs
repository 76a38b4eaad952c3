//! The leader checks the SQL user for whom a router asks, and only operators learn its name.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use vt_proto::wire::{
    agent_request::What, record_key::Key, records_client::RecordsClient,
    router_link_client::RouterLinkClient, router_message, router_order,
};

use super::*;

/// A mock router whose users file has `root`.
struct Router {
    outbox: mpsc::Sender<wire::RouterMessage>,
    orders: Streaming<wire::RouterOrder>,
}

impl Router {
    async fn join(group: &Group, name: &str) -> Self {
        let (outbox, messages) = mpsc::channel(8);
        let mut link = RouterLinkClient::new(group.channel(Role::Agent, name).await);
        let orders = link
            .join(ReceiverStream::new(messages))
            .await
            .unwrap()
            .into_inner();
        let router = Self { outbox, orders };
        router
            .send(router_message::What::Router(name.to_owned()))
            .await;
        router
    }

    async fn send(&self, what: router_message::What) {
        let message = wire::RouterMessage {
            cluster_id: String::new(),
            what: Some(what),
        };
        self.outbox.send(message).await.unwrap();
    }

    /// The next message from the leader. Inspection requests are answered and skipped.
    async fn next(&mut self) -> router_order::What {
        loop {
            let order = timeout(DEADLINE, self.orders.message()).await.unwrap();
            match order.unwrap().unwrap().what.unwrap() {
                router_order::What::Question(it) if matches!(it.what, Some(What::Inspect(_))) => {
                    let inspection = wire::Inspection {
                        file_users: vec!["root".to_owned()],
                        ..Default::default()
                    };
                    let answer = wire::AgentAnswer {
                        id: it.id,
                        inspection: Some(Box::new(inspection)),
                        ..Default::default()
                    };
                    self.send(router_message::What::Answer(answer)).await;
                }
                other => return other,
            }
        }
    }

    /// Sends a request for `user`, claiming that it is an administrator. Returns the refusal.
    async fn ask(&mut self, user: &str, what: What) -> String {
        let question = wire::AgentRequest {
            id: 1,
            user: user.to_owned(),
            is_administrator: true,
            what: Some(what),
        };
        self.send(router_message::What::Question(question)).await;
        let router_order::What::Answers(answers) = self.next().await else {
            panic!("the router was asked instead of answered");
        };
        answers.refused.unwrap_or_default()
    }
}

async fn create_user(admin: &AdminClient<Channel>, name: &str) {
    let request = wire::CreateUserRequest {
        name: name.to_owned(),
        native_hash: vec![1; 20],
        sha2_hash: vec![1; 32],
        ..Default::default()
    };
    eventually("users can be created", async || {
        admin.clone().create_user(request.clone()).await.is_ok()
    })
    .await
    .unwrap();
}

async fn as_a_viewer(group: &Group, name: &str) {
    let viewer = group.channel(Role::Viewer, "vi").await;
    let (mut admin, mut records) = (AdminClient::new(viewer.clone()), RecordsClient::new(viewer));
    let users = admin
        .list_users(wire::ListUsersRequest::default())
        .await
        .unwrap()
        .into_inner()
        .users;
    assert_eq!(users.len(), 1);
    let events = admin
        .list_events(wire::ListEventsRequest::default())
        .await
        .unwrap();
    let by_key = wire::ReadRecordsRequest {
        keys: vec![wire::RecordKey {
            key: Some(Key::User(name.to_owned())),
        }],
        ..Default::default()
    };
    assert_eq!(records.read(by_key).await.unwrap().into_inner().records, []);
    let mut watch = records
        .watch(wire::WatchRecordsRequest::default())
        .await
        .unwrap()
        .into_inner();
    let all = watch.message().await.unwrap().unwrap().changes.concat();
    let seen = format!("{users:?} {events:?} {}", String::from_utf8_lossy(&all));
    assert!(
        seen.contains("user.created") && !seen.contains(name),
        "{seen}"
    );
    let by_name = wire::ListUsersRequest {
        name: name.to_owned(),
        stale: false,
    };
    assert_eq!(
        admin.list_users(by_name).await.unwrap_err().code(),
        Code::PermissionDenied
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_router_is_limited_to_its_users_rights_and_a_viewer_sees_no_user_name() {
    let group = Group::start().await;
    create_user(
        &AdminClient::new(group.channel(Role::Operator, "ann").await),
        "tenant",
    )
    .await;
    as_a_viewer(&group, "tenant").await;

    let (mut router, mut other) = (
        Router::join(&group, "a").await,
        Router::join(&group, "b").await,
    );
    let drop_keyspace = What::ChangeKeyspace(wire::ChangeKeyspace {
        keyspace: "shop".to_owned(),
        replica_set: String::new(),
    });
    for (user, refusal) in [
        ("", "names no SQL user"),
        ("nobody", "there is no user nobody"),
        ("tenant", "lacks the right ddl"),
        ("root", "there is no keyspace shop"),
    ] {
        for router in [&mut other, &mut router] {
            let refused = router.ask(user, drop_keyspace.clone()).await;
            assert!(refused.contains(refusal), "{user}: {refused}");
        }
    }
    let drop_schemas = What::DropSchemas(Default::default());
    let refused = router.ask("root", drop_schemas).await;
    assert!(refused.contains("cannot ask for this"), "{refused}");
    for (user, is_administrator) in [("tenant", false), ("root", true)] {
        let (_, relayed) = tokio::join!(router.ask(user, What::List(Default::default())), async {
            let router_order::What::Question(relayed) = other.next().await else {
                panic!("the other router was not asked");
            };
            let answer = wire::AgentAnswer {
                id: relayed.id,
                ..Default::default()
            };
            other.send(router_message::What::Answer(answer)).await;
            relayed
        });
        assert_eq!(relayed.is_administrator, is_administrator, "{user}");
    }
}
