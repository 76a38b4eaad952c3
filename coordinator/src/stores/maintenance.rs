//! The leader's maintenance tasks in a store. `scheduler` schedules them.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{Instant, timeout_at};
use vt_coordinator_core::{
    Core,
    backup::{COLLECT_MS_MAX, Finding},
};
use vt_proto::{
    backups::{BackupState, CopyFacts, DAY_MS, MINUTE_MS},
    ids::{ReplicaSetName, StoreName},
    wire::TendStoreResponse,
};
use vt_store::{Catalog, Collect, Manifest, Progress, Store};

use super::{Ledger, Stores, config, topology_file};
use crate::node::{self, NodeStatus};

/// How many topology backups a store keeps.
const TOPOLOGIES_KEPT: usize = 500;
/// An unused object is deleted this long after it was first seen unused.
const GRACE_MS: u64 = DAY_MS;

/// Garbage collection has to wait. Nothing is wrong with the store.
#[derive(Debug, thiserror::Error)]
#[error("a backup, restore or garbage collection of {0} is under way: try again after it")]
pub(super) struct Busy(pub ReplicaSetName);

impl Stores {
    /// Collects garbage, then checks the store. The check also runs if the collection has failed.
    pub(super) async fn collect_and_check(&self, set: &ReplicaSetName) -> anyhow::Result<()> {
        let mut sum = TendStoreResponse::default();
        let collected = Box::pin(self.collect(set, false, &mut sum)).await;
        // The check is skipped while a backup is being written, because its manifest would seem to be missing.
        if collected.as_ref().is_err_and(|it| it.is::<Busy>()) {
            return collected;
        }
        let checked = Box::pin(self.check_by_catalog(set, false, &mut sum)).await;
        checked.context("the regular check has failed (try `vtctl store check`)")?;
        collected.context("unused objects are not being deleted")
    }

    pub(super) async fn save_topology(&self, name: &StoreName) -> anyhow::Result<()> {
        let copy = |core: &Core, status: &NodeStatus| (core.state().clone(), status.now.unix_ms);
        let (state, now_ms) = self.node.read(true, copy).await?;
        let record = state.stores.get(name).context("the store was removed")?;
        let store = Store::open(&config(&record.value), Some(&state.cluster_id)).await?;
        store
            .put_topology(now_ms, topology_file(&state, now_ms))
            .await?;
        if let Err(error) = store.trim_topologies(TOPOLOGIES_KEPT).await {
            tracing::debug!(%error, "old backups of the topology could not be deleted; the store may be locked");
        }
        Ok(())
    }

    /// Compares the records with the store, finds the earliest restorable time, and deletes expired backups.
    pub(super) async fn scan_store(&self, set: &ReplicaSetName) -> anyhow::Result<()> {
        let ledger = self.ledger(set).await?;
        let (store, prefixes) = ledger.open().await?;
        let store = store.with_catalog(&self.catalog);
        let mut manifests = Vec::new();
        for prefix in &prefixes {
            manifests.append(&mut store.backups(prefix).await?);
        }
        let coverage = store
            .coverage(&ledger.prefix(ledger.policy.lineage))
            .await?;
        tracing::debug!(%set, requests = store.requests(), "scanned the backup store");
        let gap = manifests
            .last()
            .map_or(0, |it| coverage.gaps.subtract(&it.gtid_low).count());
        {
            let mut scans = self.scans();
            let scan = scans.entry(set.clone()).or_default();
            (scan.from_ms, scan.until_ms, scan.gap_transactions) =
                (coverage.from_ms, coverage.until_ms, gap);
        }
        for backup in ledger.backups.iter().filter(|it| it.is_usable()) {
            // A backup made in a failover may seem diverged, so that counts only once the archive extends past it.
            let is_passed = coverage.until_ms > Some(backup.time_ms() + MINUTE_MS);
            let why = if !manifests.iter().any(|it| it.id == backup.id) {
                "its manifest is missing or damaged"
            } else if is_passed && coverage.diverged_backups.contains(&backup.id) {
                "it may contain unacknowledged writes that a failover discarded"
            } else {
                continue;
            };
            self.note(
                &ledger,
                Finding::Damaged {
                    id: backup.id.clone(),
                    why: why.to_owned(),
                },
            )
            .await?;
        }
        manifests.retain(|found| ledger.backups.iter().all(|it| it.id != found.id));
        for manifest in manifests {
            self.note(&ledger, present(manifest)).await?;
        }
        for backup in ledger
            .backups
            .iter()
            .filter(|it| it.state == BackupState::Deleting)
        {
            match store
                .delete_backup(&ledger.prefix(backup.lineage), &backup.id)
                .await
            {
                // A locked object is tried again later.
                Err(error) if error.code() == "store.refused" => continue,
                outcome => outcome?,
            }
            self.note(
                &ledger,
                Finding::Deleted {
                    id: backup.id.clone(),
                },
            )
            .await?;
        }
        Ok(())
    }

