//! Analyses lock waits in mysqld, and picks the client connections to kill because they block the applier. It runs no
//! queries.
//!
//! MySQL lets the applier wait a year for a metadata lock, and a failover waits for the applier.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    desired::{Candidacy, Goal},
    report::{LockHolder, LockQueue},
};

use crate::observed::Server;

/// The default of `applier_wait_max_s`.
pub const APPLIER_WAIT_MS_DEFAULT: u64 = 5_000;
/// The placeholder used as both `object` and `mode` of every row lock.
pub const ROW: &str = "a row";
/// InnoDB's row lock wait times out after 50 s and the applier retries, so a longer limit would never be reached.
const ROW_WAIT_MS_MAX: u64 = 40_000;
/// How many links of a chain of lock waits are followed. The limit ends the search if the chain is a cycle.
const CHAIN_MAX: usize = 8;

/// A client or system connection in mysqld.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The connection id, as in the process list.
    pub id: u64,
    pub user: String,
    pub is_applier: bool,
    /// Whether it belongs to an application, and not to an agent, a backup or the host's root user.
    pub is_client: bool,
    /// How long the session has been idle. `None` while a statement runs.
    pub idle_ms: Option<u64>,
}

/// A lock that a session has or waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The locked object, such as `table shop.orders`.
    pub object: String,
    /// The lock type, as named in `performance_schema.metadata_locks`.
    pub mode: String,
    pub is_granted: bool,
    /// An id that distinguishes successive lock waits of the same session.
    pub event: u64,
    pub session: Session,
}

/// How urgent it is that a server's applier makes progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applier {
    /// The server is not a replica.
    Absent,
    /// Normal replication: the applier may wait for a client's lock up to the configured limit.
    Running,
    /// Application writes are waiting until the applier has applied the relay log.
    Awaited,
}

impl Applier {
    pub fn of(server: &Server, goal: Option<&Goal>) -> Self {
        let is_changing_primary = match goal {
            Some(Goal::Revoke | Goal::Fence | Goal::Reveal { .. } | Goal::Primary { .. }) => true,
            Some(Goal::Replica { candidacy, .. }) => *candidacy == Candidacy::Awaited,
            Some(Goal::Standby | Goal::Demote { .. }) | None => false,
        };
        if server.channel.is_none() {
            Self::Absent
        } else if is_changing_primary && !server.executed.contains(&server.received) {
            Self::Awaited
        } else {
            Self::Running
        }
    }

    /// How long the applier may wait for a client's lock, given the configured limit.
    pub fn limit_ms(self, configured_ms: u64) -> u64 {
        match self {
            Self::Awaited => 0,
            Self::Absent | Self::Running => configured_ms,
        }
    }
}

/// A session to kill because it blocks the applier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kill {
    pub session: Session,
    /// The locked object that the applier waits for.
    pub object: String,
    /// Use KILL QUERY, not KILL. Tried first, as a killed connection's last bytes can reach a client logging in.
    pub is_statement_only: bool,
}

/// The state kept between two polls of the locks.
#[derive(Clone, Debug, Default)]
pub struct LockWatch {
    /// When each lock wait was first seen. The process list is no help: it shows an applier's transaction age.
    since_ms: BTreeMap<(u64, u64, String), u64>,
    /// The sessions that got a KILL at the last poll.
    killed: BTreeSet<u64>,
}

fn key(wait: &Lock) -> (u64, u64, String) {
    (wait.session.id, wait.event, wait.object.clone())
}

impl LockWatch {
    /// Records the waits among `locks`, and returns the clients that have blocked the applier for `limit_ms`.
    pub fn look(&mut self, locks: &[Lock], limit_ms: u64, now_ms: u64) -> Vec<Kill> {
        let before = std::mem::take(&mut self.since_ms);
        let waits = locks.iter().filter(|lock| !lock.is_granted);
        for wait in waits.clone().map(key) {
            let since_ms = before.get(&wait).copied().unwrap_or(now_ms);
            self.since_ms.insert(wait, since_ms);
        }
        let mut kills = BTreeMap::new();
        for wait in waits.filter(|wait| wait.session.is_applier) {
            let limit_ms = if wait.object == ROW {
                limit_ms.min(ROW_WAIT_MS_MAX)
            } else {
                limit_ms
            };
            if self.waited_ms(wait, now_ms) < limit_ms {
                continue;
            }
            for session in blockers(locks, wait).filter(|session| session.is_client) {
                let is_running = session.idle_ms.is_none();
                let kill = Kill {
                    session: session.clone(),
                    object: wait.object.clone(),
                    is_statement_only: is_running && !self.killed.contains(&session.id),
                };
                kills.insert(session.id, kill);
            }
        }
        self.killed = kills.keys().copied().collect();
        kills.into_values().collect()
    }

