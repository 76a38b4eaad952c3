//! Collects the routing that agents have kept, for as long as this member may start from a topology backup.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_coordinator_core::consensus::recovery::catch_up::{Offer, Offers};
use vt_coordinator_core::log::state::State;
use vt_proto::epoch::Revision;

use crate::node;

/// How long after its start a member waits for the agents of a backup. Those that run try all coordinators within it.
const GATHERING_TIME: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Gathering {
    since: Instant,
    /// `None` once the member has its topology.
    offers: Arc<Mutex<Option<Offers>>>,
}

impl Gathering {
    pub fn new(is_open: bool) -> Self {
        Self {
            since: Instant::now(),
            offers: Arc::new(Mutex::new(is_open.then(Offers::default))),
        }
    }

    fn offers(&self) -> MutexGuard<'_, Option<Offers>> {
        self.offers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this agent, which may have routing, should send it.
    pub fn wants(&self, agent: &str, has_routing: bool) -> bool {
        self.offers().as_mut().is_some_and(|offers| {
            if !has_routing {
                offers.hear(agent);
            }
            has_routing && !offers.has_heard(agent)
        })
    }

    pub fn take(&self, offer: Offer) {
        if let Some(offers) = self.offers().as_mut() {
            offers.take(offer);
        }
    }

    /// Waits for the agents, and then brings the state of a backup of revision `as_of` up to their routing.
    pub async fn catch_up(&self, state: &mut State, as_of: Revision) {
        let lacks_agents =
            || (self.offers().as_ref()).is_some_and(|it| !it.has_heard_all_of(state));
        while lacks_agents() && self.since.elapsed() < GATHERING_TIME {
            sleep(POLL).await;
        }
        if let Some(offers) = self.offers().as_ref() {
            offers.catch_up(state, as_of, node::now().unix_ms);
        }
    }

    pub fn close(&self) {
        *self.offers() = None;
    }
}
