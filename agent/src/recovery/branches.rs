//! Commits or rolls back the XA branches left prepared on this primary, as each commit's decision row says.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio_util::task::AbortOnDropHandle;
use vt_agent_core::atomic_commit::Watch;
use vt_proto::{
    atomic_commit::{DECISION_SECONDS_MAX, DECISIONS, FORMAT, SCHEMA, Xid},
    ids::ReplicaSetName,
};
use vt_workflow::SECONDS_IN_STATE;

use super::{Recovery, peers::Peer};
use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
    prepared,
};

/// The interval between searches for atomic commits that a hanging router has left undecided, and between warnings.
const SLOW_PERIOD: Duration = Duration::from_secs(5);
const BATCH_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Branches {
    watch: Watch,
    /// One task for each replica set that holds commit decisions, so that one that is down delays no other.
    asking: BTreeMap<ReplicaSetName, AbortOnDropHandle<()>>,
    slow_look: Duration,
}

impl Branches {
    pub(super) async fn look(
        &mut self,
        recovery: &Arc<Recovery>,
        conn: &mut AdminConn,
        now: Duration,
    ) -> Result<(), AdminError> {
        let ours = prepared::recover(conn)
            .await?
            .iter()
            .filter_map(Xid::of)
            .collect();
        let mut overdue: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for xid in self.watch.overdue(ours, now.as_millis() as u64) {
            overdue.entry(xid.decider.clone()).or_default().push(xid);
        }
        let is_slow_look = now >= self.slow_look;
        self.asking.retain(|_, task| !task.is_finished());
        for (decider, xids) in overdue {
            let recovery = Arc::clone(recovery);
            self.asking.entry(decider.clone()).or_insert_with(|| {
                AbortOnDropHandle::new(tokio::spawn(async move {
                    if let Err(error) = end_all(&recovery, &decider, &xids).await && is_slow_look {
                        tracing::warn!(%decider, branches = xids.len(), %error,
                            "branches of atomic commits stay prepared and keep their locks; see: vtctl xa list");
                    }
                }))
            });
        }
        if is_slow_look {
            self.slow_look = now + SLOW_PERIOD;
            end_hanging_deciders(conn).await?;
        }
        Ok(())
    }
}

async fn end_all(
    recovery: &Recovery,
    decider: &ReplicaSetName,
    xids: &[Xid],
) -> anyhow::Result<()> {
    let mut outcome = Ok(());
    for batch in xids.chunks(BATCH_MAX) {
        // One undecided commit fails the whole batch, so on failure each XA branch is retried alone.
        if end(recovery, decider, batch).await.is_ok() {
            continue;
        }
        for one in batch.chunks(1) {
            let mut peer = Peer::open(recovery, decider).await?;
            outcome = outcome.and(end_with(recovery, &mut peer, one).await);
        }
    }
    outcome
}

async fn end(recovery: &Recovery, decider: &ReplicaSetName, xids: &[Xid]) -> anyhow::Result<()> {
    end_with(recovery, &mut Peer::open(recovery, decider).await?, xids).await
}

async fn end_with(recovery: &Recovery, peer: &mut Peer, xids: &[Xid]) -> anyhow::Result<()> {
    let committed = peer
        .committed(&Vec::from_iter(xids.iter().map(|it| it.id)))
        .await?;
    for xid in xids {
        let commit = committed.contains(&xid.id);
        let ended = prepared::end(
            &recovery.socket,
            &recovery.credentials,
            &xid.to_string(),
            commit,
        )
        .await;
        match ended {
            Ok(()) => {
                tracing::info!(%xid, commit, "ended a branch of an atomic commit that its router had left")
            }
            // The router was only slow, and has committed or rolled back the XA branch itself.
            Err(prepared::EndError::Unknown) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Kills idle connections with an uncommitted decision row of an atomic commit, which rolls it back. Otherwise a hung
/// router would keep its XA branches prepared for hours. Applications' own XA transactions are spared.
async fn end_hanging_deciders(conn: &mut AdminConn) -> Result<(), AdminError> {
    let query = format!(
        "SELECT DISTINCT processlist_id FROM performance_schema.metadata_locks JOIN performance_schema.threads ON thread_id = owner_thread_id \
         WHERE object_schema = '{SCHEMA}' AND object_name = '{DECISIONS}' AND processlist_command = 'Sleep' \
         AND {SECONDS_IN_STATE} >= {DECISION_SECONDS_MAX} AND {IS_CLIENT} AND thread_id NOT IN (SELECT thread_id \
         FROM performance_schema.events_transactions_current WHERE xa_state IS NOT NULL AND xid_format_id <> {FORMAT})"
    );
    for id in conn.rows::<u64>(&query).await? {
        tracing::warn!(
            connection = id,
            "rolling back an atomic commit whose router has been silent for {DECISION_SECONDS_MAX} s"
        );
        match conn.execute(&format!("KILL {id}")).await {
            Err(error) if error.ends_connection() => return Err(error),
            // The connection may have closed in the meantime.
            _ => {}
        }
    }
    Ok(())
}
