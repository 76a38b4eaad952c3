//! Ends deadlocks that no single server sees. The leader searches only while a router asks for it, and acts only on a
//! cycle that it has seen twice, because the agents do not answer at the same moment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::{sync::Semaphore, time::sleep};
use vt_proto::{
    routing::RoutingSnapshot,
    wire::{BusySession, DeadlockVictim, Inspect, agent_request::What},
};

use super::{
    lock_graph::{LockSample, victims},
    routers::Routers,
};

/// Ignores statements younger than this. As it is below `PAUSE`, the second poll sees all waiters of the first.
const WAITING_MS: u64 = 50;
/// The pause between two polls. InnoDB refreshes its list of transactions only after 100 ms without a reader.
const PAUSE: Duration = Duration::from_millis(150);
/// An agent that answers later than this is left out, so that it does not delay resolving other deadlocks.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);
/// With more agents than this, only those are asked that may know of a cycle.
const ALL_ASKED_MAX: usize = 32;
/// A router that has a waiting statement asks four times in this time.
const ASKER_REMEMBERED: Duration = Duration::from_secs(1);

/// Starts deadlock searches. All copies of this handle together run only one at a time.
#[derive(Clone)]
pub struct DeadlockSearch {
    turn: Arc<Semaphore>,
    /// When each router last asked for a search.
    askers: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl Default for DeadlockSearch {
    fn default() -> Self {
        Self {
            turn: Arc::new(Semaphore::new(1)),
            askers: Arc::default(),
        }
    }
}

impl DeadlockSearch {
    /// Starts a search unless one is running; the router will ask again.
    pub fn start(
        &self,
        asker: &str,
        routers: &Arc<Routers>,
        routing: Option<Arc<RoutingSnapshot>>,
    ) {
        let mut askers = self.askers.lock().unwrap_or_else(PoisonError::into_inner);
        askers.insert(asker.to_owned(), Instant::now());
        let Ok(permit) = Arc::clone(&self.turn).try_acquire_owned() else {
            return;
        };
        askers.retain(|_, asked| asked.elapsed() < ASKER_REMEMBERED);
        let askers = BTreeSet::from_iter(askers.keys().cloned());
        let routers = Arc::clone(routers);
        tokio::spawn(async move {
            let mut asked = None;
            if let Some(routing) = routing.filter(|_| routers.count() > ALL_ASKED_MAX) {
                let waiting = look(&routers, Some(&askers)).await.sessions;
                asked = Some(
                    askers
                        .into_iter()
                        .chain(tablets_of(&waiting, &routing))
                        .collect(),
                );
            }
            let first = look(&routers, asked.as_ref()).await;
            sleep(PAUSE).await;
            if !victims(&first, &first).is_empty() {
                for victim in victims(&first, &look(&routers, asked.as_ref()).await) {
                    end(&routers, victim).await;
                }
                sleep(PAUSE).await;
            }
            drop(permit);
        });
    }
}

/// The primaries that the sessions use. A cycle passes from one server to another only through a waiting session with
/// several connections, whose router asks for the search. So it cannot be on any other server.
fn tablets_of(sessions: &[BusySession], routing: &RoutingSnapshot) -> Vec<String> {
    let connections = sessions.iter().flat_map(|it| &it.connections);
    let servers = BTreeSet::from_iter(connections.map(|it| &it.server));
    let primaries = routing
        .replica_sets
        .iter()
        .filter_map(|it| it.primary.as_ref());
    let used = primaries.filter(|(_, at)| servers.contains(&format!("{}:{}", at.host, at.port)));
    used.map(|(alias, _)| alias.to_string()).collect()
}

/// Asks the agents with these names, or else all.
async fn look(routers: &Routers, asked: Option<&BTreeSet<String>>) -> LockSample {
    let wanted = What::Inspect(Inspect {
        waiting_ms: WAITING_MS,
        ..Inspect::default()
    });
    let mut look = LockSample::default();
    for told in routers
        .ask_within(
            wanted,
            |name| asked.is_none_or(|it| it.contains(name)),
            ANSWER_TIME_MAX,
        )
        .await
        .answers
    {
        let inspection = told.answer.and_then(|it| it.inspection).unwrap_or_default();
        look.waits.extend(inspection.lock_waits);
        look.sessions
            .extend(inspection.sessions.into_iter().map(|it| BusySession {
                router: told.router.clone(),
                link: told.link,
                ..it
            }));
    }
    look
}

async fn end(routers: &Routers, victim: &BusySession) {
    tracing::info!(router = %victim.router, session = victim.id, user = %victim.user,
        "ending a deadlock across replica sets: its youngest transaction gets error 1213");
    let order = What::DeadlockVictim(DeadlockVictim {
        session: victim.id,
        link: victim.link,
        time_ms: victim.time_ms,
    });
    routers.ask_within(order, |_| true, ANSWER_TIME_MAX).await;
}

#[cfg(test)]
mod tests {
    use vt_proto::{
        routing::ReplicaSetRoute,
        topology::Endpoint,
        wire::{self, ServerConnection},
    };

    use super::*;

    #[test]
    fn only_the_primaries_that_waiting_sessions_use_are_asked_for_their_locks() {
        let route = |port: u16| {
            let empty = wire::ReplicaSetRoute {
                name: format!("rs-{port}"),
                state: wire::ServingState::Serving.into(),
                ..Default::default()
            };
            let at = Endpoint {
                host: "db".to_owned(),
                port,
            };
            let primary = Some((format!("zone1-{port}").parse().unwrap(), at));
            Arc::new(ReplicaSetRoute {
                primary,
                ..empty.try_into().unwrap()
            })
        };
        let routing = RoutingSnapshot {
            replica_sets: [1, 2, 3].map(route).into(),
            ..Default::default()
        };
        let connection = |server: &str| ServerConnection {
            server: server.to_owned(),
            ..Default::default()
        };
        let session = BusySession {
            connections: ["db:1", "db:3"].map(connection).into(),
            ..Default::default()
        };
        assert_eq!(tablets_of(&[session], &routing), ["zone1-1", "zone1-3"]);
    }
}
