//! Streams routing to routers: first what they lack, then each change; a slow router skips to the newest. Every member
//! serves it: a follower relays the leader's updates, and ends its streams when it has no contact with a leader.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tonic::{Request, Response, Status};
use tracing::debug;
use vt_coordinator_core::consensus::recovery::catch_up::Offer;
use vt_proto::{
    routing::{RoutingSnapshot, RoutingVersion},
    wire::{RoutingUpdate, WatchRoutingRequest, routing_server::Routing},
};
use vt_tls::listen::Peer;

use super::{
    AgentServices, error,
    outgoing::{Messages, Outgoing, outgoing},
    require_cluster, require_leader,
};
use crate::routing_feed::{FeedMessage, RoutingFeed, Selection};

/// The minimum pause between two messages to one router, so that a burst of changes is sent together.
const SPACING: Duration = Duration::from_millis(5);

#[tonic::async_trait]
impl Routing for AgentServices {
    type WatchStream = Messages<RoutingUpdate>;

    async fn watch(
        &self,
        request: Request<WatchRoutingRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let peer = request.extensions().get::<Peer>();
        let certificate = peer.and_then(|it| Some(it.identity.as_ref()?.id.to_string()));
        let mut request = request.into_inner();
        if let Some(kept) = request.kept.take() {
            let routing = RoutingSnapshot::try_from(kept);
            self.gathering.take(Offer {
                agent: request.router.clone(),
                certificate,
                routing: routing.map_err(|it| Status::invalid_argument(it.to_string()))?,
            });
        }
        if !request.relay
            && self
                .gathering
                .wants(&request.router, request.after.is_some())
        {
            return Err(error::wants_routing());
        }
        let status = self.node.status();
        require_cluster(&status.borrow(), &request.cluster_id)?;
        if request.relay {
            require_leader(&status.borrow())?;
        }
        let (feed, lost) = (self.node.feed(), self.node.lost());
        let after = request.after.map(Into::into);
        if !request.relay && (feed.current().is_none() || is_useless(&feed, &lost, after)) {
            return Err(error::retry(
                "this coordinator has no contact with a leader: ask another coordinator".to_owned(),
            ));
        }
        debug!(router = %request.router, relay = request.relay, "a router subscribed to routing updates");
        let (outgoing, messages) = outgoing();
        let selected = request.selection.zip(feed.current());
        let reader = RoutingSubscriber {
            selection: selected.map(|(it, now)| feed.selections.select(&now, it.replica_sets)),
            awaits_greeting: request.can_select && feed.selections.is_large(),
            feed,
            at: after,
            outgoing: outgoing.clone(),
        };
        let (leadership, stop) = (self.leadership.clone(), self.stop.clone());
        tokio::spawn(async move {
            let end = tokio::select! {
                end = reader.run(lost) => end,
                end = leadership.lost(), if request.relay => end,
                () = stop.cancelled() => error::stopping(),
                () = outgoing.closed() => return,
            };
            // If the channel is full, a slow router still has a message pending. Dropping the channel ends the stream
            // after it.
            drop(outgoing.try_send(Box::new(Err(end))));
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

/// Whether this member has lost the leader and has no update newer than `after`.
fn is_useless(
    feed: &RoutingFeed,
    lost: &watch::Receiver<bool>,
    after: Option<RoutingVersion>,
) -> bool {
    *lost.borrow() && feed.next(after).is_none()
}

/// One subscribed router: its routing version and its channel.
struct RoutingSubscriber {
    feed: Arc<RoutingFeed>,
    at: Option<RoutingVersion>,
    outgoing: Outgoing<RoutingUpdate>,
    selection: Option<Selection>,
    /// It is to get a message even if there is no update.
    awaits_greeting: bool,
}

impl RoutingSubscriber {
    /// Sends updates until the router disconnects, or this member loses contact with the leader.
    async fn run(mut self, mut lost: watch::Receiver<bool>) -> Status {
        let mut versions = self.feed.versions();
        loop {
            versions.mark_unchanged();
            while self.awaits_greeting || self.feed.next(self.at).is_some() {
                let Ok(permit) = self.outgoing.reserve().await else {
                    return Status::cancelled("the router has disconnected");
                };
                // The update is looked up only now, because newer ones may have come while the router was slow.
                let (mut message, mut is_newest) = (RoutingUpdate::default(), true);
                if let Some(FeedMessage { to, update }) = self.feed.next(self.at) {
                    (self.at, message) = (Some(to), update);
                    is_newest = *versions.borrow() <= Some(to);
                }
                message.is_large = self.feed.selections.is_large();
                self.awaits_greeting = false;
                permit.send(Box::new(Ok(message)));
                sleep_until(Instant::now() + SPACING).await;
                if self.selection.is_some() && is_newest {
                    break;
                }
            }
            let news = async {
                match &mut self.selection {
                    Some(selection) => selection.due().map(Ok).await,
                    None => versions.changed().await,
                }
            };
            tokio::select! {
                changed = news => if changed.is_err() {
                    return error::stopping();
                },
                // The router has already received every update that this member has for it.
                _ = lost.wait_for(|lost| *lost) => {
                    return error::retry("this coordinator has lost contact with the leader: ask another coordinator".to_owned());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use vt_proto::{epoch::Revision, routing, wire::routing_update::Update};

    use super::*;
    use crate::api::outgoing::{Item, OUTGOING_MAX};

    fn publish(feed: &RoutingFeed, health: u64) {
        let snapshot = routing::RoutingSnapshot {
            version: RoutingVersion {
                revision: Revision(1),
                health,
            },
            ..routing::RoutingSnapshot::default()
        };
        feed.take(routing::RoutingUpdate {
            snapshot: Arc::new(snapshot),
            delta: None,
        });
    }

    #[tokio::test]
    async fn a_slow_router_skips_updates_and_a_leaderless_coordinator_ends_the_stream_after_its_last()
     {
        let feed = Arc::new(RoutingFeed::default());
        publish(&feed, 1);
        let (lost, is_lost) = watch::channel(true);
        let (outgoing, mut incoming) = mpsc::channel(OUTGOING_MAX);
        let reader = |at| RoutingSubscriber {
            feed: feed.clone(),
            at,
            outgoing: outgoing.clone(),
            selection: None,
            awaits_greeting: false,
        };
        let task = tokio::spawn(reader(None).run(is_lost.clone()));
        let message = incoming.recv().await.unwrap().unwrap();
        assert!(matches!(message.update, Some(Update::Full(_))));
        assert_eq!(task.await.unwrap().code(), tonic::Code::Unavailable);

        lost.send_replace(false);
        let at = feed.current().unwrap().version;
        let task = tokio::spawn(reader(Some(at)).run(is_lost));
        for health in 2..=9 {
            publish(&feed, health);
            tokio::task::yield_now().await;
        }
        // At most two messages arrive: the one that was already queued, and all later changes merged.
        let mut taken = 0;
        while *feed.versions().borrow() != known(&mut incoming).await {
            taken += 1;
        }
        assert!(taken <= 1);
        lost.send_replace(true);
        assert_eq!(task.await.unwrap().code(), tonic::Code::Unavailable);
    }

    async fn known(incoming: &mut mpsc::Receiver<Item<RoutingUpdate>>) -> Option<RoutingVersion> {
        let message = incoming.recv().await.unwrap().unwrap();
        let Some(Update::Delta(body)) = message.update else {
            panic!("the reader was in the window");
        };
        let delta: vt_proto::wire::RoutingDelta = prost::Message::decode(body).unwrap();
        delta.to.map(Into::into)
    }
}
