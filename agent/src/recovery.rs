//! A primary's part in atomic commits across replica sets: it creates their tables, ends the branches that a router
//! has left prepared, and deletes the decisions that nobody needs any more.
//!
//! It asks the primaries of other replica sets and never a coordinator. `vt_agent_core::atomic_commit` decides.

mod branches;
mod ddl_watch;
mod decisions;
mod key_history;
mod peers;
mod tables;

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use vt_agent_core::atomic_commit::{CLEANING_MS, Receipts};
use vt_proto::commit_marks;
use vt_router::topology::Topology;

use crate::{
    config::Credentials,
    mysqld::admin_conn::{AdminConn, AdminError},
    uplink::report::Outgoing,
};

const PERIOD: Duration = Duration::from_millis(500);
/// The polling interval until the tables and privileges for atomic commits exist.
const PERIOD_AT_FIRST: Duration = Duration::from_millis(100);
const CLEANING_PERIOD: Duration = Duration::from_millis(CLEANING_MS);

pub struct Recovery {
    pub socket: PathBuf,
    pub credentials: Credentials,
    /// The TLS settings for connections to the primaries of other replica sets.
    pub tls: vt_client::ClientTls,
    pub topology: Topology,
    pub reports: watch::Receiver<Option<Arc<Outgoing>>>,
    /// Whether this server has the tables and privileges for atomic commits. It is sent in the reports.
    pub is_ready: watch::Sender<bool>,
}

impl Recovery {
    pub async fn run(self, cancel: CancellationToken) {
        let recovery = Arc::new(self);
        let work = async {
            tokio::join!(
                recovery.watch_branches(),
                recovery.clean_decisions(),
                key_history::keep(&recovery),
                ddl_watch::keep(&recovery)
            )
        };
        cancel.run_until_cancelled(work).await;
    }

    /// Whether this is a writable primary. Even a MySQL too old for atomic commits needs their tables, which also
    /// record the owners of applications' XA transactions.
    fn is_on_duty(&self) -> bool {
        let reports = self.reports.borrow();
        reports.as_ref().is_some_and(|it| {
            let report = &it.report;
            report.serving.is_some() && report.super_read_only == Some(false)
        })
    }

    /// Whether this replica set has shards. Without any, it may be a clone made to move shards, and the outcome of its
    /// prepared XA branches is then decided on the replica set that it was cloned from.
    fn has_shards(&self) -> bool {
        let (snapshot, reports) = (self.topology.load(), self.reports.borrow());
        let mut shards = snapshot.keyspaces.iter().flat_map(|it| &it.shards);
        reports
            .as_ref()
            .is_some_and(|own| shards.any(|it| it.replica_set == own.report.tablet.replica_set))
    }

    async fn connect(&self) -> Result<AdminConn, AdminError> {
        AdminConn::connect(&self.socket, self.credentials.admin.expose()).await
    }

    async fn watch_branches(self: &Arc<Self>) {
        let (mut conn, mut branches) = (None, branches::Branches::default());
        let started = Instant::now();
        loop {
            let is_first = !*self.is_ready.borrow();
            sleep(if is_first { PERIOD_AT_FIRST } else { PERIOD }).await;
            if !self.is_on_duty() {
                conn = None;
                continue;
            }
            let looked = async {
                // Check the tables again on a new connection, which may see different data, for example after a
                // restore.
                let (mut open, is_new) = match conn.take() {
                    Some(open) => (open, false),
                    None => (self.connect().await?, true),
                };
                if (is_new || is_first) && tables::make_ready(&mut open).await? {
                    self.is_ready.send_replace(true);
                }
                if self.has_shards() {
                    branches.look(self, &mut open, started.elapsed()).await?;
                }
                Ok::<_, AdminError>(open)
            };
            match looked.await {
                Ok(open) => conn = Some(open),
                Err(error) => {
                    tracing::debug!(%error, "cannot look for prepared branches of atomic commits")
                }
            }
        }
    }

    /// Keeps the table of commit marks short, because every check of snapshots reads it.
    async fn fold_marks(&self) -> Result<(), AdminError> {
        let mut conn = self.connect().await?;
        // Locks on gaps would hold up commits.
        conn.execute("SET transaction_isolation = 'READ-COMMITTED'")
            .await?;
        while self.is_on_duty()
            && let old = conn.rows(&commit_marks::old_notes()).await?
            && !old.is_empty()
        {
            conn.execute_within(&commit_marks::delete(&old), CLEANING_PERIOD)
                .await?;
        }
        let rows = conn.rows(&commit_marks::left_rows()).await?;
        if rows.is_empty() {
            return Ok(());
        }
        conn.transaction(&commit_marks::fold(&rows), CLEANING_PERIOD)
            .await
    }

    async fn clean_decisions(&self) {
        let mut receipts = Receipts::default();
        loop {
            sleep(CLEANING_PERIOD).await;
            if self.is_on_duty()
                && let Err(error) = decisions::delete_obsolete(self, &mut receipts).await
            {
                tracing::debug!(%error, "cannot delete the decisions of finished atomic commits");
            }
            if self.is_on_duty()
                && let Err(error) = self.fold_marks().await
            {
                tracing::debug!(%error, "cannot fold the commit marks of closed connections");
            }
        }
    }
}
