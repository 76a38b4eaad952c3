//! Deletes the rows that record atomic commits (decisions, and receipts of XA branches) once they are not needed.

use std::{collections::BTreeMap, time::Duration};

use vt_agent_core::atomic_commit::{Receipts, obsolete};
use vt_proto::atomic_commit::{CommitId, DECISIONS, SCHEMA, participants};

use super::{Recovery, peers::Peer};

/// The batch size, small enough that one DELETE does not delay a switchover.
const PAGE_ROWS: usize = 1_000;
const DELETE_LIMIT: Duration = Duration::from_secs(10);

pub(super) async fn delete_obsolete(
    recovery: &Recovery,
    receipts: &mut Receipts,
) -> anyhow::Result<()> {
    let mut conn = recovery.connect().await?;
    conn.execute("SET innodb_lock_wait_timeout = 1, transaction_isolation = 'READ-COMMITTED'")
        .await?;
    // `None` marks a primary that did not answer, and is not asked again in this pass.
    let mut peers = BTreeMap::new();
    receipts.begin_pass();
    let mut after = CommitId(0);
    while recovery.is_on_duty() {
        let page = format!(
            "SELECT id, participants FROM {SCHEMA}.{DECISIONS} WHERE id > '{after}' ORDER BY id LIMIT {PAGE_ROWS}"
        );
        let page: Vec<(Vec<u8>, Vec<u8>)> = conn.rows(&page).await?;
        let read =
            |(id, sets): &(Vec<u8>, Vec<u8>)| Some((CommitId::parse(id)?, participants(sets)));
        let mut rows = Vec::from_iter(page.iter().filter_map(read));
        let last = rows.last().map(|it| it.0);
        rows.retain(|(id, sets)| !sets.is_empty() || receipts.may_delete(*id));
        let mut prepared = BTreeMap::new();
        for set in rows.iter().flat_map(|it| &it.1) {
            if !peers.contains_key(set) {
                peers.insert(set.clone(), Peer::open(recovery, set).await.ok());
            }
            if !prepared.contains_key(set)
                && let Some(Some(peer)) = peers.get_mut(set)
            {
                match peer.prepared().await {
                    Ok(found) => drop(prepared.insert(set.clone(), found)),
                    Err(_) => drop(peers.insert(set.clone(), None)),
                }
            }
        }
        let ids = Vec::from_iter(
            obsolete(&rows, &prepared)
                .iter()
                .map(|id| format!("'{id}'")),
        );
        if !ids.is_empty() {
            let delete = format!(
                "DELETE FROM {SCHEMA}.{DECISIONS} WHERE id IN ({})",
                ids.join(", ")
            );
            conn.execute_within(&delete, DELETE_LIMIT).await?;
        }
        match last {
            Some(last) if page.len() == PAGE_ROWS => after = last,
            _ => break,
        }
    }
    Ok(())
}
