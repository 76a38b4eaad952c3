//! The connection to the coordinators: sends reports, and receives desired states, routing snapshots and requests.
//!
//! It follows the leader and reconnects indefinitely. Without a coordinator, the rest of the agent continues with its
//! last known state.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use rand::seq::SliceRandom;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use vt_proto::{
    cluster::{Kinship, kinship},
    topology::Endpoint,
    wire::{AgentAnswer, AgentRequest},
};
use vt_tls::live::Live;

use self::report::TaskChannels;
use crate::config::Config;

pub mod desired;
mod dial;
pub mod leader;
mod members;
mod pace;
pub mod report;
pub mod router_link;
pub mod routing;
pub mod saved_desired;

/// The settings and state that all of this agent's connections to the coordinators share.
#[derive(Clone, Default)]
pub struct Connections {
    /// The coordinators' addresses, in the order in which this agent tries them.
    pub coordinators: Vec<Endpoint>,
    /// The agent's TLS configuration, or `None` for plaintext connections.
    pub tls: Option<Live>,
    /// The id of the agent's cluster; empty before the first contact with a coordinator.
    pub cluster_id: watch::Sender<String>,
    /// Whether the agent is connected to the leading coordinator.
    pub connected: watch::Sender<bool>,
    /// The tablet's gRPC channel to the leading coordinator, while it is connected.
    pub leader: watch::Sender<Option<Channel>>,
    pub tasks: TaskChannels,
    /// Cancelled when another agent takes this one's place. Only the router goes on then.
    pub retired: CancellationToken,
}

impl Connections {
    pub fn new(config: &Config, tls: Option<Live>) -> Self {
        let mut coordinators = config.coordinators.clone();
        coordinators.shuffle(&mut rand::rng());
        Self {
            coordinators,
            tls,
            ..Self::default()
        }
    }

    /// Adopts the tablet's cluster id, unless the router already knows a newer id of the same cluster.
    pub fn learn_cluster_id(&self, of_tablet: &str) {
        if !of_tablet.is_empty() && kinship(&self.cluster_id.borrow(), of_tablet) != Kinship::Newer
        {
            self.cluster_id.send_replace(of_tablet.to_owned());
        }
    }
}

/// The stream on which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Tablet,
    Routers,
}

/// Handles the leading coordinator's requests, from both the tablet's stream and the routers' stream.
pub trait RequestHandler: Send + Sync {
    /// Answers a request; `None` sends no answer. The future must finish even if the stream ends: it may change data.
    fn answer(
        self: Arc<Self>,
        request: AgentRequest,
        stream: Stream,
    ) -> BoxFuture<'static, Option<AgentAnswer>>;
}

/// Compares a coordinator's cluster id with the known one, and stores it if it is a newer group of the same cluster. At
/// the first contact, any id is accepted.
fn learn(known: &watch::Sender<String>, theirs: &str) -> Kinship {
    let mut relation = Kinship::Same;
    known.send_if_modified(|ours| {
        relation = if ours.is_empty() {
            Kinship::Newer
        } else {
            kinship(theirs, ours)
        };
        let is_newer = relation == Kinship::Newer;
        if is_newer {
            theirs.clone_into(ours);
        }
        is_newer
    });
    relation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_known_cluster_id_is_replaced_only_by_a_newer_id_of_the_same_cluster() {
        let known = watch::Sender::new(String::new());
        for (theirs, relation, after) in [
            ("a-1", Kinship::Newer, "a-1"),
            ("b-1.9", Kinship::Foreign, "a-1"),
            ("a-1.9", Kinship::Newer, "a-1.9"),
            ("a-1", Kinship::Older, "a-1.9"),
            ("a-1.9", Kinship::Same, "a-1.9"),
        ] {
            assert_eq!(learn(&known, theirs), relation, "{theirs}");
            assert_eq!(*known.borrow(), after);
        }
    }
}
