//! The stream that every agent opens for requests. It sends the leader's requests, and receives the router's own. What a
//! router asks on behalf of an SQL user is checked and carried out in `sql_user`.

use std::{convert::Infallible, sync::Arc};

use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};
use tonic::{Request, Response, Status, Streaming};
use tracing::debug;
use vt_proto::wire::{
    AgentAnswers, AgentRequest, RouterMessage, RouterOrder, agent_request::What,
    router_link_server::RouterLink, router_message, router_order,
};
use vt_tls::listen::Peer;

use super::{
    AgentServices,
    outgoing::{Item, Messages, Outgoing, TAKE_TIME_MAX, spawn_stream},
    require_cluster, require_leader,
};
use crate::node::NodeStatus;

mod sql_user;

use sql_user::SqlUserRequests;

/// The limit of one router's unanswered requests to other routers.
const ASKED_MAX: usize = 8;
/// The limit of one router's pending requests to the leader. It is high, as each session awaiting a workflow polls.
const CHANGES_MAX: usize = 256;

#[tonic::async_trait]
impl RouterLink for AgentServices {
    type JoinStream = Messages<RouterOrder>;

    async fn join(
        &self,
        request: Request<Streaming<RouterMessage>>,
    ) -> Result<Response<Self::JoinStream>, Status> {
        let status = self.node.status();
        require_leader(&status.borrow())?;
        let peer = request.extensions().get::<Peer>().cloned();
        let peer =
            peer.ok_or_else(|| Status::unauthenticated("the caller could not be identified"))?;
        let lost = self.leadership.clone().lost();
        Ok(spawn_stream(self.stop.clone(), |outgoing| {
            let link = Link {
                service: self.clone(),
                status,
                incoming: request.into_inner(),
                outgoing,
                peer,
                asked: Arc::new(Semaphore::new(ASKED_MAX)),
                changes: Arc::new(Semaphore::new(CHANGES_MAX)),
            };
            async {
                tokio::select! {
                    end = Box::pin(link.run()) => end,
                    end = lost => Err(end),
                }
            }
        }))
    }
}

struct Link {
    service: AgentServices,
    status: watch::Receiver<NodeStatus>,
    incoming: Streaming<RouterMessage>,
    outgoing: Outgoing<RouterOrder>,
    peer: Peer,
    /// Limits on this router's pending requests to other routers, and to the leader.
    asked: Arc<Semaphore>,
    changes: Arc<Semaphore>,
}

impl Link {
    /// Serves the router's stream, and returns the status with which it ends.
    async fn run(mut self) -> Result<Infallible, Status> {
        let late =
            |_| Status::deadline_exceeded("timed out waiting for the router's first message");
        let first = timeout(TAKE_TIME_MAX, self.next()).await.map_err(late)??;
        let router_message::What::Router(name) = first else {
            return Err(Status::invalid_argument(
                "a router's first message must be its name",
            ));
        };
        debug!(router = %name, "a router has connected");
        let mut joined = self.service.routers.join(name);
        let users = Arc::new(SqlUserRequests {
            service: self.service.clone(),
            peer: self.peer.clone(),
            link: joined.number,
            file_users: Default::default(),
        });
        loop {
            tokio::select! {
                heard = self.next() => match heard? {
                    router_message::What::Question(question) => self.handle((&users, &joined.name), question),
                    router_message::What::Answer(answer) => joined.requests.answered(answer),
                    router_message::What::Router(_) => {
                        return Err(Status::invalid_argument("the router sent its name twice"));
                    }
                },
                Some(question) = joined.requests.next() => {
                    let order = order(router_order::What::Question(question));
                    let sent = timeout(TAKE_TIME_MAX, self.outgoing.send(order)).await;
                    let sent = sent.map_err(|_| Status::deadline_exceeded("timed out sending a request to the router"))?;
                    sent.map_err(|_| Status::cancelled("the router has disconnected"))?;
                }
            }
        }
    }

    /// Receives the router's next message. Cancel-safe.
    async fn next(&mut self) -> Result<router_message::What, Status> {
        let message = self.incoming.message().await?;
        let message =
            message.ok_or_else(|| Status::cancelled("the router has ended its stream"))?;
        require_cluster(&self.status.borrow(), &message.cluster_id)?;
        message
            .what
            .ok_or_else(|| Status::invalid_argument("the router sent an empty message"))
    }

    /// Handles a router's request in the background, so that its stream is not blocked.
    fn handle(&self, (users, name): (&Arc<SqlUserRequests>, &str), question: AgentRequest) {
        let (id, outgoing) = (question.id, self.outgoing.clone());
        if let Some(What::FindDeadlocks(_) | What::Overload(_)) = question.what {
            let routers = &self.service.routers;
            match question.what {
                Some(What::Overload(report)) => routers.overloads.note(users.link, report),
                _ => {
                    self.service
                        .deadlocks
                        .start(name, routers, self.service.node.feed().current())
                }
            }
            let answers = AgentAnswers {
                id,
                ..AgentAnswers::default()
            };
            // The answer may be dropped: the router waits for it with a timeout.
            drop(outgoing.try_send(order(router_order::What::Answers(answers))));
            return;
        }
        let (room, limit) = match question.what {
            Some(What::AlterVschema(_) | What::ChangeKeyspace(_) | What::Workflow(_)) => {
                (&self.changes, CHANGES_MAX)
            }
            _ => (&self.asked, ASKED_MAX),
        };
        let (room, users) = (Arc::clone(room).try_acquire_owned(), Arc::clone(users));
        tokio::spawn(async move {
            let answered = match &room {
                Ok(_) => Box::pin(users.answer(question)).await,
                Err(_) => Err(Status::resource_exhausted(format!(
                    "this router already has {limit} requests in progress"
                ))),
            };
            let answers = answered.unwrap_or_else(|status| AgentAnswers {
                refused: Some(status.message().to_owned()),
                ..AgentAnswers::default()
            });
            // The router may have disconnected.
            let order = order(router_order::What::Answers(AgentAnswers { id, ..answers }));
            drop(timeout(TAKE_TIME_MAX, outgoing.send(order)).await);
        });
    }
}

fn order(what: router_order::What) -> Item<RouterOrder> {
    Box::new(Ok(RouterOrder { what: Some(what) }))
}
