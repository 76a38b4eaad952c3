//! The connection to the coordinators: sends reports, and receives desired states, routing snapshots and requests.
//!
//! It follows the leader and reconnects indefinitely. Without a coordinator, the rest of the agent continues with its
//! last known state.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use vt_proto::{
    cluster::{Kinship, kinship},
    wire::{SessionAnswer, SessionQuestion},
};

pub mod desired;
pub mod leader;
pub mod report;
pub mod router_link;
pub mod routing;
pub mod saved_desired;

/// The stream on which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Tablet,
    Routers,
}

/// Both streams pass the leader's requests to it.
pub trait RequestHandler: Send + Sync {
    /// The future must run to its end even if the stream ends, because it may be changing data. None: send no answer.
    fn answer(
        self: Arc<Self>,
        request: SessionQuestion,
        stream: Stream,
    ) -> BoxFuture<'static, Option<SessionAnswer>>;
}

/// Compares a cluster that a coordinator speaks for with the one that is known, and keeps the newest group of it. At the first contact
/// nothing is known.
fn learn(known: &watch::Sender<String>, theirs: &str) -> Kinship {
    let mut relation = Kinship::Same;
    known.send_if_modified(|ours| {
        relation = match ours.is_empty() {
            true => Kinship::Newer,
            false => kinship(theirs, ours),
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
    fn the_newest_group_of_ones_own_cluster_is_followed() {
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