    /// Checks a set's store for missing and damaged objects, without cached listings, and adds the results to `sum`.
    pub async fn check(
        &self,
        set: &ReplicaSetName,
        read_all: bool,
        sum: &mut TendStoreResponse,
    ) -> anyhow::Result<()> {
        self.catalog.forget(set.as_str());
        Box::pin(self.check_by_catalog(set, read_all, sum)).await
    }

    async fn check_by_catalog(
        &self,
        set: &ReplicaSetName,
        read_all: bool,
        sum: &mut TendStoreResponse,
    ) -> anyhow::Result<()> {
        let ledger = self.ledger(set).await?;
        let (store, prefixes) = ledger.open().await?;
        let store = store.with_catalog(&self.catalog);
        let mut problems = Vec::new();
        for prefix in prefixes {
            let mut checked = store.check(&prefix, read_all, &Progress::default()).await?;
            checked.broken_backups.retain(|id| {
                ledger
                    .backups
                    .iter()
                    .any(|it| it.id == *id && it.is_usable())
            });
            for id in checked.broken_backups {
                self.note(
                    &ledger,
                    Finding::Damaged {
                        id,
                        why: "some of its objects are missing or damaged".to_owned(),
                    },
                )
                .await?;
            }
            sum.objects += checked.objects;
            sum.bytes += checked.bytes;
            problems.append(&mut checked.problems);
        }
        let damage = problems
            .first()
            .map(|it| format!("{it}; see `vtctl store check`"));
        self.scans().entry(set.clone()).or_default().damage = damage;
        sum.problems
            .extend(problems.iter().map(|it| format!("{set}: {it}")));
        Ok(())
    }

    /// Marks unused objects, deletes those whose grace period has passed, and adds them to `sum`.
    pub async fn collect(
        &self,
        set: &ReplicaSetName,
        dry_run: bool,
        sum: &mut TendStoreResponse,
    ) -> anyhow::Result<()> {
        let ledger = self.ledger(set).await?;
        if dry_run {
            return sweep(&ledger, &self.catalog, true, sum).await;
        }
        // Garbage collection uses half the time for which it blocks backups, in case a new leader's clock differs.
        let deadline = Instant::now() + Duration::from_millis(COLLECT_MS_MAX / 2);
        if !self.note(&ledger, Finding::CollectionBegins).await? {
            return Err(Busy(set.clone()).into());
        }
        let swept = timeout_at(deadline, sweep(&ledger, &self.catalog, false, sum)).await;
        self.note(&ledger, Finding::CollectionEnds).await?;
        swept
            .context("garbage collection reached its time limit before it had deleted everything")?
    }
}

async fn sweep(
    ledger: &Ledger,
    catalog: &Catalog,
    dry_run: bool,
    sum: &mut TendStoreResponse,
) -> anyhow::Result<()> {
    let (store, prefixes) = ledger.open().await?;
    let store = store.with_catalog(catalog);
    let order = Collect {
        now_ms: node::now().unix_ms,
        grace_ms: GRACE_MS,
        log_from_ms: ledger.log_from_ms,
        dry_run,
    };
    for prefix in prefixes {
        let collected = store.collect(&prefix, &order).await?;
        sum.objects += collected.deleted;
        sum.bytes += collected.bytes_deleted;
        sum.marked += collected.marked + collected.locked;
    }
    Ok(())
}

fn present(manifest: Manifest) -> Finding {
    let Manifest {
        id,
        prefix,
        tablet,
        server_version,
        gtid_low: gtid,
        begin_ms,
        end_ms,
        bytes_data,
        bytes_stored,
        ..
    } = manifest;
    let copy = CopyFacts {
        tablet,
        server_version,
        gtid,
        begin_ms,
        end_ms,
        bytes_data,
        bytes_stored,
    };
    Finding::Present {
        id,
        lineage: prefix.lineage,
        copy,
    }
}
