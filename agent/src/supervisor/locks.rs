//! Monitors lock waits, and kills the clients that block the replication applier; `vt_agent_core::locks` decides which.
//!
//! It runs alongside the supervisor's loop on its own connection, because the loop's statements may wait for that
//! applier.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;
use vt_agent_core::{
    Observed,
    locks::{Applier, Kill, LockWatch},
};
use vt_proto::{desired::Goal, report::LockQueue};

use super::elapsed_ms;
use crate::{
    config::Secret,
    mysqld::{
        admin_conn::{AdminConn, AdminError},
        contended,
    },
};

const PERIOD: Duration = Duration::from_millis(500);
/// The polling interval while writers wait for the applier, and after a KILL.
const PERIOD_URGENT: Duration = Duration::from_millis(50);

/// The handle of the task that monitors locks. Dropping it aborts the task.
pub(super) struct Locks {
    /// The state of the replication applier, or `None` while mysqld is not running.
    applier: watch::Sender<Option<Applier>>,
    queue: watch::Receiver<Option<LockQueue>>,
    _task: AbortOnDropHandle<()>,
}

struct Watcher {
    socket: PathBuf,
    password: Secret,
    limit_ms: u64,
    conn: Option<AdminConn>,
    waits: LockWatch,
    queue: watch::Sender<Option<LockQueue>>,
    started: Instant,
}

impl Locks {
    /// `limit` is how long the applier may wait for a client outside a failover.
    pub(super) fn start(socket: PathBuf, password: Secret, limit: Duration) -> Self {
        let (applier, orders) = watch::channel(None);
        let (found, queue) = watch::channel(None);
        let watcher = Watcher {
            socket,
            password,
            limit_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            conn: None,
            waits: LockWatch::default(),
            queue: found,
            started: Instant::now(),
        };
        let _task = AbortOnDropHandle::new(tokio::spawn(watcher.run(orders)));
        Self {
            applier,
            queue,
            _task,
        }
    }

    /// The lock queue with the longest wait, as of the last check.
    pub(super) fn queue(&self) -> Option<LockQueue> {
        self.queue.borrow().clone()
    }

    /// Passes the applier's state to the task. If mysqld runs but does not answer, the previous state stays.
    pub(super) fn note(&self, observed: &Observed, goal: Option<&Goal>) {
        match &observed.server {
            Some(server) => self.order(Some(Applier::of(server, goal))),
            None if observed.is_down() => self.order(None),
            None => {}
        }
    }

    fn order(&self, applier: Option<Applier>) {
        self.applier
            .send_if_modified(|known| std::mem::replace(known, applier) != applier);
    }
}

impl Watcher {
    async fn run(mut self, mut orders: watch::Receiver<Option<Applier>>) {
        loop {
            let order = *orders.borrow_and_update();
            let pause = match order {
                Some(applier) => self.look(applier).await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "mysqld's locks cannot be read");
                    self.queue.send_replace(None);
                    PERIOD
                }),
                None => {
                    self.conn = None;
                    self.queue.send_replace(None);
                    self.waits = LockWatch::default();
                    PERIOD
                }
            };
            tokio::select! {
                () = sleep(pause) => {}
                changed = orders.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Checks the locks once, and returns the pause before the next check. After an error, the next check reconnects.
    async fn look(&mut self, applier: Applier) -> Result<Duration, AdminError> {
        let mut conn = match self.conn.take() {
            Some(conn) => conn,
            None => AdminConn::connect(&self.socket, self.password.expose()).await?,
        };
        let mut locks = contended::metadata_locks(&mut conn).await?;
        if applier != Applier::Absent {
            locks.extend(contended::applier_row_locks(&mut conn).await?);
        }
        let (limit_ms, now_ms) = (applier.limit_ms(self.limit_ms), elapsed_ms(self.started));
        let kills = self.waits.look(&locks, limit_ms, now_ms);
        self.queue.send_replace(self.waits.queue(&locks, now_ms));
        for kill in &kills {
            end(&mut conn, kill, limit_ms).await?;
        }
        self.conn = Some(conn);
        Ok(if applier == Applier::Awaited || !kills.is_empty() {
            PERIOD_URGENT
        } else {
            PERIOD
        })
    }
}

async fn end(conn: &mut AdminConn, kill: &Kill, limit_ms: u64) -> Result<(), AdminError> {
    let what = if kill.is_statement_only {
        "QUERY"
    } else {
        "CONNECTION"
    };
    let statement = format!("KILL {what} {}", kill.session.id);
    tracing::warn!(%statement, user = %kill.session.user, lock = %kill.object, limit_ms,
        "ending a client whose lock blocks replication; see applier_wait_max_s");
    match conn.execute(&statement).await {
        Err(error) if error.ends_connection() => Err(error),
        // The connection may have closed in the meantime.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
