//! Polls each member for its local view, without consensus: which member is the leader, and how far each has
//! progressed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use vt_proto::wire;

use super::{diary::Diary, register::Register};

/// The interval at which each member is polled.
const INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a poll. A member that does not answer within it is dead, paused or cut off.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The most recently observed leader and term.
#[derive(Debug, Default)]
pub struct Observed {
    leader: AtomicUsize,
    term: AtomicU64,
}

impl Observed {
    /// The member that last said that it leads.
    pub fn leader(&self) -> usize {
        self.leader.load(Ordering::Relaxed)
    }
}

/// A member's local view of itself and its group.
pub async fn look(register: &Register, member: usize) -> Option<wire::ClusterView> {
    let request = wire::GetClusterRequest { stale: true };
    let mut admin = register.admin(member);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, admin.get_cluster(request)).await;
    Some(answer.ok()?.ok()?.into_inner())
}

/// Polls one member forever, and logs changes of leader.
pub async fn observe(
    register: Register,
    member: usize,
    observed: Arc<Observed>,
    diary: Arc<Diary>,
) {
    loop {
        if let Some(view) = look(&register, member).await {
            let leads = view.leader_id == member as u64 + 1;
            if leads && observed.term.fetch_max(view.term, Ordering::Relaxed) < view.term {
                observed.leader.store(member, Ordering::Relaxed);
                diary.note(&format!(
                    "member {} leads in term {}",
                    member + 1,
                    view.term
                ));
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