    /// The lock queue with the longest wait, given the last poll's `locks`. Waits first seen in that poll are ignored.
    pub fn queue(&self, locks: &[Lock], now_ms: u64) -> Option<LockQueue> {
        let waits = locks.iter().filter(|lock| !lock.is_granted);
        let oldest = waits
            .clone()
            .max_by_key(|wait| self.waited_ms(wait, now_ms))?;
        let waited_ms = self.waited_ms(oldest, now_ms);
        if waited_ms == 0 {
            return None;
        }
        let mut queued = waits.filter(|wait| wait.object == oldest.object);
        let statements = queued.clone().filter(|wait| !wait.session.is_applier);
        Some(LockQueue {
            object: oldest.object.clone(),
            waited_ms,
            statements: u32::try_from(statements.count()).unwrap_or(u32::MAX),
            stops_applier: queued.any(|wait| wait.session.is_applier),
            holder: head(locks, &oldest.object).map(|session| LockHolder {
                connection: session.id,
                user: session.user.clone(),
                is_client: session.is_client,
                idle_ms: session.idle_ms,
            }),
        })
    }

    fn waited_ms(&self, wait: &Lock, now_ms: u64) -> u64 {
        let since_ms = self.since_ms.get(&key(wait));
        since_ms.map_or(0, |since_ms| now_ms.saturating_sub(*since_ms))
    }
}

/// The session to kill to unblock `object`: a blocker that is not itself waiting, preferring the longest idle.
fn head<'a>(locks: &'a [Lock], mut object: &'a str) -> Option<&'a Session> {
    let waits = locks.iter().filter(|lock| !lock.is_granted);
    let wanted: BTreeMap<u64, &str> = waits
        .clone()
        .map(|wait| (wait.session.id, wait.object.as_str()))
        .collect();
    let mut found = None;
    for _ in 0..CHAIN_MAX {
        let queued = waits.clone().filter(|wait| wait.object == object);
        let holder = queued
            .flat_map(|wait| blockers(locks, wait))
            .max_by_key(|session| (!wanted.contains_key(&session.id), session.idle_ms))?;
        found = Some(holder);
        match wanted.get(&holder.id) {
            Some(next) => object = next,
            None => break,
        }
    }
    found
}

/// The other sessions that hold a lock which conflicts with the lock request `wait`.
fn blockers<'a>(locks: &'a [Lock], wait: &'a Lock) -> impl Iterator<Item = &'a Session> {
    let blocking = locks.iter().filter(move |held| {
        held.is_granted
            && held.session.id != wait.session.id
            && held.object == wait.object
            && conflicts(&held.mode, &wait.mode)
    });
    blocking.map(|held| &held.session)
}

/// Whether two sessions cannot hold these modes together. The relation is symmetric, so each pair is listed once.
#[must_use]
pub fn conflicts(one: &str, other: &str) -> bool {
    let excludes = |strong: &str, weak: &str| match strong {
        "EXCLUSIVE" | ROW => true,
        "SHARED_NO_READ_WRITE" => !matches!(weak, "SHARED" | "SHARED_HIGH_PRIO"),
        "SHARED_NO_WRITE" => {
            weak.starts_with("SHARED_WRITE")
                || matches!(weak, "SHARED_UPGRADABLE" | "SHARED_NO_WRITE")
        }
        "SHARED_READ_ONLY" => weak.starts_with("SHARED_WRITE"),
        "SHARED_UPGRADABLE" => weak == "SHARED_UPGRADABLE",
        "INTENTION_EXCLUSIVE" => weak == "SHARED",
        _ => false,
    };
    excludes(one, other) || excludes(other, one)
}

#[cfg(test)]
mod tests;
