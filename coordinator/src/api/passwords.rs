//! The passwords of followed servers. They are in no record, so that no log, snapshot or backup has them: the leader that was given one keeps
//! it in memory and adds it to the desired states of the set's agents, who remember it for the time after this leader.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use vt_proto::{follow::Follow, ids::ReplicaSetName};

/// The last accepted request of each replica set that follows a server.
#[derive(Default)]
pub struct Passwords(Mutex<BTreeMap<ReplicaSetName, Follow>>);

impl Passwords {
    /// Keeps the password of a request.
    pub fn keep(&self, asked: &Follow) {
        self.lock().insert(asked.set.clone(), asked.clone());
    }

    /// The set follows no more.
    pub fn forget(&self, set: &ReplicaSetName) {
        self.lock().remove(set);
    }

    /// Adds the password to what an agent is told, if it is known here.
    pub fn complete(&self, follow: &mut Follow) {
        if let Some(asked) = self.lock().get(&follow.set) {
            follow.take_password_of(asked);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ReplicaSetName, Follow>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
