//! The leader's work in backup stores: it initializes them, plans restores, saves the topology, checks stores and
//! deletes unused objects. It moves no rows.
//!
//! The work runs on separate threads, so that a hanging store never delays Raft. They start with the first store.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use vt_coordinator_core::{
    Core,
    backup::{self, BackupContext, Finding, StoreScan, retention},
    log::{codec, state::State},
};
use vt_proto::{
    backups::{self, Backup, BackupPolicy},
    ids::ReplicaSetName,
    task::OpenEpoch,
};
use vt_store::{Catalog, Store, StoreConfig, StoreError, StorePrefix};

use crate::node::{Handle, NodeStatus, WriteError};

mod maintenance;
mod marks;
pub mod plan;
mod scheduler;
mod whole_commits;

pub use scheduler::keep;
pub use whole_commits::{Agreement, Scope};

/// The most threads for blocking file I/O and compression.
const BLOCKING_THREADS_MAX: usize = 16;
/// The most attempts to commit a result of store maintenance when it conflicts with other commits.
const CONFLICTS_MAX: usize = 5;

/// The leader's access to the backup stores, and the results of its last scans.
pub struct Stores {
    node: Handle,
    scans: Mutex<BTreeMap<ReplicaSetName, StoreScan>>,
    catalog: Catalog,
}

/// A copy of one replica set's backup records, for work outside the node's loop.
#[derive(Clone)]
pub struct Ledger {
    cluster_id: String,
    store: backups::Store,
    policy: BackupPolicy,
    reign: Option<OpenEpoch>,
    backups: Vec<Backup>,
    log_from_ms: u64,
    /// The binary log archiver has reported that all writes up to this time are archived. 0: unknown.
    fresh_ms: u64,
}

impl Ledger {
    pub fn of(context: &BackupContext<'_>) -> Self {
        Self {
            cluster_id: context.state.cluster_id.clone(),
            store: context.state.stores[&context.policy.store].value.clone(),
            policy: context.policy.clone(),
            reign: backup::reign(context.state, context.set),
            backups: context.backups().cloned().collect(),
            log_from_ms: retention::log_from_ms(context),
            fresh_ms: context.archive().map_or(0, |it| it.fresh_ms),
        }
    }

    fn prefix(&self, lineage: u64) -> StorePrefix {
        StorePrefix {
            set: self.policy.set.to_string(),
            lineage,
        }
    }

    /// Opens the store and records there where the current lineage began and the last epoch ended. Also returns the
    /// set's lineages, oldest first.
    async fn open(&self) -> Result<(Store, Vec<StorePrefix>), StoreError> {
        let store = Store::open(&config(&self.store), Some(&self.cluster_id)).await?;
        let current = self.prefix(self.policy.lineage);
        if let Some(origin) = &self.policy.origin {
            store
                .begin_lineage(&current, &self.prefix(origin.lineage), &origin.gtid)
                .await?;
        }
        if let Some((epoch, kept)) = self.reign.as_ref().and_then(OpenEpoch::ended) {
            store.end_epoch(&current, epoch, &kept).await?;
        }
        let mut prefixes = store.prefixes().await?;
        prefixes.retain(|it| it.set == current.set);
        Ok((store, prefixes))
    }
}

/// The configuration for opening the store of this record.
pub fn config(store: &backups::Store) -> StoreConfig {
    let path = |text: &Option<String>| text.as_ref().map(PathBuf::from);
    StoreConfig {
        url: store.url.clone(),
        credentials_file: path(&store.credentials_file),
        key_file: path(&store.key_file),
    }
}

/// The bytes of a backup of the topology.
pub fn topology_file(state: &State, time_unix_ms: u64) -> Vec<u8> {
    let backup = vt_proto::backup::Backup {
        cluster_id: state.cluster_id.clone(),
        index: state.applied,
        time_unix_ms,
        written_by: env!("CARGO_PKG_VERSION").to_owned(),
        state: codec::encode_backup(state),
    };
    backup.to_bytes()
}

/// Runs `work` on the stores' threads. It is cancelled after `limit`, or when the caller stops waiting.
pub async fn apart<T: Send + 'static>(
    limit: Duration,
    work: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    static RUNTIME: OnceLock<std::io::Result<Runtime>> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("stores")
            .enable_all()
            .build()
    });
    let runtime = runtime
        .as_ref()
        .map_err(|error| anyhow!("cannot start a thread for the store: {error}"))?;
    let outcome = timeout(limit, AbortOnDropHandle::new(runtime.spawn(work))).await;
    outcome.map_err(|_| anyhow!("the store did not answer within {} s", limit.as_secs()))??
}

impl Stores {
    pub fn new(node: Handle) -> Self {
        Self {
            node,
            scans: Mutex::default(),
            catalog: Catalog::default(),
        }
    }

    /// The result of the last scan of a replica set's store.
    pub fn scan(&self, set: &ReplicaSetName) -> StoreScan {
        self.scans().get(set).cloned().unwrap_or_default()
    }

    fn scans(&self) -> MutexGuard<'_, BTreeMap<ReplicaSetName, StoreScan>> {
        self.scans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A linearizable read of the set's backup records. It fails on a deposed leader, which therefore deletes nothing.
    async fn ledger(&self, set: &ReplicaSetName) -> anyhow::Result<Ledger> {
        let name = set.clone();
        let look = move |core: &Core, status: &NodeStatus| {
            core.backups(&name, status.now).map(|it| Ledger::of(&it))
        };
        self.node
            .read(true, look)
            .await?
            .with_context(|| format!("replica set {set} is no longer backed up"))
    }

    /// Commits a result of store maintenance to the backup records. Returns false if it changes nothing.
    async fn note(&self, ledger: &Ledger, finding: Finding) -> anyhow::Result<bool> {
        for _ in 0..CONFLICTS_MAX {
            let (policy, finding) = (ledger.policy.clone(), finding.clone());
            let id = format!("store-{:032x}", rand::random::<u128>());
            let plan = move |core: &Core, status: &NodeStatus| {
                let context = core
                    .backups(&policy.set, status.now)
                    .filter(|it| it.policy.store == policy.store);
                let commit = context.and_then(|context| backup::note(&context, finding));
                ((), commit.map(|it| it.into_command(&id)))
            };
            match self.node.plan(None, plan).await?.1 {
                Some(Err(WriteError::Refused(_))) => {}
                outcome => return Ok(outcome.transpose()?.is_some()),
            }
        }
        Err(anyhow!("the backup records kept changing during the write"))
    }
}
