//! The gates that a router's sessions are closing. Others that need the same one open their snapshots behind it too, so
//! that commits are stopped once for all of them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use vt_proto::ids::ReplicaSetName;

/// How long a gate stays closed for those who share it.
const GUESTS_TIME_MAX: Duration = Duration::from_millis(500);

/// Some rows of the gates of some replica sets.
#[derive(Debug, Clone)]
pub struct Extent {
    pub sets: Vec<ReplicaSetName>,
    pub rows: Vec<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Closing,
    Closed,
    /// It was closed until all guests had left.
    Held,
    Failed,
}

#[derive(Debug)]
struct Closing {
    extent: Extent,
    phase: watch::Sender<Phase>,
    /// Each guest has a receiver until its snapshots are open.
    seats: watch::Sender<()>,
}

#[derive(Debug, Default)]
pub struct Closings(Mutex<Vec<Closing>>);

pub struct Host<'a> {
    all: &'a Closings,
    phase: watch::Sender<Phase>,
    seats: watch::Sender<()>,
}

pub struct Guest {
    phase: watch::Receiver<Phase>,
    seat: watch::Receiver<()>,
}

impl Closings {
    fn lock(&self) -> MutexGuard<'_, Vec<Closing>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until another session has closed these gates. `None` if none does.
    pub async fn join(&self, wanted: &Extent) -> Option<Guest> {
        let covers = |it: &&Closing| {
            let Extent { sets, rows } = &it.extent;
            wanted.sets.iter().all(|it| sets.contains(it))
                && (rows == &[1] || wanted.rows.iter().all(|it| rows.contains(it)))
        };
        let mut guest = self.lock().iter().find(covers).map(|it| Guest {
            phase: it.phase.subscribe(),
            seat: it.seats.subscribe(),
        })?;
        let phase = *guest
            .phase
            .wait_for(|it| *it != Phase::Closing)
            .await
            .ok()?;
        (phase == Phase::Closed).then_some(guest)
    }

    pub fn host(&self, extent: Extent) -> Host<'_> {
        let (phase, seats) = (watch::Sender::new(Phase::Closing), watch::Sender::new(()));
        self.lock().push(Closing {
            extent,
            phase: phase.clone(),
            seats: seats.clone(),
        });
        Host {
            all: self,
            phase,
            seats,
        }
    }
}

impl Host<'_> {
    pub fn admit(&self) {
        self.phase.send_replace(Phase::Closed);
    }

    /// Takes no more guests, and returns whether all have left in time.
    pub async fn see_off(&self) -> bool {
        self.withdraw();
        timeout(GUESTS_TIME_MAX, self.seats.closed()).await.is_ok()
    }

    pub fn confirm(&self) {
        self.phase.send_replace(Phase::Held);
    }

    fn withdraw(&self) {
        self.all
            .lock()
            .retain(|it| !it.phase.same_channel(&self.phase));
    }
}

impl Drop for Host<'_> {
    fn drop(&mut self) {
        self.withdraw();
        if *self.phase.borrow() != Phase::Held {
            self.phase.send_replace(Phase::Failed);
        }
    }
}

impl Guest {
    /// Returns whether the gate was closed throughout.
    pub async fn leave(self) -> bool {
        let Self { mut phase, seat } = self;
        drop(seat);
        let last = phase.wait_for(|it| *it != Phase::Closed).await;
        last.is_ok_and(|it| *it == Phase::Held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(sets: &str, rows: &[u32]) -> Extent {
        Extent {
            sets: sets.split(' ').map(|it| it.parse().unwrap()).collect(),
            rows: rows.to_vec(),
        }
    }

    #[tokio::test]
    async fn a_gate_is_shared_with_those_whom_it_covers_and_waits_for_them() {
        let all = Closings::default();
        let host = all.host(extent("a b c", &[2, 5]));
        host.admit();
        for other in [
            extent("a d", &[2]),
            extent("a b", &[3]),
            extent("a b", &[1]),
        ] {
            assert!(all.join(&other).await.is_none(), "{other:?}");
        }
        let guest = all.join(&extent("a c", &[5])).await.unwrap();
        let opened = async {
            assert!(host.see_off().await);
            assert!(all.join(&extent("a c", &[5])).await.is_none());
            host.confirm();
        };
        assert!(tokio::join!(opened, guest.leave()).1);
    }

    #[tokio::test]
    async fn guests_hear_that_the_gate_was_lost() {
        let (all, wanted) = (Closings::default(), extent("a b", &[7]));
        let host = all.host(extent("a b", &[1]));
        let (guest, ()) = tokio::join!(all.join(&wanted), async { host.admit() });
        drop(host);
        assert!(!guest.unwrap().leave().await);
    }
}
