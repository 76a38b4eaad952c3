//! Keeps one bad statement from taking a server down: by the operators' `rules`, and without any, by limiting how many
//! slow statements run on a server that does not keep up.
//!
//! A session's statement or transaction is a `work`, and belongs to a class. Each thread samples which work has which
//! of its connections (`usage`). All threads share one `server` for each mysqld, where `speed` says which classes are
//! slow, `pressure` how many of them may run, and a `gate` has the others wait.

pub mod gate;
mod pressure;
pub mod rules;
pub mod server;
mod speed;
pub mod usage;
pub mod work;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use vt_proto::topology::Endpoint;

use self::rules::RuleStates;
use self::server::Server;
use crate::observe::digests::DigestId;

/// The interval between two samples of a thread's connections.
pub const SAMPLE_PERIOD: Duration = Duration::from_millis(100);

/// The statements with one digest, or the transactions that begin with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Class {
    pub digest: DigestId,
    pub is_transaction: bool,
}

/// What the threads of a router share.
#[derive(Debug)]
pub struct Overload {
    pub rules: RuleStates,
    /// The most connections to one server, over all threads.
    pool_size: usize,
    servers: Mutex<BTreeMap<Endpoint, Arc<Server>>>,
}

impl Overload {
    #[must_use]
    pub fn new(pool_size: usize) -> Self {
        Self {
            rules: RuleStates::default(),
            pool_size,
            servers: Mutex::default(),
        }
    }

    pub fn server(&self, endpoint: &Endpoint) -> Arc<Server> {
        let new = || Arc::new(Server::new(endpoint.clone(), self.pool_size));
        Arc::clone(
            lock(&self.servers)
                .entry(endpoint.clone())
                .or_insert_with(new),
        )
    }

    pub fn servers(&self) -> Vec<Arc<Server>> {
        lock(&self.servers).values().cloned().collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
