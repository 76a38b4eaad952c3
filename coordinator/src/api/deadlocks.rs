//! Ends deadlocks that no single server sees. The leader searches only while a router asks for it, and acts only on a
//! cycle that it has seen twice, because the agents do not answer at the same moment.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Semaphore, time::sleep};
use vt_proto::wire::{BusySession, DeadlockVictim, Inspect, agent_request::What};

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

/// Starts deadlock searches. All copies of this handle together run only one at a time.
#[derive(Clone)]
pub struct DeadlockSearch(Arc<Semaphore>);

impl Default for DeadlockSearch {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl DeadlockSearch {
    /// Starts a search unless one is running; the router will ask again.
    pub fn start(&self, routers: &Arc<Routers>) {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else {
            return;
        };
        let routers = Arc::clone(routers);
        tokio::spawn(async move {
            let first = look(&routers).await;
            sleep(PAUSE).await;
            if !victims(&first, &first).is_empty() {
                for victim in victims(&first, &look(&routers).await) {
                    end(&routers, victim).await;
                }
                sleep(PAUSE).await;
            }
            drop(permit);
        });
    }
}

async fn look(routers: &Routers) -> LockSample {
    let wanted = What::Inspect(Inspect {
        waiting_ms: WAITING_MS,
        ..Inspect::default()
    });
    let mut look = LockSample::default();
    for told in routers
        .ask_within(wanted, |_| true, ANSWER_TIME_MAX)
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
